//! What is drawn for one run: a file system, its disks, what is wrong with its draft, and what the operator is up to.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_model::config::{Config, Etcd, Group};
use coordinatool_ha_model::file_system::format::label;
use coordinatool_ha_model::file_system::{FileSystem, Role, Target};
use coordinatool_ha_model::ids::GroupId;
use coordinatool_ha_model::jobs::order::JobOrder;

use super::disks::Disk;
use super::incidents::{Incident, SPARE};
use crate::ha::clock::{MILLI, SECOND};
use crate::ha::scenario::{Faults, Scenario, Wiring, add_host, host_id, resource, settings};
use crate::rng::Rng;

/// The name of the file system.
pub(super) const SYSTEM: &str = "fs";
/// The serial of an OST that is in no configuration.
pub(super) const STRANGER: &str = "another";
/// Before the serial of a disk: one of an OST that is in no configuration, and has the same NIDs.
pub(super) const NEIGHBOUR: &str = "beside ";

/// What happens in a run, beside the faults of its [`Scenario`].
#[derive(Debug, Clone, Default)]
pub(super) struct Story {
    /// What the operator orders, one after the other.
    pub(super) errands: Vec<Errand>,
    /// What must run in the end.
    pub(super) last: Option<FileSystem>,
    /// The target of a draft that must be refused, and why.
    pub(super) obstacle: Option<(String, Obstacle)>,
    /// Once in how many windows a fault is aimed at one; 0 for never.
    pub(super) aim: u64,
    /// Once in how many windows a task hangs or fails; 0 for never.
    pub(super) trouble: u64,
    /// The operator pauses, cancels, edits drafts and starts what is not ready.
    pub(super) meddles: bool,
    /// What goes wrong, if nothing else does.
    pub(super) incident: Option<Incident>,
    /// The host whose agent speaks version 2 until it is upgraded.
    pub(super) old_agent: Option<usize>,
}

/// An order, and the configuration that comes with it.
#[derive(Debug, Clone)]
pub(super) struct Errand {
    pub(super) order: JobOrder,
    pub(super) system: Option<FileSystem>,
}

/// What is wrong with a target of a draft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// Its disk holds somebody else's file system.
    ForeignData,
    /// Its disk looks blank, but its home uses it.
    HeldAtHome,
    /// Its disk looks blank, but a host that is none of its own uses it.
    HeldElsewhere,
    /// Its disk is that of a live OST, by another path.
    LiveTarget,
    /// The MGS knows its index.
    IndexInUse,
    /// Somebody else registers with its index while it is made.
    IndexTakenMeanwhile,
    /// A target on the same servers does so, during the first try of its first mount.
    IndexTakenNearby,
}

