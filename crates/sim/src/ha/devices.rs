//! Fence devices: a BMC and outlets for each host, honest or not.

use std::sync::Arc;

use coordinatool_ha_core::engine::Event;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::{FenceDevice, Parameter};
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer};
use coordinatool_ha_model::ids::{CallId, HostId};

use super::clock::{MILLI, SECOND};
use super::machines::Kernel;
use super::managers::ManagerInput;
use super::world::{ManagerTask, Task, World};

/// A switch of a host's power.
#[derive(Debug, Clone)]
pub(super) struct Device {
    /// The switch.
    pub(super) on: bool,
    pub(super) behaviour: Behaviour,
}

impl Default for Device {
    fn default() -> Self {
        Self { on: true, behaviour: Behaviour::Honest }
    }
}

/// How a device behaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Behaviour {
    Honest,
    /// It takes seconds.
    Slow,
    /// It does not answer, but does what it was told.
    ActsSilently,
    /// It does not answer and does nothing.
    Hangs,
    /// It says that it failed, and did nothing.
    Fails,
    /// It says that it did, and did nothing. Its status is true.
    ClaimsToAct,
    /// It says that it did, and does it later. Its status is true.
    ActsLate,
    /// Its status fails.
    StatusFails,
    /// Its status lies as well: nothing can be proven by it.
    Lies,
}

/// All ways in which a device may misbehave without harm.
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

/// What a device does in its own time.
#[derive(Debug, Clone, Copy)]
pub(super) enum DeviceStep {
    /// It switches.
    Switch { device: usize, on: bool },
    /// It behaves again.
    Recover { device: usize },
    /// An operator does not wait for this manager's fence agent, switches the host off by hand, and confirms it.
    OffByHand { manager: usize },
}

/// A call of a fence agent that has not ended.
#[derive(Debug)]
pub(super) struct Call {
    host: usize,
    device: usize,
    action: DeviceAction,
    /// The plug that it switches belongs to this host.
    plug: usize,
    /// What it will say, if that does not depend on the moment.
    answer: Option<DeviceAnswer>,
}

fn number(device: &FenceDevice, name: &str) -> usize {
    match device.parameters.get(name) {
        Some(Parameter::Plain(text)) => text.parse().unwrap_or(0),
        _ => 0,
    }
}

