//! Tests the shared configuration, with a directory of files for each manager.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use rustix::process::Signal;

use super::*;
use crate::problems::{AlertKind, wait_alert};

const LEADER: &str = MANAGERS[0];
const STANDBY: &str = MANAGERS[2];

fn file(cluster: &Cluster, manager: &str, name: &str) -> PathBuf {
    cluster.directory().join(format!("{manager}.etc")).join(name)
}

fn edit(cluster: &Cluster, manager: &str, old: &str, new: &str) {
    let path = file(cluster, manager, "ha.yaml");
    let text = read(path.clone());
    assert!(text.contains(old), "{text}");
    fs::write(path, text.replacen(old, new, 1)).unwrap();
}

fn wait_for_text(cluster: &Cluster, manager: &str, name: &str, text: &str) {
    cluster.wait_until(&format!("{name} of {manager} contains {text}"), |cluster| {
        read(file(cluster, manager, name)).contains(text)
    });
}

/// Runs the client on a manager's host, checks its exit code, and returns all its output.
#[track_caller]
fn run_on(cluster: &Cluster, manager: &str, line: &str, code: i32) -> String {
    let mut command = cluster.client_command(&line.split(' ').collect::<Vec<_>>());
    command.env("COORDINATOOL_HA_SOCKET", cluster.socket_as(manager));
    command.env("HALO_CONFIG", file(cluster, manager, "ha.yaml"));
    let output = command.stdout(Stdio::piped()).output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {printed}");
    printed
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in:\n{text}");
}

fn join(cluster: &mut Cluster, manager: &str) {
    let config = file(cluster, manager, "ha.yaml").display().to_string();
    cluster.join_manager(manager, &["--advertise", manager, "--config", &config]);
}

