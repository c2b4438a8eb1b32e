//! From resources and constraints to groups: what must be on one host together is one, in the order in which it is started.

use std::collections::{BTreeMap, BTreeSet};

use super::{Cluster, INFINITY, Primitive, clones, order, score, time};
use crate::client::ha::draft::{Group, Resource};
use crate::client::ha::import::Imported;

/// Resources by what must run together.
struct Together<'a> {
    primitives: Vec<&'a Primitive>,
    /// The places of what an id means: a resource, or all of a group.
    places: BTreeMap<&'a str, Vec<usize>>,
    /// The first of those that each is together with.
    first: Vec<usize>,
}

impl<'a> Together<'a> {
    fn new(cluster: &'a Cluster, left_out: &BTreeSet<&str>) -> Self {
        let primitives: Vec<&Primitive> = cluster
            .primitives
            .iter()
            .filter(|one| one.class != "stonith" && !left_out.contains(one.id.as_str()))
            .collect();
        let mut places: BTreeMap<&str, Vec<usize>> =
            primitives.iter().enumerate().map(|(place, one)| (one.id.as_str(), vec![place])).collect();
        for group in &cluster.groups {
            let members =
                group.members.iter().filter_map(|id| places.get(id.as_str())?.first().copied()).collect();
            places.insert(&group.id, members);
        }
        let first = (0..primitives.len()).collect();
        let mut together = Self { primitives, places, first };
        for group in &cluster.groups {
            group.members.windows(2).for_each(|pair| together.join(&pair[0], &pair[1]));
        }
        for colocation in cluster.colocations.iter().filter(|colocation| colocation.score >= INFINITY) {
            together.join(&colocation.resource, &colocation.with);
        }
        together
    }

    fn places(&self, id: &str) -> &[usize] {
        self.places.get(id).map(Vec::as_slice).unwrap_or_default()
    }

    fn root(&self, mut place: usize) -> usize {
        while self.first[place] != place {
            place = self.first[place];
        }
        place
    }

    fn join(&mut self, one: &str, other: &str) {
        let (Some(one), Some(other)) = (self.places(one).first(), self.places(other).first()) else { return };
        let (one, other) = (self.root(*one), self.root(*other));
        self.first[one.max(other)] = one.min(other);
    }

    /// The sets, in the order of the file.
    fn sets(&self) -> Vec<Vec<usize>> {
        let mut sets: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for place in 0..self.primitives.len() {
            sets.entry(self.root(place)).or_default().push(place);
        }
        sets.into_values().collect()
    }
}

/// Makes groups of all resources.
pub(super) fn groups(cluster: &Cluster, imported: &mut Imported) -> Vec<Group> {
    let left_out = left_out(cluster, imported);
    let together = Together::new(cluster, &left_out);
    let mut orders: BTreeSet<(usize, usize)> = BTreeSet::new();
    for group in &cluster.groups {
        let places = together.places(&group.id);
        orders.extend(places.windows(2).map(|pair| (pair[0], pair[1])));
    }
    let mut after: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for order in &cluster.orders {
        let (first, then) = (together.places(&order.first), together.places(&order.then));
        match (first.last(), then.first()) {
            (Some(first), Some(then)) if together.root(*first) == together.root(*then) => {
                orders.insert((*first, *then));
            }
            (Some(first), Some(then)) if order.mandatory => {
                let id = |place: &usize| &together.primitives[*place].id;
                after.entry(id(then)).or_default().push(id(first).clone());
            }
            (None, Some(_)) if clones::is_carried(cluster, &order.first) => {}
            _ if order.mandatory => {
                imported.notes.push(format!("{} does not wait for {}", order.then, order.first))
            }
            _ => {}
        }
    }
    for colocation in &cluster.colocations {
        let (one, other, score) = (&colocation.resource, &colocation.with, colocation.score);
        let how = if score < 0 { "apart from" } else { "near" };
        let known = !together.places(one).is_empty() && !together.places(other).is_empty();
        let preferred = score > 0 && !together.places(one).is_empty() && clones::is_carried(cluster, other);
        if (score < INFINITY || !known) && !preferred {
            imported.notes.push(format!("{one} is not kept {how} {other} (score {score})"));
        }
    }
    let groups =
        together.sets().into_iter().filter_map(|set| group(cluster, &together, &set, &orders, imported));
    let mut groups: Vec<Group> = groups.collect();
    for resource in groups.iter_mut().flat_map(|group| &mut group.resources) {
        resource.after = after.remove(resource.name.as_str()).unwrap_or_default();
    }
    groups
}

