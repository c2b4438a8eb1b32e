//! The checker of the jobs simulator. It tracks the contents and users of every disk, and shares no logic
//! with the engine or with `examine`.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::file_system::Role;
use coordinatool_ha_api::ids::{CommandId, LinkId, ReplyToken};
use coordinatool_ha_api::jobs::status::JobState;
use coordinatool_ha_core::engine::Effect;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::file_system::zfs::creation::PoolChange;
use coordinatool_ha_model::jobs::order::{JobOrder, Steering};
use coordinatool_ha_model::jobs::task::{Change, TASK};
use coordinatool_ha_model::protocol::{Action, Operation, ToAgent};
use coordinatool_sim_common::violation::{GeneralCheck, Violation};

use super::tasks::{Running, Window};
use super::{Check, Exemption};
use crate::world::World;

/// The checker's state in addition to the disks.
#[derive(Debug, Default)]
pub(super) struct Facts {
    /// The serials of the disks that an operator has asked to format.
    ordered: BTreeSet<String>,
    /// The disks on which a format has completed.
    formatted: BTreeSet<usize>,
    /// The disks whose draft arguments were changed. They may be formatted again as long as they hold no
    /// data.
    pub(super) edited: BTreeSet<usize>,
    /// The serial of the disk that owns each index, by target name.
    pub(super) owners: BTreeMap<String, String>,
    /// The boot number of each host when the current planned job was first submitted.
    pub(super) boots: Vec<u64>,
    /// The hosts that have been without power at some time since the current planned job was first submitted.
    /// A reset does not count.
    pub(super) were_off: BTreeSet<usize>,
    /// The token of the latest pause, resume, cancel or retry request for each command.
    steered: BTreeMap<CommandId, ReplyToken>,
}

impl World {
    /// Checks that an agent may write to a disk: the disk must be unused and hold no foreign data.
    pub(super) fn check_access(&mut self, host: usize, disk: usize, change: &Change, window: Window) {
        Check::WrittenDiskIsUnused.reached();
        let user = self.other_user(host, disk).map(|user| (Check::WrittenDiskIsUnused, user));
        if let Some((check, other)) = user.or_else(|| self.missed_incident(window)) {
            return self.fail(check, format!("h{host} runs `{change}` while {other}"));
        }

        if let Some(pool) = self.jobs.disks[disk].dataset_of() {
            Check::WrittenPoolIsOnOneHost.reached();
            if let Some(other) = self.other_importer(host, pool) {
                return self.fail(
                    Check::WrittenPoolIsOnOneHost,
                    format!("h{host} runs `{change}` while h{other} has or imports its pool"),
                );
            }
        }

        // For a format, check only that an operator has requested it. Later, when the old label is wiped,
        // `check_wipe` checks that the format destroys no data.
        let found = &self.jobs.disks[disk];
        if matches!(change, Change::Format(_)) {
            Check::FormatWasRequested.reached();
            if !self.jobs.facts.ordered.contains(&found.serial) {
                self.fail(
                    Check::FormatWasRequested,
                    format!("h{host} runs `{change}`, which no operator requested"),
                );
            }
            return;
        }

        Check::ForeignDataIsUntouched.reached();
        if found.has_data && !found.in_service {
            return self.fail(
                Check::ForeignDataIsUntouched,
                format!("h{host} runs `{change}` on a disk with foreign data"),
            );
        }

        if let Change::FirstMount(format) = change {
            Check::FirstMountMatchesFormat.reached();
            if found.mountdata.as_ref() != Some(&format.arguments) {
                self.fail(
                    Check::FirstMountMatchesFormat,
                    format!(
                        "h{host} runs `{change}` on a disk that was formatted with {:?}",
                        found.mountdata
                    ),
                );
            }
        }
    }

