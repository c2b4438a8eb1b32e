//! What the servers have mounted, held against the configuration.

use std::collections::BTreeMap;

use super::Role;
use super::device::{HostSurvey, MountedTarget, Survey};
use super::format::MGS;
use super::names::{check_fsname, is_same_nid, parse_target, short_name};
use super::status::{FileSystemStatus, TargetState, TargetStatus};
use crate::config::{Config, Resource};
use crate::ids::HostId;
use crate::storage;

/// A configuration, and what its servers say.
#[derive(Debug, Clone, Copy)]
pub struct Site<'a> {
    /// With the file systems that are only drafted.
    pub config: &'a Config,
    /// In the order of the configuration.
    pub surveys: &'a [HostSurvey],
}

/// A target where it is mounted.
#[derive(Debug, Clone, Copy)]
pub struct Mount<'a> {
    /// Where.
    pub host: &'a HostId,
    /// What.
    pub target: &'a MountedTarget,
    /// Its file system; an MGT has none.
    pub system: Option<&'a str>,
    /// What it is for.
    pub role: Role,
    /// 0 for an MGT.
    pub index: u16,
}

impl<'a> Mount<'a> {
    fn new(host: &'a HostId, target: &'a MountedTarget) -> Option<Self> {
        let (system, role, index) = match target.label.as_str() {
            MGS => (None, Role::Mgt, 0),
            label => parse_target(label)
                .filter(|(system, ..)| system.is_some_and(|name| check_fsname(name).is_ok()))?,
        };
        Some(Self { host, target, system, role, index })
    }

    /// Its name as a target of this file system.
    pub fn name(&self, system: &str) -> String {
        format!("{}-{}", self.system.unwrap_or(system), short_name(self.role, self.index))
    }

    /// Whether it holds an MGS.
    pub fn is_mgs(&self) -> bool {
        self.target.is_mgs || self.role == Role::Mgt
    }
}

impl<'a> Site<'a> {
    /// The hosts that have answered.
    pub fn answers(self) -> impl Iterator<Item = (&'a HostId, &'a Survey)> {
        self.surveys.iter().filter_map(|one| Some((&one.host, one.survey.as_ref()?)))
    }

    /// A line for each host that has not.
    pub fn silences(self) -> Vec<String> {
        let errors = self.surveys.iter().filter_map(|one| Some((&one.host, one.error.as_ref()?)));
        errors.map(|(host, error)| format!("what {host} has is not known: {error}")).collect()
    }

