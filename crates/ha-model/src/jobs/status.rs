//! A command's jobs and their steps, for people and programs.

use serde::{Deserialize, Serialize};

use crate::ids::{HostId, OrderId};
use crate::ocf::Outcome;
use crate::status::CommandStatus;

/// A command with its jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobsStatus {
    /// The command.
    #[serde(flatten)]
    pub command: CommandStatus,
    /// Whether it may go on.
    pub control: Control,
    /// Its jobs; none for commands like `move`.
    pub jobs: Vec<JobStatus>,
}

/// Whether a command may go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Control {
    /// It may.
    #[default]
    Active,
    /// No new step begins.
    Paused,
    /// It ends when its processes are gone.
    Cancelled,
}

/// A job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStatus {
    /// The target, group, host or parameter that it is about.
    pub object: String,
    /// What shall be, in words.
    pub what: String,
    /// It begins when all jobs with a lower number are done.
    pub stage: u32,
    /// How far it is.
    pub state: JobState,
    /// What it does or waits for, or why it has failed.
    pub detail: String,
    /// Its last steps, oldest first.
    pub steps: Vec<Step>,
}

/// How far a job is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    /// It has not begun, or does not go on.
    Pending,
    /// It goes on.
    Running,
    /// Its goal is reached.
    Done,
    /// It has failed.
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// Its number within its command, from 1: by this its output is fetched.
    pub number: u32,
    /// As it would be typed.
    pub what: String,
    /// Where.
    pub host: HostId,
    /// Its order.
    pub order: OrderId,
    /// When it was ordered (wall clock, nanoseconds).
    pub began: i64,
    /// How it has ended. `None`: it runs, for all that is known.
    pub end: Option<StepEnd>,
}

/// How a step has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepEnd {
    /// When that became known (wall clock, nanoseconds).
    pub at: i64,
    /// Its exit code, or why it has none.
    pub outcome: Outcome,
    /// Why it has failed, in one line.
    pub reason: String,
}

impl StepEnd {
    /// Whether the step or its program got SIGKILL or SIGTERM, as when its server is rebooted. The second has the code of a shell.
    pub fn was_killed(&self) -> bool {
        matches!(self.outcome, Outcome::Signaled(9 | 15) | Outcome::Exited(137 | 143))
    }
}

/// An exit code is that of Lustre's programs, not one of a resource agent.
impl std::fmt::Display for StepEnd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (&self.outcome, self.reason.as_str()) {
            (Outcome::Exited(code), "") => write!(f, "exit code {code}"),
            (Outcome::Exited(code), reason) => write!(f, "exit code {code}: {reason}"),
            (Outcome::Lost, reason) => write!(f, "its end is not known: {reason}"),
            (other, reason) => f.write_str(&other.with_reason(reason)),
        }
    }
}