    /// Checks that an agent may create a pool. `check_wipe` protects the data on its disks.
    pub(super) fn check_pool_access(&mut self, host: usize, pool: usize, change: &PoolChange) {
        for disk in self.jobs.pools[pool].members.clone() {
            Check::PoolDisksAreFree.reached();
            let user = self.other_user(host, disk).map(|user| (Check::PoolDisksAreFree, user));
            if let Some((check, other)) = user.or_else(|| self.missed_incident(Window::Formatting)) {
                return self.fail(check, format!("h{host} runs `{change}` on disk s{disk} while {other}"));
            }
            if !self.jobs.facts.ordered.contains(&self.jobs.disks[disk].serial) {
                return self.fail(
                    Check::PoolDisksAreFree,
                    format!("h{host} runs `{change}`, which no operator requested"),
                );
            }
        }
    }

    /// Returns another host that has imported a pool or is importing it. Hosts whose fence devices have lied
    /// are ignored.
    fn other_importer(&self, host: usize, pool: usize) -> Option<usize> {
        let name = &self.jobs.pools[pool].config.name;
        (0..self.hosts.len()).find(|other| {
            *other != host
                && (self.has_imported(*other, pool) || self.hosts[*other].is_starting(name))
                && !self.excuse_shared_use(host, *other)
        })
    }

    /// Checks that a resource agent imports or exports a pool only while no step writes to it.
    pub(crate) fn check_pool_move(&mut self, host: usize, volume: &str) {
        let Some(pool) = self.pool_named(volume) else { return };
        let datasets =
            (0..self.jobs.disks.len()).filter(|disk| self.jobs.disks[*disk].dataset_of() == Some(pool));
        let mut disks = datasets.chain([self.jobs.pools[pool].members[0]]);

        Check::MovedPoolHasNoWriter.reached();
        if let Some(writer) = disks.find_map(|disk| self.writer(host, disk)) {
            self.fail(
                Check::MovedPoolHasNoWriter,
                format!("h{host} imports or exports {volume} while {writer}"),
            );
        }
    }

    /// Describes a host that has the disk mounted, is mounting it or is writing to it. Hosts whose fence
    /// devices have lied are ignored.
    fn other_user(&self, host: usize, disk: usize) -> Option<String> {
        let mounts = (0..self.hosts.len()).find_map(|other| {
            let is_starting =
                self.jobs.disks[disk].paths.iter().any(|path| self.hosts[other].is_starting(path));
            let how = self.use_of(other, disk).or_else(|| is_starting.then(|| "being started".to_owned()))?;
            if self.excuse_shared_use(host, other) {
                return None;
            }
            Some(format!("the disk is in use on h{other}: {how}"))
        });
        mounts.or_else(|| self.writer(host, disk))
    }

    /// Counts that two hosts use the same disk, and returns true, if the manager took one of them for off.
    fn excuse_shared_use(&self, host: usize, other: usize) -> bool {
        Exemption::DiskUserFalselyOff.count_if(other != host && self.was_decided_in_ignorance(host, other))
    }

    fn writer(&self, host: usize, disk: usize) -> Option<String> {
        // `zpool create` writes to all disks of a pool, but its task names only the first.
        let first =
            self.jobs.disks[disk].member().map_or(disk, |member| self.jobs.pools[member.pool].members[0]);
        self.tasks().find_map(|(other, order, task)| {
            let (_, window) = task.at.filter(|(own, _)| *own == first)?;
            if self.excuse_shared_use(host, other) {
                return None;
            }
            Some(format!("operation {order} has the disk open on h{other} ({window:?})"))
        })
    }

    /// Checks that a start mounts only a target that is in service and that no task is writing to.
    pub(crate) fn check_mount(&mut self, host: usize, path: &str) {
        if let Some(pool) = self.pool_named(path) {
            Check::ImportedPoolIsReady.reached();
            if self.jobs.pools[pool].is_foreign || !self.finds_pool(host, pool) {
                return self.fail(
                    Check::ImportedPoolIsReady,
                    format!("h{host} imports {path}, which is foreign or which it cannot find"),
                );
            }
            return self.check_pool_move(host, path);
        }

        let Some(disk) = self.disk_at(path) else { return };

        Check::StartedTargetIsInService.reached();
        if !self.jobs.disks[disk].in_service || self.jobs.disks[disk].paths[0] != path {
            return self.fail(
                Check::StartedTargetIsInService,
                format!("h{host} starts {path}, which is not in service"),
            );
        }

        Check::StartedTargetHasNoWriter.reached();
        if let Some(writer) = self.writer(host, disk) {
            self.fail(Check::StartedTargetHasNoWriter, format!("h{host} starts {path} while {writer}"));
        }
    }

