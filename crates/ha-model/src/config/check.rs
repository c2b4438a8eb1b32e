//! Checks that need the complete configuration.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_base::duration::exact_short;
use coordinatool_ha_api::ids::{GroupId, HostId, Identity, ResourceId};
use coordinatool_yaml::{Location, Reader};

use super::exclusivity::activates_its_device;
use super::model::{Config, Host, Resource, Settings};
use super::{fencing, on_server, shared_fence_devices};
use crate::storage::StorageName;

/// The source locations of hosts and resources.
pub(super) struct Locations {
    pub hosts: BTreeMap<HostId, Location>,
    pub resources: BTreeMap<ResourceId, Location>,
    /// Resources that were generated from the targets of file systems.
    pub generated: BTreeSet<ResourceId>,
}

impl Locations {
    /// Returns the location of a resource's key `parameters`. A resource that was generated from a target has
    /// no such key, so the result is then the location of the key that `of_target` names.
    fn of_parameter(&self, id: &ResourceId, at: &Location, of_target: &str) -> Location {
        at.key(if self.generated.contains(id) { of_target } else { "parameters" })
    }
}

/// The parameter that holds the mount point, by resource kind.
const MOUNT_POINTS: &[(&str, &str)] =
    &[("lustre/Lustre", "mountpoint"), ("heartbeat/Filesystem", "directory")];

const DUPLICATE_HINT: &str =
    "a device can belong to only one resource; remove the duplicate or correct its parameters";
const REPEATED_LOCAL_NAME_HINT: &str = "a device can belong to only one resource; two resources may use the \
     same device name only if their groups have no host in common";

/// Runs all checks that involve several parts of the configuration.
pub(super) fn check(reader: &mut Reader, config: &Config, locations: &Locations) {
    check_fencing(reader, config, locations);
    check_self_protection(reader, config, locations);
    check_duplicate_resources(reader, config, locations);
    check_mount_points(reader, config, locations);
    check_pool_dependencies(reader, config, locations);
    check_forced_imports(reader, config, locations);
}

fn parameter<'a>(resource: &'a Resource, known: &[(&str, &str)]) -> Option<&'a str> {
    let (_, name) = known.iter().find(|(kind, _)| *kind == resource.spec.kind)?;
    on_server::parameter(resource, name)
}

/// Checks the fencing of each host that may run a group with failover hosts. Such a group can fail over only
/// if its current host can be proven to be off.
fn check_fencing(reader: &mut Reader, config: &Config, locations: &Locations) {
    // The warning names one group per host as an example.
    let mut movable_group_by_host: BTreeMap<&HostId, &GroupId> = BTreeMap::new();
    for group in config.groups.values().filter(|group| !group.failover.is_empty()) {
        for host in group.hosts() {
            movable_group_by_host.entry(host).or_insert(&group.id);
        }
    }

    for (id, group) in movable_group_by_host {
        if let (Some(host), Some(at)) = (config.hosts.get(id), locations.hosts.get(id)) {
            check_fencing_of_host(reader, host, group, at);
        }
    }

    for shared in shared_fence_devices(config) {
        if let Some(at) = locations.hosts.get(&shared.second_host) {
            let hint = "the manager uses the device for neither host; give each host its own address or plug"
                .to_owned();
            reader.warn_with_hint(&at.key("fencing"), shared.to_string(), hint);
        }
    }
}

