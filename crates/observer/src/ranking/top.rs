//! Selects the busiest ids in bounded memory.

use std::collections::HashMap;

use super::counts::Rates;

/// Returns the indexes of the `limit` busiest items, given each item's weight by operations and by bytes.
/// The two rankings take turns, so the result has the first `limit / 2` items of both.
pub(crate) fn busiest<W: Ord>(weights: &[[W; 2]], limit: usize) -> Vec<usize> {
    let [by_operations, by_bytes] = [0, 1].map(|ranking| {
        let compare = |a: &usize, b: &usize| weights[*b][ranking].cmp(&weights[*a][ranking]).then(a.cmp(b));
        let mut order: Vec<_> = (0..weights.len()).collect();
        if order.len() > limit {
            order.select_nth_unstable_by(limit, compare);
            order.truncate(limit);
        }
        order.sort_unstable_by(compare);
        order
    });
    let mut is_taken = vec![false; weights.len()];
    let in_turn = by_operations.into_iter().zip(by_bytes).flat_map(<[usize; 2]>::from);
    in_turn.filter(|index| !std::mem::replace(&mut is_taken[*index], true)).take(limit).collect()
}

/// Returns the weights for [`busiest`]. The bits of non-negative floats sort like their values.
pub(crate) fn weights(rates: &Rates) -> [(u32, u32); 2] {
    let operations = rates.operations().to_bits();
    let bytes = rates.bytes().to_bits();
    [(operations, bytes), (bytes, operations)]
}

/// Sums of rates by id. They are exact for up to `MAX_IDS` ids. Beyond that, the least busy ids are dropped.
#[derive(Debug, Default)]
pub(crate) struct Sums<const MAX_IDS: usize>(HashMap<Box<str>, Rates>);

impl<const MAX_IDS: usize> Sums<MAX_IDS> {
    pub(crate) fn add(&mut self, id: &str, rates: &Rates) {
        if let Some(sum) = self.0.get_mut(id) {
            sum.add(rates);
            return;
        }
        if self.0.len() >= MAX_IDS {
            let kept: Vec<_> = self.top(MAX_IDS / 4).map(|(id, rates)| (id.into(), *rates)).collect();
            self.0.clear();
            self.0.extend(kept);
        }
        self.0.insert(id.into(), *rates);
    }

    pub(crate) fn top(&self, limit: usize) -> impl Iterator<Item = (&str, &Rates)> {
        let all: Vec<_> = self.0.iter().map(|(id, rates)| (&**id, rates)).collect();
        let weights: Vec<_> =
            all.iter().map(|(id, rates)| weights(rates).map(|weight| (weight, *id))).collect();
        busiest(&weights, limit).into_iter().map(move |index| all[index])
    }
}
