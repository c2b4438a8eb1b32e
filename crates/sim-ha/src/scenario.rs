//! Generates the scenario of one run: the cluster, its settings and the fault rates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinatool_alert::receiver::Parameter;
use coordinatool_ha_api::ids::{GroupId, HostId, ResourceId};
use coordinatool_ha_model::config::{
    Config, Etcd, FailurePolicy, FenceAttempts, FenceDevice, FenceLevel, Group, Host, Resource, Settings,
    Test,
};
use coordinatool_ha_model::protocol::ResourceSpec;
use coordinatool_sim_common::rng::Rng;

use super::clock::{MILLI, SECOND};

/// The parameters of one run.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// The initial configuration.
    pub config: Config,
    /// Whether the manager manages resources or only observes them.
    pub manage: bool,
    /// The faults to inject.
    pub faults: Faults,
    /// Duration of fault injection, in nanoseconds.
    pub fault_period: u64,
    /// Minimum time after the last fault before the cluster counts as converged, in nanoseconds. Operators
    /// wait 1.5 times as long before they send repair commands.
    pub stable_time: u64,
    /// Maximum normal network delay, in nanoseconds.
    pub net_delay: u64,
    /// Maximum normal duration of a sync, in nanoseconds.
    pub sync_delay: u64,
    /// The hardware of each host, indexed by host number.
    pub wiring: Vec<Wiring>,
    /// The volumes that have multi-mount protection. If there are any, some faults make the manager wrongly
    /// conclude that a resource is inactive.
    pub protected_volumes: BTreeSet<String>,
    /// The name of each initial volume consists of this prefix and the name of the volume's resource.
    pub volume_prefix: &'static str,
}

/// The kinds and rates of faults in a run.
#[derive(Debug, Clone)]
pub struct Faults {
    /// Mean time between two faults, in nanoseconds; 0 for none.
    pub mean_interval: u64,
    /// The numbers of the hosts that faults may hit.
    pub victims: BTreeSet<usize>,
    /// Managers crash, are paused and lose their state.
    pub manager: bool,
    /// Connections are reset and the network is partitioned.
    pub network: bool,
    /// On a host that faults may hit, one in this many scripts misbehaves; 0 for never.
    pub scripts: u64,
    /// Fence devices misbehave.
    pub devices: bool,
    /// Mean time between two operator commands, in nanoseconds; 0 for none.
    pub operator: u64,
    /// Administrators start and stop resources manually.
    pub hands: bool,
    /// Whether the configuration is changed during the run.
    pub reloads: bool,
    /// A second manager is started.
    pub rival: bool,
}

/// The hardware and cabling of a host.
#[derive(Debug, Clone)]
pub struct Wiring {
    /// Number of power outlets, in addition to the BMC.
    pub outlets: usize,
    /// Whether the agent can read the system UUID.
    pub reports_uuid: bool,
    /// The host that this host's configured BMC actually controls, if it is miswired.
    pub wrong_plug: Option<usize>,
    /// The configuration has a wrong name for the BMC, and the device reports off for every unknown name.
    pub unknown_name: bool,
    /// Timeout of the hardware watchdog, in nanoseconds.
    pub watchdog: Option<u64>,
    /// Clock drift, in parts per million.
    pub ppm: i64,
    /// Processes of a started resource stay in the cgroup of the start.
    pub keeps_processes: bool,
}

/// Returns the id of the host with this number.
pub fn host_id(number: usize) -> HostId {
    HostId::from(format!("h{number}"))
}

/// Returns the number of the host with this address.
pub fn number_of(address: &str) -> usize {
    address.rsplit('.').next().and_then(|number| number.parse().ok()).unwrap_or(usize::MAX)
}

impl Scenario {
    /// Returns the etcd lease duration, if the managers share etcd.
    pub fn lease(&self) -> Option<Duration> {
        self.config.settings.etcd.as_ref().map(|etcd| etcd.lease)
    }

    /// Returns whether some group may run on any host.
    pub fn floats(&self) -> bool {
        self.config.groups.values().any(|group| group.rules.floats)
    }

