//! Drafts the configuration of an existing file system from its mounted targets. No target gets `format:
//! true`.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::file_system::zfs::pool_of;
use coordinatool_ha_api::file_system::{Draft, Role};
use coordinatool_ha_api::ids::HostId;

use super::Registered;
use super::text::Text;
use crate::config::{Resource, mount_options_to_copy};
use crate::file_system::device::MountOptions;
use crate::file_system::names::{contains_nid, short_name};
use crate::file_system::service_nodes::ServiceNodes;
use crate::file_system::site::{Mount, Site};
use crate::multi_mount::Disk;
use crate::storage;

/// Like [`from_mounted_with_options`], but without any mount options from the hosts.
///
/// # Errors
/// Returns the reasons why no draft is possible, one per line.
pub fn from_mounted(site: Site<'_>, name: &str, registered: &Registered) -> Result<Draft, Vec<String>> {
    from_mounted_with_options(site, name, registered, &BTreeMap::new())
}

/// Drafts a file system that is mounted but not configured. `registered` are the targets that the MGS lists.
/// Those that are not mounted get a warning and are left out.
///
/// # Errors
/// Returns the reasons why no draft is possible, one per line.
pub fn from_mounted_with_options(
    site: Site<'_>,
    name: &str,
    registered: &Registered,
    mount_options: &BTreeMap<HostId, MountOptions>,
) -> Result<Draft, Vec<String>> {
    if site.config.file_systems.contains_key(name) {
        return Err(vec![format!("{name} is already in the configuration")]);
    }

    let mut warnings = site.unresponsive_host_warnings();
    let mut mounts = site.mounted_targets(name);
    let import_obstacles = import_obstacles(site, name, &mounts);
    if !import_obstacles.is_empty() {
        return Err([import_obstacles, warnings].concat());
    }

    remove_double_mounts(&mut mounts, name, &mut warnings);
    for target in registered.keys() {
        if mounts.iter().all(|mount| mount.target.label != *target) {
            warnings.push(format!(
                "{target} is registered with the MGS but not mounted; add it to the configuration manually"
            ));
        }
    }

    // Clients look for a target only on its service nodes, so a failover to any other host is useless.
    let nodes = service_nodes(site, name, &mounts, registered);
    for mount in &mounts {
        warnings.extend(failover_warnings(site, mount, &mount.name(name), &nodes));
    }
    let pools = pools_to_define(site, name, &mounts, &nodes);
    warnings.extend(pools.iter().map(|(pool, hosts)| pool_warning(pool, hosts)));
    warnings.extend(unknown_options_warning(site, &mounts, mount_options));

    let mut text = Text::default();
    text.comments([
        &format!("Generated from the mounted targets of {name}. Each target's first host is its home host."),
        "Only the HA manager may mount these targets. Run `ctool ha validate --host-checks` on each server \
         to verify that.",
        "Lustre does not show all mount options. If you mount with recovery_time_soft, recovery_time_hard \
         or skpath, add them to `mount_options`.",
    ]);
    text.comments(&warnings);
    text.top_level_key("name", name);

    // The MGS may belong to a file system that is already configured.
    let mgs = site.mgs(name);
    if let Some(owner) = mgs.and_then(|mgs| site.owner_of_mgs(&mgs)) {
        text.top_level_key("mgs", owner);
    }

    let hosts = involved_hosts(site, &mounts, mgs.as_ref(), &pools);
    let nids = hosts.iter().map(|host| (host, site.nids(host)));
    text.nids(&nids.filter(|(_, nids)| !nids.is_empty()).collect::<Vec<_>>());

    if !pools.is_empty() {
        text.line("zpools:");
    }
    for (pool, hosts) in &pools {
        text.begin_pool(pool, None, hosts);
    }

    text.line("targets:");
    for mount in &mounts {
        let shown = mount_options.get(mount.host).and_then(|of_host| of_host.get(&mount.target.mountpoint));
        let options = shown.map(|shown| mount_options_to_copy(shown)).unwrap_or_default();
        write_target(&mut text, site, name, mount, &nodes, &options);
    }
    Ok(Draft { text: text.0, warnings, extends: false })
}

