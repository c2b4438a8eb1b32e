//! Shared resources: resources that have parents in several groups.
//!
//! A shared resource runs on every host on which at least one of its parents runs, as in HALO
//! (`started_groups` in src/resource.rs of commit 476e01d). The resource becomes a clone on the hosts of its
//! parents' groups. Each parent lists the clone's instances among its `children`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_yaml::{Location, Reader};

use super::clones::RawClone;
use super::exclusivity::Exclusivity;
use super::groups::{Forest, Resources};
use super::resource::RawResource;

/// An entry of `dependents` that names a resource which already has a parent.
pub(super) struct ExtraParent {
    pub at: Location,
    pub parent: usize,
}

pub(super) struct Shared {
    pub clone: RawClone,
    parents: Vec<ResourceId>,
}

/// Why a resource cannot have several parents.
enum Unshareable {
    /// The resource with this index must never be active on two hosts. It is either the shared resource or
    /// one of its dependents.
    Exclusive(usize),
    /// The parent with this index is not in a group with a `home_host`. This includes a parent that is in a
    /// clone, or that has several parents itself.
    ParentWithoutGroup(usize),
    ParentsInOneGroup,
}

/// Cuts each resource with several parents out of its tree, and returns a clone for it, because the resource
/// must run on the hosts of all its parents. The caller must instantiate the clones. If a resource cannot
/// become a clone, this function reports the reason.
///
/// Resources are indexes into `raw`. For each group with a `home_host`, `group_hosts` maps the name of the
/// group's root to the group's hosts.
pub(super) fn turn_into_clones(
    reader: &mut Reader,
    raw: &[RawResource],
    forest: &mut Forest,
    group_hosts: &BTreeMap<&ResourceId, Vec<HostId>>,
) -> Vec<Shared> {
    let mut shared = Vec::new();
    let mut links_to_cut = Vec::new();
    for (&child, extra) in &forest.extra_parents {
        // The first parent is missing if it was part of a cycle, which has been reported.
        let (Some(first_parent), Some(second_parent)) = (forest.parent[child], extra.first()) else {
            continue;
        };
        let parents: Vec<usize> =
            [first_parent].into_iter().chain(extra.iter().map(|extra| extra.parent)).collect();
        let name = &raw[child].spec.id;

        match hosts_of_shared(raw, forest, group_hosts, child, &parents) {
            Ok(hosts) => {
                // Warn although this is valid. The second parent may be a mistake, and a resource of an
                // unknown kind may be unsafe to run on two hosts.
                let message =
                    format!("{name} has several parents, so it runs on each host that runs one of them");
                reader.warn(&second_parent.at, message);

                let clone = RawClone { at: second_parent.at.clone(), root: name.clone(), hosts };
                let parents = parents.iter().map(|parent| raw[*parent].spec.id.clone()).collect();
                shared.push(Shared { clone, parents });
                links_to_cut.push((first_parent, child));
            }
            Err(reason) => {
                let line = reader.describe_line(&raw[first_parent].at, &second_parent.at);
                let message =
                    format!("{name} is already a dependent of {} in {line}", raw[first_parent].spec.id);
                reader.error_with_hint(&second_parent.at, message, reason.hint(raw));
            }
        }
    }

    for (parent, child) in links_to_cut {
        forest.parent[child] = None;
        forest.children[parent].retain(|other| *other != child);
    }
    shared
}

/// Returns all hosts on which one of the `parents` of `child` may run. Fails if `child` or a resource below
/// it must never run on two hosts. Also fails if two parents are in the same group, or if a parent is not in
/// a group with a `home_host`.
fn hosts_of_shared(
    raw: &[RawResource],
    forest: &Forest,
    group_hosts: &BTreeMap<&ResourceId, Vec<HostId>>,
    child: usize,
    parents: &[usize],
) -> Result<BTreeSet<HostId>, Unshareable> {
    for member in forest.subtree(child) {
        if !Exclusivity::of(&raw[member].spec).allows_several_parents() {
            return Err(Unshareable::Exclusive(member));
        }
    }

    let mut roots = BTreeSet::new();
    let mut all_hosts = BTreeSet::new();
    for &parent in parents {
        // Find the root of the parent's group.
        let mut root = parent;
        while let Some(above) = forest.parent[root] {
            // If the parent or one of its ancestors has several parents too, the parent belongs to no single
            // group.
            if forest.extra_parents.contains_key(&root) {
                return Err(Unshareable::ParentWithoutGroup(parent));
            }
            root = above;
        }
        let hosts = group_hosts.get(&raw[root].spec.id).ok_or(Unshareable::ParentWithoutGroup(parent))?;
        if !roots.insert(root) {
            return Err(Unshareable::ParentsInOneGroup);
        }
        all_hosts.extend(hosts.iter().cloned());
    }
    Ok(all_hosts)
}

