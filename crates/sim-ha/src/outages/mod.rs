//! Outages: runs in which a settled site suffers faults that come together and that last.
//!
//! The random faults of the other runs end within seconds, so a manager that does nothing also recovers from
//! them. In an outage, nothing is repaired for minutes. The checker can therefore demand that targets run,
//! and that somebody is notified if they do not.

mod plan;

use std::time::Duration;

use coordinatool_ha_model::command::Command;

pub(super) use self::plan::generate;
use super::checker::OutcomeFacts;
use super::clock::SECOND;
use super::devices::{Behaviour, DeviceStep};
use super::managers::MANAGERS;
use super::world::{Task, World};

/// How often the checker looks at the site.
const WATCH_INTERVAL: u64 = 3 * SECOND;

/// Longer than any outage.
const UNTIL_THE_END: u64 = 1000 * SECOND;

/// The state of an outage.
#[derive(Debug)]
pub(super) struct Outage {
    /// The steps that are not scheduled yet, each with its time.
    steps: Vec<(u64, OutageStep)>,
    /// An operator types commands after the first fault, so the manager is not on its own.
    pub(super) has_operator: bool,
    pub(super) facts: OutcomeFacts,
}

/// A scheduled event of an outage.
#[derive(Debug, Clone, Copy)]
pub(super) enum OutageStep {
    Fault(usize, HostFault),
    Deactivate(usize),
    BeginMaintenance(usize),
    RestartManager,
    CarelessOperator,
    /// The last moment before the first fault.
    CheckWarnings,
    Watch,
}

/// A fault of one host that lasts until the end of the outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HostFault {
    /// The kernel stops, without closing its connections.
    Freeze,
    PowerLoss,
    /// The host's rack loses power, and with it the fence devices.
    PowerLossWithDevices,
    /// A switch of the management network fails.
    CutOff,
    CutOffWithDevices,
    CutOffWithLyingDevices,
    /// An enclosure fails. The active volumes fail their monitors, and cannot be stopped until a reboot.
    SuspendedVolumes,
    /// An operator reboots the host by mistake, and it takes long to boot.
    SlowReboot,
    AgentCrash,
    VolumeCrash,
    SlowDevices,
    FailingBmc,
    /// The probes of inactive volumes fail.
    FailingProbes(ProbeFault),
}

/// How long the probe of an inactive volume fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProbeFault {
    UntilStop,
    Always,
}

impl World {
    pub(super) fn begin_outage(&mut self, mut outage: Outage) {
        self.log_trace(format_args!("{:#?}", outage.steps));
        for (at, step) in std::mem::take(&mut outage.steps) {
            self.at(at, Task::Outage(step));
        }
        self.outage = Some(outage);
        self.after(WATCH_INTERVAL, Task::Outage(OutageStep::Watch));
    }

    pub(super) fn outage_step(&mut self, step: OutageStep) {
        if self.faults_over {
            return;
        }

        match step {
            OutageStep::Fault(host, fault) => self.inject_lasting_fault(host, fault),
            OutageStep::Deactivate(host) => {
                let host = self.hosts[host].id.clone();
                self.command(self.leader, Command::Deactivate { host, force: false });
            }
            OutageStep::BeginMaintenance(host) => {
                let target = Some(self.hosts[host].id.to_string());
                let time = Duration::from_nanos(UNTIL_THE_END);
                self.command(self.leader, Command::Maintenance { target, time });
            }
            OutageStep::RestartManager => {
                self.kill_manager(self.leader);
                self.after(2 * SECOND, Task::StartManager { manager: self.leader });
            }
            OutageStep::CarelessOperator => self.act_carelessly(self.leader),
            OutageStep::CheckWarnings => self.check_broken_failovers_have_alerts(),
            OutageStep::Watch => {
                self.check_availability();
                self.check_outages_are_notified();
                self.after(WATCH_INTERVAL, Task::Outage(OutageStep::Watch));
            }
        }
    }

    fn inject_lasting_fault(&mut self, host: usize, fault: HostFault) {
        self.log_trace(format_args!("h{host}: {fault:?} begins"));
        self.report.lasting_faults += 1;
        self.hosts[host].last_fault_at = self.now;

        match fault {
            HostFault::Freeze => self.hang(host, None),
            HostFault::PowerLoss => self.device_step(host, DeviceStep::Switch { device: 0, on: false }),
            HostFault::PowerLossWithDevices => {
                self.device_step(host, DeviceStep::Switch { device: 0, on: false });
                self.set_devices(host, Behaviour::Hangs);
            }
            HostFault::CutOff => self.cut_off(host),
            HostFault::CutOffWithDevices => {
                self.cut_off(host);
                self.set_devices(host, Behaviour::Hangs);
            }
            HostFault::CutOffWithLyingDevices => {
                self.cut_off(host);
                self.set_devices(host, Behaviour::Lies);
            }
            HostFault::SuspendedVolumes => {
                let machine = &mut self.hosts[host];
                machine.suspended.extend(machine.active.keys().cloned());
                self.checker.hosts[host].script_trouble = Some(self.now);
            }
            HostFault::SlowReboot => {
                self.hosts[host].boot_time = Some(400 * SECOND);
                self.shut_down(host);
            }
            HostFault::AgentCrash => self.kill_agent(host),
            HostFault::VolumeCrash => self.resource_death(host),
            HostFault::SlowDevices => self.set_devices(host, Behaviour::Slow),
            HostFault::FailingBmc => self.hosts[host].devices[0].behaviour = Behaviour::Fails,
            HostFault::FailingProbes(fault) => self.break_probes(host, fault),
        }
    }

    fn cut_off(&mut self, host: usize) {
        for manager in 0..MANAGERS {
            self.cut_path(manager, MANAGERS + host, true, UNTIL_THE_END);
        }
    }

    fn set_devices(&mut self, host: usize, behaviour: Behaviour) {
        for device in &mut self.hosts[host].devices {
            device.behaviour = behaviour;
        }
    }

    /// Makes the probes fail for each group of which `host` is a failover host.
    fn break_probes(&mut self, host: usize, fault: ProbeFault) {
        let id = &self.hosts[host].id;
        let groups = self.scenario.config.groups.values().filter(|group| group.failover.contains(id));
        let volumes: Vec<_> = groups.flat_map(|group| self.volumes_of(group)).collect();

        self.hosts[host].failing_probes.extend(volumes.into_iter().map(|volume| (volume, fault)));
        self.checker.hosts[host].script_trouble = Some(self.now);
    }
}
