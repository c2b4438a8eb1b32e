//! Helpers for tests with two servers and a file system named `fs`.

use coordinatool_ha_api::jobs::detailed_status::{DetailedJobStatus, DetailedJobsStatus};
pub use coordinatool_ha_api::reasons::{JobFailure, JobWait};
use harness::ha::{Cluster, Disk, Shape};
use harness::{Value, json, poll, wait_limit};

pub const ON_H0: &[&str] = &["h0", "h1"];
pub const ON_H1: &[&str] = &["h1", "h0"];
/// Stops all targets, but leaves both hosts on.
pub const SITE_SHUTDOWN: &str = "site shutdown --no-hsm --yes --except h0 --except h1";

/// Returns two hosts with timeouts so long that neither is declared lost during a test.
pub fn slow_detection() -> Shape {
    fast_detection()
        .set("detection_time", "50s")
        .set("agent_grace", "50s")
        .set("proof_age", "10s")
        .set("fresh_time", "5s")
}

/// Returns two hosts that are fenced soon after a failure.
pub fn fast_detection() -> Shape {
    // Monitor less often, because each monitor spawns several processes.
    Shape::hosts(2).set("detection_time", "2500ms").set("monitor_interval", "5s")
}

/// Starts a cluster whose file system `fs` is configured with these targets on blank disks.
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

/// Like [`planned`], but also runs `fs create`.
pub fn created<const N: usize>(shape: Shape, targets: [(&str, &[&str]); N]) -> (Cluster, [Disk; N]) {
    let (mut cluster, disks) = planned(shape, targets);
    let command = begin(&cluster, "file-systems/fs/create");
    finish(&mut cluster, command);
    (cluster, disks)
}

/// Submits a command and returns its id.
pub fn begin(cluster: &Cluster, what: &str) -> u64 {
    cluster.order(what, &json!({})).unwrap()
}

/// Returns a command and its jobs from the API.
pub fn jobs(cluster: &Cluster, command: u64) -> Value {
    cluster.ask("GET", &format!("/api/v1/ha/commands/{command}/jobs"), "").response()
}

/// Waits until a job for `object` satisfies `is_wanted`.
pub fn wait_job(
    cluster: &Cluster,
    command: u64,
    object: &str,
    is_wanted: impl Fn(&DetailedJobStatus) -> bool,
) {
    let found = poll(wait_limit(), || {
        let status: DetailedJobsStatus = serde_json::from_value(jobs(cluster, command)).unwrap();
        status.jobs.into_iter().find(|job| job.status.object == object && is_wanted(job))
    });
    if found.is_none() {
        cluster.fail(&format!(
            "the job for {object} never had the awaited reason: {:#}",
            jobs(cluster, command)
        ));
    }
}

/// Waits until the job for `object` waits for `reason`.
pub fn wait_job_reason(cluster: &Cluster, command: u64, object: &str, reason: &JobWait) {
    wait_job(cluster, command, object, |job| job.wait_reason.as_ref() == Some(reason));
}

/// Waits until the job for `host` waits for an administrator to configure `nid`.
pub fn wait_nid_request(cluster: &Cluster, command: u64, host: &str, nid: &str) {
    wait_job(cluster, command, host, |job| match &job.wait_reason {
        Some(JobWait::Nids { wanted, .. }) => wanted.iter().any(|one| one == nid),
        _ => false,
    });
}

/// Waits for a command to finish, while simulating host shutdowns and boots. Returns the failure reason as
/// the error.
pub fn outcome(cluster: &mut Cluster, command: u64) -> Result<(), String> {
    let ended = poll(wait_limit(), || {
        cluster.simulate_hosts();
        Some(jobs(cluster, command)["progress"].take()).filter(|progress| progress["state"] != "running")
    });
    let ended = ended.unwrap_or_else(|| {
        cluster.fail(&format!("the command did not finish: {:#}", jobs(cluster, command)))
    });
    ended["reason"].as_str().map_or(Ok(()), |reason| Err(reason.to_owned()))
}

/// Like [`outcome`], for a command that must succeed.
pub fn finish(cluster: &mut Cluster, command: u64) {
    if let Err(why) = outcome(cluster, command) {
        cluster.fail(&format!("{why}: {:#}", jobs(cluster, command)));
    }
}

/// Runs a client command that must fail, and returns all its output.
pub fn refused(cluster: &Cluster, line: &str) -> String {
    let output = cluster.client(&line.split(' ').collect::<Vec<_>>());
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(!output.status.success(), "{line}: {printed}");
    printed
}

/// Waits until a target is mounted on a host and the manager reports it there.
pub fn wait_mounted(cluster: &Cluster, target: &str, host: &str) {
    cluster.wait(&format!("{target} runs on {host}"), |status| {
        status.runs_on(target, host) && cluster.site().mounted().get(target).is_some_and(|at| at == host)
    });
}

/// Asserts that each disk was completely formatted once, and that only one disk registered under each target
/// name.
pub fn assert_formatted_once<'a>(cluster: &Cluster, disks: impl IntoIterator<Item = &'a Disk>) {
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

/// Returns, in order, the targets that had the event `what` (`mounted` or `unmounted`) while `during` ran.
pub fn order_of(cluster: &mut Cluster, what: &str, during: impl FnOnce(&mut Cluster)) -> Vec<String> {
    let before = cluster.site().ledger().len();
    during(cluster);
    let entries = cluster.site().ledger().into_iter().skip(before);
    entries.filter(|entry| entry.what == what).map(|entry| entry.detail).collect()
}
