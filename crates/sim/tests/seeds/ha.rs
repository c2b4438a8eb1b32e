//! Runs the HA and jobs simulators over a range of seeds. Each seed runs twice and must pass the checker and
//! repeat exactly.
//!
//! Set `COORDINATOOL_SIM_SEEDS` to run more seeds. `coordinatool-sim ha` and `coordinatool-sim jobs` do the
//! same outside the test harness.

use coordinatool_sim::cli::{check_ha_seed, check_jobs_seed};
use coordinatool_sim::ha::{Report, jobs};

fn seeds(usual: u64) -> u64 {
    std::env::var("COORDINATOOL_SIM_SEEDS").ok().and_then(|n| n.parse().ok()).unwrap_or(usual)
}

#[test]
fn each_device_is_formatted_once_and_a_client_could_mount_in_the_end() {
    let mut total = jobs::Report::default();
    for seed in 1..=seeds(20) {
        match check_jobs_seed(seed, false, false) {
            Ok(report) => total.add(&report),
            Err(reason) => {
                panic!("seed {seed}: {reason}\ncoordinatool-sim jobs --seeds 1 --seed {seed} --trace")
            }
        }
    }
    assert!(total.formats > 0 && total.reformats > 0, "the simulator did nothing:\n{total}");
}

#[test]
fn nothing_is_started_twice_and_everything_runs_in_the_end() {
    let mut total = Report::default();
    for seed in 1..=seeds(60) {
        match check_ha_seed(seed, false, false) {
            Ok(report) => total.add(&report),
            Err(reason) => {
                panic!("seed {seed}: {reason}\ncoordinatool-sim ha --seeds 1 --seed {seed} --trace")
            }
        }
    }
    println!("{total}");
    assert!(total.starts > 0 && total.automatic_fences > 0, "the simulator did nothing:\n{total}");
}
