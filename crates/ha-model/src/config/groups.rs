//! Parses `resource_groups` and arranges the resources in dependency trees.
//!
//! A `Raw...` type holds an entry as it is written, before its references are resolved. `at` is its location
//! in the file, where its problems are reported. The *forest* is the set of all dependency trees.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinatool_ha_api::ids::{GroupId, HostId, ResourceId};
use coordinatool_yaml::{Field, Location, Names, Node, Reader};

use super::clones::{self, RawClone};
use super::host::Hosts;
use super::model::{Group, Resource, Rules};
use super::order::{After, StartOrder, start_order};
use super::processes::Processes;
use super::resource::{self, RawResource};
use super::shared::{self, ExtraParent};
use super::{keys, processes};
use crate::config::rules;

pub(super) type Groups = BTreeMap<GroupId, Arc<Group>>;
pub(super) type Resources = BTreeMap<ResourceId, Arc<Resource>>;

/// The pairs of keys that one group cannot have together. The error is reported at the second.
const CONFLICTING_KEYS: [(&str, &str); 6] = [
    ("processes", "root"),
    ("root", "name"),
    ("root", "level"),
    ("hosts", "home_host"),
    ("hosts", "failover_hosts"),
    ("hosts", "auto_failback"),
];
/// The maximum number of names that the message about a dependency cycle lists.
const MAX_NAMES_OF_CYCLE: usize = 8;

/// The parent and the dependents of each resource, by index.
pub(super) struct Forest {
    pub parent: Vec<Option<usize>>,
    pub children: Vec<Vec<usize>>,
    /// The other parents of each resource that has several.
    pub extra_parents: BTreeMap<usize, Vec<ExtraParent>>,
}

/// Tracks which group or clone owns each resource tree.
struct Owners<'a> {
    raw: &'a [RawResource],
    index: &'a BTreeMap<ResourceId, usize>,
    forest: &'a Forest,
    group_by_resource: Vec<Option<GroupId>>,
    /// The source location of each group and clone.
    locations: BTreeMap<GroupId, Location>,
}

impl Owners<'_> {
    /// Assigns the resource `name` and all its dependents to a new group of that name. Returns their indexes,
    /// root first. Reports an error if `name` is unknown, is already a root, or depends on another resource.
    fn assign_tree(&mut self, reader: &mut Reader, name: &ResourceId, at: &Location) -> Option<Vec<usize>> {
        let Some(root) = self.index.get(name).copied() else {
            let known = self.index.keys().map(ResourceId::as_str);
            reader.error_with_suggestion(at, format!("there is no resource {name}"), name.as_str(), known);
            return None;
        };

        let id = GroupId::from(name.as_str());
        if let Some(first) = self.locations.get(&id) {
            let message = format!(
                "resource {id} is already the root of the group in {}",
                reader.describe_line(first, at)
            );
            return reader.reject(at, message);
        }
        self.locations.insert(id.clone(), at.clone());

        if let Some(parent) = self.forest.parent[root] {
            let line = reader.describe_line(&self.raw[parent].at, at);
            let parent = &self.raw[parent].spec.id;
            let message = format!("resource {id} cannot be a root: it is a dependent of {parent} in {line}");
            let hint = format!("a group contains its root and all dependents, so make {parent} the root");
            return reader.reject_with_hint(at, message, Some(&hint));
        }

        let members = self.forest.subtree(root);
        for member in &members {
            self.group_by_resource[*member] = Some(id.clone());
        }
        Some(members)
    }

    fn names(&self, members: &[usize]) -> Vec<ResourceId> {
        members.iter().map(|member| self.raw[*member].spec.id.clone()).collect()
    }

    /// Builds each group from its root and the tree of dependents below it. `raw_groups` has each group with
    /// its position in the file. The second result has one pair for each group: the index of the group's
    /// root, and the names in the group's `after`.
    fn build_groups(
        &mut self,
        reader: &mut Reader,
        raw_groups: Vec<(usize, RawGroup)>,
        clones: &[RawClone],
    ) -> (Groups, Vec<(usize, Names)>) {
        let mut groups = Groups::new();
        let mut after_by_root = Vec::new();
        for (position, raw) in raw_groups {
            let Some(members) = self.assign_tree(reader, &raw.root, &raw.at) else { continue };
            let root = members[0];
            after_by_root.push((root, raw.after));
            let prefers = resolve_prefers(reader, raw.prefers, clones);

            // A missing or unknown home host has been reported.
            let Some(home) = raw.home else { continue };
            let group = Group {
                id: raw.root.as_str().into(),
                root: raw.root,
                members: self.names(&members),
                home,
                failover: raw.failover,
                auto_failback: raw.auto_failback,
                clone_of: None,
                prefers,
                rules: raw.rules,
                position,
            };
            groups.insert(group.id.clone(), Arc::new(group));
        }
        (groups, after_by_root)
    }

    /// Assigns to each clone the tree below its root, and returns the clones with their members. Reports
    /// members that must not run on several hosts, and an `after` that names a member.
    fn assign_clone_trees(
        &mut self,
        reader: &mut Reader,
        clones: Vec<RawClone>,
    ) -> Vec<(RawClone, Vec<ResourceId>)> {
        let mut clones_with_members = Vec::new();
        for clone in clones {
            let Some(members) = self.assign_tree(reader, &clone.root, &clone.at) else { continue };
            members.iter().for_each(|member| clones::check_member(reader, &clone, &self.raw[*member]));
            clones_with_members.push((clone, self.names(&members)));
        }

        // `after` cannot name a resource of a clone, which is replaced by one instance per host.
        let cloned: BTreeSet<&ResourceId> =
            clones_with_members.iter().flat_map(|(_, members)| members).collect();
        for (at, name) in self.raw.iter().flat_map(|resource| &resource.after) {
            if cloned.contains(&ResourceId::from(name.as_str())) {
                let hint = "to wait for a clone, list it in the group's `prefers`".to_owned();
                reader.error_with_hint(
                    at,
                    format!("{name} belongs to a clone and cannot be used in `after`"),
                    hint,
                );
            }
        }
        clones_with_members
    }
}

