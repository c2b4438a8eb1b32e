//! The judge of jobs: it knows what is on every disk and who has it open, and shares no rule with the engine or with `examine`.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_core::engine::Effect;
use coordinatool_ha_model::command::{Command, Progress};
use coordinatool_ha_model::file_system::Role;
use coordinatool_ha_model::file_system::format::label;
use coordinatool_ha_model::ids::{CommandId, LinkId, ReplyToken};
use coordinatool_ha_model::jobs::order::{JobOrder, Steering};
use coordinatool_ha_model::jobs::status::JobState;
use coordinatool_ha_model::jobs::task::{Change, operation_on};
use coordinatool_ha_model::protocol::{Action, Operation, ToAgent};

use super::tasks::Window;
use crate::ha::world::World;

/// What the judge knows beside the disks.
#[derive(Debug, Default)]
pub(super) struct Facts {
    /// The serials of the targets that an operator has ordered to be made.
    ordered: BTreeSet<String>,
    /// The disks that were formatted to the end.
    formatted: BTreeSet<usize>,
    /// Those whose drafts were given other arguments: they may be formatted again, until they hold data.
    pub(super) edited: BTreeSet<usize>,
    /// The disk that each index belongs to, by the name of the target.
    pub(super) owners: BTreeMap<String, String>,
    /// The boot of each host when the present errand was first ordered.
    pub(super) boots: Vec<u64>,
    /// What an engine was told last about each command.
    steered: BTreeMap<CommandId, ReplyToken>,
}

impl World {
    /// An agent is about to write to a disk: nobody else may have it.
    pub(super) fn judge_access(&mut self, host: usize, disk: usize, change: &Change, window: Window) {
        if let Some(other) = self.other_user(host, disk).or_else(|| self.missed_incident(window)) {
            return self.fail(format!("h{host} runs `{change}` while {other}"));
        }
        let found = &self.jobs.disks[disk];
        match change {
            Change::Format(_) if !self.jobs.facts.ordered.contains(&found.serial) => {
                self.fail(format!("h{host} runs `{change}`, which nobody has ordered"));
            }
            Change::Format(_) => {}
            _ if found.has_data && !found.is_made => {
                self.fail(format!("h{host} runs `{change}` on somebody else's data"));
            }
            Change::FirstMount(format) if found.mountdata.as_ref() != Some(&format.arguments) => {
                self.fail(format!(
                    "h{host} runs `{change}` on what was formatted with {:?}",
                    found.mountdata
                ));
            }
            _ => {}
        }
    }

    /// Who has a disk mounted, is mounting it, or writes to it. Hosts whose fence devices have lied do not count.
    fn other_user(&self, host: usize, disk: usize) -> Option<String> {
        let counts = |other: usize| other == host || self.judge.deceived.is_disjoint(&[host, other].into());
        let mounts = (0..self.hosts.len()).filter(|other| counts(*other)).find_map(|other| {
            let is_starting =
                self.jobs.disks[disk].paths.iter().any(|path| self.hosts[other].is_starting(path));
            let how = self.use_of(other, disk).or_else(|| is_starting.then(|| "being started".to_owned()))?;
            Some(format!("it is in use on h{other}: {how}"))
        });
        mounts.or_else(|| self.writer(host, disk))
    }

    fn writer(&self, host: usize, disk: usize) -> Option<String> {
        let counts = |other: usize| other == host || self.judge.deceived.is_disjoint(&[host, other].into());
        self.tasks().filter(|(other, ..)| counts(*other)).find_map(|(other, order, task)| {
            let (_, window) = task.at.filter(|(own, _)| *own == disk)?;
            Some(format!("{order} has it open on h{other} ({window:?})"))
        })
    }

    /// An agent runs a start.
    pub(in crate::ha) fn judge_mount(&mut self, host: usize, path: &str) {
        let Some(disk) = self.disk_at(path) else { return };
        if !self.jobs.disks[disk].is_made || self.jobs.disks[disk].paths[0] != path {
            self.fail(format!("h{host} starts {path}, which is not in service"));
        } else if let Some(writer) = self.writer(host, disk) {
            self.fail(format!("h{host} starts {path} while {writer}"));
        }
    }

