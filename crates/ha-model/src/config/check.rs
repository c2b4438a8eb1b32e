//! Checks that need the complete configuration.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Config, FenceLevel, Resource};
use super::read::{Location, Reader, format_duration};
use super::{fencing, on_server};
use crate::ids::{HostId, Identity, ResourceId, StorageName};

/// The source locations of hosts and resources.
pub(super) struct Locations {
    pub hosts: BTreeMap<HostId, Location>,
    pub resources: BTreeMap<ResourceId, Location>,
    /// Resources that were generated from the targets of file systems.
    pub derived: BTreeSet<ResourceId>,
}

impl Locations {
    /// Returns the location of a resource's `parameters`. For a resource generated from a target, returns
    /// that of the target's key `of_target`.
    fn parameter(&self, id: &ResourceId, at: &Location, of_target: &str) -> Location {
        at.key(if self.derived.contains(id) { of_target } else { "parameters" })
    }
}

/// Resource kinds that need exclusive use of their device.
const EXCLUSIVE_KINDS: [&str; 3] = ["lustre/Lustre", "heartbeat/Filesystem", "heartbeat/Raid1"];
/// The parameter that holds the mount point, by resource kind.
const MOUNT_POINTS: &[(&str, &str)] =
    &[("lustre/Lustre", "mountpoint"), ("heartbeat/Filesystem", "directory")];

/// Runs all checks that involve several parts of the configuration.
pub(super) fn check(reader: &mut Reader, config: &Config, places: &Locations) {
    check_fencing(reader, config, places);
    check_leases(reader, config, places);
    check_duplicate_resources(reader, config, places);
    check_mount_points(reader, config, places);
    pools(reader, config, places);
}

fn parameter<'a>(resource: &'a Resource, known: &[(&str, &str)]) -> Option<&'a str> {
    let (_, name) = known.iter().find(|(kind, _)| *kind == resource.spec.kind)?;
    on_server::parameter(resource, name)
}

/// Warns about hosts whose groups have failover hosts but cannot fail over, because the host cannot be proven
/// off.
fn check_fencing(reader: &mut Reader, config: &Config, places: &Locations) {
    let mut movable: BTreeMap<&HostId, &str> = BTreeMap::new();
    for group in config.groups.values().filter(|group| !group.failover.is_empty()) {
        for host in group.hosts() {
            movable.entry(host).or_insert(group.id.as_str());
        }
    }
    for (id, group) in movable {
        let (Some(host), Some(at)) = (config.hosts.get(id), places.hosts.get(id)) else { continue };
        let devices = || host.fencing.iter().flat_map(|level| &level.devices);
        for (agent, why) in fencing::AGENT_WARNINGS {
            if devices().any(|device| device.agent == *agent) {
                reader.warn(&at.key("fencing"), format!("{agent} {why}"), None);
            }
        }
        let cannot_confirm_off = |level: &FenceLevel| {
            level.devices.iter().all(|device| fencing::has_no_status_action(&device.agent))
        };
        if !host.fencing.is_empty()
            && host.fencing.iter().all(cannot_confirm_off)
            && host.self_protection.is_none()
        {
            let message = format!("no fence device of host {id} can confirm that the host is off");
            let hint =
                "add a fencing level with a device that switches the power, such as fence_ipmilan".to_owned();
            reader.warn(&at.key("fencing"), message, hint);
        }
        if host.fencing.is_empty() && host.self_protection.is_none() {
            let message = format!(
                "host {id} cannot be fenced: if it fails while running group {group}, the group \
                     does not fail over until an operator confirms that the host is off"
            );
            reader.warn(at, message, "add `fencing` to the host".to_owned());
        }
    }
}

fn check_leases(reader: &mut Reader, config: &Config, places: &Locations) {
    let settings = &config.settings;
    for (id, host) in &config.hosts {
        let (Some(lease), Some(at)) = (host.self_protection, places.hosts.get(id)) else { continue };
        let at = at.key("self_protection");
        if lease <= settings.heartbeat_interval * 2 {
            let message = format!(
                "self_protection is too short: host {id} would reset itself when only two \
                     heartbeats (one every {}) are late",
                format_duration(settings.heartbeat_interval)
            );
            let hint = format!("set it to more than {}", format_duration(settings.heartbeat_interval * 2));
            reader.error_with_hint(&at, message, hint);
        } else if lease < settings.detection_time {
            let message = format!(
                "host {id} resets itself after {} without contact, before the manager considers it \
                     lost (detection_time {})",
                format_duration(lease),
                format_duration(settings.detection_time)
            );
            let hint = "a short network outage would cause a reboot".to_owned();
            reader.warn(&at, message, hint);
        }
    }
}