impl World {
    /// A manager calls a fence agent.
    pub(super) fn call_device(
        &mut self,
        manager: usize,
        call: CallId,
        for_host: &HostId,
        device: &Arc<FenceDevice>,
        action: DeviceAction,
    ) {
        self.judge_device_call(manager, for_host, action);
        let host = number(device, "plug");
        let outlet = number(device, "outlet").min(self.hosts[host].devices.len() - 1);
        // A cable in the wrong place: the BMC's address is that of another machine.
        let wrong = self.scenario.wiring[host].wrong_plug.filter(|_| outlet == 0);
        let plug = wrong.unwrap_or(host);
        let behaviour = self.hosts[host].devices[outlet].behaviour;
        if !matches!(action, DeviceAction::Monitor) {
            self.tell(format_args!(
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
        let has_operator = self.scenario.faults.operator > 0 && self.scenario.config.file_systems.is_empty();
        if action == DeviceAction::Off && has_operator && !self.calm && self.rng.operator.one_in(4) {
            time = time.max(2 * SECOND);
            self.after(100 * MILLI, Task::Device { host, step: DeviceStep::OffByHand { manager } });
        }
        // A BMC that has lost its power answers nobody.
        let dead = outlet == 0 && !self.hosts[plug].bmc_lives();
        let switches = matches!(action, DeviceAction::Off | DeviceAction::On);
        let failed = || Some(DeviceAnswer::Failed("simulated".to_owned()));
        let silent = || Some(DeviceAnswer::TimedOut);
        let mut switch_after = switches.then_some(time / 2);
        let answer = match behaviour {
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
        let entry = Call { host, device: outlet, action, plug, answer };
        self.managers[manager].calls.insert(call, entry);
        let life = self.managers[manager].life;
        self.after(time.min(timeout), Task::CallEnds { manager, life, call });
    }

    /// A manager kills a fence agent. The device may have received its command already, so it still switches.
    pub(super) fn cancel_call(&mut self, manager: usize, call: CallId) {
        if self.managers[manager].calls.remove(&call).is_some() {
            self.report.cancelled_calls += 1;
        }
    }

    /// A manager has accepted `confirm-off`: the operator may now power the host on, so no fence agent may still be running for it.
    pub(super) fn judge_confirmed_off(&mut self, manager: usize, host: &HostId) {
        let number = self.number_of(host);
        self.judge.confirmed_off.insert(number, self.hosts[number].boot);
        let mut calls = self.managers[manager].calls.values();
        if calls.any(|call| call.host == number && call.action == DeviceAction::Off) {
            self.fail(format!("a fence agent can still switch {host} off after confirm-off"));
        }
    }

    /// A call of a fence agent ends.
    pub(super) fn call_ends(&mut self, manager: usize, life: u64, call: CallId) {
        if self.managers[manager].life != life {
            return;
        }
        let Some(entry) = self.managers[manager].calls.remove(&call) else { return };
        let machine = &self.hosts[entry.plug];
        let device = &machine.devices[entry.device.min(machine.devices.len() - 1)];
        let answer = entry.answer.unwrap_or_else(|| match entry.action {
            DeviceAction::Status => {
                let lies = self.hosts[entry.host].devices[entry.device].behaviour == Behaviour::Lies
                    || self.calls_everything_off(entry.host, entry.device);
                // A BMC sees whether the machine runs, an outlet its own switch.
                let on = if entry.device == 0 { machine.is_on() } else { device.on };
                if on && !lies { DeviceAnswer::On } else { DeviceAnswer::Off }
            }
            DeviceAction::Identify if entry.device == 0 => DeviceAnswer::Uuid(machine.uuid.clone()),
            DeviceAction::Identify | DeviceAction::Unfence => DeviceAnswer::Unsupported,
            DeviceAction::Monitor | DeviceAction::Off | DeviceAction::On => DeviceAnswer::Done,
        });
        if entry.action == DeviceAction::Status
            && answer == DeviceAnswer::Off
            && self.hosts[entry.host].is_on()
            && !(self.calls_everything_off(entry.host, entry.device)
                && self.judge_false_off(manager, entry.host))
        {
            // From now on nothing can be known of it: by a lie, or by a plug that belongs to another machine.
            self.judge.deceived.insert(entry.host);
            self.tell(format_args!("the judge exempts h{}: its device said off", entry.host));
        }
        let event = Event::Fenced { call, answer };
        let what = ManagerTask::Input(ManagerInput::Event(event));
        self.on_manager(manager, 0, what);
    }

    /// Whether a device is asked by a name that it does not know. It is mended in the end.
    fn calls_everything_off(&self, host: usize, device: usize) -> bool {
        !self.calm && device == 0 && self.scenario.wiring[host].unknown_name
    }

    /// A device does something in its own time.
    pub(super) fn device_step(&mut self, host: usize, step: DeviceStep) {
        match step {
            DeviceStep::Switch { device, on } => {
                if let Some(device) = self.hosts[host].devices.get_mut(device) {
                    device.on = on;
                }
                if !on && self.hosts[host].kernel != Kernel::Off {
                    self.report.powered_off += 1;
                }
                self.power_changed(host);
            }
            DeviceStep::OffByHand { manager } => {
                self.tell(format_args!("an operator switches h{host} off"));
                self.device_step(host, DeviceStep::Switch { device: 0, on: false });
                self.report.confirmed += 1;
                self.command(manager, Command::ConfirmOff { host: self.hosts[host].id.clone() });
            }
            DeviceStep::Recover { device } => {
                if let Some(device) = self.hosts[host].devices.get_mut(device) {
                    device.behaviour = Behaviour::Honest;
                }
            }
        }
    }
}