    /// What is on a disk is destroyed.
    pub(super) fn judge_wipe(&mut self, disk: usize) {
        let found = &self.jobs.disks[disk];
        self.jobs.report.reformats += u64::from(found.label.is_some());
        if found.has_data {
            self.fail(format!("s{disk} is formatted although it holds data: {:?}", found.label));
        }
    }

    pub(super) fn judge_formatted(&mut self, disk: usize) {
        self.jobs.report.formats += 1;
        let facts = &mut self.jobs.facts;
        if !facts.formatted.insert(disk) && !facts.edited.contains(&disk) {
            self.fail(format!("s{disk} is formatted to completion once more"));
        }
    }

    /// The MGS gives an index to a disk.
    pub(super) fn judge_registration(&mut self, name: String, serial: String) {
        let owner = self.jobs.facts.owners.entry(name.clone()).or_insert_with(|| serial.clone()).clone();
        if owner != serial {
            self.fail(format!("{serial} takes the index of {name} from {owner}"));
        }
    }

    /// The MGS forgets the targets with these serials. Each must be about to register anew.
    pub(super) fn judge_erasure(&mut self, mut serials: impl Iterator<Item = String>) {
        let comes_back = |serial: &String| {
            let disk = self.jobs.disks.iter().find(|disk| disk.serial == *serial);
            disk.is_some_and(|disk| disk.label != disk.name())
        };
        if let Some(lost) = serials.find(|serial| !comes_back(serial))
            && !self.repeats_writeconf()
        {
            self.fail(format!("MDT0000 makes the MGS forget {lost}, which will not register again"));
        }
    }

    /// Whether a fencing could be for the sake of any target.
    pub(in crate::ha) fn is_anything_in_service(&self) -> bool {
        !self.jobs.are_simulated() || self.jobs.disks.iter().any(|disk| disk.is_made)
    }

    /// An agent reads a message. One of version 2 says so, since it speaks the lower of both versions.
    pub(in crate::ha) fn as_agent_reads(&mut self, host: usize, mut message: ToAgent) -> ToAgent {
        if self.jobs.story.old_agent == Some(host) {
            match &mut message {
                ToAgent::Hello(hello) => hello.version = 2,
                ToAgent::Order(order) if matches!(order.operation.action, Action::Query | Action::Change) => {
                    self.fail(format!(
                        "the agent of h{host} speaks version 2, and gets {:?}",
                        order.operation
                    ));
                }
                _ => {}
            }
        }
        message
    }

    /// An engine is about to be given a command.
    pub(in crate::ha) fn judge_order(&mut self, token: ReplyToken, command: &Command, dry_run: bool) {
        match command {
            _ if dry_run => {}
            Command::Steer { command, steering } => {
                self.jobs.facts.steered.insert(*command, token);
                if matches!(steering, Steering::Resume | Steering::Retry) {
                    self.judge.managers.iter_mut().for_each(|facts| _ = facts.halted.remove(command));
                }
            }
            Command::Jobs { order, config }
                if matches!(**order, JobOrder::Create(_) | JobOrder::Extend(_)) =>
            {
                let systems = config.iter().flat_map(|config| config.file_systems.values());
                let targets = systems.flat_map(|system| &system.targets);
                self.jobs.facts.ordered.extend(targets.filter_map(|target| target.serial.clone()));
            }
            _ => {}
        }
    }

    /// An operator is told that a command was paused, resumed, cancelled or is tried again.
    pub(in crate::ha) fn judge_steering(
        &mut self,
        manager: usize,
        token: ReplyToken,
        command: CommandId,
        steering: Steering,
    ) {
        let report = &mut self.jobs.report;
        match steering {
            Steering::Pause => report.pauses += 1,
            Steering::Cancel => report.cancels += 1,
            Steering::Retry => return report.retries += 1,
            Steering::Resume => return,
        }
        if self.jobs.facts.steered.get(&command) == Some(&token) {
            self.judge.managers[manager].halted.insert(command);
        }
    }

