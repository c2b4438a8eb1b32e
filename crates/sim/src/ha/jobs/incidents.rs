//! Runs in which one thing goes wrong while an OST is added, and nothing else. Their judge needs no excuse for other faults, so
//! it can demand that the manager has noticed.

use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::file_system::format::{Format, FormatIntent, Stage};
use coordinatool_ha_model::file_system::{FileSystem, Target};
use coordinatool_ha_model::jobs::order::{JobOrder, Steering};
use coordinatool_ha_model::jobs::status::{Control, JobState, JobStatus};

use super::aim::Blow;
use super::story::{SYSTEM, configuration};
use super::tasks::Window;
use crate::ha::clock::SECOND;
use crate::ha::world::{Task, World};

/// The path of a disk that is in no draft at first, and its serial.
pub(super) const SPARE: (&str, &str) = ("/dev/spare", "spare");
/// How long a failover may take beyond `detection_time`, with slow fence devices and all targets in their order.
const FAILOVER: u64 = 60 * SECOND;

/// What goes wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Incident {
    /// The command is paused after a survey, and some host begins to use the disk.
    TakenMeanwhile,
    /// `mkfs.lustre` cannot be killed. The operator cancels, and orders the disk with another index, and another home if it is blank.
    Redrafted,
    /// The partner of the OST's home does not see its disk, or has a local one with the same serial.
    NotCabled,
    /// When the OST is in service, its draft or that of the MGS names [`SPARE`] for a while.
    OtherDisk,
    /// When the OST is in service, it is ordered with another index. It may have lost its signature, until `e2fsck` mends it.
    Damaged,
    /// The same after the operator has wiped it.
    Wiped,
    /// A host hangs or loses its power, so its targets must fail over in the usual time.
    Outage,
}

/// How far an incident is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Course {
    #[default]
    Ahead,
    /// Since then, or from then on.
    Begun(u64),
    /// The operator is away until then, and mends it afterwards.
    Lasts(u64),
}

fn new_target(system: &mut FileSystem) -> &mut Target {
    let last = system.targets.len() - 1;
    &mut system.targets[last]
}

fn with_next_index(system: &mut FileSystem) -> &mut Target {
    let target = new_target(system);
    target.index += 1;
    target.name = format!("{SYSTEM}-OST{:04x}", target.index);
    target.resource = target.name.as_str().into();
    target
}

impl World {
    /// The one that is not over.
    fn incident(&self) -> Option<(Incident, Course)> {
        Some((self.jobs.story.incident.filter(|_| !self.calm)?, self.jobs.course))
    }

    /// That of the OST which is added.
    fn new_disk(&self) -> usize {
        self.jobs.disks.iter().rposition(|disk| disk.serial != SPARE.1).unwrap_or(0)
    }

    /// An agent has looked at its devices.
    pub(super) fn incident_after_survey(&mut self) {
        if self.incident() == Some((Incident::TakenMeanwhile, Course::Ahead)) && self.jobs.rng.one_in(3) {
            self.jobs.course = Course::Begun(self.now);
            self.steer(Steering::Pause);
        }
    }

    /// A task comes into a window of `time`. If that begins the incident: how long it stays, and whether it is stuck there.
    pub(super) fn incident_in(&mut self, window: Window, time: u64) -> Option<(u64, bool)> {
        match self.incident()? {
            (Incident::Outage, Course::Ahead) if window == Window::Relabelled || self.jobs.rng.one_in(4) => {
                let host = self.jobs.rng.below(self.hosts.len() as u64) as usize;
                // The last window lasts until the manager has seen the new target mounted.
                let late = if window == Window::Relabelled { 20 * SECOND } else { 0 };
                let delay = late + self.jobs.rng.below(time);
                let is_hung = self.jobs.rng.one_in(2);
                self.jobs.course = Course::Begun(self.now + delay);
                self.after(delay, Task::Blow { host, blow: Blow::Outage { is_hung } });
                Some((late + time, window == Window::Registered))
            }
            (Incident::Redrafted, Course::Ahead)
                if window == Window::Formatted || self.jobs.rng.one_in(3) =>
            {
                self.jobs.course = Course::Begun(self.now);
                Some((40 * SECOND, true))
            }
            _ => None,
        }
    }

    /// Takes the incident further. True while that is all that the operator does.
    pub(super) fn follow_incident(&mut self) -> bool {
        let Some((incident, course)) = self.incident() else { return false };
        let is_done = self.open_errand().is_none();
        let has_failed = |job: &JobStatus| job.state == JobState::Failed;
        let is_refused = self.commands().any(|command| command.jobs.iter().any(has_failed));
        match (incident, course) {
            (_, Course::Lasts(until)) if self.now < until => return true,
            (Incident::Outage, Course::Begun(since)) => self.judge_outage(since),
            (Incident::TakenMeanwhile, Course::Begun(since)) => return self.take_disk(since),
            (Incident::TakenMeanwhile, Course::Lasts(_)) | (Incident::NotCabled, _) if is_refused => {
                let new = self.new_disk();
                let hosts = 0..self.hosts.len();
                let disk = &mut self.jobs.disks[new];
                (disk.held_by, disk.twin_on, disk.seen_by) = (None, None, hosts.collect());
                self.end_incident(incident);
            }
            (Incident::Redrafted, Course::Begun(_)) => return self.redraft(),
            (Incident::OtherDisk, Course::Ahead) if is_done => return self.name_other_disk(),
            (Incident::Wiped, Course::Ahead) if is_done => return self.wipe_disk(),
            (Incident::Damaged, Course::Ahead) if is_done => return self.damage_disk(),
            (Incident::OtherDisk | Incident::Damaged, Course::Lasts(_))
                if is_refused || self.running_command().is_none() =>
            {
                self.judge_names();
                let new = self.new_disk();
                let name = self.jobs.story.last.as_mut().map(|system| new_target(system).name.clone());
                self.jobs.disks[new].label = name;
                self.reload_last();
                self.end_incident(incident);
            }
            // It has not come to pass.
            _ if is_done => self.calm_down(),
            _ => {}
        }
        false
    }

