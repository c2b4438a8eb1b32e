//! Builds the status and progress of jobs.

use coordinatool_ha_model::command::Progress;
use coordinatool_ha_model::ids::CommandId;
use coordinatool_ha_model::jobs::job::Job;
use coordinatool_ha_model::jobs::status::{Control, JobState, JobStatus, JobsStatus};

use super::View;

impl View<'_> {
    /// Returns the object of every unfinished job, with the id of its running command.
    pub fn objects_with_open_jobs(&self) -> impl Iterator<Item = (&str, CommandId)> {
        let open = self.jobs.keys().filter_map(|id| Some((*id, self.state.jobs.get(id)?)));
        let left = open.flat_map(|(id, all)| all.jobs.iter().map(move |job| (job, id)));
        left.filter(|(job, _)| job.end.is_none()).map(|(job, id)| (job.object.as_str(), id))
    }

    /// Returns a command with its jobs and their steps, if it is still in the history.
    pub fn jobs_status(&self, id: CommandId) -> Option<JobsStatus> {
        let all = self.state.jobs.get(&id);
        let status = |(index, job): (usize, &Job)| {
            let (state, detail) = match (&job.end, self.detail(id, index)) {
                (Some(Ok(())), _) => (JobState::Done, ""),
                (Some(Err(why)), _) => (JobState::Failed, why.as_str()),
                (None, Some(detail)) => (JobState::Running, detail),
                (None, None) => (JobState::Pending, ""),
            };
            let object = job.object.clone();
            let what = job.describe();
            let steps = job.steps.clone();
            JobStatus { object, what, stage: job.stage, state, detail: detail.to_owned(), steps }
        };
        Some(JobsStatus {
            command: self.command_status(id)?,
            control: all.map(|all| all.control).unwrap_or_default(),
            jobs: all.into_iter().flat_map(|all| all.jobs.iter().enumerate()).map(status).collect(),
        })
    }

    fn detail(&self, id: CommandId, index: usize) -> Option<&str> {
        Some(&self.jobs.get(&id)?.jobs.get(&index)?.detail)
    }

    /// Computes the progress of a command from its jobs. The command fails once a job has failed and no other
    /// job of that stage is running.
    pub fn progress_of_jobs(&self, id: CommandId) -> Progress {
        let (jobs, control) =
            self.state.jobs.get(&id).map(|all| (&all.jobs[..], all.control)).unwrap_or_default();
        let Some(stage) = present_stage(jobs) else { return Progress::Done { result: "done".to_owned() } };
        let mut due =
            jobs.iter().enumerate().filter(|(_, job)| job.stage == stage && job.end.is_none()).peekable();
        let Some(&(first, _)) = due.peek() else {
            let failed = |job: &Job| Some(format!("{}: {}", job.object, job.end.clone()?.err()?));
            let mut failures = jobs.iter().filter_map(failed);
            let first = failures.next().unwrap_or_default();
            let more = match failures.count() {
                0 => String::new(),
                more => format!(" (and {more} more)"),
            };
            return Progress::Failed {
                reason: format!("{first}{more}; for details, run `ctool job show {id}`"),
            };
        };
        let shown = due.find(|(_, job)| job.open_step().is_some()).map_or(first, |(index, _)| index);
        let done = jobs.iter().filter(|job| job.is_done()).count();
        let mut doing = format!("{done} of {} jobs done", jobs.len());
        if control == Control::Paused {
            doing = format!("paused, {doing}");
        } else if let Some((job, detail)) = jobs.get(shown).zip(self.detail(id, shown)) {
            doing = format!("{doing}; {}: {detail}", job.object);
        }
        Progress::Running { doing }
    }
}

/// Returns the lowest stage that has a job which has not succeeded yet.
pub fn present_stage(jobs: &[Job]) -> Option<u32> {
    jobs.iter().find(|job| !job.is_done()).map(|job| job.stage)
}