    /// Checks that a format destroys no data.
    pub(super) fn check_wipe(&mut self, disk: usize) {
        let found = &self.jobs.disks[disk];
        self.jobs.report.reformats += u64::from(found.label.is_some());
        Check::FormatDestroysNoData.reached();
        if found.has_data {
            self.fail(
                Check::FormatDestroysNoData,
                format!("disk s{disk} is formatted although it holds data: {:?}", found.label),
            );
        }
    }

    pub(super) fn check_formatted(&mut self, disk: usize) {
        self.jobs.report.formats += 1;
        let facts = &mut self.jobs.facts;
        let is_first = facts.formatted.insert(disk);
        if facts.edited.contains(&disk) {
            Exemption::FormatAfterEditedDraft.count_if(!is_first);
            return;
        }

        Check::FormattedOnce.reached();
        if !is_first {
            self.fail(Check::FormattedOnce, format!("disk s{disk} is fully formatted a second time"));
        }
    }

    /// Checks that the MGS does not assign an index that another disk owns.
    pub(super) fn check_registration(&mut self, name: String, serial: String) {
        let owner = self.jobs.facts.owners.entry(name.clone()).or_insert_with(|| serial.clone()).clone();
        Check::IndexHasOneOwner.reached();
        if owner != serial {
            self.fail(
                Check::IndexHasOneOwner,
                format!("disk {serial} takes the index of {name} from disk {owner}"),
            );
        }
    }

    /// Checks that each target that the MGS erases, given by serial, is about to register again.
    pub(super) fn check_erasure(&mut self, mut serials: impl Iterator<Item = String>) {
        let comes_back = |serial: &String| {
            Check::ErasedTargetsRegisterAgain.reached();
            let disk = self.jobs.disks.iter().find(|disk| disk.serial == *serial);
            disk.is_some_and(|disk| disk.label != disk.name())
        };
        if let Some(lost) = serials.find(|serial| !comes_back(serial))
            && !Exemption::WriteconfMustBeRepeated.count_if(self.repeats_writeconf())
        {
            self.fail(
                Check::ErasedTargetsRegisterAgain,
                format!(
                    "the writeconf of MDT0000 erases disk {lost} from the MGS, and that disk will not \
                 register again"
                ),
            );
        }
    }

    /// Returns whether any target is in service, so that fencing could be justified.
    pub(crate) fn is_anything_in_service(&self) -> bool {
        !self.jobs.are_simulated() || self.jobs.disks.iter().any(|disk| disk.in_service)
    }

    /// Returns a message as the host's agent interprets it. An old agent negotiates its own protocol version,
    /// the lower of the two, and must not receive the tasks of later versions.
    pub(crate) fn as_agent_reads(&mut self, host: usize, mut message: ToAgent) -> ToAgent {
        let Some((_, version)) = self.jobs.plan.old_agent.filter(|(old, _)| *old == host) else {
            return message;
        };
        match &mut message {
            ToAgent::Hello(hello) => hello.version = version,
            ToAgent::Order(order) => {
                Check::OldAgentGetsNoTask.reached();
                if self.first_version_with(&order.operation) > version {
                    self.fail(
                        Check::OldAgentGetsNoTask,
                        format!(
                            "the agent on h{host} supports only protocol version {version} but receives {:?}",
                            order.operation
                        ),
                    );
                }
            }
            _ => {}
        }
        message
    }

