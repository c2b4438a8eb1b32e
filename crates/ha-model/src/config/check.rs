//! What can only be seen when the whole configuration is there.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Config, FenceLevel, Resource};
use super::read::{At, Reader, show};
use super::{fencing, on_server};
use crate::ids::{HostId, Identity, ResourceId, StorageName};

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

/// Kinds that need their device for themselves.
const EXCLUSIVE_KINDS: [&str; 3] = ["lustre/Lustre", "heartbeat/Filesystem", "heartbeat/Raid1"];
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

/// Two resources that are one. A host-local name, such as a pool's, means two devices if the resources share no host.
fn twins(reader: &mut Reader, config: &Config, places: &Places) {
    let mut by_identity: BTreeMap<&Identity, Vec<&Resource>> = BTreeMap::new();
    let mut by_storage: BTreeMap<StorageName, Vec<&Resource>> = BTreeMap::new();
    let mut reused = Vec::new();
    // In the order of the file, so that the second one is told.
    let mut order: Vec<(&At, &ResourceId)> = places.resources.iter().map(|(id, at)| (at, id)).collect();
    order.sort();
    for (at, id) in order {
        let Some(resource) = config.resources.get(id) else { continue };
        let place = places.parameter(id, at, "device");
        let storage = StorageName::of(&resource.spec);
        let is_local = storage.as_ref().is_some_and(StorageName::is_host_local);
        let is_apart = |other: &Resource| is_local && !config.share_a_host(resource, other);
        let users = || storage.iter().filter_map(|storage| by_storage.get(storage)).flatten().copied();
        let mounts = |resource: &Resource| EXCLUSIVE_KINDS.contains(&resource.spec.kind.as_str());
        let is_same = |other: &&Resource| {
            (mounts(other) && mounts(resource)) || Resource::differ_only_in_mount(&other.spec, &resource.spec)
        };
        let identical = by_identity.get(&resource.identity).into_iter().flatten().copied();
        let same = identical.chain(users().filter(is_same)).find(|other| !is_apart(other));
        if let Some(other) = same {
            let other = &other.spec.id;
            let line = places.resources.get(other).map(|first| reader.line(first, at)).unwrap_or_default();
            let what = storage.as_ref().map_or("kind and the same parameters".to_owned(), |name| {
                format!("device {}", name.as_written())
            });
            let message = format!("resource {id} is the same {what} as {other} in {line}");
            let hint = if is_local {
                "one device belongs to one resource; a name may repeat only in groups without a common host"
            } else {
                "one device belongs to one resource; parameters must tell two apart"
            };
            reader.error_with_hint(&place, message, hint.to_owned());
            continue;
        }
        by_identity.entry(&resource.identity).or_default().push(resource);
        let Some(name) = &storage else { continue };
        // A lock or a check of the device, perhaps: then it belongs into the group.
        if let Some(other) = users().find(|other| other.group != resource.group && !is_apart(other)) {
            let other = &other.spec.id;
            let message =
                format!("{id} uses {} like {other}, and they may be on different hosts", name.as_written());
            reader.warn(&place, message, None);
        }
        if let Some(other) = users().find(|other| is_apart(other)) {
            reused.push((place, format!("{id} and {} both use {name}", other.spec.id)));
        }
        by_storage.entry(name.clone()).or_default().push(resource);
    }
    // One warning for all: a site that names its pools alike does so on every pair.
    if let Some((place, first)) = reused.first() {
        let more = match reused.len() - 1 {
            0 => String::new(),
            more => format!(" (resources with a repeated name: {more} more)"),
        };
        let message =
            format!("{first}; they have no host in common, so they count as different devices{more}");
        let hint = "if their hosts see the same disks, keep only one of the resources".to_owned();
        reader.warn(place, message, hint);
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
    let mut pools: BTreeMap<&str, Vec<&Resource>> = BTreeMap::new();
    for resource in config.resources.values().filter(|resource| resource.spec.kind == "heartbeat/ZFS") {
        if let Some(pool) = resource.spec.parameters.get("pool") {
            pools.entry(pool).or_default().push(resource);
        }
    }
    for (id, resource) in
        config.resources.iter().filter(|(_, resource)| resource.spec.kind == "lustre/Lustre")
    {
        let Some(target) = resource.spec.parameters.get("target").filter(|target| !target.starts_with('/'))
        else {
            continue;
        };
        let Some(named) = target.split('/').next().and_then(|pool| pools.get(pool)) else { continue };
        // Other pairs may have a pool of this name too.
        let own = named.iter().find(|pool| config.share_a_host(resource, pool));
        let Some(pool) = own.or(named.first()).map(|pool| &pool.spec.id) else { continue };
        let mut above = resource.parent.as_ref();
        while let Some(parent) = above.filter(|parent| *parent != pool) {
            above = config.resources.get(parent).and_then(|resource| resource.parent.as_ref());
        }
        if let (None, Some(at)) = (above, places.resources.get(id)) {
            let message = format!("{id} is in the pool of {pool}, but does not depend on it");
            let hint = format!("add {id} to the dependents of {pool}");
            reader.warn(at, message, hint);
        }
    }
}
