//! The policy simulator: the shipped readers, indexer, runners, catalog writer and undelete, on in-memory
//! implementations of their interfaces (ports).
//!
//! The workers are blocking code, so the simulator interrupts them from inside their ports. Any call can
//! first let users, movers, faults and other workers act, and can fail or crash before or after it takes
//! effect.

mod actions;
mod archives;
mod catalogs;
mod changelog;
mod checker;
mod checks;
mod coordinator;
pub(crate) mod database;
mod exemptions;
mod faults;
mod file_system;
mod files;
mod pools;
mod recovery;
mod report;
mod scenario;
#[cfg(test)]
mod scripted;
mod site;
mod thread;
mod undelete;
mod users;
mod workers;
mod world;

pub(crate) use checks::Check;
use coordinatool_sim_common::coverage::Coverage;
use coordinatool_sim_common::lustre_version::LustreVersion;
use coordinatool_sim_common::simulator::Simulator;
use coordinatool_sim_common::violation::Result;
pub(crate) use exemptions::Exemption;
pub use report::Report;

pub const POLICY: Simulator<Report> = Simulator {
    name: "policy",
    long_run_seeds: 2000,
    lustre: Some(LustreVersion::V2_15),
    run,
    take_coverage: || Coverage { checks: Check::take_counts(), exemptions: Exemption::take_counts() },
};

/// Runs one seed with faults, and then without them until all due work is done. `trace` prints every event.
///
/// # Errors
/// Returns the invariant that was violated.
pub fn run(seed: u64, lustre: LustreVersion, trace: bool) -> Result<Report> {
    world::World::new(site::Site::new(seed, lustre, trace))?.run()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_rules_endanger_no_data_and_the_index_converges() {
        let total = POLICY.short_run(100);
        let counts = [total.releases, total.removes, total.undeletes, total.crashes, total.superseded];
        assert!(!counts.contains(&0), "the faults had no effect");
    }
}