    /// An engine has decided these. It is asked only which command an order belongs to.
    pub(in crate::ha) fn judge_steps(&mut self, manager: usize, effects: &[Effect]) {
        for effect in effects {
            let Effect::Send { message: ToAgent::Order(order), link } = effect else { continue };
            if order.operation.action == Action::Change {
                self.judge_host_of_step(manager, *link, &order.operation);
            }
            let Some(process) = &self.managers[manager].process else { continue };
            let owns = |command: &&CommandId| {
                let jobs = process.engine.jobs_status(**command).into_iter().flat_map(|status| status.jobs);
                jobs.flat_map(|job| job.steps).any(|step| step.order == order.id)
            };
            if order.operation.action == Action::Change
                && let Some(command) = self.judge.managers[manager].halted.iter().find(owns)
            {
                self.fail(format!(
                    "command {command} was paused or cancelled, and orders {:?}",
                    order.operation
                ));
            }
        }
    }

    /// Nothing is written to a device on a host of which an operator was told that it is deactivated.
    fn judge_host_of_step(&mut self, manager: usize, link: LinkId, operation: &Operation) {
        let life = self.managers[manager].life;
        let mut all = self.net.links.values().map(|link| &link.ends);
        let ends =
            all.find(|ends| (ends.manager, ends.manager_life, ends.manager_link) == (manager, life, link));
        let Some(host) = ends.map(|ends| self.hosts[ends.host].id.clone()) else { return };
        if self.jobs.disks.iter().any(|disk| operation_on(&disk.serial) == operation.resource.id)
            && self.judge.managers[manager].decided.deactivated.contains(&host)
            && !self.judge.asked.values().any(|command| matches!(command, Command::Activate { .. }))
        {
            self.fail(format!("{host} is deactivated, and gets {operation:?}"));
        }
    }

    /// What counts as in service has its name on its disk.
    pub(super) fn judge_names(&mut self) {
        let is_there = |(name, serial): &(&String, &String)| {
            self.jobs
                .disks
                .iter()
                .any(|disk| disk.serial == **serial && disk.name().is_none_or(|own| own == **name))
        };
        let wrong =
            self.engine().and_then(|engine| engine.state().in_service.iter().find(|one| !is_there(one)));
        if let Some((name, serial)) = wrong {
            self.fail(format!("{serial} counts as {name}, and has another label"));
        }
    }

    /// No two commands are at work on one object.
    pub(super) fn judge_commands(&mut self) {
        let running = self.commands().filter(|all| matches!(all.command.progress, Progress::Running { .. }));
        let open = running.flat_map(|all| {
            let left =
                all.jobs.into_iter().filter(|job| !matches!(job.state, JobState::Done | JobState::Failed));
            left.map(|job| job.object).collect::<BTreeSet<_>>()
        });
        let mut seen = BTreeSet::new();
        let twice = open.filter(|object| !seen.insert(object.clone())).last();
        if let Some(object) = twice {
            self.fail(format!("two commands are at work on {object}"));
        }
    }

    /// Why a client could not mount the file system, now or after a failover. That its targets run is judged like all groups.
    pub(in crate::ha) fn what_clients_miss(&self) -> Vec<String> {
        let targets = self.jobs.story.last.iter().flat_map(|system| &system.targets);
        let missing = targets.filter_map(|target| {
            let disk = &self.jobs.disks[self.disk_at(&target.device)?];
            let known = self.mgt().and_then(|mgt| self.jobs.disks[mgt].registered.get(&target.name));
            if disk.label.as_deref() != Some(label(target)) {
                Some(format!("{} has the label {:?}", target.name, disk.label))
            } else if target.role != Role::Mgt && known != Some(&disk.serial) {
                Some(format!("the MGS does not know {}", target.name))
            } else {
                None
            }
        });
        missing.chain(self.open_errand()).collect()
    }
}
