//! The jobs simulator: creates and changes file systems under injected faults. It models disks, agent tasks
//! and an operator, and has its own checker.
//!
//! It runs inside the HA simulator, whose checks apply as well.

mod checker;
mod checks;
mod disks;
mod exemptions;
mod incidents;
mod operator;
mod plan;
mod pool_plan;
mod pools;
mod report;
#[cfg(test)]
mod scripted;
mod site;
mod targeted_faults;
mod tasks;

use std::collections::BTreeMap;

pub(crate) use checks::Check;
use coordinatool_ha_model::file_system::format::FormatIntent;
use coordinatool_sim_common::coverage::Coverage;
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::simulator::Simulator;
use coordinatool_sim_common::violation::Result;
pub(crate) use exemptions::Exemption;
pub use report::Report;
pub(super) use targeted_faults::TargetedFault;
pub(super) use tasks::Running;

use super::clock::SECOND;
use super::world::{Task, World};

pub const JOBS: Simulator<Report> = Simulator {
    name: "jobs",
    // Many seeds are needed, because each kind of fault must hit each phase of a task.
    long_run_seeds: 2000,
    lustre: None,
    run: |seed, _, trace| simulate(seed, trace),
    take_coverage: || Coverage {
        checks: Check::take_counts(),
        // The HA checker runs too, with its exemptions.
        exemptions: [Exemption::take_counts(), crate::Exemption::take_counts()].concat(),
    },
};

/// The state of the jobs simulator. It is empty in a plain HA simulation.
#[derive(Debug)]
pub(super) struct Jobs {
    plan: plan::JobPlan,
    disks: Vec<disks::Disk>,
    pools: Vec<pools::Pool>,
    /// The format intents that agents persist across reboots, by host and disk. The host of a dataset is
    /// [`pools::IN_DATASET`].
    intents: BTreeMap<(usize, usize), FormatIntent>,
    operator: operator::Operator,
    phase: incidents::IncidentPhase,
    facts: checker::Facts,
    rng: Rng,
    pub(super) report: Report,
}

impl Jobs {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            plan: Default::default(),
            disks: Vec::new(),
            pools: Vec::new(),
            intents: BTreeMap::new(),
            operator: Default::default(),
            phase: Default::default(),
            facts: Default::default(),
            rng: Rng::stream(seed, "jobs"),
            report: Report::default(),
        }
    }

    /// Returns whether this run has a single incident and no other faults.
    pub(super) fn has_one_fault(&self) -> bool {
        self.plan.incident.is_some()
    }

    /// Returns whether this run simulates jobs.
    pub(super) fn are_simulated(&self) -> bool {
        !self.disks.is_empty()
    }
}

/// Runs one seed until a client could mount the file system. `trace` prints every event.
///
/// # Errors
/// Returns the invariant that was violated.
pub fn run(seed: u64, trace: bool) -> Result<Report, String> {
    simulate(seed, trace).map_err(|violation| violation.to_string())
}

fn simulate(seed: u64, trace: bool) -> Result<Report> {
    let (scenario, plan, disks, pools) = plan::generate(seed);
    let mut world = World::new(seed, scenario, trace);
    world.log_trace(format_args!("{plan:#?}\n{disks:#?}\n{pools:#?}"));
    world.jobs.facts.owners = disks.iter().flat_map(|disk| disk.registered.clone()).collect();
    (world.jobs.plan, world.jobs.disks, world.jobs.pools) = (plan, disks, pools);
    world.import_existing_pools();
    world.leave_stale_intent();
    world.after(4 * SECOND, Task::PlannedJob);
    world.run()?;
    let all = world.report;
    let own = world.jobs.report;
    Ok(Report {
        fingerprint: all.fingerprint,
        events: all.events,
        seconds: all.seconds,
        automatic_fences: all.automatic_fences,
        elections: all.elections,
        states_replaced: all.states_lost + all.states_old + all.states_damaged,
        ..own
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_format_each_device_once_and_a_client_could_mount_in_the_end() {
        let total = JOBS.short_run(30);
        assert!(total.formats > 0 && total.reformats > 0, "the simulator did nothing");
    }
}
