//! Runs the HSM simulator over a range of seeds. Each seed runs twice and must pass the checker and repeat
//! exactly.
//!
//! Set `COORDINATOOL_SIM_SEEDS` to run more seeds. `coordinatool-sim hsm` does the same outside the test
//! harness.

use coordinatool_sim::cli::check_seed;
use coordinatool_sim::hsm::Report;

/// Seeds that once exposed a bug, each with the affected behavior. A change to the simulator can make a seed
/// produce a different run, so the lasting regression tests are the core's unit tests in the modules named
/// here.
const REGRESSION_SEEDS: [(u64, &str); 6] = [
    (79, "tapes: a deferred request keeps its host"),
    (187, "movers: a claim waits for another request on the same file"),
    (265, "mdt_restarts: the daemon queries the MDT about a recovered restore that failed"),
    (543, "an MDT reuses a cookie"),
    (1934, "mdt_restarts: the daemon queries the MDT about a request that failed after a claim"),
    (809, "dispatch_checks: cancelling a queued archive does not harm the file"),
];

fn check(seed: u64) -> Report {
    let again = "to reproduce: coordinatool-sim hsm --seeds 1 --trace --seed";
    let report = check_seed(seed, false, false);
    assert!(report.is_ok(), "{report:?}; {again} {seed}");
    report.unwrap_or_default()
}

#[test]
fn all_requests_complete_and_none_runs_twice() {
    let seeds = std::env::var("COORDINATOOL_SIM_SEEDS").ok().and_then(|n| n.parse().ok()).unwrap_or(24);
    let mut total = Report::default();
    for seed in 1..=seeds {
        total.add(&check(seed));
    }
    println!("{total}");
    assert!(total.requests > 0 && total.succeeded > 0, "the simulator did nothing:\n{total}");
}

#[test]
fn regression_seeds_pass() {
    let mut total = Report::default();
    for (seed, what) in REGRESSION_SEEDS {
        println!("{seed}: {what}");
        total.add(&check(seed));
    }
}