/// Returns a warning if the mount options of a target that needs a new resource are unknown.
fn unknown_options_warning(
    site: Site<'_>,
    mounts: &[Mount<'_>],
    mount_options: &BTreeMap<HostId, MountOptions>,
) -> Option<String> {
    let hosts: BTreeSet<&str> = mounts
        .iter()
        .filter(|mount| site.configured_resource(mount).is_none() && !mount_options.contains_key(mount.host))
        .map(|mount| mount.host.as_str())
        .collect();
    if hosts.is_empty() {
        return None;
    }
    Some(format!(
        "the agents on {} are too old to report mount options; add them as `mount_options`",
        Vec::from_iter(hosts).join(", ")
    ))
}

/// Returns every host that may run one of the mounted targets, the pool of one of these targets, or the MGS.
fn involved_hosts(
    site: Site<'_>,
    mounts: &[Mount<'_>],
    mgs: Option<&Mount<'_>>,
    new_pools: &BTreeMap<&str, Vec<HostId>>,
) -> BTreeSet<HostId> {
    let mut hosts = BTreeSet::new();
    for mount in mounts {
        hosts.extend(site.possible_hosts(mount));
        if let Some(importer) = pool_importer(site, mount) {
            hosts.extend(site.config.hosts_of(importer).cloned());
        }
    }
    hosts.extend(mgs.into_iter().flat_map(|mgs| site.possible_hosts(mgs)));
    hosts.extend(new_pools.values().flatten().cloned());
    hosts
}

/// Keeps only the first mount of each target, and warns about the others. The mounts must be sorted by
/// target.
fn remove_double_mounts(mounts: &mut Vec<Mount<'_>>, system: &str, warnings: &mut Vec<String>) {
    mounts.dedup_by(|second, first| {
        if first.target.label != second.target.label {
            return false;
        }
        let target = first.name(system);
        warnings
            .push(format!("double mount: {target} is mounted on both {} and {}", first.host, second.host));
        true
    });
}

fn write_target(
    text: &mut Text,
    site: Site<'_>,
    system: &str,
    mount: &Mount<'_>,
    nodes: &ServiceNodes,
    mount_options: &[&str],
) {
    text.begin_target(&short_name(mount.role, mount.index), None, mount.is_mgs() && mount.role == Role::Mdt);

    if let Some(resource) = site.configured_resource(mount) {
        text.key_of_entry("resource", resource.spec.id.as_str());
    } else {
        // A dataset has the hosts of its pool.
        if pool_of(&mount.target.device).is_none() {
            let mut hosts = site.possible_hosts(mount);
            hosts.retain(|host| !is_left_out(site, mount, &mount.name(system), host, nodes));
            text.hosts(&hosts);
        }
        text.key_of_entry("device", &mount.target.device);
        text.key_of_entry("mountpoint", &mount.target.mountpoint);
        text.mount_options(mount_options);
    }

    if let Some(serial) = &mount.target.serial {
        text.key_of_entry("serial", serial);
    }
}

fn import_obstacles(site: Site<'_>, name: &str, mounts: &[Mount<'_>]) -> Vec<String> {
    if mounts.is_empty() {
        return vec![format!("no target of {name} is mounted")];
    }
    let mut all: Vec<String> = mounts.iter().filter_map(|mount| pool_obstacle(site, name, mount)).collect();
    if !mounts.iter().any(|mount| (mount.role, mount.index) == (Role::Mdt, 0)) {
        all.push(format!("{name}-MDT0000 is not mounted on any of the hosts"));
    }
    match site.mgs(name) {
        None => all.push(format!("the MGS of {name} is not mounted on any of the hosts")),
        Some(mgs @ Mount { system: Some(other), .. })
            if other != name && site.owner_of_mgs(&mgs).is_none() =>
        {
            all.push(format!(
                "the MGS of {name} is on {}; run `ctool fs import {other}` first",
                mgs.target.label
            ));
        }
        Some(_) => {}
    }
    all
}

/// Returns the reason why the pool of a target without a resource cannot be added to the configuration.
/// Returns `None` if the target is not on ZFS, already has a resource, or has no such obstacle.
fn pool_obstacle(site: Site<'_>, name: &str, mount: &Mount<'_>) -> Option<String> {
    let device = &mount.target.device;
    let is_block_device = device.starts_with('/');
    if is_block_device || site.configured_resource(mount).is_some() {
        return None;
    }

    let advice = format!(
        "define the pool and the target in ha.yaml; `ctool fs discover {}` generates both",
        mount.host
    );
    let target = mount.name(name);
    let Some(pool) = pool_of(device) else {
        return Some(format!("{target} is on ZFS with the unusual name {device}; {advice}"));
    };

    // The draft creates a group that is named after the pool, so no other host may have a pool of this name.
    // The group moves the whole pool, so every target in the pool must be managed.
    for other in site.mounts().filter(|other| pool_of(&other.target.device) == Some(pool)) {
        if other.host != mount.host {
            return Some(format!(
                "{} and {} each have a pool named {pool}; {advice}",
                mount.host, other.host
            ));
        }
        let is_own = site.mounted_targets(name).iter().any(|own| own.target == other.target);
        if !is_own && site.configured_resource(&other).is_none() {
            return Some(format!("the pool of {target} also holds {}; {advice}", other.target.label));
        }
    }

    // If a resource already imports the target's pool on this host, the target can join the group of that
    // resource. Otherwise the draft needs a new pool resource, which would conflict with any resource that
    // uses a pool of this name.
    if pool_importer(site, mount).is_some() {
        return None;
    }
    let mut resources = site.config.resources.values();
    let user = resources.find(|other| Disk::of(&other.spec) == Some(Disk::Pool(pool.to_owned())))?;
    Some(format!(
        "{} uses a pool named {pool}, but no resource imports that pool on {}; {advice}",
        user.spec.id, mount.host
    ))
}

/// Returns the configured resource that imports the pool of a target.
fn pool_importer<'a>(site: Site<'a>, mount: &Mount<'_>) -> Option<&'a Resource> {
    let pool = pool_of(&mount.target.device)?;
    let mut resources = site.config.resources.values().map(AsRef::as_ref);
    resources.find(|resource: &&Resource| {
        storage::pool(&resource.spec) == Some(pool)
            && site.config.hosts_of(resource).any(|host| host == mount.host)
    })
}

/// Returns the pools that need an entry in `zpools`, with their hosts. A pool's first host is the host that
/// has imported it. The other hosts are those that are service nodes of all targets in the pool.
fn pools_to_define<'a>(
    site: Site<'a>,
    name: &str,
    mounts: &[Mount<'a>],
    nodes: &ServiceNodes,
) -> BTreeMap<&'a str, Vec<HostId>> {
    let mut pools = BTreeMap::new();
    for mount in mounts
        .iter()
        .filter(|mount| site.configured_resource(mount).is_none() && pool_importer(site, mount).is_none())
    {
        let Some(pool) = pool_of(&mount.target.device) else { continue };
        let others = site.responding_hosts().map(|(host, _)| host).filter(|host| *host != mount.host);
        let hosts: &mut Vec<HostId> =
            pools.entry(pool).or_insert_with(|| [mount.host].into_iter().chain(others).cloned().collect());

        let registered = nodes.targets.get(&mount.name(name)).map_or(&[][..], Vec::as_slice);
        hosts.retain(|host| {
            host == mount.host || site.nids(host).iter().any(|nid| contains_nid(registered, nid))
        });
    }
    pools
}

