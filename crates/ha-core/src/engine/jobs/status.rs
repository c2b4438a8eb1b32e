//! Jobs as they are now, for people and programs.

use std::collections::BTreeMap;

use coordinatool_ha_model::command::Progress;
use coordinatool_ha_model::ids::CommandId;
use coordinatool_ha_model::jobs::job::Job;
use coordinatool_ha_model::jobs::plan;
use coordinatool_ha_model::jobs::status::{Control, JobState, JobStatus, JobsStatus};
use coordinatool_ha_model::status::{Alert, AlertKind};

use super::present_stage;
use crate::engine::machine::Engine;

impl Engine {
    /// A command with its jobs and their steps, as long as it is remembered.
    pub fn jobs_status(&self, id: CommandId) -> Option<JobsStatus> {
        let all = self.state.jobs.get(&id);
        let status = |(index, job): (usize, &Job)| {
            let (state, detail) = match (&job.end, self.detail(id, index)) {
                (Some(Ok(())), _) => (JobState::Done, ""),
                (Some(Err(why)), _) => (JobState::Failed, why.as_str()),
                (None, Some(detail)) => (JobState::Running, detail),
                (None, None) => (JobState::Pending, ""),
            };
            let (object, what, steps) = (job.object.clone(), job.goal.to_string(), job.steps.clone());
            JobStatus { object, what, stage: job.stage, state, detail: detail.to_owned(), steps }
        };
        Some(JobsStatus {
            command: self.command_status(id)?,
            control: all.map(|all| all.control).unwrap_or_default(),
            jobs: all.into_iter().flat_map(|all| all.jobs.iter().enumerate()).map(status).collect(),
        })
    }

    fn detail(&self, id: CommandId, index: usize) -> Option<&str> {
        Some(&self.jobs.open.get(&id)?.jobs.get(&index)?.detail)
    }

    /// A command has failed when a job has, and no other of that stage goes on.
    pub(super) fn progress_of_jobs(&self, id: CommandId) -> Progress {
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
                reason: format!("{first}{more}; see coordinatool-client ha command {id}"),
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

    /// Targets that nothing keeps running, and that no command is about to make.
    pub(in crate::engine) fn new_target_alerts(&self) -> Vec<Alert> {
        let at_work: BTreeMap<_, _> = self.objects_at_work().collect();
        let mut alerts = Vec::new();
        for system in self.config.file_systems.values() {
            let new: Vec<_> =
                system.targets.iter().filter(|target| plan::is_new(target, &self.state)).collect();
            let mut left = new.iter().filter(|target| !at_work.contains_key(target.name.as_str()));
            let Some(first) = left.next() else { continue };
            let which = match left.count() {
                0 => format!("{} is", first.name),
                more => format!("{} and {more} more targets are", first.name),
            };
            let verb = if new.iter().any(|target| target.rank() < 2) { "create" } else { "extend" };
            let text = format!("{which} not in service: neither started nor failed over");
            let alert = Alert::new(AlertKind::TargetNotInService, &system.name, text, self.begun_at);
            alerts.push(alert.with_command(format!("coordinatool-client fs {verb} {}", system.name)));
        }
        alerts
    }
}
