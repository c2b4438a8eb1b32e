//! File systems that are made and changed under faults: disks, the tasks of agents, an operator, and a judge for these.
//!
//! The rest of the world is that of high availability, and its judge looks on as well.

mod aim;
mod disks;
mod incidents;
mod judge;
mod operator;
mod report;
mod site;
mod story;
mod tasks;

use std::collections::BTreeMap;

pub(super) use aim::Blow;
use coordinatool_ha_model::file_system::format::FormatIntent;
pub use report::Report;
pub(super) use tasks::Running;

use super::clock::SECOND;
use super::world::{Task, World};
use crate::rng::Rng;

/// The part of the world that jobs are about. It is empty where only high availability is simulated.
#[derive(Debug)]
pub(super) struct Jobs {
    story: story::Story,
    disks: Vec<disks::Disk>,
    /// What the agents keep across boots, by host and disk.
    intents: BTreeMap<(usize, usize), FormatIntent>,
    operator: operator::Operator,
    course: incidents::Course,
    facts: judge::Facts,
    rng: Rng,
    pub(super) report: Report,
}

impl Jobs {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            story: Default::default(),
            disks: Vec::new(),
            intents: BTreeMap::new(),
            operator: Default::default(),
            course: Default::default(),
            facts: Default::default(),
            rng: Rng::stream(seed, "jobs"),
            report: Report::default(),
        }
    }

    /// Whether one thing goes wrong in this run, and nothing else.
    pub(super) fn has_one_fault(&self) -> bool {
        self.story.incident.is_some()
    }

    /// Whether this run has any.
    pub(super) fn are_simulated(&self) -> bool {
        !self.disks.is_empty()
    }
}

/// Runs the story of one seed until its file system could be mounted. `trace` prints what happens.
///
/// # Errors
/// What the judges found.
pub fn run(seed: u64, trace: bool) -> Result<Report, String> {
    let (scenario, story, disks) = story::draw(seed);
    let mut world = World::new(seed, scenario, trace);
    world.tell(format_args!("{story:#?}\n{disks:#?}"));
    world.jobs.facts.owners = disks.iter().flat_map(|disk| disk.registered.clone()).collect();
    (world.jobs.story, world.jobs.disks) = (story, disks);
    world.leave_stale_intent();
    world.after(4 * SECOND, Task::Errand);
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
