//! The HA simulator: managers, agents, hosts, fence devices and operators under injected faults.
//!
//! The engine, the agent's state machine, fencing, frames and records are production code. Only the simulated
//! hosts hold the ground truth of which resource is active where, and the checker verifies it independently
//! of the engine.

mod agents;
mod checker;
mod checks;
mod clock;
mod convergence;
mod device_names;
mod devices;
mod elections;
mod etcd;
mod faults;
pub mod jobs;
mod journals;
mod links;
mod machines;
mod managers;
mod multi_mount;
mod operator;
mod reloads;
mod report;
mod scenario;
mod script_faults;
mod scripts;
mod world;

pub(crate) use checks::Check;
pub use report::Report;

/// Runs one seed until the cluster has recovered from the last fault. `trace` prints every event.
///
/// # Errors
/// Returns the invariant that was violated.
pub fn run(seed: u64, trace: bool) -> Result<Report, String> {
    let mut world = world::World::new(seed, scenario::Scenario::generate(seed), trace);
    world.run()?;
    Ok(world.report)
}
