//! The policy engine with the HSM daemon and movers, on the embedded Lustre.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod actions;
mod api;
mod back_pressure;
mod catalogs;
mod commands;
mod failover;
mod openapi;
mod placement;
mod pools;
mod purge;
mod recovery;
mod tiers;
mod watermarks;

use harness::Testbed;
use harness::policy::{ARCHIVE, Engine, RELEASE, archived_files, released, start_hsm};

fn remove_after(grace: &str) -> String {
    format!("rules:\n  - {{name: expire, action: remove, grace: {grace}, every: 1s}}")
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
