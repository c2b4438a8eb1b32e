//! Fault injection for hosts, managers and the network.

use coordinatool_ha_api::ids::{Epoch, ManagerId};
use coordinatool_ha_core::agent::Event;
use coordinatool_ha_model::state::{State, log};

use super::clock::{MILLI, SECOND};
use super::devices::{DeviceStep, MISBEHAVIOURS};
use super::journals::File;
use super::machines::{Cause, Kernel};
use super::managers::{MANAGERS, Manager};
use super::world::{HostTask, Task, World};

impl World {
    /// Injects one random fault and schedules the next.
    pub(super) fn fault(&mut self) {
        if self.faults_over {
            return;
        }
        let mean_interval = self.scenario.faults.mean_interval;
        let next = self.rng.faults.below(2 * mean_interval);
        self.after(next, Task::Fault);
        if self.defeat_proofs() {
            return;
        }
        if self.scenario.faults.reloads && self.rng.faults.one_in(6) {
            return self.change_configuration();
        }
        let victims: Vec<usize> = self.scenario.faults.victims.iter().copied().collect();
        let on_manager = self.scenario.faults.manager && (victims.is_empty() || self.rng.faults.one_in(3));
        if on_manager {
            return self.manager_fault();
        }
        let Some(host) = self.rng.faults.pick(&victims).copied() else { return };
        let kind = self.rng.faults.below(18);
        self.host_fault(host, kind);

        // A rack, an enclosure or a switch serves several hosts.
        if victims.len() > 1 && !self.jobs.are_simulated() && self.rng.faults.one_in(5) {
            self.report.correlated_faults += 1;
            for other in victims {
                if other != host && !self.rng.faults.one_in(3) {
                    self.host_fault(other, kind);
                }
            }
        }
    }

    fn host_fault(&mut self, host: usize, kind: u64) {
        self.hosts[host].last_fault_at = self.now;
        match kind {
            16 | 17 => self.shut_down(host),
            0 | 1 => self.reset_host(host, "its kernel crashed"),
            2 => self.power_cut(host),
            3 | 4 => {
                let time = if self.rng.faults.one_in(4) { None } else { Some(self.fault_duration()) };
                self.report.hangs += u64::from(!self.hosts[host].active.is_empty());
                self.hang(host, time);
            }
            5 | 6 => self.agent_crash(host),
            7 => {
                let time = self.fault_duration();
                self.report.agent_stops += u64::from(!self.hosts[host].active.is_empty());
                self.stop_agent(host, time);
            }
            8 => {
                self.hosts[host].disk_full = true;
                let time = self.fault_duration();
                self.on_host(host, time, HostTask::DiskFree);
            }
            9 => self.resource_death(host),
            10 => self.set_clock(host),
            11 => self.device_fault(host),
            12 if self.scenario.faults.hands => self.intervene_manually(host),
            _ if self.scenario.faults.network => self.network_fault(host),
            _ => self.resource_death(host),
        }
    }

    /// Returns a random fault duration in nanoseconds: usually a few seconds, sometimes up to 90 seconds.
    pub(super) fn fault_duration(&mut self) -> u64 {
        let rng = &mut self.rng.faults;
        match rng.below(6) {
            0 => rng.between(30, 90) * SECOND,
            1 | 2 => rng.between(100, 3000) * MILLI,
            _ => rng.between(3, 25) * SECOND,
        }
    }

    /// Cuts one power supply of a host, and usually restores it later.
    pub(super) fn power_cut(&mut self, host: usize) {
        let device = self.rng.faults.below(self.hosts[host].devices.len() as u64) as usize;
        let after = self.fault_duration();
        self.log_trace(format_args!("h{host}: power supply {device} fails"));
        self.after(0, Task::Device { host, step: DeviceStep::Switch { device, on: false } });
        // In one of four cases the supply stays off.
        if !self.rng.faults.one_in(4) {
            self.after(after, Task::Device { host, step: DeviceStep::Switch { device, on: true } });
        }
    }

    /// Simulates `reboot`. The agent is notified of the shutdown. Some time later the host goes down, even if
    /// resources are still active.
    pub(super) fn shut_down(&mut self, host: usize) {
        if self.hosts[host].kernel != Kernel::Up || self.hosts[host].agent.is_none() {
            return;
        }
        self.log_trace(format_args!("h{host} is being shut down"));
        self.report.shutdowns += 1;
        let time = self.rng.faults.between(10, 90) * SECOND;
        let boot = self.hosts[host].boot;
        self.notify_agent(host, Event::Leave);
        self.after(time, Task::GoDown { host, boot });
    }

