//! Turns the start order of a group, which can be any acyclic graph, into a tree.

use std::collections::{BTreeMap, BTreeSet};

/// An acyclic graph of resources. An edge `(first, then)` means that `first` starts before `then`.
#[derive(Default)]
pub(super) struct Graph(BTreeSet<(usize, usize)>);

impl Graph {
    /// Adds an edge unless it would close a cycle. Returns whether the graph has the edge now.
    pub fn add(&mut self, first: usize, then: usize) -> bool {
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
    pub fn among(&self, members: &[usize]) -> BTreeSet<(usize, usize)> {
        let edges = members.iter().enumerate().flat_map(|(position, first)| {
            self.successors(*first)
                .filter_map(move |then| Some((position, members.binary_search(&then).ok()?)))
        });
        edges.collect()
    }
}

/// Arranges the resources `0..members` of a group as a tree. Each pair in `orders` is `(first, then)`.
///
/// Returns the resources in start order (root first), the dependents of each resource, and a flag. The flag
/// is true if `orders` does not form a tree; the resources are then chained one after another, which
/// satisfies every order.
pub(super) fn tree(
    members: usize,
    orders: &BTreeSet<(usize, usize)>,
) -> (Vec<usize>, BTreeMap<usize, Vec<usize>>, bool) {
    let mut before: Vec<BTreeSet<usize>> = vec![BTreeSet::new(); members];
    let mut next: Vec<Vec<usize>> = vec![Vec::new(); members];
    for (first, then) in orders {
        before[*then].insert(*first);
        next[*first].push(*then);
    }
    let mut pending_predecessors: Vec<usize> = before.iter().map(BTreeSet::len).collect();
    let mut ready: BTreeSet<usize> =
        (0..members).filter(|member| pending_predecessors[*member] == 0).collect();
    let mut unsorted: BTreeSet<usize> = (0..members).collect();
    let mut sorted: Vec<usize> = Vec::new();
    // Sort topologically. Resources in a cycle keep the order of the input.
    while let Some(member) = ready.pop_first().or_else(|| unsorted.first().copied()) {
        if !unsorted.remove(&member) {
            continue;
        }
        sorted.push(member);
        for then in &next[member] {
            pending_predecessors[*then] = pending_predecessors[*then].saturating_sub(1);
            if pending_predecessors[*then] == 0 {
                ready.insert(*then);
            }
        }
    }
    let mut after: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    if let Some(parents) = parents(&sorted, &before) {
        for (child, parent) in parents {
            after.entry(parent).or_default().push(child);
        }
        return (sorted, after, false);
    }
    sorted.windows(2).for_each(|pair| after.entry(pair[0]).or_default().push(pair[1]));
    (sorted, after, true)
}

/// Returns `(resource, parent)` pairs, or `None` if a tree cannot satisfy all orders. The parent is the last
/// predecessor of the resource, and all other predecessors must be ancestors of that parent.
fn parents(sorted: &[usize], before: &[BTreeSet<usize>]) -> Option<Vec<(usize, usize)>> {
    let (root, others) = sorted.split_first()?;
    let place: BTreeMap<usize, usize> =
        sorted.iter().enumerate().map(|(place, member)| (*member, place)).collect();
    let mut parent_of: BTreeMap<usize, usize> = BTreeMap::new();
    let mut parents = Vec::new();
    for member in others {
        let parent = *before[*member].iter().max_by_key(|first| place.get(first))?;
        let mut left = before[*member].clone();
        let mut at = Some(parent);
        while let Some(next) = at.filter(|_| !left.is_empty()) {
            left.remove(&next);
            at = parent_of.get(&next).copied();
        }
        if !left.is_empty() || place.get(&parent) > place.get(member) {
            return None;
        }
        parent_of.insert(*member, parent);
        parents.push((*member, parent));
    }
    before[*root].is_empty().then_some(parents)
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
            let (sorted, after, chain) = tree(*members, &orders.iter().copied().collect());
            let expected: BTreeMap<usize, Vec<usize>> =
                expected.iter().map(|(member, then)| (*member, then.to_vec())).collect();
            assert_eq!((after, chain, sorted.len()), (expected, *expect_chain, *members), "{orders:?}");
        }
    }
}
