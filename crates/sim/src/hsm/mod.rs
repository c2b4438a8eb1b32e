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

pub(crate) use checks::Check;
pub use cold_copies::has_cold_copies;
pub(crate) use copytool::{end_of, start_of};
pub use report::Report;
pub(crate) use service::{answer_of, mdt_call};

use crate::lustre_version::LustreVersion;

#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Print every event.
    pub trace: bool,
}

/// Like [`run_on`], with the default Lustre version.
///
/// # Errors
/// Returns the invariant that was violated.
pub fn run(seed: u64, options: Options) -> Result<Report, String> {
    run_on(seed, LustreVersion::default(), options.trace)
}

/// Runs one seed until all requests have completed.
///
/// # Errors
/// Returns the invariant that was violated.
pub fn run_on(seed: u64, lustre: LustreVersion, trace: bool) -> Result<Report, String> {
    world::World::new(seed, scenario::Scenario::generate(seed, lustre), trace)
        .run()
        .map_err(|violation| violation.to_string())
}
