//! Turns the start order of a group, which can be any acyclic graph, into a tree.

use std::collections::{BTreeMap, BTreeSet};

/// Pairs of resources of which the first starts before the second. It never has a cycle.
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

/// Resources that run on one host, as a tree: each with what is started after it, the root first. `orders` are pairs of places in
/// `members`. Where they are no tree, everything is started one after the other, which keeps all of them; `true` says so.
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
    let mut waits: Vec<usize> = before.iter().map(BTreeSet::len).collect();
    let mut ready: BTreeSet<usize> = (0..members).filter(|one| waits[*one] == 0).collect();
    let mut open: BTreeSet<usize> = (0..members).collect();
    let mut sorted: Vec<usize> = Vec::new();
    // What is in a circle comes in the order of the file.
    while let Some(one) = ready.pop_first().or_else(|| open.first().copied()) {
        if !open.remove(&one) {
            continue;
        }
        sorted.push(one);
        for then in &next[one] {
            waits[*then] = waits[*then].saturating_sub(1);
            if waits[*then] == 0 {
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

/// The one after which each resource is started, if that keeps all orders: the others are before that one.
fn parents(sorted: &[usize], before: &[BTreeSet<usize>]) -> Option<Vec<(usize, usize)>> {
    let (root, others) = sorted.split_first()?;
    let place: BTreeMap<usize, usize> = sorted.iter().enumerate().map(|(place, one)| (*one, place)).collect();
    let mut above: BTreeMap<usize, usize> = BTreeMap::new();
    let mut parents = Vec::new();
    for one in others {
        let parent = *before[*one].iter().max_by_key(|first| place.get(first))?;
        let mut left = before[*one].clone();
        let mut at = Some(parent);
        while let Some(next) = at.filter(|_| !left.is_empty()) {
            left.remove(&next);
            at = above.get(&next).copied();
        }
        if !left.is_empty() || place.get(&parent) > place.get(one) {
            return None;
        }
        above.insert(*one, parent);
        parents.push((*one, parent));
    }
    before[*root].is_empty().then_some(parents)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_become_trees_where_they_can() {
        // members, orders, who starts after whom, whether that is more than was asked for
        type Row = (usize, &'static [(usize, usize)], &'static [(usize, &'static [usize])], bool);
        let table: &[Row] = &[
            (1, &[], &[], false),
            (3, &[(0, 1), (0, 2)], &[(0, &[1, 2])], false),
            (3, &[(2, 0), (2, 1)], &[(2, &[0, 1])], false),
            (3, &[(0, 1), (1, 2), (0, 2)], &[(0, &[1]), (1, &[2])], false),
            // Two roots, a diamond, a circle.
            (2, &[], &[(0, &[1])], true),
            (4, &[(0, 1), (0, 2), (1, 3), (2, 3)], &[(0, &[1]), (1, &[2]), (2, &[3])], true),
            (2, &[(0, 1), (1, 0)], &[(0, &[1])], true),
        ];
        for (members, orders, wanted, more) in table {
            let (sorted, after, chain) = tree(*members, &orders.iter().copied().collect());
            let wanted: BTreeMap<usize, Vec<usize>> =
                wanted.iter().map(|(one, then)| (*one, then.to_vec())).collect();
            assert_eq!((after, chain, sorted.len()), (wanted, *more, *members), "{orders:?}");
        }
    }
}
