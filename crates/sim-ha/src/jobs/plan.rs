//! Generates the plan of one run: a file system, its disks, errors in its draft, and the operator's jobs.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_api::file_system::Role;
use coordinatool_ha_api::ids::GroupId;
use coordinatool_ha_model::config::{Config, Etcd, Group, Resource};
use coordinatool_ha_model::file_system::format::label;
use coordinatool_ha_model::file_system::{FileSystem, Target};
use coordinatool_ha_model::jobs::order::JobOrder;
use coordinatool_sim_common::rng::Rng;

use super::disks::Disk;
use super::incidents::{Incident, SPARE};
use super::pool_plan::{move_to_zfs, use_datasets};
use super::pools::Pool;
use crate::clock::{MILLI, SECOND};
use crate::scenario::{Faults, Scenario, Wiring, add_host, host_id, resource, settings};

/// The name of the file system.
pub(super) const FS_NAME: &str = "fs";
/// The serial of a foreign OST that is in no configuration.
pub(super) const FOREIGN_SERIAL: &str = "another";
/// This prefix, followed by the serial of a disk, is the serial of a foreign OST that has the same NIDs as
/// that disk.
pub(super) const SAME_NIDS_PREFIX: &str = "beside ";

/// The events of a run, in addition to the faults of its [`Scenario`].
#[derive(Debug, Clone, Default)]
pub(super) struct JobPlan {
    /// The jobs that the operator submits, in order.
    pub(super) planned_jobs: Vec<PlannedJob>,
    /// The file system that must be running at the end.
    pub(super) last: Option<FileSystem>,
    /// The draft target that must be rejected, and the reason.
    pub(super) obstacle: Option<(String, Obstacle)>,
    /// The base odds (one in this number) that a targeted fault hits a phase of a task; 0 for never.
    pub(super) fault_odds: u64,
    /// The base odds (one in this number) that a task hangs or fails in one of its phases; 0 for never.
    pub(super) failure_odds: u64,
    /// The operator pauses and cancels commands, edits drafts, and starts targets prematurely.
    pub(super) interferes: bool,
    /// The only fault of the run, if it is a single-incident run.
    pub(super) incident: Option<Incident>,
    /// The host whose agent is old until it is upgraded, and the protocol version of that agent.
    pub(super) old_agent: Option<(usize, u32)>,
    /// In a run on ZFS: the index of the pool member that is affected by `obstacle` or `incident`.
    pub(super) affected_member: Option<usize>,
}

/// A job request and the file system draft that is submitted with it.
#[derive(Debug, Clone)]
pub(super) struct PlannedJob {
    pub(super) order: JobOrder,
    pub(super) system: Option<FileSystem>,
}

/// The reason why a draft target cannot be created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The disk holds a foreign file system.
    ForeignData,
    /// The disk looks blank, but the home host uses it.
    HeldAtHome,
    /// The disk looks blank, but a host that is not configured for the target uses it.
    HeldElsewhere,
    /// The disk is a live OST under a different path.
    LiveTarget,
    /// The index is already registered with the MGS.
    IndexInUse,
    /// A foreign target registers with the index while the job is running.
    IndexTakenMeanwhile,
    /// A foreign target on the same servers registers with the index during the first mount attempt.
    IndexTakenNearby,
}

