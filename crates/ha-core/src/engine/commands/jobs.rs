//! Commands that run as jobs, and the commands that pause, resume, cancel or retry them.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_base::time::Now;
use coordinatool_ha_model::command::{Command, Denied, Progress};
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::ids::CommandId;
use coordinatool_ha_model::jobs::job::{Job, JobGoal, Place};
use coordinatool_ha_model::jobs::order::{JobOrder, Steering};
use coordinatool_ha_model::jobs::plan;
use coordinatool_ha_model::jobs::status::Control;
use coordinatool_ha_model::jobs::task::{Change, OfflineWork, Secrets};
use coordinatool_ha_model::state::{JobRecord, Record};

use super::{Plan, Then};
use crate::engine::machine::Engine;
use crate::engine::view::View;
use crate::engine::view::management::{conflict, not_found};

impl View<'_> {
    pub(super) fn plan_jobs(
        &self,
        now: Now,
        order: JobOrder,
        config: Option<Box<Config>>,
    ) -> Result<Plan, Denied> {
        self.require_acting()?;
        let planned = plan::plan(&order, config.as_deref().unwrap_or(self.config), self.state)?;
        self.check_conflicts(planned.jobs.iter(), None)?;
        if let Some(config) = &config {
            self.plan(now, Command::Reload { config: config.clone() })?;
        }
        let mut consequences: Vec<String> =
            planned.jobs.iter().map(|job| format!("{}: {}", job.object, job.describe())).collect();
        consequences.extend(planned.notes);
        let secrets = if let JobOrder::Plugin { secrets, .. } = order { secrets } else { Secrets::new() };
        Ok(Plan {
            what: planned.what,
            consequences,
            then: Then::Jobs { jobs: planned.jobs, secrets, config },
            ..Plan::new(planned.event, planned.object)
        })
    }

    /// Rejects jobs on an object that another running command uses, because the two would undo each other's
    /// steps.
    fn check_conflicts<'a>(
        &self,
        mut jobs: impl Iterator<Item = &'a Job>,
        own: Option<CommandId>,
    ) -> Result<(), Denied> {
        let busy_objects: BTreeMap<_, _> = self.objects_with_open_jobs().collect();
        let other = |job: &'a Job| {
            Some((&job.object, *busy_objects.get(job.object.as_str()).filter(|id| Some(**id) != own)?))
        };
        match jobs.find_map(other) {
            Some((object, id)) => conflict(format!(
                "Command {id} is still working on {object}. Wait for it to finish, or run `ctool \
                     job cancel {id}`."
            )),
            None => Ok(()),
        }
    }

    /// Rejects a manual start of a target whose NIDs a command is changing. The targets must then start in
    /// order, because the registration of MDT0000 makes the MGS forget the targets that registered before it.
    pub(super) fn check_no_new_addresses(&self, target: &str) -> Result<(), Denied> {
        let group = |name: &str| self.config.resources.get(name).map(|resource| &resource.group);
        let rewrites = |job: &Job| match &job.goal {
            JobGoal::Changed {
                place: Place::InPlaceOf(resource),
                change: Change::Offline { work: OfflineWork::Tunefs(_), .. },
            } => group(resource.as_str()) == group(target),
            _ => false,
        };
        let busy_objects: BTreeSet<_> = self.objects_with_open_jobs().map(|(_, id)| id).collect();
        match busy_objects
            .iter()
            .find(|id| self.state.jobs.get(id).is_some_and(|all| all.jobs.iter().any(rewrites)))
        {
            Some(id) => conflict(format!(
                "Command {id} is changing the NIDs of {target} and will start it in the required \
                     order."
            )),
            None => Ok(()),
        }
    }

    pub(super) fn plan_steering(&self, command: CommandId, steering: Steering) -> Result<Plan, Denied> {
        self.require_acting()?;
        let Some(stored) = self.state.commands.get(&command) else {
            return not_found(format!(
                "Command {command} does not exist, or is too old to be in the history."
            ));
        };
        let Some(all) = self.state.jobs.get(&command) else {
            return conflict(format!(
                "Command {command} has no jobs to control; its changes are already in effect."
            ));
        };
        let is_running = matches!(stored.progress, Progress::Running { .. });
        let control = |control| vec![Record::Job(JobRecord::Control { command, control })];
        let (event, consequence, records) = match steering {
            Steering::Retry => return self.plan_retry(command),
            _ if !is_running => return conflict(format!("Command {command} has already finished.")),
            _ if all.control == Control::Cancelled => {
                return conflict(format!("Command {command} has already been cancelled."));
            }
            Steering::Pause => {
                ("pause", "running steps will continue, but no new step will start", control(Control::Paused))
            }
            Steering::Resume => ("resume", "the jobs will continue", control(Control::Active)),
            Steering::Cancel => (
                "cancel",
                "running steps will be killed; completed steps will not be undone",
                control(Control::Cancelled),
            ),
        };
        let consequences = vec![format!("{}: {consequence}", stored.what)];
        Ok(Plan { consequences, records, ..Plan::new(event, format!("command {command}")) })
    }

    fn plan_retry(&self, command: CommandId) -> Result<Plan, Denied> {
        let (Some(stored), Some(all)) = (self.state.commands.get(&command), self.state.jobs.get(&command))
        else {
            return not_found(format!("Command {command} does not exist."));
        };
        let is_running = matches!(stored.progress, Progress::Running { .. });
        let left = || all.jobs.iter().filter(|job| !job.is_done());
        if is_running && all.control == Control::Cancelled {
            return conflict(format!("Command {command} is still being cancelled."));
        }
        if !left().any(|job| !is_running || job.end.is_some()) {
            return conflict(format!("Command {command} has no failed jobs to retry."));
        }
        if left().any(|job| matches!(job.goal, JobGoal::Changed { change: Change::Plugin(_), .. })) {
            return conflict("Plugin actions cannot be retried. Run the original command again.");
        }
        // `llog_cancel` identifies a record by its index, which a writeconf may have reassigned since.
        let cancels = |call: &[String]| call.iter().any(|word| word == "llog_cancel");
        if left().any(
            |job| matches!(&job.goal, JobGoal::Changed { change: Change::Lctl(call), .. } if cancels(call)),
        ) {
            return conflict(
                "This command cannot be retried, because the MGS configuration logs may have changed. \
                 Run the original command again.",
            );
        }
        self.check_conflicts(left(), Some(command))?;
        let what = stored.what.clone();
        let by = stored.by.clone();
        let reason = stored.reason.clone();
        let progress = Progress::Running { doing: "retrying".to_owned() };
        Ok(Plan {
            consequences: left().map(|job| format!("{}: {}", job.object, job.describe())).collect(),
            records: vec![
                Record::Job(JobRecord::Retry { command }),
                Record::Command { id: command, what, by, reason, at: stored.at, progress },
            ],
            then: Then::Retry(command),
            ..Plan::new("retry", format!("command {command}"))
        })
    }
}

impl Engine {
    pub(super) fn begin_jobs(&mut self, now: Now, command: CommandId, jobs: Vec<Job>, secrets: Secrets) {
        self.commands.stop_following(command);
        self.record_job(JobRecord::Planned { command, jobs });
        self.open_jobs(now, command, Some(secrets));
    }
}
