//! Bounds the size of maps whose keys come from untrusted input.

use std::collections::BTreeMap;

/// Returns `key`, or `overflow` if `key` is new and `counts` already has `max_keys` entries.
pub(crate) fn key_or_overflow<K: Ord, V>(counts: &BTreeMap<K, V>, max_keys: usize, key: K, overflow: K) -> K {
    if counts.len() < max_keys || counts.contains_key(&key) { key } else { overflow }
}