    /// Generates the scenario for a seed.
    pub fn generate(seed: u64) -> Self {
        let mut rng = Rng::stream(seed, "scenario");
        let hosts = *rng.pick(&[2, 2, 2, 3, 4, 4, 6]).unwrap_or(&2) as usize;
        let mut faults = Faults::generate(hosts, &mut rng);
        let with_etcd = seed % 4 == 1;
        faults.rival &= !with_etcd;
        faults.manager |= with_etcd;
        let mut config = Config { settings: settings(&mut rng), ..Config::default() };
        let mut wiring: Vec<Wiring> =
            (0..hosts).map(|number| Wiring::generate(number, hosts, &mut rng)).collect();
        if faults.rival {
            // A manager cannot rely on the expiry of a watchdog lease if another manager can extend that
            // lease. Sites with watchdogs must therefore have only one manager.
            wiring.iter_mut().for_each(|wiring| wiring.watchdog = None);
        }
        for (number, wiring) in wiring.iter().enumerate() {
            add_host(&mut config, number, wiring, &mut rng);
        }
        for number in 0..rng.between(1, 5) as usize {
            add_group(&mut config, number, hosts, &mut rng);
        }
        let mut names = Rng::stream(seed, "names");
        // With two managers, one may not have detected a lying fence device that the other has detected.
        if faults.devices && !faults.rival && names.one_in(4) {
            wiring.iter_mut().for_each(|wiring| wiring.unknown_name = names.one_in(3));
        }
        // The host of a floating group is recorded only in the manager's state. A second manager has a
        // different state, so runs with a second manager have no floating groups.
        if !faults.rival && names.one_in(4) {
            for group in config.groups.values_mut().map(Arc::make_mut).filter(|group| !group.auto_failback) {
                let interval = Duration::from_secs(names.below(20));
                let timeout = Duration::from_secs(5);
                group.rules.test = names.one_in(2).then(|| Test {
                    checks: Vec::new(),
                    cleanup: Vec::new(),
                    interval,
                    timeout,
                });
                group.rules.floats = !names.one_in(4);
            }
        }
        super::device_names::vary(&mut config, seed);

        // `seed % 32 == 9` gives block devices to some of the runs that use etcd.
        let has_block_devices = seed % 8 == 3 || seed % 32 == 9;
        let mut protected_volumes = BTreeSet::new();
        if has_block_devices {
            protected_volumes = super::multi_mount::protect_volumes(&mut config, seed);
            faults.hands = true;
        }

        if with_etcd {
            let lease = Duration::from_secs(names.between(2, 10));
            config.settings.etcd = Some(Etcd { members: Vec::new(), certificate: None, lease });
            // Sometimes make the configuration so large that a snapshot is split into parts.
            config.source = Some(" ".repeat(if names.one_in(100) { 600_000 } else { 1 }).into());
        }
        let manage = !rng.one_in(12);
        Self {
            config,
            manage,
            faults,
            fault_period: rng.between(40, 160) * SECOND,
            stable_time: 20 * SECOND,
            net_delay: *rng.pick(&[MILLI / 2, 2 * MILLI, 100 * MILLI]).unwrap_or(&MILLI),
            sync_delay: *rng.pick(&[MILLI / 2, 5 * MILLI, 300 * MILLI]).unwrap_or(&MILLI),
            wiring,
            protected_volumes,
            volume_prefix: if has_block_devices { "/dev/" } else { "dev-" },
        }
    }
}

impl Faults {
    /// Returns a run without random faults. Other causes may still hit the `victims`.
    pub(super) fn none(victims: BTreeSet<usize>) -> Self {
        Self {
            mean_interval: 0,
            victims,
            manager: false,
            network: false,
            scripts: 0,
            devices: false,
            operator: 0,
            hands: false,
            reloads: false,
            rival: false,
        }
    }

