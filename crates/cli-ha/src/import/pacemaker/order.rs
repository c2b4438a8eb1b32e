//! Turns the start order of a group, which can be any acyclic graph, into a tree.

use std::collections::{BTreeMap, BTreeSet};

/// An acyclic graph of resources. An edge `(first, then)` means that `first` starts before `then`.
#[derive(Default)]
pub(super) struct Graph(BTreeSet<(usize, usize)>);

impl Graph {
    /// Adds an edge unless it would close a cycle. Returns whether the graph has the edge now.
    pub(super) fn add_unless_cycle(&mut self, first: usize, then: usize) -> bool {
        let mut seen = BTreeSet::from([then]);
        let mut pending = vec![then];
        while let Some(next) = pending.pop() {
            pending.extend(self.successors(next).filter(|successor| seen.insert(*successor)));
        }
        if seen.contains(&first) {
            return false;
        }
        self.0.insert((first, then));
        true
    }

    fn successors(&self, first: usize) -> impl Iterator<Item = usize> {
        self.0.range((first, 0)..=(first, usize::MAX)).map(|(_, then)| *then)
    }

    /// Returns the edges between the sorted `members`, as positions in that list.
    pub(super) fn among(&self, members: &[usize]) -> BTreeSet<(usize, usize)> {
        let edges = members.iter().enumerate().flat_map(|(position, first)| {
            self.successors(*first)
                .filter_map(move |then| Some((position, members.binary_search(&then).ok()?)))
        });
        edges.collect()
    }
}

/// The resources of a group, arranged as a tree.
pub(super) struct StartTree {
    /// The resources in start order, with the root first.
    pub sorted: Vec<usize>,
    pub dependents: BTreeMap<usize, Vec<usize>>,
    /// The orders do not form a tree. The resources start one after another, which satisfies every order.
    pub was_forced_into_chain: bool,
}

/// Arranges the resources `0..count` of a group as a tree. Each pair in `orders` is `(first, then)`.
pub(super) fn tree(count: usize, orders: &BTreeSet<(usize, usize)>) -> StartTree {
    let mut predecessors: Vec<BTreeSet<usize>> = vec![BTreeSet::new(); count];
    let mut successors: Vec<Vec<usize>> = vec![Vec::new(); count];
    for (first, then) in orders {
        predecessors[*then].insert(*first);
        successors[*first].push(*then);
    }
    let sorted = sort_topologically(&predecessors, &successors);

    let parents = parents(&sorted, &predecessors);
    let was_forced_into_chain = parents.is_none();
    let parents = parents.unwrap_or_else(|| sorted.windows(2).map(|pair| (pair[1], pair[0])).collect());

    let mut dependents: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (child, parent) in parents {
        dependents.entry(parent).or_default().push(child);
    }
    StartTree { sorted, dependents, was_forced_into_chain }
}

/// Sorts the resources so that each follows its predecessors. Resources in a cycle keep the order of the
/// input.
fn sort_topologically(predecessors: &[BTreeSet<usize>], successors: &[Vec<usize>]) -> Vec<usize> {
    let mut unsorted_predecessors: Vec<usize> = predecessors.iter().map(BTreeSet::len).collect();
    let mut unsorted: BTreeSet<usize> = (0..predecessors.len()).collect();
    let mut ready: BTreeSet<usize> =
        unsorted.iter().copied().filter(|member| predecessors[*member].is_empty()).collect();

    // If no resource is ready, the remaining resources contain a cycle. Take the first of them anyway.
    let mut sorted = Vec::new();
    while let Some(member) = ready.pop_first().or_else(|| unsorted.first().copied()) {
        if !unsorted.remove(&member) {
            continue;
        }
        sorted.push(member);

        for then in &successors[member] {
            unsorted_predecessors[*then] = unsorted_predecessors[*then].saturating_sub(1);
            if unsorted_predecessors[*then] == 0 {
                ready.insert(*then);
            }
        }
    }
    sorted
}

/// Returns `(resource, parent)` pairs, or `None` if a tree cannot satisfy all orders. The parent is the last
/// predecessor of the resource, and all other predecessors must be ancestors of that parent. `sorted` has the
/// resources in start order, and its first is the root. `predecessors` is indexed by resource.
fn parents(sorted: &[usize], predecessors: &[BTreeSet<usize>]) -> Option<Vec<(usize, usize)>> {
    let (root, others) = sorted.split_first()?;
    // The first resource has a predecessor only in a cycle.
    if !predecessors[*root].is_empty() {
        return None;
    }
    let position: BTreeMap<usize, usize> = sorted.iter().copied().zip(0..).collect();

    let mut parent_of: BTreeMap<usize, usize> = BTreeMap::new();
    let mut parents = Vec::new();
    for member in others {
        // A resource without a predecessor would be a second root. A parent that starts later means a cycle.
        let parent = *predecessors[*member].iter().max_by_key(|first| position.get(first))?;
        if position.get(&parent) > position.get(member) {
            return None;
        }

        // Check that all predecessors are ancestors, by walking up from the parent. If a predecessor is still
        // unseen at the root, no tree is possible.
        let mut unseen = predecessors[*member].clone();
        let mut ancestor = parent;
        unseen.remove(&ancestor);
        while !unseen.is_empty() {
            ancestor = *parent_of.get(&ancestor)?;
            unseen.remove(&ancestor);
        }

        parent_of.insert(*member, parent);
        parents.push((*member, parent));
    }
    Some(parents)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_become_trees_where_they_can() {
        // Columns: member count, orders, expected dependents, and whether the result falls back to a chain.
        type Row = (usize, &'static [(usize, usize)], &'static [(usize, &'static [usize])], bool);
        let table: &[Row] = &[
            (1, &[], &[], false),
            (3, &[(0, 1), (0, 2)], &[(0, &[1, 2])], false),
            (3, &[(2, 0), (2, 1)], &[(2, &[0, 1])], false),
            (3, &[(0, 1), (1, 2), (0, 2)], &[(0, &[1]), (1, &[2])], false),
            // Not trees: two roots, a diamond and a cycle.
            (2, &[], &[(0, &[1])], true),
            (4, &[(0, 1), (0, 2), (1, 3), (2, 3)], &[(0, &[1]), (1, &[2]), (2, &[3])], true),
            (2, &[(0, 1), (1, 0)], &[(0, &[1])], true),
        ];
        for (members, orders, expected, expect_chain) in table {
            let StartTree { sorted, dependents, was_forced_into_chain } =
                tree(*members, &orders.iter().copied().collect());
            let expected: BTreeMap<usize, Vec<usize>> =
                expected.iter().map(|(member, then)| (*member, then.to_vec())).collect();
            assert_eq!(
                (dependents, was_forced_into_chain, sorted.len()),
                (expected, *expect_chain, *members),
                "{orders:?}"
            );
        }
    }
}