/// Warns about fence agents with known problems, and about a host that cannot be proven to be off.
/// `movable_group` is one of the host's groups that has failover hosts, and serves only as an example in the
/// message.
fn check_fencing_of_host(reader: &mut Reader, host: &Host, movable_group: &GroupId, at: &Location) {
    let id = &host.id;
    let agents: Vec<&str> =
        host.fencing.iter().flat_map(|level| &level.devices).map(|device| device.agent.as_str()).collect();
    for (agent, warning) in fencing::AGENT_WARNINGS {
        if agents.contains(agent) {
            reader.warn(&at.key("fencing"), format!("{agent} {warning}"));
        }
    }

    // The watchdog proves that the host is off even without a fence device.
    if host.self_protection.is_some() {
        return;
    }

    if host.fencing.is_empty() {
        let message = format!(
            "host {id} cannot be fenced: if it fails while running group {movable_group}, the group does \
             not fail over until an operator confirms that the host is off"
        );
        reader.warn_with_hint(at, message, "add `fencing` to the host".to_owned());
    } else if agents.iter().all(|agent| fencing::has_no_status_action(agent)) {
        let message = format!("no fence device of host {id} can confirm that the host is off");
        let hint = "add a fencing level with a device that switches the power, such as fence_ipmilan";
        reader.warn_with_hint(&at.key("fencing"), message, hint.to_owned());
    }
}

/// Reports a `self_protection` time that is so short that a healthy host would be reset. A watchdog resets
/// the host when the host has had no contact with the manager for this time.
fn check_self_protection(reader: &mut Reader, config: &Config, locations: &Locations) {
    let Settings { heartbeat_interval, detection_time, .. } = config.settings;
    for (id, host) in &config.hosts {
        let (Some(watchdog_time), Some(at)) = (host.self_protection, locations.hosts.get(id)) else {
            continue;
        };
        let at = at.key("self_protection");

        if watchdog_time <= heartbeat_interval * 2 {
            let message = format!(
                "self_protection is too short: host {id} would reset itself when only two heartbeats (one \
                 every {}) are late",
                exact_short(heartbeat_interval)
            );
            let hint = format!("set it to more than {}", exact_short(heartbeat_interval * 2));
            reader.error_with_hint(&at, message, hint);
        } else if watchdog_time < detection_time {
            let message = format!(
                "self_protection ({}) is shorter than detection_time ({}), so host {id} would reset itself \
                 before the manager considers it lost",
                exact_short(watchdog_time),
                exact_short(detection_time)
            );
            reader.warn_with_hint(&at, message, "a short network outage would cause a reboot".to_owned());
        }
    }
}

/// Reports an error for two resources that define the same device. The manager would treat them as
/// independent, and could start them on two hosts at the same time.
///
/// Two other cases get only a warning. In the first, resources in different groups use the same device
/// without being duplicates. In the second, resources on different hosts use the same host-local name.
fn check_duplicate_resources(reader: &mut Reader, config: &Config, locations: &Locations) {
    // Iterate in file order, so that the error points to the second definition.
    let mut in_file_order: Vec<(&Location, &ResourceId)> =
        locations.resources.iter().map(|(id, at)| (at, id)).collect();
    in_file_order.sort();

    let mut earlier = EarlierResources::default();
    let mut reused_names = Vec::new();
    for (at, id) in in_file_order {
        let Some(resource) = config.resources.get(id) else { continue };
        let device_at = locations.of_parameter(id, at, "device");
        let storage = StorageName::of(&resource.spec);
        let Overlap { duplicate, same_device, only_same_name } =
            earlier.compare(config, resource, storage.as_ref());

        if let Some(other) = duplicate {
            let other = &other.spec.id;
            let line = locations
                .resources
                .get(other)
                .map(|first| reader.describe_line(first, at))
                .unwrap_or_default();
            report_duplicate(reader, &device_at, id, &format!("{other} in {line}"), storage.as_ref());
            continue;
        }
        earlier.by_identity.entry(&resource.identity).or_default().push(resource);

        // A second resource that uses the same device may be a lock or a health check. That is allowed, but
        // both resources should be in the same group.
        let Some(name) = storage else { continue };
        if let Some(other) = same_device.iter().find(|other| other.group != resource.group) {
            let message = format!(
                "{id} and {} both use {}, but are in different groups and may run on different hosts",
                other.spec.id,
                name.as_written()
            );
            reader.warn(&device_at, message);
        }

        if let Some(other) = only_same_name.first() {
            reused_names.push((device_at, format!("{id} and {} both use {name}", other.spec.id)));
        }
        earlier.by_storage.entry(name).or_default().push(resource);
    }

    warn_about_reused_names(reader, &reused_names);
}

