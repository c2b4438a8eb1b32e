//! Simulated fence devices: a BMC and power outlets for each host, which may misbehave.

use std::sync::Arc;

use coordinatool_alert::receiver::Parameter;
use coordinatool_ha_api::ids::{CallId, HostId};
use coordinatool_ha_core::engine::Event;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::FenceDevice;
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer};

use super::Check;
use super::checker::AnswerTruth;
use super::clock::{MILLI, SECOND};
use super::machines::Kernel;
use super::managers::ManagerInput;
use super::world::{ManagerTask, Task, World};

/// A power switch of a host: its BMC or one outlet.
#[derive(Debug, Clone)]
pub(super) struct Device {
    pub(super) on: bool,
    pub(super) behaviour: Behaviour,
}

impl Default for Device {
    fn default() -> Self {
        Self { on: true, behaviour: Behaviour::Honest }
    }
}

/// How a fence device responds to calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Behaviour {
    Honest,
    /// Takes several seconds to respond.
    Slow,
    /// Switches the power but never responds.
    ActsSilently,
    /// Neither switches nor responds.
    Hangs,
    /// Reports failure and does not switch.
    Fails,
    /// Reports success but does not switch. Its status is correct.
    ClaimsToAct,
    /// Reports success and switches later. Its status is correct.
    ActsLate,
    /// Fails status queries.
    StatusFails,
    /// Reports success without switching, and reports a false status, so it cannot provide a proof.
    Lies,
}

/// The misbehaviors that fault injection chooses from.
pub(super) const MISBEHAVIOURS: [Behaviour; 8] = [
    Behaviour::Slow,
    Behaviour::ActsSilently,
    Behaviour::Hangs,
    Behaviour::Fails,
    Behaviour::ClaimsToAct,
    Behaviour::ActsLate,
    Behaviour::StatusFails,
    Behaviour::Lies,
];

/// A scheduled change of a fence device.
#[derive(Debug, Clone, Copy)]
pub(super) enum DeviceStep {
    Switch {
        device: usize,
        on: bool,
    },
    /// The device works correctly again.
    Recover {
        device: usize,
    },
    /// An operator powers the host off manually and confirms that it is off, without waiting for the fence
    /// agent of this manager.
    OffByHand {
        manager: usize,
    },
    /// An operator confirms that the host is off without checking it.
    ConfirmedWithoutCheck,
}

/// A fence agent call in progress.
#[derive(Debug)]
pub(super) struct Call {
    /// The host for which the manager has called the device.
    host: usize,
    connection: Connection,
    action: DeviceAction,
    /// The result of the call. `None` if the result depends on the power state at the end of the call.
    answer: Option<DeviceAnswer>,
}

/// The switch that a configured fence device really is.
#[derive(Debug, Clone, Copy)]
pub(super) struct Connection {
    /// The host whose device the configuration names.
    owner: usize,
    /// 0 for the BMC, or the number of an outlet.
    pub(super) outlet: usize,
    /// The host whose power the device switches.
    pub(super) plug: usize,
}

fn number(device: &FenceDevice, name: &str) -> usize {
    match device.parameters.get(name) {
        Some(Parameter::Plain(text)) => text.parse().unwrap_or(0),
        _ => 0,
    }
}

impl World {
    pub(super) fn connection_of(&self, device: &FenceDevice) -> Connection {
        let owner = number(device, "plug");
        let outlet = number(device, "outlet").min(self.hosts[owner].devices.len() - 1);

        // Wiring error: the configured BMC address belongs to another machine.
        let plug = if outlet == 0 { self.scenario.wiring[owner].wrong_plug.unwrap_or(owner) } else { owner };
        Connection { owner, outlet, plug }
    }