/// Generates the scenario, the plan, the disks and the pools for a seed.
pub(super) fn generate(seed: u64) -> (Scenario, JobPlan, Vec<Disk>, Vec<Pool>) {
    let mut rng = Rng::stream(seed, "story");
    let incident = match rng.below(48) {
        _ if Rng::stream(seed, "watchdog reset").one_in(100) => Some(Incident::WatchdogReset),
        0..4 => Some(Incident::Outage),
        4..6 => Some(Incident::TakenMeanwhile),
        6 => Some(Incident::Redrafted),
        7 => Some(Incident::NotCabled),
        8 => Some(Incident::OtherDisk),
        9 => Some(if rng.one_in(2) { Incident::Damaged } else { Incident::Wiped }),
        _ => None,
    };
    let is_quiet = incident.is_some();
    let hosts = if rng.one_in(3) { 3 } else { 2 };
    let mut scenario = site(hosts, incident, &mut rng);
    let mut generator = TargetGenerator { rng, hosts, targets: Vec::new(), disks: Vec::new() };
    let is_imported = is_quiet || generator.rng.one_in(3);
    let first = generator.first_system(is_imported);
    let mut planned_jobs = Vec::new();
    let mut configured = None;
    if is_imported {
        configured = Some(first.clone());
    } else {
        planned_jobs
            .push(PlannedJob { order: JobOrder::Create(FS_NAME.to_owned()), system: Some(first.clone()) });
    }
    let mut last = first;
    if is_imported || generator.rng.one_in(6) {
        generator.add(Role::Ost, false);
        let extended = generator.system();
        if !is_quiet && is_imported && generator.rng.one_in(6) {
            // Load a draft without ever submitting a job for it.
            configured = Some(extended);
        } else {
            planned_jobs.push(PlannedJob {
                order: JobOrder::Extend(FS_NAME.to_owned()),
                system: Some(extended.clone()),
            });
            last = extended;
        }
    }
    let mut obstacle = None;
    if let Some(planned_job) = planned_jobs.last_mut().filter(|_| !is_quiet && generator.rng.one_in(3)) {
        let kind = generator.obstacle(is_imported);
        obstacle = generator.targets.last().map(|target| (target.name.clone(), kind));
        planned_job.system = Some(generator.system());
    }
    if !is_quiet && obstacle.is_none() && (planned_jobs.is_empty() || generator.rng.one_in(3)) {
        planned_jobs.extend(generator.maintenance(&mut last));
    }
    if incident == Some(Incident::WatchdogReset) {
        planned_jobs.extend(site_restart());
    }
    generator.prepare(incident);
    let TargetGenerator { mut rng, mut disks, targets, .. } = generator;
    scenario.fault_period =
        if is_quiet { 200 } else { rng.between(10, 35) + 8 * planned_jobs.len() as u64 } * SECOND;
    let mut plan = JobPlan {
        planned_jobs,
        last: Some(last),
        obstacle,
        fault_odds: if is_quiet || rng.one_in(6) { 0 } else { rng.between(3, 9) },
        failure_odds: if incident.is_none_or(|one| one == Incident::Outage) && rng.one_in(2) {
            rng.between(6, 20)
        } else {
            0
        },
        interferes: !is_quiet && rng.one_in(2),
        incident,
        old_agent: (!is_quiet && rng.one_in(12)).then(|| (rng.below(hosts as u64) as usize, 2)),
        affected_member: None,
    };

    let mut rng = Rng::stream(seed, "zfs");
    let pools = move_to_zfs(&mut plan, &targets, &mut disks, &mut rng);
    if plan.old_agent.is_none() && !is_quiet && rng.one_in(8) {
        plan.old_agent = Some((rng.below(hosts as u64) as usize, rng.between(3, 4) as u32));
    }

    let drafts = plan.planned_jobs.iter_mut().filter_map(|planned| planned.system.as_mut());
    for system in drafts.chain(&mut plan.last).chain(&mut configured) {
        use_datasets(system, &disks, &pools);
    }
    if let Some(system) = &configured {
        scenario.config = configuration(&scenario.config, system, &pools);
    }
    (scenario, plan, disks, pools)
}

/// Returns a site for a scripted scenario: three hosts without faults, and a file system in production. The
/// last disk is blank, and the returned draft adds an OST on it.
#[cfg(test)]
pub(super) fn site_with_draft() -> (Scenario, FileSystem, Vec<Disk>) {
    let mut rng = Rng::stream(1, "scripted");
    // A site that is generated for an incident has no random faults.
    let mut scenario = site(3, Some(Incident::Outage), &mut rng);
    let mut generator = TargetGenerator { rng, hosts: 3, targets: Vec::new(), disks: Vec::new() };
    scenario.config = configuration(&scenario.config, &generator.first_system(true), &[]);

    generator.add(Role::Ost, false);
    (scenario, generator.system(), generator.disks)
}

