//! Builds resource groups, with home and failover hosts, from the discovered targets.

use std::collections::{BTreeMap, BTreeSet};

use super::disks::is_stable_name;
use super::parse::{Disk, Found, LdevLine, Mount, is_mgs};
pub use crate::draft::{Group, Resource};

/// A Lustre target, with the data from all hosts and `ldev.conf` files combined.
#[derive(Debug, Default)]
struct Target {
    label: String,
    device: String,
    zfs: bool,
    mountpoint: Option<String>,
    /// Hosts that have the target mounted.
    mounted_on: BTreeSet<String>,
    /// Hosts on which the device is visible.
    visible_on: BTreeSet<String>,
    /// The device name on each host.
    device_names: BTreeMap<String, String>,
    /// The home host in `ldev.conf`.
    ldev_home: Option<String>,
    /// The failover host in `ldev.conf`.
    ldev_failover: Option<String>,
}

impl Target {
    fn pool(&self) -> Option<&str> {
        if self.zfs { self.device.split('/').next() } else { None }
    }

    fn known_hosts(&self) -> impl Iterator<Item = &String> {
        self.visible_on.iter().chain(&self.ldev_home).chain(&self.ldev_failover)
    }

    /// Records that `host` sees the target's device under this name.
    fn add_device_name(&mut self, host: &str, device: &str) {
        self.visible_on.insert(host.to_owned());
        self.device_names.entry(host.to_owned()).or_insert_with(|| device.to_owned());
    }

    /// Returns a warning if the device name may not identify the same disk on every host.
    fn device_name_warning(&self, name: &str) -> Option<String> {
        let device = &self.device;
        if self.zfs {
            return None;
        }
        if !is_stable_name(device) {
            return Some(format!(
                "DANGER: {device} may refer to a different disk on each host; for target {name}, use a link \
                 in /dev/disk/by-id that exists on all hosts"
            ));
        }
        let (host, other) = self.device_names.iter().find(|(_, other)| *other != device)?;
        Some(format!(
            "the device of {name} is named {other} on {host}; give it one name on all hosts (`alias` in \
             multipath.conf)"
        ))
    }
}

/// Builds one resource group for each ZFS pool, and one for each target outside a pool. Also returns
/// warnings.
///
/// `inventories` has what was found on each host, and `ldev` the lines of an additional `ldev.conf`.
/// `mountpoints` is the parent directory for targets whose mount point is unknown.
pub fn groups(
    inventories: &[(String, Found)],
    ldev: &[LdevLine],
    mountpoints: &str,
) -> (Vec<Group>, Vec<String>) {
    let targets = targets(inventories, ldev);
    let names = resource_names(&targets);

    let mut groups = Vec::new();
    for members in members_of_each_group(&targets, &names) {
        groups.push(group(&members, inventories, mountpoints));
    }
    rename_duplicate_roots(&mut groups);
    groups.iter_mut().for_each(Group::depend_on_root);

    (groups, host_warnings(inventories, &targets))
}

/// Returns the targets of each group, each with its resource name. The targets of one pool share a group. The
/// groups are in the order of their first targets.
fn members_of_each_group<'a>(targets: &'a [Target], names: &'a [String]) -> Vec<Vec<(&'a Target, &'a str)>> {
    let mut members_by_first_index: BTreeMap<usize, Vec<(&Target, &str)>> = BTreeMap::new();
    let mut first_index_by_pool: BTreeMap<(&str, usize), usize> = BTreeMap::new();
    for (index, (target, name)) in targets.iter().zip(names).enumerate() {
        let first_index = match target.pool() {
            Some(pool) => {
                // The name alone does not identify a pool, because different hosts may use the same name.
                *first_index_by_pool.entry((pool, pool_identity(targets, pool, target))).or_insert(index)
            }
            None => index,
        };
        members_by_first_index.entry(first_index).or_default().push((target, name));
    }
    members_by_first_index.into_values().collect()
}

/// Returns the warnings of each host's probe, and one for each pool without a target.
fn host_warnings(inventories: &[(String, Found)], targets: &[Target]) -> Vec<String> {
    let used_pools: BTreeSet<&str> = targets.iter().filter_map(Target::pool).collect();
    let mut warnings = Vec::new();
    for (host, inventory) in inventories {
        for pool in inventory.pools.iter().filter(|pool| !used_pools.contains(pool.as_str())) {
            warnings.push(format!("pool {pool} on {host} has no Lustre target and was skipped"));
        }
        warnings.extend(inventory.warnings.iter().map(|warning| format!("{host}: {warning}")));
    }
    warnings
}

/// Identifies the pool of `target` by the index of the first target in that pool. Pools with the same name on
/// unrelated hosts are different pools.
fn pool_identity(targets: &[Target], pool: &str, target: &Target) -> usize {
    let hosts: BTreeSet<&String> = target.known_hosts().collect();
    let first = targets.iter().position(|other| {
        other.pool() == Some(pool)
            && (hosts.is_empty() || other.known_hosts().any(|host| hosts.contains(host)))
    });
    first.unwrap_or(0)
}

