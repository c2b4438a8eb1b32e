//! The HSM simulator: the daemon, movers, MDTs, store, network and users under injected faults.

mod archives;
mod checker;
mod checks;
mod cold_copies;
mod copytool;
mod daemon;
mod data_safety;
mod durable;
mod exclusive;
mod exemptions;
mod faults;
mod file_order;
mod holders;
mod mdts;
mod missing_copies;
mod mover;
mod operator;
mod orders;
mod orphans;
mod quirks;
mod redis;
mod redis_outages;
mod report;
mod scenario;
mod scheduling;
#[cfg(test)]
mod scripted;
mod service;
mod tasks;
mod timeouts;
mod users;
mod world;
mod writes;

pub(crate) use checks::Check;
use coordinatool_sim_common::coverage::Coverage;
use coordinatool_sim_common::lustre_version::LustreVersion;
use coordinatool_sim_common::simulator::Simulator;
use coordinatool_sim_common::violation::Result;
pub(crate) use copytool::{end_of, start_of};
pub(crate) use exemptions::Exemption;
pub use report::Report;
pub(crate) use service::{answer_of, mdt_call};
pub(crate) use writes::native_report;

pub const HSM: Simulator<Report> = Simulator {
    name: "hsm",
    // Many seeds are needed, because some checks apply only to the few that have no faults and no operator
    // commands.
    long_run_seeds: 2000,
    lustre: Some(LustreVersion::V2_15),
    run: run_on,
    take_coverage: || Coverage { checks: Check::take_counts(), exemptions: Exemption::take_counts() },
};

#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Print every event.
    pub trace: bool,
}

/// Runs one seed on the default Lustre version, until all requests have completed.
///
/// # Errors
/// Returns the invariant that was violated.
pub fn run(seed: u64, options: Options) -> Result<Report, String> {
    run_on(seed, LustreVersion::default(), options.trace).map_err(|violation| violation.to_string())
}

fn run_on(seed: u64, lustre: LustreVersion, trace: bool) -> Result<Report> {
    world::World::new(seed, scenario::Scenario::generate(seed, lustre), trace).run()
}

#[cfg(test)]
mod tests {
    use coordinatool_sim_common::simulator::Repeat;

    use super::*;

    #[test]
    fn hsm_requests_complete_and_none_runs_twice() {
        let total = HSM.short_run(30);
        assert!(total.requests > 0 && total.succeeded > 0, "the simulator did nothing");
    }

    #[test]
    fn hsm_seeds_with_cold_copies_pass() {
        for seed in (0..).filter(|&seed| cold_copies::has_cold_copies(seed)).take(10) {
            let result = HSM.run_seed(seed, Repeat::Never, false);
            assert!(result.is_ok(), "{result:?}\nto reproduce: {}", HSM.trace_command(seed));
        }
    }
}