fn pool_warning(pool: &str, hosts: &[HostId]) -> String {
    match hosts {
        [_, others @ ..] if !others.is_empty() => format!(
            "pool {pool} may fail over to its service nodes ({}); check that they see its disks, and that it \
             has multihost=on and cachefile=none",
            others.join(", ")
        ),
        _ => format!("pool {pool} cannot fail over: no other host is a service node of all its targets"),
    }
}

/// Collects the NIDs of the hosts and the registered NIDs of the targets. A separate MGT gets the MGS NIDs
/// that MDT0000 was mounted with.
fn service_nodes(site: Site<'_>, name: &str, mounts: &[Mount<'_>], registered: &Registered) -> ServiceNodes {
    let mut targets = registered.clone();
    let mgt = mounts.iter().find(|mount| mount.role == Role::Mgt);
    let mdt = mounts.iter().find(|mount| (mount.role, mount.index) == (Role::Mdt, 0));
    if let Some((mgt, mdt)) = mgt.zip(mdt) {
        let nids = mdt.target.mgs_nodes.iter().flat_map(|node| node.split(','));
        targets.insert(mgt.name(name), nids.filter(|nid| *nid != "0@lo").map(str::to_owned).collect());
    }
    let hosts = site.responding_hosts().map(|(host, survey)| (host.clone(), survey.nids.clone())).collect();
    ServiceNodes { targets, hosts }
}

