//! Counts by keys that come from outside.

use std::collections::BTreeMap;

/// Under which key to count: beyond so many different ones they are somebody's invention, and counted together as `rest`.
pub fn capped<K: Ord, V>(counts: &BTreeMap<K, V>, most: usize, key: K, rest: K) -> K {
    if counts.len() < most || counts.contains_key(&key) { key } else { rest }
}
