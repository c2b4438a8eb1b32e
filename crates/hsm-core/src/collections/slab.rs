//! Tables whose entries are addressed by small integer ids.

use std::borrow::Borrow;
use std::hash::Hash;
use std::marker::PhantomData;

use coordinatool_hsm_protocol::index::NIL;
use rustc_hash::FxHashMap;

use crate::ids::Id;

/// Stores entries by id. The most recently freed id is reused first. A freed entry remains readable until its
/// id is reused.
#[derive(Debug)]
pub(crate) struct Slab<I, T> {
    entries: Vec<T>,
    used: Vec<bool>,
    free: Vec<I>,
}

impl<I, T> Default for Slab<I, T> {
    fn default() -> Self {
        Self { entries: Vec::new(), used: Vec::new(), free: Vec::new() }
    }
}

impl<I: Id, T> Slab<I, T> {
    pub(crate) fn at(&self, id: I) -> &T {
        &self.entries[id.index()]
    }

    pub(crate) fn at_mut(&mut self, id: I) -> &mut T {
        &mut self.entries[id.index()]
    }

    pub(crate) fn insert(&mut self, entry: T) -> I {
        if let Some(id) = self.free.pop() {
            self.entries[id.index()] = entry;
            self.used[id.index()] = true;
            return id;
        }
        let id = I::new(self.entries.len() as u32);
        assert!(id.raw() < NIL, "more than 4 billion entries");
        self.entries.push(entry);
        self.used.push(true);
        id
    }

    pub(crate) fn remove(&mut self, id: I) {
        self.used[id.index()] = false;
        self.free.push(id);
    }
}

/// A slab with an additional index by key.
#[derive(Debug)]
pub(crate) struct Interned<I, K, T> {
    slab: Slab<I, T>,
    index: FxHashMap<K, I>,
}

impl<I, K, T> Default for Interned<I, K, T> {
    fn default() -> Self {
        Self { slab: Slab::default(), index: FxHashMap::default() }
    }
}

impl<I: Id, K: Hash + Eq, T> Interned<I, K, T> {
    pub(crate) fn at(&self, id: I) -> &T {
        self.slab.at(id)
    }

    pub(crate) fn at_mut(&mut self, id: I) -> &mut T {
        self.slab.at_mut(id)
    }

    pub(crate) fn find<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<I>
    where
        K: Borrow<Q>,
    {
        self.index.get(key).copied()
    }

    /// Adds an entry. `key` must not be present yet.
    pub(crate) fn insert(&mut self, key: K, entry: T) -> I {
        let id = self.slab.insert(entry);
        self.index.insert(key, id);
        id
    }

    pub(crate) fn remove(&mut self, key: &K) {
        if let Some(id) = self.index.remove(key) {
            self.slab.remove(id);
        }
    }

    pub(crate) fn in_use(&self, id: I) -> bool {
        self.slab.used.get(id.index()) == Some(&true)
    }

    pub(crate) fn len(&self) -> usize {
        self.index.len()
    }

    /// Returns an exclusive upper bound of all ids allocated so far.
    pub(crate) fn end(&self) -> I {
        I::new(self.slab.entries.len() as u32)
    }

    /// Iterates over the ids in use, in ascending order.
    pub(crate) fn ids(&self) -> impl Iterator<Item = I> {
        I::new(0).until(self.end()).filter(|&id| self.in_use(id))
    }
}

/// Extra data for ids that another table allocates. Each entry has the default value until it is modified.
#[derive(Debug, Default)]
pub(crate) struct SideTable<I, T> {
    entries: Vec<T>,
    unchanged: T,
    id: PhantomData<I>,
}

impl<I: Id, T: Default> SideTable<I, T> {
    pub(crate) fn at(&self, id: I) -> &T {
        self.entries.get(id.index()).unwrap_or(&self.unchanged)
    }

    pub(crate) fn at_mut(&mut self, id: I) -> &mut T {
        if self.entries.len() <= id.index() {
            assert!(id.raw() < NIL, "cannot modify the entry for the id NONE");
            self.entries.resize_with(id.index() + 1, T::default);
        }
        &mut self.entries[id.index()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::TagId;

    #[test]
    fn the_id_that_was_freed_last_is_used_first() {
        let mut table: Interned<TagId, _, _> = Interned::default();
        assert_eq!(["a", "b", "c"].map(|key| table.insert(key, key).raw()), [0, 1, 2]);
        for key in ["a", "c", "c"] {
            table.remove(&key);
        }
        assert_eq!(
            (table.find("a"), table.find("b"), table.ids().collect()),
            (None, Some(TagId::new(1)), vec![TagId::new(1)])
        );
        assert_eq!(["d", "e", "f"].map(|key| table.insert(key, key).raw()), [2, 0, 3]);
        assert_eq!(*table.at(TagId::FIRST), "e");
    }
}
