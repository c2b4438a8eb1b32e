//! Tests `ctool fs` on ZFS.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use harness::ha::{Cluster, Disk, Shape};
use harness::json;

use super::support::*;

/// The vdevs of a pool with one disk of every other class. They need seven disks.
const EVERY_CLASS: [(&str, usize); 6] = [
    ("type: mirror", 2),
    ("class: special, type: stripe", 1),
    ("class: dedup, type: stripe", 1),
    ("class: log, type: stripe", 1),
    ("class: cache", 1),
    ("class: spare", 1),
];
const MIRROR: [(&str, usize); 1] = [("type: mirror", 2)];

/// Starts two servers that share `N` blank disks.
fn with_disks<const N: usize>(shape: Shape) -> (Cluster, [Disk; N]) {
    let mut cluster = Cluster::with_site(shape);
    let disks = [(); N].map(|()| cluster.add_disk(1, ON_H0));
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_connected();
    (cluster, disks)
}

/// Returns an entry of `zpools`. Each of the `vdevs` has its keys and its number of disks.
fn pool(name: &str, hosts: &[&str], vdevs: &[(&str, usize)], disks: &[Disk]) -> String {
    let mut text = format!("- name: {name}\n  hosts: [{}]\n", hosts.join(", "));
    if !vdevs.is_empty() {
        text += "  vdevs:\n";
    }

    let mut disks =
        disks.iter().map(|disk| format!("{{device: {}, serial: \"{}\"}}", disk.path, disk.serial));
    for (keys, count) in vdevs {
        let own: Vec<String> = disks.by_ref().take(*count).collect();
        writeln!(text, "  - {{{keys}, disks: [{}]}}", own.join(", ")).unwrap();
    }
    text
}

/// Writes the file system `fs` with `pools`, and with targets to format that are given by name and dataset.
fn write(cluster: &Cluster, pools: &str, targets: &[(&str, &str)]) {
    let mut text = "name: fs\nnids: {h0: [10.0.0.1@tcp], h1: [10.0.0.2@tcp]}\n".to_owned();
    write!(text, "zpools:\n{pools}targets:\n").unwrap();
    for (name, dataset) in targets {
        let mgs = if *name == "MDT0000" && targets[0].0 != "MGT" { ", mgs: true" } else { "" };
        writeln!(text, "- {{name: {name}, device: {dataset}, format: true{mgs}}}").unwrap();
    }

    fs::create_dir_all(cluster.directory().join("ha.d")).unwrap();
    fs::write(cluster.directory().join("ha.d/fs.yaml"), text).unwrap();
}

fn assert_refused(cluster: &Cluster, line: &str, words: &str) {
    let printed = refused(cluster, line);
    assert!(printed.contains(words), "expected `{words}`: {printed}");
}

/// Waits until a target, such as `fs-OST0000` or `MGS`, is mounted on a host.
fn wait_target(cluster: &Cluster, target: &str, host: &str) {
    cluster.wait_until(&format!("{target} is mounted on {host}"), |cluster| {
        cluster.site().mounted().get(target).is_some_and(|at| at == host)
    });
}

/// Creates the pool `tank` on h1 as an administrator would, and lets h0 read its partitions.
fn create_by_hand(cluster: &Cluster, options: &str, disk: &Disk) {
    cluster.site().run("h1", &format!("zpool create {options} tank {}", disk.path));
    cluster.site().run("h0", &format!("blockdev --rereadpt {}", disk.path));
}

