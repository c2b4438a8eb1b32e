//! The HA simulator: managers, agents, hosts, fence devices and operators under injected faults.
//!
//! The engine, the agent's state machine, fencing, frames and records are production code. Only the simulated
//! hosts hold the ground truth of which resource is active where, and the checker verifies it independently
//! of the engine.

mod agents;
mod careless_operator;
mod checker;
mod checks;
mod clock;
mod convergence;
mod device_names;
mod devices;
mod elections;
mod etcd;
mod exemptions;
mod faults;
pub mod jobs;
mod journals;
mod links;
mod machines;
mod managers;
mod multi_mount;
mod operator;
mod outages;
mod reloads;
mod report;
mod scenario;
mod script_faults;
mod scripts;
mod world;

pub(crate) use checks::Check;
use coordinatool_sim_common::coverage::Coverage;
use coordinatool_sim_common::simulator::Simulator;
use coordinatool_sim_common::violation::Result;
pub(crate) use exemptions::Exemption;
pub use report::Report;

pub const HA: Simulator<Report> = Simulator {
    name: "ha",
    long_run_seeds: 200,
    lustre: None,
    run: |seed, _, trace| simulate(seed, trace),
    take_coverage: || Coverage { checks: Check::take_counts(), exemptions: Exemption::take_counts() },
};

/// Runs one seed until the cluster has recovered from the last fault. `trace` prints every event.
///
/// # Errors
/// Returns the invariant that was violated.
pub fn run(seed: u64, trace: bool) -> Result<Report, String> {
    simulate(seed, trace).map_err(|violation| violation.to_string())
}

fn simulate(seed: u64, trace: bool) -> Result<Report> {
    let mut world = if seed.is_multiple_of(3) {
        let (scenario, outage) = outages::generate(seed);
        let mut world = world::World::new(seed, scenario, trace);
        world.begin_outage(outage);
        world
    } else {
        world::World::new(seed, scenario::Scenario::generate(seed), trace)
    };
    world.run()?;
    Ok(world.report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ha_starts_nothing_twice_and_everything_runs_in_the_end() {
        let total = HA.short_run(30);
        assert!(total.starts > 0 && total.automatic_fences > 0, "the simulator did nothing");
    }
}
