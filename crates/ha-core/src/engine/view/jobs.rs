//! Builds the status and progress of jobs.

use coordinatool_ha_model::command::Progress;
use coordinatool_ha_model::ids::CommandId;
use coordinatool_ha_model::jobs::job::Job;
use coordinatool_ha_model::jobs::status::{Control, JobState, JobStatus, JobsStatus};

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

    fn job_status(&self, id: CommandId, index: usize, job: &Job) -> JobStatus {
        let (state, detail) = match (&job.end, self.detail(id, index)) {
            (Some(Ok(())), _) => (JobState::Done, ""),
            (Some(Err(why)), _) => (JobState::Failed, why.as_str()),
            (None, Some(detail)) => (JobState::Running, detail),
            (None, None) => (JobState::Pending, ""),
        };

        JobStatus {
            object: job.object.clone(),
            what: job.describe(),
            stage: job.stage,
            state,
            detail: detail.to_owned(),
            steps: job.steps.clone(),
        }
    }

    fn detail(&self, id: CommandId, index: usize) -> Option<&str> {
        Some(&self.jobs.get(&id)?.jobs.get(&index)?.detail)
    }

    /// Computes the progress of a command from its jobs. The command fails once a job has failed and no other
    /// job of that stage is running.
    pub(crate) fn progress_of_jobs(&self, id: CommandId) -> Progress {
        let (jobs, control) =
            self.state.jobs.get(&id).map(|all| (&all.jobs[..], all.control)).unwrap_or_default();
        let Some(stage) = current_stage(jobs) else { return Progress::plain_success() };

        // The stage is not done, so without an open job it has a failed one.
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
        match self.detail(id, index) {
            Some(detail) => Progress::Running { doing: format!("{count}; {}: {detail}", job.object) },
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
