//! Tables whose entries are known by small numbers.

use std::borrow::Borrow;
use std::hash::Hash;

use coordinatool_hsm_protocol::index::NIL;
use rustc_hash::FxHashMap;

/// Entries by id. The id that was freed last is used again first; until then its entry can still be read.
#[derive(Debug)]
pub struct Slab<T> {
    entries: Vec<T>,
    used: Vec<bool>,
    free: Vec<u32>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self { entries: Vec::new(), used: Vec::new(), free: Vec::new() }
    }
}

impl<T> Slab<T> {
    pub fn at(&self, id: u32) -> &T {
        &self.entries[id as usize]
    }

    pub fn at_mut(&mut self, id: u32) -> &mut T {
        &mut self.entries[id as usize]
    }

    pub fn insert(&mut self, entry: T) -> u32 {
        if let Some(id) = self.free.pop() {
            self.entries[id as usize] = entry;
            self.used[id as usize] = true;
            return id;
        }
        let id = self.entries.len() as u32;
        assert!(id < NIL, "more than 4 billion entries");
        self.entries.push(entry);
        self.used.push(true);
        id
    }

    pub fn remove(&mut self, id: u32) {
        self.used[id as usize] = false;
        self.free.push(id);
    }
}

/// A slab whose entries are found by a key as well.
#[derive(Debug)]
pub struct Interned<K, T> {
    slab: Slab<T>,
    index: FxHashMap<K, u32>,
}

impl<K, T> Default for Interned<K, T> {
    fn default() -> Self {
        Self { slab: Slab::default(), index: FxHashMap::default() }
    }
}

impl<K: Hash + Eq, T> Interned<K, T> {
    pub fn at(&self, id: u32) -> &T {
        self.slab.at(id)
    }

    pub fn at_mut(&mut self, id: u32) -> &mut T {
        self.slab.at_mut(id)
    }

    pub fn find<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<u32>
    where
        K: Borrow<Q>,
    {
        self.index.get(key).copied()
    }

    /// Adds an entry for a key that has none.
    pub fn insert(&mut self, key: K, entry: T) -> u32 {
        let id = self.slab.insert(entry);
        self.index.insert(key, id);
        id
    }

    pub fn remove(&mut self, key: &K) {
        if let Some(id) = self.index.remove(key) {
            self.slab.remove(id);
        }
    }

    pub fn in_use(&self, id: u32) -> bool {
        self.slab.used.get(id as usize) == Some(&true)
    }

    pub fn len(&self) -> usize {
        self.index.len()
    }

    /// Ids below this were given out at some time.
    pub fn capacity(&self) -> u32 {
        self.slab.entries.len() as u32
    }

    /// Ids in use, in order.
    pub fn ids(&self) -> impl Iterator<Item = u32> {
        (0..self.capacity()).filter(|&id| self.in_use(id))
    }
}

/// What one module keeps for ids that another gives out. Each entry is the default until it is changed.
#[derive(Debug, Default)]
pub struct SideTable<T> {
    entries: Vec<T>,
    unchanged: T,
}

impl<T: Default> SideTable<T> {
    pub fn at(&self, id: u32) -> &T {
        self.entries.get(id as usize).unwrap_or(&self.unchanged)
    }

    pub fn at_mut(&mut self, id: u32) -> &mut T {
        if self.entries.len() <= id as usize {
            assert!(id < NIL, "there is no entry for nobody");
            self.entries.resize_with(id as usize + 1, T::default);
        }
        &mut self.entries[id as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_that_was_freed_last_is_used_first() {
        let mut table = Interned::default();
        assert_eq!(["a", "b", "c"].map(|key| table.insert(key, key)), [0, 1, 2]);
        for key in ["a", "c", "c"] {
            table.remove(&key);
        }
        assert_eq!((table.find("a"), table.find("b"), table.ids().collect()), (None, Some(1), vec![1]));
        assert_eq!(["d", "e", "f"].map(|key| table.insert(key, key)), [2, 0, 3]);
        assert_eq!(*table.at(0), "e");
    }
}
