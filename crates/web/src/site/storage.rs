//! The site's storage as one dependency graph, from enclosures and plugin components through block devices
//! and pools to targets. Components are linked by id within a source, and by WWID across sources and servers.

use std::collections::{BTreeSet, HashMap, HashSet};

use coordinatool_observer_api::source_name;
use coordinatool_observer_api::storage::{Component, ComponentList, ComponentState};
use serde::Deserialize;

use super::Site;
use super::target::Target;

/// The components that one source on one server reports.
#[derive(Debug, Default, Deserialize)]
#[serde(from = "ComponentList")]
pub(crate) struct Components {
    all: Vec<Component>,
    /// For each index in `all`, the indexes of its dependencies (`below`) and of its dependents (`above`).
    below: Vec<Vec<usize>>,
    above: Vec<Vec<usize>>,
    by_wwid: HashMap<String, Vec<usize>>,
    /// The root causes: degraded or failed components with no dependency in an equally bad or worse state.
    causes: Vec<usize>,
}

impl From<ComponentList> for Components {
    fn from(ComponentList { components: all }: ComponentList) -> Self {
        let index_of_id: HashMap<&str, usize> =
            all.iter().enumerate().map(|(index, component)| (&*component.id, index)).collect();

        let mut below = vec![Vec::new(); all.len()];
        let mut above = vec![Vec::new(); all.len()];
        let mut by_wwid: HashMap<_, Vec<_>> = HashMap::new();
        for (index, component) in all.iter().enumerate() {
            for &dependency in component.depends_on.iter().filter_map(|id| index_of_id.get(&**id)) {
                below[index].push(dependency);
                above[dependency].push(index);
            }
            if let Some(wwid) = &component.wwid {
                by_wwid.entry(wwid.clone()).or_default().push(index);
            }
        }

        let mut causes = root_causes(&all, &above, ComponentState::Failed);
        causes.extend(root_causes(&all, &above, ComponentState::Degraded));
        Self { all, below, above, by_wwid, causes }
    }
}

impl Components {
    pub(crate) fn pool(&self, name: &str) -> Option<&Component> {
        self.all.get(self.index_of_pool(name)?)
    }

    fn index_of_pool(&self, name: &str) -> Option<usize> {
        self.all.iter().position(|component| component.kind == "pool" && component.title() == name)
    }

    /// Returns the kernel names of the block devices that a ZFS pool uses directly.
    pub(crate) fn devices_of_pool(&self, name: &str) -> Vec<&str> {
        let is_part_of_zfs = |index: usize| matches!(self.all[index].kind.as_str(), "pool" | "vdev");
        let members = reachable(self.index_of_pool(name), |index| {
            if is_part_of_zfs(index) { self.below[index].clone() } else { Vec::new() }
        });
        members
            .into_iter()
            .filter(|index| !is_part_of_zfs(*index))
            .map(|index| &*self.all[index].id)
            .collect()
    }
}

/// Returns the indexes of the components in `state` that are root causes. A root cause does not depend on any
/// component whose state is equally bad or worse.
fn root_causes(all: &[Component], above: &[Vec<usize>], state: ComponentState) -> Vec<usize> {
    let at_least_as_bad = (0..all.len()).filter(|index| all[*index].state >= Some(state));
    let direct_dependents = at_least_as_bad.flat_map(|index| above[index].clone());
    let explained: HashSet<_> =
        reachable(direct_dependents, |index| above[index].clone()).into_iter().collect();

    (0..all.len()).filter(|index| all[*index].state == Some(state) && !explained.contains(index)).collect()
}

/// Returns the items in `from` and all items reachable through `next`, in breadth-first order and without
/// duplicates.
fn reachable<T: Copy + Eq + std::hash::Hash>(
    from: impl IntoIterator<Item = T>,
    next: impl Fn(T) -> Vec<T>,
) -> Vec<T> {
    let mut seen = HashSet::new();
    let mut found: Vec<T> = from.into_iter().filter(|one| seen.insert(*one)).collect();
    let mut done = 0;
    while let Some(one) = found.get(done).copied() {
        found.extend(next(one).into_iter().filter(|one| seen.insert(*one)));
        done += 1;
    }
    found
}

/// A component in the site's graph.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Node<'a> {
    /// The server that reports the component.
    pub server: &'a str,
    pub source: &'a str,
    of: &'a Components,
    index: usize,
}

impl PartialEq for Node<'_> {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self.component(), other.component())
    }
}

impl Eq for Node<'_> {}

impl std::hash::Hash for Node<'_> {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        std::ptr::hash(self.component(), state);
    }
}