#[test]
fn from_empty_disks_to_a_client_an_extension_and_a_failover() {
    let (mut cluster, disks) = with_disks::<6>(fast_detection());
    let mut discover = Command::new(cluster.program("ctool"));
    discover.args(["fs", "discover", "--devices", "fs", "--zfs", "raidz1:3", "--config"]);
    discover.arg(cluster.configuration()).env("COORDINATOOL_HA_SOCKET", cluster.socket());
    let output = discover.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let draft = String::from_utf8(output.stdout).unwrap();
    assert!(
        draft.contains(&format!("{} on h0, h1: too few devices with the same size and hosts", disks[5].path)),
        "{draft}"
    );

    let plan = cluster.run_client("fs create fs --dry-run");
    assert!(plan.contains(&format!("fs-mdt0000-pool mirror {} {}", disks[0].path, disks[1].path)), "{plan}");
    assert_eq!(cluster.site().ledger(), []);

    cluster.run_client("fs create fs --yes");
    assert_formatted_once(&cluster, &disks[..5]);
    let properties = cluster.site().run("h1", "zpool list -H -o name,multihost,cachefile");
    assert_eq!(properties, "fs-ost0000-pool\ton\tnone\n");
    assert!(cluster.run_client("fs show fs").contains("fs-ost0000-pool/ost0000"));
    assert_refused(&cluster, "fs check fs-OST0000 --yes", "zpool scrub fs-ost0000-pool");

    let added = [cluster.add_disk(1, ON_H0), cluster.add_disk(1, ON_H0)];
    let output = discover.arg("--append").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    cluster.run_client("fs extend fs --yes");
    assert_formatted_once(&cluster, disks.iter().chain(&added));
    cluster.mount_client("fs");

    // h1 finds the pools of h0 only if it has read their partition tables.
    let all = ["MDT0000", "OST0000", "OST0001"];
    cluster.pause_agent("h0");
    for target in all {
        wait_target(&cluster, &format!("fs-{target}"), "h1");
    }
    assert_eq!(cluster.fenced(), ["h0 off"]);
    assert_eq!(cluster.seen_by_client("fs"), all);
}

#[test]
fn data_on_any_disk_of_a_pool_prevents_its_creation() {
    let (cluster, disks) = with_disks::<7>(slow_detection());
    let site = cluster.site();
    write(&cluster, &pool("tank", ON_H0, &EVERY_CLASS, &disks), &[("MDT0000", "tank/mdt")]);
    let overwrite = |disk: &Disk, content: &[u8]| {
        use std::os::unix::fs::FileExt;
        let file = fs::OpenOptions::new().write(true).open(site.directory().join("disks").join(&disk.serial));
        file.unwrap().write_all_at(content, 0).unwrap();
    };

    for (number, disk) in disks.iter().enumerate() {
        let expected = if number % 2 == 0 {
            site.sign(&disk.serial, "xfs", "backup");
            "contains backup (xfs)"
        } else {
            overwrite(disk, b"the raw device of a database");
            "has data in its first MiB"
        };
        assert_refused(&cluster, "fs create fs --yes", &format!("{} {expected}", disk.path));
        overwrite(disk, &[0; 4096]);
    }

    // The spare looks blank, but the failover host uses it.
    let spare = site.run("h1", &format!("realpath {}", disks[6].path));
    let swaps = site.root("h1").join("proc/swaps");
    fs::write(&swaps, format!("Filename Type\n{} partition\n", spare.trim())).unwrap();
    assert_refused(&cluster, "fs create fs --yes", "it is swap space");
    fs::remove_file(swaps).unwrap();

    let mut swapped = disks.clone();
    (swapped[4].path, swapped[5].path) = (disks[5].path.clone(), disks[4].path.clone());
    write(&cluster, &pool("tank", ON_H0, &EVERY_CLASS, &swapped), &[("MDT0000", "tank/mdt")]);
    assert_refused(&cluster, "fs create fs --yes", &format!("not {}", disks[4].serial));
    assert_eq!(site.ledger(), []);

    write(&cluster, &pool("tank", ON_H0, &EVERY_CLASS, &disks), &[("MDT0000", "tank/mdt")]);
    cluster.run_client("fs create fs --yes");
    assert_formatted_once(&cluster, &disks);
}

#[test]
fn another_pool_is_neither_overwritten_nor_shadowed() {
    let (cluster, disks) = with_disks::<3>(slow_detection());
    let site = cluster.site();
    site.run("h1", &format!("zpool create tank {}", disks[0].path));

    // h0 has not read the partition table.
    write(&cluster, &pool("other", ON_H0, &MIRROR, &disks), &[("MDT0000", "other/mdt")]);
    assert_refused(&cluster, "fs create fs --yes", "contains a partition table");
    site.run("h0", &format!("blockdev --rereadpt {}", disks[0].path));
    assert_refused(&cluster, "fs create fs --yes", "contains tank (zfs_member)");

    write(&cluster, &pool("tank", ON_H0, &MIRROR, &disks[1..]), &[("MDT0000", "tank/mdt")]);
    assert_refused(&cluster, "fs create fs --yes", "already imported on h1");
    site.run("h1", "zpool export tank");
    assert_refused(&cluster, "fs create fs --yes", "belongs to another pool named tank");

    let writes = disks.each_ref().map(|disk| site.count("format-begun", &disk.serial));
    assert_eq!((writes, site.count("imported", "tank")), ([1, 0, 0], 0));
}

