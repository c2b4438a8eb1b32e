//! Parses `resource_groups` and arranges the resources in dependency trees.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::clones::{self, RawClone};
use super::host::Hosts;
use super::model::{Group, Resource, Rules};
use super::order::{After, Order, order};
use super::read::{Field, Location, Names, Reader};
use super::resource::{self, RawResource};
use super::shared::{self, ExtraParent};
use super::yaml::Node;
use super::{keys, processes};
use crate::config::rules;
use crate::ids::{GroupId, HostId, ResourceId};

pub(super) type Groups = BTreeMap<GroupId, Arc<Group>>;
pub(super) type Resources = BTreeMap<ResourceId, Arc<Resource>>;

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
    owner: Vec<Option<GroupId>>,
    /// The source location of each group and clone.
    places: BTreeMap<GroupId, Location>,
}

impl Owners<'_> {
    /// Assigns the tree under `name` to a new group and returns its members, root first. Reports an error if
    /// `name` cannot be a root.
    fn claim(&mut self, reader: &mut Reader, name: &ResourceId, at: &Location) -> Option<Vec<usize>> {
        let Some(root) = self.index.get(name).copied() else {
            let known = self.index.keys().map(ResourceId::as_str);
            reader.unknown(at, format!("there is no resource {name}"), name.as_str(), known);
            return None;
        };
        let id = GroupId::from(name.as_str());
        if let Some(first) = self.places.get(&id) {
            let message =
                format!("resource {id} is already the root of the group in {}", reader.line(first, at));
            return reader.refuse(at, message, None);
        }
        self.places.insert(id.clone(), at.clone());
        if let Some(parent) = self.forest.parent[root] {
            let line = reader.line(&self.raw[parent].at, at);
            let parent = &self.raw[parent].spec.id;
            let message = format!("resource {id} cannot be a root: it is a dependent of {parent} in {line}");
            let hint = format!("a group contains its root and all dependents, so make {parent} the root");
            return reader.refuse(at, message, Some(&hint));
        }
        let members = self.forest.subtree(root);
        for member in &members {
            self.owner[*member] = Some(id.clone());
        }
        Some(members)
    }

    fn names(&self, members: &[usize]) -> Vec<ResourceId> {
        members.iter().map(|member| self.raw[*member].spec.id.clone()).collect()
    }

    /// Claims the tree of each clone, and returns the clones with their members.
    fn claim_clones(
        &mut self,
        reader: &mut Reader,
        clones: Vec<RawClone>,
    ) -> Vec<(RawClone, Vec<ResourceId>)> {
        let mut claimed = Vec::new();
        for clone in clones {
            let Some(members) = self.claim(reader, &clone.root, &clone.at) else { continue };
            members.iter().for_each(|member| clones::check_member(reader, &clone, &self.raw[*member]));
            claimed.push((clone, self.names(&members)));
        }
        let cloned: BTreeSet<&ResourceId> = claimed.iter().flat_map(|(_, members)| members).collect();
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
        claimed
    }
}

/// Parses the groups, then adds the groups `derived` from targets and the instances of clones.
pub(super) fn read(
    reader: &mut Reader,
    field: &Field<'_>,
    derived: Vec<RawGroup>,
    clones: Vec<RawClone>,
    hosts: &Hosts,
    mut raw: Vec<RawResource>,
    index: &mut BTreeMap<ResourceId, usize>,
) -> (Groups, Resources) {
    let items = reader.list(field).unwrap_or_default();
    let mut places: Vec<Location> = items.iter().map(|item| item.at.clone()).collect();
    let mut written = Vec::new();
    for (position, item) in items.into_iter().enumerate() {
        let Some((group, processes)) = group(reader, item, hosts) else { continue };
        processes.into_iter().for_each(|process| resource::add(reader, &mut raw, index, process));
        written.push((position, group));
    }
    for group in derived {
        places.push(group.at.clone());
        written.push((places.len() - 1, group));
    }
    let index = &*index;
    let mut forest = forest(reader, &raw, index);
    let group_hosts = written
        .iter()
        .filter(|(_, group)| !group.rules.floats)
        .map(|(_, group)| (&group.root, group.hosts()))
        .collect();
    let shared = shared::detach(reader, &raw, &mut forest, &group_hosts);

    let mut groups = Groups::new();
    let mut owners =
        Owners { raw: &raw, index, forest: &forest, owner: vec![None; raw.len()], places: BTreeMap::new() };
    let mut after = raw.iter().map(|resource| after(reader, resource, index)).collect::<Vec<_>>();
    let mut groups_after: Vec<(usize, Names)> = Vec::new();

    if places.is_empty() && clones.is_empty() {
        reader.warn(&field.at, "there are no groups, so no resources are managed", None);
    }
    for (position, group) in written {
        let Some(members) = owners.claim(reader, &group.root, &group.at) else {
            continue;
        };
        groups_after.push((members[0], group.after));
        let prefers = preferred(reader, group.prefers, &clones);
        let Some(home) = group.home else { continue };
        let group = Group {
            id: group.root.as_str().into(),
            root: group.root,
            members: owners.names(&members),
            home,
            failover: group.failover,
            auto_failback: group.auto_failback,
            clone_of: None,
            prefers,
            rules: group.rules,
            position,
        };
        groups.insert(group.id.clone(), Arc::new(group));
    }
    let clones = clones.into_iter().chain(shared.iter().map(|shared| shared.clone.clone())).collect();
    let clones = owners.claim_clones(reader, clones);
    let owner = owners.owner;
    warn_about_ungrouped(reader, &raw, &forest, &owner);
    for (root, names) in groups_after {
        for (number, (at, name)) in names.into_iter().enumerate() {
            let at = at.item(number);
            match index.get(name.as_str()).filter(|_| groups.contains_key(name.as_str())) {
                Some(other) => after[root].push(After { at, resources: forest.subtree(*other) }),
                None => {
                    let known = groups.keys().map(GroupId::as_str);
                    reader.unknown(&at, format!("there is no group {name:?}"), &name, known);
                }
            }
        }
    }
    let order = order(reader, &raw, &forest.parent, after);
    let mut resources = resources(raw, &forest, owner, order);
    rules::resolve(reader, &mut groups, &resources, &places);
    clones::instantiate(reader, &clones, &mut groups, &mut resources);
    for shared in &shared {
        shared.attach(&mut resources);
    }
    (groups, resources)
}

