//! Injects faults during specific phases (windows) of job tasks, and counts the windows that they hit.

use coordinatool_ha_api::ids::OperationId;
use coordinatool_ha_model::file_system::format::{Format, FormatIntent, Stage};
use coordinatool_ha_model::jobs::order::{JobOrder, Steering};

use super::plan::{FOREIGN_SERIAL, Obstacle, SAME_NIDS_PREFIX};
use super::tasks::Window;
use crate::clock::SECOND;
use crate::devices::DeviceStep;
use crate::world::{Task, World};

/// A fault that is timed to hit a task on the host in a particular phase ([`Window`]).
#[derive(Debug, Clone, Copy)]
pub(crate) enum TargetedFault {
    Crash,
    PowerCut,
    Agent,
    Manager,
    /// The manager's state is lost, damaged or outdated.
    State,
    Network,
    Hang,
    Steer(Steering),
    /// `ctool ha start` for some target.
    Start,
    /// `ctool ha stop` for the target that is about to be checked.
    Stop,
    /// The host hangs, so that it must be fenced, or loses power. This lasts until fault injection ends.
    Outage {
        is_hung: bool,
    },
}

/// The faults to choose from. `Cancel` appears twice because it is sometimes rejected or arrives too late.
const TARGETED_FAULTS: [TargetedFault; 13] = [
    TargetedFault::Start,
    TargetedFault::Crash,
    TargetedFault::Crash,
    TargetedFault::PowerCut,
    TargetedFault::Agent,
    TargetedFault::Agent,
    TargetedFault::Manager,
    TargetedFault::Manager,
    TargetedFault::Network,
    TargetedFault::Hang,
    TargetedFault::Steer(Steering::Pause),
    TargetedFault::Steer(Steering::Cancel),
    TargetedFault::Steer(Steering::Cancel),
];

impl World {
    fn happens(&mut self, odds: u64) -> bool {
        !self.faults_over && odds > 0 && self.jobs.rng.one_in(odds)
    }

    /// Decides randomly whether a program fails spontaneously now.
    pub(super) fn program_fails(&mut self) -> bool {
        let fails = !self.jobs.has_one_fault() && self.happens(self.jobs.plan.failure_odds);
        self.jobs.report.failures += u64::from(fails);
        fails
    }

    /// Returns an extra delay for a start, so that it can still be running when a check of the target is
    /// submitted.
    pub(crate) fn delay_of_start(&mut self) -> u64 {
        let is_checked =
            self.planned_job().is_some_and(|planned_job| matches!(planned_job.order, JobOrder::Check { .. }));
        if is_checked && self.interferes(2) { 6 * SECOND } else { 0 }
    }