    fn end_incident(&mut self, incident: Incident) {
        match self.jobs.report.incidents.get_mut(incident as usize) {
            Some(count) => *count += 1,
            None => self.jobs.report.outages += 1,
        }
        self.calm_down();
    }

    /// When nothing is under way any more. The pause then outlasts what a manager may rely on: that a host does not use a disk,
    /// or does not even see it.
    fn take_disk(&mut self, since: u64) -> bool {
        if self.now < since + 3 * SECOND || self.tasks().next().is_some() {
            return true;
        }
        let new = self.new_disk();
        let host = self.jobs.rng.below(self.hosts.len() as u64) as usize;
        let is_paused = self.running_command().is_some_and(|command| command.control == Control::Paused);
        let disk = &mut self.jobs.disks[new];
        if !is_paused || disk.is_made {
            self.jobs.course = Course::Ahead;
            return false;
        }
        disk.held_by = Some(host);
        let time = if disk.seen_by.insert(host) { 62 } else { 7 };
        self.jobs.course = Course::Lasts(self.now + time * SECOND);
        self.tell(format_args!("h{host} begins to use s{new}"));
        true
    }

    fn redraft(&mut self) -> bool {
        if self.running_command().is_some_and(|command| command.control != Control::Cancelled) {
            self.steer(Steering::Cancel);
            return true;
        }
        let Some(mut system) = self.jobs.story.last.take() else { return false };
        let new = self.new_disk();
        let target = with_next_index(&mut system);
        if self.jobs.disks[new].label.is_none() {
            target.hosts.reverse();
        }
        self.jobs.facts.edited.insert(new);
        self.jobs.story.last = Some(system);
        self.order_last_draft();
        self.end_incident(Incident::Redrafted);
        true
    }

    /// For the MGS it is blank. For the OST it has had a first mount that has failed, before the OST had its present disk.
    fn name_other_disk(&mut self) -> bool {
        let Some(mut system) = self.jobs.story.last.clone() else { return false };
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
        let Some(mut system) = self.jobs.story.last.clone() else { return false };
        let new = self.new_disk();
        if self.jobs.rng.one_in(2) {
            self.jobs.disks[new].label = None;
        }
        with_next_index(&mut system);
        self.order_in_place_of(new, system)
    }

    fn wipe_disk(&mut self) -> bool {
        let Some(mut system) = self.jobs.story.last.take() else { return false };
        let new = self.new_disk();
        let disk = &mut self.jobs.disks[new];
        (disk.label, disk.mountdata, disk.has_data) = (None, None, false);
        self.jobs.facts.edited.insert(new);
        with_next_index(&mut system);
        self.jobs.story.last = Some(system.clone());
        self.order_in_place_of(new, system);
        self.end_incident(Incident::Wiped);
        true
    }

    /// The operator unmounts a disk by hand, orders another draft, and goes away.
    fn order_in_place_of(&mut self, disk: usize, system: FileSystem) -> bool {
        let path = self.jobs.disks[disk].paths[0].clone();
        (0..self.hosts.len()).for_each(|host| self.end_thing(host, &path));
        let config = Box::new(self.write_configuration(configuration(&self.scenario.config, &system)));
        self.command(self.leader, Command::Reload { config: config.clone() });
        let order = Box::new(JobOrder::Extend(SYSTEM.to_owned()));
        self.command(self.leader, Command::Jobs { order, config: Some(config) });
        self.jobs.course = Course::Lasts(self.now + 25 * SECOND);
        true
    }

    /// A target that was in production before the incident, and does not run.
    fn disk_that_is_down(&self) -> Option<usize> {
        (0..self.new_disk()).find(|disk| !self.is_served(*disk))
    }

    fn detection_time(&self) -> u64 {
        self.scenario.config.settings.detection_time.as_secs() * SECOND
    }

    /// The targets that were in production run again in the usual time.
    fn judge_outage(&mut self, since: u64) {
        match self.disk_that_is_down() {
            None if self.now > since + SECOND => self.end_incident(Incident::Outage),
            Some(disk) if self.now > since + self.detection_time() + FAILOVER => {
                self.fail(format!("s{disk} has not failed over:\n{}", self.what_is_not_well()));
            }
            _ => {}
        }
    }

    /// Why a step that comes into `window` now should have waited, or been refused.
    pub(super) fn missed_incident(&self, window: Window) -> Option<String> {
        let has_twin = self.jobs.disks[self.new_disk()].twin_on.is_some();
        match (self.incident()?, window) {
            ((Incident::NotCabled, _), _) if window == Window::Mounting || !has_twin => {
                Some("its partner does not see it".to_owned())
            }
            ((Incident::OtherDisk, Course::Lasts(_)), _) => {
                Some("another disk has served in its place".to_owned())
            }
            // The MGS would keep the mount waiting for the dead server, and the failover behind it.
            ((Incident::Outage, Course::Begun(since)), Window::Mounting)
                if self.now > since + self.detection_time() =>
            {
                self.disk_that_is_down().map(|disk| format!("s{disk} has not failed over yet"))
            }
            _ => None,
        }
    }
}
