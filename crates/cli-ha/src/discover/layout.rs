//! From what was found on servers to groups with a home.

use std::collections::{BTreeMap, BTreeSet};

use super::disks::is_same_everywhere;
use super::parse::{Found, LdevLine, Mount, is_mgs};
pub use crate::draft::{Group, Resource};

/// A target, from all that was seen of it.
#[derive(Debug, Default)]
struct Target {
    label: String,
    device: String,
    zfs: bool,
    mountpoint: Option<String>,
    /// Where it is mounted.
    mounted: BTreeSet<String>,
    /// Where its device is seen.
    seen: BTreeSet<String>,
    /// How it is called there.
    called: BTreeMap<String, String>,
    local: Option<String>,
    foreign: Option<String>,
}

impl Target {
    fn pool(&self) -> Option<&str> {
        self.zfs.then(|| self.device.split('/').next().unwrap_or(&self.device))
    }

    /// What is wrong with the name of its device, which must mean the same disk on every host.
    fn name_trouble(&self, name: &str) -> Option<String> {
        let device = &self.device;
        if self.zfs {
            return None;
        }
        if !is_same_everywhere(device) {
            return Some(format!(
                "DANGER: {device} may be another disk on another host: name {name} by a link in /dev/disk/by-id that all have"
            ));
        }
        let (host, other) = self.called.iter().find(|(_, other)| *other != device)?;
        Some(format!(
            "{name} is {other} on {host}: give it one name on all hosts (`alias` in multipath.conf)"
        ))
    }
}

/// Makes groups of what was found on hosts, and of lines of an `ldev.conf` that was given; `mountpoints` is where a target
/// is mounted of which that is not known. Also says what was left out or odd.
pub fn groups(found: &[(String, Found)], ldev: &[LdevLine], mountpoints: &str) -> (Vec<Group>, Vec<String>) {
    let mut warnings = Vec::new();
    let targets = targets(found, ldev);
    let names = names(&targets);
    // Pools and targets that are not in a pool, in the order of their labels.
    let mut roots: BTreeMap<usize, Vec<(&Target, &str)>> = BTreeMap::new();
    let mut first: BTreeMap<(&str, usize), usize> = BTreeMap::new();
    for (index, (target, name)) in targets.iter().zip(&names).enumerate() {
        let of_pool = |pool| *first.entry((pool, pool_host(&targets, pool, target))).or_insert(index);
        roots.entry(target.pool().map_or(index, of_pool)).or_default().push((target, name));
    }
    let mut groups: Vec<Group> = roots.values().map(|members| group(members, found, mountpoints)).collect();
    rename_twins(&mut groups);
    groups.iter_mut().for_each(Group::depend_on_root);
    let used: BTreeSet<&str> = targets.iter().filter_map(Target::pool).collect();
    for (host, found) in found {
        for pool in found.pools.iter().filter(|pool| !used.contains(pool.as_str())) {
            warnings.push(format!("pool {pool} on {host} holds no Lustre target; it is left out"));
        }
        warnings.extend(found.warnings.iter().map(|warning| format!("{host}: {warning}")));
    }
    (groups, warnings)
}

/// Pools of one name on hosts that have nothing to do with each other are not the same pool: the first target's number
/// stands for the pool that this target is in.
fn pool_host(targets: &[Target], pool: &str, target: &Target) -> usize {
    let hosts = |target: &Target| -> BTreeSet<String> {
        target.seen.iter().chain(&target.local).chain(&target.foreign).cloned().collect()
    };
    let own = hosts(target);
    let same =
        |other: &Target| other.pool() == Some(pool) && (own.is_empty() || !hosts(other).is_disjoint(&own));
    targets.iter().position(same).unwrap_or(0)
}

/// A label, and what tells targets of this label apart.
type Key = (String, String);

/// Targets as they are put together.
#[derive(Default)]
struct Targets(BTreeMap<Key, Target>);

