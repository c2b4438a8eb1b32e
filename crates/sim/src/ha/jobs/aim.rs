//! Faults that are aimed at the windows of tasks, and what they hit.

use coordinatool_ha_model::file_system::format::{Format, FormatIntent, Stage};
use coordinatool_ha_model::ids::OrderId;
use coordinatool_ha_model::jobs::order::{JobOrder, Steering};

use super::story::{NEIGHBOUR, Obstacle, STRANGER};
use super::tasks::Window;
use crate::ha::clock::SECOND;
use crate::ha::devices::DeviceStep;
use crate::ha::world::{Task, World};

/// What is done to a host while a task is in a window there.
#[derive(Debug, Clone, Copy)]
pub(in crate::ha) enum Blow {
    Crash,
    PowerCut,
    Agent,
    Manager,
    /// The manager's state is lost, damaged, or an old one.
    State,
    Network,
    Hang,
    Steer(Steering),
    /// `ha start` of some target.
    Start,
    /// `ha stop` of the target that is to be checked.
    Stop,
    /// It hangs, so that it must be fenced, or loses its power: until the faults are over.
    Outage {
        is_hung: bool,
    },
}

/// Cancels are refused now and then, or come too late.
const BLOWS: [Blow; 13] = [
    Blow::Start,
    Blow::Crash,
    Blow::Crash,
    Blow::PowerCut,
    Blow::Agent,
    Blow::Agent,
    Blow::Manager,
    Blow::Manager,
    Blow::Network,
    Blow::Hang,
    Blow::Steer(Steering::Pause),
    Blow::Steer(Steering::Cancel),
    Blow::Steer(Steering::Cancel),
];

impl World {
    fn happens(&mut self, odds: u64) -> bool {
        !self.calm && odds > 0 && self.jobs.rng.one_in(odds)
    }

    /// Whether a program fails by itself now.
    pub(super) fn program_fails(&mut self) -> bool {
        let fails = !self.jobs.has_one_fault() && self.happens(self.jobs.story.trouble);
        self.jobs.report.failures += u64::from(fails);
        fails
    }

    /// How much longer a start takes: one of a target that is to be checked may outlast the order for that.
    pub(in crate::ha) fn delay_of_start(&mut self) -> u64 {
        let is_checked = self.errand().is_some_and(|errand| matches!(errand.order, JobOrder::Check { .. }));
        if is_checked && self.meddles(2) { 6 * SECOND } else { 0 }
    }

    /// For how long a task stays in a window, or before its end. `None`: until somebody helps.
    pub(super) fn time_in(&mut self, host: usize, order: OrderId, window: Option<Window>) -> Option<u64> {
        let mut time = self.task_time();
        let mut is_stuck = window == Some(Window::Registered);
        if let Some(window) = window {
            (time, is_stuck) = match self.incident_in(window, time) {
                Some(stay) => stay,
                None => (time.max(self.aim(host, window, time)), is_stuck),
            };
        }
        if window == Some(Window::Offline) && self.meddles(3) {
            // It takes long and cannot be killed, and the operator loses patience.
            (time, is_stuck) = (8 * SECOND, true);
            if self.jobs.rng.one_in(2) {
                self.after(SECOND, Task::Blow { host, blow: Blow::Steer(Steering::Cancel) });
            }
            self.after(4 * SECOND, Task::Blow { host, blow: Blow::Start });
        }
        // There are many more queries than windows.
        if self.happens(self.jobs.story.trouble * if window.is_some() { 2 } else { 10 }) {
            self.tell(format_args!("h{host}: {order} hangs"));
            self.jobs.report.hangs += u64::from(window.is_some());
            if window.is_some() && !is_stuck && self.jobs.rng.one_in(3) {
                self.task(host, order)?.is_wedged = true;
                self.hosts[host].cgroups.get_mut(&order)?.stuck = false;
                return None;
            }
            time = self.jobs.rng.between(13, 40) * SECOND;
            is_stuck |= self.jobs.rng.one_in(2);
        }
        self.hosts[host].cgroups.get_mut(&order)?.stuck = is_stuck;
        Some(time)
    }

    /// Plans a fault for a window of this length, perhaps. Returns how long the window must be for it.
    fn aim(&mut self, host: usize, window: Window, time: u64) -> u64 {
        let within = self.jobs.rng.below(time);
        if window == Window::Offline && self.meddles(1) {
            let after = self.jobs.rng.below(4 * SECOND);
            self.after(after, Task::Blow { host, blow: Blow::Start });
        }
        if window == Window::Offline && self.scenario.faults.manager && self.happens(3) {
            self.after(within, Task::Blow { host, blow: Blow::State });
        }
        // The later a window, the fewer runs come to it before the faults end.
        let odds = match window {
            Window::Offline => self.jobs.story.aim.min(2),
            Window::Formatting | Window::Wiped | Window::Labelled | Window::Formatted => {
                self.jobs.story.aim * 2
            }
            _ => self.jobs.story.aim,
        };
        if !self.happens(odds) {
            return time;
        }
        let blow = *self.jobs.rng.pick(&BLOWS).unwrap_or(&Blow::Crash);
        self.after(within, Task::Blow { host, blow });
        if matches!(blow, Blow::Crash | Blow::PowerCut) { time } else { self.jobs.rng.below(3 * SECOND) }
    }