/// Returns the jobs that shut the site down and start it again.
fn site_restart() -> Vec<PlannedJob> {
    let orders = [JobOrder::ShutDownSite { except: Vec::new() }, JobOrder::StartSite { except: Vec::new() }];
    orders.map(|order| PlannedJob { order, system: None }).into()
}

/// Generates hosts that have no resources yet, and the faults of the run. A run with an incident has no
/// other faults.
fn site(hosts: usize, incident: Option<Incident>, rng: &mut Rng) -> Scenario {
    let is_quiet = incident.is_some();
    let with_etcd = !is_quiet && rng.one_in(10);
    let mut faults = Faults::generate(hosts, rng);
    (faults.hands, faults.reloads) = (false, false);
    faults.rival &= !with_etcd && !is_quiet;
    if is_quiet || rng.one_in(3) {
        (faults.mean_interval, faults.scripts) = (0, 0);
        faults.victims.clear();
        faults.manager = false;
    }
    if is_quiet || rng.one_in(2) {
        faults.operator = 0;
    }
    let mut config = Config { settings: settings(rng), ..Config::default() };
    // Use a long interval, because heartbeats account for most of the CPU time of a run.
    let beat = Duration::from_secs(2);
    let settings = &mut config.settings;
    (settings.heartbeat_interval, settings.fresh_time) = (beat, 3 * beat);
    settings.detection_time = 4 * beat + Duration::from_secs(rng.between(1, 3));
    settings.unfinished_limit = Duration::from_secs(rng.between(5, 12));
    if with_etcd {
        settings.etcd = Some(Etcd { members: Vec::new(), certificate: None, lease: 4 * beat });
        config.source = Some(" ".into());
    }
    let mut wiring: Vec<Wiring> = (0..hosts).map(|number| Wiring::generate(number, hosts, rng)).collect();
    for (number, wiring) in wiring.iter_mut().enumerate() {
        if incident == Some(Incident::WatchdogReset) {
            // With the long watchdog timeout, the manager declares the hung host lost while its targets are
            // still mounted.
            let timeout = if rng.one_in(2) { 2 } else { 16 };
            wiring.watchdog = Some(timeout * SECOND);
        }
        wiring.watchdog = wiring.watchdog.filter(|_| !faults.rival).map(|time| time + 2 * SECOND);
        wiring.wrong_plug = wiring.wrong_plug.filter(|_| !is_quiet);
        add_host(&mut config, number, wiring, rng);
        while is_quiet && config.hosts[&host_id(number)].fencing.is_empty() {
            add_host(&mut config, number, wiring, rng);
        }
    }
    Scenario {
        config,
        manage: true,
        faults,
        fault_period: 0,
        stable_time: 6 * SECOND,
        net_delay: *rng.pick(&[MILLI / 2, 2 * MILLI, 100 * MILLI]).unwrap_or(&MILLI),
        sync_delay: *rng.pick(&[MILLI / 2, 5 * MILLI, 300 * MILLI]).unwrap_or(&MILLI),
        wiring,
        protected_volumes: Default::default(),
        volume_prefix: "dev-",
    }
}

/// Returns a configuration with the hosts and settings of `site` and one group per disk or pool of `system`.
pub(super) fn configuration(site: &Config, system: &FileSystem, pools: &[Pool]) -> Config {
    let mut config = Config {
        settings: site.settings.clone(),
        hosts: site.hosts.clone(),
        source: site.source.clone(),
        file_systems: [(system.name.clone(), Arc::new(system.clone()))].into(),
        ..Config::default()
    };
    for (position, target) in system.targets.iter().enumerate() {
        let pool = pools.iter().map(|pool| &pool.config).find(|pool| Some(&*pool.name) == target.zpool());
        let root = pool.map_or_else(|| target.resource.clone(), |pool| pool.name.as_str().into());
        let id = GroupId::from(root.as_str());
        let group = config.groups.entry(id.clone()).or_insert_with(|| {
            Arc::new(Group {
                id: id.clone(),
                root: root.clone(),
                members: vec![root.clone()],
                home: target.hosts[0].clone(),
                failover: target.hosts[1..].to_vec(),
                auto_failback: false,
                clone_of: None,
                prefers: Vec::new(),
                position,
                rules: Default::default(),
            })
        });

        // Seed by target name, so that a target has identical settings in every configuration.
        let mut mount = resource(&target.name, &target.device, &id, None, &mut Rng::stream(0, &target.name));
        let before = system.targets.iter().filter(|other| other.rank() < target.rank());
        mount.targets_before = before.map(|other| other.resource.clone()).collect();
        mount.monitor_interval = Some(Duration::from_secs(15));

        if let Some(pool) = pool {
            Arc::make_mut(group).members.push(target.resource.clone());
            let importer = config.resources.entry(root.clone()).or_insert_with(|| pool_resource(&id).into());
            Arc::make_mut(importer).children.push(target.resource.clone());
            pool.attach_to(&mut Arc::make_mut(importer).spec);
            mount.parent = Some(root);
        }
        config.resources.insert(target.resource.clone(), Arc::new(mount));
    }
    config
}