/// A target label, and a string that distinguishes targets with the same label.
type Key = (String, String);

/// Collects targets and merges the records of the same target.
#[derive(Default)]
struct Targets(BTreeMap<Key, Target>);

impl Targets {
    fn add_host(&mut self, host: &str, inventory: &Found) {
        // A mount shows the device name and the mount point that are really in use.
        for Mount { device, mountpoint, label } in &inventory.mounts {
            let is_dataset = !device.starts_with('/');
            let target = self.entry(label, device, is_dataset, mgs_uuid(inventory, device, label));
            target.add_device_name(host, device);
            target.device.clone_from(device);
            target.mountpoint = Some(mountpoint.clone());
            target.mounted_on.insert(host.to_owned());
        }

        for (dataset, label) in &inventory.datasets {
            self.entry(label, dataset, true, "").add_device_name(host, dataset);
        }

        // Prefer the device path of a mount, because blkid may show only one path of a multipath device.
        for Disk { device, label, .. } in &inventory.devices {
            let mut mounts = inventory.mounts.iter().filter(|mount| mount.label == *label);
            if !mounts.any(|mount| !is_mgs(label) || mount.device == *device) {
                self.entry(label, device, false, mgs_uuid(inventory, device, label))
                    .add_device_name(host, device);
            }
        }
    }

    /// Adds the home and failover host from a line of `ldev.conf`, unless an earlier line has set them.
    fn add_ldev_line(&mut self, line: &LdevLine) {
        let target = match self.find_mgs(line) {
            Some(key) => self.0.entry(key).or_default(),
            None => {
                let discriminator = if is_mgs(&line.label) { line.device.as_str() } else { "" };
                self.entry(&line.label, &line.device, line.zfs, discriminator)
            }
        };
        target.ldev_home.get_or_insert_with(|| line.local.clone());
        if target.ldev_failover.is_none() {
            target.ldev_failover.clone_from(&line.foreign);
        }
    }

    /// Returns a target, and adds it first if it is new.
    ///
    /// A block device may have a different name on each host, so it is identified by its label. A ZFS target
    /// is also identified by its dataset name. Several file systems may each have a target labeled `MGS`;
    /// `discriminator` distinguishes these.
    fn entry(&mut self, label: &str, device: &str, zfs: bool, discriminator: &str) -> &mut Target {
        let discriminator = if zfs { device } else { discriminator };
        let target = self.0.entry((label.to_owned(), discriminator.to_owned())).or_default();
        if target.device.is_empty() {
            target.label = label.to_owned();
            target.device = device.to_owned();
            target.zfs = zfs;
        }
        target
    }

    /// Finds the known MGS that a line of `ldev.conf` refers to. The file may use a different label for the
    /// MGS than the disk has.
    fn find_mgs(&self, line: &LdevLine) -> Option<Key> {
        if !is_mgs(&line.label) {
            return None;
        }
        let all_mgs: Vec<(&Key, &Target)> = self.0.iter().filter(|((label, _), _)| is_mgs(label)).collect();

        // `ldev.conf` may use another name for a block device. If no MGS has the same device name, look for
        // an MGS on the hosts that the line names.
        let with_same_device = all_mgs.iter().find(|(_, target)| target.device == line.device);
        let on_same_hosts = all_mgs.iter().find(|(_, target)| {
            let mut hosts = [&line.local].into_iter().chain(&line.foreign);
            !target.zfs && !line.zfs && hosts.any(|host| target.visible_on.contains(host))
        });
        with_same_device.or(on_same_hosts).map(|(key, _)| (*key).clone())
    }
}

/// Combines what the hosts and the `ldev.conf` files report about each target.
fn targets(inventories: &[(String, Found)], ldev: &[LdevLine]) -> Vec<Target> {
    let mut targets = Targets::default();
    for (host, inventory) in inventories {
        targets.add_host(host, inventory);
    }

    // The lines of `ldev.conf` are added last, so that a device name that was seen on a host takes
    // precedence.
    for line in inventories.iter().flat_map(|(_, inventory)| &inventory.ldev).chain(ldev) {
        targets.add_ldev_line(line);
    }
    targets.0.into_values().collect()
}

/// Returns the UUID that distinguishes an MGS from others with the same label, or nothing for other targets.
fn mgs_uuid<'a>(inventory: &'a Found, device: &str, label: &str) -> &'a str {
    if !is_mgs(label) {
        return "";
    }
    let disk = inventory.devices.iter().find(|disk| disk.device == device);
    disk.and_then(|disk| disk.uuid.as_deref()).unwrap_or_default()
}