    pub(in crate::ha) fn strike(&mut self, host: usize, blow: Blow) {
        if self.calm {
            return;
        }
        if !matches!(blow, Blow::Manager | Blow::State | Blow::Steer(_) | Blow::Start | Blow::Stop) {
            self.hosts[host].touched = self.now;
        }
        match blow {
            Blow::Crash => self.reset_host(host, "its kernel crashed"),
            Blow::PowerCut => self.power_cut(host),
            Blow::Outage { is_hung: true } => self.hang(host, None),
            Blow::Outage { is_hung: false } => {
                self.device_step(host, DeviceStep::Switch { device: 0, on: false })
            }
            Blow::Agent => self.agent_crash(host),
            Blow::Manager => self.manager_crash(self.leader),
            Blow::State => self.state_fault(self.leader),
            Blow::Network => self.network_fault(host),
            Blow::Hang => {
                let time = self.some_time();
                self.hang(host, Some(time));
            }
            Blow::Steer(steering) => self.steer(steering),
            Blow::Start => self.start_some_target(),
            Blow::Stop => self.stop_checked_target(),
        }
    }

    /// The draft's agent has once begun to format the disk on which somebody else has made a file system since.
    pub(super) fn leave_stale_intent(&mut self) {
        let Some((name, Obstacle::ForeignData)) = &self.jobs.story.obstacle else { return };
        let systems = self.jobs.story.errands.iter().filter_map(|errand| errand.system.as_ref());
        let found = systems.filter_map(|system| {
            let target = system.targets.iter().find(|target| target.name == *name)?;
            let disk = self
                .disk_at(&target.device)
                .filter(|disk| self.jobs.disks[*disk].name().as_ref() != Some(name))?;
            Some(((self.number_of(&target.hosts[0]), disk), Format::of(system, target)?))
        });
        let intents: Vec<_> =
            found.map(|(at, format)| (at, FormatIntent { format, stage: Stage::Formatting })).collect();
        self.jobs.intents.extend(intents);
    }

    /// Somebody else registers with the index of a new target: when that is formatted, or about to be mounted for the first time.
    /// After that nobody could tell whose the index is.
    pub(super) fn take_index(&mut self, host: usize, disk: usize, window: Window) {
        let Some((name, Obstacle::IndexTakenMeanwhile)) = self.jobs.story.obstacle.clone() else { return };
        let is_due = window == Window::Mounting || (window == Window::Formatted && self.jobs.rng.one_in(2));
        if is_due && self.jobs.disks[disk].name().as_ref() == Some(&name) {
            self.jobs.disks[0].registered.insert(name.clone(), STRANGER.to_owned());
            self.jobs.facts.owners.insert(name, STRANGER.to_owned());
            if window == Window::Mounting && self.jobs.rng.one_in(2) {
                self.after(0, Task::Blow { host, blow: Blow::Crash });
            }
        }
    }

    /// The same by a target on the same servers, while a first try runs: only its exit code tells whose the index is.
    pub(super) fn take_index_nearby(&mut self, disk: usize) {
        let Some((name, Obstacle::IndexTakenNearby)) = self.jobs.story.obstacle.clone() else { return };
        if self.jobs.disks[disk].name().as_ref() == Some(&name) && self.is_served(0) {
            let serial = format!("{NEIGHBOUR}{}", self.jobs.disks[disk].serial);
            self.jobs.disks[0].registered.insert(name.clone(), serial.clone());
            self.jobs.facts.owners.insert(name, serial);
        }
    }

    /// The windows that tasks are in, on one host or on all.
    fn windows(&self, on: Option<usize>) -> Vec<usize> {
        let tasks = self.tasks().filter(|(host, ..)| on.is_none_or(|on| on == *host));
        tasks.filter_map(|(.., task)| Some(task.at?.1 as usize)).collect()
    }

    /// A host goes down.
    pub(in crate::ha) fn disks_lose_host(&mut self, host: usize) {
        self.windows(Some(host)).into_iter().for_each(|window| self.jobs.report.hosts_down[window] += 1);
        for disk in &mut self.jobs.disks {
            disk.held_by.take_if(|holder| *holder == host);
        }
    }

    pub(in crate::ha) fn count_agent_death(&mut self, host: usize) {
        self.windows(Some(host)).into_iter().for_each(|window| self.jobs.report.agents_killed[window] += 1);
    }

    pub(in crate::ha) fn count_manager_death(&mut self) {
        self.windows(None).into_iter().for_each(|window| self.jobs.report.managers_killed[window] += 1);
    }

    pub(in crate::ha) fn count_kill(&mut self, host: usize, order: OrderId) {
        if let Some((_, window)) = self.task(host, order).and_then(|task| task.at) {
            self.jobs.report.tasks_killed[window as usize] += 1;
        }
    }
}
