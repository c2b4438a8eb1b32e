//! The simulated operator of the jobs simulator. It submits the planned jobs in order, interferes with them,
//! and retries until all have succeeded.

use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::file_system::status::TargetState;
use coordinatool_ha_api::file_system::zfs::pool_in_key;
use coordinatool_ha_api::ids::CommandId;
use coordinatool_ha_api::jobs::status::{Control, JobState, JobsStatus};
use coordinatool_ha_core::engine::Engine;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::file_system::FileSystem;
use coordinatool_ha_model::file_system::format::{MGS, Stage};
use coordinatool_ha_model::jobs::job::JobGoal;
use coordinatool_ha_model::jobs::order::{JobOrder, Steering};

use super::disks::Disk;
use super::plan::{FS_NAME, PlannedJob, configuration};
use super::pools::{Pool, ZfsRole};
use super::targeted_faults::TargetedFault;
use crate::clock::{MILLI, SECOND};
use crate::machines::{Cause, Volume};
use crate::scenario::host_id;
use crate::scripts::ScriptStep;
use crate::world::{HostTask, Task, World};

/// The reason attached to commands that respond to an alert.
const ALERT: &str = "alert";

/// The operator's progress.
#[derive(Debug, Default)]
pub(super) struct Operator {
    /// The number of planned jobs that have finished, which is also the index of the current job. The
    /// operator passes this index as the `reason` of the job's commands.
    done: usize,
    /// Number of times that the current job was submitted.
    attempts: u32,
    /// The draft was changed since the last submission.
    is_redrafted: bool,
    /// A NID change ended before it was complete.
    was_interrupted: bool,
    /// A job that must be repeated after the last fault.
    again: Option<PlannedJob>,
    /// A manual mount: the host, the volume and the time of the unmount.
    by_hand: Option<(usize, Volume, u64)>,
}

impl World {
    pub(super) fn engine(&self) -> Option<&Engine> {
        Some(&self.managers[self.leader].process.as_ref().filter(|process| !process.is_stopped())?.engine)
    }

    /// Returns the leader's commands that have jobs, newest first.
    pub(super) fn commands(&self) -> impl Iterator<Item = JobsStatus> {
        let engine = self.engine().into_iter();
        engine.flat_map(|engine| engine.state().jobs.keys().rev().filter_map(|id| engine.jobs_status(*id)))
    }

    pub(super) fn running_command(&self) -> Option<JobsStatus> {
        let engine = self.engine()?;
        let runs = |id: &_| {
            engine
                .state()
                .commands
                .get(id)
                .is_some_and(|one| matches!(one.progress, Progress::Running { .. }))
        };
        engine.jobs_status(engine.state().jobs.keys().copied().find(runs)?)
    }

    pub(super) fn planned_job(&self) -> Option<&PlannedJob> {
        self.jobs.plan.planned_jobs.get(self.jobs.operator.done)
    }

    /// Describes the operator's remaining work, or returns `None` if everything is done.
    pub(super) fn remaining_work(&self) -> Option<String> {
        let planned_job =
            self.planned_job().or(self.jobs.operator.again.as_ref()).map(|planned_job| &planned_job.order);
        let is_open = planned_job.is_some() || self.running_command().is_some() || self.has_new_targets();
        is_open.then(|| {
            format!(
                "unfinished job: {planned_job:?}; last command: {:?}",
                self.commands().next().map(|last| last.command)
            )
        })
    }

    /// Returns whether the current job requires targets to stay stopped.
    pub(crate) fn keeps_targets_stopped(&self) -> bool {
        let stops = |order: &_| {
            matches!(
                order,
                JobOrder::Stop(_)
                    | JobOrder::Check { .. }
                    | JobOrder::Nids { .. }
                    | JobOrder::ShutDownSite { .. }
            )
        };
        let follows_alert =
            self.running_command().is_some_and(|one| one.command.reason.as_deref() == Some(ALERT));
        self.planned_job().is_some_and(|planned_job| stops(&planned_job.order)) && !follows_alert
    }

    /// Returns whether a job has a reason to unmount the volume: a planned stop or shutdown, or a first mount
    /// with an unknown result.
    pub(crate) fn may_be_unmounted(&self, path: &str) -> bool {
        let mut intents = self.jobs.intents.values().filter(|intent| intent.format.device.path == path);
        intents.any(|intent| intent.stage == Stage::Mounting)
            || self.jobs.plan.planned_jobs.iter().any(|planned_job| {
                matches!(planned_job.order, JobOrder::Stop(_) | JobOrder::ShutDownSite { .. })
            })
    }

