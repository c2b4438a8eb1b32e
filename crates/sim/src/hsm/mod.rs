//! The HSM coordinator in its world: daemon, movers, MDTs, store, network, users, and what goes wrong.

mod archives;
mod copytool;
mod daemon;
mod data_safety;
mod durable;
mod exclusive;
mod faults;
mod judge;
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
mod service;
mod tasks;
mod timeouts;
mod users;
mod world;

pub use report::Report;

/// How to run.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Print everything that happens.
    pub trace: bool,
}

/// Runs the world of one seed until everything has come to its end.
///
/// # Errors
/// What the oracle found.
pub fn run(seed: u64, options: Options) -> Result<Report, String> {
    world::World::new(seed, options.trace).run()
}
