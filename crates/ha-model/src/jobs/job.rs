//! The stored form of jobs.

use coordinatool_ha_api::file_system::parameters::Setting;
use coordinatool_ha_api::file_system::zfs::pool_in_key;
use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_api::jobs::status::{Control, Step};
use serde::{Deserialize, Serialize};

use super::task::Change;

/// The number of most recent steps that are kept per job.
pub const STEPS: usize = 20;

/// The jobs of one command.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Jobs {
    /// Whether the command is active, paused or cancelled.
    pub control: Control,
    /// Sorted by stage.
    pub jobs: Vec<Job>,
    /// The highest step number used so far.
    pub last_step: u32,
    /// Steps up to this number ran before the last retry, so their results are ignored.
    pub retried_after: u32,
}

/// One goal of a command, and the steps taken toward it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The target, group, host or parameter that the job acts on. Two running commands never have unfinished
    /// jobs for the same object.
    pub object: String,
    /// The job starts when all jobs of lower stages are done.
    pub stage: u32,
    pub goal: JobGoal,
    /// The fact to record when the job is done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub then: Option<Fact>,
    /// The most recent steps, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<Step>,
    /// The result, or `None` while the job is unfinished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<Result<(), String>>,
}

impl Job {
    /// Creates a job that has not started.
    pub fn new(object: impl ToString, stage: u32, goal: JobGoal) -> Self {
        Self { object: object.to_string(), stage, goal, then: None, steps: Vec::new(), end: None }
    }

    /// Describes the goal for an operator.
    pub fn describe(&self) -> String {
        match self.goal {
            JobGoal::InService(_) if pool_in_key(&self.object).is_some() => {
                "create or check, and keep imported".to_owned()
            }
            _ => self.goal.to_string(),
        }
    }

    /// Returns whether the goal is reached.
    pub fn is_done(&self) -> bool {
        self.end == Some(Ok(()))
    }

    /// Returns the step whose result is not known yet, if there is one.
    pub fn open_step(&self) -> Option<&Step> {
        self.steps.last().filter(|step| step.end.is_none())
    }
}

/// The state that a job must reach.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobGoal {
    /// The job's object is in service in the named file system. For a target, this means that it is
    /// formatted, registered and kept running. For a pool, this means that it exists and is kept imported.
    InService(String),
    /// The resource is running.
    Running(ResourceId),
    /// The resource is stopped and is kept stopped.
    Stopped {
        resource: ResourceId,
        /// The resource is started again by `ctool site start`.
        with_site: bool,
    },
    /// The change has been applied successfully.
    Changed { place: Place, change: Change },
    /// The job's host has these NIDs. An administrator must configure them; the job only waits.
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
            Self::HasNids(nids) => write!(f, "wait until the host's NIDs are {}", nids.join(", ")),
            Self::Off => f.write_str("shut down"),
            Self::On => f.write_str("power on"),
        }
    }
}

/// The host on which a change runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Place {
    /// The named host.
    Host(HostId),
    /// The host on which the named resource is running.
    Beside(ResourceId),
    /// Any host that may run the named resource. The resource must first be proven inactive on all hosts.
    InPlaceOf(ResourceId),
}

/// A fact that is recorded in the state when a job is done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fact {
    /// A parameter of a file system was changed.
    Parameter(String, Setting),
    /// The job's target was removed from its file system.
    Retired,
}