impl Unshareable {
    fn hint(&self, raw: &[RawResource]) -> String {
        match self {
            Self::Exclusive(member) => format!(
                "a resource with several parents runs on several hosts, but {} must never be active on two \
                 hosts; keep only one parent",
                raw[*member].spec.id
            ),
            Self::ParentWithoutGroup(parent) => format!(
                "when a resource has several parents, every parent must belong to exactly one group with a \
                 `home_host`, and {} does not",
                raw[*parent].spec.id
            ),
            Self::ParentsInOneGroup => {
                "a resource can have only one parent in a group; use `after` to make it wait for the other \
                 resource"
                    .to_owned()
            }
        }
    }
}

impl Shared {
    /// Adds the instances to the dependents of each parent.
    pub(super) fn attach(&self, resources: &mut Resources) {
        for parent in &self.parents {
            let Some(parent) = resources.get_mut(parent) else { continue };
            let instances = self.clone.hosts.iter().map(|host| self.clone.root.on(host));
            Arc::make_mut(parent).children.extend(instances);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::config::load;

    const GATEWAYS: &str = "
hosts: [{hostname: gw1}, {hostname: gw2}, {hostname: gw3}, {hostname: other}]
resources:
- {name: east, kind: heartbeat/IPaddr2, parameters: {ip: 10.9.0.1}, dependents: [data]}
- {name: west, kind: heartbeat/IPaddr2, parameters: {ip: 10.9.0.2}, dependents: [data]}
- {name: data, kind: heartbeat/Filesystem, parameters: {device: 'nas:/d', directory: /d, fstype: nfs}, dependents: [share]}
- {name: share, kind: site/share, parameters: {path: /d}}
resource_groups:
- {root: east, home_host: gw1, failover_hosts: [gw2]}
- {root: west, home_host: gw2, failover_hosts: [gw3]}
";

    #[test]
    fn shared_resource_has_an_instance_on_each_host_of_its_parents() {
        let loaded = load(GATEWAYS, "f").unwrap();
        let config = &loaded.config;

        let groups: Vec<&str> = config.groups.keys().map(|id| id.as_str()).collect();
        assert_eq!(groups, ["data@gw1", "data@gw2", "data@gw3", "east", "west"]);
        assert_eq!(config.groups["east"].members, ["east".into()]);
        assert_eq!(config.groups["data@gw3"].members, ["data@gw3".into(), "share@gw3".into()]);
        for parent in ["east", "west"] {
            assert!(config.resources[parent].children.contains(&"data@gw2".into()));
        }
        assert!(loaded.warnings.iter().any(|warning| warning.message.contains("data has several parents")));
    }

    #[test]
    fn unsafe_or_unclear_sharing_is_rejected() {
        let west_group = "- {root: west, home_host: gw2, failover_hosts: [gw3]}";
        for (changes, expected) in [
            (
                &[("'nas:/d', directory: /d, fstype: nfs", "/dev/sdb, directory: /d, fstype: xfs")][..],
                "data must never",
            ),
            (&[("{path: /d}", "{pool: tank}")], "share must never"),
            (&[("{path: /d}", "{md_dev: /dev/md0}")], "share must never"),
            (&[(west_group, "")], "and west does not"),
            (&[(west_group, "- {root: west, hosts: any}")], "and west does not"),
            (&[(west_group, "clones: [{root: west}]")], "and west does not"),
            (&[("0.2}, dependents: [data]", "0.2}, dependents: [data, share]")], "and data does not"),
            (
                &[(west_group, ""), ("0.1}, dependents: [data]", "0.1}, dependents: [data, west]")],
                "one parent in a group",
            ),
            (&[("{path: /d}", "{path: /d}, dependents: [data]")], "and share does not"),
            (&[("[gw3]}", "[gw3], prefers: [data]}")], "there is no clone"),
            (&[("[gw3]}", "[gw3]}\n- {root: data, home_host: gw1}")], "data is already the root"),
        ] {
            let text = changes.iter().fold(GATEWAYS.to_owned(), |text, (old, new)| text.replace(old, new));
            let problems = format!("{:?}", load(&text, "f").unwrap_err());
            assert!(problems.contains(expected), "{changes:?}: {problems}");
        }
    }
}
