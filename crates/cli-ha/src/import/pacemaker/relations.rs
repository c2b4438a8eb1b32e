//! Translates order and colocation constraints. Resources that must share a host form one resource group.

use std::collections::{BTreeMap, BTreeSet};

use super::clones::{Clones, ImportedClone};
use super::cluster::{Cluster, Colocation, Order, Primitive};
use super::operations;
use super::order::Graph;
use super::values::INFINITY;
use crate::import::report::Report;

/// The relations between the resources that are not cloned. Each is identified by its index in `primitives`.
pub(super) struct Relations<'a> {
    pub primitives: Vec<&'a Primitive>,
    /// The resources that the id of a primitive or of a Pacemaker group stands for.
    indices: BTreeMap<&'a str, Vec<usize>>,
    /// A union-find forest. The root of each tree identifies a group.
    parents: Vec<usize>,
    /// The start order inside groups.
    pub starts: Graph,
    /// For each resource, the resources of other groups that start before it.
    pub after: BTreeMap<usize, BTreeSet<&'a str>>,
    /// By group: the groups that it must not share a host with.
    pub apart: BTreeMap<usize, BTreeSet<usize>>,
    /// By group: the clones that it prefers.
    pub prefers: BTreeMap<usize, BTreeSet<&'a str>>,
    /// By group: the host lists of the clones that it must share a host with.
    pub confined_to: BTreeMap<usize, Vec<Vec<String>>>,
}

impl<'a> Relations<'a> {
    pub fn new(cluster: &'a Cluster, clones: &Clones<'a>, report: &mut Report) -> Self {
        let primitives = uncloned_primitives(cluster, report);
        let mut indices: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (index, primitive) in primitives.iter().enumerate() {
            primitive.ids().for_each(|id| indices.entry(id).or_default().push(index));
        }
        let mut relations = Self {
            parents: (0..primitives.len()).collect(),
            primitives,
            indices,
            starts: Graph::default(),
            after: BTreeMap::new(),
            apart: BTreeMap::new(),
            prefers: BTreeMap::new(),
            confined_to: BTreeMap::new(),
        };
        for group in &cluster.groups {
            for pair in relations.indices.get(group.id.as_str()).cloned().unwrap_or_default().windows(2) {
                relations.join(pair[0], pair[1]);
                relations.starts.add(pair[0], pair[1]);
            }
        }
        // The manager calls fence devices itself, so their placement is irrelevant.
        let colocations = || cluster.colocations.iter().filter(|one| !cluster.is_fence_device(&one.resource));
        let together = colocations().filter(|colocation| colocation.score >= INFINITY);
        let together: Vec<_> = together.filter_map(|one| relations.ends(&one.with, &one.resource)).collect();
        together.iter().for_each(|(primary, dependent)| relations.join(*primary, *dependent));
        let mut orders: Vec<&Order> =
            cluster.orders.iter().filter(|one| !cluster.is_fence_device(&one.then)).collect();
        orders.sort_by_key(|order| !order.is_mandatory);
        orders.into_iter().for_each(|order| relations.order(order, clones, report));
        // Start a colocated resource after its primary, because it must not run without the primary. An
        // explicit order in the other direction takes precedence.
        for (primary, dependent) in together {
            relations.starts.add(primary, dependent);
        }
        colocations().for_each(|colocation| relations.colocation(colocation, clones, report));
        relations
    }

    /// Returns the resources of each group, by the index that identifies the group.
    pub fn groups(&self) -> BTreeMap<usize, Vec<usize>> {
        let mut groups: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for index in 0..self.primitives.len() {
            groups.entry(self.group_of(index)).or_default().push(index);
        }
        groups
    }

    fn group_of(&self, mut index: usize) -> usize {
        while self.parents[index] != index {
            index = self.parents[index];
        }
        index
    }

    fn join(&mut self, left: usize, right: usize) {
        let left = self.group_of(left);
        let right = self.group_of(right);
        self.parents[left.max(right)] = left.min(right);
    }

    fn first_of(&self, id: &str) -> Option<usize> {
        self.indices.get(id)?.first().copied()
    }

    /// Returns the last resource of `earlier` and the first resource of `later`.
    fn ends(&self, earlier: &str, later: &str) -> Option<(usize, usize)> {
        Some((*self.indices.get(earlier)?.last()?, self.first_of(later)?))
    }

    fn has_lustre_target(&self, group: usize) -> bool {
        let is_target = |primitive: &Primitive| {
            primitive.kind.eq_ignore_ascii_case("lustre")
                || primitive.parameters.get("fstype").is_some_and(|fstype| fstype == "lustre")
        };
        self.primitives.iter().enumerate().any(|(index, one)| is_target(one) && self.group_of(index) == group)
    }

