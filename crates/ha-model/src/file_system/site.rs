//! Matches the targets that are mounted on the servers against the configuration.

use std::collections::BTreeMap;

use coordinatool_ha_api::file_system::Role;
use coordinatool_ha_api::file_system::device::{HostSurvey, MountedTarget, Survey};
use coordinatool_ha_api::file_system::status::{FileSystemStatus, TargetState, TargetStatus};
use coordinatool_ha_api::ids::HostId;

use super::format::MGS;
use super::names::{check_fsname, contains_nid, parse_target, short_name};
use crate::config::{Config, Resource};
use crate::storage;

/// A configuration together with the surveys of its servers.
#[derive(Debug, Clone, Copy)]
pub struct Site<'a> {
    /// Includes file systems that exist only as drafts.
    pub config: &'a Config,
    /// In configuration order.
    pub surveys: &'a [HostSurvey],
}

/// A target that is mounted on a host.
#[derive(Debug, Clone, Copy)]
pub struct Mount<'a> {
    pub host: &'a HostId,
    pub target: &'a MountedTarget,
    /// The target's file system, or `None` for an MGT.
    pub system: Option<&'a str>,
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

    /// Returns the target's full name. An MGT is named after `system`.
    pub fn name(&self, system: &str) -> String {
        format!("{}-{}", self.system.unwrap_or(system), short_name(self.role, self.index))
    }

    /// Returns whether the target holds an MGS.
    pub fn is_mgs(&self) -> bool {
        self.target.is_mgs || self.role == Role::Mgt
    }
}

impl<'a> Site<'a> {
    /// Returns the hosts that responded, with their surveys.
    pub fn responding_hosts(self) -> impl Iterator<Item = (&'a HostId, &'a Survey)> {
        self.surveys.iter().filter_map(|one| Some((&one.host, one.survey.as_ref()?)))
    }

    /// Returns a warning for each host that did not respond.
    pub fn unresponsive_host_warnings(self) -> Vec<String> {
        let errors = self.surveys.iter().filter_map(|one| Some((&one.host, one.error.as_ref()?)));
        errors.map(|(host, error)| format!("cannot read the devices and mounts of {host}: {error}")).collect()
    }

