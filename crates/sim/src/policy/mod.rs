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
mod faults;
mod file_system;
mod namespace;
mod pools;
mod recovery;
mod report;
mod scenario;
mod site;
mod thread;
mod undelete;
mod users;
mod workers;
mod world;

pub(crate) use checks::Check;
pub use report::Report;

use crate::lustre_version::LustreVersion;

/// Runs one seed with faults, and then without them until all due work is done. `trace` prints every event.
///
/// # Errors
/// Returns the invariant that was violated.
pub fn run(seed: u64, lustre: LustreVersion, trace: bool) -> Result<Report, String> {
    world::World::new(seed, lustre, trace)?.run()
}
