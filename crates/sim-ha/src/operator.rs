//! Simulated operators. They send random commands during the run and repair the cluster after the last fault.

use std::time::Duration;

use coordinatool_ha_api::ids::{GroupId, HostId, ReplyToken};
use coordinatool_ha_api::status::{AlertKind, HostState, Phase};
use coordinatool_ha_core::engine::Event;
use coordinatool_ha_model::command::{Command, PowerCommand, Request};

use super::Exemption;
use super::clock::SECOND;
use super::device_names::disk_of;
use super::devices::Behaviour;
use super::machines::{Cause, Kernel};
use super::managers::ManagerInput;
use super::world::{HostTask, ManagerTask, Task, World};

impl World {
    /// Sends an operator's command to a manager.
    pub(super) fn command(&mut self, manager: usize, command: Command) {
        self.command_for(manager, command, "simulated".to_owned());
    }

    /// Sends an operator's command with the given reason to a manager.
    pub(super) fn command_for(&mut self, manager: usize, command: Command, reason: String) {
        let token = ReplyToken(self.rng.operator.next_u64());
        self.log_trace(format_args!("operator to manager {manager}: {command:.200?}"));
        if self.managers[manager].process.is_none() {
            return;
        }
        let request = Request {
            token,
            command,
            by: "admin".to_owned(),
            reason: Some(reason),
            dry_run: self.rng.operator.one_in(20),
        };
        if !request.dry_run {
            self.observe_request(manager, token, &request.command);
        }
        let input = ManagerInput::Event(Event::Request(request));
        self.on_manager(manager, 0, ManagerTask::Input(input));
    }

    /// Sends one random command and schedules the next.
    pub(super) fn operator(&mut self) {
        if self.faults_over {
            return;
        }
        let mean = self.scenario.faults.operator;
        let next = self.rng.operator.below(2 * mean);
        self.after(next, Task::Operator);
        let manager =
            if self.managers[1].process.is_some() && self.rng.operator.one_in(3) { 1 } else { self.leader };
        if !self.jobs.are_simulated() && self.rng.operator.one_in(10) {
            return self.act_carelessly(manager);
        }

        let hosts: Vec<HostId> = self.managers[manager].config.hosts.keys().cloned().collect();
        let groups: Vec<GroupId> = self.managers[manager].config.groups.keys().cloned().collect();
        let names: Vec<String> =
            self.managers[manager].config.resources.keys().map(|id| id.to_string()).collect();
        let rng = &mut self.rng.operator;
        let (Some(host), Some(group), Some(name)) =
            (rng.pick(&hosts).cloned(), rng.pick(&groups).cloned(), rng.pick(&names).cloned())
        else {
            return;
        };
        let force = rng.one_in(3);
        let time = Duration::from_secs(rng.below(40));
        let to = if rng.one_in(2) { Some(host.clone()) } else { None };
        let command = match rng.below(20) {
            0 => Command::Unmanage { group },
            1 | 2 => Command::Manage { group },
            3 => Command::Deactivate { host, force },
            4 => Command::Activate { host },
            5 | 6 => Command::Failback { host },
            7 | 8 => Command::Move { group, to },
            9 => Command::Stop { target: name },
            10 => Command::Start { target: name },
            11 => Command::Clear { target: rng.one_in(2).then_some(name) },
            12 => {
                let target = match rng.below(3) {
                    0 => None,
                    1 => Some(host.to_string()),
                    _ => Some(group.to_string()),
                };
                Command::Maintenance { target, time }
            }
            13 => Command::Fence { host, force },
            14 => Command::Reset { host },
            15 => Command::Power { host, action: PowerCommand::On },
            16 => Command::Power {
                host,
                action: if rng.one_in(2) { PowerCommand::Off } else { PowerCommand::Status },
            },
            17 => return self.confirm_some_host(manager),
            18 => Command::Leave { host },
            _ => Command::Takeover,
        };
        self.command(manager, command);
    }

