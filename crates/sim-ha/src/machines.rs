//! Simulated hosts: power, kernel state, and the ground truth of which resources are active.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::ids::{AgentRun, HostId, OperationId};

use super::agents::AgentProcess;
use super::clock::{Clock, MILLI, SECOND};
use super::devices::Device;
use super::journals::File;
use super::links::AGENT;
use super::outages::ProbeFault;
use super::scenario::{Scenario, host_id};
use super::scripts::Cgroup;
use super::world::{HostTask, Task, World};

/// The name of a physical volume: the `target` of a resource.
pub(super) type Volume = String;

/// The reason why a volume became active.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// An operation from a manager.
    Operation(OperationId),
    /// A manual action of an administrator.
    Manual,
}

/// The state of a host's kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kernel {
    /// Powered off.
    Off,
    Booting,
    /// Running normally.
    Up,
    /// The host is unresponsive, but its resources stay active. If `stopped` is set, its clock stands still
    /// too.
    Hung {
        since: u64,
        stopped: bool,
    },
}

#[derive(Debug)]
pub(super) struct Machine {
    pub(super) id: HostId,
    pub(super) uuid: String,
    pub(super) reports_uuid: bool,
    pub(super) clock: Clock,
    pub(super) kernel: Kernel,
    /// The number of the current boot.
    pub(super) boot: u64,
    /// When the last boot during the run has ended.
    pub(super) booted_at: Option<u64>,
    /// The active volumes, each with its cause and activation time.
    pub(super) active: BTreeMap<Volume, (Cause, u64)>,
    /// Volumes that are still active although their stop reported success.
    pub(super) claimed: BTreeSet<Volume>,
    /// Active volumes that fail their monitors and cannot be stopped, like a suspended pool.
    pub(super) suspended: BTreeSet<Volume>,
    /// The volumes whose probes fail while they are inactive.
    pub(super) failing_probes: BTreeMap<Volume, ProbeFault>,
    /// The duration of the next boot, if it is unusually long.
    pub(super) boot_time: Option<u64>,
    pub(super) cgroups: BTreeMap<OperationId, Cgroup>,
    pub(super) keeps_processes: bool,
    pub(super) agent: Option<AgentProcess>,
    pub(super) agents: u64,
    /// The agent's intent file.
    pub(super) file: File,
    pub(super) disk_full: bool,
    /// Tasks that are deferred until the hung host resumes.
    pub(super) frozen: Vec<HostTask>,
    /// The BMC, followed by the outlets.
    pub(super) devices: Vec<Device>,
    /// The timeout of the hardware watchdog in nanoseconds, if the host has one.
    pub(super) watchdog: Option<u64>,
    /// The time at which the watchdog resets the host unless it is fed.
    pub(super) fires_at: Option<u64>,
    /// A watchdog check is scheduled.
    pub(super) watched: bool,
    /// The time of the last fault on this host, or 0.
    pub(super) last_fault_at: u64,
}

impl Machine {
    pub(super) fn all(scenario: &Scenario) -> Vec<Machine> {
        let wiring = scenario.wiring.iter().enumerate();
        wiring
            .map(|(number, wiring)| Machine {
                id: host_id(number),
                uuid: format!("00112233-4455-6677-8899-{number:012x}"),
                reports_uuid: wiring.reports_uuid,
                clock: Clock {
                    ppm: wiring.ppm,
                    ahead: number as u64 * 100 * SECOND,
                    lost: 0,
                    wall_offset: 0,
                },
                kernel: Kernel::Up,
                boot: 1,
                active: BTreeMap::new(),
                claimed: BTreeSet::new(),
                suspended: BTreeSet::new(),
                failing_probes: BTreeMap::new(),
                boot_time: None,
                cgroups: BTreeMap::new(),
                keeps_processes: wiring.keeps_processes,
                agent: None,
                agents: 0,
                file: File::default(),
                disk_full: false,
                frozen: Vec::new(),
                devices: (0..=wiring.outlets).map(|_| Device::default()).collect(),
                watchdog: wiring.watchdog,
                fires_at: None,
                watched: false,
                last_fault_at: 0,
                booted_at: None,
            })
            .collect()
    }