/// Parses the groups. Then adds the groups in `generated`, which belong to targets and pools, and one group
/// for each instance of a clone. Returns the groups and their resources. A resource that belongs to no group
/// or clone is dropped. `raw` has all resources as written, and `index` maps each name to its position in
/// `raw`.
pub(super) fn read(
    reader: &mut Reader,
    field: &Field<'_>,
    generated: Vec<RawGroup>,
    clones: Vec<RawClone>,
    hosts: &Hosts,
    mut raw: Vec<RawResource>,
    index: &mut BTreeMap<ResourceId, usize>,
) -> (Groups, Resources) {
    let (raw_groups, locations) = read_raw_groups(reader, field, generated, hosts, &mut raw, index);
    let index = &*index;

    // A resource with several parents becomes a clone, which runs on the hosts of the parents' groups.
    let mut forest = build_forest(reader, &raw, index);
    let hosts_by_root = raw_groups
        .iter()
        .filter(|(_, group)| group.has_home_host())
        .map(|(_, group)| (&group.root, group.hosts()))
        .collect();
    let shared = shared::turn_into_clones(reader, &raw, &mut forest, &hosts_by_root);

    // For each resource, the other resources that must start before it.
    let mut after: Vec<_> = raw.iter().map(|resource| resolve_after(reader, resource, index)).collect();
    if locations.is_empty() && clones.is_empty() {
        reader.warn(&field.at, "there are no groups, so no resources are managed");
    }

    // Assign each tree to its group or clone.
    let mut owners = Owners {
        raw: &raw,
        index,
        forest: &forest,
        group_by_resource: vec![None; raw.len()],
        locations: BTreeMap::new(),
    };
    let (mut groups, after_by_root) = owners.build_groups(reader, raw_groups, &clones);
    let clones = clones.into_iter().chain(shared.iter().map(|shared| shared.clone.clone())).collect();
    let clones = owners.assign_clone_trees(reader, clones);
    let group_by_resource = owners.group_by_resource;
    warn_about_ungrouped(reader, &raw, &forest, &group_by_resource);

    // The `after` of a group makes its root wait for all resources of the other groups.
    for (root, names) in after_by_root {
        after[root].extend(after_groups(reader, names, &groups, index, &forest));
    }
    let start_order = start_order(reader, &raw, &forest.parent, after);

    let mut resources = finish_resources(raw, &forest, group_by_resource, start_order);
    rules::resolve(reader, &mut groups, &resources, &locations);

    // Replace each clone with one instance per host. A resource with several parents was cut out of its tree
    // above, so add its instances to the children of each parent.
    clones::instantiate(reader, &clones, &mut groups, &mut resources);
    for shared in &shared {
        shared.attach(&mut resources);
    }
    (groups, resources)
}

