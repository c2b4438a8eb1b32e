//! Merges the drafts of several input files.
//!
//! Files may describe the same servers, as an `ldev.conf` and a CIB do. In that case the first definition is
//! used, and a stricter later definition is an error. Files may also describe separate pairs of servers,
//! which can reuse names and device paths.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_base::host_name::short_name;

use super::report::Report;
use crate::draft::{Cloned, Draft, Group, Host, Resource};

/// Prefixes of device names that identify the same disk on every host.
const GLOBAL_NAMES: [&str; 4] = ["/dev/disk/by-id/", "/dev/disk/by-uuid/", "UUID=", "PARTUUID="];

/// Merges `more`, the draft of the next file, into `all`.
pub(super) fn merge(all: &mut Draft, mut more: Draft, report: &mut Report) {
    for (key, value) in std::mem::take(&mut more.cluster) {
        match all.cluster.iter().find(|(known, _)| *known == key) {
            None => all.cluster.push((key, value)),
            Some((_, first)) if *first == value => {}
            Some((_, first)) => report.warn(format!(
                "cluster setting {key}={value} is ignored: an earlier file sets it to {first}"
            )),
        }
    }
    for host in std::mem::take(&mut more.hosts) {
        merge_host(&mut all.hosts, host, report);
    }
    all.processes.append(&mut more.processes);
    more.groups.retain(|group| !is_duplicate(&all.groups, group, report));
    // Each pair of servers may have been a separate cluster with the same clones.
    more.clones.retain(|clone| !extend_clone(&mut all.clones, clone));
    rename_clashes(all, &mut more, report);
    all.groups.append(&mut more.groups);
    all.clones.append(&mut more.clones);
}

fn merge_host(hosts: &mut Vec<Host>, host: Host, report: &mut Report) {
    let Some(known) = hosts.iter_mut().find(|known| known.name == host.name) else { return hosts.push(host) };
    let fencing_agrees = fill(&mut known.fencing, host.fencing);
    let address_agrees = fill(&mut known.settings, host.settings);
    if !fencing_agrees || !address_agrees {
        report.error(format!(
            "host {}: an earlier file has different fence devices or a different address, and \
                 takes precedence; check these settings by hand",
            host.name
        ));
    }
}

/// Uses `later` if `first` is empty. Returns false if both have entries and these differ.
fn fill<T: PartialEq>(first: &mut Vec<T>, later: Vec<T>) -> bool {
    if first.is_empty() {
        *first = later;
        return true;
    }
    later.is_empty() || *first == later
}

/// Adds the hosts of `clone` to an existing clone with the same resources. Returns false if there is no such
/// clone.
fn extend_clone(clones: &mut [Cloned], clone: &Cloned) -> bool {
    let Some(known) = clones.iter_mut().find(|known| known.resources == clone.resources) else {
        return false;
    };
    let added: Vec<String> = clone.hosts.iter().filter(|host| !known.hosts.contains(host)).cloned().collect();
    known.hosts.extend(added);
    true
}

fn device(resource: &Resource) -> Option<&str> {
    let names = ["target", "dataset", "device", "pool"];
    let (_, value) = resource.parameters.iter().find(|(name, _)| names.contains(&name.as_str()))?;
    Some(value.trim_end_matches('/'))
}

/// Returns whether two groups have a host in common. A short host name matches a fully qualified one, because
/// files may differ in this.
fn share_host(left: &Group, right: &Group) -> bool {
    let is_same =
        |left: &str, right: &str| left == right || left == short_name(right) || short_name(left) == right;
    left.hosts().any(|host| right.hosts().any(|other| is_same(host, other)))
}

fn is_same_resource(left: &Resource, right: &Resource) -> bool {
    match (device(left), device(right)) {
        (None, None) => left.name == right.name,
        (left, right) => left == right,
    }
}