pub(super) fn is_run_here(one: &Primitive) -> bool {
    matches!(one.class.as_str(), "ocf" | "systemd" | "service")
}

/// Resources that are in no group: those of clones, and those that have no counterpart here, which are told.
fn left_out<'a>(cluster: &'a Cluster, imported: &mut Imported) -> BTreeSet<&'a str> {
    let mut ids: BTreeSet<&str> =
        cluster.clones.iter().flat_map(|clone| &clone.members).map(String::as_str).collect();
    for one in &cluster.primitives {
        if !is_run_here(one) && one.class != "stonith" && ids.insert(&one.id) {
            let what = format!("{} ({}:{})", one.id, one.class, one.kind);
            imported.lost.push(format!("{what}: only OCF resource agents and units of systemd are run"));
        }
    }
    ids
}

/// The group of resources that run together.
fn group(
    cluster: &Cluster,
    together: &Together<'_>,
    set: &[usize],
    orders: &BTreeSet<(usize, usize)>,
    imported: &mut Imported,
) -> Option<Group> {
    let place: BTreeMap<usize, usize> =
        set.iter().enumerate().map(|(index, place)| (*place, index)).collect();
    let inner = set.iter().flat_map(|first| orders.range((*first, 0)..=(*first, usize::MAX)));
    let inner = inner.filter_map(|(first, then)| Some((*place.get(first)?, *place.get(then)?))).collect();
    let (sorted, after, chain) = order::tree(set.len(), &inner);
    let primitive = |index: usize| together.primitives[set[index]];
    let root = primitive(*sorted.first()?).id.clone();
    let mut notes = Vec::new();
    if chain {
        let names: Vec<&str> = sorted.iter().map(|index| primitive(*index).id.as_str()).collect();
        notes.push(format!(
            "they run together and have no order of a tree, so one is started after the other: {}",
            names.join(", ")
        ));
    }
    let ids: BTreeSet<&str> = together
        .places
        .iter()
        .filter(|(_, places)| places.first().is_some_and(|first| place.contains_key(first)))
        .map(|(id, _)| *id)
        .collect();
    let hosts = hosts(cluster, &ids);
    let Some(((home, best), others)) = hosts.split_first() else {
        imported.lost.push(format!("group {root}: its location constraints leave it no host"));
        return None;
    };
    if !others.is_empty() && others.iter().all(|(_, score)| score == best) {
        notes.push(format!("no host is preferred: {home} is its home because it is the first"));
    }
    let stays: i64 = set.iter().map(|place| stickiness(cluster, together.primitives[*place])).sum();
    let returns = others.iter().all(|(_, score)| best - score > stays) && !others.is_empty();
    let members = || sorted.iter().map(|index| primitive(*index));
    for one in members() {
        let meta = |name: &str| setting(cluster, one, name).unwrap_or_default();
        if meta("target-role") == "Stopped" {
            notes.push(format!("{} is to be stopped (target-role): `stop {}`", one.id, one.id));
        }
        if meta("is-managed") == "false" || meta("maintenance") == "true" {
            notes.push(format!("{} is not managed there: `unmanage {root}`", one.id));
        }
    }
    let resources = sorted.iter().map(|index| {
        let dependents = after.get(index).into_iter().flatten().map(|index| primitive(*index).id.clone());
        resource(cluster, primitive(*index), dependents.collect(), hosts.len(), imported)
    });
    let resources = resources.collect();
    let prefers = clones::preferred(cluster, &ids);
    notes.extend(
        prefers
            .iter()
            .map(|clone| format!("it prefers hosts where {clone} runs, and goes on where there is none")),
    );
    imported.notes.extend(notes.iter().map(|note| format!("group {root}: {note}")));
    Some(Group {
        home: home.to_string(),
        failover: others.iter().map(|(host, _)| (*host).to_owned()).collect(),
        settings: returns.then(|| ("auto_failback", "true".to_owned())).into_iter().collect(),
        prefers,
        resources,
        notes,
        root,
    })
}

