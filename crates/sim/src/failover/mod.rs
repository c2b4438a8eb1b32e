//! The failover simulator: several HSM daemons with redis and Sentinel, movers and an MDT.
//!
//! It runs the shipped election, coordinator, commit gate and mover state machine. The daemon's shell and its
//! redis store are models, and each model names the files that it follows.

mod checker;
mod checks;
mod daemon;
mod duplicates;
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
pub use report::Report;

use crate::lustre_version::LustreVersion;

/// Runs one seed until all requests have completed. `trace` prints every event.
///
/// # Errors
/// Returns the invariant that was violated.
pub fn run(seed: u64, lustre: LustreVersion, trace: bool) -> Result<Report, String> {
    world::World::new(seed, lustre, trace).run().map_err(|violation| violation.to_string())
}
