//! The operator who gives jobs: orders one errand after the other, meddles, and tries again until all is done.

use coordinatool_ha_core::engine::Engine;
use coordinatool_ha_model::command::{Command, Progress};
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::file_system::FileSystem;
use coordinatool_ha_model::file_system::format::{MGS, Stage};
use coordinatool_ha_model::file_system::status::TargetState;
use coordinatool_ha_model::jobs::order::{JobOrder, Steering};
use coordinatool_ha_model::jobs::status::{Control, JobState, JobsStatus};

use super::aim::Blow;
use super::disks::Disk;
use super::story::{Errand, SYSTEM, configuration};
use crate::ha::clock::{MILLI, SECOND};
use crate::ha::machines::{Cause, Thing};
use crate::ha::scenario::host_id;
use crate::ha::scripts::ScriptStep;
use crate::ha::world::{HostTask, Task, World};

/// The reason given with orders that an alert has asked for.
const ALERT: &str = "alert";

/// What the operator keeps in mind.
#[derive(Debug, Default)]
pub(super) struct Operator {
    /// The errands that are done. The number of the next is the reason given with its orders.
    done: usize,
    /// How often that was ordered.
    attempts: u32,
    /// Its draft was changed since.
    is_redrafted: bool,
    /// A change of addresses has ended before it was done.
    was_interrupted: bool,
    /// What must be done once more when the faults are over.
    again: Option<Errand>,
    /// What was mounted by hand, where, and until when.
    by_hand: Option<(usize, Thing, u64)>,
}

impl World {
    pub(super) fn engine(&self) -> Option<&Engine> {
        Some(&self.managers[self.leader].process.as_ref().filter(|process| !process.is_stopped())?.engine)
    }

    /// The commands with jobs that the leader remembers, newest first.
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

    pub(super) fn errand(&self) -> Option<&Errand> {
        self.jobs.story.errands.get(self.jobs.operator.done)
    }

    /// What the operator has still to do.
    pub(super) fn open_errand(&self) -> Option<String> {
        let errand = self.errand().or(self.jobs.operator.again.as_ref()).map(|errand| &errand.order);
        let is_open = errand.is_some() || self.running_command().is_some() || self.has_new_targets();
        is_open.then(|| {
            format!("to do: {errand:?}; last: {:?}", self.commands().next().map(|last| last.command))
        })
    }

    /// Whether targets are meant to be stopped now.
    pub(in crate::ha) fn keeps_targets_stopped(&self) -> bool {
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
        self.errand().is_some_and(|errand| stops(&errand.order)) && !follows_alert
    }

    /// Whether a job has a reason to stop something: an errand, or a first mount whose end nobody has seen.
    pub(in crate::ha) fn may_be_unmounted(&self, path: &str) -> bool {
        let mut intents = self.jobs.intents.values().filter(|intent| intent.format.device.path == path);
        intents.any(|intent| intent.stage == Stage::Mounting)
            || self
                .jobs
                .story
                .errands
                .iter()
                .any(|errand| matches!(errand.order, JobOrder::Stop(_) | JobOrder::ShutDownSite { .. }))
    }

    /// Whether the leader takes a target that must run in the end for one that is not in service.
    fn has_new_targets(&self) -> bool {
        let shown = self.engine().zip(self.jobs.story.last.as_ref());
        let mut targets =
            shown.into_iter().flat_map(|(engine, last)| engine.file_system_status(last).targets);
        targets.any(|target| target.state == TargetState::New)
    }