    pub(super) fn is_hung(&self) -> bool {
        matches!(self.kernel, Kernel::Hung { .. })
    }

    /// Returns whether the kernel responds on the network.
    pub(super) fn is_responsive(&self) -> bool {
        self.kernel == Kernel::Up
    }

    /// Returns whether the host is powered on.
    pub(super) fn is_on(&self) -> bool {
        self.kernel != Kernel::Off
    }

    /// Returns whether the BMC's switch is on and at least one outlet, if there are any, is on.
    fn has_power(&self) -> bool {
        let outlets = &self.devices[1..];
        self.devices[0].on && (outlets.is_empty() || outlets.iter().any(|outlet| outlet.on))
    }

    /// Returns whether the BMC itself has power.
    pub(super) fn bmc_has_power(&self) -> bool {
        let outlets = &self.devices[1..];
        outlets.is_empty() || outlets.iter().any(|outlet| outlet.on)
    }

    /// Returns whether an unfinished start may activate the volume or has already activated it.
    pub(super) fn is_starting(&self, volume: &str) -> bool {
        self.cgroups.values().any(|cgroup| cgroup.may_activate() && cgroup.volume == volume)
    }
}

impl World {
    /// Returns whether a host is still in boot number `boot`, either running or hung.
    pub(super) fn is_present(&self, host: usize, boot: u64) -> bool {
        let machine = &self.hosts[host];
        machine.boot == boot && matches!(machine.kernel, Kernel::Up | Kernel::Hung { .. })
    }

    /// Powers a host on or off after one of its switches changed.
    pub(super) fn power_changed(&mut self, host: usize) {
        let powered = self.hosts[host].has_power();
        match (self.hosts[host].kernel, powered) {
            (Kernel::Off, true) => self.power_on(host),
            (Kernel::Off, false) | (_, true) => {}
            (_, false) => {
                self.log_trace(format_args!("h{host} loses power"));
                self.hosts[host].last_fault_at = self.now;
                self.kernel_gone(host);
                self.hosts[host].kernel = Kernel::Off;
                self.observe_power_loss(host);
            }
        }
    }

    fn power_on(&mut self, host: usize) {
        self.log_trace(format_args!("h{host} boots"));
        let machine = &mut self.hosts[host];
        machine.kernel = Kernel::Booting;
        machine.boot += 1;
        let boot = machine.boot;
        let delay = machine.boot_time.unwrap_or_else(|| self.rng.hosts.between(2, 30) * SECOND);
        self.after(delay, Task::Boot { host, boot });
    }

    /// Reboots a host after a crash or reset.
    pub(super) fn reset_host(&mut self, host: usize, why: &str) {
        if self.hosts[host].kernel == Kernel::Off {
            return;
        }
        self.log_trace(format_args!("h{host} is reset: {why}"));
        self.kernel_gone(host);
        self.power_on(host);
    }

    /// Discards all volatile state of a host.
    fn kernel_gone(&mut self, host: usize) {
        self.disks_lose_host(host);
        let keys: Vec<u64> =
            self.net.links.iter().filter(|(_, link)| link.ends.host == host).map(|(key, _)| *key).collect();
        for key in keys {
            self.abandon_link(key, AGENT);
        }
        let machine = &mut self.hosts[host];
        if machine.cgroups.values().any(|cgroup| cgroup.main) {
            self.report.kernel_with_script += 1;
        }
        let machine = &mut self.hosts[host];
        machine.active.clear();
        machine.claimed.clear();
        machine.suspended.clear();
        machine.cgroups.clear();
        machine.frozen.clear();
        machine.fires_at = None;
        machine.watched = false;
        machine.agent = None;
        machine.clock.lost = 0;
        machine.disk_full = false;
        if machine.file.crash(&mut self.rng.disks) {
            self.report.agent_unsynced += 1;
        }
    }

