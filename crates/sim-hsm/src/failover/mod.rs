//! The failover simulator: several HSM daemons with redis and Sentinel, movers and an MDT.
//!
//! It runs the shipped election, coordinator, commit gate and mover state machine. The daemon's shell and its
//! redis store are models, and each model names the files that it follows.

mod checker;
mod checks;
mod daemon;
mod duplicates;
mod exemptions;
mod faults;
mod links;
mod lustre;
mod movers;
mod presence;
mod redis;
mod report;
mod scenario;
mod store;
mod term;
mod world;

pub(crate) use checks::Check;
use coordinatool_sim_common::coverage::Coverage;
use coordinatool_sim_common::lustre_version::LustreVersion;
use coordinatool_sim_common::simulator::Simulator;
use coordinatool_sim_common::violation::Result;
pub(crate) use exemptions::Exemption;
pub use report::Report;

pub const FAILOVER: Simulator<Report> = Simulator {
    name: "failover",
    // Many seeds are needed, because each is short and has few faults.
    long_run_seeds: 5000,
    lustre: Some(LustreVersion::V2_15),
    run,
    take_coverage: || Coverage { checks: Check::take_counts(), exemptions: Exemption::take_counts() },
};

/// Runs one seed until all requests have completed. `trace` prints every event.
///
/// # Errors
/// Returns the invariant that was violated.
pub fn run(seed: u64, lustre: LustreVersion, trace: bool) -> Result<Report> {
    world::World::new(seed, lustre, trace).run()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failover_loses_no_request_and_repeats_no_remove() {
        let total = FAILOVER.short_run(100);
        let counts = [total.removes, total.intact_takeovers, total.two_active, total.lost_assignments];
        assert!(!counts.contains(&0), "the faults had no effect");
    }
}
