//! Commands that run as jobs, and the commands that pause, resume, cancel or retry them.
//!
//! *Steering* is the common term for a pause, a resumption, a cancellation and a retry.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_base::time::Now;
use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::{CommandId, ResourceId};
use coordinatool_ha_api::jobs::status::Control;
use coordinatool_ha_model::command::Denial;
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::jobs::job::{Job, JobGoal, Jobs, Place};
use coordinatool_ha_model::jobs::order::{JobOrder, Steering};
use coordinatool_ha_model::jobs::plan;
use coordinatool_ha_model::jobs::task::{Change, OfflineWork, Secrets};
use coordinatool_ha_model::state::record::CommandRecord;
use coordinatool_ha_model::state::{JobRecord, Record};

use super::{CommandPlan, FollowUp};
use crate::engine::machine::Engine;
use crate::engine::unconfigured_targets::has_target;
use crate::engine::view::View;
use crate::engine::view::management::{conflict, not_found};

impl View<'_> {
    pub(super) fn plan_jobs(
        &self,
        now: Now,
        order: JobOrder,
        config: Option<Box<Config>>,
    ) -> Result<CommandPlan, Denial> {
        self.require_acting()?;
        let effective = config.as_deref().unwrap_or(self.config);
        let planned = plan::plan(&order, effective, self.state)?;
        self.check_conflicts(planned.jobs.iter(), None)?;
        if let Some(config) = &config {
            self.plan_reload(now, config.clone())?;
        }

        let mut consequences: Vec<_> = planned.jobs.iter().map(describe_job).chain(planned.notes).collect();
        if let JobOrder::Nids { file_system, writeconf: true } = &order {
            for target in self.targets_lost_in_writeconf(file_system, effective) {
                consequences.push(format!("clients will lose {target} and its files; add it to ha.d first"));
            }
        }

        let mut records = self.doubt_skipped_stops(&order, &planned.jobs, effective);
        for job in &planned.jobs {
            records.extend(self.renew_stop_flags(self.resource_decided_by(&job.goal)));
        }

        let secrets = if let JobOrder::Plugin { secrets, .. } = order { secrets } else { Secrets::new() };
        Ok(CommandPlan {
            what: planned.what,
            consequences,
            records,
            follow_up: FollowUp::Jobs { jobs: planned.jobs, secrets, config },
            ..CommandPlan::new(EventKind::from_name(planned.event), planned.object)
        })
    }

    /// Only the targets in `config` register again.
    fn targets_lost_in_writeconf(&self, system: &str, config: &Config) -> BTreeSet<String> {
        let unconfigured = self.unconfigured_targets().filter(|target| target.file_system() == system);

        // The command also loads the files, which may have lost a target since the last reload.
        let configured = self.config.file_systems.get(system).into_iter().flat_map(|old| &old.targets);
        let registered = configured
            .filter(|target| !plan::is_new(target, self.state))
            .map(|target| target.name.clone())
            .filter(|name| !self.state.retired.contains(name));

        let names = unconfigured.map(|target| target.name).chain(registered);
        names.filter(|name| !has_target(config, name)).collect()
    }

    /// Rejects jobs on an object that another running command uses, because the two would undo each other's
    /// steps.
    fn check_conflicts<'a>(
        &self,
        jobs: impl Iterator<Item = &'a Job>,
        own: Option<CommandId>,
    ) -> Result<(), Denial> {
        let busy_objects: BTreeMap<_, _> = self.objects_with_open_jobs().collect();
        for Job { object, .. } in jobs {
            if let Some(&id) = busy_objects.get(object.as_str())
                && Some(id) != own
            {
                return conflict(format!(
                    "Command {id} is still working on {object}. Wait for it to finish, or run `ctool job \
                     cancel {id}`."
                ));
            }
        }
        Ok(())
    }

    /// Rejects a manual start of a target while a command is changing the target's NIDs. After such a change,
    /// the targets must start in order: when MDT0000 registers, the MGS forgets the targets that registered
    /// earlier.
    pub(super) fn check_no_nid_change_running(&self, target: &str) -> Result<(), Denial> {
        let running: BTreeSet<CommandId> = self.objects_with_open_jobs().map(|(_, id)| id).collect();
        for id in running {
            let mut jobs = self.state.jobs.get(&id).into_iter().flat_map(|all| &all.jobs);
            if jobs.any(|job| self.rewrites_nids_in_group_of(job, target)) {
                return conflict(format!(
                    "Command {id} is changing the NIDs of {target} and will start it in the required order."
                ));
            }
        }
        Ok(())
    }

    fn rewrites_nids_in_group_of(&self, job: &Job, target: &str) -> bool {
        let JobGoal::Changed {
            place: Place::InPlaceOf(rewritten),
            change: Change::Offline { work: OfflineWork::Tunefs(_), .. },
        } = &job.goal
        else {
            return false;
        };

        let resources = &self.config.resources;
        resources.get(rewritten).map(|resource| &resource.group)
            == resources.get(target).map(|resource| &resource.group)
    }

    /// Returns a target that an ended NID change has stopped, and that an operator has started before its turn. A retry
    /// does not repeat the stops. See [`Self::check_no_nid_change_running`] for the reason of the order.
    fn target_started_ahead_of_nid_change<'j>(&self, command: &'j Jobs) -> Option<&'j ResourceId> {
        let jobs = &command.jobs;
        if !jobs.iter().any(is_tunefs) {
            return None;
        }

        let is_stopped_by_command = |target: &ResourceId| {
            jobs.iter().any(|job| {
                job.is_done() && matches!(&job.goal, JobGoal::Stopped { resource, .. } if resource == target)
            })
        };
        let mut started = starts(jobs)
            .filter(|(_, target)| is_stopped_by_command(target) && self.is_allowed_to_run(target));
        started
            .find(|(start, target)| self.must_wait_for_earlier_start(jobs, start.stage, target))
            .map(|(_, target)| target)
    }

    fn must_wait_for_earlier_start(&self, jobs: &[Job], stage: u32, target: &ResourceId) -> bool {
        let mut earlier = starts(jobs).filter(|(job, _)| job.stage < stage);

        // The command's own start of a target also lets that target's ancestors and dependents run.
        let is_within =
            |inner: &ResourceId, outer: &ResourceId| self.with_ancestors(inner).any(|id| id == outer);
        if earlier.clone().any(|(_, other)| is_within(target, other) || is_within(other, target)) {
            return false;
        }

        // An operator may have done the earlier starts too.
        earlier.any(|(job, other)| !job.is_done() && self.resources.running_on(other).is_none())
    }

    /// Plans a pause, resumption, cancellation or retry of a command with jobs. A retry is also possible
    /// after the command has finished.
    pub(super) fn plan_steering(
        &self,
        command: CommandId,
        steering: Steering,
    ) -> Result<CommandPlan, Denial> {
        // A restored backup can contain a command that has long finished, and that must not continue.
        let is_cancelled_while_observing = steering == Steering::Cancel && !self.leadership.manages();
        if !is_cancelled_while_observing {
            self.require_acting()?;
        }
        let Some(stored) = self.state.commands.get(&command) else {
            return not_found(format!(
                "Command {command} does not exist, or is too old to be in the history."
            ));
        };
        let Some(stored_jobs) = self.state.jobs.get(&command) else {
            return conflict(format!(
                "Command {command} has no jobs to pause, resume, cancel or retry. Its changes are already \
                 in effect."
            ));
        };

        let (event, control, consequence) = match steering {
            Steering::Retry => return self.plan_retry(command, stored, stored_jobs),
            Steering::Pause => {
                (EventKind::Pause, Control::Paused, "running steps will continue, but no new step will start")
            }
            Steering::Resume => (EventKind::Resume, Control::Active, "the jobs will continue"),
            Steering::Cancel => (
                EventKind::Cancel,
                Control::Cancelled,
                "running steps will be killed; completed steps will not be undone",
            ),
        };

        if !stored.is_running() {
            return conflict(format!("Command {command} has already finished."));
        }
        if stored_jobs.control == Control::Cancelled {
            return conflict(format!("Command {command} has already been cancelled."));
        }

        Ok(CommandPlan {
            consequences: vec![format!("{}: {consequence}", stored.what)],
            records: vec![Record::Job(JobRecord::Control { command, control })],
            ..CommandPlan::new(event, format!("command {command}"))
        })
    }

    /// Plans a retry of all jobs of a command that have not succeeded. Rejects it if one of them is unsafe to
    /// repeat, or if another command is working on the same object.
    fn plan_retry(
        &self,
        command: CommandId,
        stored: &CommandRecord,
        stored_jobs: &Jobs,
    ) -> Result<CommandPlan, Denial> {
        if stored.is_running() && stored_jobs.control == Control::Cancelled {
            return conflict(format!("Command {command} is still being cancelled."));
        }

        // After the command has ended, every job that has not succeeded can be retried. While the command is
        // running, a retry requires at least one failed job.
        let remaining: Vec<&Job> = stored_jobs.jobs.iter().filter(|job| !job.is_done()).collect();
        let has_job_to_retry = if stored.is_running() {
            remaining.iter().any(|job| job.end.is_some())
        } else {
            !remaining.is_empty()
        };
        if !has_job_to_retry {
            return conflict(format!("Command {command} has no failed jobs to retry."));
        }

        // A plugin action need not be idempotent, and its secrets were not stored.
        if remaining.iter().any(|job| matches!(job.goal, JobGoal::Changed { change: Change::Plugin(_), .. }))
        {
            return conflict("Plugin actions cannot be retried. Run the original command again.");
        }
        // `lctl llog_cancel` names a record of the MGS's logs by its index, which a writeconf may have
        // reassigned since.
        if remaining.iter().any(|job| cancels_a_log_record(job)) {
            return conflict(
                "This command cannot be retried, because the MGS configuration logs may have changed. \
                 Run the original command again.",
            );
        }
        self.check_conflicts(remaining.iter().copied(), Some(command))?;
        if !stored.is_running()
            && let Some(target) = self.target_started_ahead_of_nid_change(stored_jobs)
        {
            return conflict(format!(
                "{target} was started after command {command} had stopped it, but targets with new NIDs must \
                 start in order. Run the original command again."
            ));
        }

        let progress = Progress::Running { doing: "retrying".to_owned() };
        Ok(CommandPlan {
            consequences: remaining.into_iter().map(describe_job).collect(),
            records: vec![Record::Job(JobRecord::Retry { command }), stored.with_progress(command, progress)],
            follow_up: FollowUp::Retry(command),
            ..CommandPlan::new(EventKind::Retry, format!("command {command}"))
        })
    }
}

impl Engine {
    pub(super) fn begin_jobs(&mut self, now: Now, command: CommandId, jobs: Vec<Job>, secrets: Secrets) {
        self.commands.stop_following(command);
        self.record_job(JobRecord::Planned { command, jobs });
        self.open_jobs(now, command, secrets);
    }
}

fn describe_job(job: &Job) -> String {
    format!("{}: {}", job.object, job.describe())
}

/// Returns the jobs that start a target, each with its target.
fn starts(jobs: &[Job]) -> impl Iterator<Item = (&Job, &ResourceId)> + Clone {
    jobs.iter().filter_map(|job| match &job.goal {
        JobGoal::Running(target) => Some((job, target)),
        _ => None,
    })
}

fn is_tunefs(job: &Job) -> bool {
    matches!(job.goal, JobGoal::Changed { change: Change::Offline { work: OfflineWork::Tunefs(_), .. }, .. })
}

fn cancels_a_log_record(job: &Job) -> bool {
    let JobGoal::Changed { change: Change::Lctl(arguments), .. } = &job.goal else { return false };
    arguments.iter().any(|word| word == "llog_cancel")
}