    pub(super) fn boot(&mut self, host: usize, boot: u64) {
        let machine = &mut self.hosts[host];
        if machine.kernel != Kernel::Booting || machine.boot != boot {
            return;
        }
        machine.kernel = Kernel::Up;
        machine.booted_at = Some(self.now);
        self.log_trace(format_args!("h{host} is up"));
        let delay = self.rng.hosts.below(10 * SECOND);
        self.on_host(host, delay, HostTask::StartAgent);
        let node = super::managers::MANAGERS + host;
        self.flush(|_, to| to == node);
    }

    /// Freezes a host for `time` nanoseconds, or indefinitely. Its resources stay active.
    pub(super) fn hang(&mut self, host: usize, time: Option<u64>) {
        if self.hosts[host].kernel != Kernel::Up {
            return;
        }
        // Only a virtual machine's clock can stand still, and a host with a hardware watchdog is not virtual.
        let stopped = self.rng.faults.one_in(2) && self.hosts[host].watchdog.is_none();
        self.log_trace(format_args!("h{host} hangs for {time:?}"));
        self.hosts[host].kernel = Kernel::Hung { since: self.now, stopped };
        if let Some(time) = time {
            let boot = self.hosts[host].boot;
            self.after(time, Task::Unhang { host, boot });
        }
    }

    /// Resumes a hung host.
    pub(super) fn unhang(&mut self, host: usize, boot: u64) {
        let now = self.now;
        let machine = &mut self.hosts[host];
        let Kernel::Hung { since, stopped } = machine.kernel else { return };
        if machine.boot != boot {
            return;
        }
        machine.kernel = Kernel::Up;
        if stopped {
            machine.clock.lost += now - since;
        }
        let frozen = std::mem::take(&mut machine.frozen);
        self.log_trace(format_args!("h{host} resumes with {} deferred tasks", frozen.len()));
        for what in frozen {
            self.on_host(host, MILLI, what);
        }
        if let Some(incarnation) = self.hosts[host].agent.as_ref().map(|agent| agent.incarnation) {
            self.on_host(host, MILLI, HostTask::WakeAgent { incarnation });
        }
        let node = super::managers::MANAGERS + host;
        self.flush(|_, to| to == node);
    }

    /// Marks a volume as active on a host and checks for a double mount.
    pub(super) fn activate(&mut self, host: usize, volume: &str, cause: Cause) {
        if self.hosts[host].active.contains_key(volume) {
            return;
        }
        self.log_trace(format_args!("h{host}: {volume} is active ({cause:?})"));
        self.hosts[host].active.insert(volume.to_owned(), (cause, self.now));
        self.update_mmp_block(volume);
        self.checker.last_hosts.insert(volume.to_owned(), host);
        self.check_single_host(host, volume, cause);
    }

    /// Marks a volume as inactive on a host.
    pub(super) fn deactivate(&mut self, host: usize, volume: &str) {
        self.hosts[host].claimed.remove(volume);
        if self.hosts[host].active.remove(volume).is_some() {
            self.log_trace(format_args!("h{host}: {volume} is inactive"));
            self.release_mmp_block(host, volume);
        }
    }

    /// Generates the run id for a new agent process.
    pub(super) fn agent_run(&mut self) -> AgentRun {
        AgentRun(self.rng.hosts.next_u64())
    }

    /// Resets the host if its watchdog has expired; otherwise schedules the next check.
    pub(super) fn watchdog(&mut self, host: usize) {
        self.hosts[host].watched = false;
        match self.hosts[host].fires_at {
            Some(at) if at <= self.now && self.hosts[host].kernel != Kernel::Off => {
                self.report.watchdogs += 1;
                self.reset_host(host, "its watchdog fired");
            }
            Some(at) => {
                self.hosts[host].watched = true;
                self.on_host(host, at - self.now, HostTask::Watchdog);
            }
            None => {}
        }
    }
}