    /// Returns the current NIDs of a host.
    pub fn nids(self, host: &HostId) -> &'a [String] {
        self.responding_hosts().find(|(other, _)| *other == host).map_or(&[], |(_, survey)| &survey.nids)
    }

    /// Returns all mounted targets.
    pub fn mounts(self) -> impl Iterator<Item = Mount<'a>> {
        self.responding_hosts()
            .flat_map(|(host, survey)| survey.targets.iter().filter_map(|target| Mount::new(host, target)))
    }

    /// Returns the mounted targets of a file system in start order. Its MGT is included unless it is
    /// configured as part of another file system.
    pub fn mounted_targets(self, system: &str) -> Vec<Mount<'a>> {
        let mut own: Vec<_> = self.mounts().filter(|mount| mount.system == Some(system)).collect();
        if let Some(mgs) = self.mgs(system)
            && mgs.role == Role::Mgt
            && self.owner_of_mgs(&mgs).is_none_or(|owner| owner == system)
        {
            own.push(mgs);
        }
        own.sort_by_key(|mount| (!mount.is_mgs(), mount.role, mount.index));
        own
    }

    /// Finds the mounted MGS of a file system: one of its own targets, or an MGS at an address that its
    /// targets were mounted with.
    pub fn mgs(self, system: &str) -> Option<Mount<'a>> {
        let own: Vec<_> = self.mounts().filter(|mount| mount.system == Some(system)).collect();
        if let Some(mgs) = own.iter().find(|mount| mount.is_mgs()) {
            return Some(*mgs);
        }
        self.mounts().filter(Mount::is_mgs).find(|mgs| own.iter().any(|mount| self.uses_mgs(mount, mgs)))
    }

    /// Returns whether one of the MGS addresses of the target `mount` belongs to the host that runs `mgs`.
    fn uses_mgs(self, mount: &Mount<'_>, mgs: &Mount<'_>) -> bool {
        let mut addresses = mount.target.mgs_nodes.iter().flat_map(|node| node.split(','));
        addresses
            .any(|nid| contains_nid(self.nids(mgs.host), nid) || (nid == "0@lo" && mount.host == mgs.host))
    }

    /// Returns the configured file system whose targets include this MGS.
    pub fn owner_of_mgs(self, mgs: &Mount<'_>) -> Option<&'a str> {
        let resource = &self.configured_resource(mgs)?.spec.id;
        let mut systems = self.config.file_systems.values();
        systems
            .find(|system| system.targets.iter().any(|own| own.resource == *resource))
            .map(|system| &*system.name)
    }

    /// Returns the resource that mounts a target. It is matched by device, or else by mount point, because
    /// the device may have another name in the configuration.
    pub fn configured_resource(self, mount: &Mount<'_>) -> Option<&'a Resource> {
        let MountedTarget { device, mountpoint, .. } = mount.target;
        let by_device = self
            .target_resources(mount.host)
            .find(|resource| storage::device(&resource.spec) == Some(device));
        by_device.or_else(|| {
            self.target_resources(mount.host)
                .find(|resource| storage::mountpoint(&resource.spec) == Some(mountpoint))
        })
    }

    /// Returns the resources that mount a target and may run on `host`.
    fn target_resources(self, host: &HostId) -> impl Iterator<Item = &'a Resource> {
        let groups =
            self.config.groups.values().filter(move |group| group.hosts().any(|other| other == host));
        let members =
            groups.flat_map(|group| &group.members).filter_map(move |id| self.config.resources.get(id));
        members.map(|resource| &**resource).filter(|resource| storage::is_target(&resource.spec))
    }

    /// Returns the hosts on which a target may run: those of its group, or else its current host and all
    /// hosts that see its device at the same path.
    pub fn possible_hosts(self, mount: &Mount<'_>) -> Vec<HostId> {
        if let Some(group) =
            self.configured_resource(mount).and_then(|resource| self.config.groups.get(&resource.group))
        {
            return group.hosts().cloned().collect();
        }
        let others = self
            .other_hosts_with_device(mount)
            .into_iter()
            .filter(|(_, paths)| paths.contains(&&*mount.target.device));
        [mount.host].into_iter().chain(others.map(|(host, _)| host)).cloned().collect()
    }

    /// Returns the other hosts that see a target's device, each with its paths to the device.
    pub fn other_hosts_with_device(self, mount: &Mount<'_>) -> Vec<(&'a HostId, Vec<&'a str>)> {
        let mut others = Vec::new();
        let Some(serial) = &mount.target.serial else { return others };
        for (host, survey) in self.responding_hosts().filter(|(host, _)| *host != mount.host) {
            let same_device = survey.devices.iter().filter(|device| device.serial.as_ref() == Some(serial));
            let paths: Vec<&str> = same_device.map(|device| device.path.as_str()).collect();
            if !paths.is_empty() {
                others.push((host, paths));
            }
        }
        others
    }

    /// Adds mounted but unconfigured file systems and targets to the engine's list. The result is sorted by
    /// name.
    pub fn add_unconfigured_mounts(self, known: Vec<FileSystemStatus>) -> Vec<FileSystemStatus> {
        let mut all: BTreeMap<_, _> = known.into_iter().map(|system| (system.name.clone(), system)).collect();
        for name in self.mounts().filter_map(|mount| mount.system) {
            all.entry(name.to_owned()).or_insert_with(|| self.unconfigured_system(name));
        }

        for system in all.values_mut() {
            for mount in self.mounted_targets(&system.name) {
                let name = mount.name(&system.name);
                match system.targets.iter_mut().find(|target| target.name == name) {
                    // The engine does not probe the targets of a file system that is not in the active
                    // configuration.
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

    fn unconfigured_system(self, name: &str) -> FileSystemStatus {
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
        let mgs = mgs.map(|mgs| mgs.name(self.owner_of_mgs(&mgs).unwrap_or(name)));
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
            hosts: self.possible_hosts(mount),
            resource: self.configured_resource(mount).map(|resource| resource.spec.id.clone()),
            device: mount.target.device.clone(),
            serial: mount.target.serial.clone(),
            mountpoint: mount.target.mountpoint.clone(),
        }
    }
}
