//! Builds resource groups, with home and failover hosts, from the discovered targets.

use std::collections::{BTreeMap, BTreeSet};

use super::disks::is_stable_name;
use super::parse::{Found, LdevLine, Mount, is_mgs};
pub use crate::draft::{Group, Resource};

/// A Lustre target, with the data from all hosts and `ldev.conf` files combined.
#[derive(Debug, Default)]
struct Target {
    label: String,
    device: String,
    zfs: bool,
    mountpoint: Option<String>,
    /// Hosts that have the target mounted.
    mounted: BTreeSet<String>,
    /// Hosts on which the device is visible.
    seen: BTreeSet<String>,
    /// The device name on each host.
    device_names: BTreeMap<String, String>,
    local: Option<String>,
    foreign: Option<String>,
}

impl Target {
    fn pool(&self) -> Option<&str> {
        self.zfs.then(|| self.device.split('/').next().unwrap_or(&self.device))
    }

    /// Returns a warning if the device name may not identify the same disk on every host.
    fn device_name_warning(&self, name: &str) -> Option<String> {
        let device = &self.device;
        if self.zfs {
            return None;
        }
        if !is_stable_name(device) {
            return Some(format!(
                "DANGER: {device} may be another disk on another host; for target {name}, use a \
                     link in /dev/disk/by-id that exists on all hosts"
            ));
        }
        let (host, other) = self.device_names.iter().find(|(_, other)| *other != device)?;
        Some(format!(
            "the device of {name} is named {other} on {host}; give it one name on all hosts \
                 (`alias` in multipath.conf)"
        ))
    }
}

/// Builds groups from the host inventories and from the lines of an additional `ldev.conf`. Also returns
/// warnings.
///
/// `mountpoints` is the parent directory for targets whose mount point is unknown.
pub fn groups(found: &[(String, Found)], ldev: &[LdevLine], mountpoints: &str) -> (Vec<Group>, Vec<String>) {
    let mut warnings = Vec::new();
    let targets = targets(found, ldev);
    let names = names(&targets);
    // Make one group for each pool and one for each target outside a pool, ordered by target label.
    let mut roots: BTreeMap<usize, Vec<(&Target, &str)>> = BTreeMap::new();
    let mut first: BTreeMap<(&str, usize), usize> = BTreeMap::new();
    for (index, (target, name)) in targets.iter().zip(&names).enumerate() {
        let of_pool = |pool| *first.entry((pool, pool_identity(&targets, pool, target))).or_insert(index);
        roots.entry(target.pool().map_or(index, of_pool)).or_default().push((target, name));
    }
    let mut groups: Vec<Group> = roots.values().map(|members| group(members, found, mountpoints)).collect();
    rename_duplicate_roots(&mut groups);
    groups.iter_mut().for_each(Group::depend_on_root);
    let used: BTreeSet<&str> = targets.iter().filter_map(Target::pool).collect();
    for (host, found) in found {
        for pool in found.pools.iter().filter(|pool| !used.contains(pool.as_str())) {
            warnings.push(format!("pool {pool} on {host} has no Lustre target and was skipped"));
        }
        warnings.extend(found.warnings.iter().map(|warning| format!("{host}: {warning}")));
    }
    (groups, warnings)
}

/// Identifies the pool of `target` by the index of the first target in that pool. Pools with the same name on
/// unrelated hosts are different pools.
fn pool_identity(targets: &[Target], pool: &str, target: &Target) -> usize {
    let hosts = |target: &Target| -> BTreeSet<String> {
        target.seen.iter().chain(&target.local).chain(&target.foreign).cloned().collect()
    };
    let own = hosts(target);
    let same =
        |other: &Target| other.pool() == Some(pool) && (own.is_empty() || !hosts(other).is_disjoint(&own));
    targets.iter().position(same).unwrap_or(0)
}

/// A target label, and a string that distinguishes targets with the same label.
type Key = (String, String);

/// Collects targets and merges the records of the same target.
#[derive(Default)]
struct Targets(BTreeMap<Key, Target>);

impl Targets {
    /// Records a target and returns its key.
    ///
    /// A block device may have a different name on each host, so it is identified by its label. A ZFS target
    /// is also identified by its dataset name. Several file systems may each have a target labeled `MGS`;
    /// `discriminator` distinguishes these.
    fn record(
        &mut self,
        label: &str,
        device: &str,
        zfs: bool,
        discriminator: &str,
        host: Option<&str>,
    ) -> Key {
        let discriminator = if zfs { device } else { discriminator };
        let key = (label.to_owned(), discriminator.to_owned());
        let target = self.0.entry(key.clone()).or_default();
        if target.device.is_empty() {
            target.label = label.to_owned();
            target.device = device.to_owned();
            target.zfs = zfs;
        }
        if let Some(host) = host {
            target.seen.insert(host.to_owned());
            target.device_names.entry(host.to_owned()).or_insert_with(|| device.to_owned());
        }
        key
    }

    /// Finds the known MGS that a line of `ldev.conf` refers to. The file may use a different label for the
    /// MGS than the disk has.
    fn find_mgs(&self, line: &LdevLine) -> Option<Key> {
        let mgs = || self.0.iter().filter(|(key, _)| is_mgs(&key.0) && is_mgs(&line.label));
        let host = |host: &String| *host == line.local || Some(host) == line.foreign.as_ref();
        let is_on_same_hosts = |target: &Target| !target.zfs && !line.zfs && target.seen.iter().any(host);
        let same = mgs().find(|(_, target)| target.device == line.device);
        same.or_else(|| mgs().find(|(_, target)| is_on_same_hosts(target))).map(|(key, _)| key.clone())
    }
}