    /// The NIDs that a host has now.
    pub fn nids(self, host: &HostId) -> &'a [String] {
        self.answers().find(|(other, _)| *other == host).map_or(&[], |(_, survey)| &survey.nids)
    }

    /// All targets that are mounted.
    pub fn mounts(self) -> impl Iterator<Item = Mount<'a>> {
        self.answers()
            .flat_map(|(host, survey)| survey.targets.iter().filter_map(|target| Mount::new(host, target)))
    }

    /// Those of a file system in the order in which they start, with an MGT that no other one of the configuration has.
    pub fn targets(self, system: &str) -> Vec<Mount<'a>> {
        let mut own: Vec<_> = self.mounts().filter(|mount| mount.system == Some(system)).collect();
        let is_free = |mgs: &Mount<'_>| self.owner(mgs).is_none_or(|owner| owner == system);
        own.extend(self.mgs(system).filter(|mgs| mgs.role == Role::Mgt && is_free(mgs)));
        own.sort_by_key(|mount| (!mount.is_mgs(), mount.role, mount.index));
        own
    }

    /// Where the MGS of a file system is mounted: at an address that its targets were mounted with.
    pub fn mgs(self, system: &str) -> Option<Mount<'a>> {
        let own: Vec<_> = self.mounts().filter(|mount| mount.system == Some(system)).collect();
        let serves = |mgs: &Mount<'_>| {
            let nids = self.nids(mgs.host);
            own.iter().any(|mount| {
                let mut wanted = mount.target.mgs_nodes.iter().flat_map(|node| node.split(','));
                wanted.any(|nid| {
                    nids.iter().any(|own| is_same_nid(own, nid)) || (nid == "0@lo" && mount.host == mgs.host)
                })
            })
        };
        own.iter().copied().find(Mount::is_mgs).or_else(|| self.mounts().filter(Mount::is_mgs).find(serves))
    }

    /// The file system of the configuration that has this MGS among its targets.
    pub fn owner(self, mgs: &Mount<'_>) -> Option<&'a str> {
        let resource = &self.resource(mgs)?.spec.id;
        let mut systems = self.config.file_systems.values();
        systems
            .find(|system| system.targets.iter().any(|own| own.resource == *resource))
            .map(|system| &*system.name)
    }

    /// The resource that mounts a target. It may have another name for the device.
    pub fn resource(self, mount: &Mount<'_>) -> Option<&'a Resource> {
        let here = || {
            let groups =
                self.config.groups.values().filter(|group| group.hosts().any(|host| host == mount.host));
            let members =
                groups.flat_map(|group| &group.members).filter_map(|id| self.config.resources.get(id));
            members.map(|resource| &**resource).filter(|resource| storage::is_target(&resource.spec))
        };
        let MountedTarget { device, mountpoint, .. } = mount.target;
        here()
            .find(|resource| storage::device(&resource.spec) == Some(device))
            .or_else(|| here().find(|resource| storage::mountpoint(&resource.spec) == Some(mountpoint)))
    }

    /// Where a target may run: as its group says, else where it is and on those that have its device by the same path.
    pub fn hosts(self, mount: &Mount<'_>) -> Vec<HostId> {
        if let Some(group) = self.resource(mount).and_then(|resource| self.config.groups.get(&resource.group))
        {
            return group.hosts().cloned().collect();
        }
        let others =
            self.others(mount).into_iter().filter(|(_, paths)| paths.contains(&&*mount.target.device));
        [mount.host].into_iter().chain(others.map(|(host, _)| host)).cloned().collect()
    }

    /// The other hosts that see the device of a target, and what they call it.
    pub fn others(self, mount: &Mount<'_>) -> Vec<(&'a HostId, Vec<&'a str>)> {
        let serial = &mount.target.serial;
        let paths = |survey: &'a Survey| -> Vec<&str> {
            let same = survey.devices.iter().filter(|device| serial.is_some() && device.serial == *serial);
            same.map(|device| device.path.as_str()).collect()
        };
        let all = self.answers().map(|(host, survey)| (host, paths(survey)));
        all.filter(|(host, paths)| *host != mount.host && !paths.is_empty()).collect()
    }

    /// Adds to what the engine knows all that is only found mounted. By their names.
    pub fn complete(self, known: Vec<FileSystemStatus>) -> Vec<FileSystemStatus> {
        let mut all: BTreeMap<_, _> = known.into_iter().map(|system| (system.name.clone(), system)).collect();
        for name in self.mounts().filter_map(|mount| mount.system) {
            all.entry(name.to_owned()).or_insert_with(|| self.found(name));
        }
        for system in all.values_mut() {
            for mount in self.targets(&system.name) {
                let name = mount.name(&system.name);
                match system.targets.iter_mut().find(|target| target.name == name) {
                    // The engine does not look for what is not loaded.
                    Some(target) if !system.configured && target.state == TargetState::Unknown => {
                        (target.state, target.location) = (TargetState::Running, Some(mount.host.clone()));
                    }
                    Some(_) => {}
                    None => system.targets.push(self.status(&mount, name)),
                }
            }
        }
        all.into_values().collect()
    }

    fn found(self, name: &str) -> FileSystemStatus {
        let mgs = self.mgs(name);
        let own = self
            .mounts()
            .filter(|mount| mount.system == Some(name))
            .map(|mount| mount.target.mgs_nodes.join(":"));
        let nodes = own.chain(mgs.map(|mgs| self.nids(mgs.host).join(",")));
        let source = nodes
            .filter(|nodes| !nodes.is_empty() && nodes != "0@lo")
            .map(|nodes| format!("{nodes}:/{name}"))
            .next();
        let mgs = mgs.map(|mgs| mgs.name(self.owner(&mgs).unwrap_or(name)));
        FileSystemStatus {
            name: name.to_owned(),
            configured: false,
            found: true,
            source,
            mgs,
            targets: Vec::new(),
        }
    }

    fn status(self, mount: &Mount<'_>, name: String) -> TargetStatus {
        TargetStatus {
            name,
            role: mount.role,
            state: TargetState::Running,
            location: Some(mount.host.clone()),
            hosts: self.hosts(mount),
            resource: self.resource(mount).map(|resource| resource.spec.id.clone()),
            device: mount.target.device.clone(),
            serial: mount.target.serial.clone(),
            mountpoint: mount.target.mountpoint.clone(),
        }
    }
}
