//! The storage of the site as one graph: from enclosures and what plugins list, through each server's block devices and pools, to
//! the targets. Within a source components are joined by their ids, across sources and servers by their WWIDs.

use std::collections::{BTreeSet, HashMap, HashSet};

use serde::Deserialize;

use super::Site;
use super::report::{Component, ComponentState};
use super::target::Target;

/// The source that has what Linux tells; all others are plugins.
pub const LINUX: &str = "storage";
/// Before the name of a plugin, as a source.
pub const PLUGIN: &str = "plugin:";

/// The components of one source of one server.
#[derive(Debug, Default, Deserialize)]
#[serde(from = "Listed")]
pub struct Components {
    all: Vec<Component>,
    /// By place in `all`: what each depends on, and what depends on it.
    below: Vec<Vec<usize>>,
    above: Vec<Vec<usize>>,
    by_wwid: HashMap<String, Vec<usize>>,
    /// Those that are degraded or have failed, and not since something below them is as bad.
    causes: Vec<usize>,
}

#[derive(Deserialize)]
struct Listed {
    #[serde(default)]
    components: Vec<Component>,
}

impl From<Listed> for Components {
    fn from(Listed { components: all }: Listed) -> Self {
        let places: HashMap<&str, usize> = (0..).zip(&all).map(|(place, one)| (&*one.id, place)).collect();
        let needs =
            |one: &Component| one.depends_on.iter().filter_map(|id| places.get(&**id).copied()).collect();
        let below: Vec<Vec<usize>> = all.iter().map(needs).collect();
        let mut above = vec![Vec::new(); all.len()];
        let mut by_wwid: HashMap<_, Vec<_>> = HashMap::new();
        for (place, one) in all.iter().enumerate() {
            below[place].iter().for_each(|other| above[*other].push(place));
            one.wwid.iter().for_each(|wwid| by_wwid.entry(wwid.clone()).or_default().push(place));
        }
        let mut causes = Vec::new();
        for state in [ComponentState::Failed, ComponentState::Degraded] {
            let as_bad = (0..all.len()).filter(|place| all[*place].state >= Some(state));
            let explained =
                reach(as_bad.flat_map(|place| above[place].clone()), |place| above[place].clone());
            let explained: HashSet<usize> = explained.into_iter().collect();
            causes.extend(
                (0..all.len()).filter(|place| all[*place].state == Some(state) && !explained.contains(place)),
            );
        }
        Self { all, below, above, by_wwid, causes }
    }
}

/// Some things and all that they lead to, each once, nearest first.
fn reach<T: Copy + Eq + std::hash::Hash>(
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
pub struct Node<'a> {
    /// Who tells of it.
    pub server: &'a str,
    pub source: &'a str,
    of: &'a Components,
    place: usize,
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
    pub fn component(&self) -> &'a Component {
        &self.of.all[self.place]
    }

    /// The plugin that tells of it, if one does.
    pub fn plugin(&self) -> Option<&'a str> {
        self.source.strip_prefix(PLUGIN)
    }

    /// All of its source.
    fn all(self) -> impl Iterator<Item = Self> + use<'a> {
        (0..self.of.all.len()).map(move |place| Self { place, ..self })
    }

    /// Some of its source.
    fn at(self, places: &'a [usize]) -> impl Iterator<Item = Self> + use<'a> {
        places.iter().map(move |&place| Self { place, ..self })
    }

    /// Whether a target of its server is right on it. `mount.lustre` gives a device its real name, or that of its map.
    fn bears(&self, target: &Target) -> bool {
        let Component { id, kind, name, .. } = self.component();
        let is_it = |device: &str| match &**kind {
            "pool" => device.split('/').next() == name.as_deref(),
            _ => Some(device) == name.as_deref() || device.strip_prefix("/dev/") == Some(id),
        };
        self.source == LINUX && target.facts.device.as_deref().is_some_and(is_it)
    }
}

impl Site {
    /// Each source of each server, as a node that has no component yet.
    fn storage_sources(&self) -> impl Iterator<Item = Node<'_>> {
        self.servers.iter().flat_map(|(server, told)| {
            told.components.iter().map(move |(source, of)| Node { server, source, of, place: 0 })
        })
    }

    /// All components of all servers.
    pub fn components(&self) -> impl Iterator<Item = Node<'_>> {
        self.storage_sources().flat_map(Node::all)
    }

    /// What is wrong with the storage, without what follows from it; source by source, what has failed first.
    pub fn storage_faults(&self) -> impl Iterator<Item = Node<'_>> {
        self.storage_sources().flat_map(|source| source.at(&source.of.causes))
    }

    /// The same disk or volume as others tell of it: plugins for a block device, and the other way round.
    fn with_its_wwid<'a>(&'a self, node: Node<'a>) -> impl Iterator<Item = Node<'a>> {
        node.component().wwid.iter().flat_map(move |wwid| {
            let others =
                self.storage_sources().filter(move |other| (other.source == LINUX) != (node.source == LINUX));
            others.flat_map(move |other| other.at(other.of.by_wwid.get(wwid).map_or(&[], Vec::as_slice)))
        })
    }

    /// A component and all that depends on it, as far as `passes` says.
    fn upwards<'a>(&'a self, from: Node<'a>, passes: impl Fn(&Node<'a>) -> bool) -> Vec<Node<'a>> {
        reach([from], |node| {
            let devices = node.plugin().into_iter().flat_map(|_| self.with_its_wwid(node));
            node.at(&node.of.above[node.place]).chain(devices).filter(&passes).collect()
        })
    }

    fn targets_on<'a>(&'a self, nodes: &[Node<'a>]) -> BTreeSet<&'a str> {
        let on = |node: &Node<'a>| {
            let targets = self.servers[node.server].targets.values();
            targets.filter(|target| node.bears(target)).map(|target| target.name()).collect::<Vec<_>>()
        };
        nodes.iter().flat_map(on).collect()
    }

    /// The mounted targets that depend on a component.
    pub fn concerned_by<'a>(&'a self, node: Node<'a>) -> BTreeSet<&'a str> {
        self.targets_on(&self.upwards(node, |_| true))
    }

    /// Whether a component has failed, and nothing makes up for it on the way to some target. What says that it is degraded
    /// does, and so does what is well by the word of the same source: Linux knows nothing of what is behind a volume.
    pub fn fails_a_target<'a>(&'a self, node: Node<'a>) -> bool {
        let passes = |other: &Node<'_>| match other.component().state {
            Some(ComponentState::Degraded) => false,
            Some(ComponentState::Ok) => other.source != node.source,
            _ => true,
        };
        node.component().state == Some(ComponentState::Failed)
            && !self.targets_on(&self.upwards(node, passes)).is_empty()
    }

    /// All that a target depends on, nearest first.
    pub fn components_of<'a>(&'a self, target: &Target) -> Vec<Node<'a>> {
        let own = self.storage_sources().filter(|source| source.server == target.server).flat_map(Node::all);
        reach(own.filter(|node| node.bears(target)), |node| {
            let behind = (node.source == LINUX).then(|| self.with_its_wwid(node)).into_iter().flatten();
            node.at(&node.of.below[node.place]).chain(behind).collect()
        })
    }
}