    /// Returns whether the leader considers a target of the final file system as not yet in service.
    fn has_new_targets(&self) -> bool {
        let shown = self.engine().zip(self.jobs.plan.last.as_ref());
        let mut targets =
            shown.into_iter().flat_map(|(engine, last)| engine.file_system_status(last).targets);
        targets.any(|target| target.state == TargetState::New)
    }

    /// Checks the progress of the current job and takes the operator's next action.
    pub(crate) fn run_planned_jobs(&mut self) {
        let next = self.jobs.rng.between(500, 3000) * MILLI;
        self.after(next, Task::PlannedJob);
        self.repair_on_site();
        if self.follow_incident() || self.engine().is_none() {
            return;
        }
        if let Some(running) = self.running_command() {
            return self.supervise_command(&running);
        }
        if let Some(again) = self.jobs.operator.again.take_if(|_| self.faults_over) {
            // Append the repeated job so that it has its own index. It ends with all targets running.
            self.jobs.plan.planned_jobs.push(again);
            self.jobs.operator.done = self.jobs.plan.planned_jobs.len() - 1;
        }
        let reason = self.jobs.operator.done.to_string();
        let own = self.commands().find(|status| status.command.reason.as_ref() == Some(&reason));
        let planned_job = self.planned_job().cloned();
        let makes = planned_job
            .as_ref()
            .is_some_and(|one| matches!(one.order, JobOrder::Create(_) | JobOrder::Extend(_)));
        if !makes && self.has_new_targets() {
            // The manager has lost its state. Run the command that its alert recommends.
            let system = self.jobs.plan.last.clone();
            return self.submit_job(
                PlannedJob { order: JobOrder::Create(FS_NAME.to_owned()), system },
                ALERT.to_owned(),
            );
        }
        let Some(planned_job) = planned_job else { return };
        self.jobs.operator.was_interrupted |=
            own.is_some() && matches!(planned_job.order, JobOrder::Nids { .. });
        match own {
            Some(own) if matches!(own.command.progress, Progress::Done { .. }) => {
                self.check_done(&planned_job.order);
                self.finish_planned_job();
            }
            Some(own) if self.meets_obstacle(&own) => {}
            Some(own) if !self.jobs.operator.is_redrafted && self.jobs.rng.one_in(2) => {
                self.interfere();
                self.command(
                    self.leader,
                    Command::Steer { command: own.command.id, steering: Steering::Retry },
                );
            }
            _ if self.is_needless(&planned_job) => self.finish_planned_job(),
            _ if matches!(planned_job.order, JobOrder::Check { .. }) && self.interferes(2) => {
                // Start a target first. The start may then still be running when the operator submits the job
                // that checks the target.
                self.start_some_target();
                self.after(450 * MILLI, Task::TargetedFault { host: 0, fault: TargetedFault::Stop });
            }
            _ => self.order(planned_job, reason),
        }
    }

    /// Returns whether the manager would correctly reject a planned job.
    fn is_needless(&self, planned_job: &PlannedJob) -> bool {
        let Some(engine) = self.engine() else { return false };
        match (&planned_job.order, &planned_job.system) {
            (JobOrder::Create(_) | JobOrder::Extend(_), Some(system)) => engine
                .file_system_status(system)
                .targets
                .iter()
                .all(|target| target.state != TargetState::New),
            (JobOrder::Check { target, .. }, _) => {
                !engine.state().groups.get(target.as_str()).is_some_and(|flags| flags.stopped)
            }
            _ => false,
        }
    }

    fn order(&mut self, mut planned_job: PlannedJob, reason: String) {
        if self.jobs.operator.attempts == 0 {
            self.mount_by_hand(&planned_job.order);
            self.jobs.facts.boots = self.hosts.iter().map(|host| host.boot).collect();
            self.jobs.facts.were_off =
                (0..self.hosts.len()).filter(|host| !self.hosts[*host].is_on()).collect();
        } else if self.jobs.operator.attempts % 2 == 1 && matches!(planned_job.order, JobOrder::Extend(_)) {
            // After the state is lost, the manager may have no file system to extend.
            planned_job.order = JobOrder::Create(FS_NAME.to_owned());
        }
        if self.interferes(3) {
            self.mount_early();
        }
        self.jobs.operator.attempts += 1;
        self.jobs.operator.is_redrafted = false;
        self.submit_job(planned_job, reason);
        if self.keeps_targets_stopped() && self.interferes(3) {
            self.start_some_target();
        }
    }

    pub(super) fn submit_job(&mut self, PlannedJob { order, system }: PlannedJob, reason: String) {
        let config = system.map(|system| Box::new(self.write_draft(system)));
        self.command_for(self.leader, Command::Jobs { order: Box::new(order), config }, reason);
    }