    /// The operator looks how far things are, and does the next.
    pub(in crate::ha) fn run_errands(&mut self) {
        let next = self.jobs.rng.between(500, 3000) * MILLI;
        self.after(next, Task::Errand);
        self.walk_the_machine_room();
        if self.follow_incident() || self.engine().is_none() {
            return;
        }
        if let Some(running) = self.running_command() {
            return self.attend(&running);
        }
        if let Some(again) = self.jobs.operator.again.take_if(|_| self.calm) {
            // It ends with everything running, and has a number of its own.
            self.jobs.story.errands.push(again);
            self.jobs.operator.done = self.jobs.story.errands.len() - 1;
        }
        let reason = self.jobs.operator.done.to_string();
        let own = self.commands().find(|status| status.command.reason.as_ref() == Some(&reason));
        let errand = self.errand().cloned();
        let makes =
            errand.as_ref().is_some_and(|one| matches!(one.order, JobOrder::Create(_) | JobOrder::Extend(_)));
        if !makes && self.has_new_targets() {
            // The manager has lost its state, and its alert says what helps.
            let system = self.jobs.story.last.clone();
            return self
                .give(Errand { order: JobOrder::Create(SYSTEM.to_owned()), system }, ALERT.to_owned());
        }
        let Some(errand) = errand else { return };
        self.jobs.operator.was_interrupted |= own.is_some() && matches!(errand.order, JobOrder::Nids { .. });
        match own {
            Some(own) if matches!(own.command.progress, Progress::Done { .. }) => {
                self.judge_done(&errand.order);
                self.finish_errand();
            }
            Some(own) if self.meets_obstacle(&own) => {}
            Some(own) if !self.jobs.operator.is_redrafted && self.jobs.rng.one_in(2) => {
                self.meddle();
                self.command(
                    self.leader,
                    Command::Steer { command: own.command.id, steering: Steering::Retry },
                );
            }
            _ if self.is_needless(&errand) => self.finish_errand(),
            _ if matches!(errand.order, JobOrder::Check { .. }) && self.meddles(2) => {
                // The check is then ordered while a start may still be under way.
                self.start_some_target();
                self.after(450 * MILLI, Task::Blow { host: 0, blow: Blow::Stop });
            }
            _ => self.order(errand, reason),
        }
    }

