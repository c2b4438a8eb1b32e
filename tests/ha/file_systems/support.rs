//! Two servers with a file system `fs`, and what is asked of them again and again.

use harness::ha::{Cluster, Disk, Shape};
use harness::{Value, json, patience, poll};

pub const ON_H0: &[&str] = &["h0", "h1"];
pub const ON_H1: &[&str] = &["h1", "h0"];

/// Two hosts, neither of which is given up on while a test runs.
pub fn patient() -> Shape {
    watchful()
        .set("detection_time", "50s")
        .set("agent_grace", "50s")
        .set("proof_age", "10s")
        .set("fresh_time", "5s")
}

/// Two hosts that are fenced soon.
pub fn watchful() -> Shape {
    // Each monitor is several processes.
    Shape::hosts(2).set("detection_time", "2500ms").set("monitor_interval", "5s")
}

/// A running cluster whose `fs` has these targets, on blank disks.
pub fn planned<const N: usize>(shape: Shape, targets: [(&str, &[&str]); N]) -> (Cluster, [Disk; N]) {
    let mut cluster = Cluster::with_site(shape);
    let disks = targets.map(|(_, hosts)| cluster.add_disk(1, hosts));
    let targets: Vec<_> = targets.iter().map(|(name, _)| *name).zip(&disks).collect();
    cluster.write_file_system("fs", &targets);
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_connected();
    (cluster, disks)
}

/// The same after `fs create`.
pub fn created<const N: usize>(shape: Shape, targets: [(&str, &[&str]); N]) -> (Cluster, [Disk; N]) {
    let (mut cluster, disks) = planned(shape, targets);
    let command = begin(&cluster, "file-systems/fs/create");
    finish(&mut cluster, command);
    (cluster, disks)
}

/// Gives a command: its number.
pub fn begin(cluster: &Cluster, what: &str) -> u64 {
    cluster.order(what, &json!({})).unwrap()
}

/// A command with its jobs.
pub fn jobs(cluster: &Cluster, command: u64) -> Value {
    cluster.ask("GET", &format!("/api/v1/ha/commands/{command}/jobs"), "").response()
}

/// Waits until a job is about to do, or waits for, something with these words.
pub fn wait_job(cluster: &Cluster, command: u64, object: &str, words: &str) {
    let says = |job: &Value| job["object"] == object && job["detail"].as_str().unwrap().contains(words);
    if poll(patience(), || jobs(cluster, command)["jobs"].as_array()?.iter().any(says).then_some(()))
        .is_none()
    {
        cluster.fail(&format!("{object} never says `{words}`: {:#}", jobs(cluster, command)));
    }
}

/// Waits for the end of a command, while hosts shut down and boot as they are told. The error is why it has failed.
pub fn outcome(cluster: &mut Cluster, command: u64) -> Result<(), String> {
    let ended = poll(patience(), || {
        cluster.play_hosts();
        Some(jobs(cluster, command)["progress"].take()).filter(|progress| progress["state"] != "running")
    });
    let ended =
        ended.unwrap_or_else(|| cluster.fail(&format!("it does not end: {:#}", jobs(cluster, command))));
    ended["reason"].as_str().map_or(Ok(()), |reason| Err(reason.to_owned()))
}

/// The same for one that must succeed.
pub fn finish(cluster: &mut Cluster, command: u64) {
    if let Err(why) = outcome(cluster, command) {
        cluster.fail(&format!("{why}: {:#}", jobs(cluster, command)));
    }
}

/// Runs `coordinatool-client ha`, which must fail: all that it has printed.
pub fn refused(cluster: &Cluster, line: &str) -> String {
    let output = cluster.client(&line.split(' ').collect::<Vec<_>>());
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(!output.status.success(), "{line}: {printed}");
    printed
}

/// Waits until a target is really mounted on a host, and the manager knows it.
pub fn wait_mounted(cluster: &Cluster, target: &str, host: &str) {
    cluster.wait(&format!("{target} runs on {host}"), |status| {
        status.runs_on(target, host) && cluster.site().mounted().get(target).is_some_and(|at| at == host)
    });
}

/// Each disk was formatted to completion once, and only one has registered under each name.
pub fn assert_made_once<'a>(cluster: &Cluster, disks: impl IntoIterator<Item = &'a Disk>) {
    let ledger = cluster.site().ledger();
    for disk in disks {
        assert_eq!(cluster.site().count("formatted", &disk.serial), 1, "{disk:?}: {ledger:#?}");
    }
    let registered = || ledger.iter().filter(|entry| entry.what == "registered");
    for one in registered() {
        assert!(
            registered().all(|other| (one.serial == other.serial) == (one.detail == other.detail)),
            "{ledger:#?}"
        );
    }
}

/// The targets that were `mounted` or `unmounted` while this ran, in that order.
pub fn order_of(cluster: &mut Cluster, what: &str, during: impl FnOnce(&mut Cluster)) -> Vec<String> {
    let before = cluster.site().ledger().len();
    during(cluster);
    let entries = cluster.site().ledger().into_iter().skip(before);
    entries.filter(|entry| entry.what == what).map(|entry| entry.detail).collect()
}