/// Returns whether an earlier file already defines a resource of this group. If so, the caller drops the
/// group, and this function reports a warning, or an error if settings are lost.
fn is_duplicate(earlier: &[Group], group: &Group, report: &mut Report) -> bool {
    for known in earlier {
        let is_known =
            |resource: &&Resource| known.resources.iter().any(|other| is_same_resource(resource, other));
        let Some(resource) = group.resources.iter().find(is_known) else { continue };
        let is_global =
            device(resource).is_some_and(|name| GLOBAL_NAMES.iter().any(|start| name.starts_with(start)));
        let root = &group.root;
        let first = &known.root;
        if !is_global && !share_host(known, group) {
            if let Some(device) = device(resource) {
                report.warn(format!(
                    "group {root} and group {first} of an earlier file both use the device name \
                         {device}, but on different hosts; check that these are different disks"
                ));
            }
            continue;
        }
        if covers(known, group) {
            report.warn(format!(
                "group {root} is skipped: an earlier file already defines it as group {first}"
            ));
        } else {
            report.error(format!(
                "group {root}: an earlier file has {} in group {first}, but with other hosts, resources or settings; \
                 name the more complete file first, or merge the groups by hand",
                resource.name
            ));
        }
        return true;
    }
    false
}

/// Returns whether `first` has all resources and restrictions of `later`.
fn covers(first: &Group, later: &Group) -> bool {
    fn is_subset<T: PartialEq>(part: &[T], whole: &[T]) -> bool {
        part.iter().all(|item| whole.contains(item))
    }
    let has_resource = |resource: &Resource| {
        first.resources.iter().any(|known| {
            // The mount points of an `ldev.conf` are guesses.
            let mut parameters = resource.parameters.iter().filter(|(name, _)| name != "mountpoint");
            is_same_resource(known, resource)
                && parameters.all(|pair| Some(&*pair.1) == device(known) || known.parameters.contains(pair))
                && is_subset(&resource.after, &known.after)
                && is_subset(&resource.operations, &known.operations)
                && is_subset(&resource.failures, &known.failures)
        })
    };
    first.hosts().all(|host| later.hosts().any(|other| other == host))
        && is_subset(&later.apart_from, &first.apart_from)
        && is_subset(&later.prefers, &first.prefers)
        && later.resources.iter().all(has_resource)
        && later.resources.iter().all(|resource| {
            parent(later, resource).is_none_or(|required| starts_after(first, resource, required))
        })
}

fn parent<'a>(group: &'a Group, resource: &Resource) -> Option<&'a Resource> {
    group.resources.iter().find(|parent| parent.dependents.contains(&resource.name))
}

/// Returns whether the group starts its counterpart of `resource` after its counterpart of `required`.
fn starts_after(group: &Group, resource: &Resource, required: &Resource) -> bool {
    let own = group.resources.iter().find(|known| is_same_resource(known, resource));
    let mut ancestors = std::iter::successors(own, |child| parent(group, child)).skip(1);
    ancestors.any(|ancestor| is_same_resource(ancestor, required))
}

/// Appends a host name to each resource name that an earlier file uses, and updates the references to it.
fn rename_clashes(all: &Draft, more: &mut Draft, report: &mut Report) {
    let in_groups = all.groups.iter().flat_map(|group| &group.resources);
    let in_clones = all.clones.iter().flat_map(|clone| &clone.resources);
    let taken: BTreeSet<&String> = in_groups.chain(in_clones).map(|resource| &resource.name).collect();
    let groups = more.groups.iter().map(|group| (&group.home, &group.resources));
    let clones = more.clones.iter().filter_map(|clone| Some((clone.hosts.first()?, &clone.resources)));
    let mut new_names = BTreeMap::new();
    for (host, resources) in groups.chain(clones) {
        for Resource { name, .. } in resources.iter().filter(|resource| taken.contains(&resource.name)) {
            report.warn(format!(
                "resource {name} is renamed to {name}-{host}, because an earlier file uses the name"
            ));
            new_names.insert(name.clone(), format!("{name}-{host}"));
        }
    }
    let rename = |name: &mut String| {
        if let Some(new_name) = new_names.get(name) {
            name.clone_from(new_name);
        }
    };
    for group in &mut more.groups {
        [&mut group.root].into_iter().chain(&mut group.prefers).chain(&mut group.apart_from).for_each(rename);
    }
    let in_groups = more.groups.iter_mut().flat_map(|group| &mut group.resources);
    for resource in in_groups.chain(more.clones.iter_mut().flat_map(|clone| &mut clone.resources)) {
        [&mut resource.name]
            .into_iter()
            .chain(&mut resource.dependents)
            .chain(&mut resource.after)
            .for_each(rename);
    }
}
