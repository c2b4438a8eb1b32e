//! The status of a command's jobs and steps, for the API and the command line.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{HostId, OperationId};
use crate::ocf::Outcome;
use crate::status::CommandStatus;

/// A command with its jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobsStatus {
    #[serde(flatten)]
    pub command: CommandStatus,
    pub control: Control,
    /// Empty for commands without jobs, such as `move`.
    pub jobs: Vec<JobStatus>,
}

/// Whether a command may start new steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Control {
    #[default]
    Active,
    /// No new step starts until the command is resumed.
    Paused,
    /// The command ends when its running processes have exited.
    Cancelled,
}

/// The status of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobStatus {
    /// The target, group, host or parameter that the job acts on.
    pub object: String,
    /// A description of the job's goal.
    pub what: String,
    /// The job starts when all jobs of lower stages are done.
    pub stage: u32,
    pub state: JobState,
    /// The job's current activity, the condition that it is waiting for, or the reason for its failure.
    pub detail: String,
    /// The most recent steps, oldest first.
    pub steps: Vec<Step>,
}

/// The progress of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    /// The job has not started, or is not currently being worked on.
    Pending,
    Running,
    /// The goal is reached.
    Done,
    Failed,
}

impl std::fmt::Display for JobState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Pending => "pending",
            Self::Running => "running",
            Self::Done => "done",
            Self::Failed => "failed",
        })
    }
}

/// One operation of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Step {
    /// The 1-based number of the step within its command. It is used to fetch the step's output.
    pub number: u32,
    /// The equivalent command line.
    pub what: String,
    pub host: HostId,
    /// The id of the operation that runs the step.
    pub order: OperationId,
    /// When the step was sent to the agent (wall clock, nanoseconds).
    pub began: i64,
    /// The result, or `None` if the step is running or its end has not been reported.
    pub end: Option<StepEnd>,
}

/// The result of a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StepEnd {
    /// When the manager received the result (wall clock, nanoseconds).
    pub at: i64,
    /// The exit code, or the reason why there is none.
    pub outcome: Outcome,
    /// A one-line reason for a failure.
    pub reason: String,
}

impl StepEnd {
    /// Returns whether the step or its program was killed by SIGKILL or SIGTERM, as during a reboot. A killed
    /// program is reported in the shell's convention, as exit code 128 plus the signal.
    pub fn was_killed(&self) -> bool {
        matches!(self.outcome, Outcome::Signaled(9 | 15) | Outcome::Exited(137 | 143))
    }
}

/// Exit codes are shown as plain numbers, because they come from Lustre's tools and have no OCF meaning.
impl std::fmt::Display for StepEnd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (&self.outcome, self.reason.as_str()) {
            (Outcome::Exited(code), "") => write!(f, "exit code {code}"),
            (Outcome::Exited(code), reason) => write!(f, "exit code {code}: {reason}"),
            (Outcome::Lost, reason) => write!(f, "result unknown: {reason}"),
            (other, reason) => f.write_str(&other.with_reason(reason)),
        }
    }
}