impl Targets {
    /// Notes that a target is there. A block device may have another name on each host, so its label says what is the same.
    /// Datasets are told apart by their names as well, and each file system may have an MGS, all with the same label: `apart`
    /// tells those.
    fn note(&mut self, label: &str, device: &str, zfs: bool, apart: &str, host: Option<&str>) -> Key {
        let apart = if zfs { device } else { apart };
        let key = (label.to_owned(), apart.to_owned());
        let target = self.0.entry(key.clone()).or_default();
        if target.device.is_empty() {
            target.label = label.to_owned();
            target.device = device.to_owned();
            target.zfs = zfs;
        }
        if let Some(host) = host {
            target.seen.insert(host.to_owned());
            target.called.entry(host.to_owned()).or_insert_with(|| device.to_owned());
        }
        key
    }

    /// The target that a line of an `ldev.conf` means, which may give an MGS a label of its own.
    fn of_line(&self, line: &LdevLine) -> Option<Key> {
        let mgs = || self.0.iter().filter(|(key, _)| is_mgs(&key.0) && is_mgs(&line.label));
        let host = |host: &String| *host == line.local || Some(host) == line.foreign.as_ref();
        let there = |target: &Target| !target.zfs && !line.zfs && target.seen.iter().any(host);
        let same = mgs().find(|(_, target)| target.device == line.device);
        same.or_else(|| mgs().find(|(_, target)| there(target))).map(|(key, _)| key.clone())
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
            let apart = uuid(&mount.device, &mount.label);
            let key = targets.note(&mount.label, &mount.device, zfs, &apart, Some(host));
            mounts.push((key, host.clone(), mount.mountpoint.clone(), mount.device.clone()));
        }
        for (dataset, label) in &found.datasets {
            targets.note(label, dataset, true, "", Some(host));
        }
        for disk in &found.devices {
            // The path that it is mounted by is as good, and better if blkid shows one path of many.
            let mounted = |mount: &Mount| {
                mount.label == disk.label && (!is_mgs(&disk.label) || mount.device == disk.device)
            };
            if !found.mounts.iter().any(mounted) {
                let apart = uuid(&disk.device, &disk.label);
                targets.note(&disk.label, &disk.device, false, &apart, Some(host));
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
        let apart = if is_mgs(&line.label) { line.device.as_str() } else { "" };
        let key = targets.of_line(line);
        let key = key.unwrap_or_else(|| targets.note(&line.label, &line.device, line.zfs, apart, None));
        if let Some(target) = targets.0.get_mut(&key) {
            target.local.get_or_insert_with(|| line.local.clone());
            if target.foreign.is_none() {
                target.foreign = line.foreign.clone();
            }
        }
    }
    targets.0.into_values().collect()
}

/// Labels as names of resources; those that several targets have are told apart by their devices.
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
            [] if !found.is_empty() => notes.push(format!("{name} was not mounted on any host that was asked")),
            [place] if *place != home => notes.push(format!("{name} is on {place} now")),
            [_, _, ..] => notes.push(format!(
                "DANGER: {name} is mounted on several hosts at once: {}. Unmount all but one, and check the file system",
                places.join(", ")
            )),
            _ => {}
        }
        if let Some(other) = &target.local
            && *other != home
        {
            notes.push(format!("ldev.conf says that {name} belongs to {other}"));
        }
    }
    notes.extend(members.iter().filter_map(|(target, name)| target.name_trouble(name)));
    let mut resources = Vec::new();
    if let Some(pool) = pool {
        resources.push(Resource::new(pool, "heartbeat/ZFS", &[("pool", pool)]));
    }
    for (target, name) in members {
        let mountpoint = target.mountpoint.clone().unwrap_or_else(|| {
            notes.push(format!("the mount point of {name} is not known: {mountpoints}/{name} is a guess"));
            format!("{mountpoints}/{name}")
        });
        let parameters = [("target", target.device.as_str()), ("mountpoint", mountpoint.as_str())];
        resources.push(Resource::new(name, "lustre/Lustre", &parameters));
    }
    let root = resources.first().map(|root| root.name.clone()).unwrap_or_default();
    Group { root, home, failover, resources, notes, ..Group::default() }
}

/// Pools of one name get their home's name as well: names are unique in a configuration.
fn rename_twins(groups: &mut [Group]) {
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