    /// Returns the protocol version that has introduced an operation.
    fn first_version_with(&self, operation: &Operation) -> u32 {
        if !matches!(operation.action, Action::Query | Action::Change) {
            1
        } else if Running::of(operation).is_some_and(|task| task.is_on_zfs()) {
            5
        } else if self.answer_disk_query(operation).is_some() {
            4
        } else {
            3
        }
    }

    /// Records an operator's command before the engine receives it.
    pub(crate) fn observe_command(&mut self, token: ReplyToken, command: &Command, dry_run: bool) {
        match command {
            _ if dry_run => {}
            Command::Steer { command, steering } => {
                self.jobs.facts.steered.insert(*command, token);
                if matches!(steering, Steering::Resume | Steering::Retry) {
                    self.checker.managers.iter_mut().for_each(|facts| _ = facts.halted.remove(command));
                }
            }
            Command::Jobs { order, config }
                if matches!(**order, JobOrder::Create(_) | JobOrder::Extend(_)) =>
            {
                let systems = config.iter().flat_map(|config| config.file_systems.values());
                let targets = systems.flat_map(|system| &system.targets);
                for target in targets {
                    let dataset = self
                        .disk_at(&target.device)
                        .filter(|disk| self.jobs.disks[*disk].dataset_of().is_some());
                    let serial = dataset.map(|disk| self.jobs.disks[disk].serial.clone());
                    self.jobs.facts.ordered.extend(serial.or_else(|| target.serial.clone()));
                }

                let vdevs = config.iter().flat_map(|config| config.zpools()).flat_map(|pool| pool.vdevs);
                self.jobs.facts.ordered.extend(vdevs.flat_map(|vdev| vdev.disks).map(|disk| disk.serial));
            }
            _ => {}
        }
    }

