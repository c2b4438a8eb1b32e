//! Runs the first seeds of each simulator, and compares their fingerprints.
//!
//! A fingerprint is a hash of all events and effects of a run. A refactoring leaves it unchanged. After an intended
//! change of behavior, copy the new fingerprint from the failure message. Update `xtask/src/sim.rs` too.

use coordinatool_sim::seeds::Seeds;
use coordinatool_sim::simulator::{
    ARCHIVE, Counters, FAILOVER, HA, HSM, JOBS, POLICY, PURGE, Repeat, Simulator,
};

const HSM_FINGERPRINT: u64 = 0x48b0a7a042de697b;

const FAILOVER_FINGERPRINT: u64 = 0x94f741bdd78bdd90;

const HA_FINGERPRINT: u64 = 0xfb60f71d9ae5cd3e;

const JOBS_FINGERPRINT: u64 = 0x89dc57bd83b4f380;

const POLICY_FINGERPRINT: u64 = 0xcb93887ec91d1f11;

const PURGE_FINGERPRINT: u64 = 0x558a8a5575f7f06e;

const ARCHIVE_FINGERPRINT: u64 = 0xb7d8a49e10c0a426;

/// Runs seeds 1 to `count`, which must all pass and together reach each common check. Returns their report.
fn short_run<R: Counters>(simulator: &Simulator<R>, count: u64, fingerprint: u64) -> R {
    let seeds = Seeds { first: 1, count, jobs: 1, all: false };
    let summary = simulator.run_seeds(seeds, Repeat::Every(10), false);
    println!("{}{}", summary.coverage, summary.report);

    let failures = &summary.failures;
    assert!(failures.is_empty(), "{failures:?}\nto reproduce: {}", simulator.trace_command(failures[0].0));

    let unreached = summary.coverage.unreached_common();
    assert!(unreached.is_empty(), "these checks were never made: {unreached:?}");

    let found = summary.report.fingerprint();
    assert!(
        found == fingerprint,
        "{} behaves differently. If that is intended, set its fingerprint in {} to {found:#x}.",
        simulator.name,
        file!()
    );
    summary.report
}

#[test]
fn hsm_requests_complete_and_none_runs_twice() {
    let total = short_run(&HSM, 30, HSM_FINGERPRINT);
    assert!(total.requests > 0 && total.succeeded > 0, "the simulator did nothing");
}

#[test]
fn failover_loses_no_request_and_repeats_no_remove() {
    let total = short_run(&FAILOVER, 100, FAILOVER_FINGERPRINT);
    let counts = [total.removes, total.intact_takeovers, total.two_active, total.lost_assignments];
    assert!(!counts.contains(&0), "the faults had no effect");
}

#[test]
fn ha_starts_nothing_twice_and_everything_runs_in_the_end() {
    let total = short_run(&HA, 30, HA_FINGERPRINT);
    assert!(total.starts > 0 && total.automatic_fences > 0, "the simulator did nothing");
}

#[test]
fn jobs_format_each_device_once_and_a_client_could_mount_in_the_end() {
    let total = short_run(&JOBS, 30, JOBS_FINGERPRINT);
    assert!(total.formats > 0 && total.reformats > 0, "the simulator did nothing");
}

#[test]
fn policy_rules_endanger_no_data_and_the_index_converges() {
    let total = short_run(&POLICY, 100, POLICY_FINGERPRINT);
    let counts = [total.releases, total.removes, total.undeletes, total.crashes, total.superseded];
    assert!(!counts.contains(&0), "the faults had no effect");
}

#[test]
fn purge_deletes_only_unused_files_after_their_notice() {
    let total = short_run(&PURGE, 100, PURGE_FINGERPRINT);
    let counts = [total.deletions, total.undeletes, total.open_files, total.crashes, total.superseded];
    assert!(!counts.contains(&0), "the faults had no effect");
}

#[test]
fn archive_restores_only_the_right_bytes_and_keeps_each_needed_copy() {
    let total = short_run(&ARCHIVE, 300, ARCHIVE_FINGERPRINT);
    let counts = [total.restores_from_trash, total.repairs, total.rebinds, total.deleted, total.late_calls];
    assert!(!counts.contains(&0), "the faults had no effect");
}
