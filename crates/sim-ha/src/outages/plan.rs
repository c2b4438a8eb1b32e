//! Generates an outage: a site of failover pairs, its hidden mistakes, planned work, and one or two incidents.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_api::ids::ResourceId;
use coordinatool_ha_model::config::Config;
use coordinatool_sim_common::rng::Rng;

use super::{HostFault, Outage, OutageStep, ProbeFault};
use crate::checker::{FIRST_CONTACT_TIME, OutcomeFacts, TIME_TO_RUN};
use crate::clock::{MILLI, SECOND};
use crate::multi_mount::protect_volumes;
use crate::scenario::{self, Faults, Scenario, Wiring, host_id};

/// By this time, the site has settled and each periodic check of the manager has run.
const FIRST_INCIDENT_AT: u64 = 100 * SECOND;

/// The faults of an incident. The common ones are listed twice.
const INCIDENT_FAULTS: [HostFault; 14] = [
    HostFault::Freeze,
    HostFault::Freeze,
    HostFault::PowerLoss,
    HostFault::PowerLossWithDevices,
    HostFault::CutOff,
    HostFault::CutOffWithDevices,
    HostFault::CutOffWithLyingDevices,
    HostFault::CutOffWithLyingDevices,
    HostFault::SuspendedVolumes,
    HostFault::SuspendedVolumes,
    HostFault::SlowReboot,
    HostFault::AgentCrash,
    HostFault::VolumeCrash,
    HostFault::VolumeCrash,
];

/// An outage that is being generated.
struct Draft {
    rng: Rng,
    config: Config,
    wiring: Vec<Wiring>,
    steps: Vec<(u64, OutageStep)>,
    /// The hosts that have a hidden mistake or planned work. Incidents prefer them and their partners.
    weak_hosts: Vec<usize>,
}

/// Generates the outage for a seed.
pub(crate) fn generate(seed: u64) -> (Scenario, Outage) {
    let mut draft = Draft::with_pairs(Rng::stream(seed, "outage"));
    let protected_volumes = protect_volumes(&mut draft.config, seed);
    for _ in 0..draft.rng.below(3) {
        draft.add_mistake();
    }
    if draft.rng.one_in(3) {
        draft.add_planned_work();
    }

    draft.steps.push((FIRST_INCIDENT_AT - MILLI, OutageStep::CheckWarnings));
    let mut last_incident_at = FIRST_INCIDENT_AT;
    if draft.wiring.len() > 2 && draft.rng.one_in(8) {
        draft.add_fabric_fault(last_incident_at);
    } else {
        draft.add_incident(last_incident_at);
    }
    if draft.rng.one_in(2) {
        last_incident_at += draft.rng.below(40 * SECOND);
        draft.add_incident(last_incident_at);
    }

    let mut fault_period = last_incident_at + TIME_TO_RUN + 20 * SECOND;
    if draft.rng.one_in(10) {
        let at = FIRST_INCIDENT_AT + draft.rng.below(40 * SECOND);
        draft.steps.push((at, OutageStep::RestartManager));
        fault_period += FIRST_CONTACT_TIME + 40 * SECOND;
    }

    // The operator stops early enough for the alerts to settle, or continues during the outage.
    let operator_leaves_at = match draft.rng.below(6) {
        0 => fault_period,
        1 => FIRST_INCIDENT_AT - 50 * SECOND,
        _ => 0,
    };
    for at in (15 * SECOND..operator_leaves_at).step_by(15 * SECOND as usize) {
        draft.steps.push((at, OutageStep::CarelessOperator));
    }

    let Draft { mut rng, config, wiring, steps, .. } = draft;
    let scenario = Scenario {
        config,
        manage: true,
        faults: Faults::none(BTreeSet::from_iter(0..wiring.len())),
        fault_period,
        stable_time: 20 * SECOND,
        net_delay: *rng.pick(&[MILLI / 2, 2 * MILLI, 100 * MILLI]).unwrap_or(&MILLI),
        sync_delay: *rng.pick(&[MILLI / 2, 5 * MILLI, 300 * MILLI]).unwrap_or(&MILLI),
        wiring,
        protected_volumes,
        volume_prefix: "/dev/",
    };
    let has_operator = operator_leaves_at > FIRST_INCIDENT_AT;
    (scenario, Outage { steps, has_operator, facts: OutcomeFacts::default() })
}

fn partner_of(host: usize) -> usize {
    host ^ 1
}

impl Draft {
    /// Generates failover pairs with correct cabling.
    fn with_pairs(mut rng: Rng) -> Self {
        let hosts = *rng.pick(&[2, 2, 4, 4, 4, 6]).unwrap_or(&2);
        let mut config = Config { settings: scenario::settings(&mut rng), ..Config::default() };
        config.settings.fence_monitor_interval = Duration::from_secs(30);
        config.settings.monitor_interval = Duration::from_secs(rng.between(5, 8));
        config.settings.blast_radius_percent = *rng.pick(&[25, 50]).unwrap_or(&25);

        let mut wiring = Vec::new();
        for number in 0..hosts {
            let generated = Wiring::generate(number, hosts, &mut rng);
            let reports_uuid = rng.one_in(2);
            let host = Wiring { wrong_plug: None, watchdog: None, reports_uuid, ..generated };
            scenario::add_host(&mut config, number, &host, &mut rng);
            wiring.push(host);
        }

        // Each call of a slow device must end within the device's timeout.
        let levels = config.hosts.values_mut().flat_map(|host| &mut Arc::make_mut(host).fencing);
        for device in levels.flat_map(|level| &mut level.devices) {
            Arc::make_mut(device).timeout = Duration::from_secs(9);
        }

        let mut draft = Self { rng, config, wiring, steps: Vec::new(), weak_hosts: Vec::new() };
        for home in 0..hosts {
            let first = draft.add_group(home, None);
            if draft.rng.one_in(2) {
                draft.add_group(home, Some(first));
            }
        }
        draft
    }