/// The resources that come earlier in the files, without the duplicates among them.
#[derive(Default)]
struct EarlierResources<'a> {
    /// The resources, indexed by their kind and the parameters that identify them.
    by_identity: BTreeMap<&'a Identity, Vec<&'a Resource>>,
    /// The resources by the device or pool that they name. Resources of different kinds can share an entry.
    by_storage: BTreeMap<StorageName, Vec<&'a Resource>>,
}

/// The earlier resources that have something in common with one resource.
struct Overlap<'a> {
    /// A resource with the same identity, or one that would activate the same device.
    duplicate: Option<&'a Resource>,
    same_device: Vec<&'a Resource>,
    /// Resources that use the same host-local name for another device, because they run on other hosts.
    only_same_name: Vec<&'a Resource>,
}

impl<'a> EarlierResources<'a> {
    fn compare(&self, config: &Config, resource: &Resource, storage: Option<&StorageName>) -> Overlap<'a> {
        // A host-local name, such as a pool name, refers to two devices if the resources have no host in
        // common.
        let is_host_local = storage.is_some_and(StorageName::is_host_local);
        let is_same_device = |other: &&Resource| !is_host_local || config.share_a_host(resource, other);

        let same_name = storage.and_then(|name| self.by_storage.get(name)).into_iter().flatten().copied();
        let (same_device, only_same_name): (Vec<_>, Vec<_>) = same_name.partition(is_same_device);

        let mut same_identity = self.by_identity.get(&resource.identity).into_iter().flatten().copied();
        let duplicate = same_identity
            .find(is_same_device)
            .or_else(|| same_device.iter().copied().find(|other| are_conflicting_uses(resource, other)));
        Overlap { duplicate, same_device, only_same_name }
    }
}

/// Reports that the resource `id` duplicates the one that `original` describes.
fn report_duplicate(
    reader: &mut Reader,
    at: &Location,
    id: &ResourceId,
    original: &str,
    storage: Option<&StorageName>,
) {
    let common = match storage {
        Some(name) => format!("device {}", name.as_written()),
        None => "kind and parameters".to_owned(),
    };
    let is_host_local = storage.is_some_and(StorageName::is_host_local);
    let hint = if is_host_local { REPEATED_LOCAL_NAME_HINT } else { DUPLICATE_HINT };
    reader.error_with_hint(at, format!("resource {id} has the same {common} as {original}"), hint.to_owned());
}

/// Returns whether two resources that name the same device would both activate it.
fn are_conflicting_uses(one: &Resource, other: &Resource) -> bool {
    (activates_its_device(&one.spec) && activates_its_device(&other.spec))
        || Resource::differ_only_in_mount(&other.definition(), &one.definition())
}

/// Emits a single warning, because a site that reuses pool names usually does so on every failover pair.
fn warn_about_reused_names(reader: &mut Reader, reused_names: &[(Location, String)]) {
    let Some(((at, first), others)) = reused_names.split_first() else { return };
    let more = match others.len() {
        0 => String::new(),
        count => format!(" ({count} more resources have a repeated name)"),
    };
    let message = format!(
        "{first}; the two resources have no host in common, so the manager assumes that they use different \
         devices{more}"
    );
    let hint = "if their hosts see the same disks, keep only one of the resources".to_owned();
    reader.warn_with_hint(at, message, hint);
}

