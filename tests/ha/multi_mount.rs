//! Tests the use of the disks' multi-mount protection, with the distribution's resource agents.

use std::fs;
use std::process::Command;

use harness::ha::{Cluster, GroupShape, Shape};
use harness::{Process, TestDirectory, poll, wait_limit};
use serde_json::json;

use crate::problems::{AlertKind, Alerts};
use crate::resource_agents::{Disk, ROOT, assert_installed, group, run, unique};

/// A mock `zpool` with one pool that has `multihost=off`. It refuses the import while the file `foreign`
/// exists.
const ZPOOL: &str = r#"#!/bin/sh
cd DIR || exit 1
pool=pool.$OCF_RESKEY_CRM_meta_on_node
case $1 in
list) [ -e "$pool" ] && echo ONLINE ;;
get) echo off ;;
export) rm "$pool" ;;
import)
    echo import >>log
    if [ -e foreign ]; then
        echo "cannot import 'tank': pool is imported on host 'oss9' (hostid=7f0109)." >&2
        echo "Export the pool on the other system, then run 'zpool import'." >&2
        exit 1
    fi
    : >"$pool" ;;
esac
"#;

/// Returns a command prefix that runs `setup` in new namespaces, and then the command.
fn after_setup(setup: &str) -> Vec<String> {
    let script = format!("{setup} && exec \"$@\"");
    let prefix = ["unshare", "--uts", "--mount", "--propagation", "private", "sh", "-c", &script, "sh"];
    prefix.map(str::to_owned).to_vec()
}

#[test]
fn a_pool_that_another_host_has_imported_is_not_tried_elsewhere() {
    assert_installed("ZFS");
    if !rustix::process::geteuid().is_root() {
        return harness::skip("needs root, to mount");
    }

    let scratch = TestDirectory::new("foreign-pool");
    let programs = scratch.subdirectory("sbin");
    harness::write_program(&programs.join("zpool"), &ZPOOL.replace("DIR", scratch.path().to_str().unwrap()));
    fs::write(scratch.join("foreign"), "").unwrap();

    let mut pool = group("ZFS", "pool", "h0", &["h1"]);
    pool.parameters.insert("pool".to_owned(), "tank".to_owned());
    let mut shape = Shape::hosts(2).ocf_root(ROOT).group(pool);
    shape.agent_prefix = after_setup(&format!("mount --bind {} /usr/local/sbin", programs.display()));
    let cluster = Cluster::start(shape);

    let status = cluster.wait("the alert names the other host", |status| {
        status.has_alert("pool", AlertKind::DiskInUse) && status.group("pool").phase == "failed"
    });
    assert!(status.alert_texts("pool").contains("pool tank is imported on oss9"), "{:?}", status.alerts);
    cluster.settle();
    assert_eq!(fs::read_to_string(scratch.join("log")).unwrap(), "import\n");

    fs::remove_file(scratch.join("foreign")).unwrap();
    cluster.command_with("clear", &json!({"target": "pool"})).unwrap();
    let status =
        cluster.wait("the pool is checked", |status| status.has_alert("pool", AlertKind::DiskUnprotected));
    assert!(status.alert_texts("pool").contains("multihost=on"), "{:?}", status.alerts);
    assert!(!status.has_alert("pool", AlertKind::DiskInUse));
}

/// Uses the kernel's own check, which watches the MMP block for 11 seconds. Two loop devices for one image
/// stand for the paths of two hosts to one disk.
#[test]
fn a_device_that_is_mounted_outside_the_cluster_names_that_host() {
    assert_installed("Filesystem");
    if !rustix::process::geteuid().is_root() {
        return harness::skip("needs root, to mount");
    }

    let scratch = TestDirectory::new("foreign-mount");
    let image = scratch.join("image");
    let image = image.to_str().unwrap();
    run("mkfs.ext4", &["-q", "-b", "4096", "-O", "mmp", "-E", "mmp_update_interval=1", image, "16M"])
        .unwrap();
    let (outside, inside) = match (Disk::attach(image), Disk::attach(image)) {
        (Ok(outside), Ok(inside)) => (outside, inside),
        (Err(why), _) | (_, Err(why)) => return harness::skip(&format!("no loop device: {why}")),
    };

    // The mount ends with this process.
    let point = scratch.subdirectory("mounted");
    let ready = scratch.join("ready");
    let prefix = after_setup(&format!("mount {} {} && : >{}", outside.0, point.display(), ready.display()));
    let mut command = Command::new(&prefix[0]);
    command.args(&prefix[1..]).args(["sleep", "600"]);
    let outsider = Process::spawn("outsider", command, &scratch.join("outsider.log"));
    assert!(poll(wait_limit(), || ready.exists().then_some(())).is_some(), "{}", outsider.log());

    let name = unique("foreign");
    let mut filesystem = group("Filesystem", &name, "h0", &[]);
    for (key, value) in [("device", &*inside.0), ("directory", point.to_str().unwrap()), ("fstype", "ext4")] {
        filesystem.parameters.insert(key.to_owned(), value.to_owned());
    }

    // The kernel writes this machine's name into the block, so the agent needs another one.
    let mut shape = Shape::hosts(1).ocf_root(ROOT).group(filesystem);
    shape.agent_prefix = after_setup("hostname cluster-member");
    let cluster = Cluster::start(shape);

    let other_host = run("hostname", &[]).unwrap();
    let status = cluster
        .wait("the alert names the other host", |status| status.has_alert(&name, AlertKind::DiskInUse));
    assert!(
        status.alert_texts(&name).contains(&format!("{} is mounted on {other_host}", inside.0)),
        "{:?}",
        status.alerts
    );
    assert_eq!(status.resource(&name).failures[0].action, "refused_start");
}

#[test]
fn a_target_without_mmp_has_an_alert() {
    if !rustix::process::geteuid().is_root() {
        return harness::skip("needs root, for a loop device");
    }

    let scratch = TestDirectory::new("without-mmp");
    let disk = match Disk::make(&scratch.join("image")) {
        Ok(disk) => disk,
        Err(why) => return harness::skip(&format!("no loop device: {why}")),
    };
    let mut target = GroupShape::new("ost0", "h0", &["h1"]);
    target.children.clear();
    target.parameters.insert("device".to_owned(), disk.0.clone());
    target.parameters.insert("fstype".to_owned(), "lustre".to_owned());

    let cluster = Cluster::start(Shape::hosts(2).group(target));
    let remedy = format!("tune2fs -O mmp {}", disk.0);
    let status = cluster
        .wait("the alert has the remedy", |status| status.has_alert("ost0", AlertKind::DiskUnprotected));
    assert!(status.alert_texts("ost0").contains(&remedy), "{:?}", status.alerts);
}
