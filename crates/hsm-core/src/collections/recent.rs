//! A bounded map of the most recently added keys, each with its latest value.

use std::collections::VecDeque;

use coordinatool_hsm_protocol::index::{Index, Near};

/// The number of insertions that are remembered.
pub(crate) const MAX_ENTRIES: usize = 65_536;

/// A ring buffer of entries in insertion order, with an index by key.
#[derive(Debug)]
pub(crate) struct Recent<K, V> {
    ring: VecDeque<(K, V)>,
    /// The serial number of the oldest entry in `ring`. Later entries are numbered consecutively, with
    /// wraparound.
    first: u32,
    /// Maps each key to the serial number of its latest entry.
    index: Index,
}

impl<K, V> Default for Recent<K, V> {
    fn default() -> Self {
        Self { ring: VecDeque::new(), first: 0, index: Index::new() }
    }
}

impl<K: Near + Eq, V: Copy> Recent<K, V> {
    fn number(&self, key: &K) -> Option<u32> {
        let at = |number: u32| &self.ring[number.wrapping_sub(self.first) as usize];
        self.index.find(key.near(), |number| at(number).0 == *key)
    }

    /// Adds an entry. If this evicts the oldest entry, returns the evicted value.
    pub(crate) fn add(&mut self, key: K, value: V) -> Option<V> {
        let hash = key.near();
        if let Some(old) = self.number(&key) {
            self.index.remove(hash, old);
        }
        self.index.insert(hash, self.first.wrapping_add(self.ring.len() as u32));
        self.ring.push_back((key, value));
        if self.ring.len() <= MAX_ENTRIES {
            return None;
        }
        let (key, value) = self.ring.pop_front()?;
        // The index is left unchanged if the evicted key has since been removed or added again.
        self.index.remove(key.near(), self.first);
        self.first = self.first.wrapping_add(1);
        Some(value)
    }

    /// Removes a key. Returns whether it was present.
    pub(crate) fn remove(&mut self, key: &K) -> bool {
        let found = self.number(key);
        if let Some(number) = found {
            self.index.remove(key.near(), number);
        }
        found.is_some()
    }

    /// Returns the latest value of a key.
    pub(crate) fn get(&self, key: &K) -> Option<V> {
        let number = self.number(key)?;
        Some(self.ring[number.wrapping_sub(self.first) as usize].1)
    }
}

#[cfg(test)]
mod tests {
    use lustreapi_sys::Fid;

    use super::*;

    fn fid(oid: u32) -> Fid {
        Fid::new(0x2_0000_0401, oid, 0)
    }

    #[test]
    fn recent_keys_keep_their_latest_value() {
        // Start near the maximum, so that serial numbers wrap during the test.
        let mut recent = Recent { first: u32::MAX - 10, ..Recent::<Fid, u32>::default() };
        let most = MAX_ENTRIES as u32;
        for oid in 0..most {
            assert_eq!(recent.add(fid(oid), oid), None);
        }
        assert_eq!(recent.get(&fid(0)), Some(0));
        assert_eq!(recent.add(fid(1), 77), Some(0));
        assert_eq!((recent.get(&fid(0)), recent.get(&fid(1))), (None, Some(77)));
        assert!(recent.remove(&fid(3)) && !recent.remove(&fid(3)));
        // Evicting the first entry of key 1 keeps its latest value. The same holds for key 3, which is added
        // again after its removal.
        assert_eq!(recent.add(fid(3), 88), Some(1));
        for oid in most..most + 2 {
            recent.add(fid(oid), oid);
        }
        let values = [1, 2, 3, 4, most + 1].map(|oid| recent.get(&fid(oid)));
        assert_eq!(values, [Some(77), None, Some(88), Some(4), Some(most + 1)]);
    }
}