    fn order(&mut self, order: &Order, clones: &Clones<'a>, report: &mut Report) {
        let Order { place, first, then, .. } = order;
        let problem = match (self.ends(first, then), self.first_of(then).zip(clones.find(first))) {
            (Some((earlier, later)), _) if self.group_of(earlier) == self.group_of(later) => {
                if self.starts.add(earlier, later) {
                    return;
                }
                format!(
                    "the order of {first} and {then} contradicts other constraints; set `dependents` by hand"
                )
            }
            _ if order.stops_only => {
                format!("stops are ordered only inside a group; stop {then} before {first} by hand")
            }
            (Some((earlier, later)), _) => {
                self.after.entry(later).or_default().insert(&self.primitives[earlier].id);
                if !order.is_mandatory {
                    return;
                }
                let difference = format!(
                    "imported as `after`: {then} waits at most five minutes for {first}, and is \
                         not stopped with it"
                );
                // Lustre targets may start in any order. They wait for each other over the network.
                if [earlier, later].iter().all(|index| self.has_lustre_target(self.group_of(*index))) {
                    return report.warn(format!("constraint between Lustre targets {difference}"));
                }
                format!("{difference}; if {then} must never run without {first}, put both in one group")
            }
            (None, Some((later, clone))) => {
                return self.prefer(later, clone, place, order.is_mandatory, report);
            }
            (None, None) => format!(
                "{then} does not wait for {first}, because one of them is a clone or was not \
                     imported; check that {then} can start alone"
            ),
        };
        if order.is_mandatory {
            report.error(format!("{place}: {problem}"));
        } else {
            report.warn(format!("{place}: {problem}"));
        }
    }

    fn colocation(&mut self, colocation: &Colocation, clones: &Clones<'a>, report: &mut Report) {
        let Colocation { place, resource, with, score } = colocation;
        let is_mandatory = score.abs() >= INFINITY;
        if *score > 0
            && let Some((dependent, clone)) = self.first_of(resource).zip(clones.find(with))
        {
            if is_mandatory {
                self.confined_to.entry(self.group_of(dependent)).or_default().push(clone.draft.hosts.clone());
            }
            return self.prefer(dependent, clone, place, is_mandatory, report);
        }
        let relation = if *score < 0 { "apart from" } else { "together with" };
        if !is_mandatory {
            return report.warn(format!(
                "the preference to run {resource} {relation} {with} (score {score}) is not imported"
            ));
        }
        let groups =
            self.ends(with, resource).map(|(left, right)| (self.group_of(left), self.group_of(right)));
        match groups {
            Some(_) if *score > 0 => {}
            Some((primary, dependent)) if primary != dependent => {
                self.apart.entry(dependent).or_default().insert(primary);
            }
            Some(_) => report.error(format!(
                "{place}: {resource} and {with} must run both together and apart; correct the constraints in the input"
            )),
            None => report.error(format!(
                "{place}: {resource} is not kept {relation} {with}, because one of them is a clone or was not imported; \
                 choose their hosts by hand"
            )),
        }
    }

    /// Makes the group of a resource prefer hosts where a clone runs. This is weaker than a mandatory
    /// constraint, so a mandatory constraint is an error unless the clone is a health check (see
    /// [`super::groups`]).
    fn prefer(
        &mut self,
        index: usize,
        clone: &ImportedClone<'a>,
        place: &str,
        is_mandatory: bool,
        report: &mut Report,
    ) {
        self.prefers.entry(self.group_of(index)).or_default().insert(clone.name);
        if is_mandatory && !clone.is_health_check() {
            let id = &self.primitives[index].id;
            report.error(format!(
                "{place}: imported as `prefers`, so {id} also runs if {} is down on all its hosts; \
                     to prevent that, give the group a `test`",
                clone.name
            ));
        }
    }
}

/// Returns the primitives outside clones that the manager can run, and reports the others.
fn uncloned_primitives<'a>(cluster: &'a Cluster, report: &mut Report) -> Vec<&'a Primitive> {
    let cloned: BTreeSet<&String> = cluster.clones.iter().flat_map(|clone| &clone.members).collect();
    let mut primitives = Vec::new();
    for primitive in cluster.primitives.iter().filter(|primitive| !cloned.contains(&primitive.id)) {
        let Primitive { id, class, kind, .. } = primitive;
        match operations::unsupported_reason(primitive) {
            Some(unsupported_reason) => {
                report.error(format!("resource {id} ({class}:{kind}): {unsupported_reason}"))
            }
            None => primitives.push(primitive),
        }
    }
    primitives
}