    /// Writes a file system draft to the configuration. Each target keeps the arguments that it was formatted
    /// with, unless the operator randomly edits them.
    fn write_draft(&mut self, mut system: FileSystem) -> Config {
        let edits = self.jobs.operator.attempts > 1 && self.interferes(1);
        self.jobs.report.edits += u64::from(edits);
        for target in system.targets.iter_mut().filter(|target| target.format.is_some()) {
            let Some(disk) = self.disk_at(&target.device) else { continue };
            let intent = self.jobs.intents.iter().find(|((_, own), _)| *own == disk);
            let before = intent.into_iter().flat_map(|(_, intent)| &intent.format.arguments);
            let mut arguments: Vec<String> =
                before.filter(|one| one.starts_with("--comment")).cloned().collect();
            if edits {
                arguments = vec![format!("--comment={}", self.jobs.report.edits)];
                self.jobs.facts.edited.insert(disk);
            }
            target.format = Some(arguments);
        }
        self.write_configuration(configuration(&self.scenario.config, &system, &self.jobs.pools))
    }

    fn finish_planned_job(&mut self) {
        let operator = &mut self.jobs.operator;
        (operator.done, operator.attempts) = (operator.done + 1, 0);
        if self.planned_job().is_none() {
            self.reload_last();
        }
    }

    /// Reloads the configuration with the final file system.
    pub(super) fn reload_last(&mut self) {
        if let Some(last) = self.jobs.plan.last.clone() {
            let config = Box::new(self.write_draft(last));
            self.command(self.leader, Command::Reload { config });
        }
    }

    /// Submits the current job with the final file system, even if a command is running.
    pub(super) fn order_last_draft(&mut self) {
        let plan = &mut self.jobs.plan;
        let done = self.jobs.operator.done;
        plan.planned_jobs[done].system = plan.last.clone();
        let planned_job = plan.planned_jobs[done].clone();
        self.submit_job(planned_job, done.to_string());
        self.jobs.operator.is_redrafted = true;
    }

    /// Handles a command that failed at the target that cannot be created: the operator eventually removes
    /// that target from the draft. Returns true if it did so now.
    fn meets_obstacle(&mut self, own: &JobsStatus) -> bool {
        let plan = &mut self.jobs.plan;
        let Some((name, obstacle)) = plan.obstacle.clone() else { return false };
        let has_failed = own.jobs.iter().any(|job| job.object == name && job.state == JobState::Failed);
        if !has_failed || self.jobs.rng.one_in(3) {
            return false;
        }
        let report = &mut self.jobs.report;
        *report.refused.get_mut(obstacle as usize).unwrap_or(&mut report.taken_nearby) += 1;
        plan.planned_jobs[self.jobs.operator.done].system = plan.last.clone();
        (plan.obstacle, self.jobs.operator.is_redrafted) = (None, true);
        true
    }

    pub(super) fn interferes(&mut self, odds: u64) -> bool {
        self.jobs.plan.interferes && !self.faults_over && self.jobs.rng.one_in(odds)
    }

    fn interfere(&mut self) {
        if self.interferes(4) {
            self.start_some_target();
        }
    }

    /// Sends a possibly premature start for the target that is being checked, or else for a random target.
    pub(super) fn start_some_target(&mut self) {
        let names: Vec<String> = match self.planned_job().map(|planned_job| &planned_job.order) {
            Some(JobOrder::Check { target, .. }) => vec![target.clone()],
            _ => self.managers[self.leader].config.resources.keys().map(ToString::to_string).collect(),
        };
        if let Some(target) = self.jobs.rng.pick(&names).cloned() {
            self.command(self.leader, Command::Start { target });
        }
    }

    pub(super) fn stop_checked_target(&mut self) {
        if let Some(JobOrder::Check { target, .. }) =
            self.planned_job().map(|planned_job| planned_job.order.clone())
        {
            self.command(self.leader, Command::Stop { target });
        }
    }

    /// If a writeconf has failed through no fault of the manager, schedules the writeconf again and returns
    /// true. The manager is not at fault if targets were started while no command was running, if the
    /// manager's state was replaced, or if a script reported a false result for a start.
    pub(super) fn repeats_writeconf(&mut self) -> bool {
        let is_writeconf =
            |planned_job: &&PlannedJob| matches!(planned_job.order, JobOrder::Nids { writeconf: true, .. });
        let is_excused = self.jobs.operator.was_interrupted
            || self.running_command().is_none()
            || self.was_state_replaced()
            || self.scenario.faults.scripts > 0;
        self.jobs.operator.again =
            self.jobs.plan.planned_jobs.iter().find(is_writeconf).filter(|_| is_excused).cloned();
        self.jobs.operator.again.is_some()
    }