    /// Whether the manager would rightly refuse an errand.
    fn is_needless(&self, errand: &Errand) -> bool {
        let Some(engine) = self.engine() else { return false };
        match (&errand.order, &errand.system) {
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

    fn order(&mut self, mut errand: Errand, reason: String) {
        if self.jobs.operator.attempts == 0 {
            self.mount_by_hand(&errand.order);
            self.jobs.facts.boots = self.hosts.iter().map(|host| host.boot).collect();
        } else if self.jobs.operator.attempts % 2 == 1 && matches!(errand.order, JobOrder::Extend(_)) {
            // After a loss of the state there may be nothing to extend.
            errand.order = JobOrder::Create(SYSTEM.to_owned());
        }
        if self.meddles(3) {
            self.mount_early();
        }
        self.jobs.operator.attempts += 1;
        self.jobs.operator.is_redrafted = false;
        self.give(errand, reason);
        if self.keeps_targets_stopped() && self.meddles(3) {
            self.start_some_target();
        }
    }

    fn give(&mut self, Errand { order, system }: Errand, reason: String) {
        let config = system.map(|system| Box::new(self.write_draft(system)));
        self.command_for(self.leader, Command::Jobs { order: Box::new(order), config }, reason);
    }

    /// Writes a file system into the configuration. Each target keeps the arguments with which it was formatted, unless the
    /// operator has second thoughts.
    fn write_draft(&mut self, mut system: FileSystem) -> Config {
        let edits = self.jobs.operator.attempts > 1 && self.meddles(1);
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
        self.write_configuration(configuration(&self.scenario.config, &system))
    }

    fn finish_errand(&mut self) {
        let operator = &mut self.jobs.operator;
        (operator.done, operator.attempts) = (operator.done + 1, 0);
        if self.errand().is_none() {
            self.reload_last();
        }
    }

    /// Loads what must run in the end.
    pub(super) fn reload_last(&mut self) {
        if let Some(last) = self.jobs.story.last.clone() {
            let config = Box::new(self.write_draft(last));
            self.command(self.leader, Command::Reload { config });
        }
    }

    /// Orders the present errand with what must run in the end, whatever goes on.
    pub(super) fn order_last_draft(&mut self) {
        let story = &mut self.jobs.story;
        let done = self.jobs.operator.done;
        story.errands[done].system = story.last.clone();
        let errand = story.errands[done].clone();
        self.give(errand, done.to_string());
        self.jobs.operator.is_redrafted = true;
    }

    /// A command has failed at the target that cannot be made. Sooner or later the operator takes that out of the draft.
    fn meets_obstacle(&mut self, own: &JobsStatus) -> bool {
        let story = &mut self.jobs.story;
        let Some((name, obstacle)) = story.obstacle.clone() else { return false };
        let has_failed = own.jobs.iter().any(|job| job.object == name && job.state == JobState::Failed);
        if !has_failed || self.jobs.rng.one_in(3) {
            return false;
        }
        let report = &mut self.jobs.report;
        *report.refused.get_mut(obstacle as usize).unwrap_or(&mut report.taken_nearby) += 1;
        story.errands[self.jobs.operator.done].system = story.last.clone();
        (story.obstacle, self.jobs.operator.is_redrafted) = (None, true);
        true
    }

    pub(super) fn meddles(&mut self, odds: u64) -> bool {
        self.jobs.story.meddles && !self.calm && self.jobs.rng.one_in(odds)
    }

    fn meddle(&mut self) {
        if self.meddles(4) {
            self.start_some_target();
        }
    }

    /// Starts what may not be ready for it: the target that is checked, else any.
    pub(super) fn start_some_target(&mut self) {
        let names: Vec<String> = match self.errand().map(|errand| &errand.order) {
            Some(JobOrder::Check { target, .. }) => vec![target.clone()],
            _ => self.managers[self.leader].config.groups.keys().map(ToString::to_string).collect(),
        };
        if let Some(target) = self.jobs.rng.pick(&names).cloned() {
            self.command(self.leader, Command::Start { target });
        }
    }

    pub(super) fn stop_checked_target(&mut self) {
        if let Some(JobOrder::Check { target, .. }) = self.errand().map(|errand| errand.order.clone()) {
            self.command(self.leader, Command::Stop { target });
        }
    }

    /// A writeconf has gone wrong. True if the manager is not to blame, and the operator does it once more: targets were started
    /// while no command was at work, the manager had another state, or a script has lied about a start.
    pub(super) fn repeats_writeconf(&mut self) -> bool {
        let is_writeconf = |errand: &&Errand| matches!(errand.order, JobOrder::Nids { writeconf: true, .. });
        let is_excused = self.jobs.operator.was_interrupted
            || self.running_command().is_none()
            || self.has_had_another_state()
            || self.scenario.faults.scripts > 0;
        self.jobs.operator.again =
            self.jobs.story.errands.iter().find(is_writeconf).filter(|_| is_excused).cloned();
        self.jobs.operator.again.is_some()
    }

    pub(super) fn has_had_another_state(&self) -> bool {
        let all = &self.report;
        let replaced = all.states_lost + all.states_old + all.states_damaged + all.etcd_restored;
        replaced + all.rivals_same + all.rivals_other > 0
    }

    /// What the operator does while a command goes on.
    fn attend(&mut self, running: &JobsStatus) {
        let is_wedged = self.tasks().any(|(.., task)| task.is_wedged);
        // It waits for targets that start only after the writeconf was repeated.
        let is_in_vain = self.jobs.operator.again.is_some()
            && ["fs create", "fs extend"].iter().any(|verb| running.command.what.starts_with(verb))
            && !self.has_new_targets();
        if running.control == Control::Paused {
            if self.jobs.rng.one_in(3) {
                self.steer(Steering::Resume);
            }
        } else if running.control == Control::Cancelled {
            // It ends when its processes are gone.
        } else if ((is_wedged || is_in_vain) && self.calm) || self.meddles(10) {
            self.steer(Steering::Cancel);
        } else if self.meddles(6) {
            self.steer(Steering::Pause);
        } else if running.jobs.iter().any(|job| job.state == JobState::Failed) && self.jobs.rng.one_in(6) {
            // Others may wait for the job that has failed.
            self.steer(Steering::Retry);
        } else if self.meddles(10)
            && let Some(errand) = self.errand().cloned()
        {
            // A colleague gives the same order.
            self.judge_commands();
            self.give(errand, self.jobs.operator.done.to_string());
        }
        self.meddle();
    }

    /// Steers the command that goes on, if one does.
    pub(super) fn steer(&mut self, steering: Steering) {
        if let Some(running) = self.running_command() {
            self.command(self.leader, Command::Steer { command: running.command.id, steering });
        }
    }

    /// Before offline work is ordered, somebody mounts a stopped target on a host that is none of its own.
    fn mount_by_hand(&mut self, order: &JobOrder) {
        let is_offline = matches!(order, JobOrder::Check { .. } | JobOrder::Nids { .. });
        if !is_offline || self.scenario.faults.rival || self.tasks().next().is_some() {
            return;
        }
        let targets = self.jobs.story.last.iter().flat_map(|system| &system.targets);
        let mut places = targets.filter_map(|target| {
            let disk = self.disk_at(&target.device)?;
            let is_other =
                |host: &usize| !target.hosts.contains(&host_id(*host)) && self.hosts[*host].answers();
            let host = self.jobs.disks[disk].seen_by.iter().copied().find(is_other)?;
            (0..self.hosts.len())
                .all(|host| self.use_of(host, disk).is_none())
                .then(|| (host, target.device.clone()))
        });
        let Some((host, path)) = places.next_back() else { return };
        self.jobs.report.hands += 1;
        self.activate(host, &path, Cause::Hand);
        self.jobs.operator.by_hand = Some((host, path, self.now + self.jobs.rng.between(3, 20) * SECOND));
    }

    /// Somebody has mounted a formatted MGT or OST for a moment, and has written to it. An OST only after MDT0000.
    fn mount_early(&mut self) {
        let obstacle = self.jobs.story.obstacle.as_ref().map(|(name, _)| name);
        let disks = &self.jobs.disks;
        let has_mdt = disks.iter().any(|disk| disk.label.as_ref().is_some_and(|it| it.ends_with("-MDT0000")));
        let is_ready = |disk: &Disk| match disk.name() {
            Some(name) if disk.mountdata.is_some() && !disk.has_data && Some(&name) != obstacle => {
                name == MGS || (name.contains("-OST") && has_mdt)
            }
            _ => false,
        };
        let Some(disk) = disks.iter().position(is_ready) else { return };
        // With another format begun over it, no draft would fit it any more.
        let is_as_stored = self.jobs.intents.iter().any(|((_, own), intent)| {
            *own == disk && disks[disk].mountdata.as_ref() == Some(&intent.format.arguments)
        });
        if is_as_stored && self.tasks().next().is_none() && self.register(disk, false).is_ok() {
            self.tell(format_args!("s{disk} was mounted by hand"));
            self.jobs.report.early_mounts += 1;
            self.relabel(disk);
            (self.jobs.disks[disk].has_data, self.jobs.disks[disk].is_made) = (true, true);
        }
    }

    /// What only somebody at the servers can mend.
    fn walk_the_machine_room(&mut self) {
        let now = self.now;
        if let Some((host, path, _)) = self.jobs.operator.by_hand.take_if(|(.., until)| *until <= now) {
            self.end_thing(host, &path);
        }
        if !self.calm {
            return;
        }
        self.confirm_hosts_off();
        if self.scenario.faults.rival {
            // It may have been restarted since the faults ended.
            self.kill_manager(1);
        }
        if let Some(host) = self.jobs.story.old_agent.take() {
            self.jobs.report.upgrades += 1;
            self.hosts[host].touched = self.now;
            self.agent_crash(host);
        }
        // A manager with another state has no command that could be cancelled.
        if self.has_had_another_state() {
            let wedged = self.tasks().filter(|(.., task)| task.is_wedged);
            for (host, order) in wedged.map(|(host, order, _)| (host, order)).collect::<Vec<_>>() {
                self.task(host, order).into_iter().for_each(|task| task.is_wedged = false);
                self.on_host(host, 0, HostTask::Script { order, step: ScriptStep::Work });
            }
        }
    }
}
