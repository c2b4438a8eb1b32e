//! A sharded hash index that maps hashes to entry handles.
//!
//! The entries are stored elsewhere. The index stores each entry's handle and 32 bits of its hash, so a
//! lookup reads only entries whose hash matches. Reading an entry is a random memory access that costs more
//! than the rest of the lookup. Each shard grows independently, so an insertion never moves more than 1/256
//! of all handles.

use std::hash::{Hash, Hasher};

use hashbrown::HashTable;
use lustreapi_sys::Fid;
use rustc_hash::FxHasher;

use crate::action::RequestKey;

/// The null handle, which refers to no entry.
pub const NIL: u32 = u32::MAX;

const SHARDS: usize = 256;

/// Returns a hash whose high and low bits are all well distributed.
#[inline]
pub(super) fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = FxHasher::default();
    value.hash(&mut hasher);
    let hash = hasher.finish();
    // FxHash's high bits are weak if inputs differ only in their low bits, and a multiplication leaves the
    // low bits weak. Mix in both directions.
    let hash = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    hash ^ (hash >> 32)
}

/// A key with a locality-preserving hash: consecutive keys get adjacent slots. Files and requests arrive and
/// are looked up in sequence, so most lookups then hit a part of the index that is already in the CPU cache.
pub trait Near {
    /// Returns the locality-preserving hash.
    fn near(&self) -> u64;
}

/// Returns the hash of one key in a group of up to 16 keys that get adjacent slots. `run` identifies the
/// group, and `number` is the key's position in the group.
#[inline]
pub fn near(run: impl Hash, number: u8) -> u64 {
    let number = u64::from(number & 15);
    // Also mix `number` into the tag bits, which the hash table compares first to distinguish neighboring
    // entries.
    (hash_of(run) & !15 | number) ^ number << 27
}

impl Near for Fid {
    #[inline]
    fn near(&self) -> u64 {
        near((self.seq, self.oid >> 4, self.ver), self.oid as u8)
    }
}

/// A tuple key that starts with a FID is placed next to the other keys of that file.
impl<A, B> Near for (Fid, A, B) {
    #[inline]
    fn near(&self) -> u64 {
        self.0.near()
    }
}

impl Near for RequestKey {
    /// Cookies usually increase in step with object ids. The difference between cookie and object id is then
    /// the same for consecutive files, so their requests get adjacent slots. Different requests for one file
    /// do not get adjacent slots.
    #[inline]
    fn near(&self) -> u64 {
        let Fid { seq, oid, ver } = self.fid;
        near((seq, oid >> 4, ver, self.cookie.wrapping_sub(u64::from(oid))), oid as u8)
    }
}

/// A handle and the low 32 bits of its entry's hash.
#[derive(Debug, Clone, Copy)]
struct Slot {
    handle: u32,
    hash: u32,
}

impl Slot {
    fn new(handle: u32, hash: u64) -> Self {
        Self { handle, hash: hash as u32 }
    }

    /// Returns the hash used within the shard. The table takes the bucket from the lowest bits and the tag
    /// from the highest, so the 32 stored bits fill both halves.
    #[inline]
    fn table_hash(&self) -> u64 {
        u64::from(self.hash) << 32 | u64::from(self.hash)
    }
}

#[derive(Debug)]
pub struct Index {
    shards: Vec<HashTable<Slot>>,
}

impl Default for Index {
    fn default() -> Self {
        Self::new()
    }
}

impl Index {
    pub fn new() -> Self {
        Self { shards: vec![HashTable::new(); SHARDS] }
    }

    #[inline]
    fn shard(hash: u64) -> usize {
        (hash >> 40) as usize % SHARDS
    }

    /// Returns the handle that has this hash and for which `is_match` returns true.
    pub fn find(&self, hash: u64, mut is_match: impl FnMut(u32) -> bool) -> Option<u32> {
        let wanted = Slot::new(NIL, hash);
        let found = self.shards[Self::shard(hash)]
            .find(wanted.table_hash(), |slot| slot.hash == wanted.hash && is_match(slot.handle));
        found.map(|slot| slot.handle)
    }

    /// Adds a handle, which must not be in the index yet.
    #[inline]
    pub fn insert(&mut self, hash: u64, handle: u32) {
        let slot = Slot::new(handle, hash);
        self.shards[Self::shard(hash)].insert_unique(slot.table_hash(), slot, Slot::table_hash);
    }

    /// Removes a handle. Returns whether it was present.
    #[inline]
    pub fn remove(&mut self, hash: u64, handle: u32) -> bool {
        let slot = Slot::new(handle, hash);
        let found =
            self.shards[Self::shard(hash)].find_entry(slot.table_hash(), |other| other.handle == handle);
        found.is_ok_and(|entry| {
            entry.remove();
            true
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_inserted_handles_but_not_removed_ones() {
        let hash = |handle: u32| hash_of(u64::from(handle) * 3);
        let mut index = Index::new();
        for handle in 0..20_000 {
            index.insert(hash(handle), handle);
        }
        for handle in (0..20_000).step_by(2) {
            index.remove(hash(handle), handle);
        }
        for handle in 0..20_000 {
            let found = index.find(hash(handle), |at| at == handle);
            assert_eq!(found, (handle % 2 == 1).then_some(handle));
        }
    }

    #[test]
    fn sequential_keys_get_adjacent_slots() {
        let fid = |oid| Fid::new(0x2_0000_0401, oid, 0);
        let key = |oid| RequestKey { cookie: 1_795_270_000 + u64::from(oid), fid: fid(oid) };
        let table_hash = |hash: u64| Slot::new(0, hash).table_hash();
        for run in (0..100_000).step_by(16) {
            let first = fid(run).near();
            for oid in run..run + 16 {
                for (hash, first) in [(fid(oid).near(), first), (key(oid).near(), key(run).near())] {
                    assert_eq!(Index::shard(hash), Index::shard(first));
                    assert_eq!(table_hash(hash) % 4096, table_hash(first) % 4096 + u64::from(oid - run));
                    assert!(oid == run || table_hash(hash) >> 57 != table_hash(first) >> 57);
                }
            }
        }
    }

    #[test]
    fn runs_are_spread_evenly() {
        let mut shards = [0u32; SHARDS];
        let mut places = [0u32; 256];
        for oid in 0..65_536_u32 {
            let hash = Fid::new(0x2_0000_0401, oid, 0).near();
            shards[Index::shard(hash)] += 1;
            places[(Slot::new(0, hash).table_hash() & 255) as usize] += 1;
        }
        for parts in [&shards[..], &places[..]] {
            assert!(parts.iter().all(|&part| part > 0 && part < 1024), "{parts:?}");
        }
    }

    /// Cookies and FIDs are sequential in practice.
    #[test]
    fn sequential_keys_are_spread_evenly() {
        let mut shards = [0u32; SHARDS];
        let mut low = [0u32; 256];
        let mut high = [0u32; 128];
        for number in 0..65_536_u32 {
            let hash = hash_of((1_795_270_000 + u64::from(number), 0x2_0000_0401_u64, number, 0_u32));
            shards[Index::shard(hash)] += 1;
            low[(hash & 255) as usize] += 1;
            high[(Slot::new(0, hash).table_hash() >> 57) as usize] += 1;
        }
        for (parts, mean) in [(&shards[..], 256), (&low[..], 256), (&high[..], 512)] {
            assert!(parts.iter().all(|&part| part > mean / 2 && part < mean * 2), "{parts:?}");
        }
    }
}
