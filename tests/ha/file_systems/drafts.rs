//! Tests `ctool fs discover --devices`, `fs import`, `fs list` and `fs show`.

use std::fs;

use harness::ha::{Cluster, Shape};
use serde_json::Value;

use crate::problems::{AlertKind, Alerts};

/// Runs the client, adding the cluster's configuration file after `--config`. Returns its exit code and all
/// output.
fn run_line(cluster: &Cluster, line: &str) -> (i32, String) {
    let line = line.replace("--config", &format!("--config {}", cluster.configuration().display()));
    let output = cluster.client(&line.split(' ').collect::<Vec<_>>());
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[track_caller]
fn assert_output(cluster: &Cluster, line: &str, code: i32, parts: &[&str]) {
    let (ended, printed) = run_line(cluster, line);
    let words = printed.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(ended == code && parts.iter().all(|part| words.contains(part)), "{line}: {ended}\n{printed}");
}

fn start(cluster: &mut Cluster) {
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_connected();
}

#[test]
fn free_disks_are_drafted_created_and_extended() {
    let mut cluster = Cluster::with_site(Shape::hosts(2));
    let [_, mdt, foreign] = [8, 1, 8].map(|size| cluster.add_disk(size, &["h0", "h1"]));
    cluster.site().sign(&foreign.serial, "xfs", "data");
    start(&mut cluster);
    let file = cluster.directory().join("ha.d/fs.yaml");
    let main = fs::read(cluster.configuration()).unwrap();
    assert_output(&cluster, "discover --devices fs --print", 0, &["on h0, h1: it contains data (xfs)"]);
    assert_output(&cluster, "discover --devices fs h7", 1, &["there is no host h7"]);
    assert!(!file.exists());
    assert_output(&cluster, "discover --devices fs --config", 0, &["wrote"]);
    assert_output(
        &cluster,
        "discover --devices fs --config",
        1,
        &["no device is free", "it belongs to the target fs-MDT0000"],
    );
    assert_output(
        &cluster,
        "fs show fs",
        0,
        &[&format!("fs-MDT0000 new - h0 h1 {}", mdt.path), "fs create fs"],
    );
    cluster.run_client("fs create fs -y");

    // This OST is registered with the MGS but is not in the configuration.
    let other = cluster.add_disk(8, &["h1"]);
    let mkfs = "mkfs.lustre --ost --fsname=fs --index=4 --mgsnode=10.0.0.1@tcp";
    cluster.site().run("h1", &format!("{mkfs} {}", other.path));
    cluster.site().make_directory("h1", "/mnt/other");
    cluster.site().run("h1", &format!("mount -t lustre {} /mnt/other", other.path));
    assert_output(&cluster, "fs show fs", 0, &["fs-OST0000 running h1 h1 h0", "fs-OST0004 running h1"]);
    cluster.site().run("h1", "umount /mnt/other");
    cluster.site().sign(&other.serial, "xfs", "reused");

    cluster.add_disk(8, &["h0", "h1"]);
    let before = fs::read_to_string(&file).unwrap();
    assert_output(
        &cluster,
        "discover --devices fs --config",
        0,
        &["- name: OST0005", "the draft was not written"],
    );
    assert_eq!(fs::read_to_string(&file).unwrap(), before);
    assert_output(&cluster, "discover --devices fs --config --append", 0, &["fs extend fs"]);
    assert_output(&cluster, "fs list", 0, &["fs yes 1 2 1 new, 2 running 10.0.0.1@tcp:10.0.0.2@tcp:/fs"]);
    cluster.run_client("fs extend fs -y");
    assert_eq!(
        Vec::from_iter(cluster.site().mounted().into_keys()),
        ["fs-MDT0000", "fs-OST0000", "fs-OST0005"]
    );
    assert_eq!(fs::read(cluster.configuration()).unwrap(), main);

    fs::write(&file, before.replace("mgs: true", "mgs: maybe")).unwrap();
    let validate = format!("validate {}", file.display());
    for (line, code) in
        [(&*validate, 64), ("reload -y", 64), ("discover --devices x --print", 64), ("fs list", 0)]
    {
        assert_output(&cluster, line, code, &["ha.d/fs.yaml:", "targets[0].mgs: expected true or false"]);
    }
}

#[test]
fn mounted_targets_are_imported_untouched_and_fail_over() {
    let mut cluster = Cluster::with_site(Shape::hosts(3));
    let nodes = "--servicenode=10.0.0.1@tcp --servicenode=10.0.0.2@tcp";
    let of_home = "--fsname=home --index=0 --mgsnode=10.0.0.1@tcp";
    for (host, role) in
        [("h0", "--mgs"), ("h0", &format!("--mdt {of_home}")), ("h1", &format!("--ost {of_home}"))]
    {
        let disk = cluster.add_disk(1, &["h0", "h1"]);
        let site = cluster.site();
        let point = format!("/mnt/{}", &role[2..5]);
        site.run(host, &format!("mkfs.lustre {role} {nodes} {}", disk.path));
        ["h0", "h1"].iter().for_each(|host| site.make_directory(host, &point));
        let options = if host == "h1" { "-o noscrub " } else { "" };
        site.run(host, &format!("mount -t lustre {options}{} {point}", disk.path));
    }
    start(&mut cluster);
    let file = cluster.directory().join("ha.d/home.yaml");
    let ledger = cluster.site().ledger();
    cluster.pause_agent("h2");
    assert_output(
        &cluster,
        "fs list",
        0,
        &["home no 1 1 3 running 10.0.0.1@tcp:/home", "cannot read the devices and mounts of h2"],
    );
    cluster.resume_agent("h2");
    cluster.wait_connected();
    assert_output(&cluster, "fs show hme", 1, &["did you mean `home`?"]);
    assert_output(&cluster, "discover --devices home --print", 1, &["run `ctool fs import home` first"]);
    assert_output(&cluster, "fs import home --config --dry-run", 0, &["- name: MGT hosts: [h0, h1]"]);
    assert_output(&cluster, "fs import home --config", 2, &["cannot prompt for confirmation"]);
    assert!(!file.exists());
    assert_output(&cluster, "fs import home --config -y", 0, &["- name: OST0000 hosts: [h1, h0]"]);
    assert_eq!(std::fs::read_to_string(&file).unwrap().matches("mount_options: [noscrub]").count(), 1);
    assert_output(&cluster, "fs import home --config -y", 1, &["home is already in the configuration"]);
    cluster.wait_phase(&["home-MGT", "home-MDT0000", "home-OST0000"], "running");
    assert_eq!(cluster.site().ledger(), ledger);

    cluster.run_client("move home-OST0000");
    assert_eq!(cluster.site().mounted()["home-OST0000"], "h0");
    let shown: Value = serde_json::from_str(&cluster.run_client("fs show home --json")).unwrap();
    assert_eq!((&shown["configured"], &shown["targets"][2]["location"]), (&true.into(), &"h0".into()));
    assert_eq!(cluster.ask("GET", "/api/v1/ha/file-systems/home", "").json()["response"], shown);
    let devices = cluster.ask("GET", "/api/v1/ha/devices", "").json();
    assert_eq!(devices["response"]["hosts"][1]["survey"]["devices"][0]["signature"]["label"], "MGS");
}

#[test]
fn a_target_fails_over_only_to_its_service_nodes() {
    let mut cluster = Cluster::with_site(Shape::hosts(3));
    let all = ["h0", "h1", "h2"];
    for (host, role, point) in [
        ("h0", "--mgs --mdt", "/mnt/mdt"),
        (
            "h2",
            "--ost --mgsnode=10.0.0.1@tcp --servicenode=10.0.0.3@tcp --servicenode=10.0.0.2@tcp",
            "/mnt/ost",
        ),
    ] {
        let disk = cluster.add_disk(1, &all);
        let site = cluster.site();
        site.run(host, &format!("mkfs.lustre {role} --fsname=home --index=0 {}", disk.path));
        all.iter().for_each(|host| site.make_directory(host, point));
        site.run(host, &format!("mount -t lustre {} {point}", disk.path));
    }
    start(&mut cluster);
    assert_output(&cluster, "fs import home --config -y", 0, &["- name: OST0000 hosts: [h2, h1]"]);
    cluster.wait_phase(&["home-MDT0000", "home-OST0000"], "running");

    // Edit the file so that the first failover host is not a service node of the target.
    let file = cluster.directory().join("ha.d/home.yaml");
    let edited = std::fs::read_to_string(&file).unwrap().replace("[h2, h1]", "[h2, h0, h1]");
    std::fs::write(&file, edited).unwrap();
    cluster.run_client("reload -y");
    cluster.wait("an alert reports h0", |status| status.has_alert("h0", AlertKind::NotServiceNode));
    let shown = cluster.run_client("status");
    assert!(shown.contains("h0: the host is not a service node of home-OST0000"), "{shown}");
    assert_output(
        &cluster,
        &format!("validate {}", file.display()),
        0,
        &["h0 is not a service node of home-OST0000"],
    );
    assert_output(
        &cluster,
        "move home-OST0000 --to h0",
        1,
        &["h0 is not a service node of home-OST0000, so clients"],
    );
    cluster.run_client("fence h2");
    let moved = || cluster.site().mounted().get("home-OST0000").cloned().filter(|host| host != "h2");
    assert_eq!(harness::poll(harness::wait_limit(), moved).as_deref(), Some("h1"));
}

#[test]
fn an_import_that_omits_a_service_node_raises_an_alert() {
    let mut cluster = Cluster::with_site(Shape::hosts(2));
    let disk = cluster.add_disk(1, &["h0"]);
    let nodes = "--servicenode=10.0.0.1@tcp --servicenode=10.0.0.2@tcp";
    cluster
        .site()
        .run("h0", &format!("mkfs.lustre --mgs --mdt --fsname=home --index=0 {nodes} {}", disk.path));
    cluster.site().make_directory("h0", "/mnt/mdt");
    cluster.site().run("h0", &format!("mount -t lustre {} /mnt/mdt", disk.path));
    start(&mut cluster);

    assert_output(&cluster, "fs import home --config -y", 0, &["hosts: [h0]"]);
    crate::problems::wait_alert(&cluster, "h0", AlertKind::NoFailoverHost);
}

/// Formats a new disk that h0 and h1 share, and mounts it by hand. Returns the device.
fn format_and_mount(cluster: &Cluster, host: &str, options: &str, point: &str) -> String {
    let device = cluster.add_disk(1, &["h0", "h1"]).path;
    cluster.site().run(host, &format!("mkfs.lustre {options} {device}"));
    cluster.site().make_directory(host, point);
    cluster.site().run(host, &format!("mount -t lustre {device} {point}"));
    device
}

/// Imports a file system with an MDT and an OST, which run on h0 and can fail over to h1. Also returns the MDT's device.
fn imported_pair() -> (Cluster, String) {
    let mut cluster = Cluster::with_site(Shape::hosts(2));
    let options = "--fsname=home --index=0 --servicenode=10.0.0.1@tcp --servicenode=10.0.0.2@tcp";
    let mdt = format_and_mount(&cluster, "h0", &format!("--mgs --mdt {options}"), "/mnt/mdt");
    format_and_mount(&cluster, "h0", &format!("--ost --mgsnode=10.0.0.1@tcp {options}"), "/mnt/ost");

    start(&mut cluster);
    assert_output(&cluster, "fs import home --config -y", 0, &["hosts: [h0, h1]"]);
    cluster.wait_phase(&["home-MDT0000", "home-OST0000"], "running");
    (cluster, mdt)
}

#[test]
fn a_host_that_lacks_its_configured_nid_gets_no_target_until_it_is_repaired() {
    let (cluster, _) = imported_pair();
    cluster.site().set_host("h1", &["192.168.0.2@tcp"]);
    cluster.run_client("reload -y");
    crate::problems::wait_alert(&cluster, "h1", AlertKind::NotServiceNode);
    cluster.settle();
    assert_output(&cluster, "move home-OST0000 --to h1", 1, &["not a service node"]);

    // A server that has just booted has not loaded LNet.
    cluster.site().set_host("h1", &[]);
    cluster.run_client("reload -y");
    cluster.wait("the alert clears", |status| !status.has_alert("h1", AlertKind::NotServiceNode));
}

#[test]
fn a_writeconf_of_only_the_mdt_raises_an_alert_for_the_ost() {
    let (cluster, mdt) = imported_pair();
    cluster.run_client("stop home-MDT0000 -y");
    cluster.site().run("h0", &format!("tunefs.lustre --writeconf {mdt}"));
    cluster.run_client("start home-MDT0000");
    crate::problems::wait_alert(&cluster, "home-OST0000", AlertKind::TargetUnreachable);

    assert_output(&cluster, "fs nids home --writeconf -y", 0, &[]);
    cluster
        .wait("the alert clears", |status| !status.has_alert("home-OST0000", AlertKind::TargetUnreachable));
}

#[test]
fn a_target_whose_disk_has_another_serial_keeps_running_but_does_not_move() {
    let (cluster, _) = imported_pair();
    let file = cluster.directory().join("ha.d/home.yaml");
    let text = fs::read_to_string(&file).unwrap();
    let serial_of_ost = text.lines().rfind(|line| line.contains("serial:")).unwrap().trim();
    fs::write(&file, text.replace(serial_of_ost, "serial: other")).unwrap();
    cluster.run_client("reload -y");

    crate::problems::wait_alert(&cluster, "home-OST0000", AlertKind::TargetNotInService);
    crate::problems::wait_alert(&cluster, "h0", AlertKind::NoFailoverHost);
    assert_output(&cluster, "move home-OST0000 --to h1", 1, &["but ha.d has other"]);
    assert_eq!(cluster.site().mounted()["home-OST0000"], "h0");
}

/// Returns a cluster whose configuration lacks home-OST0001, which is mounted on /mnt/new of h0.
fn with_unconfigured_ost() -> Cluster {
    let (cluster, _) = imported_pair();
    format_and_mount(&cluster, "h0", "--ost --mgsnode=10.0.0.1@tcp --fsname=home --index=1", "/mnt/new");
    cluster
}

fn wait_for_erased_target(cluster: &Cluster) {
    cluster.wait("an alert reports the loss", |status| {
        status
            .alerts
            .iter()
            .any(|alert| alert.text.contains("clients cannot reach the files on home-OST0001"))
    });
}

#[test]
fn a_restarted_manager_remembers_an_unconfigured_target_while_the_mgs_is_stopped() {
    let mut cluster = with_unconfigured_ost();
    cluster.site().run("h0", "umount /mnt/new");
    cluster.run_client("reload -y");
    crate::problems::wait_alert(&cluster, "home-OST0001", AlertKind::TargetNotInService);

    assert_output(&cluster, "fs stop home -y", 0, &[]);
    cluster.kill_manager();
    cluster.start_manager();
    crate::problems::wait_alert(&cluster, "home-OST0001", AlertKind::TargetNotInService);

    cluster.settle();
    assert_output(&cluster, "fs nids home --writeconf -y", 0, &["clients will lose home-OST0001"]);
    wait_for_erased_target(&cluster);
}

#[test]
fn a_writeconf_does_not_end_the_alert_for_an_unconfigured_target() {
    let mut cluster = with_unconfigured_ost();
    cluster.site().run("h0", "umount /mnt/new");
    cluster.run_client("reload -y");
    crate::problems::wait_alert(&cluster, "home-OST0001", AlertKind::TargetNotInService);

    assert_output(&cluster, "fs nids home --writeconf -y", 0, &["clients will lose home-OST0001"]);
    wait_for_erased_target(&cluster);
    cluster.kill_manager();
    cluster.start_manager();
    crate::problems::wait_alert(&cluster, "home-OST0001", AlertKind::TargetNotInService);

    cluster.settle();
    cluster.run_client("reload -y");
    assert_output(&cluster, "fs nids home --writeconf -y", 0, &["clients will lose home-OST0001"]);
    wait_for_erased_target(&cluster);

    assert_output(&cluster, "clear home", 0, &["home-OST0001 will be forgotten"]);
    cluster
        .wait("the alert clears", |status| !status.has_alert("home-OST0001", AlertKind::TargetNotInService));
}

#[test]
fn a_writeconf_warns_of_a_target_that_has_left_the_file_since_the_last_reload() {
    let (cluster, _) = imported_pair();
    let file = cluster.directory().join("ha.d/home.yaml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.split_once("- name: OST0000").unwrap().0).unwrap();

    assert_output(&cluster, "fs nids home --writeconf --dry-run", 0, &["clients will lose home-OST0000"]);
}

#[test]
fn a_mounted_target_that_neither_the_mgs_nor_the_configuration_has_raises_an_alert() {
    let cluster = with_unconfigured_ost();
    assert_output(&cluster, "fs nids home --writeconf -y", 0, &[]);

    cluster.run_client("reload -y");
    crate::problems::wait_alert(&cluster, "home-OST0001", AlertKind::TargetNotInService);
}

#[test]
fn a_target_that_only_the_mgs_knows_raises_an_alert_until_it_is_retired() {
    let cluster = with_unconfigured_ost();
    cluster.site().run("h0", "umount /mnt/new");

    // A reload makes the manager read the MGS's log at once.
    cluster.run_client("reload -y");
    crate::problems::wait_alert(&cluster, "home-OST0001", AlertKind::TargetNotInService);

    cluster.site().run("h0", "lctl conf_param home-OST0001.osc.active=0");
    cluster.run_client("reload -y");
    cluster
        .wait("the alert clears", |status| !status.has_alert("home-OST0001", AlertKind::TargetNotInService));
}

#[test]
fn a_mounted_file_system_that_is_not_configured_raises_an_alert_until_it_is_imported() {
    let (cluster, _) = imported_pair();
    format_and_mount(&cluster, "h1", "--mdt --mgsnode=10.0.0.1@tcp --fsname=b --index=0", "/mnt/b");

    cluster.run_client("reload -y");
    crate::problems::wait_alert(&cluster, "b-MDT0000", AlertKind::TargetNotInService);

    assert_output(&cluster, "fs import b --config -y", 0, &[]);
    cluster.wait("the alert clears", |status| !status.has_alert("b-MDT0000", AlertKind::TargetNotInService));
}