#[test]
fn the_machine_that_is_using_an_existing_pool_is_named() {
    let (cluster, [disk]) = with_disks(slow_detection());
    create_by_hand(&cluster, "", &disk);
    write(&cluster, &pool("tank", &["h0"], &[], &[]), &[("MDT0000", "tank/mdt")]);

    assert_refused(&cluster, "fs create fs --yes", "h1 has imported it and not exported it");
    assert_eq!(cluster.site().count("imported", "tank"), 0);
}

#[test]
fn an_existing_pool_is_checked_and_keeps_its_datasets() {
    let (cluster, [disk]) = with_disks(slow_detection());
    let site = cluster.site();
    create_by_hand(&cluster, "", &disk);
    site.run("h1", "zfs create tank/home");
    site.run("h1", "zpool export tank");
    let tank = pool("tank", ON_H0, &[], &[]);
    write(&cluster, &tank, &[("MDT0000", "tank/home")]);
    let create = "fs create fs --yes";

    assert_refused(&cluster, create, "zpool import -o cachefile=none tank");
    assert_refused(&cluster, create, "zpool export tank");
    assert_eq!(site.count("imported", "tank"), 0);
    site.run("h1", "zpool import tank");
    assert_refused(&cluster, create, "zpool set multihost=on tank");
    site.run("h1", "zpool set multihost=on tank");
    assert_refused(&cluster, create, "zpool set cachefile=none tank");
    site.run("h1", "zpool set cachefile=none tank");

    let hostid = |host| site.root(host).join("proc/sys/kernel/spl/hostid");
    fs::write(hostid("h0"), "0\n").unwrap();
    assert_refused(&cluster, create, "h0 has no hostid");
    fs::copy(hostid("h1"), hostid("h0")).unwrap();
    assert_refused(&cluster, create, "h0 and h1 have the same hostid");
    fs::write(hostid("h0"), "c0ffee\n").unwrap();

    assert_refused(
        &cluster,
        create,
        "tank/home contains a ZFS dataset, which was not created for this target",
    );
    assert_eq!((site.count("destroyed", "tank+home"), site.count("format-begun", "tank+home")), (0, 0));

    // The target is created where the pool is, although that is not its home.
    write(&cluster, &tank, &[("MDT0000", "tank/mdt")]);
    cluster.run_client(create);
    assert_eq!(site.mounted()["fs-MDT0000"], "h1");
}

#[test]
fn a_pool_with_a_live_target_fails_over_while_another_is_formatted() {
    let (mut cluster, disks) = with_disks::<2>(fast_detection());
    let site = cluster.site().clone();
    let tank = pool("tank", ON_H0, &MIRROR, &disks);
    let targets = [("MGT", "tank/mgt"), ("MDT0000", "tank/mdt"), ("OST0000", "tank/ost")];
    write(&cluster, &tank, &targets[..2]);
    cluster.run_client("fs create fs --yes");

    // A draft neither starts its target nor keeps the pool from moving.
    write(&cluster, &tank, &targets);
    cluster.run_client("reload --yes");
    assert_refused(&cluster, "start fs-OST0000", "not in service");
    cluster.run_client("move tank --to h1");
    wait_target(&cluster, "fs-MDT0000", "h1");

    site.hold("tank+ost", "after-wipe");
    let command = begin(&cluster, "file-systems/fs/extend");
    assert_eq!(site.wait_held("tank+ost", "after-wipe"), "h1");
    cluster.power_off("h1");
    site.release("tank+ost", "after-wipe");
    finish(&mut cluster, command);

    cluster.mount_client("fs");
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "OST0000"]);
    assert!(site.mounted().values().all(|host| host == "h0"));
    let destroyed = ["tank+mgt", "tank+mdt", "tank+ost"].map(|dataset| site.count("destroyed", dataset));
    assert_eq!(destroyed, [0, 0, 1]);
}

