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
pub(crate) fn merge(all: &mut Draft, mut more: Draft, report: &mut Report) {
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
    more.groups = without_duplicates(more.groups, &all.groups, report);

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
            "host {}: an earlier file has different fence devices or a different address, and takes \
             precedence; check these settings by hand",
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

/// Returns whether two groups have a host in common.
fn share_host(left: &Group, right: &Group) -> bool {
    left.hosts().any(|host| right.hosts().any(|other| is_same_host(host, other)))
}

/// A short host name matches a fully qualified one, because files may differ in this.
fn is_same_host(left: &str, right: &str) -> bool {
    left == right || left == short_name(right) || short_name(left) == right
}

fn is_same_resource(left: &Resource, right: &Resource) -> bool {
    match (device(left), device(right)) {
        (None, None) => left.name == right.name,
        (left, right) => left == right,
    }
}

/// Drops the groups with a resource that an earlier file already defines. Reports a warning for each, or an
/// error if settings are lost.
fn without_duplicates(groups: Vec<Group>, earlier: &[Group], report: &mut Report) -> Vec<Group> {
    let mut kept = Vec::new();
    'groups: for group in groups {
        for first in earlier {
            let Some(resource) = common_resource(&group, first) else { continue };

            // A device name that is not globally unique, such as `/dev/sdb`, may refer to different disks on
            // different hosts.
            if has_global_name(resource) || share_host(first, &group) {
                report_duplicate(&group, first, resource, report);
                continue 'groups;
            }
            if let Some(device) = device(resource) {
                report.warn(format!(
                    "group {} (in this file) and group {} (in an earlier file) both use the device name \
                     {device}, but on different hosts; check that these are different disks",
                    group.root, first.root
                ));
            }
        }
        kept.push(group);
    }
    kept
}

/// Returns the first resource of `group` that `other` has too.
fn common_resource<'a>(group: &'a Group, other: &Group) -> Option<&'a Resource> {
    group
        .resources
        .iter()
        .find(|resource| other.resources.iter().any(|known| is_same_resource(resource, known)))
}

fn has_global_name(resource: &Resource) -> bool {
    device(resource).is_some_and(|name| GLOBAL_NAMES.iter().any(|prefix| name.starts_with(prefix)))
}

fn report_duplicate(group: &Group, first: &Group, resource: &Resource, report: &mut Report) {
    let root = &group.root;
    if covers(first, group) {
        report.warn(format!(
            "group {root} is skipped: an earlier file already defines it as group {}",
            first.root
        ));
    } else {
        report.error(format!(
            "group {root}: an earlier file has the resource {} in group {}, but the two groups differ in \
             their hosts, resources or settings; put the more complete file first on the command line, or \
             merge the groups by hand",
            resource.name, first.root
        ));
    }
}

/// Returns whether `first` has all resources and restrictions of `later`.
fn covers(first: &Group, later: &Group) -> bool {
    let has_no_other_host = first.hosts().all(|host| later.hosts().any(|other| other == host));
    let has_rules =
        is_subset(&later.apart_from, &first.apart_from) && is_subset(&later.prefers, &first.prefers);
    let has_resources = later
        .resources
        .iter()
        .all(|resource| first.resources.iter().any(|known| covers_resource(known, resource)));
    let has_order = later.resources.iter().all(|resource| {
        parent(later, resource).is_none_or(|required| starts_after(first, resource, required))
    });
    let has_shared_dependents = is_subset(&shared_dependents(later), &shared_dependents(first));
    has_no_other_host && has_rules && has_resources && has_order && has_shared_dependents
}

/// Returns the dependents of this group's resources that are not members of this group. Such a dependent has
/// parents in several groups, and another group lists it.
fn shared_dependents(group: &Group) -> Vec<&String> {
    let dependents = group.resources.iter().flat_map(|resource| &resource.dependents);
    dependents.filter(|name| group.resources.iter().all(|member| member.name != **name)).collect()
}

/// Returns whether `first` is the same resource as `later`, and has all its settings.
fn covers_resource(first: &Resource, later: &Resource) -> bool {
    // Mount points are not compared, because those of an imported `ldev.conf` are only guesses.
    let mut parameters = later.parameters.iter().filter(|(name, _)| name != "mountpoint");
    is_same_resource(first, later)
        && parameters.all(|pair| Some(&*pair.1) == device(first) || first.parameters.contains(pair))
        && is_subset(&later.after, &first.after)
        && is_subset(&later.operations, &first.operations)
        && is_subset(&later.failures, &first.failures)
}

fn is_subset<T: PartialEq>(part: &[T], whole: &[T]) -> bool {
    part.iter().all(|item| whole.contains(item))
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
    let taken: BTreeSet<&String> = all.resources().map(|resource| &resource.name).collect();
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

    for name in resource_names_mut(more) {
        if let Some(new_name) = new_names.get(name) {
            name.clone_from(new_name);
        }
    }
}

/// Returns every place in the draft that holds a resource name. This includes the names of groups and clones,
/// because each is named after its root resource.
fn resource_names_mut(draft: &mut Draft) -> Vec<&mut String> {
    let mut names = Vec::new();
    let mut resources = Vec::new();
    for group in &mut draft.groups {
        names.push(&mut group.root);
        names.extend(group.prefers.iter_mut().chain(&mut group.apart_from));
        resources.extend(&mut group.resources);
    }
    resources.extend(draft.clones.iter_mut().flat_map(|clone| &mut clone.resources));

    for resource in resources {
        names.push(&mut resource.name);
        names.extend(resource.dependents.iter_mut().chain(&mut resource.after));
    }
    names
}