    /// Starts a manager's call of a fence agent.
    pub(super) fn call_device(
        &mut self,
        manager: usize,
        call: CallId,
        for_host: &HostId,
        device: &Arc<FenceDevice>,
        action: DeviceAction,
    ) {
        self.check_device_call(manager, for_host, action);
        let host = self.number_of(for_host);
        let connection = self.connection_of(device);
        let Connection { owner, outlet, plug } = connection;
        let behaviour = self.hosts[owner].devices[outlet].behaviour;
        if !matches!(action, DeviceAction::Monitor) {
            self.log_trace(format_args!(
                "manager {manager}: {action:?} {} ({behaviour:?}, plug of h{plug})",
                device.name
            ));
        }
        if behaviour != Behaviour::Honest {
            self.report.moody_calls += 1;
        }

        let timeout = u64::try_from(device.timeout.as_nanos()).unwrap_or(u64::MAX);
        let mut time = self.rng.devices.between(30, 800) * MILLI;
        if behaviour == Behaviour::Slow || (self.rng.devices.one_in(20) && !self.jobs.has_one_fault()) {
            time = self.rng.devices.between(1, 8) * SECOND;
        }

        // An impatient operator may go to the machine while the call runs.
        let has_operator = self.scenario.faults.operator > 0 && self.scenario.config.file_systems.is_empty();
        if action == DeviceAction::Off && has_operator && !self.faults_over && self.rng.operator.one_in(4) {
            time = time.max(2 * SECOND);
            self.after(100 * MILLI, Task::Device { host, step: DeviceStep::OffByHand { manager } });
        }

        // A BMC without power does not respond.
        let dead = outlet == 0 && !self.hosts[plug].bmc_has_power();
        let switches = matches!(action, DeviceAction::Off | DeviceAction::On);
        let failed = || Some(DeviceAnswer::Failed("simulated".to_owned()));
        let silent = || Some(DeviceAnswer::TimedOut);
        let mut switch_after = switches.then_some(time / 2);
        let answer = match behaviour {
            // The faults of an outage hit the device. Unfencing reads only the metadata of a power switch's fence
            // agent (`FenceAgent::unfence`).
            _ if action == DeviceAction::Unfence && self.outage.is_some() => None,
            _ if dead => {
                switch_after = None;
                time = timeout;
                silent()
            }
            Behaviour::Honest | Behaviour::Slow => switches.then_some(DeviceAnswer::Done),
            Behaviour::ActsSilently => {
                time = timeout;
                silent()
            }
            Behaviour::Hangs => {
                (switch_after, time) = (None, timeout);
                silent()
            }
            Behaviour::Fails => {
                switch_after = None;
                failed()
            }
            Behaviour::ClaimsToAct | Behaviour::Lies => {
                switch_after = None;
                switches.then_some(DeviceAnswer::Done)
            }
            Behaviour::ActsLate => {
                switch_after = switches.then(|| self.rng.devices.between(1, 60) * SECOND);
                switches.then_some(DeviceAnswer::Done)
            }
            Behaviour::StatusFails if action == DeviceAction::Status => failed(),
            Behaviour::StatusFails => switches.then_some(DeviceAnswer::Done),
        };
        let answer = if time >= timeout { silent() } else { answer };

        if let Some(after) = switch_after {
            let step = DeviceStep::Switch { device: outlet, on: action == DeviceAction::On };
            self.after(after, Task::Device { host: plug, step });
        }
        let entry = Call { host, connection, action, answer };
        self.managers[manager].calls.insert(call, entry);
        let incarnation = self.managers[manager].incarnation;
        self.after(time.min(timeout), Task::CallEnds { manager, incarnation, call });
    }

    /// Cancels a fence agent call. The device may already have received the command, so it still switches.
    pub(super) fn cancel_call(&mut self, manager: usize, call: CallId) {
        if self.managers[manager].calls.remove(&call).is_some() {
            self.report.cancelled_calls += 1;
        }
    }