    pub(super) fn was_state_replaced(&self) -> bool {
        let all = &self.report;
        let replaced = all.states_lost + all.states_old + all.states_damaged + all.etcd_restored;
        replaced + all.rivals_same + all.rivals_other > 0
    }

    /// Returns whether a command creates or extends a file system.
    fn puts_targets_into_service(&self, command: CommandId) -> bool {
        let Some(planned) = self.engine().and_then(|engine| engine.state().jobs.get(&command)) else {
            return false;
        };
        planned.jobs.iter().any(|job| matches!(job.goal, JobGoal::InService(_)))
    }

    /// Takes a random operator action while a command is running.
    fn supervise_command(&mut self, running: &JobsStatus) {
        let is_wedged = self.tasks().any(|(.., task)| task.is_wedged);
        // A command is blocked if it waits for targets that cannot start until the operator repeats the
        // writeconf.
        let is_blocked = self.jobs.operator.again.is_some()
            && self.puts_targets_into_service(running.command.id)
            && !self.has_new_targets();
        if running.control == Control::Paused {
            if self.jobs.rng.one_in(3) {
                self.steer(Steering::Resume);
            }
        } else if running.control == Control::Cancelled {
            // A cancelled command ends by itself once its processes have exited.
        } else if ((is_wedged || is_blocked) && self.faults_over) || self.interferes(10) {
            self.steer(Steering::Cancel);
        } else if self.interferes(6) {
            self.steer(Steering::Pause);
        } else if running.jobs.iter().any(|job| job.state == JobState::Failed) && self.jobs.rng.one_in(6) {
            // Other jobs may be waiting for the failed job.
            self.steer(Steering::Retry);
        } else if self.interferes(10)
            && let Some(planned_job) = self.planned_job().cloned()
        {
            // A second operator submits the same job.
            self.check_commands();
            self.submit_job(planned_job, self.jobs.operator.done.to_string());
        }
        self.interfere();
    }

    /// Pauses, resumes, cancels or retries the running command, if there is one.
    pub(super) fn steer(&mut self, steering: Steering) {
        if let Some(running) = self.running_command() {
            self.command(self.leader, Command::Steer { command: running.command.id, steering });
        }
    }

    /// Before offline work is submitted, manually mounts a stopped target on a host that is not configured
    /// for it.
    fn mount_by_hand(&mut self, order: &JobOrder) {
        let is_offline = matches!(order, JobOrder::Check { .. } | JobOrder::Nids { .. });
        if !is_offline || self.scenario.faults.rival || self.tasks().next().is_some() {
            return;
        }
        let targets = self.jobs.plan.last.iter().flat_map(|system| &system.targets);
        let mut places = targets.filter_map(|target| {
            let disk = self.disk_at(&target.device)?;
            let is_other =
                |host: &usize| !target.hosts.contains(&host_id(*host)) && self.hosts[*host].is_responsive();
            let host = self.jobs.disks[disk].seen_by.iter().copied().find(is_other)?;
            (0..self.hosts.len())
                .all(|host| self.use_of(host, disk).is_none())
                .then(|| (host, target.device.clone()))
        });
        let Some((host, path)) = places.next_back() else { return };
        self.jobs.report.hands += 1;
        self.activate(host, &path, Cause::Manual);
        self.jobs.operator.by_hand = Some((host, path, self.now + self.jobs.rng.between(3, 20) * SECOND));
    }

    /// Simulates a brief manual mount that writes to a formatted MGT or OST. An OST is mounted only after
    /// MDT0000.
    fn mount_early(&mut self) {
        let obstacle = self.jobs.plan.obstacle.as_ref().map(|(name, _)| name);
        let disks = &self.jobs.disks;
        let has_mdt = disks.iter().any(|disk| disk.label.as_ref().is_some_and(|it| it.ends_with("-MDT0000")));
        let is_ready = |disk: &Disk| match disk.name() {
            Some(name) if disk.mountdata.is_some() && !disk.has_data && Some(&name) != obstacle => {
                name == MGS || (name.contains("-OST") && has_mdt)
            }
            _ => false,
        };
        let Some(disk) = disks.iter().position(is_ready) else { return };
        // Mount the disk only if the stored format intent matches what is on the disk. A different intent
        // means that another format has begun. After a mount, no draft would then match the disk.
        let is_as_stored = self.jobs.intents.iter().any(|((_, own), intent)| {
            *own == disk && disks[disk].mountdata.as_ref() == Some(&intent.format.arguments)
        });
        if is_as_stored && self.tasks().next().is_none() && self.register(disk, false).is_ok() {
            self.log_trace(format_args!("disk s{disk} was mounted manually"));
            self.jobs.report.early_mounts += 1;
            self.relabel(disk);
            (self.jobs.disks[disk].has_data, self.jobs.disks[disk].in_service) = (true, true);
        }
    }

