//! A cache for rendered content, so that content requested by many browsers is computed only once.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

// The whole cache is cleared when it reaches either limit.
const MAX_ENTRIES: usize = 2000;
const MAX_BYTES: usize = 16 << 20;

pub(crate) struct Cache<K, V>(Mutex<Entries<K, V>>);

struct Entries<K, V> {
    by_key: HashMap<K, Entry<V>>,
    bytes: usize,
}

struct Entry<V> {
    /// The value with its size in bytes. It is empty while the first caller computes it.
    value: Arc<OnceLock<(V, usize)>>,
    expires: Instant,
}

impl<K: Hash + Eq, V: Clone> Cache<K, V> {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Entries { by_key: HashMap::new(), bytes: 0 }))
    }

    /// Returns the cached value, or calls `make`, which returns the value and its size in bytes. Concurrent
    /// callers with the same key wait for the first one's result.
    ///
    /// A key must change when its value does. `lifetime` is the time after which the key is no longer used.
    pub(crate) fn get(&self, key: K, lifetime: Duration, make: impl FnOnce() -> (V, usize)) -> V {
        let slot = {
            let mut entries = self.0.lock();
            if entries.by_key.len() >= MAX_ENTRIES || entries.bytes >= MAX_BYTES {
                *entries = Entries { by_key: HashMap::new(), bytes: 0 };
            }
            let new_entry = || Entry { value: Arc::default(), expires: Instant::now() + lifetime };
            entries.by_key.entry(key).or_insert_with(new_entry).value.clone()
        };

        let (value, _) = slot.get_or_init(|| {
            let (value, bytes) = make();
            self.0.lock().bytes += bytes;
            (value, bytes)
        });
        value.clone()
    }

    /// Frees the entries whose lifetime is over.
    pub(crate) fn remove_expired(&self, now: Instant) {
        let mut entries = self.0.lock();
        entries.by_key.retain(|_, entry| now < entry.expires);

        let values = entries.by_key.values().filter_map(|entry| entry.value.get());
        entries.bytes = values.map(|(_, bytes)| bytes).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_expired_entries_are_freed() {
        let cache = Cache::new();
        let hour = Duration::from_secs(3600);
        cache.get("short", hour, || (1, 100));
        cache.get("long", 3 * hour, || (1, 20));

        cache.remove_expired(Instant::now() + 2 * hour);

        assert_eq!(cache.0.lock().bytes, 20);
        assert_eq!(["short", "long"].map(|key| cache.get(key, hour, || (2, 0))), [2, 1]);
    }
}