    /// Checks an accepted `confirm-off`. The operator may now power the host on, so no fence agent may still
    /// be powering it off.
    pub(super) fn check_confirmed_off(&mut self, manager: usize, host: &HostId) {
        let number = self.number_of(host);
        self.checker.confirmed_off.insert(number, self.hosts[number].boot);

        Check::ConfirmOffEndsFenceCalls.reached();
        let mut calls = self.managers[manager].calls.values();
        if calls.any(|call| call.host == number && call.action == DeviceAction::Off) {
            self.fail(
                Check::ConfirmOffEndsFenceCalls,
                format!("a fence agent can still power {host} off after confirm-off"),
            );
        }
    }

    /// Completes a fence agent call and passes the result to the manager.
    pub(super) fn call_ends(&mut self, manager: usize, incarnation: u64, call: CallId) {
        if self.managers[manager].incarnation != incarnation {
            return;
        }
        let Some(entry) = self.managers[manager].calls.remove(&call) else { return };
        let Connection { owner, outlet, plug } = entry.connection;
        let machine = &self.hosts[plug];
        let device = &machine.devices[outlet];
        let has_wrong_name = self.always_reports_off(owner, outlet);

        let answer = entry.answer.unwrap_or_else(|| match entry.action {
            DeviceAction::Status => {
                let lies = self.hosts[owner].devices[outlet].behaviour == Behaviour::Lies || has_wrong_name;
                // A BMC reports whether the machine is running. An outlet reports only its own switch.
                let on = if outlet == 0 { machine.is_on() } else { device.on };
                if on && !lies { DeviceAnswer::On } else { DeviceAnswer::Off }
            }
            DeviceAction::Identify if outlet == 0 => DeviceAnswer::Uuid(machine.uuid.clone()),
            DeviceAction::Identify | DeviceAction::Unfence => DeviceAnswer::Unsupported,
            DeviceAction::Monitor | DeviceAction::Off | DeviceAction::On => DeviceAnswer::Done,
        });

        let host = entry.host;
        let is_false_off = answer == DeviceAnswer::Off && self.hosts[host].is_on();
        let is_detectable = is_false_off && has_wrong_name && self.observe_false_off(manager, host);
        let truth = AnswerTruth { host, device: outlet, can_deceive: is_false_off && !is_detectable };
        self.observe_answer(manager, call, truth);

        let event = Event::Fenced { call, answer };
        let what = ManagerTask::Input(ManagerInput::Event(event));
        self.on_manager(manager, 0, what);
    }

    /// Returns whether the device is queried under a wrong name and therefore always reports off. This is
    /// fixed when the faults end.
    fn always_reports_off(&self, host: usize, device: usize) -> bool {
        !self.faults_over && device == 0 && self.scenario.wiring[host].unknown_name
    }

    /// Applies a scheduled change of a fence device.
    pub(super) fn device_step(&mut self, host: usize, step: DeviceStep) {
        match step {
            DeviceStep::Switch { device, on } => {
                if let Some(device) = self.hosts[host].devices.get_mut(device) {
                    device.on = on;
                }
                if on && device > 0 {
                    self.observe_outlet_on(host);
                }
                if !on && self.hosts[host].kernel != Kernel::Off {
                    self.report.powered_off += 1;
                }
                self.power_changed(host);
            }
            DeviceStep::OffByHand { manager } => {
                self.log_trace(format_args!("an operator powers h{host} off"));
                self.device_step(host, DeviceStep::Switch { device: 0, on: false });
                self.report.confirmed += 1;
                self.command(manager, Command::ConfirmOff { host: self.hosts[host].id.clone() });
            }
            DeviceStep::ConfirmedWithoutCheck => {
                self.command(self.leader, Command::ConfirmOff { host: self.hosts[host].id.clone() });
            }
            DeviceStep::Recover { device } => {
                if let Some(device) = self.hosts[host].devices.get_mut(device) {
                    device.behaviour = Behaviour::Honest;
                }
            }
        }
    }
}
