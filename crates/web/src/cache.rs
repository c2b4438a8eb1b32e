//! A cache for rendered content, so that content requested by many browsers is computed only once.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

// The whole cache is cleared when it reaches either limit. Most entries are outdated by then.
const MAX_ENTRIES: usize = 2000;
const MAX_BYTES: usize = 16 << 20;

pub(crate) struct Cache<K, V>(Mutex<Entries<K, V>>);

struct Entries<K, V> {
    made: HashMap<K, Arc<OnceLock<V>>>,
    bytes: usize,
}

impl<K: Hash + Eq, V: Clone> Cache<K, V> {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Entries { made: HashMap::new(), bytes: 0 }))
    }

    /// Returns the cached value, or calls `make`, which returns the value and its size in bytes. Concurrent
    /// callers with the same key wait for the first one's result.
    pub(crate) fn get(&self, key: K, make: impl FnOnce() -> (V, usize)) -> V {
        let entry = {
            let mut entries = self.0.lock();
            if entries.made.len() >= MAX_ENTRIES || entries.bytes >= MAX_BYTES {
                *entries = Entries { made: HashMap::new(), bytes: 0 };
            }
            entries.made.entry(key).or_default().clone()
        };
        let value = entry.get_or_init(|| {
            let (value, bytes) = make();
            self.0.lock().bytes += bytes;
            value
        });
        value.clone()
    }
}