    /// Adds a group that starts after `predecessor`, and returns its root.
    fn add_group(&mut self, home: usize, predecessor: Option<ResourceId>) -> ResourceId {
        let number = self.config.groups.len();
        let members = self.rng.between(1, 2);
        let mut group = scenario::add_resources(&mut self.config, number, members, &mut self.rng);
        group.home = host_id(home);
        group.failover = vec![host_id(partner_of(home))];
        if self.wiring.len() > 2 && self.rng.one_in(8) {
            group.failover.push(host_id((home + 2) % self.wiring.len()));
        }

        for member in &group.members {
            let Some(resource) = self.config.resources.get_mut(member).map(Arc::make_mut) else { continue };
            resource.monitor_interval = None;
            resource.failures = Default::default();
            if *member == group.root {
                resource.after.extend(predecessor.clone());
            }
        }

        let root = group.root.clone();
        self.config.groups.insert(group.id.clone(), Arc::new(group));
        root
    }

    fn any_host(&mut self) -> usize {
        self.rng.below(self.wiring.len() as u64) as usize
    }

    /// Adds a problem that does no harm until a failover is needed.
    fn add_mistake(&mut self) {
        let hosts = self.wiring.len();
        let host = self.any_host();
        let other = (host + 1 + self.rng.below(hosts as u64 - 1) as usize) % hosts;
        self.weak_hosts.push(host);

        match self.rng.below(6) {
            0 => self.copy_bmc_entry(other, host),
            1 => self.wiring[host].wrong_plug = Some(other),
            2 => {
                self.wiring[host].wrong_plug = Some(other);
                self.wiring[other].wrong_plug = Some(host);
            }
            3 => self.steps.push((20 * SECOND, OutageStep::Fault(host, HostFault::FailingBmc))),
            4 => {
                let fault = if self.rng.one_in(2) { ProbeFault::UntilStop } else { ProbeFault::Always };
                self.steps.push((30 * SECOND, OutageStep::Fault(host, HostFault::FailingProbes(fault))));
            }
            _ => {
                let slow = (0..hosts).map(|host| (SECOND, OutageStep::Fault(host, HostFault::SlowDevices)));
                self.steps.extend(slow);
            }
        }
    }

    /// Gives the host `to` the BMC of the host `from` in the configuration.
    fn copy_bmc_entry(&mut self, from: usize, to: usize) {
        let Some(bmc) = self.config.hosts[&host_id(from)].fencing.first().cloned() else { return };
        let host = self.config.hosts.get_mut(&host_id(to)).map(Arc::make_mut);
        if let Some(level) = host.and_then(|host| host.fencing.first_mut()) {
            *level = bmc;
        }
    }

    /// Empties a host. In half of the cases, its agent is then stopped during a maintenance.
    fn add_planned_work(&mut self) {
        let host = self.any_host();
        self.weak_hosts.push(host);
        self.steps.push((35 * SECOND, OutageStep::Deactivate(host)));
        if self.rng.one_in(2) {
            self.steps.push((65 * SECOND, OutageStep::BeginMaintenance(host)));
            self.steps.push((70 * SECOND, OutageStep::Fault(host, HostFault::AgentCrash)));
        }
    }

    /// Suspends the volumes of one host in each pair. Frequent monitors make the fencings overlap.
    fn add_fabric_fault(&mut self, at: u64) {
        self.config.settings.monitor_interval = Duration::from_secs(2);
        for host in (0..self.wiring.len()).step_by(2) {
            self.steps.push((at, OutageStep::Fault(host, HostFault::SuspendedVolumes)));
        }
    }

    /// Adds a fault that hits one host, or several at nearly the same time.
    fn add_incident(&mut self, at: u64) {
        let fault = *self.rng.pick(&INCIDENT_FAULTS).unwrap_or(&HostFault::Freeze);
        let first = match self.rng.pick(&self.weak_hosts).copied() {
            Some(weak) if self.rng.one_in(2) => partner_of(weak),
            Some(weak) if self.rng.one_in(2) => weak,
            _ => self.any_host(),
        };

        let mut hosts = BTreeSet::from([first]);
        match self.rng.below(6) {
            0 | 1 => hosts.extend([(first + 2) % self.wiring.len()]),
            2 => hosts.extend([self.any_host(), self.any_host()]),
            _ => {}
        }

        let spread = *self.rng.pick(&[100 * MILLI, 3 * SECOND, 12 * SECOND]).unwrap_or(&SECOND);
        for host in hosts {
            self.steps.push((at + self.rng.below(spread), OutageStep::Fault(host, fault)));
        }
    }
}