    /// Imports the pools that an administrator has created for new targets.
    pub(super) fn import_existing_pools(&mut self) {
        for pool in 0..self.jobs.pools.len() {
            let Pool { config, is_foreign, .. } = &self.jobs.pools[pool];
            let is_in_production =
                self.jobs.disks.iter().any(|disk| disk.dataset_of() == Some(pool) && disk.in_service);
            if config.vdevs.is_empty() && !is_foreign && !is_in_production {
                let place = self.jobs.rng.below(2) as usize;
                let host = self.number_of(&config.hosts[place]);
                self.import_pool(host, pool, Cause::Manual);
            }
        }
    }

    /// Follows the advice of the jobs and commands that have failed on ZFS.
    fn repair_pools(&mut self) {
        if self.jobs.pools.is_empty() || self.tasks().next().is_some() {
            return;
        }

        // The administrator must import a pool that already existed, or that another host has not exported.
        // A job imports neither.
        let last_jobs = self.commands().next().map(|last| last.jobs).unwrap_or_default();
        for job in last_jobs.iter().filter(|job| job.state == JobState::Failed) {
            let Some(pool) = pool_in_key(&job.object).and_then(|name| self.pool_named(name)) else {
                continue;
            };
            let Pool { config, is_foreign, abandoned_by, .. } = &self.jobs.pools[pool];
            let home = self.number_of(&config.hosts[0]);
            let needs_import = config.vdevs.is_empty() || abandoned_by.is_some_and(|host| host != home);
            let is_imported = (0..self.hosts.len()).any(|host| self.has_imported(host, pool));
            if needs_import && !is_foreign && !is_imported && self.hosts[home].is_responsive() {
                self.import_pool(home, pool, Cause::Manual);
            }
        }

        // A change of NIDs needs the pools.
        if self.planned_job().is_some_and(|planned| matches!(planned.order, JobOrder::Nids { .. })) {
            let state = self.engine().map(Engine::state);
            let is_stopped = |name: &&String| {
                state.is_some_and(|state| state.groups.get(name.as_str()).is_some_and(|flags| flags.stopped))
            };
            if let Some(pool) = self.jobs.pools.iter().map(|pool| &pool.config.name).find(is_stopped) {
                self.command(self.leader, Command::Start { target: pool.clone() });
            }
        }

        // The job cannot know that its own failed mount has registered the index with the MGS, so the
        // operator deletes that registration.
        let Some(mgt) = self.mgt() else { return };
        for disk in 0..self.jobs.disks.len() {
            let Disk { zfs: ZfsRole::Dataset { has_lost_intent, .. }, serial, has_data, .. } =
                &mut self.jobs.disks[disk]
            else {
                continue;
            };
            if std::mem::take(has_lost_intent) && !*has_data {
                let serial = serial.clone();
                self.jobs.disks[mgt].registered.retain(|_, owner| *owner != serial);
            }
        }
    }

    /// Makes the repairs that require direct access to the servers.
    fn repair_on_site(&mut self) {
        let now = self.now;
        if let Some((host, path, _)) = self.jobs.operator.by_hand.take_if(|(.., until)| *until <= now) {
            self.stop_volume(host, &path);
        }
        if !self.faults_over {
            return;
        }
        self.confirm_hosts_off();
        self.repair_pools();
        if self.scenario.faults.rival {
            // The second manager may have been restarted since the faults ended.
            self.kill_manager(1);
        }
        if let Some((host, _)) = self.jobs.plan.old_agent.take() {
            self.jobs.report.upgrades += 1;
            self.hosts[host].last_fault_at = self.now;
            self.agent_crash(host);
        }
        // A manager whose state was replaced has no command to cancel, so release hung tasks directly.
        if self.was_state_replaced() {
            let wedged = self.tasks().filter(|(.., task)| task.is_wedged);
            for (host, order) in wedged.map(|(host, order, _)| (host, order)).collect::<Vec<_>>() {
                self.task(host, order).into_iter().for_each(|task| task.is_wedged = false);
                self.on_host(host, 0, HostTask::Script { order, step: ScriptStep::Work });
            }
        }
    }
}