/// Warns if two resources can be mounted on the same directory of the same host.
fn check_mount_points(reader: &mut Reader, config: &Config, locations: &Locations) {
    let mut used: BTreeMap<(&HostId, &str), &ResourceId> = BTreeMap::new();
    let mut reported: BTreeSet<&ResourceId> = BTreeSet::new();
    for group in config.groups.values() {
        for id in &group.members {
            let Some(resource) = config.resources.get(id) else { continue };
            let Some(directory) = parameter(resource, MOUNT_POINTS) else { continue };
            for host in group.hosts() {
                let other = *used.entry((host, directory)).or_insert(id);
                if other != id && reported.insert(id) {
                    let Some(at) = locations.resources.get(id) else { continue };
                    let message = format!(
                        "{id} and {other} have the same mount point {directory}, and both may run on {host}"
                    );
                    reader.warn(&locations.of_parameter(id, at, "mountpoint"), message);
                }
            }
        }
    }
}

/// Warns about a resource that mounts a ZFS dataset but does not depend on the resource of its pool. It could
/// be started before the pool is imported, or on another host.
fn check_pool_dependencies(reader: &mut Reader, config: &Config, locations: &Locations) {
    let mut importers_by_pool: BTreeMap<&str, Vec<&Resource>> = BTreeMap::new();
    for resource in config.resources.values().filter(|resource| resource.spec.kind == "heartbeat/ZFS") {
        if let Some(pool) = resource.spec.parameters.get("pool") {
            importers_by_pool.entry(pool).or_default().push(resource);
        }
    }

    for (id, resource) in &config.resources {
        let Some(importers) = mounted_pool(resource).and_then(|pool| importers_by_pool.get(pool)) else {
            continue;
        };

        // Prefer a pool on the same hosts, because other failover pairs may use the same pool name.
        let on_same_hosts = importers.iter().find(|importer| config.share_a_host(resource, importer));
        let Some(importer) = on_same_hosts.or(importers.first()) else { continue };
        let importer = &importer.spec.id;

        if !depends_on(config, resource, importer)
            && let Some(at) = locations.resources.get(id)
        {
            let message = format!(
                "{id} uses the pool that resource {importer} imports, but does not depend on that resource"
            );
            reader.warn_with_hint(at, message, format!("add {id} to the `dependents` of {importer}"));
        }
    }
}

/// Warns about a pool that could not fail over after a crash. ZFS imports a pool that another host has not
/// exported only with `-f`, which `heartbeat/ZFS` omits if `importforce` is not true.
fn check_forced_imports(reader: &mut Reader, config: &Config, locations: &Locations) {
    for (id, resource) in
        config.resources.iter().filter(|(_, resource)| resource.spec.kind == "heartbeat/ZFS")
    {
        let parameters = &resource.spec.parameters;

        // These are the values that `ocf_is_true` accepts.
        let is_true = |value: &String| {
            ["yes", "true", "1", "YES", "TRUE", "True", "ja", "on", "ON"].contains(&&**value)
        };
        let is_forced = parameters.get("importforce").is_none_or(is_true)
            || parameters.get("importargs").is_some_and(|it| it.split_whitespace().any(|word| word == "-f"));
        let can_move = config.groups.get(&resource.group).is_some_and(|group| !group.failover.is_empty());

        if can_move
            && !is_forced
            && let Some(at) = locations.resources.get(id)
        {
            let message = format!("{id} cannot fail over after a crash, because `importforce` is not true");
            let hint = "remove `importforce`; `multihost=on` also protects a pool from a forced import";
            reader.warn_with_hint(&at.key("parameters"), message, hint.to_owned());
        }
    }
}

/// Returns the pool of a resource that mounts a Lustre target on a ZFS dataset.
fn mounted_pool(resource: &Resource) -> Option<&str> {
    let target = resource.spec.parameters.get("target")?;
    if resource.spec.kind != "lustre/Lustre" || target.starts_with('/') {
        return None;
    }
    target.split('/').next()
}

fn depends_on(config: &Config, resource: &Resource, ancestor: &ResourceId) -> bool {
    super::with_ancestors(config, &resource.spec.id).skip(1).any(|id| id == ancestor)
}