    pub(super) fn agent_crash(&mut self, host: usize) {
        if self.hosts[host].kernel != Kernel::Up {
            return;
        }
        self.kill_agent(host);
        let delay =
            if self.rng.faults.one_in(3) { self.fault_duration() } else { self.rng.faults.below(2 * SECOND) };
        self.on_host(host, delay, HostTask::StartAgent);
    }

    pub(super) fn resource_death(&mut self, host: usize) {
        let volumes: Vec<String> = self.hosts[host].active.keys().cloned().collect();
        let Some(volume) = self.rng.faults.pick(&volumes).cloned() else { return };
        self.report.deaths += 1;
        self.crash_volume(host, &volume);
    }

    fn set_clock(&mut self, host: usize) {
        let by = self.rng.faults.between(0, 7200) as i64 - 3600;
        self.report.clocks += 1;
        self.hosts[host].clock.wall_offset += by * SECOND as i64;
    }

    fn device_fault(&mut self, host: usize) {
        if !self.scenario.faults.devices {
            return self.resource_death(host);
        }
        let device = self.rng.faults.below(self.hosts[host].devices.len() as u64) as usize;
        let Some(behaviour) = self.rng.faults.pick(&MISBEHAVIOURS).copied() else { return };
        self.log_trace(format_args!("h{host}: fence device {device} now behaves as {behaviour:?}"));
        self.hosts[host].devices[device].behaviour = behaviour;
        let after = self.fault_duration() + 20 * SECOND;
        self.after(after, Task::Device { host, step: DeviceStep::Recover { device } });
    }

    /// Simulates an administrator who starts or stops a resource manually.
    fn intervene_manually(&mut self, host: usize) {
        if !self.hosts[host].is_responsive() {
            return;
        }
        self.report.hands += 1;
        let active: Vec<String> = self.hosts[host].active.keys().cloned().collect();
        if !active.is_empty() && self.rng.faults.one_in(2) {
            if let Some(volume) = self.rng.faults.pick(&active).cloned() {
                self.log_trace(format_args!("an administrator stops a resource manually"));
                self.crash_volume(host, &volume);
            }
            return;
        }
        let prefix = self.scenario.volume_prefix;
        let roots: Vec<String> =
            self.scenario.config.groups.keys().map(|id| format!("{prefix}{id}")).collect();
        if let Some(volume) = self.rng.faults.pick(&roots).cloned()
            && self.passes_mmp_check(host, &volume)
        {
            self.activate(host, &volume, Cause::Manual);
        }
    }

    pub(super) fn network_fault(&mut self, host: usize) {
        let node = MANAGERS + host;
        let heals = self.fault_duration();
        match self.rng.faults.below(4) {
            0 => {
                if self.reset_some_link() {
                    self.report.resets += 1;
                }
            }
            1 | 2 => {
                for manager in 0..MANAGERS {
                    self.cut_path(manager, node, true, heals);
                }
            }
            _ => {
                let inwards = self.rng.faults.one_in(2);
                let (from, to) = if inwards { (node, self.leader) } else { (self.leader, node) };
                self.cut_path(from, to, false, heals);
            }
        }
    }

    /// Blocks a network path for `time` nanoseconds.
    pub(super) fn cut_path(&mut self, from: usize, to: usize, both: bool, time: u64) {
        self.log_trace(format_args!("path {from} - {to} is cut, both ways: {both}"));
        for node in [from, to] {
            if let Some(host) = node.checked_sub(MANAGERS).and_then(|host| self.hosts.get_mut(host)) {
                host.last_fault_at = self.now;
            }
        }
        self.blocked.insert((from, to));
        if both {
            self.blocked.insert((to, from));
            self.report.partitions += 1;
        } else {
            self.report.one_way += 1;
        }
        self.after(time, Task::Heal { one: from, other: to });
    }