/// Returns whether the group list is not empty and every group has `processes`.
pub(super) fn are_processes(node: &Node) -> bool {
    node.items()
        .is_some_and(|all| !all.is_empty() && all.iter().all(|group| group.get("processes").is_some()))
}

/// Resolves the clone names in `prefers`.
fn preferred(reader: &mut Reader, names: Names, clones: &[RawClone]) -> Vec<GroupId> {
    let known = || clones.iter().map(|clone| clone.root.as_str());
    for (at, name) in names.iter().filter(|(_, name)| known().all(|clone| clone != name)) {
        reader.unknown(at, format!("there is no clone {name:?}"), name, known());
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
    pub fn plain(at: Location, root: ResourceId, hosts: Vec<HostId>, auto_failback: bool) -> Self {
        let mut hosts = hosts.into_iter();
        let home = hosts.next();
        let failover = hosts.collect();
        let (after, prefers, rules) = Default::default();
        Self { at, root, home, failover, auto_failback, after, prefers, rules }
    }

    /// Sets the clones that the group prefers.
    pub fn preferring(self, prefers: Names) -> Self {
        Self { prefers, ..self }
    }

    fn hosts(&self) -> Vec<HostId> {
        self.home.iter().chain(&self.failover).cloned().collect()
    }
}

/// Returns the index of the named resource, or reports that it does not exist.
fn find(
    reader: &mut Reader,
    index: &BTreeMap<ResourceId, usize>,
    at: &Location,
    name: &str,
) -> Option<usize> {
    let found = index.get(name).copied();
    if found.is_none() {
        reader.unknown(
            at,
            format!("there is no resource {name:?}"),
            name,
            index.keys().map(ResourceId::as_str),
        );
    }
    found
}

/// Resolves the names in a resource's `after`.
fn after(reader: &mut Reader, resource: &RawResource, index: &BTreeMap<ResourceId, usize>) -> Vec<After> {
    let one = |(number, (at, name)): (usize, &(Location, String))| {
        let at = at.item(number);
        Some(After { resources: vec![find(reader, index, &at, name)?], at })
    };
    resource.after.iter().enumerate().filter_map(one).collect()
}

/// Parses one group. Also returns the resources generated from its `processes`.
fn group(reader: &mut Reader, item: Field<'_>, hosts: &Hosts) -> Option<(RawGroup, Vec<RawResource>)> {
    let fields = reader.fields(item, &keys::GROUP)?;
    let has = |key| fields.has(key);
    for (one, other) in [
        ("processes", "root"),
        ("root", "name"),
        ("root", "level"),
        ("hosts", "home_host"),
        ("hosts", "failover_hosts"),
        ("hosts", "auto_failback"),
    ] {
        if has(one) && has(other) {
            reader.error(&fields.at.key(other), format!("this key cannot be used in a group with `{one}`"));
        }
    }
    let processes = if has("processes") { processes::read(reader, &fields)? } else { Default::default() };
    let root = reader.name(&fields.get(if has("processes") { "name" } else { "root" }));
    let mut any = rules::hosts(reader, &fields, hosts);
    let mut home = any.pop_first();
    if !has("hosts") {
        let field = fields.get("home_host");
        home = reader.name(&field).and_then(|name| hosts.resolve(reader, &field.at, name));
    } else if home.is_none() {
        reader.error(&fields.at.key("hosts"), "the group has no host to run on");
    }
    let mut failover: Vec<HostId> = any.into_iter().collect();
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
    let auto_failback = reader.boolean(&fields.get("auto_failback")).unwrap_or(false);
    let group = RawGroup {
        at: fields.get("root").at,
        root: root?.into(),
        home,
        failover,
        auto_failback,
        after: reader.names(&fields.get("after")),
        prefers: reader.names(&fields.get("prefers")),
        rules: rules::read(reader, &fields, &processes),
    };
    Some((group, processes.resources))
}

/// Builds the dependency trees. A resource with several parents is placed under the first. Cycles are reported and
/// broken.
fn forest(reader: &mut Reader, raw: &[RawResource], index: &BTreeMap<ResourceId, usize>) -> Forest {
    let mut forest = Forest {
        parent: vec![None; raw.len()],
        children: vec![Vec::new(); raw.len()],
        extra_parents: BTreeMap::new(),
    };
    for (number, resource) in raw.iter().enumerate() {
        for (position, (at, name)) in resource.dependents.iter().enumerate() {
            let at = at.item(position);
            let Some(child) = find(reader, index, &at, name) else { continue };
            if child == number {
                reader.error(&at, format!("{name} depends on itself"));
                continue;
            }
            match forest.parent[child] {
                Some(parent) if parent == number => {
                    reader.error(&at, format!("{name} is already in this list"));
                }
                Some(_) => {
                    forest.extra_parents.entry(child).or_default().push(ExtraParent { at, parent: number })
                }
                None => {
                    forest.parent[child] = Some(number);
                    forest.children[number].push(child);
                }
            }
        }
    }
    break_cycles(reader, raw, &mut forest);
    forest
}

/// Reports each dependency cycle once, and breaks it at its first resource.
fn break_cycles(reader: &mut Reader, raw: &[RawResource], forest: &mut Forest) {
    // Records which walk first visited each resource. Every resource has at most one parent, so a walk never
    // branches.
    let mut walked: Vec<Option<usize>> = vec![None; raw.len()];
    for start in 0..raw.len() {
        let mut at = start;
        let closes = loop {
            match walked[at] {
                Some(walk) if walk == start => break Some(at),
                Some(_) => break None,
                None => walked[at] = Some(start),
            }
            match forest.parent[at] {
                Some(parent) => at = parent,
                None => break None,
            }
        };
        let Some(closes) = closes else { continue };
        let mut cycle = vec![closes];
        let mut at = closes;
        while let Some(parent) = forest.parent[at].filter(|parent| *parent != closes) {
            cycle.push(parent);
            at = parent;
        }
        let first = cycle.iter().copied().min().unwrap_or(closes);
        const MAX_NAMES_SHOWN: usize = 8;
        let mut names: Vec<&str> =
            cycle.iter().take(MAX_NAMES_SHOWN).map(|at| raw[*at].spec.id.as_str()).collect();
        if cycle.len() > MAX_NAMES_SHOWN {
            names.push("...");
        }
        names.push(raw[closes].spec.id.as_str());
        let message = format!("dependency cycle: {}", names.join(" after "));
        reader.error(&raw[first].at.key("dependents"), message);
        if let Some(parent) = forest.parent[first].take() {
            forest.children[parent].retain(|child| *child != first);
        }
    }
}

impl Forest {
    /// Returns `root` and all its descendants: each parent before its children, and children in file order.
    pub fn subtree(&self, root: usize) -> Vec<usize> {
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
    owner: &[Option<GroupId>],
) {
    for (number, resource) in raw.iter().enumerate() {
        if owner[number].is_none() && forest.parent[number].is_none() {
            let message = match forest.subtree(number).len() {
                1 => format!("resource {} is not in any group, so it is not managed", resource.spec.id),
                all => format!(
                    "resource {} and its {} dependents are not in any group, so they are not managed",
                    resource.spec.id,
                    all - 1
                ),
            };
            reader.warn(&resource.at, message, None);
        }
    }
}

fn resources(raw: Vec<RawResource>, forest: &Forest, owner: Vec<Option<GroupId>>, order: Order) -> Resources {
    let names: Vec<ResourceId> = raw.iter().map(|raw| raw.spec.id.clone()).collect();
    let mut resources = Resources::new();
    let order = order.after.into_iter().zip(order.targets);
    for (number, ((raw, owner), (after, targets_before))) in raw.into_iter().zip(owner).zip(order).enumerate()
    {
        let Some(group) = owner else { continue };
        let resource = Resource {
            identity: Resource::identify(&raw.spec),
            spec: raw.spec,
            group,
            parent: forest.parent[number].map(|parent| names[parent].clone()),
            children: forest.children[number].iter().map(|child| names[*child].clone()).collect(),
            after,
            targets_before,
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
