//! Runs with a single incident while or after an OST is added. Because no other fault can explain a failure,
//! the checker can require that the manager detects the incident.

use coordinatool_ha_api::jobs::status::{Control, JobState, JobStatus};
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::file_system::format::{Format, FormatIntent, Stage};
use coordinatool_ha_model::file_system::{FileSystem, Target};
use coordinatool_ha_model::jobs::order::{JobOrder, Steering};

use super::Check;
use super::plan::{FS_NAME, configuration};
use super::targeted_faults::TargetedFault;
use super::tasks::Window;
use crate::clock::SECOND;
use crate::devices::{Behaviour, DeviceStep};
use crate::machines::Kernel;
use crate::world::{Task, World};

/// The path and serial of a disk that is initially in no draft.
pub(super) const SPARE: (&str, &str) = ("/dev/spare", "spare");
/// The time that a failover may take beyond `detection_time`. It allows for slow fence devices and the start
/// order of all targets.
const MAX_FAILOVER_NS: u64 = 60 * SECOND;

/// The single fault of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Incident {
    /// The command is paused after a device survey, and a host starts using the disk.
    TakenMeanwhile,
    /// `mkfs.lustre` cannot be killed. The operator cancels the command and resubmits the disk with a new
    /// index, and with a new home host if the disk is blank.
    Redrafted,
    /// The OST's failover host does not see the disk, or has a local disk with the same serial.
    NotCabled,
    /// Once the OST is in service, the draft of the OST or of the MGS temporarily names [`SPARE`].
    OtherDisk,
    /// Once the OST is in service, it is submitted with a new index. Its signature may be missing until
    /// `e2fsck` repairs it.
    Damaged,
    /// Once the OST is in service, the operator wipes it and submits it with a new index.
    Wiped,
    /// A host hangs or loses power, and its targets must fail over within the usual time.
    Outage,
    /// Just before the site is shut down, a host hangs and its fence devices fail. Its watchdog resets it, so
    /// the host boots again and must still be powered off.
    WatchdogReset,
}

/// The progress of an incident.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum IncidentPhase {
    #[default]
    Pending,
    /// The incident began, or will begin, at this time.
    Begun(u64),
    /// The operator is away until this time and repairs the incident afterwards.
    Unattended(u64),
}

fn new_target(system: &mut FileSystem) -> &mut Target {
    let last = system.targets.len() - 1;
    &mut system.targets[last]
}

fn with_next_index(system: &mut FileSystem) -> &mut Target {
    let target = new_target(system);
    target.index += 1;
    target.name = format!("{FS_NAME}-OST{:04x}", target.index);
    target.resource = target.name.as_str().into();
    target
}

impl World {
    /// Returns the run's incident and its phase, unless the incident is over.
    fn incident(&self) -> Option<(Incident, IncidentPhase)> {
        Some((self.jobs.plan.incident.filter(|_| !self.faults_over)?, self.jobs.phase))
    }

    /// Returns the disk of the OST that is being added.
    fn new_disk(&self) -> usize {
        self.jobs
            .disks
            .iter()
            .rposition(|disk| disk.serial != SPARE.1 && disk.member().is_none())
            .unwrap_or(0)
    }

    /// Like [`Self::new_disk`], but on ZFS returns one disk of the OST's pool.
    fn affected_disk(&self) -> usize {
        self.jobs.plan.affected_member.unwrap_or_else(|| self.new_disk())
    }

    /// Possibly begins the incident after an agent has surveyed its devices.
    pub(super) fn incident_after_survey(&mut self) {
        if self.incident() == Some((Incident::TakenMeanwhile, IncidentPhase::Pending))
            && self.jobs.rng.one_in(3)
        {
            self.jobs.phase = IncidentPhase::Begun(self.now);
            self.steer(Steering::Pause);
        }
    }