    /// Returns how long a task stays in the phase `window`. If `window` is `None`, returns how long the task
    /// takes to exit. Returns `None` if the task hangs until an operator intervenes.
    pub(super) fn time_in(&mut self, host: usize, order: OperationId, window: Option<Window>) -> Option<u64> {
        let mut time = self.task_time();
        let mut is_stuck = window == Some(Window::Registered);
        if let Some(window) = window {
            (time, is_stuck) = match self.incident_in(window, time) {
                Some(stay) => stay,
                None => (time.max(self.schedule_targeted_fault(host, window, time)), is_stuck),
            };
        }
        if window == Some(Window::Offline) && self.interferes(3) {
            // The task is slow and cannot be killed, and the operator intervenes before it finishes.
            (time, is_stuck) = (8 * SECOND, true);
            if self.jobs.rng.one_in(2) {
                self.after(
                    SECOND,
                    Task::TargetedFault { host, fault: TargetedFault::Steer(Steering::Cancel) },
                );
            }
            self.after(4 * SECOND, Task::TargetedFault { host, fault: TargetedFault::Start });
        }
        // `window` is `None` for a query. Queries are much more frequent than the phases of a change, so let
        // queries hang with a lower probability.
        if self.happens(self.jobs.plan.failure_odds * if window.is_some() { 2 } else { 10 }) {
            self.log_trace(format_args!("h{host}: {order} hangs"));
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

    /// Possibly schedules a fault during the phase `window` of a task. The phase would last for `time`.
    /// Returns how long the phase must last for that fault.
    fn schedule_targeted_fault(&mut self, host: usize, window: Window, time: u64) -> u64 {
        let within = self.jobs.rng.below(time);
        if window == Window::Offline && self.interferes(1) {
            let after = self.jobs.rng.below(4 * SECOND);
            self.after(after, Task::TargetedFault { host, fault: TargetedFault::Start });
        }
        if window == Window::Offline && self.scenario.faults.manager && self.happens(3) {
            self.after(within, Task::TargetedFault { host, fault: TargetedFault::State });
        }
        // Make faults more likely in the later phases, because fewer runs reach those phases before fault
        // injection ends.
        let odds = match window {
            Window::Offline => self.jobs.plan.fault_odds.min(2),
            Window::Formatting | Window::Wiped | Window::Labelled | Window::Formatted => {
                self.jobs.plan.fault_odds * 2
            }
            _ => self.jobs.plan.fault_odds,
        };
        if !self.happens(odds) {
            return time;
        }
        let fault = *self.jobs.rng.pick(&TARGETED_FAULTS).unwrap_or(&TargetedFault::Crash);
        self.after(within, Task::TargetedFault { host, fault });
        if matches!(fault, TargetedFault::Crash | TargetedFault::PowerCut) {
            time
        } else {
            self.jobs.rng.below(3 * SECOND)
        }
    }

    pub(crate) fn inject_fault(&mut self, host: usize, fault: TargetedFault) {
        if self.faults_over {
            return;
        }
        if !matches!(
            fault,
            TargetedFault::Manager
                | TargetedFault::State
                | TargetedFault::Steer(_)
                | TargetedFault::Start
                | TargetedFault::Stop
        ) {
            self.hosts[host].last_fault_at = self.now;
        }
        match fault {
            TargetedFault::Crash => self.reset_host(host, "its kernel crashed"),
            TargetedFault::PowerCut => self.power_cut(host),
            TargetedFault::Outage { is_hung: true } => self.hang(host, None),
            TargetedFault::Outage { is_hung: false } => {
                self.device_step(host, DeviceStep::Switch { device: 0, on: false })
            }
            TargetedFault::Agent => self.agent_crash(host),
            TargetedFault::Manager => self.manager_crash(self.leader),
            TargetedFault::State => self.state_fault(self.leader),
            TargetedFault::Network => self.network_fault(host),
            TargetedFault::Hang => {
                let time = self.fault_duration();
                self.hang(host, Some(time));
            }
            TargetedFault::Steer(steering) => self.steer(steering),
            TargetedFault::Start => self.start_some_target(),
            TargetedFault::Stop => self.stop_checked_target(),
        }
    }

    /// Gives the home host's agent a stale format intent for a disk that now holds a foreign file system.
    pub(super) fn leave_stale_intent(&mut self) {
        let Some((name, Obstacle::ForeignData)) = &self.jobs.plan.obstacle else { return };
        if !self.jobs.pools.is_empty() {
            return;
        }

        let systems =
            self.jobs.plan.planned_jobs.iter().filter_map(|planned_job| planned_job.system.as_ref());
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

    /// Registers a foreign target with the index of a new target, after the format or just before the first
    /// mount. If this happened any later, nobody could determine which target owns the index.
    pub(super) fn take_index(&mut self, host: usize, disk: usize, window: Window) {
        let Some((name, Obstacle::IndexTakenMeanwhile)) = self.jobs.plan.obstacle.clone() else { return };
        let is_due = window == Window::Mounting || (window == Window::Formatted && self.jobs.rng.one_in(2));
        if is_due && self.jobs.disks[disk].name().as_ref() == Some(&name) {
            self.jobs.disks[0].registered.insert(name.clone(), FOREIGN_SERIAL.to_owned());
            self.jobs.facts.owners.insert(name, FOREIGN_SERIAL.to_owned());
            if window == Window::Mounting && self.jobs.rng.one_in(2) {
                self.after(0, Task::TargetedFault { host, fault: TargetedFault::Crash });
            }
        }
    }

    /// Registers a foreign target on the same servers with the new target's index, during the first mount
    /// attempt. Only the exit code of that mount reveals the conflict.
    pub(super) fn take_index_nearby(&mut self, disk: usize) {
        let Some((name, Obstacle::IndexTakenNearby)) = self.jobs.plan.obstacle.clone() else { return };
        if self.jobs.disks[disk].name().as_ref() == Some(&name) && self.is_served(0) {
            let serial = format!("{SAME_NIDS_PREFIX}{}", self.jobs.disks[disk].serial);
            self.jobs.disks[0].registered.insert(name.clone(), serial.clone());
            self.jobs.facts.owners.insert(name, serial);
        }
    }

    /// Returns the current phase of each task, as the number of its [`Window`]. `on` selects one host, or all
    /// hosts if it is `None`.
    fn windows(&self, on: Option<usize>) -> Vec<usize> {
        let tasks = self.tasks().filter(|(host, ..)| on.is_none_or(|on| on == *host));
        tasks.filter_map(|(.., task)| Some(task.at?.1 as usize)).collect()
    }

    /// Handles a host crash: counts the task phases that the crash interrupts, and releases the disks that
    /// the host holds.
    pub(crate) fn disks_lose_host(&mut self, host: usize) {
        self.windows(Some(host)).into_iter().for_each(|window| self.jobs.report.hosts_down[window] += 1);
        self.pools_lose_host(host);
        for disk in &mut self.jobs.disks {
            disk.held_by.take_if(|holder| *holder == host);
        }
    }

    pub(crate) fn count_agent_death(&mut self, host: usize) {
        self.windows(Some(host)).into_iter().for_each(|window| self.jobs.report.agents_killed[window] += 1);
    }

    pub(crate) fn count_manager_death(&mut self) {
        self.windows(None).into_iter().for_each(|window| self.jobs.report.managers_killed[window] += 1);
    }

    pub(crate) fn count_kill(&mut self, host: usize, order: OperationId) {
        if let Some((_, window)) = self.task(host, order).and_then(|task| task.at) {
            self.jobs.report.tasks_killed[window as usize] += 1;
        }
    }
}
