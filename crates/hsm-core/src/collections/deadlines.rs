//! A priority queue of deadlines.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_base::time::Mono;

/// Holds at most one deadline per key. Keys with equal deadlines expire in key order.
#[derive(Debug)]
pub(crate) struct Deadlines<K> {
    by_time: BTreeSet<(Mono, K)>,
    by_key: BTreeMap<K, Mono>,
}

impl<K> Default for Deadlines<K> {
    fn default() -> Self {
        Self { by_time: BTreeSet::new(), by_key: BTreeMap::new() }
    }
}

impl<K: Ord + Clone> Deadlines<K> {
    /// Sets or moves a deadline.
    pub(crate) fn set(&mut self, key: K, at: Mono) {
        if let Some(old) = self.by_key.insert(key.clone(), at) {
            self.by_time.remove(&(old, key.clone()));
        }
        self.by_time.insert((at, key));
    }

    /// Sets a deadline, or clears it if `at` is `None`. This lets one timer track the [`Self::next`] of
    /// another queue.
    pub(crate) fn arm(&mut self, key: K, at: Option<Mono>) {
        if let Some(at) = at {
            self.set(key, at);
        } else {
            self.clear(&key);
        }
    }

    /// Removes the deadline of `key`. Returns whether it had one.
    pub(crate) fn clear(&mut self, key: &K) -> bool {
        self.by_key.remove_entry(key).is_some_and(|(key, at)| self.by_time.remove(&(at, key)))
    }

    pub(crate) fn is_set(&self, key: &K) -> bool {
        self.by_key.contains_key(key)
    }

    pub(crate) fn at(&self, key: &K) -> Option<Mono> {
        self.by_key.get(key).copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Returns the earliest deadline.
    pub(crate) fn next(&self) -> Option<Mono> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Returns the earliest deadline and its key.
    pub(crate) fn first(&self) -> Option<(Mono, K)> {
        self.by_time.first().cloned()
    }

    /// Removes and returns the key with the earliest deadline, if that has expired.
    pub(crate) fn pop(&mut self, now: Mono) -> Option<K> {
        self.next().filter(|&at| at <= now)?;
        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_come_in_order_and_once() {
        let mut timers = Deadlines::default();
        timers.set("grace", Mono(30));
        timers.set("report", Mono(20));
        timers.set("settle", Mono(25));
        timers.set("grace", Mono(10));
        timers.clear(&"settle");
        assert_eq!(timers.next(), Some(Mono(10)));
        assert_eq!(timers.pop(Mono(9)), None);
        assert_eq!(timers.pop(Mono(50)), Some("grace"));
        assert_eq!(timers.pop(Mono(50)), Some("report"));
        assert_eq!(timers.pop(Mono(50)), None);
        assert_eq!(timers.next(), None);
    }
}
