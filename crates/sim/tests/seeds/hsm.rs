//! Runs the seeds of the HSM simulator that once exposed a bug.

use coordinatool_sim::cli::check_seed;
use coordinatool_sim::simulator::HSM;

/// Seeds that once exposed a bug, each with the affected behavior. A change to the simulator can make a seed
/// produce a different run, so the lasting regression tests are the core's unit tests in the modules named
/// here.
const REGRESSION_SEEDS: [(u64, &str); 8] = [
    (79, "tapes: a deferred request keeps its host"),
    (187, "movers: a claim waits for another request on the same file"),
    (265, "mdt_restarts: the daemon queries the MDT about a recovered restore that failed"),
    (543, "an MDT reuses a cookie"),
    (1934, "mdt_restarts: the daemon queries the MDT about a request that failed after a claim"),
    (809, "dispatch_checks: cancelling a queued archive does not harm the file"),
    (717_647_701_064, "a copytool ignores a cancel and then finds the archive full"),
    (221_767_890_809, "a request that the MDT has forgotten finds the archive full"),
];

#[test]
fn hsm_regression_seeds_pass() {
    for (seed, behavior) in REGRESSION_SEEDS {
        let result = check_seed(seed, false, true);
        assert!(result.is_ok(), "{behavior}: {result:?}\nto reproduce: {}", HSM.trace_command(seed));
    }
}

#[test]
fn hsm_seeds_with_cold_copies_pass() {
    for seed in (0..).filter(|&seed| coordinatool_sim::hsm::has_cold_copies(seed)).take(10) {
        let result = check_seed(seed, false, true);
        assert!(result.is_ok(), "{result:?}\nto reproduce: {}", HSM.trace_command(seed));
    }
}