    pub(super) fn generate(hosts: usize, rng: &mut Rng) -> Self {
        let mean_interval = if rng.one_in(12) { 0 } else { rng.between(2, 20) * SECOND };
        let all = rng.one_in(2);
        let victims: BTreeSet<usize> = match rng.below(6) {
            // Faults hit only the manager.
            0 => BTreeSet::new(),
            1 | 2 => BTreeSet::from([rng.below(hosts as u64) as usize]),
            _ => (0..hosts).filter(|_| all || rng.one_in(2)).collect(),
        };
        Self {
            mean_interval,
            manager: victims.is_empty() || rng.one_in(2),
            network: !rng.one_in(3),
            scripts: if rng.one_in(2) { rng.between(3, 40) } else { 0 },
            devices: rng.one_in(2),
            operator: if rng.one_in(2) { rng.between(3, 40) * SECOND } else { 0 },
            hands: rng.one_in(5),
            reloads: rng.one_in(3),
            rival: rng.one_in(6),
            victims,
        }
    }
}

pub(super) fn settings(rng: &mut Rng) -> Settings {
    let heartbeat = Duration::from_millis(*rng.pick(&[500, 1000, 1000, 2000]).unwrap_or(&1000));
    Settings {
        cluster: "sim".to_owned(),
        heartbeat_interval: heartbeat,
        detection_time: heartbeat * 4 + Duration::from_secs(rng.between(1, 6)),
        fresh_time: heartbeat * 2 + Duration::from_secs(rng.between(1, 3)),
        agent_grace: Duration::from_secs(rng.between(5, 30)),
        startup_fencing: rng.one_in(5),
        fence_attempts: if rng.one_in(2) {
            FenceAttempts::OnceUntilReset
        } else {
            FenceAttempts::Within { count: rng.between(1, 3) as u32, window: Duration::from_secs(600) }
        },
        power_on_after_fence: rng.one_in(3),
        fence_monitor_interval: Duration::from_secs(*rng.pick(&[0, 30, 120]).unwrap_or(&0)),
        monitor_interval: Duration::from_secs(rng.between(3, 20)),
        monitor_failures: rng.between(1, 3) as u32,
        failback_after: Duration::from_secs(*rng.pick(&[0, 10, 600]).unwrap_or(&0)),
        unfinished_limit: Duration::from_secs(rng.between(5, 40)),
        proof_age: Duration::from_secs(rng.between(2, 6)),
        ..Settings::default()
    }
}

impl Wiring {
    pub(super) fn generate(number: usize, hosts: usize, rng: &mut Rng) -> Self {
        let outlets = if rng.one_in(4) { rng.between(1, 2) as usize } else { 0 };
        let wrong = (number as u64 + 1 + rng.below(hosts as u64 - 1)) % hosts as u64;
        Self {
            outlets,
            reports_uuid: !rng.one_in(4),
            wrong_plug: rng.one_in(25).then_some(wrong as usize),
            unknown_name: false,
            watchdog: rng.one_in(6).then(|| rng.between(2, 6) * SECOND),
            ppm: rng.between(0, 800) as i64 - 400,
            keeps_processes: rng.one_in(3),
        }
    }
}

pub(super) fn add_host(config: &mut Config, number: usize, wiring: &Wiring, rng: &mut Rng) {
    let id = host_id(number);
    let timeout = Duration::from_secs(rng.between(3, 15));
    let device = |kind: &str, outlet: usize| {
        let parameters = [
            ("plug".to_owned(), Parameter::Plain(number.to_string())),
            ("outlet".to_owned(), Parameter::Plain(outlet.to_string())),
        ];
        Arc::new(FenceDevice {
            name: format!("{kind}({id}/{outlet})"),
            agent: kind.to_owned(),
            parameters: BTreeMap::from(parameters),
            timeout,
            delay: Duration::ZERO,
            attempts: 1 + u32::from(outlet == 0),
        })
    };
    let mut fencing = vec![FenceLevel { devices: vec![device("fence_bmc", 0)] }];
    if wiring.outlets > 0 {
        let devices = (1..=wiring.outlets).map(|outlet| device("fence_pdu", outlet)).collect();
        fencing.push(FenceLevel { devices });
    }
    if rng.one_in(15) {
        fencing.clear();
    }
    let host = Host {
        id: id.clone(),
        address: format!("10.0.0.{number}"),
        port: 8000,
        fencing,
        self_protection: wiring.watchdog.map(|_| Duration::from_secs(rng.between(4, 8))),
        position: number,
    };
    config.hosts.insert(id, Arc::new(host));
}

