//! What can only be seen when the whole configuration is there.

use std::collections::{BTreeMap, BTreeSet};

use super::fencing;
use super::model::{Config, FenceLevel, Resource};
use super::on_server;
use super::read::{At, Reader, show};
use crate::ha::ids::{HostId, Identity, ResourceId};
use crate::ha::storage;

/// Where resources and hosts are written.
pub(super) struct Places {
    pub hosts: BTreeMap<HostId, At>,
    pub resources: BTreeMap<ResourceId, At>,
    /// Resources that are written as targets of file systems.
    pub derived: BTreeSet<ResourceId>,
}

impl Places {
    /// Of the resource that is written `at`: its `parameters`, or the key that a target has for one of them.
    fn parameter(&self, id: &ResourceId, at: &At, of_target: &str) -> At {
        at.key(if self.derived.contains(id) { of_target } else { "parameters" })
    }
}

/// Parameters that name the storage behind a resource, whatever its kind.
const DEVICES: &[(&str, &str)] =
    &[("lustre/Lustre", "target"), ("heartbeat/Filesystem", "device"), ("heartbeat/Raid1", "raiddev")];
/// Parameters that name a directory that something is mounted on.
const MOUNT_POINTS: &[(&str, &str)] =
    &[("lustre/Lustre", "mountpoint"), ("heartbeat/Filesystem", "directory")];

/// Looks at everything together.
pub(super) fn check(reader: &mut Reader, config: &Config, places: &Places) {
    unfenced(reader, config, places);
    leases(reader, config, places);
    twins(reader, config, places);
    mount_points(reader, config, places);
    pools(reader, config, places);
}

fn parameter<'a>(resource: &'a Resource, known: &[(&str, &str)]) -> Option<&'a str> {
    let (_, name) = known.iter().find(|(kind, _)| *kind == resource.spec.kind)?;
    on_server::parameter(resource, name)
}

/// Hosts whose groups could move if only the host could be proven off.
fn unfenced(reader: &mut Reader, config: &Config, places: &Places) {
    let mut movable: BTreeMap<&HostId, &str> = BTreeMap::new();
    for group in config.groups.values().filter(|group| !group.failover.is_empty()) {
        for host in group.hosts() {
            movable.entry(host).or_insert(group.id.as_str());
        }
    }
    for (id, group) in movable {
        let (Some(host), Some(at)) = (config.hosts.get(id), places.hosts.get(id)) else { continue };
        let devices = || host.fencing.iter().flat_map(|level| &level.devices);
        for (agent, why) in fencing::WEAK {
            if devices().any(|device| device.agent == *agent) {
                reader.warn(&at.key("fencing"), format!("{agent} {why}"), None);
            }
        }
        let blind = |level: &FenceLevel| level.devices.iter().all(|device| fencing::is_blind(&device.agent));
        if !host.fencing.is_empty() && host.fencing.iter().all(blind) && host.self_protection.is_none() {
            let message = format!("none of the fence devices of host {id} can say that it is off");
            let hint = "add a level with a device that switches its power, as fence_ipmilan".to_owned();
            reader.warn(&at.key("fencing"), message, hint);
        }
        if host.fencing.is_empty() && host.self_protection.is_none() {
            let message = format!(
                "host {id} cannot be fenced: if it fails while it runs group {group}, nothing takes over before \
                 an operator has confirmed that it is off"
            );
            reader.warn(at, message, "add `fencing`".to_owned());
        }
    }
}

fn leases(reader: &mut Reader, config: &Config, places: &Places) {
    let settings = &config.settings;
    for (id, host) in &config.hosts {
        let (Some(lease), Some(at)) = (host.self_protection, places.hosts.get(id)) else { continue };
        let at = at.key("self_protection");
        if lease <= settings.heartbeat_interval * 2 {
            let message = format!(
                "host {id} would reset itself when two heartbeats ({} each) are late",
                show(settings.heartbeat_interval)
            );
            let hint = format!("more than {} is needed", show(settings.heartbeat_interval * 2));
            reader.error_with_hint(&at, message, hint);
        } else if lease < settings.detection_time {
            let message = format!(
                "host {id} resets itself after {}, before it counts as lost ({})",
                show(lease),
                show(settings.detection_time)
            );
            let hint = "a short disturbance of the network then costs a reboot".to_owned();
            reader.warn(&at, message, hint);
        }
    }
}