/// Reports resources that are the same device. A host-local name, such as a pool name, refers to two devices
/// if the resources have no host in common.
fn check_duplicate_resources(reader: &mut Reader, config: &Config, places: &Locations) {
    let mut by_identity: BTreeMap<&Identity, Vec<&Resource>> = BTreeMap::new();
    let mut by_storage: BTreeMap<StorageName, Vec<&Resource>> = BTreeMap::new();
    let mut reused = Vec::new();
    // Iterate in file order, so that the error points to the second definition.
    let mut order: Vec<(&Location, &ResourceId)> = places.resources.iter().map(|(id, at)| (at, id)).collect();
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
            (mounts(other) && mounts(resource))
                || Resource::differ_only_in_mount(&other.definition(), &resource.definition())
        };
        let identical = by_identity.get(&resource.identity).into_iter().flatten().copied();
        let same = identical.chain(users().filter(is_same)).find(|other| !is_apart(other));
        if let Some(other) = same {
            let other = &other.spec.id;
            let line = places.resources.get(other).map(|first| reader.line(first, at)).unwrap_or_default();
            let shared = storage
                .as_ref()
                .map_or("kind and parameters".to_owned(), |name| format!("device {}", name.as_written()));
            let message = format!("resource {id} has the same {shared} as {other} in {line}");
            let hint = if is_local {
                "a device can belong to only one resource; a device name may repeat only in groups \
                     that have no host in common"
            } else {
                "a device can belong to only one resource; remove the duplicate or correct its \
                     parameters"
            };
            reader.error_with_hint(&place, message, hint.to_owned());
            continue;
        }
        by_identity.entry(&resource.identity).or_default().push(resource);
        let Some(name) = &storage else { continue };
        // This may be a lock or a health check of the device. Such a resource belongs in the same group.
        if let Some(other) = users().find(|other| other.group != resource.group && !is_apart(other)) {
            let other = &other.spec.id;
            let message = format!(
                "{id} and {other} both use {}, but are in different groups and may run on \
                     different hosts",
                name.as_written()
            );
            reader.warn(&place, message, None);
        }
        if let Some(other) = users().find(|other| is_apart(other)) {
            reused.push((place, format!("{id} and {} both use {name}", other.spec.id)));
        }
        by_storage.entry(name.clone()).or_default().push(resource);
    }
    // Emit a single warning, because a site that reuses pool names usually does so on every failover pair.
    if let Some((place, first)) = reused.first() {
        let more = match reused.len() - 1 {
            0 => String::new(),
            more => format!(" ({more} more resources have a repeated name)"),
        };
        let message =
            format!("{first}; they have no host in common, so they count as different devices{more}");
        let hint = "if their hosts see the same disks, keep only one of the resources".to_owned();
        reader.warn(place, message, hint);
    }
}

/// Warns if two resources can be mounted on the same directory of the same host.
fn check_mount_points(reader: &mut Reader, config: &Config, places: &Locations) {
    let mut used: BTreeMap<(&HostId, &str), &ResourceId> = BTreeMap::new();
    let mut reported: BTreeSet<&ResourceId> = BTreeSet::new();
    for group in config.groups.values() {
        for id in &group.members {
            let Some(resource) = config.resources.get(id) else { continue };
            let Some(directory) = parameter(resource, MOUNT_POINTS) else { continue };
            for host in group.hosts() {
                let other = *used.entry((host, directory)).or_insert(id);
                if other != id && reported.insert(id) {
                    let Some(at) = places.resources.get(id) else { continue };
                    let message = format!(
                        "{id} and {other} have the same mount point {directory}, and both may run \
                             on {host}"
                    );
                    reader.warn(&places.parameter(id, at, "mountpoint"), message, None);
                }
            }
        }
    }
}

/// Warns about a resource that mounts a ZFS dataset but does not depend on the resource of its pool.
fn pools(reader: &mut Reader, config: &Config, places: &Locations) {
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
        // Prefer a pool on the same hosts, because other failover pairs may use the same pool name.
        let own = named.iter().find(|pool| config.share_a_host(resource, pool));
        let Some(pool) = own.or(named.first()).map(|pool| &pool.spec.id) else { continue };
        let mut above = resource.parent.as_ref();
        while let Some(parent) = above.filter(|parent| *parent != pool) {
            above = config.resources.get(parent).and_then(|resource| resource.parent.as_ref());
        }
        if let (None, Some(at)) = (above, places.resources.get(id)) {
            let message = format!(
                "{id} uses the pool that resource {pool} imports, but does not depend on that resource"
            );
            let hint = format!("add {id} to the `dependents` of {pool}");
            reader.warn(at, message, hint);
        }
    }
}
