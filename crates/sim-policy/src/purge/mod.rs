//! The purge simulator: the shipped reader, indexer, runner and undelete, with purge rules and without HSM.
//!
//! As in [`crate::policy`], any call of a port can first let users, faults and other workers act, and can
//! fail or crash before or after it takes effect.

mod checker;
mod checks;
mod exemptions;
mod file_system;
mod files;
mod index;
mod limits;
mod lists;
mod quarantine;
mod report;
mod scenario;
#[cfg(test)]
mod scripted;
mod site;
mod thread;
mod users;
mod workers;
mod world;

pub(crate) use checks::Check;
use coordinatool_sim_common::coverage::Coverage;
use coordinatool_sim_common::simulator::Simulator;
use coordinatool_sim_common::violation::Result;
pub(crate) use exemptions::Exemption;
pub use report::Report;

pub const PURGE: Simulator<Report> = Simulator {
    name: "purge",
    long_run_seeds: 2000,
    lustre: None,
    run: |seed, _, trace| run(seed, trace),
    take_coverage: || Coverage { checks: Check::take_counts(), exemptions: Exemption::take_counts() },
};

/// Runs one seed with faults, and then without them until all due work is done. `trace` prints every event.
///
/// # Errors
/// Returns the invariant that was violated.
pub fn run(seed: u64, trace: bool) -> Result<Report> {
    world::World::new(site::Site::new(seed, trace)).run()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn purge_deletes_only_unused_files_after_their_notice() {
        let total = PURGE.short_run(100);
        let counts = [total.deletions, total.undeletes, total.open_files, total.crashes, total.superseded];
        assert!(!counts.contains(&0), "the faults had no effect");
    }
}