/// Creates a file system, and calls `crash` while the pool or its first target is at each hold point.
fn survives(crash: impl Fn(&mut Cluster)) {
    let (mut cluster, disks) = with_disks::<2>(slow_detection());
    let site = cluster.site().clone();
    write(
        &cluster,
        &pool("tank", ON_H0, &MIRROR, &disks),
        &[("MDT0000", "tank/mdt"), ("OST0000", "tank/ost")],
    );

    let first = disks[0].serial.as_str();
    let points = [
        (first, "after-wipe"),
        (first, "after-label"),
        (first, "after-commit"),
        ("tank+mdt", "after-wipe"),
        ("tank+mdt", "after-mountdata"),
        ("tank+mdt", "after-registration"),
    ];
    points.iter().for_each(|(serial, point)| site.hold(serial, point));
    let command = begin(&cluster, "file-systems/fs/create");
    for (serial, point) in points {
        site.wait_held(serial, point);
        crash(&mut cluster);
        site.release(serial, point);
        cluster.start_agent("h0");
    }

    finish(&mut cluster, command);
    assert_formatted_once(&cluster, &disks);
    assert_eq!((site.count("formatted", "tank+mdt"), site.count("formatted", "tank+ost")), (1, 1));
    cluster.mount_client("fs");
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "OST0000"]);
    assert_eq!(cluster.fenced(), [""; 0]);
}

#[test]
fn the_creation_survives_a_power_loss_at_every_point() {
    survives(|cluster| cluster.power_off("h0"));
}

#[test]
fn the_creation_survives_the_death_of_the_agent_and_the_manager_at_every_point() {
    survives(|cluster| {
        cluster.kill_agent("h0");
        cluster.crash_manager();
    });
}

#[test]
fn a_disk_that_was_reused_after_a_failed_creation_is_refused() {
    let (cluster, disks) = with_disks::<2>(slow_detection());
    let site = cluster.site();
    write(&cluster, &pool("tank", ON_H0, &MIRROR, &disks), &[("MDT0000", "tank/mdt")]);
    site.fail_at(&disks[1].serial, "after-wipe");
    assert_refused(&cluster, "fs create fs --yes", "Input/output error");
    site.release(&disks[1].serial, "after-wipe");

    site.sign(&format!("{}-part1", disks[1].serial), "xfs", "backup");
    assert_refused(&cluster, "fs create fs --yes", "contains backup (xfs)");
    assert_eq!(site.count("format-begun", &disks[1].serial), 1);
}

#[test]
fn a_disk_that_a_failed_creation_left_blank_is_examined_like_any_other() {
    let (cluster, disks) = with_disks::<2>(slow_detection());
    let site = cluster.site();
    write(&cluster, &pool("tank", ON_H0, &MIRROR, &disks), &[("MDT0000", "tank/mdt")]);
    site.fail_at(&disks[0].serial, "after-wipe");
    assert_refused(&cluster, "fs create fs --yes", "Input/output error");
    site.release(&disks[0].serial, "after-wipe");

    let disk = fs::File::options().write(true).open(site.directory().join("disks").join(&disks[1].serial));
    disk.unwrap().write_all_at(b"data without a signature", 65536).unwrap();
    assert_refused(&cluster, "fs create fs --yes", "has data in its first MiB");
}

#[test]
fn a_target_that_lacks_format_does_not_put_a_new_pool_into_service() {
    let (cluster, disks) = with_disks::<2>(slow_detection());
    write(&cluster, &pool("tank", ON_H0, &MIRROR, &disks), &[("MDT0000", "tank/mdt")]);
    let path = cluster.directory().join("ha.d/fs.yaml");
    fs::write(&path, fs::read_to_string(&path).unwrap() + "- {name: OST0000, device: tank/ost}\n").unwrap();

    cluster.site().sign(&disks[0].serial, "xfs", "backup");
    assert_refused(&cluster, "fs create fs --yes", "contains backup (xfs)");
    assert_eq!(cluster.happened("failed", "tank"), 0);
}