/// Returns the resource that imports a group's pool. The pool has the same name as the group.
fn pool_resource(group: &GroupId) -> Resource {
    let name = group.as_str();
    let mut pool = resource(name, name, group, None, &mut Rng::stream(0, name));
    "heartbeat/ZFS".clone_into(&mut pool.spec.kind);
    pool.spec.parameters = [("pool".to_owned(), name.to_owned())].into();
    pool.identity = Resource::identify(&pool.spec);
    pool.monitor_interval = Some(Duration::from_secs(15));
    pool
}

/// Generates targets and their disks.
struct TargetGenerator {
    rng: Rng,
    hosts: usize,
    targets: Vec<Target>,
    disks: Vec<Disk>,
}

impl TargetGenerator {
    fn system(&self) -> FileSystem {
        let nids = (0..self.hosts).map(|host| (host_id(host), vec![format!("10.0.0.{host}@tcp")])).collect();
        FileSystem {
            name: FS_NAME.to_owned(),
            targets: self.targets.clone(),
            mgs: self.targets[0].clone(),
            nids,
            hsm: None,
        }
    }

    /// Generates an MGS, an MDT and an OST. Imported targets are already in production.
    fn first_system(&mut self, is_imported: bool) -> FileSystem {
        let is_combined = self.rng.one_in(2);
        if !is_combined {
            self.add(Role::Mgt, true);
        }
        self.add(Role::Mdt, is_combined);
        self.add(Role::Ost, false);
        if is_imported {
            for number in 0..self.targets.len() {
                let target = &mut self.targets[number];
                target.format = None;
                let disk = &mut self.disks[number];
                disk.label = Some(label(target).to_owned());
                disk.mountdata = Some(target.is_mgs.then(|| "--mgs".to_owned()).into_iter().collect());
                (disk.has_data, disk.in_service) = (true, true);
                if target.role != Role::Mgt {
                    let serial = disk.serial.clone();
                    self.disks[0].registered.insert(target.name.clone(), serial);
                }
            }
        }
        self.system()
    }

    /// Adds a target on a blank disk with two hosts. A third host may see the disk too.
    fn add(&mut self, role: Role, is_mgs: bool) {
        let index = self.targets.iter().filter(|target| target.role == role).count() as u16;
        let name = match role {
            Role::Mgt => format!("{FS_NAME}-MGT"),
            Role::Mdt => format!("{FS_NAME}-MDT{index:04x}"),
            Role::Ost => format!("{FS_NAME}-OST{index:04x}"),
        };
        let home = self.rng.below(self.hosts as u64) as usize;
        let hosts = [home, (home + 1) % self.hosts];
        let seen_by = (0..self.hosts).filter(|host| hosts.contains(host) || self.rng.one_in(2)).collect();
        let serial = format!("s{}", self.disks.len());
        let device = format!("/dev/d{}", self.disks.len());
        self.disks.push(Disk {
            serial: serial.clone(),
            paths: vec![device.clone()],
            seen_by,
            ..Disk::default()
        });
        self.targets.push(Target {
            role,
            index,
            is_mgs,
            resource: name.as_str().into(),
            hosts: hosts.map(host_id).into(),
            device,
            mountpoint: format!("/mnt/{name}"),
            mount_options: Vec::new(),
            serial: Some(serial),
            format: Some(Vec::new()),
            name,
        });
    }