/// Returns whether a host that sees a target's device is omitted from the target's `hosts`, because it is not
/// a service node.
fn is_left_out(site: Site<'_>, mount: &Mount<'_>, name: &str, host: &HostId, nodes: &ServiceNodes) -> bool {
    site.config.settings.check_service_nodes
        && site.configured_resource(mount).is_none()
        && mount.role != Role::Mgt
        && host != mount.host
        && nodes.is_unreachable(name, host, &BTreeMap::new())
}

/// Returns warnings about conditions that may prevent a target from failing over.
fn failover_warnings(site: Site<'_>, mount: &Mount<'_>, name: &str, nodes: &ServiceNodes) -> Vec<String> {
    let hosts = site.possible_hosts(mount);
    let mut warnings = Vec::new();

    // Check the device only if the target's hosts were derived from the hosts that see the device. That is
    // the case for a block device that has no resource yet.
    if site.configured_resource(mount).is_none() && pool_of(&mount.target.device).is_none() {
        warnings = device_warnings(site, mount, name, &hosts);
    }

    for host in hosts.iter().filter(|host| nodes.is_unreachable(name, host, &BTreeMap::new())) {
        let advice = if is_left_out(site, mount, name, host, nodes) {
            ", so that host is omitted from `hosts`; to allow a failover to that host, add it to `hosts` and \
             run `ctool fs nids`"
        } else {
            "; run `ctool fs nids` to register that host's NIDs"
        };
        warnings.push(format!(
            "clients cannot reach {name} on {host}, which is not one of its service nodes{advice}"
        ));
    }
    warnings
}

/// Returns warnings if `hosts` may differ from the hosts that can access a target's block device.
fn device_warnings(site: Site<'_>, mount: &Mount<'_>, name: &str, hosts: &[HostId]) -> Vec<String> {
    let mut warnings = Vec::new();
    let serial = mount.target.serial.as_deref();
    if serial.is_none() {
        warnings.push(format!("{name} has no serial, so its failover hosts cannot be determined"));
    }
    if let Some(file) = serial.and_then(|serial| serial.strip_prefix("loop:"))
        && hosts.len() > 1
    {
        warnings.push(format!("{name} can fail over only if {file} is the same file on all its hosts"));
    }

    for (host, paths) in
        site.other_hosts_with_device(mount).into_iter().filter(|(host, _)| !hosts.contains(host))
    {
        let paths = paths.join(", ");
        warnings.push(format!(
            "{name} cannot fail over to {host}, where its device is named {paths}; give the device the \
             same name on all hosts"
        ));
    }
    warnings
}