impl<'a> Node<'a> {
    pub(crate) fn component(&self) -> &'a Component {
        &self.of.all[self.index]
    }

    /// Returns the name of the plugin that reports the component, or `None` for the built-in source.
    pub(crate) fn plugin(&self) -> Option<&'a str> {
        self.source.strip_prefix(source_name::PLUGIN_PREFIX)
    }

    /// Returns all components of the same source.
    fn all(self) -> impl Iterator<Item = Self> + use<'a> {
        (0..self.of.all.len()).map(move |index| Self { index, ..self })
    }

    /// Returns the components of the same source at the given indexes.
    fn at(self, indexes: &'a [usize]) -> impl Iterator<Item = Self> + use<'a> {
        indexes.iter().map(move |&index| Self { index, ..self })
    }

    /// Returns whether this component is the device or pool of `target`, which must be on the same server.
    fn is_device_of(&self, target: &Target) -> bool {
        self.source == source_name::STORAGE
            && target.facts.device.as_deref().is_some_and(|device| self.component().holds(device))
    }

    /// Returns whether this component keeps working although `failed`, on which it depends, has failed.
    ///
    /// That is the case if it is only degraded, or if the same source reports it as ok. An ok from another
    /// source does not count, because Linux cannot see the disks behind an array volume.
    fn absorbs_failure_of(&self, failed: Node<'_>) -> bool {
        match self.component().state {
            Some(ComponentState::Degraded) => true,
            Some(ComponentState::Ok) => self.source == failed.source,
            Some(ComponentState::Failed) | None => false,
        }
    }
}

impl Site {
    /// Returns a placeholder node for each source of each server. Call only `Node::all` or `Node::at` on a
    /// placeholder, because its source may have no components.
    fn storage_sources(&self) -> impl Iterator<Item = Node<'_>> {
        self.servers.iter().flat_map(|(server, reported)| {
            reported.components.iter().map(move |(source, of)| Node { server, source, of, index: 0 })
        })
    }

    /// Returns the components of all servers.
    pub(crate) fn components(&self) -> impl Iterator<Item = Node<'_>> {
        self.storage_sources().flat_map(Node::all)
    }

    /// Returns the root causes of storage faults, grouped by source, with failed components before degraded
    /// ones.
    pub(crate) fn storage_faults(&self) -> impl Iterator<Item = Node<'_>> {
        self.storage_sources().flat_map(|source| source.at(&source.of.causes))
    }

    /// Returns the components with the same WWID on the other side: plugin components for a block device, and
    /// block devices for a plugin component.
    fn with_same_wwid<'a>(&'a self, node: Node<'a>) -> impl Iterator<Item = Node<'a>> {
        node.component().wwid.iter().flat_map(move |wwid| {
            let others = self.storage_sources().filter(move |other| {
                (other.source == source_name::STORAGE) != (node.source == source_name::STORAGE)
            });
            others.flat_map(move |other| other.at(other.of.by_wwid.get(wwid).map_or(&[], Vec::as_slice)))
        })
    }

    /// Returns a component and its direct and indirect dependents. The search stops at nodes for which
    /// `passes` is false.
    fn with_dependents<'a>(&'a self, from: Node<'a>, passes: impl Fn(&Node<'a>) -> bool) -> Vec<Node<'a>> {
        reachable([from], |node| {
            let mut dependents: Vec<_> = node.at(&node.of.above[node.index]).collect();
            // A block device depends on the plugin's component with the same WWID.
            if node.plugin().is_some() {
                dependents.extend(self.with_same_wwid(node));
            }
            dependents.retain(&passes);
            dependents
        })
    }

    fn targets_on<'a>(&'a self, nodes: &[Node<'a>]) -> BTreeSet<&'a str> {
        let mut names = BTreeSet::new();
        for node in nodes {
            let targets = self.servers[node.server].targets.values();
            names.extend(targets.filter(|target| node.is_device_of(target)).map(|target| target.name()));
        }
        names
    }

    /// Returns the mounted targets that depend on a component.
    pub(crate) fn dependent_targets<'a>(&'a self, node: Node<'a>) -> BTreeSet<&'a str> {
        self.targets_on(&self.with_dependents(node, |_| true))
    }

    /// Returns the mounted targets that depend on the block device with this kernel name.
    pub(crate) fn targets_on_device(&self, server: &str, device: &str) -> BTreeSet<&str> {
        let sources =
            self.storage_sources().filter(|one| one.server == server && one.source == source_name::STORAGE);
        let node = sources.flat_map(Node::all).find(|node| node.component().id == device);
        node.map(|node| self.dependent_targets(node)).unwrap_or_default()
    }

    /// Returns whether a component has failed, and at least one target depends on it without redundancy.
    pub(crate) fn fails_a_target<'a>(&'a self, node: Node<'a>) -> bool {
        if node.component().state != Some(ComponentState::Failed) {
            return false;
        }
        let affected = self.with_dependents(node, |dependent| !dependent.absorbs_failure_of(node));
        !self.targets_on(&affected).is_empty()
    }

    /// Returns all components that a target depends on, nearest first.
    pub(crate) fn components_of<'a>(&'a self, target: &Target) -> Vec<Node<'a>> {
        let own = self.storage_sources().filter(|source| source.server == target.server).flat_map(Node::all);
        reachable(own.filter(|node| node.is_device_of(target)), |node| {
            let mut dependencies: Vec<_> = node.at(&node.of.below[node.index]).collect();
            if node.source == source_name::STORAGE {
                dependencies.extend(self.with_same_wwid(node));
            }
            dependencies
        })
    }
}
