//! The status of jobs with structured reasons. [`JobStatus`] cannot get these fields, because it is part of
//! the stable Rust API.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::status::{Control, JobStatus, JobsStatus};
use crate::reasons::{JobFailure, JobWait};
use crate::status::CommandStatus;

/// A command with its jobs, as the API sends it. This type and [`JobsStatus`] can each be read from the JSON
/// of the other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DetailedJobsStatus {
    #[serde(flatten)]
    pub command: CommandStatus,
    pub control: Control,
    /// Empty for commands without jobs, such as `move`.
    pub jobs: Vec<DetailedJobStatus>,
}

/// The status of a job, with the reason behind its `detail` in structured form. Older managers do not send
/// the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DetailedJobStatus {
    #[serde(flatten)]
    pub status: JobStatus,
    /// Set for a running job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<JobWait>,
    /// Set for a failed job, for as long as the history has the event of its failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_reason: Option<JobFailure>,
}

impl From<DetailedJobsStatus> for JobsStatus {
    fn from(status: DetailedJobsStatus) -> Self {
        let jobs = status.jobs.into_iter().map(|job| job.status).collect();
        Self { command: status.command, control: status.control, jobs }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_jobs_of_older_and_newer_managers_are_accepted() {
        let mut json = json!({
            "id": 1, "what": "fs create fs", "by": "root", "reason": null, "at": 5, "control": "active",
            "progress": {"state": "running", "doing": "listing"},
            "jobs": [
                {"object": "h0", "what": "start", "stage": 0, "state": "running", "detail": "", "steps": []},
            ],
        });
        let released = JobsStatus::deserialize(&json).unwrap();
        assert_eq!(json!(DetailedJobsStatus::deserialize(&json).unwrap()), json);

        for (reason, expected) in [
            (json!({"kind": "listing_devices", "host": "h0"}), JobWait::ListingDevices { host: "h0".into() }),
            (json!({"kind": "added_in_a_later_version", "field": 1}), JobWait::Unknown),
        ] {
            json["jobs"][0]["wait_reason"] = reason;
            assert_eq!(DetailedJobsStatus::deserialize(&json).unwrap().jobs[0].wait_reason, Some(expected));
            assert_eq!(JobsStatus::deserialize(&json).unwrap(), released);
        }
    }
}
