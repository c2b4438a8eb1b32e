//! The purge simulator: the shipped reader, indexer, runner and undelete, with purge rules and without HSM.
//!
//! As in [`crate::policy`], any call of a port can first let users, faults and other workers act, and can
//! fail or crash before or after it takes effect.

mod checker;
mod checks;
mod file_system;
mod index;
mod limits;
mod lists;
mod namespace;
mod permissions;
mod quarantine;
mod report;
mod scenario;
mod site;
mod thread;
mod users;
mod workers;
mod world;

pub(crate) use checks::Check;
pub use report::Report;

/// Runs one seed with faults, and then without them until all due work is done. `trace` prints every event.
///
/// # Errors
/// Returns the invariant that was violated.
pub fn run(seed: u64, trace: bool) -> Result<Report, String> {
    world::World::new(seed, trace).run()
}