/// Returns the resource name of each target: its label, plus its device if several targets have that label.
fn resource_names(targets: &[Target]) -> Vec<String> {
    let mut names = Vec::new();
    for Target { label, device, .. } in targets {
        if targets.iter().filter(|other| other.label == *label).count() == 1 {
            names.push(label.clone());
        } else {
            names.push(format!("{label}-{}", device.trim_start_matches('/').replace('/', "-")));
        }
    }
    names
}

/// Builds the group of one pool's targets, or of one target on a block device. Each target comes with the
/// name of its resource. `inventories` is what the probes have found on each host. `mountpoints` is the
/// directory for the targets whose mount point is unknown.
fn group(members: &[(&Target, &str)], inventories: &[(String, Found)], mountpoints: &str) -> Group {
    let targets: Vec<&Target> = members.iter().map(|(target, _)| *target).collect();
    let pool = targets.first().and_then(|target| target.pool());
    let home = home_host(&targets, pool, inventories).cloned().unwrap_or_default();
    let failover = failover_hosts(&targets, &home);

    // The notes become comments in the file, for the administrator who reviews it.
    let mut notes = Vec::new();
    for (target, name) in members {
        // Without probed hosts, nothing is known about mounts.
        if !inventories.is_empty() {
            notes.extend(mount_note(target, name, &home));
        }
        if let Some(other) = &target.ldev_home
            && *other != home
        {
            notes.push(format!("ldev.conf lists {other} as the home host of {name}"));
        }
    }
    notes.extend(members.iter().filter_map(|(target, name)| target.device_name_warning(name)));

    // The first resource is the root, which starts before the others: the pool if there is one.
    let mut resources = Vec::new();
    if let Some(pool) = pool {
        resources.push(Resource::new(pool, "heartbeat/ZFS", &[("pool", pool)]));
    }
    for (target, name) in members {
        let mountpoint = target.mountpoint.clone().unwrap_or_else(|| format!("{mountpoints}/{name}"));
        if target.mountpoint.is_none() {
            notes.push(format!("the mount point of {name} is unknown; assuming {mountpoint}"));
        }
        let parameters = [("target", target.device.as_str()), ("mountpoint", mountpoint.as_str())];
        resources.push(Resource::new(name, "lustre/Lustre", &parameters));
    }

    let root = resources.first().map(|root| root.name.clone()).unwrap_or_default();
    Group { root, home, failover, resources, notes, ..Group::default() }
}

/// Chooses the home host of a group: the one in `ldev.conf`, else one that has mounted a target, else one
/// that has imported the pool, else one that sees a device.
fn home_host<'a>(
    targets: &[&'a Target],
    pool: Option<&str>,
    inventories: &'a [(String, Found)],
) -> Option<&'a String> {
    let in_ldev_conf = targets.iter().find_map(|target| target.ldev_home.as_ref());
    let with_mount = targets.iter().find_map(|target| target.mounted_on.first());
    let with_pool = inventories
        .iter()
        .find(|(_, inventory)| inventory.pools.iter().any(|other| Some(other.as_str()) == pool));
    let with_device = targets.iter().find_map(|target| target.visible_on.first());
    in_ldev_conf.or(with_mount).or(with_pool.map(|(host, _)| host)).or(with_device)
}

/// Returns the failover hosts in `ldev.conf`, and the other hosts that see a block device. A dataset is
/// visible only where its pool is imported.
fn failover_hosts(targets: &[&Target], home: &str) -> Vec<String> {
    let in_ldev_conf = targets.iter().filter_map(|target| target.ldev_failover.as_ref());
    let with_device = targets.iter().filter(|target| !target.zfs).flat_map(|target| &target.visible_on);

    let mut hosts = Vec::new();
    for host in in_ldev_conf.chain(with_device) {
        if host != home && !hosts.contains(host) {
            hosts.push(host.clone());
        }
    }
    hosts
}

/// Returns a note unless the target is mounted on its home host and nowhere else.
fn mount_note(target: &Target, name: &str, home: &str) -> Option<String> {
    let hosts: Vec<&str> = target.mounted_on.iter().map(String::as_str).collect();
    match hosts[..] {
        [] => Some(format!("{name} was not mounted on any of the probed hosts")),
        [host] if host == home => None,
        [host] => Some(format!("{name} is currently mounted on {host}, which is not its home host")),
        _ => Some(format!(
            "DANGER: {name} is mounted on several hosts at the same time: {}. Unmount it on all but one \
             host, then check the file system",
            hosts.join(", ")
        )),
    }
}

/// Appends the home host to the names of pools that share a name, because resource names must be unique.
fn rename_duplicate_roots(groups: &mut [Group]) {
    let roots: Vec<String> = groups.iter().map(|group| group.root.clone()).collect();
    for group in groups.iter_mut() {
        if roots.iter().filter(|root| **root == group.root).count() > 1 {
            group.root = format!("{}-{}", group.root, group.home);
            if let Some(root) = group.resources.first_mut() {
                root.name = group.root.clone();
            }
        }
    }
}

#[cfg(test)]
#[path = "layout_tests.rs"]
mod tests;