    /// Sends `confirm-off` for a host that really is off, if there is one. The operator does not power it on
    /// in the meantime.
    fn confirm_some_host(&mut self, manager: usize) {
        let off = |host: &usize| self.hosts[*host].kernel == Kernel::Off;
        let Some(host) = (0..self.hosts.len()).find(off) else { return };
        self.report.confirmed += 1;
        let id = self.hosts[host].id.clone();
        self.command(manager, Command::ConfirmOff { host: id });
    }

    /// Ends fault injection and repairs the network, the fence devices and the hosts.
    pub(super) fn end_faults(&mut self) {
        if std::mem::replace(&mut self.faults_over, true) {
            return;
        }
        self.faults_over_since = self.now;
        self.log_trace(format_args!("fault injection ends"));

        let paths: Vec<(usize, usize)> = self.blocked.iter().copied().collect();
        for (one, other) in paths {
            self.heal(one, other);
        }
        if self.scenario.faults.rival {
            self.kill_manager(1);
        }
        for host in 0..self.hosts.len() {
            self.repair_host(host);
        }

        if self.managers[self.leader].process.is_some() {
            self.on_manager(self.leader, 0, ManagerTask::Continue);
        } else {
            self.after(SECOND, Task::StartManager { manager: self.leader });
        }
    }

    /// Repairs the fence devices, the storage and the agent of a host, and stops what was started by hand.
    fn repair_host(&mut self, host: usize) {
        let boot = self.hosts[host].boot;
        self.unhang(host, boot);
        for device in 0..self.hosts[host].devices.len() {
            self.hosts[host].devices[device].behaviour = Behaviour::Honest;
            self.hosts[host].devices[device].on = true;
        }
        self.scenario.wiring[host].wrong_plug = None;

        self.hosts[host].suspended.clear();
        self.hosts[host].failing_probes.clear();
        if self.hosts[host].boot_time.take().is_some() {
            self.after(SECOND, Task::Boot { host, boot });
        }
        self.power_changed(host);

        self.hosts[host].disk_full = false;
        if let Some(incarnation) = self.hosts[host].agent.as_ref().map(|agent| agent.incarnation) {
            self.on_host(host, 0, HostTask::ContinueAgent { incarnation });
        }

        let by_hand: Vec<String> = self.hosts[host]
            .active
            .iter()
            .filter(|(_, (cause, _))| *cause == Cause::Manual)
            .map(|(volume, _)| volume.clone())
            .collect();
        for volume in by_hand {
            self.stop_volume(host, &volume);
        }
    }

