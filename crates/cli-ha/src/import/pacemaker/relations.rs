//! Translates order and colocation constraints. Resources that must share a host form one resource group.
//!
//! An error in the report does not stop the translation. It means that the result lacks a resource or a
//! restriction of the input, and makes the import fail at its end.

use std::collections::{BTreeMap, BTreeSet};

use super::clones::{Clones, ImportedClone};
use super::cluster::{Cluster, Colocation, OrderConstraint, Primitive};
use super::operations;
use super::order::Graph;
use super::values::INFINITY;
use crate::import::report::Report;

/// The relations between the resources that are not cloned. Each resource is identified by its index in
/// `primitives`.
pub(super) struct Relations<'a> {
    pub primitives: Vec<&'a Primitive>,
    /// The resources that the id of a primitive or of a Pacemaker group stands for.
    indices: BTreeMap<&'a str, Vec<usize>>,
    /// A union-find forest. The root of each tree identifies a group.
    parents: Vec<usize>,
    /// The start order inside groups.
    pub start_order: Graph,
    /// For each resource, the resources of other groups that start before it.
    pub after: BTreeMap<usize, BTreeSet<&'a str>>,
    /// For each group, the other groups with which it must not share a host.
    pub apart: BTreeMap<usize, BTreeSet<usize>>,
    /// For each group, the clones on whose hosts the group prefers to run.
    pub prefers: BTreeMap<usize, BTreeSet<&'a str>>,
    /// For each group, the host lists of the clones with which the group must share a host.
    pub required_clone_hosts: BTreeMap<usize, Vec<Vec<String>>>,
}

impl<'a> Relations<'a> {
    /// Joins the primitives into resource groups, and translates the order and colocation constraints.
    /// Primitives in clones are not included. Primitives and constraints that cannot be imported are
    /// reported.
    pub(super) fn new(cluster: &'a Cluster, clones: &Clones<'a>, report: &mut Report) -> Self {
        let mut relations = Self::with_one_group_each(uncloned_primitives(cluster, report));

        // The members of a Pacemaker group share a host, and start one after another.
        for group in &cluster.groups {
            let members = relations.indices.get(group.id.as_str()).cloned().unwrap_or_default();
            for pair in members.windows(2) {
                relations.merge_groups(pair[0], pair[1]);
                relations.start_order.add_unless_cycle(pair[0], pair[1]);
            }
        }

        // The manager calls fence devices itself, so constraints on them are irrelevant.
        let colocations: Vec<&Colocation> = cluster
            .colocations
            .iter()
            .filter(|colocation| !cluster.is_fence_device(&colocation.resource))
            .collect();
        let mut orders: Vec<&OrderConstraint> =
            cluster.orders.iter().filter(|order| !cluster.is_fence_device(&order.then)).collect();

        // First merge the groups of resources with a mandatory colocation. All other constraints can be
        // translated only when the groups are final.
        let mut colocated = Vec::new();
        for colocation in colocations.iter().filter(|colocation| colocation.score >= INFINITY) {
            if let Some((primary, dependent)) =
                relations.last_and_first_resource(&colocation.with, &colocation.resource)
            {
                relations.merge_groups(primary, dependent);
                colocated.push((primary, dependent));
            }
        }

        // Mandatory orders come first, so that they win if an optional one contradicts them.
        orders.sort_by_key(|order| std::cmp::Reverse(order.is_mandatory));
        for order in orders {
            relations.add_order(order, clones, report);
        }

        // Start a colocated resource after its primary, because it must not run without the primary. An
        // explicit order in the other direction takes precedence.
        for (primary, dependent) in colocated {
            relations.start_order.add_unless_cycle(primary, dependent);
        }

        for colocation in colocations {
            relations.add_colocation(colocation, clones, report);
        }
        relations
    }

    /// Puts each primitive into a group of its own.
    fn with_one_group_each(primitives: Vec<&'a Primitive>) -> Self {
        let mut indices: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (index, primitive) in primitives.iter().enumerate() {
            primitive.ids().for_each(|id| indices.entry(id).or_default().push(index));
        }
        Self {
            parents: (0..primitives.len()).collect(),
            primitives,
            indices,
            start_order: Graph::default(),
            after: BTreeMap::new(),
            apart: BTreeMap::new(),
            prefers: BTreeMap::new(),
            required_clone_hosts: BTreeMap::new(),
        }
    }

