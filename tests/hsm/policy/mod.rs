//! The policy engine with the HSM daemon and movers, on the embedded Lustre.

mod actions;
mod api;
mod back_pressure;
mod catalogs;
mod commands;
mod failover;
mod placement;
mod pools;
mod purge;
mod recovery;
mod tiers;
mod watermarks;

use harness::policy::Engine;
use harness::{Daemon, FileSet, Mover, MoverSettings, RELEASED, Request, Settings, Testbed};

const ARCHIVE: &str = "rules:\n  - {name: archive, action: archive, quiet: 0s, every: 1s}";
const RELEASE: &str = "rules:\n  - {name: release, action: release, when: size > 0, every: 1h}";

fn remove_after(grace: &str) -> String {
    format!("rules:\n  - {{name: expire, action: remove, grace: {grace}, every: 1s}}")
}

/// Starts the daemon and `coordinatool-mover`, with a destination that the engine can check.
fn start_hsm(bed: &Testbed) -> (Daemon<'_>, Mover<'_>) {
    let destination = format!("destination 1 {}", bed.directory().join("archive").display());
    let daemon = Daemon::start(bed, &Settings::new().line(destination));
    (daemon, MoverSettings::new(bed, "mover", 1).native().start(bed))
}

fn archived_files(bed: &Testbed, count: u32) -> FileSet<'_> {
    let files = FileSet::create(bed, 0..count);
    files.archive(&Request::default());
    files.wait_archived();
    files.wait_ended();
    files
}

fn released(files: &FileSet<'_>) -> Vec<bool> {
    files.states().iter().map(|state| state & RELEASED != 0).collect()
}

/// Waits until a rule is blocked. `reason` is the value in the status, such as `not_dispatching`.
fn wait_blocked(bed: &Testbed, engine: &Engine<'_>, rule: &str, reason: &str) {
    bed.wait(&format!("{rule} is blocked: {reason}"), || engine.rule(rule)["blocked"] == reason);
}

/// Waits until a rule is blocked by a failed call, and returns the error.
fn wait_blocked_by_error(bed: &Testbed, engine: &Engine<'_>, rule: &str) -> String {
    bed.wait_for(&format!("{rule} is blocked by an error"), || {
        engine.rule(rule)["blocked"]["error"].as_str().map(str::to_owned)
    })
}
