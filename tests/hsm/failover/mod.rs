//! An active daemon and a standby (`failover on`) on the embedded Lustre.

mod api;
mod guard;
mod movers;
mod native_mover;
mod redis;
mod takeovers;

use harness::{FailoverGroup, FileSet, Gate, Mover, MoverSettings, Redis, Settings, Testbed};

/// The daemon that is active first.
const A: usize = 0;
/// Its standby.
const B: usize = 1;
/// The mount number of the first mover. The daemons use the mounts with lower numbers.
const MOVER_MOUNT: usize = 3;
/// `max_archive` of each mover.
const RUNNING_PER_MOVER: usize = 3;

/// Returns settings with a short timeout. `settle_ms` is longer than any test waits, so a test fails if a
/// takeover holds requests for that time.
fn settings(redis: &Redis<'_>) -> Settings {
    Settings::new()
        .line(format!("redis_host {}", redis.host()))
        .line("verbose info")
        .line("failover_timeout_ms 2000")
        .line("settle_ms 3600000")
        .line(format!("max_archive {RUNNING_PER_MOVER}"))
}

/// Starts A as the active daemon and B as its standby.
fn start_pair<'bed>(bed: &'bed Testbed, settings: &Settings) -> FailoverGroup<'bed> {
    let mut group = FailoverGroup::local(bed, 2);
    group.configure(settings);
    group.start();
    group
}

fn start_mover<'bed>(bed: &'bed Testbed, id: &str, gate: &Gate) -> Mover<'bed> {
    MoverSettings::new(bed, id, MOVER_MOUNT).behind(gate).start(bed)
}

/// Waits until redis lists a mover. The first term begins with an empty redis, and each of its successors waits
/// `settle_ms` unless it has a list of the movers.
fn wait_listed(bed: &Testbed, redis: &Redis<'_>, mover: &str) {
    bed.wait(&format!("redis lists the mover {mover}"), || {
        redis.hash("coordinatool_rs_notes").contains_key(&format!("mover/{mover}"))
    });
}

/// Returns the FID of each action of this kind that the movers have received, sorted.
fn received(movers: &[&Mover<'_>], action: &str) -> Vec<String> {
    let steps = movers.iter().flat_map(|mover| mover.journal());
    let mut fids: Vec<String> =
        steps.filter(|step| step.step == "received" && step.action == action).map(|step| step.fid).collect();
    fids.sort();
    fids
}

/// Waits until the active daemon has stored exactly this many queued and running archive requests.
fn wait_archives(bed: &Testbed, group: &FailoverGroup<'_>, node: usize, queued: usize, running: usize) {
    bed.wait(&format!("daemon {node} has {queued} queued and {running} running archives"), || {
        group.query(node, "status").is_some_and(|status| {
            status["queued"]["archive"] == queued
                && status["running"]["archive"] == running
                && status["store"]["unstored"] == 0
        })
    });
}

/// Waits until the files are archived, and checks that each was dispatched and completed exactly once.
fn check_archived_once(files: &FileSet<'_>, movers: &[&Mover<'_>]) {
    files.wait_archived();
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
    let mut fids = files.fids();
    fids.sort();
    assert_eq!(received(movers, "ARCHIVE"), fids);
}
