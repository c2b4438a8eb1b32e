//! Runs the failover simulator over a range of seeds. Each seed runs twice and must pass the checkers and repeat
//! exactly.
//!
//! Set `COORDINATOOL_SIM_SEEDS` to run more seeds.

use coordinatool_sim::cli::check_failover_seed;
use coordinatool_sim::failover::Report;

#[test]
fn takeovers_lose_no_request_and_repeat_no_remove() {
    let seeds = std::env::var("COORDINATOOL_SIM_SEEDS").ok().and_then(|n| n.parse().ok()).unwrap_or(24);
    let mut total = Report::default();
    for seed in 1..=seeds {
        let again = "to reproduce: coordinatool-sim failover --seeds 1 --trace --seed";
        let report = check_failover_seed(seed, false, false);
        assert!(report.is_ok(), "{report:?}; {again} {seed}");
        total.add(&report.unwrap_or_default());
    }
    println!("{total}");
    let counts = [total.removes, total.intact_takeovers, total.two_active, total.lost_assignments];
    assert!(!counts.contains(&0), "the faults had no effect:\n{total}");
}