/// Parses the groups, and appends those that were `generated` for targets and pools. Returns the valid groups
/// with their positions, and a list of source locations that is indexed by position. The processes of the
/// groups are resources, and are added to `raw` and `index`.
fn read_raw_groups(
    reader: &mut Reader,
    field: &Field<'_>,
    generated: Vec<RawGroup>,
    hosts: &Hosts,
    raw: &mut Vec<RawResource>,
    index: &mut BTreeMap<ResourceId, usize>,
) -> (Vec<(usize, RawGroup)>, Vec<Location>) {
    let items = reader.list(field).unwrap_or_default();
    let mut locations: Vec<Location> = items.iter().map(|item| item.at.clone()).collect();

    let mut groups = Vec::new();
    for (position, item) in items.into_iter().enumerate() {
        let Some((group, processes)) = read_group(reader, item, hosts) else { continue };
        for process in processes {
            resource::add(reader, raw, index, process);
        }
        groups.push((position, group));
    }

    for group in generated {
        locations.push(group.at.clone());
        groups.push((locations.len() - 1, group));
    }
    (groups, locations)
}

/// Resolves the names in a group's `after`.
fn after_groups(
    reader: &mut Reader,
    names: Names,
    groups: &Groups,
    index: &BTreeMap<ResourceId, usize>,
    forest: &Forest,
) -> Vec<After> {
    let mut after = Vec::new();
    for (number, (at, name)) in names.into_iter().enumerate() {
        let at = at.item(number);
        if groups.contains_key(name.as_str())
            && let Some(root) = index.get(name.as_str())
        {
            after.push(After { at, resources: forest.subtree(*root) });
        } else {
            let known = groups.keys().map(GroupId::as_str);
            reader.error_with_suggestion(&at, format!("there is no group {name:?}"), &name, known);
        }
    }
    after
}

/// Returns whether the group list is not empty and every group has `processes`.
pub(super) fn are_processes(node: &Node) -> bool {
    node.items()
        .is_some_and(|all| !all.is_empty() && all.iter().all(|group| group.get("processes").is_some()))
}

/// Resolves the clone names in `prefers`.
fn resolve_prefers(reader: &mut Reader, names: Names, clones: &[RawClone]) -> Vec<GroupId> {
    let known = clones.iter().map(|clone| clone.root.as_str());
    for (at, name) in &names {
        if known.clone().all(|clone| clone != name) {
            reader.error_with_suggestion(at, format!("there is no clone {name:?}"), name, known.clone());
        }
    }
    names.into_iter().map(|(_, name)| name.into()).collect()
}

/// A group as written in the file.
pub(super) struct RawGroup {
    /// The location of the group's root.
    at: Location,
    root: ResourceId,
    home: Option<HostId>,
    failover: Vec<HostId>,
    auto_failback: bool,
    after: Names,
    prefers: Names,
    rules: Rules,
}

impl RawGroup {
    /// Creates a group without placement rules. The first of `hosts` is the home host.
    pub(super) fn plain(at: Location, root: ResourceId, hosts: Vec<HostId>, auto_failback: bool) -> Self {
        let mut hosts = hosts.into_iter();
        let home = hosts.next();
        let failover = hosts.collect();
        let (after, prefers, rules) = Default::default();
        Self { at, root, home, failover, auto_failback, after, prefers, rules }
    }

    /// Sets the clones that the group prefers.
    pub(super) fn preferring(self, prefers: Names) -> Self {
        Self { prefers, ..self }
    }

    /// Returns false for a group with the key `hosts`. Such a group may run on any of the listed hosts.
    fn has_home_host(&self) -> bool {
        !self.rules.floats
    }

    fn hosts(&self) -> Vec<HostId> {
        self.home.iter().chain(&self.failover).cloned().collect()
    }
}

/// Returns the index of the named resource, or reports that it does not exist.
fn find_or_report(
    reader: &mut Reader,
    index: &BTreeMap<ResourceId, usize>,
    at: &Location,
    name: &str,
) -> Option<usize> {
    let found = index.get(name).copied();
    if found.is_none() {
        reader.error_with_suggestion(
            at,
            format!("there is no resource {name:?}"),
            name,
            index.keys().map(ResourceId::as_str),
        );
    }
    found
}