#[test]
fn an_imported_file_system_stops_starts_and_gets_new_nids() {
    let (mut cluster, [disk]) = with_disks(slow_detection());
    let site = cluster.site().clone();
    create_by_hand(&cluster, "-o multihost=on -o cachefile=none", &disk);
    let nodes =
        "--backfstype=zfs --fsname=fs --index=0 --servicenode=10.0.0.2@tcp --servicenode=10.0.0.1@tcp";
    for (name, role) in
        [("mdt", "--mgs --mdt"), ("ost", "--ost --mgsnode=10.0.0.2@tcp --mgsnode=10.0.0.1@tcp")]
    {
        site.run("h1", &format!("mkfs.lustre {role} {nodes} tank/{name}"));
        site.make_directory("h1", &format!("/mnt/{name}"));
        site.run("h1", &format!("mount -t lustre tank/{name} /mnt/{name}"));
        site.make_directory("h0", &format!("/mnt/{name}"));
    }

    let draft =
        cluster.run_client(&format!("fs import fs --yes --config {}", cluster.configuration().display()));
    assert!(draft.contains("zpools:\n- name: tank\n  hosts: [h1, h0]\n"), "{draft}");
    cluster.wait_phase(&["tank"], "running");
    cluster.run_client("move tank --to h0");
    wait_target(&cluster, "fs-OST0000", "h0");

    let stopped =
        order_of(&mut cluster, "unmounted", |cluster| drop(cluster.run_client("fs stop fs --no-hsm --yes")));
    assert_eq!(stopped, ["fs-MDT0000", "fs-OST0000"]);
    cluster.run_client("fs start fs --no-hsm");
    assert_eq!(site.mounted().len(), 2);

    let file = cluster.directory().join("ha.d/fs.yaml");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("10.0.0.", "10.9.9.")).unwrap();
    let command = begin(&cluster, "file-systems/fs/nids");
    wait_nid_request(&cluster, command, "h0", "10.9.9.1@tcp");
    site.set_host("h0", &["10.9.9.1@tcp"]);
    site.set_host("h1", &["10.9.9.2@tcp"]);
    finish(&mut cluster, command);

    let property = site.run("h0", "zfs get -H -o property,value lustre:mgsnode tank/ost");
    assert_eq!(property, "lustre:mgsnode\t10.9.9.2@tcp:10.9.9.1@tcp\n");
    cluster.mount_client("fs");
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "OST0000"]);
}

#[test]
fn a_nid_change_is_retried_after_its_own_start_of_a_shared_pool_has_failed() {
    let (mut cluster, disks) = with_disks::<2>(slow_detection());
    write(&cluster, &pool("tank", ON_H0, &MIRROR, &disks), &[("MDT0000", "tank/m"), ("OST0000", "tank/o")]);
    cluster.run_client("fs create fs --yes");

    let mdt_serial = "tank+m";
    cluster.site().fail_at(mdt_serial, "before-registration");
    let command = cluster.order("file-systems/fs/nids", &json!({"writeconf": true})).unwrap();
    outcome(&mut cluster, command).unwrap_err();

    let retry = format!("command {command} retry");
    assert_refused(&cluster, &retry, "fs-MDT0000 failed on every host");

    cluster.site().release(mdt_serial, "before-registration");
    cluster.run_client("clear fs-MDT0000");
    cluster.run_client(&retry);
    finish(&mut cluster, command);
    cluster.mount_client("fs");
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "OST0000"]);
}

#[test]
fn a_site_start_completes_a_pool_that_was_partly_started() {
    let (mut cluster, disks) = with_disks::<2>(slow_detection());
    let targets =
        [("MDT0000", "tank/m"), ("OST0000", "tank/a"), ("OST0001", "tank/b"), ("OST0002", "tank/c")];
    write(&cluster, &pool("tank", ON_H0, &MIRROR, &disks), &targets);
    cluster.run_client("fs create fs --yes");

    // The stops of an operator stay in force, whether they precede or follow the shutdown.
    cluster.run_client("stop fs-OST0001 --yes");
    cluster.run_client(SITE_SHUTDOWN);
    cluster.run_client("start fs-MDT0000");
    cluster.run_client("stop fs-OST0002 --yes");
    cluster.kill_manager();
    cluster.start_manager();
    cluster.wait_connected();

    cluster.run_client("site start --no-hsm");
    let mounted = cluster.site().mounted();
    assert_eq!(Vec::from_iter(mounted.keys().filter(|name| name.contains("OST"))), ["fs-OST0000"]);
}