    /// Adds an OST that cannot be created, and returns the reason.
    fn obstacle(&mut self, is_imported: bool) -> Obstacle {
        self.add(Role::Ost, false);
        let new = self.disks.len() - 1;
        let third = (0..self.hosts).find(|host| !self.targets[new].hosts.contains(&host_id(*host)));
        let live = self.targets.iter().position(|target| target.role == Role::Ost).filter(|_| is_imported);
        match (self.rng.below(4), third, live) {
            (0 | 1, Some(third), _) => {
                self.disks[new].seen_by.insert(third);
                self.disks[new].held_by = Some(third);
                Obstacle::HeldElsewhere
            }
            (0 | 2, _, Some(live)) => {
                let alias = self.disks.remove(new);
                self.disks[live].paths.extend(alias.paths);
                self.disks[live].seen_by.extend(alias.seen_by);
                // Move the serial instead of copying it, because a configuration with a duplicate serial
                // would not load.
                self.targets[new].serial = self.targets[live].serial.take();
                Obstacle::LiveTarget
            }
            (1 | 3, _, Some(_)) if self.rng.one_in(2) => Obstacle::IndexTakenMeanwhile,
            (1 | 3, _, Some(_)) if self.rng.one_in(2) => Obstacle::IndexTakenNearby,
            (1, _, None) => {
                self.disks[new].held_by =
                    (0..self.hosts).find(|host| host_id(*host) == self.targets[new].hosts[0]);
                Obstacle::HeldAtHome
            }
            (1 | 3, _, Some(_)) => {
                self.disks[0].registered.insert(self.targets[new].name.clone(), FOREIGN_SERIAL.to_owned());
                Obstacle::IndexInUse
            }
            _ => {
                // Include foreign file systems whose label matches this target.
                let own = &self.targets[new].name;
                let labels =
                    ["home".to_owned(), "old-OST0007".to_owned(), own.clone(), own.replace('-', ":")];
                let disk = &mut self.disks[new];
                disk.label = self.rng.pick(&labels).cloned();
                disk.mountdata = self.rng.one_in(2).then(Vec::new);
                disk.has_data = true;
                Obstacle::ForeignData
            }
        }
    }

    /// Sets up the disks for an incident, which always concerns the last target.
    fn prepare(&mut self, incident: Option<Incident>) {
        let new = self.disks.len() - 1;
        match incident {
            Some(Incident::NotCabled) => {
                let partner = (0..self.hosts).find(|host| host_id(*host) == self.targets[new].hosts[1]);
                if self.rng.one_in(2) {
                    self.disks[new].twin_on = partner;
                } else {
                    self.disks[new].seen_by.retain(|host| Some(*host) != partner);
                }
            }
            Some(Incident::OtherDisk) => self.disks.push(Disk {
                serial: SPARE.1.to_owned(),
                paths: vec![SPARE.0.to_owned()],
                seen_by: (0..self.hosts).collect(),
                ..Disk::default()
            }),
            _ => {}
        }
    }

    /// Generates maintenance jobs: a check or NID change while the file system is stopped, or a site shutdown
    /// and start.
    fn maintenance(&mut self, system: &mut FileSystem) -> Vec<PlannedJob> {
        let plain = |order| PlannedJob { order, system: None };
        if self.rng.one_in(4) {
            return site_restart();
        }
        let work = if self.rng.one_in(2) {
            let target = self.rng.pick(&system.targets).map(|target| target.name.clone()).unwrap_or_default();
            plain(JobOrder::Check { target, repair: self.rng.one_in(2) })
        } else {
            system.nids.values_mut().flatten().for_each(|nid| nid.push('1'));
            let order = JobOrder::Nids { file_system: FS_NAME.to_owned(), writeconf: self.rng.one_in(2) };
            PlannedJob { order, system: Some(system.clone()) }
        };
        vec![plain(JobOrder::Stop(FS_NAME.to_owned())), work, plain(JobOrder::Start(FS_NAME.to_owned()))]
    }
}