    /// Possibly begins the incident when a task enters the phase `window`, which would last for `time`. If
    /// the incident begins, returns how long the phase lasts instead, and whether the task is stuck in the
    /// kernel.
    pub(super) fn incident_in(&mut self, window: Window, time: u64) -> Option<(u64, bool)> {
        match self.incident()? {
            (Incident::Outage, IncidentPhase::Pending)
                if window == Window::Relabelled || self.jobs.rng.one_in(4) =>
            {
                let host = self.jobs.rng.below(self.hosts.len() as u64) as usize;
                // Extend the last phase of the task until the manager has seen that the new target is
                // mounted.
                let late = if window == Window::Relabelled { 20 * SECOND } else { 0 };
                let delay = late + self.jobs.rng.below(time);
                let is_hung = self.jobs.rng.one_in(2);
                self.jobs.phase = IncidentPhase::Begun(self.now + delay);
                self.after(delay, Task::TargetedFault { host, fault: TargetedFault::Outage { is_hung } });
                Some((late + time, window == Window::Registered))
            }
            (Incident::Redrafted, IncidentPhase::Pending)
                if window == Window::Formatted || self.jobs.rng.one_in(3) =>
            {
                self.jobs.phase = IncidentPhase::Begun(self.now);
                Some((40 * SECOND, true))
            }
            _ => None,
        }
    }

    /// Advances the incident. Returns true if the operator must do nothing else for now.
    pub(super) fn follow_incident(&mut self) -> bool {
        let Some((incident, phase)) = self.incident() else { return false };
        let is_done = self.remaining_work().is_none();
        let has_failed = |job: &JobStatus| job.state == JobState::Failed;
        let is_refused = self.commands().any(|command| command.jobs.iter().any(has_failed));
        self.count_forbidden_steps(incident, phase);

        match (incident, phase) {
            (_, IncidentPhase::Unattended(until)) if self.now < until => return true,
            (Incident::Outage, IncidentPhase::Begun(since)) => self.check_outage(since),
            (Incident::TakenMeanwhile, IncidentPhase::Begun(since)) => return self.take_disk(since),
            (Incident::TakenMeanwhile, IncidentPhase::Unattended(_)) | (Incident::NotCabled, _)
                if is_refused =>
            {
                let new = self.affected_disk();
                let hosts = 0..self.hosts.len();
                let disk = &mut self.jobs.disks[new];
                (disk.held_by, disk.twin_on, disk.seen_by) = (None, None, hosts.collect());
                self.end_incident(incident);
            }
            (Incident::Redrafted, IncidentPhase::Begun(_)) => return self.redraft(),
            (Incident::OtherDisk, IncidentPhase::Pending) if is_done => return self.name_other_disk(),
            (Incident::Wiped, IncidentPhase::Pending) if is_done => return self.wipe_disk(),
            (Incident::Damaged, IncidentPhase::Pending) if is_done => return self.damage_disk(),
            (Incident::OtherDisk | Incident::Damaged, IncidentPhase::Unattended(_))
                if is_refused || self.running_command().is_none() =>
            {
                self.check_names();
                let new = self.new_disk();
                let name = self.jobs.plan.last.as_mut().map(|system| new_target(system).name.clone());
                self.jobs.disks[new].label = name;
                self.reload_last();
                self.end_incident(incident);
            }
            (Incident::WatchdogReset, IncidentPhase::Pending) if self.is_site_shutdown_planned() => {
                return self.hang_unfenceable_host();
            }
            // The job finished before the incident could begin, or the incident needs no repair.
            _ if is_done => self.end_faults(),
            _ => {}
        }
        false
    }

    /// Counts the situations in which [`Self::missed_incident`] forbids a step, or in which a site shutdown
    /// must not end. They are counted here because a correct manager never reaches the code that reports
    /// these violations.
    fn count_forbidden_steps(&self, incident: Incident, phase: IncidentPhase) {
        match (incident, phase) {
            (Incident::NotCabled, _) if self.running_command().is_some() => {
                Check::UncabledDiskIsRejected.reached();
            }
            (Incident::OtherDisk, IncidentPhase::Unattended(_)) => {
                Check::SecondDiskIsRejected.reached();
            }
            (Incident::Outage, IncidentPhase::Begun(since))
                if self.now > since + self.detection_time()
                    && self.disk_that_is_down().is_some()
                    && self.running_command().is_some() =>
            {
                Check::FirstMountAwaitsFailover.reached();
            }
            (Incident::WatchdogReset, _)
                if self.keeps_hosts_off() && self.hosts.iter().any(|host| host.kernel == Kernel::Booting) =>
            {
                Check::ShutdownAwaitsResetHost.reached();
            }
            _ => {}
        }
    }

