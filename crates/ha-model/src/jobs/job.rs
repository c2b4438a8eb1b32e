//! Jobs as they are stored.

use serde::{Deserialize, Serialize};

use super::order::Setting;
use super::status::{Control, Step};
use super::task::Change;
use crate::ids::{HostId, ResourceId};

/// How many steps of a job are kept.
pub const STEPS: usize = 20;

/// The jobs of one command.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Jobs {
    /// Whether they may go on.
    pub control: Control,
    /// In the order of their stages.
    pub jobs: Vec<Job>,
    /// The number of the last step.
    pub last_step: u32,
    /// Steps up to this one were before the last retry: how they have ended counts no more.
    pub retried_after: u32,
}

/// One thing that shall be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// What it is about. No two commands that go on have jobs left for one object.
    pub object: String,
    /// It begins when all jobs with a lower number are done.
    pub stage: u32,
    /// What shall be.
    pub goal: JobGoal,
    /// What is recorded when it is done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub then: Option<Fact>,
    /// Its last steps, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<Step>,
    /// That it is done, or why it has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<Result<(), String>>,
}

impl Job {
    /// One that has not begun.
    pub fn new(object: impl ToString, stage: u32, goal: JobGoal) -> Self {
        Self { object: object.to_string(), stage, goal, then: None, steps: Vec::new(), end: None }
    }

    /// Whether its goal is reached.
    pub fn is_done(&self) -> bool {
        self.end == Some(Ok(()))
    }

    /// The step whose end is not known.
    pub fn open_step(&self) -> Option<&Step> {
        self.steps.last().filter(|step| step.end.is_none())
    }
}

/// What shall be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobGoal {
    /// The job's target, of this file system, is formatted, registered, and kept running.
    InService(String),
    /// A resource runs.
    Running(ResourceId),
    /// A resource is stopped, and stays so.
    Stopped {
        /// Which.
        resource: ResourceId,
        /// Until the site is started.
        with_site: bool,
    },
    /// A change has succeeded.
    Changed {
        /// Where.
        place: Place,
        /// Which.
        change: Change,
    },
    /// The job's host has these NIDs. An administrator sees to that.
    HasNids(Vec<String>),
    /// The job's host is shut down.
    Off,
    /// The job's host is connected.
    On,
}

impl std::fmt::Display for JobGoal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::InService(_) => f.write_str("format, register and keep running"),
            Self::Running(_) => f.write_str("start"),
            Self::Stopped { .. } => f.write_str("stop"),
            Self::Changed { place: Place::Host(host), change } => write!(f, "on {host}: {change}"),
            Self::Changed { change, .. } => change.fmt(f),
            Self::HasNids(nids) => write!(f, "wait until its NIDs are {}", nids.join(", ")),
            Self::Off => f.write_str("shut down"),
            Self::On => f.write_str("power on"),
        }
    }
}

/// Where a change is made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Place {
    /// On this host.
    Host(HostId),
    /// Where this resource runs.
    Beside(ResourceId),
    /// On a host of this resource, which is proven to run nowhere.
    InPlaceOf(ResourceId),
}

/// What holds once a job is done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fact {
    /// A parameter of a file system was changed.
    Parameter(String, Setting),
    /// The job's target was taken out of its file system.
    Retired,
}