    /// Responds to the manager's status and alerts as a careful operator would.
    pub(super) fn repair_cluster(&mut self) {
        for host in 0..self.hosts.len() {
            // Restart dead agents and power hosts on, as an operator on site would.
            if self.hosts[host].kernel == Kernel::Up && self.hosts[host].agent.is_none() {
                self.on_host(host, SECOND, HostTask::StartAgent);
            }
            if self.hosts[host].kernel == Kernel::Off && !self.keeps_hosts_off() {
                self.hosts[host].devices.iter_mut().for_each(|device| device.on = true);
                self.power_changed(host);
            }
        }
        let now = self.managers[self.leader].clock.now(self.now);
        let Some(process) = &self.managers[self.leader].process else {
            return self.after(SECOND, Task::StartManager { manager: self.leader });
        };
        // Give the cluster time to recover by itself before sending more commands.
        if self.now < self.faults_over_since + self.scenario.stable_time * 3 / 2
            || !self.managers[self.leader].manage
        {
            return self.take_over_if_needed();
        }
        let status = process.engine.status(now);
        let mut commands = Vec::new();
        if *process.engine.config() != self.managers[self.leader].config {
            commands.push(Command::Reload { config: Box::new(self.managers[self.leader].config.clone()) });
        }
        let flags = process.engine.state();
        if flags.maintenance_until.is_some() {
            commands.push(Command::Maintenance { target: None, time: Duration::ZERO });
        }
        for host in &status.hosts {
            let id = host.id.clone();
            if !host.active {
                commands.push(Command::Activate { host: id.clone() });
            }
            if host.maintenance_until.is_some() {
                commands.push(Command::Maintenance { target: Some(id.to_string()), time: Duration::ZERO });
            }

            // Reset the host of a distrusted fence device only if that host may be running again.
            let is_distrusted = status
                .alerts
                .iter()
                .any(|alert| alert.kind == AlertKind::FenceDeviceDistrusted && alert.object == id.as_str());
            let may_be_back =
                matches!(host.state, HostState::Connected | HostState::Suspect | HostState::Fencing);
            if host.fenced || (is_distrusted && may_be_back) {
                commands.push(Command::Reset { host: id });
            }
        }
        for group in &status.groups {
            let id = group.id.clone();
            if flags.groups.get(&id).is_some_and(|flags| flags.unmanaged) {
                commands.push(Command::Manage { group: id.clone() });
            }
            let is_stopped =
                group.stopped_by_operator || group.resources.iter().any(|r| r.stopped_by_operator);
            if is_stopped && !self.keeps_targets_stopped() {
                commands.push(Command::Start { target: id.to_string() });
                let stopped = group.resources.iter().filter(|r| r.stopped_by_operator);
                commands.extend(stopped.map(|r| Command::Start { target: r.id.to_string() }));
            }
            if group.maintenance_until.is_some() {
                commands.push(Command::Maintenance { target: Some(id.to_string()), time: Duration::ZERO });
            }
            let failures = group.resources.iter().any(|resource| !resource.failures.is_empty());
            if group.phase == Phase::Failed || (failures && group.phase != Phase::Running) {
                commands.push(Command::Clear { target: Some(id.to_string()) });
            }
        }
        // As a last resort, manually reboot each host that the manager needs to fence but cannot fence.
        let stuck: Vec<usize> = (0..self.hosts.len())
            .filter(|number| {
                let id = self.hosts[*number].id.as_str();
                status.alerts.iter().any(|a| a.object == id && a.kind == AlertKind::HostMustBeFenced)
            })
            // A host that is coming back from such a reboot needs no second one.
            .filter(|number| {
                self.hosts[*number].kernel != Kernel::Booting && self.hosts[*number].agent.is_some()
            })
            .filter(|_| self.now > self.faults_over_since + 300 * SECOND)
            .collect();
        for command in commands {
            Exemption::OperatorRepairsCluster.count();
            self.command(self.leader, command);
        }
        let frozen: Vec<GroupId> =
            status.groups.iter().filter(|g| g.phase == Phase::Frozen).map(|g| g.id.clone()).collect();
        for group in frozen {
            self.resolve_double_mount(&group);
        }
        self.stop_unconfigured();
        for host in stuck {
            Exemption::HostRebootedByHand.count();
            self.report.rebooted_by_hand += 1;
            self.reset_host(host, "an administrator reboots it");
        }
        self.take_over_if_needed();
    }

    /// Stops a group manually on all hosts but one, after it became active on several.
    fn resolve_double_mount(&mut self, group: &GroupId) {
        let config = &self.managers[self.leader].config;
        let Some(group) = config.groups.get(group) else { return };
        let volumes: Vec<String> =
            group.members.iter().filter_map(|member| disk_of(&config.resources.get(member)?.spec)).collect();
        let places: Vec<usize> = (0..self.hosts.len())
            .filter(|host| volumes.iter().any(|volume| self.hosts[*host].active.contains_key(volume)))
            .collect();
        for host in places.iter().skip(1) {
            self.log_trace(format_args!("an administrator resolves a double mount manually"));
            for volume in volumes.iter().rev() {
                self.stop_volume(*host, volume);
            }
        }
    }

    fn take_over_if_needed(&mut self) {
        let now = self.managers[self.leader].clock.now(self.now);
        let Some(process) = &self.managers[self.leader].process else { return };
        let status = process.engine.status(now);
        let refused = status.hosts.iter().any(|host| host.state == HostState::Refused);
        if status.superseded || refused || process.engine.state().went_back.is_some() {
            self.command(self.leader, Command::Takeover);
        }
    }
}