/// Resolves the names in a resource's `after`.
fn resolve_after(
    reader: &mut Reader,
    resource: &RawResource,
    index: &BTreeMap<ResourceId, usize>,
) -> Vec<After> {
    let mut after = Vec::new();
    for (number, (at, name)) in resource.after.iter().enumerate() {
        let at = at.item(number);
        if let Some(other) = find_or_report(reader, index, &at, name) {
            after.push(After { at, resources: vec![other] });
        }
    }
    after
}

/// Parses one group. Also returns the resources generated from its `processes`. Returns `None` if the item is
/// not a mapping, or if its root or its `processes` cannot be parsed.
fn read_group(reader: &mut Reader, item: Field<'_>, hosts: &Hosts) -> Option<(RawGroup, Vec<RawResource>)> {
    let fields = reader.mapping_with_keys(item, &keys::GROUP.names())?;
    for (one, other) in CONFLICTING_KEYS {
        if fields.has(one) && fields.has(other) {
            reader.error(&fields.at.key(other), format!("this key cannot be used in a group with `{one}`"));
        }
    }

    // A group of processes gets a generated root, which has the group's name.
    let (processes, root_key) = if fields.has("processes") {
        (processes::read(reader, &fields)?, "name")
    } else {
        (Processes::default(), "root")
    };
    let root = reader.required_name(&fields.get(root_key));

    let (home, failover) = group_hosts(reader, &fields, hosts);
    let auto_failback = reader.boolean(&fields.get("auto_failback")).unwrap_or(false);
    let group = RawGroup {
        at: fields.get("root").at,
        root: root?.into(),
        home,
        failover,
        auto_failback,
        after: reader.string_list(&fields.get("after")),
        prefers: reader.string_list(&fields.get("prefers")),
        rules: rules::read(reader, &fields, &processes),
    };
    Some((group, processes.resources))
}

/// Returns the home host and the failover hosts: from `home_host` and `failover_hosts`, or from `hosts`. With
/// `hosts`, the first host in sorted order takes the place of the home host.
fn group_hosts(reader: &mut Reader, fields: &Field<'_>, hosts: &Hosts) -> (Option<HostId>, Vec<HostId>) {
    let mut host_set = rules::hosts(reader, fields, hosts);
    let home = if fields.has("hosts") {
        if host_set.is_empty() {
            reader.error(&fields.at.key("hosts"), "the group has no host to run on");
        }
        host_set.pop_first()
    } else {
        let field = fields.get("home_host");
        reader.required_name(&field).and_then(|name| hosts.resolve(reader, &field.at, name))
    };

    // Only one of `hosts` and `failover_hosts` is set in a valid group.
    let mut failover: Vec<HostId> = host_set.into_iter().collect();
    let mut listed = BTreeSet::new();
    for item in reader.list(&fields.get("failover_hosts")).unwrap_or_default() {
        let Some(id) = reader.text(&item).and_then(|name| hosts.resolve(reader, &item.at, name)) else {
            continue;
        };
        if home.as_ref() == Some(&id) {
            reader.error(&item.at, format!("{id} is the home host and cannot also be a failover host"));
        } else if !listed.insert(id.clone()) {
            reader.error(&item.at, format!("{id} is already in this list"));
        } else {
            failover.push(id);
        }
    }
    (home, failover)
}

/// Builds the dependency trees. A resource with several parents is placed under the first. Cycles are
/// reported and broken.
fn build_forest(reader: &mut Reader, raw: &[RawResource], index: &BTreeMap<ResourceId, usize>) -> Forest {
    let mut forest = Forest {
        parent: vec![None; raw.len()],
        children: vec![Vec::new(); raw.len()],
        extra_parents: BTreeMap::new(),
    };

    // Resources are identified by their position in `raw`.
    for (parent, resource) in raw.iter().enumerate() {
        for (position, (at, name)) in resource.dependents.iter().enumerate() {
            let at = at.item(position);
            let Some(child) = find_or_report(reader, index, &at, name) else { continue };
            if child == parent {
                reader.error(&at, format!("{name} depends on itself"));
            } else if forest.parent[child] == Some(parent) {
                reader.error(&at, format!("{name} is already in this list"));
            } else if forest.parent[child].is_some() {
                forest.extra_parents.entry(child).or_default().push(ExtraParent { at, parent });
            } else {
                forest.parent[child] = Some(parent);
                forest.children[parent].push(child);
            }
        }
    }

    // All later walks up or down a tree rely on there being no cycle.
    break_cycles(reader, raw, &mut forest);
    forest
}