    /// Records that the manager has acknowledged a pause, resume, cancel or retry.
    pub(crate) fn observe_steering(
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
            self.checker.managers[manager].halted.insert(command);
        }
    }

    /// Checks that new effects contain no change for a paused or cancelled command. The engine is queried
    /// only to map operations to commands.
    pub(crate) fn check_steps(&mut self, manager: usize, effects: &[Effect]) {
        for effect in effects {
            let Effect::Send { message: ToAgent::Order(order), link } = effect else { continue };
            if order.operation.action != Action::Change {
                continue;
            }
            self.check_host_of_step(manager, *link, &order.operation);

            let Some(process) = &self.managers[manager].process else { continue };
            let owns = |command: &&CommandId| {
                Check::HaltedCommandSendsNoStep.reached();
                let jobs = process.engine.jobs_status(**command).into_iter().flat_map(|status| status.jobs);
                jobs.flat_map(|job| job.steps).any(|step| step.order == order.id)
            };
            if let Some(command) = self.checker.managers[manager].halted.iter().find(owns) {
                self.fail(
                    Check::HaltedCommandSendsNoStep,
                    format!("command {command} is paused or cancelled but still sends {:?}", order.operation),
                );
            }
        }
    }

    /// Checks that no device is written on a host whose deactivation the manager has acknowledged.
    fn check_host_of_step(&mut self, manager: usize, link: LinkId, operation: &Operation) {
        let incarnation = self.managers[manager].incarnation;
        let mut all = self.net.links.values().map(|link| &link.ends);
        let ends = all.find(|ends| {
            (ends.manager, ends.manager_incarnation, ends.manager_link) == (manager, incarnation, link)
        });
        let Some(host) = ends.map(|ends| self.hosts[ends.host].id.clone()) else { return };

        // A new kind of step must not escape this rule just because the checker does not know it.
        let Some(writes_to_disk) = step_writes_to_disk(operation) else {
            return self.fail(
                GeneralCheck::NoUnexpectedError,
                format!("{host} receives a step that the checker cannot parse: {operation:?}"),
            );
        };

        let deactivated = &self.checker.managers[manager].decided.deactivated;
        let is_being_activated =
            self.checker.unanswered.values().any(|command| matches!(command, Command::Activate { .. }));
        if deactivated.is_empty()
            || !writes_to_disk
            || Exemption::StepDuringActivation.count_if(is_being_activated)
        {
            return;
        }

        Check::DeactivatedHostWritesNothing.reached();
        if deactivated.contains(&host) {
            self.fail(
                Check::DeactivatedHostWritesNothing,
                format!("{host} is deactivated but receives {operation:?}"),
            );
        }
    }

    /// Checks that each target that the manager records as in service has the matching label on its disk.
    pub(super) fn check_names(&mut self) {
        let label_matches = |(name, serial): &(&String, &String)| {
            Check::RecordedNameMatchesLabel.reached();
            self.jobs
                .disks
                .iter()
                .any(|disk| disk.serial == **serial && disk.name().is_none_or(|own| own == **name))
        };
        let wrong =
            self.engine().and_then(|engine| engine.state().in_service.iter().find(|one| !label_matches(one)));
        if let Some((name, serial)) = wrong {
            self.fail(
                Check::RecordedNameMatchesLabel,
                format!("disk {serial} is recorded as {name} but has a different label"),
            );
        }
    }

    /// Checks that no two commands work on the same object.
    pub(super) fn check_commands(&mut self) {
        let running = self.commands().filter(|all| matches!(all.command.progress, Progress::Running { .. }));

        let mut taken = BTreeSet::new();
        for command in running.collect::<Vec<_>>() {
            Check::OneCommandPerObject.reached();
            let open = command
                .jobs
                .into_iter()
                .filter(|job| !matches!(job.state, JobState::Done | JobState::Failed));
            for object in open.map(|job| job.object).collect::<BTreeSet<_>>() {
                if !taken.insert(object.clone()) {
                    return self.fail(
                        Check::OneCommandPerObject,
                        format!("two commands work on {object} at the same time"),
                    );
                }
            }
        }
    }

    /// Lists the reasons why a client could not mount the file system, now or after a failover. The HA
    /// checker verifies separately that the targets are running.
    pub(crate) fn client_mount_problems(&self) -> Vec<Violation> {
        let targets = self.jobs.plan.last.iter().flat_map(|system| &system.targets);
        let missing = targets.filter_map(|target| {
            let disk = &self.jobs.disks[self.disk_at(&target.device)?];
            let known = self.mgt().and_then(|mgt| self.jobs.disks[mgt].registered.get(&target.name));

            Check::TargetsAreMountable.reached();
            let label = if target.role == Role::Mgt { "MGS" } else { &target.name };
            if disk.label.as_deref() != Some(label) {
                Some(format!("{} has the label {:?}", target.name, disk.label))
            } else if target.role != Role::Mgt && known != Some(&disk.serial) {
                Some(format!("{} is not registered with the MGS", target.name))
            } else {
                None
            }
        });
        let missing = missing.map(|problem| Check::TargetsAreMountable.violated(problem));
        missing
            .chain(self.remaining_work().map(|work| crate::Check::ClusterRecovers.violated(work)))
            .collect()
    }
}

/// Returns whether a job step writes to a disk, or `None` if its task cannot be parsed.
fn step_writes_to_disk(operation: &Operation) -> Option<bool> {
    let task = operation.resource.parameters.get(TASK)?;
    if let Ok(change) = serde_json::from_str::<Change>(task) {
        return Some(change.device().is_some());
    }

    match serde_json::from_str(task).ok()? {
        PoolChange::CreatePool(_) => Some(true),
        PoolChange::RereadPartitions(_) => Some(false),
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_model::jobs::task::Secrets;

    use super::*;

    #[test]
    fn an_unknown_step_does_not_count_as_harmless() {
        let mut operation = Change::PowerOff.operation("job", &Secrets::new());
        assert_eq!(step_writes_to_disk(&operation), Some(false));

        operation.resource.parameters.insert(TASK.to_owned(), r#"{"erase": {}}"#.to_owned());
        assert_eq!(step_writes_to_disk(&operation), None);

        operation.resource.parameters.clear();
        assert_eq!(step_writes_to_disk(&operation), None);
    }
}
