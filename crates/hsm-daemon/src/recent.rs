//! A small cache with expiry, for file and address lookups.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// A cache whose entries all have the same lifetime. The oldest entries are evicted when it is full.
#[derive(Debug)]
pub(crate) struct Recent<K, T> {
    capacity: usize,
    lifetime: Duration,
    values: BTreeMap<K, (Instant, T)>,
    order: VecDeque<(Instant, K)>,
}

impl<K: Copy + Ord, T: Clone> Recent<K, T> {
    /// Creates a cache of at most `capacity` entries. A lifetime of zero disables it.
    pub(crate) fn new(capacity: usize, lifetime: Duration) -> Self {
        Self { capacity, lifetime, values: BTreeMap::new(), order: VecDeque::new() }
    }

    /// Returns the cached value unless it has expired.
    pub(crate) fn get(&self, key: K, now: Instant) -> Option<T> {
        let (at, value) = self.values.get(&key)?;
        if now.duration_since(*at) < self.lifetime { Some(value.clone()) } else { None }
    }

    /// Inserts a value, and evicts expired and excess entries.
    pub(crate) fn add(&mut self, key: K, value: T, now: Instant) {
        if self.lifetime.is_zero() {
            return;
        }
        self.values.insert(key, (now, value));
        self.order.push_back((now, key));
        while self.order.len() > self.capacity
            || self.order.front().is_some_and(|(at, _)| now.duration_since(*at) >= self.lifetime)
        {
            let Some((at, key)) = self.order.pop_front() else { break };
            // Remove the value only if it has not been replaced by a newer value for the same key.
            if self.values.get(&key).is_some_and(|(added_at, _)| *added_at == at) {
                self.values.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_expire_and_oldest_are_evicted_first() {
        let fid = |oid| lustreapi_sys::Fid::new(1, oid, 0);
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut recent = Recent::new(2, Duration::from_secs(10));
        recent.add(fid(1), "a", at(0));
        recent.add(fid(2), "b", at(1));
        recent.add(fid(1), "c", at(2));
        // Only the outdated value of file 1 was evicted, not the current one.
        assert_eq!([recent.get(fid(1), at(3)), recent.get(fid(2), at(3))], [Some("c"), Some("b")]);
        recent.add(fid(3), "d", at(4));
        assert_eq!([recent.get(fid(1), at(4)), recent.get(fid(2), at(4))], [Some("c"), None]);
        assert_eq!(recent.get(fid(1), at(12)), None, "the entry must have expired");
        let mut none = Recent::new(2, Duration::ZERO);
        none.add(fid(1), "a", at(0));
        assert_eq!(none.get(fid(1), at(0)), None);
    }
}