/// Reports each dependency cycle once, and breaks it at its first resource.
fn break_cycles(reader: &mut Reader, raw: &[RawResource], forest: &mut Forest) {
    let mut visited_from = vec![None; raw.len()];
    for start in 0..raw.len() {
        let Some(entry) = forest.walk_to_cycle(start, &mut visited_from) else { continue };
        let cycle = forest.cycle_through(entry);
        let first = cycle.iter().copied().min().unwrap_or(entry);

        let mut names: Vec<&str> =
            cycle.iter().take(MAX_NAMES_OF_CYCLE).map(|member| raw[*member].spec.id.as_str()).collect();
        if cycle.len() > MAX_NAMES_OF_CYCLE {
            names.push("...");
        }
        names.push(raw[entry].spec.id.as_str());
        reader
            .error(&raw[first].at.key("dependents"), format!("dependency cycle: {}", names.join(" after ")));

        if let Some(parent) = forest.parent[first].take() {
            forest.children[parent].retain(|child| *child != first);
        }
    }
}

impl Forest {
    /// Follows the parents from `start`, and returns the first resource that this walk reaches twice.
    ///
    /// `visited_from` records the start of the walk that first reached each resource. A walk never branches,
    /// so it can end where it meets an earlier walk.
    fn walk_to_cycle(&self, start: usize, visited_from: &mut [Option<usize>]) -> Option<usize> {
        let mut current = start;
        while visited_from[current].is_none() {
            visited_from[current] = Some(start);
            current = self.parent[current]?;
        }
        if visited_from[current] == Some(start) { Some(current) } else { None }
    }

    /// Returns the resources of the cycle that contains `entry`, each followed by its parent.
    fn cycle_through(&self, entry: usize) -> Vec<usize> {
        std::iter::successors(Some(entry), |member| self.parent[*member].filter(|parent| *parent != entry))
            .collect()
    }

    /// Returns `root` and all its descendants: each parent before its children, and children in file order.
    pub(super) fn subtree(&self, root: usize) -> Vec<usize> {
        let mut all = Vec::new();
        let mut open = vec![root];
        while let Some(next) = open.pop() {
            all.push(next);
            open.extend(self.children[next].iter().rev());
        }
        all
    }
}

fn warn_about_ungrouped(
    reader: &mut Reader,
    raw: &[RawResource],
    forest: &Forest,
    group_by_resource: &[Option<GroupId>],
) {
    for (number, resource) in raw.iter().enumerate() {
        if group_by_resource[number].is_none() && forest.parent[number].is_none() {
            let message = match forest.subtree(number).len() {
                1 => format!("resource {} is not in any group, so it is not managed", resource.spec.id),
                all => format!(
                    "resource {} and its {} dependents are not in any group, so they are not managed",
                    resource.spec.id,
                    all - 1
                ),
            };
            reader.warn(&resource.at, message);
        }
    }
}

/// Completes the resources that belong to a group or clone, and drops the others.
fn finish_resources(
    raw: Vec<RawResource>,
    forest: &Forest,
    group_by_resource: Vec<Option<GroupId>>,
    mut start_order: StartOrder,
) -> Resources {
    let names: Vec<ResourceId> = raw.iter().map(|raw| raw.spec.id.clone()).collect();

    let mut resources = Resources::new();
    for (index, (raw, group)) in raw.into_iter().zip(group_by_resource).enumerate() {
        let Some(group) = group else { continue };
        let resource = Resource {
            identity: Resource::identify(&raw.spec),
            spec: raw.spec,
            group,
            parent: forest.parent[index].map(|parent| names[parent].clone()),
            children: forest.children[index].iter().map(|child| names[*child].clone()).collect(),
            after: std::mem::take(&mut start_order.after[index]),
            targets_before: Arc::clone(&start_order.targets[index]),
            start_timeout: raw.start_timeout,
            stop_timeout: raw.stop_timeout,
            monitor_timeout: raw.monitor_timeout,
            monitor_interval: raw.monitor_interval,
            monitor_depth: raw.monitor_depth,
            monitor_failures: raw.monitor_failures,
            failures: raw.failures,
        };
        resources.insert(resource.spec.id.clone(), Arc::new(resource));
    }
    resources
}