/// A meta attribute of a resource, else of its group, else the default.
fn setting<'a>(cluster: &'a Cluster, one: &'a Primitive, name: &str) -> Option<&'a str> {
    let group = cluster.groups.iter().find(|group| group.members.contains(&one.id));
    let own = one.meta.get(name).or_else(|| group?.meta.get(name));
    own.or_else(|| cluster.resource_defaults.get(name)).map(String::as_str)
}

fn stickiness(cluster: &Cluster, one: &Primitive) -> i64 {
    setting(cluster, one, "resource-stickiness").map_or(0, |text| score(Some(text)))
}

/// Hosts on which something with these ids may run, best first, with its score there.
pub(super) fn hosts<'a>(cluster: &'a Cluster, ids: &BTreeSet<&str>) -> Vec<(&'a str, i64)> {
    let anywhere = cluster.properties.get("symmetric-cluster").is_none_or(|value| value != "false");
    let mut hosts = Vec::new();
    for node in &cluster.nodes {
        let own =
            cluster.locations.iter().filter(|one| one.node == *node && ids.contains(one.resource.as_str()));
        let scores: Vec<i64> = own.map(|location| location.score).collect();
        let banned = scores.iter().any(|score| *score <= -INFINITY);
        if !banned && (anywhere || !scores.is_empty()) {
            hosts.push((node.as_str(), scores.iter().sum::<i64>().min(INFINITY)));
        }
    }
    hosts.sort_by_key(|(_, score)| -score);
    hosts
}

pub(super) fn resource(
    cluster: &Cluster,
    one: &Primitive,
    dependents: Vec<String>,
    hosts: usize,
    imported: &mut Imported,
) -> Resource {
    let mut operations = Vec::new();
    for name in ["start", "stop", "monitor"] {
        let mut all: Vec<_> = one.operations.iter().filter(|operation| operation.name == name).collect();
        // The monitor that is most often done is the one that finds failures.
        all.sort_by_key(|operation| operation.settings.get("interval").and_then(|text| seconds(text)));
        let Some(operation) = all.first() else { continue };
        for other in all.iter().skip(1) {
            let depth =
                other.settings.get("OCF_CHECK_LEVEL").map(|depth| format!(", OCF_CHECK_LEVEL={depth}"));
            let every = other.settings.get("interval").map(String::as_str).unwrap_or_default();
            let note = format!("second monitor of {} (every {every}{})", one.id, depth.unwrap_or_default());
            imported.notes.push(note);
        }
        let get = |name: &str| operation.settings.get(name).map(String::as_str);
        let mut times: Vec<(&'static str, String)> = Vec::new();
        times.extend(get("timeout").and_then(time).map(|time| ("timeout", time)));
        if name == "monitor" {
            times.extend(get("interval").and_then(time).map(|time| ("interval", time)));
            times.extend(get("OCF_CHECK_LEVEL").map(|depth| ("depth", depth.to_owned())));
        }
        if !times.is_empty() {
            operations.push((name, times));
        }
    }
    Resource {
        name: one.id.clone(),
        kind: match one.class.as_str() {
            "ocf" => format!("{}/{}", one.provider, one.kind),
            _ => format!("systemd:{}", one.kind),
        },
        parameters: one.parameters.clone().into_iter().collect(),
        dependents,
        after: Vec::new(),
        operations,
        failures: failures(cluster, one, hosts),
    }
}

/// After `migration-threshold` failures it moves; each host counts for itself.
fn failures(cluster: &Cluster, one: &Primitive, hosts: usize) -> Vec<(&'static str, String)> {
    let mut failures = Vec::new();
    let threshold = setting(cluster, one, "migration-threshold").and_then(|text| text.parse::<u32>().ok());
    if let Some(threshold) = threshold.filter(|threshold| (1..=1000).contains(threshold)) {
        let all = u32::try_from(hosts).unwrap_or(1).saturating_mul(threshold).min(10_000);
        failures.push(("retries", (threshold - 1).to_string()));
        failures.push(("threshold", all.max(threshold).to_string()));
    }
    let window = setting(cluster, one, "failure-timeout").and_then(time);
    failures.extend(window.map(|window| ("window", window)));
    failures
}

fn seconds(text: &str) -> Option<u64> {
    let time = time(text)?;
    time.trim_end_matches("ms").trim_end_matches('s').parse().ok()
}
