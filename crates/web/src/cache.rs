//! What many browsers ask for is made once.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

/// Entries, and their bytes, at which all are dropped. Most are of the past by then.
const MOST: (usize, usize) = (2000, 32 << 20);

pub struct Cache<K, V>(Mutex<Entries<K, V>>);

struct Entries<K, V> {
    made: HashMap<K, Arc<OnceLock<V>>>,
    bytes: usize,
}

impl<K: Hash + Eq, V: Clone> Cache<K, V> {
    pub fn new() -> Self {
        Self(Mutex::new(Entries { made: HashMap::new(), bytes: 0 }))
    }

    /// `make` gives the value and its size in bytes. Whoever asks for the same meanwhile waits for it.
    pub fn get(&self, key: K, make: impl FnOnce() -> (V, usize)) -> V {
        let entry = {
            let mut entries = self.0.lock();
            if entries.made.len() >= MOST.0 || entries.bytes >= MOST.1 {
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