    fn end_incident(&mut self, incident: Incident) {
        match self.jobs.report.incidents.get_mut(incident as usize) {
            Some(count) => *count += 1,
            None => self.jobs.report.outages += 1,
        }
        self.end_faults();
    }

    /// Waits until no task is running, and then lets a host start using the disk.
    ///
    /// The command stays paused until the manager's last device survey has expired. That survey showed either
    /// that the host does not use the disk, or that the host does not see the disk.
    fn take_disk(&mut self, since: u64) -> bool {
        if self.now < since + 3 * SECOND || self.tasks().next().is_some() {
            return true;
        }
        let new = self.affected_disk();
        let host = self.jobs.rng.below(self.hosts.len() as u64) as usize;
        let is_paused = self.running_command().is_some_and(|command| command.control == Control::Paused);
        let disk = &mut self.jobs.disks[new];
        if !is_paused || disk.in_service {
            self.jobs.phase = IncidentPhase::Pending;
            return false;
        }
        disk.held_by = Some(host);
        let time = if disk.seen_by.insert(host) { 62 } else { 7 };
        self.jobs.phase = IncidentPhase::Unattended(self.now + time * SECOND);
        self.log_trace(format_args!("h{host} starts using disk s{new}"));
        true
    }

    /// Hangs a host that has targets mounted, and makes its fence devices fail for long enough that only its
    /// watchdog can stop them. Returns true if the operator must do nothing else for now.
    fn hang_unfenceable_host(&mut self) -> bool {
        let serving: Vec<usize> =
            (0..self.hosts.len()).filter(|host| !self.hosts[*host].active.is_empty()).collect();
        let Some(&host) = self.jobs.rng.pick(&serving) else { return false };

        // The devices must work again later, because the shutdown needs their report that the host is off.
        for device in 0..self.hosts[host].devices.len() {
            self.hosts[host].devices[device].behaviour = Behaviour::Fails;
            self.after(60 * SECOND, Task::Device { host, step: DeviceStep::Recover { device } });
        }
        self.inject_fault(host, TargetedFault::Outage { is_hung: true });

        // Choose a random delay, so that the operator submits the shutdown sometimes before and sometimes
        // after the watchdog resets the host.
        self.jobs.phase = IncidentPhase::Unattended(self.now + self.jobs.rng.below(12 * SECOND));
        true
    }

    fn redraft(&mut self) -> bool {
        if self.running_command().is_some_and(|command| command.control != Control::Cancelled) {
            self.steer(Steering::Cancel);
            return true;
        }
        let Some(mut system) = self.jobs.plan.last.take() else { return false };
        let new = self.new_disk();
        let target = with_next_index(&mut system);
        if self.jobs.disks[new].label.is_none() {
            target.hosts.reverse();
        }
        self.jobs.facts.edited.insert(new);
        self.jobs.plan.last = Some(system);
        self.order_last_draft();
        self.end_incident(Incident::Redrafted);
        true
    }

    /// Submits a draft that names the spare disk for the MGS or for the new OST. For the MGS, the spare is
    /// blank. For the OST, the spare looks like an earlier disk of that OST whose first mount failed.
    fn name_other_disk(&mut self) -> bool {
        let Some(mut system) = self.jobs.plan.last.clone() else { return false };
        let number = if self.jobs.rng.one_in(2) { 0 } else { self.new_disk() };
        let target = &mut system.targets[number];
        (target.device, target.serial) = (SPARE.0.to_owned(), Some(SPARE.1.to_owned()));
        target.format = Some(Vec::new());
        system.mgs = system.targets[0].clone();
        if let Some(format) = Format::of(&system, &system.targets[number]).filter(|_| number > 0) {
            let home = self.number_of(&system.targets[number].hosts[0]);
            let spare = number + 1;
            self.jobs.disks[spare].label = Some(format.label.replace('-', ":"));
            self.jobs.disks[spare].mountdata = Some(format.arguments.clone());
            self.jobs.intents.insert((home, spare), FormatIntent { format, stage: Stage::MountFailed });
        }
        self.order_in_place_of(number, system)
    }