/// Two resources that are one.
fn twins(reader: &mut Reader, config: &Config, places: &Places) {
    let mut by_identity: BTreeMap<&Identity, &ResourceId> = BTreeMap::new();
    let mut by_device: BTreeMap<&str, &Resource> = BTreeMap::new();
    // In the order of the file, so that the second one is told.
    let mut order: Vec<(&At, &ResourceId)> = places.resources.iter().map(|(id, at)| (at, id)).collect();
    order.sort();
    for (at, id) in order {
        let Some(resource) = config.resources.get(id) else { continue };
        // What another machine serves may be mounted by many.
        let own = Some(&resource.spec).filter(|spec| !storage::is_remote(spec));
        let device = own.and_then(|spec| storage::device(spec).or_else(|| parameter(resource, DEVICES)));
        let user = device.and_then(|device| by_device.get(device).copied());
        let mounts = |resource: &Resource| DEVICES.iter().any(|(kind, _)| *kind == resource.spec.kind);
        let mounted = user.filter(|other| mounts(other) && mounts(resource)).map(|other| &other.spec.id);
        let same = by_identity.get(&resource.identity).copied().or(mounted);
        if let Some(other) = same {
            let line = places.resources.get(other).map(|first| reader.line(first, at)).unwrap_or_default();
            let device = device.or_else(|| storage::pool(&resource.spec));
            let what =
                device.map_or("kind and the same parameters".to_owned(), |device| format!("device {device}"));
            let message = format!("resource {id} is the same {what} as {other} in {line}");
            let hint = "one device belongs to one resource; parameters must tell two apart".to_owned();
            reader.error_with_hint(&places.parameter(id, at, "device"), message, hint);
            continue;
        }
        // A lock or a check of the device, perhaps: then it belongs into the group.
        if let (Some(other), Some(device)) = (user.filter(|other| other.group != resource.group), device) {
            let other = &other.spec.id;
            let message = format!("{id} uses {device} like {other}, and they may be on different hosts");
            reader.warn(&places.parameter(id, at, "device"), message, None);
        }
        by_identity.insert(&resource.identity, id);
        if let Some(device) = device {
            by_device.entry(device).or_insert(resource);
        }
    }
}

/// Two file systems on one directory of one host.
fn mount_points(reader: &mut Reader, config: &Config, places: &Places) {
    let mut used: BTreeMap<(&HostId, &str), &ResourceId> = BTreeMap::new();
    let mut told: BTreeSet<&ResourceId> = BTreeSet::new();
    for group in config.groups.values() {
        for id in &group.members {
            let Some(resource) = config.resources.get(id) else { continue };
            let Some(directory) = parameter(resource, MOUNT_POINTS) else { continue };
            for host in group.hosts() {
                let other = *used.entry((host, directory)).or_insert(id);
                if other != id && told.insert(id) {
                    let Some(at) = places.resources.get(id) else { continue };
                    let message =
                        format!("{id} is mounted on {directory} like {other}, and both may be on {host}");
                    reader.warn(&places.parameter(id, at, "mountpoint"), message, None);
                }
            }
        }
    }
}

/// Datasets that are mounted by a resource which does not wait for their pool.
fn pools(reader: &mut Reader, config: &Config, places: &Places) {
    let pools: BTreeMap<&str, &ResourceId> = config
        .resources
        .iter()
        .filter(|(_, resource)| resource.spec.kind == "heartbeat/ZFS")
        .filter_map(|(id, resource)| Some((resource.spec.parameters.get("pool")?.as_str(), id)))
        .collect();
    for (id, resource) in
        config.resources.iter().filter(|(_, resource)| resource.spec.kind == "lustre/Lustre")
    {
        let Some(target) = resource.spec.parameters.get("target").filter(|target| !target.starts_with('/'))
        else {
            continue;
        };
        let Some(pool) = target.split('/').next().and_then(|pool| pools.get(pool)) else { continue };
        let mut above = resource.parent.as_ref();
        while let Some(parent) = above.filter(|parent| parent != pool) {
            above = config.resources.get(parent).and_then(|resource| resource.parent.as_ref());
        }
        if let (None, Some(at)) = (above, places.resources.get(id)) {
            let message = format!("{id} is in the pool of {pool}, but does not depend on it");
            let hint = format!("add {id} to the dependents of {pool}");
            reader.warn(at, message, hint);
        }
    }
}