    fn manager_fault(&mut self) {
        let rival = self.managers[1].process.is_some();
        let mut number = usize::from(rival && self.rng.faults.one_in(3));
        if self.scenario.lease().is_some() {
            number = if self.rng.etcd.one_in(3) {
                self.rng.etcd.below(MANAGERS as u64) as usize
            } else {
                self.leader
            };
            if self.rng.etcd.one_in(2) {
                return self.etcd_fault(number);
            }
        }
        match self.rng.faults.below(10) {
            0..=2 => self.manager_crash(number),
            3 | 4 => {
                let time = self.fault_duration();
                if let Some(process) = &self.managers[number].process {
                    self.report.manager_stops += 1;
                    self.report.paused_with_effects += u64::from(process.is_waiting());
                }
                self.stop_manager(number, time);
            }
            5 => {
                // The manager is cut off from all hosts.
                let time = self.fault_duration();
                for host in 0..self.hosts.len() {
                    let later = self.rng.faults.below(5 * SECOND);
                    self.cut_path(number, MANAGERS + host, true, time + later);
                }
            }
            6 => self.state_fault(number),
            7 => {
                let by = self.rng.faults.between(0, 7200) as i64 - 3600;
                self.report.clocks += 1;
                self.managers[number].clock.wall_offset += by * SECOND as i64;
            }
            _ if self.scenario.faults.rival => self.rival(),
            _ => self.manager_crash(number),
        }
    }

    pub(super) fn manager_crash(&mut self, number: usize) {
        if self.managers[number].process.is_some() {
            self.report.manager_busy += 1;
            let copy = self.managers[number].file.clone();
            self.managers[number].copies.push(copy);
        }
        self.kill_manager(number);
        self.restart_manager(number);
    }

    fn restart_manager(&mut self, number: usize) {
        if !std::mem::replace(&mut self.managers[number].restart_scheduled, true) {
            let delay = if self.rng.faults.one_in(3) {
                self.fault_duration()
            } else {
                self.rng.faults.below(3 * SECOND)
            };
            self.after(delay, Task::StartManager { manager: number });
        }
    }

    /// Restarts a manager with a lost, damaged or outdated state file.
    pub(super) fn state_fault(&mut self, number: usize) {
        self.kill_manager(number);
        // Without etcd, do not lose the manager's state in runs with reloads or floating groups. The state
        // may then be the only record that a resource is active on a host other than the configured ones.
        let reloads =
            (self.scenario.faults.reloads || self.scenario.floats()) && self.scenario.lease().is_none();
        let kind = self.rng.faults.below(if self.scenario.lease().is_some() { 2 } else { 3 });
        let copies = &self.managers[number].copies;
        let old = self.rng.faults.pick(copies).cloned();
        match (kind, old) {
            (0, _) if !reloads => {
                self.log_trace(format_args!("manager {number}: the state is lost"));
                self.report.states_lost += 1;
                self.managers[number].file = File::default();
                // With etcd, only the local copy is lost.
                if self.scenario.lease().is_none() {
                    self.checker.forget_decisions.insert(number);
                }
            }
            (1, Some(old)) if !reloads => {
                self.log_trace(format_args!("manager {number}: an outdated state is restored"));
                self.report.states_old += 1;
                self.managers[number].file = old;
                self.checker.forget_decisions.insert(number);
            }
            (2, _) if !reloads => {
                self.log_trace(format_args!("manager {number}: the state is damaged"));
                self.report.states_damaged += 1;
                self.managers[number].file.damage(&mut self.rng.disks);
                self.checker.forget_decisions.insert(number);
            }
            _ => {}
        }
        self.restart_manager(number);
    }

    /// Starts a second manager on another node, or kills it if it is already running.
    fn rival(&mut self) {
        if self.managers[1].process.is_some() {
            return self.kill_manager(1);
        }
        // If a host with active resources was removed from the configuration, only the first manager's state
        // records that host. The second manager then needs a copy of that state, as in `state_fault`.
        let configured = &self.managers[0].config.hosts;
        let hidden =
            self.hosts.iter().any(|host| !configured.contains_key(&host.id) && !host.active.is_empty());
        let copy = self.rng.faults.one_in(2) || hidden;
        let mut other = Manager::new(&self.scenario);
        other.incarnation = self.managers[1].incarnation;
        other.config = self.managers[0].config.clone();
        if copy {
            self.report.rivals_same += 1;
            other.file = self.managers[0].file.clone();
        } else {
            self.report.rivals_other += 1;
            // The second manager may have a high epoch from leading another cluster.
            if self.rng.faults.one_in(2) {
                let manager = Some(ManagerId(self.rng.faults.next_u64()));
                let state =
                    State { manager, epoch: Epoch(self.rng.faults.between(1, 40)), ..State::default() };
                other.file = File::new(log::file(&state).unwrap_or_default());
            }
        }
        self.managers[1] = other;
        self.checker.forget_decisions.insert(1);
        self.start_manager(1);
    }
}