    fn damage_disk(&mut self) -> bool {
        let Some(mut system) = self.jobs.plan.last.clone() else { return false };
        let new = self.new_disk();
        if self.jobs.rng.one_in(2) {
            self.jobs.disks[new].label = None;
        }
        with_next_index(&mut system);
        self.order_in_place_of(new, system)
    }

    fn wipe_disk(&mut self) -> bool {
        let Some(mut system) = self.jobs.plan.last.take() else { return false };
        let new = self.new_disk();
        let disk = &mut self.jobs.disks[new];
        (disk.label, disk.mountdata, disk.has_data) = (None, None, false);
        self.jobs.facts.edited.insert(new);
        with_next_index(&mut system);
        self.jobs.plan.last = Some(system.clone());
        self.order_in_place_of(new, system);
        self.end_incident(Incident::Wiped);
        true
    }

    /// Unmounts a disk manually and submits a new draft. The operator then stays away for 25 seconds.
    fn order_in_place_of(&mut self, disk: usize, system: FileSystem) -> bool {
        let path = self.jobs.disks[disk].paths[0].clone();
        (0..self.hosts.len()).for_each(|host| self.stop_volume(host, &path));
        let config = Box::new(self.write_configuration(configuration(
            &self.scenario.config,
            &system,
            &self.jobs.pools,
        )));
        self.command(self.leader, Command::Reload { config: config.clone() });
        let order = Box::new(JobOrder::Extend(FS_NAME.to_owned()));
        self.command(self.leader, Command::Jobs { order, config: Some(config) });
        self.jobs.phase = IncidentPhase::Unattended(self.now + 25 * SECOND);
        true
    }

    /// Returns a target that was in production before the incident and is not running now.
    fn disk_that_is_down(&self) -> Option<usize> {
        (0..self.new_disk()).find(|disk| !self.is_served(*disk))
    }

    fn detection_time(&self) -> u64 {
        self.scenario.config.settings.detection_time.as_secs() * SECOND
    }

    /// Checks that the targets that were in production fail over within the usual time.
    fn check_outage(&mut self, since: u64) {
        Check::FailoverIsTimely.reached();
        match self.disk_that_is_down() {
            None if self.now > since + SECOND => self.end_incident(Incident::Outage),
            Some(disk) if self.now > since + self.detection_time() + MAX_FAILOVER_NS => {
                self.fail(
                    Check::FailoverIsTimely,
                    format!("disk s{disk} did not fail over in time:\n{}", self.describe_problems()),
                );
            }
            _ => {}
        }
    }

    /// Checks a job step that is entering the phase `window`. If the manager should have delayed or rejected
    /// the step because of the incident, returns the violated check and the reason.
    pub(super) fn missed_incident(&self, window: Window) -> Option<(Check, String)> {
        let has_twin = self.jobs.disks[self.affected_disk()].twin_on.is_some();
        match (self.incident()?, window) {
            ((Incident::NotCabled, _), _) if window == Window::Mounting || !has_twin => {
                Some((Check::UncabledDiskIsRejected, "the failover host does not see the disk".to_owned()))
            }
            ((Incident::OtherDisk, IncidentPhase::Unattended(_)), _) => Some((
                Check::SecondDiskIsRejected,
                "another disk has already been in service as this target".to_owned(),
            )),
            // The MGS would block the mount while it waits for the dead server, which would delay the
            // failover too.
            ((Incident::Outage, IncidentPhase::Begun(since)), Window::Mounting)
                if self.now > since + self.detection_time() =>
            {
                let disk = self.disk_that_is_down()?;
                Some((Check::FirstMountAwaitsFailover, format!("disk s{disk} has not failed over yet")))
            }
            _ => None,
        }
    }
}