fn targets(found: &[(String, Found)], ldev: &[LdevLine]) -> Vec<Target> {
    let mut targets = Targets::default();
    let mut mounts = Vec::new();
    for (host, found) in found {
        let uuid = |device: &str, label: &str| -> String {
            let disk = found.devices.iter().find(|disk| disk.device == device && is_mgs(label));
            disk.and_then(|disk| disk.uuid.clone()).unwrap_or_default()
        };
        for mount in &found.mounts {
            let zfs = !mount.device.starts_with('/');
            let discriminator = uuid(&mount.device, &mount.label);
            let key = targets.record(&mount.label, &mount.device, zfs, &discriminator, Some(host));
            mounts.push((key, host.clone(), mount.mountpoint.clone(), mount.device.clone()));
        }
        for (dataset, label) in &found.datasets {
            targets.record(label, dataset, true, "", Some(host));
        }
        for disk in &found.devices {
            // Prefer the device path of the mount, because blkid may show only one path of a multipath
            // device.
            let mounted = |mount: &Mount| {
                mount.label == disk.label && (!is_mgs(&disk.label) || mount.device == disk.device)
            };
            if !found.mounts.iter().any(mounted) {
                let discriminator = uuid(&disk.device, &disk.label);
                targets.record(&disk.label, &disk.device, false, &discriminator, Some(host));
            }
        }
    }
    for (key, host, mountpoint, device) in mounts {
        if let Some(target) = targets.0.get_mut(&key) {
            target.device = device;
            target.mountpoint = Some(mountpoint);
            target.mounted.insert(host);
        }
    }
    for line in found.iter().flat_map(|(_, found)| &found.ldev).chain(ldev) {
        let discriminator = if is_mgs(&line.label) { line.device.as_str() } else { "" };
        let key = targets.find_mgs(line);
        let key =
            key.unwrap_or_else(|| targets.record(&line.label, &line.device, line.zfs, discriminator, None));
        if let Some(target) = targets.0.get_mut(&key) {
            target.local.get_or_insert_with(|| line.local.clone());
            if target.foreign.is_none() {
                target.foreign = line.foreign.clone();
            }
        }
    }
    targets.0.into_values().collect()
}

/// Returns the resource name of each target: its label, plus its device if several targets have that label.
fn names(targets: &[Target]) -> Vec<String> {
    let count = |label: &str| targets.iter().filter(|target| target.label == label).count();
    targets
        .iter()
        .map(|target| match count(&target.label) {
            1 => target.label.clone(),
            _ => format!("{}-{}", target.label, target.device.trim_start_matches('/').replace('/', "-")),
        })
        .collect()
}

fn group(members: &[(&Target, &str)], found: &[(String, Found)], mountpoints: &str) -> Group {
    let pool = members.first().and_then(|(target, _)| target.pool());
    let mut notes = Vec::new();
    let first =
        |hosts: &dyn Fn(&Target) -> Option<String>| members.iter().find_map(|(target, _)| hosts(target));
    let local = first(&|target| target.local.clone());
    let mounted = first(&|target| target.mounted.first().cloned());
    let imported = pool.and_then(|pool| {
        let has = |found: &Found| found.pools.iter().any(|other| other == pool);
        found.iter().find(|(_, found)| has(found)).map(|(host, _)| host.clone())
    });
    let seen = first(&|target| target.seen.iter().next().cloned());
    let home = local.clone().or(mounted).or(imported).or(seen).unwrap_or_default();
    let mut failover: Vec<String> = Vec::new();
    let foreign = members.iter().filter_map(|(target, _)| target.foreign.clone());
    let seen = members.iter().filter(|(target, _)| !target.zfs).flat_map(|(target, _)| target.seen.clone());
    for host in foreign.chain(seen) {
        if host != home && !failover.contains(&host) {
            failover.push(host);
        }
    }
    for (target, name) in members {
        let places: Vec<&str> = target.mounted.iter().map(String::as_str).collect();
        match places.as_slice() {
            [] if !found.is_empty() => {
                notes.push(format!("{name} was not mounted on any of the probed hosts"))
            }
            [place] if *place != home => {
                notes.push(format!("{name} is currently mounted on {place}, which is not its home host"))
            }
            [_, _, ..] => notes.push(format!(
                "DANGER: {name} is mounted on several hosts at the same time: {}. Unmount it on \
                     all but one host, then check the file system",
                places.join(", ")
            )),
            _ => {}
        }
        if let Some(other) = &target.local
            && *other != home
        {
            notes.push(format!("ldev.conf lists {other} as the home host of {name}"));
        }
    }
    notes.extend(members.iter().filter_map(|(target, name)| target.device_name_warning(name)));
    let mut resources = Vec::new();
    if let Some(pool) = pool {
        resources.push(Resource::new(pool, "heartbeat/ZFS", &[("pool", pool)]));
    }
    for (target, name) in members {
        let mountpoint = target.mountpoint.clone().unwrap_or_else(|| {
            notes.push(format!("the mount point of {name} is unknown; assuming {mountpoints}/{name}"));
            format!("{mountpoints}/{name}")
        });
        let parameters = [("target", target.device.as_str()), ("mountpoint", mountpoint.as_str())];
        resources.push(Resource::new(name, "lustre/Lustre", &parameters));
    }
    let root = resources.first().map(|root| root.name.clone()).unwrap_or_default();
    Group { root, home, failover, resources, notes, ..Group::default() }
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