/// Draws a run.
pub(super) fn draw(seed: u64) -> (Scenario, Story, Vec<Disk>) {
    let mut rng = Rng::stream(seed, "story");
    let incident = match rng.below(48) {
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
    let mut scenario = site(hosts, is_quiet, &mut rng);
    let mut author = Author { rng, hosts, targets: Vec::new(), disks: Vec::new() };
    let is_imported = is_quiet || author.rng.one_in(3);
    let first = author.first_system(is_imported);
    let mut errands = Vec::new();
    if is_imported {
        scenario.config = configuration(&scenario.config, &first);
    } else {
        errands.push(Errand { order: JobOrder::Create(SYSTEM.to_owned()), system: Some(first.clone()) });
    }
    let mut last = first;
    if is_imported || author.rng.one_in(6) {
        author.add(Role::Ost, false);
        let extended = author.system();
        if !is_quiet && is_imported && author.rng.one_in(6) {
            // A draft that is loaded, and never ordered.
            scenario.config = configuration(&scenario.config, &extended);
        } else {
            errands
                .push(Errand { order: JobOrder::Extend(SYSTEM.to_owned()), system: Some(extended.clone()) });
            last = extended;
        }
    }
    let mut obstacle = None;
    if let Some(errand) = errands.last_mut().filter(|_| !is_quiet && author.rng.one_in(3)) {
        let kind = author.obstacle(is_imported);
        obstacle = author.targets.last().map(|target| (target.name.clone(), kind));
        errand.system = Some(author.system());
    }
    if !is_quiet && obstacle.is_none() && (errands.is_empty() || author.rng.one_in(3)) {
        errands.extend(author.maintenance(&mut last));
    }
    author.prepare(incident);
    let Author { mut rng, disks, .. } = author;
    scenario.busy = if is_quiet { 200 } else { rng.between(10, 35) + 8 * errands.len() as u64 } * SECOND;
    let story = Story {
        errands,
        last: Some(last),
        obstacle,
        aim: if is_quiet || rng.one_in(6) { 0 } else { rng.between(3, 9) },
        trouble: if incident.is_none_or(|one| one == Incident::Outage) && rng.one_in(2) {
            rng.between(6, 20)
        } else {
            0
        },
        meddles: !is_quiet && rng.one_in(2),
        incident,
        old_agent: (!is_quiet && rng.one_in(12)).then(|| rng.below(hosts as u64) as usize),
    };
    (scenario, story, disks)
}

/// Hosts without resources, and their faults. A quiet site has none.
fn site(hosts: usize, is_quiet: bool, rng: &mut Rng) -> Scenario {
    let with_etcd = !is_quiet && rng.one_in(10);
    let mut faults = Faults::draw(hosts, rng);
    (faults.hands, faults.reloads) = (false, false);
    faults.rival &= !with_etcd && !is_quiet;
    if is_quiet || rng.one_in(3) {
        (faults.every, faults.scripts) = (0, 0);
        faults.victims.clear();
        faults.manager = false;
    }
    if is_quiet || rng.one_in(2) {
        faults.operator = 0;
    }
    let mut config = Config { settings: settings(rng), ..Config::default() };
    // Heartbeats are most of what a run costs.
    let beat = Duration::from_secs(2);
    let settings = &mut config.settings;
    (settings.heartbeat_interval, settings.fresh_time) = (beat, 3 * beat);
    settings.detection_time = 4 * beat + Duration::from_secs(rng.between(1, 3));
    settings.unfinished_limit = Duration::from_secs(rng.between(5, 12));
    if with_etcd {
        settings.etcd = Some(Etcd { members: Vec::new(), certificate: None, lease: 4 * beat });
        config.source = Some(" ".into());
    }
    let mut wiring: Vec<Wiring> = (0..hosts).map(|number| Wiring::draw(number, hosts, rng)).collect();
    for (number, wiring) in wiring.iter_mut().enumerate() {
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
        busy: 0,
        patience: 6 * SECOND,
        net_delay: *rng.pick(&[MILLI / 2, 2 * MILLI, 100 * MILLI]).unwrap_or(&MILLI),
        sync_delay: *rng.pick(&[MILLI / 2, 5 * MILLI, 300 * MILLI]).unwrap_or(&MILLI),
        wiring,
    }
}

/// The hosts and settings of `site`, with a group for each target of `system`.
pub(super) fn configuration(site: &Config, system: &FileSystem) -> Config {
    let mut config = Config {
        settings: site.settings.clone(),
        hosts: site.hosts.clone(),
        source: site.source.clone(),
        file_systems: [(system.name.clone(), Arc::new(system.clone()))].into(),
        ..Config::default()
    };
    for (position, target) in system.targets.iter().enumerate() {
        let id = GroupId::from(target.name.as_str());
        // The same target is the same resource in every configuration.
        let mut mount = resource(&target.name, &target.device, &id, None, &mut Rng::stream(0, &target.name));
        let before = system.targets.iter().filter(|other| other.rank() < target.rank());
        mount.targets_before = before.map(|other| other.resource.clone()).collect();
        mount.monitor_interval = Some(Duration::from_secs(15));
        config.resources.insert(target.resource.clone(), Arc::new(mount));
        let group = Group {
            id: id.clone(),
            root: target.resource.clone(),
            members: vec![target.resource.clone()],
            home: target.hosts[0].clone(),
            failover: target.hosts[1..].to_vec(),
            auto_failback: false,
            clone_of: None,
            prefers: Vec::new(),
            position,
            rules: Default::default(),
        };
        config.groups.insert(id, Arc::new(group));
    }
    config
}

/// Makes up targets and their disks.
struct Author {
    rng: Rng,
    hosts: usize,
    targets: Vec<Target>,
    disks: Vec<Disk>,
}

impl Author {
    fn system(&self) -> FileSystem {
        let nids = (0..self.hosts).map(|host| (host_id(host), vec![format!("10.0.0.{host}@tcp")])).collect();
        FileSystem {
            name: SYSTEM.to_owned(),
            targets: self.targets.clone(),
            mgs: self.targets[0].clone(),
            nids,
        }
    }

    /// An MGS, an MDT and an OST. Those that are imported are in production.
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
                (disk.has_data, disk.is_made) = (true, true);
                if target.role != Role::Mgt {
                    let serial = disk.serial.clone();
                    self.disks[0].registered.insert(target.name.clone(), serial);
                }
            }
        }
        self.system()
    }

    /// A new target on a blank disk, for two hosts. A third one may see it.
    fn add(&mut self, role: Role, is_mgs: bool) {
        let index = self.targets.iter().filter(|target| target.role == role).count() as u16;
        let name = match role {
            Role::Mgt => format!("{SYSTEM}-MGT"),
            Role::Mdt => format!("{SYSTEM}-MDT{index:04x}"),
            Role::Ost => format!("{SYSTEM}-OST{index:04x}"),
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

    /// One more OST, which cannot be made.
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
                // With one serial twice the configuration would not be loaded.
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
                self.disks[0].registered.insert(self.targets[new].name.clone(), STRANGER.to_owned());
                Obstacle::IndexInUse
            }
            _ => {
                // Also what looks as if it were this target, made by somebody else.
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

    /// The disks that an incident needs. It is about the last target.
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

    /// A check or new addresses, while everything is stopped; or work on the power.
    fn maintenance(&mut self, system: &mut FileSystem) -> Vec<Errand> {
        let plain = |order| Errand { order, system: None };
        if self.rng.one_in(4) {
            let orders =
                [JobOrder::ShutDownSite { except: Vec::new() }, JobOrder::StartSite { except: Vec::new() }];
            return orders.map(plain).into();
        }
        let work = if self.rng.one_in(2) {
            let target = self.rng.pick(&system.targets).map(|target| target.name.clone()).unwrap_or_default();
            plain(JobOrder::Check { target, repair: self.rng.one_in(2) })
        } else {
            system.nids.values_mut().flatten().for_each(|nid| nid.push('1'));
            let order = JobOrder::Nids { file_system: SYSTEM.to_owned(), writeconf: self.rng.one_in(2) };
            Errand { order, system: Some(system.clone()) }
        };
        vec![plain(JobOrder::Stop(SYSTEM.to_owned())), work, plain(JobOrder::Start(SYSTEM.to_owned()))]
    }
}