/// Starts a leader and a standby, and waits until both have compared their files with version 1.
fn start(cluster: Cluster) -> Site {
    let mut site = Site::new(cluster, 1);
    site.etcd.start();
    let cluster = &mut site.cluster;
    cluster.start_agents();
    for manager in [LEADER, STANDBY] {
        fs::create_dir(file(cluster, manager, "")).unwrap();
        let text = format!("# hunter2 is the password on {manager}\n{}", read(cluster.configuration()));
        fs::write(file(cluster, manager, "ha.yaml"), text).unwrap();
        join(cluster, manager);
        cluster.wait_until("the manager has compared its files", |cluster| {
            read(cluster.manager_state(manager).join("configuration-base")).contains(r#""version":1"#)
        });
    }
    cluster.wait_connected();
    site
}

fn two_hosts() -> Shape {
    Shape::hosts(2).set("failback_after", "11m").set("leave_after", "21m")
}

#[test]
fn a_file_system_drafted_on_a_standby_survives_takeovers_and_reloads() {
    let cluster = Cluster::with_site(two_hosts());
    for size in [1, 8] {
        cluster.add_disk(size, &["h0", "h1"]);
    }
    let mut site = start(cluster);
    let cluster = &mut site.cluster;
    run_on(cluster, STANDBY, "discover --devices fs", 0);
    assert_contains(&run_on(cluster, STANDBY, "fs show fs", 0), &["fs-OST0000"]);
    assert_contains(&run_on(cluster, LEADER, "fs create fs -y", 1), &["files from m0"]);
    run_on(cluster, STANDBY, "fs create fs -y", 0);
    wait_for_text(cluster, LEADER, "ha.d/fs.yaml", "OST0000");

    let epoch = cluster.status().epoch;
    cluster.manager(LEADER).terminate(harness::wait_limit());
    site.wait_epoch_after(epoch);
    let cluster = &mut site.cluster;
    edit(cluster, STANDBY, "11m", "12m");
    run_on(cluster, STANDBY, "reload -y --reason slower", 0);

    // The manager that was down catches up, and keeps its comments.
    join(cluster, LEADER);
    wait_for_text(cluster, LEADER, "ha.yaml", "12m");
    wait_for_text(cluster, LEADER, "ha.yaml", "# hunter2 is the password on m0");
    edit(cluster, LEADER, "12m", "13m");
    cluster.manager(LEADER).signal(Signal::HUP);
    wait_for_text(cluster, STANDBY, "ha.yaml", "13m");
    assert_contains(&run_on(cluster, LEADER, "config show", 0), &["# version 4, ", "after: 13m", "OST0000"]);
    let history = run_on(cluster, LEADER, "config history", 0);
    assert_contains(&history, &["+ file_systems[fs]", ": slower\n  ~ cluster.failback_after: 11m -> 12m"]);
    assert_contains(history.split_once("version 4").unwrap().1, &["on m0 by ", "SIGHUP"]);
    let stored = site.etcd.ctl(&["get", "--prefix", "/coordinatool/"]).unwrap();
    assert!(stored.contains("13m") && !stored.contains("hunter2"));
}

#[test]
fn outdated_files_are_refused_until_they_are_pulled_or_pushed() {
    let mut site = start(Cluster::new(two_hosts()));
    let cluster = &mut site.cluster;
    // The pending edit keeps the standby's file from being updated.
    edit(cluster, STANDBY, "21m", "22m");
    edit(cluster, STANDBY, "etcd_lease: 3s", "etcd_lease: 4s");
    edit(cluster, LEADER, "11m", "12m");
    run_on(cluster, LEADER, "reload -y", 0);
    let undone = "~ cluster.failback_after: 12m -> 11m";
    for line in ["reload -y", "reload --dry-run", "fs create fs -y", "config diff"] {
        assert_contains(&run_on(cluster, STANDBY, line, 1), &["not based on", undone, "config pull"]);
    }
    run_on(cluster, STANDBY, "config pull -y", 0);
    run_on(cluster, STANDBY, "config diff", 0);
    assert_contains(&read(file(cluster, STANDBY, "ha.yaml")), &["12m", "21m", "etcd_lease: 4s"]);
    assert_contains(&read(file(cluster, STANDBY, "ha.yaml.edited")), &["22m"]);

    // The same key changes twice in a row, in files that exceed the limit of an ordinary request.
    let programs = format!("notify: [{{program: [/bin/true, {}], about: []}}]\ncluster:", "x".repeat(70_000));
    edit(cluster, STANDBY, "cluster:", &programs);
    edit(cluster, LEADER, "12m", "15m");
    for (old, new) in [("21m", "22m"), ("22m", "23m")] {
        edit(cluster, STANDBY, old, new);
        assert_contains(&run_on(cluster, STANDBY, "reload -y", 0), &["files from manager"]);
    }
    run_on(cluster, LEADER, "reload -y", 1);
    run_on(cluster, LEADER, "config push -y", 0);
    wait_for_text(cluster, STANDBY, "ha.yaml", "15m");

    // A change that a detached manager makes is replicated after it is attached again.
    site.etcd.members.clear();
    run_on(cluster, STANDBY, "etcd detach -y", 0);
    wait_alert(cluster, "cluster", AlertKind::EtcdDetached);
    edit(cluster, STANDBY, "15m", "16m");
    run_on(cluster, STANDBY, "reload -y", 0);
    site.etcd.start();
    run_on(cluster, STANDBY, "etcd attach -y", 0);
    wait_for_text(cluster, LEADER, "ha.yaml", "16m");
    cluster.wait("both managers have rejoined", |status| status.managers.len() == 2);
    assert_contains(&run_on(cluster, STANDBY, "config show", 0), &["# version 6, "]);
}

#[test]
fn a_single_manager_keeps_a_history_without_secrets() {
    let mut cluster = Cluster::new(two_hosts());
    let set_password = |cluster: &Cluster, password: &str| {
        let host = format!(
            "hosts:\n- {{hostname: h9, fence_agent: fence_dummy, fence_parameters: {{password: {password}}}}}"
        );
        let text = read(cluster.configuration()).replacen("hosts:", &host, 1);
        fs::write(cluster.configuration(), text).unwrap();
    };
    cluster.start_manager();
    run_on(&cluster, STANDBY, "config diff", 0);
    set_password(&cluster, "hunter2");
    let mut printed = run_on(&cluster, STANDBY, "config diff", 1);
    run_on(&cluster, STANDBY, "reload -y", 0);
    cluster.stop_manager();
    cluster.reshape(|shape| *shape = shape.clone().set("leave_after", "22m"));
    set_password(&cluster, "hunter2");
    cluster.start_manager();
    printed += &run_on(&cluster, STANDBY, "config show", 0);
    printed += &run_on(&cluster, STANDBY, "config history", 0);
    assert_contains(&printed, &["+ hosts[h9]", "password: (secret)", "# version 3, "]);
    assert_contains(&printed, &["by manager start\n  ~ cluster.leave_after: 21m -> 22m"]);
    assert_contains(&run_on(&cluster, STANDBY, "config pull -y", 1), &["does not use etcd"]);
    for entry in fs::read_dir(cluster.manager_state(STANDBY)).unwrap() {
        printed += &read(entry.unwrap().path());
    }
    assert!(!printed.contains("hunter2"), "{printed}");
}
