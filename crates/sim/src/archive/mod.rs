//! The archive simulator: movers, users and administrators on one Lustre file system with one or two
//! destinations.
//!
//! It runs the shipped archive, references, trash and rebind. Lustre, the destinations and the mover's
//! workers are models, and each model names the files that it follows.

mod administrator;
mod bucket;
mod calls;
mod checker;
mod checks;
mod cold;
mod destination;
mod directory;
mod faults;
mod lustre;
mod mover;
mod other_tools;
mod report;
mod scenario;
mod storage;
mod users;
mod world;

pub(crate) use checks::Check;
pub use report::Report;

use crate::lustre_version::LustreVersion;

/// Runs one seed, and finally restores all files. `trace` prints every event.
///
/// # Errors
/// Returns the invariant that was violated.
pub fn run(seed: u64, lustre: LustreVersion, trace: bool) -> Result<Report, String> {
    world::Site::new(seed, lustre, trace).run()
}
