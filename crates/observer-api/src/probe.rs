//! The facts of the source `probe`, which only a client has.

use serde::{Deserialize, Serialize};

/// The `probe` source of a client.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Probe {
    /// Sorted by target name.
    pub targets: Vec<ProbeResult>,
}

impl Probe {
    pub fn result_of(&self, target: &str) -> Option<&ProbeResult> {
        self.targets.get(self.targets.binary_search_by_key(&target, |result| &result.target).ok()?)
    }
}

/// The last probe of one target. Before the first one has ended, it has neither `timing` nor `failure`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ProbeResult {
    pub target: String,
    /// The number of completed attempts, which tells a new result from a repeated one.
    pub attempts: u64,
    /// The time since the last attempt ended.
    pub age_seconds: Option<u64>,
    pub timing: Option<ProbeTiming>,
    pub failure: Option<ProbeFailure>,
}

/// The durations of a successful attempt.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct ProbeTiming {
    pub request_seconds: f64,
    /// The time to open and to close the probe's file, without the time to create it. Older observers do not
    /// report it.
    #[serde(default)]
    pub open_seconds: f64,
    pub write_seconds: f64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ProbeFailure {
    pub step: ProbeStep,
    pub error: String,
    /// How long the target has been failing: from the start of the first attempt in the current run of
    /// failures, to the latest evidence of failure.
    pub lasted_seconds: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProbeStep {
    /// Sends `statfs`. The target replies from memory, so this tests the network and the service threads.
    Request,
    /// Opens or closes the probe's file. This needs an MDT, so a failure here is no evidence against an OST.
    Open,
    /// Creates the probe's file. A failure here usually means that the directory is not set up correctly.
    Create,
    /// Writes to the target, and waits until the change is on its disks. On an OST, it also reads the data.
    Write,
    /// A step that a newer observer reports.
    #[serde(other)]
    Unknown,
}

impl ProbeStep {
    /// Returns whether a failure of this step is evidence against the probed target itself.
    pub fn tests_target(self) -> bool {
        matches!(self, Self::Request | Self::Write)
    }
}