    /// Returns the resources of each group, by the index that identifies the group.
    pub(super) fn groups(&self) -> BTreeMap<usize, Vec<usize>> {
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

    fn merge_groups(&mut self, left: usize, right: usize) {
        let left = self.group_of(left);
        let right = self.group_of(right);
        self.parents[left.max(right)] = left.min(right);
    }

    fn first_resource_of(&self, id: &str) -> Option<usize> {
        self.indices.get(id)?.first().copied()
    }

    /// Returns the last resource of `earlier` and the first resource of `later`.
    fn last_and_first_resource(&self, earlier: &str, later: &str) -> Option<(usize, usize)> {
        Some((*self.indices.get(earlier)?.last()?, self.first_resource_of(later)?))
    }

    fn has_lustre_target(&self, group: usize) -> bool {
        self.primitives.iter().enumerate().any(|(index, primitive)| {
            let is_target = primitive.kind.eq_ignore_ascii_case("lustre")
                || primitive.parameter("fstype") == Some("lustre");
            is_target && self.group_of(index) == group
        })
    }

    /// Translates one order constraint: inside a group into a dependency, between groups into a start order,
    /// and after a clone into `prefers`. Any other order is left out and reported. The groups must be
    /// complete.
    fn add_order(&mut self, order: &OrderConstraint, clones: &Clones<'a>, report: &mut Report) {
        let OrderConstraint { label, first, then, .. } = order;
        // `first` and `then` can be Pacemaker groups. The order then links the last resource of one to the
        // first resource of the other.
        let ends = self.last_and_first_resource(first, then);

        // Inside a group, an order becomes a dependency, which applies to both starts and stops.
        if let Some((earlier, later)) = ends
            && self.group_of(earlier) == self.group_of(later)
        {
            if !self.start_order.add_unless_cycle(earlier, later) {
                let problem = format!(
                    "the order of {first} and {then} contradicts other constraints; set `dependents` by hand"
                );
                report_lost_order(order, &problem, report);
            }
            return;
        }

        if order.stops_only {
            let problem =
                format!("stops are ordered only inside a group; stop {then} before {first} by hand");
            report_lost_order(order, &problem, report);
        } else if let Some((earlier, later)) = ends {
            self.add_order_between_groups(order, earlier, later, report);
        } else if let Some((later, clone)) = self.first_resource_of(then).zip(clones.find(first)) {
            self.prefer_hosts_of_clone(later, clone, label, order.is_mandatory, report);
        } else {
            let problem = format!(
                "{then} does not wait for {first}, because one of them is a clone or was not imported; check \
                 that {then} can start alone"
            );
            report_lost_order(order, &problem, report);
        }
    }

    /// Translates an order as `after`, which is weaker than a mandatory order.
    fn add_order_between_groups(
        &mut self,
        order: &OrderConstraint,
        earlier: usize,
        later: usize,
        report: &mut Report,
    ) {
        self.after.entry(later).or_default().insert(&self.primitives[earlier].id);
        if !order.is_mandatory {
            return;
        }

        let OrderConstraint { label, first, then, .. } = order;
        let difference = format!(
            "imported as `after`: {then} waits at most five minutes for {first}, and keeps running when \
             {first} stops"
        );

        // Lustre targets may start in any order. They wait for each other over the network.
        if [earlier, later].iter().all(|index| self.has_lustre_target(self.group_of(*index))) {
            report.warn(format!("constraint between Lustre targets {difference}"));
        } else {
            report.error(format!(
                "{label}: {difference}; if {then} must never run without {first}, put both in one group"
            ));
        }
    }

    /// Translates a positive colocation with a clone into `prefers`, and a mandatory negative colocation into
    /// `apart`. Other optional colocations are left out with a warning. The caller has already joined the
    /// groups of mandatory positive colocations.
    fn add_colocation(&mut self, colocation: &Colocation, clones: &Clones<'a>, report: &mut Report) {
        let Colocation { label, resource, with, score } = colocation;
        // A positive score keeps the two resources together, and a negative one keeps them apart.
        let is_mandatory = score.abs() >= INFINITY;
        let is_together = *score > 0;

        // A group cannot contain a clone, but it can prefer the hosts on which the clone runs.
        if is_together
            && let Some((dependent, clone)) = self.first_resource_of(resource).zip(clones.find(with))
        {
            if is_mandatory {
                self.required_clone_hosts
                    .entry(self.group_of(dependent))
                    .or_default()
                    .push(clone.draft.hosts.clone());
            }
            return self.prefer_hosts_of_clone(dependent, clone, label, is_mandatory, report);
        }

        let relation = if is_together { "together with" } else { "apart from" };
        if !is_mandatory {
            return report.warn(format!(
                "the preference to run {resource} {relation} {with} (score {score}) is not imported"
            ));
        }
        let Some((primary, dependent)) = self.last_and_first_resource(with, resource) else {
            return report.error(format!(
                "{label}: {resource} is not kept {relation} {with}, because one of them is a clone or was \
                 not imported; choose their hosts by hand"
            ));
        };

        // Resources that must run together are in one group already.
        if is_together {
            return;
        }
        let (primary, dependent) = (self.group_of(primary), self.group_of(dependent));
        if primary == dependent {
            return report.error(format!(
                "{label}: this constraint keeps {resource} and {with} apart, but other constraints put them \
                 into one group; correct the constraints in the input"
            ));
        }
        self.apart.entry(dependent).or_default().insert(primary);
    }

    /// Makes the group of a resource prefer hosts where a clone runs. This is weaker than a mandatory
    /// constraint, so a mandatory constraint is an error unless the clone is a health check (see
    /// [`super::groups`]).
    fn prefer_hosts_of_clone(
        &mut self,
        index: usize,
        clone: &ImportedClone<'a>,
        label: &str,
        is_mandatory: bool,
        report: &mut Report,
    ) {
        self.prefers.entry(self.group_of(index)).or_default().insert(clone.name);
        if is_mandatory && !clone.is_health_check() {
            let id = &self.primitives[index].id;
            report.error(format!(
                "{label}: imported as `prefers`, so {id} keeps running even if the clone {} is down on \
                 every host; to prevent that, give the group a `test`",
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

/// Reports an order that is not imported. This is an error only if the order is mandatory.
fn report_lost_order(order: &OrderConstraint, problem: &str, report: &mut Report) {
    let message = format!("{}: {problem}", order.label);
    if order.is_mandatory { report.error(message) } else { report.warn(message) }
}