/// Generates a resource with its own device.
pub fn resource(
    name: &str,
    target: &str,
    group: &GroupId,
    parent: Option<&ResourceId>,
    rng: &mut Rng,
) -> Resource {
    let seconds = |rng: &mut Rng, low, high| Some(Duration::from_secs(rng.between(low, high)));
    let parameters = BTreeMap::from([
        ("target".to_owned(), target.to_owned()),
        ("mountpoint".to_owned(), format!("/mnt/{name}")),
    ]);
    let spec = ResourceSpec { id: name.into(), kind: "lustre/Lustre".to_owned(), parameters };
    Resource {
        identity: Resource::identify(&spec),
        spec,
        group: group.clone(),
        parent: parent.cloned(),
        children: Vec::new(),
        after: Vec::new(),
        targets_before: [].into(),
        start_timeout: seconds(rng, 4, 20),
        stop_timeout: seconds(rng, 4, 20),
        monitor_timeout: seconds(rng, 2, 10),
        monitor_interval: if rng.one_in(2) { None } else { seconds(rng, 2, 20) },
        monitor_depth: 0,
        monitor_failures: None,
        failures: FailurePolicy {
            retries: rng.below(4) as u32,
            threshold: Some(3 + rng.below(12) as u32).filter(|threshold| *threshold < 10),
            window: Duration::from_secs(600),
        },
    }
}

/// Adds a tree of resources, and returns their group. The caller chooses its hosts and adds it.
pub(super) fn add_resources(config: &mut Config, number: usize, count: u64, rng: &mut Rng) -> Group {
    let root = ResourceId::from(format!("g{number}r0"));
    let group = GroupId::from(root.as_str());
    let mut members: Vec<ResourceId> = Vec::new();
    for member in 0..count {
        let name = format!("g{number}r{member}");
        let parent = (member > 0).then(|| rng.below(member) as usize).and_then(|at| members.get(at).cloned());
        let new = resource(&name, &format!("dev-{name}"), &group, parent.as_ref(), rng);
        if let Some(parent) = parent.and_then(|parent| config.resources.get_mut(&parent)) {
            Arc::make_mut(parent).children.push(new.spec.id.clone());
        }
        members.push(new.spec.id.clone());
        config.resources.insert(new.spec.id.clone(), Arc::new(new));
    }

    Group {
        id: group,
        members: in_order(config, &root),
        root,
        home: host_id(0),
        failover: Vec::new(),
        auto_failback: false,
        clone_of: None,
        prefers: Vec::new(),
        position: number,
        rules: Default::default(),
    }
}

fn add_group(config: &mut Config, number: usize, hosts: usize, rng: &mut Rng) {
    let count = *rng.pick(&[1, 1, 2, 2, 3, 5]).unwrap_or(&1);
    let mut group = add_resources(config, number, count, rng);
    let home = rng.below(hosts as u64) as usize;
    let mut others: Vec<usize> = (0..hosts).filter(|other| *other != home).collect();
    while others.len() > 1 && rng.one_in(2) {
        let gone = rng.below(others.len() as u64) as usize;
        others.remove(gone);
    }
    group.home = host_id(home);
    group.failover = others.into_iter().map(host_id).collect();
    group.auto_failback = rng.one_in(6);
    config.groups.insert(group.id.clone(), Arc::new(group));
}

/// Returns a root resource and all its descendants, each parent before its children.
pub fn in_order(config: &Config, root: &ResourceId) -> Vec<ResourceId> {
    let mut order = vec![root.clone()];
    let mut next = 0;
    while let Some(resource) = order.get(next).and_then(|name| config.resources.get(name)) {
        order.extend(resource.children.iter().cloned());
        next += 1;
    }
    order
}
