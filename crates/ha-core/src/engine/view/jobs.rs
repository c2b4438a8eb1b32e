//! Builds the status and progress of jobs.

use std::collections::BTreeMap;

use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::events::EventDetail;
use coordinatool_ha_api::ids::CommandId;
use coordinatool_ha_api::jobs::detailed_status::{DetailedJobStatus, DetailedJobsStatus};
use coordinatool_ha_api::jobs::status::{Control, JobState, JobStatus, JobsStatus};
use coordinatool_ha_api::reasons::JobWait;
use coordinatool_ha_model::jobs::job::Job;
use coordinatool_ha_model::state::EventDetails;

use super::View;

impl View<'_> {
    /// Returns the object of every unfinished job, with the id of its running command.
    pub(crate) fn objects_with_open_jobs(&self) -> impl Iterator<Item = (&str, CommandId)> {
        let open = self.jobs.keys().filter_map(|id| Some((*id, self.state.jobs.get(id)?)));
        let left = open.flat_map(|(id, all)| all.jobs.iter().map(move |job| (job, id)));
        left.filter(|(job, _)| job.end.is_none()).map(|(job, id)| (job.object.as_str(), id))
    }

    /// Returns a command with its jobs and their steps, if it is still in the history.
    pub(crate) fn jobs_status(&self, id: CommandId) -> Option<JobsStatus> {
        let all = self.state.jobs.get(&id);
        let jobs = all.into_iter().flat_map(|all| all.jobs.iter().enumerate());
        Some(JobsStatus {
            command: self.command_status(id)?,
            control: all.map(|all| all.control).unwrap_or_default(),
            jobs: jobs.map(|(index, job)| self.job_status(id, index, job)).collect(),
        })
    }

    /// Like [`Self::jobs_status`], with the structured reason why each job waits or has failed. The reasons
    /// for failures are read from `event_details`.
    pub(crate) fn detailed_jobs_status(
        &self,
        id: CommandId,
        event_details: &EventDetails,
    ) -> Option<DetailedJobsStatus> {
        let JobsStatus { command, control, jobs } = self.jobs_status(id)?;

        // A job that was retried can have failed several times. The last failure counts.
        let mut failures = BTreeMap::new();
        for detail in event_details.oldest_first() {
            if let EventDetail::JobFailure { command, job, reason } = detail
                && *command == id
            {
                failures.insert(*job, reason);
            }
        }

        let mut detailed_jobs = Vec::new();
        for (index, status) in jobs.into_iter().enumerate() {
            let (wait_reason, failure_reason) = match status.state {
                JobState::Running => (self.job_wait_reason(id, index).cloned(), None),
                JobState::Failed => (None, failures.get(&index).copied().cloned()),
                JobState::Pending | JobState::Done => (None, None),
            };
            detailed_jobs.push(DetailedJobStatus { status, wait_reason, failure_reason });
        }
        Some(DetailedJobsStatus { command, control, jobs: detailed_jobs })
    }

    fn job_status(&self, id: CommandId, index: usize, job: &Job) -> JobStatus {
        let (state, detail) = match (&job.end, self.job_wait_reason(id, index)) {
            (Some(Ok(())), _) => (JobState::Done, String::new()),
            (Some(Err(why)), _) => (JobState::Failed, why.clone()),
            (None, Some(reason)) => (JobState::Running, reason.to_string()),
            (None, None) => (JobState::Pending, String::new()),
        };

        JobStatus {
            object: job.object.clone(),
            what: job.describe(),
            stage: job.stage,
            state,
            detail,
            steps: job.steps.clone(),
        }
    }

    fn job_wait_reason(&self, id: CommandId, index: usize) -> Option<&JobWait> {
        self.jobs.get(&id)?.jobs.get(&index)?.wait_reason.as_ref()
    }

    /// Computes the progress of a command from its jobs. The command fails once a job has failed and no other
    /// job of that stage is running.
    pub(crate) fn progress_of_jobs(&self, id: CommandId) -> Progress {
        let (jobs, control) =
            self.state.jobs.get(&id).map(|all| (&all.jobs[..], all.control)).unwrap_or_default();
        let Some(stage) = current_stage(jobs) else { return Progress::plain_success() };

        // This stage has not succeeded. So if none of its jobs is unfinished, at least one has failed.
        let mut open = jobs.iter().enumerate().filter(|(_, job)| job.stage == stage && job.end.is_none());
        let Some(first_open) = open.clone().next() else {
            return Progress::Failed { reason: describe_failures(id, jobs) };
        };

        let done = jobs.iter().filter(|job| job.is_done()).count();
        let count = format!("{done} of {} jobs done", jobs.len());
        if control == Control::Paused {
            return Progress::Running { doing: format!("paused, {count}") };
        }

        // Show one job, preferably one that is running a step.
        let (index, job) = open.find(|(_, job)| job.open_step().is_some()).unwrap_or(first_open);
        match self.job_wait_reason(id, index) {
            Some(reason) => Progress::Running { doing: format!("{count}; {}: {reason}", job.object) },
            None => Progress::Running { doing: count },
        }
    }
}

/// Returns the lowest stage that has a job which has not succeeded yet.
pub(crate) fn current_stage(jobs: &[Job]) -> Option<u32> {
    jobs.iter().find(|job| !job.is_done()).map(|job| job.stage)
}

/// Describes the first failed job of a command, and counts the others.
fn describe_failures(id: CommandId, jobs: &[Job]) -> String {
    let mut failures = jobs.iter().filter_map(|job| match &job.end {
        Some(Err(why)) => Some(format!("{}: {why}", job.object)),
        _ => None,
    });

    let first = failures.next().unwrap_or_default();
    let more = match failures.count() {
        0 => String::new(),
        more => format!(" (and {more} more)"),
    };
    format!("{first}{more}; for details, run `ctool job show {id}`")
}
