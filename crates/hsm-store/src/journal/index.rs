//! The in-memory index that maps each request to the locations of its records. It determines the journal's
//! memory use per request.
//!
//! Entries are stored in fixed-size chunks, so that growth never moves them, and are found through a sharded
//! hash index of slot numbers. Assignments are kept in a separate map, because few requests are assigned at
//! any time.

use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_hsm_protocol::index::{Index, Near};
use rustc_hash::FxHashMap;

use crate::record::Kind;

/// The location and payload length of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Location {
    pub(super) segment: u32,
    pub(super) offset: u32,
    pub(super) payload: u32,
}

impl Location {
    /// Stands for a missing location. No real payload has this length.
    const NONE: Self = Self { segment: 0, offset: 0, payload: u32::MAX };
}

/// The index entry of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    /// Sequence number in order of arrival. Recovery returns requests in this order.
    pub(super) sequence: u64,
    /// The location of the request's `Put` record. It is `None` only during recovery, which can find an
    /// assignment before the `Put` if cleaning has moved the `Put`.
    pub(super) put: Option<Location>,
    pub(super) assign: Option<Location>,
}

impl Entry {
    /// Returns whether the frame at `location` is the current record of its kind, which means that it is
    /// live.
    pub(super) fn refers_to(&self, kind: Kind, location: Location) -> bool {
        match kind {
            Kind::Put => self.put == Some(location),
            Kind::Assign => self.assign == Some(location),
            _ => false,
        }
    }
}

/// The index has no entry for the request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NotIndexed;

/// The compact form of an entry, without the assignment.
#[derive(Debug, Clone, Copy)]
struct StoredEntry {
    key: RequestKey,
    sequence: u64,
    put: Location,
}

const ENTRIES_PER_CHUNK: usize = 4096;

/// The index of all stored requests.
#[derive(Debug)]
pub(super) struct Requests {
    index: Index,
    chunks: Vec<Vec<StoredEntry>>,
    /// Slot numbers that are free for reuse.
    free: Vec<u32>,
    /// Number of slots allocated so far.
    used: u32,
    assigned: FxHashMap<u32, Location>,
}

impl Requests {
    pub(super) fn new() -> Self {
        Self {
            index: Index::new(),
            chunks: Vec::new(),
            free: Vec::new(),
            used: 0,
            assigned: FxHashMap::default(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.used as usize - self.free.len()
    }

    pub(super) fn contains(&self, key: &RequestKey) -> bool {
        self.number(key).is_some()
    }

    pub(super) fn get(&self, key: &RequestKey) -> Option<Entry> {
        let number = self.number(key)?;
        Some(self.entry(number, self.assigned.get(&number).copied()))
    }

    /// Sets the location and sequence number of a request's record. Returns the previous location.
    pub(super) fn set_put(&mut self, key: RequestKey, sequence: u64, put: Location) -> Option<Location> {
        let number = self.number(&key).unwrap_or_else(|| self.add(key));
        let stored = self.at_mut(number);
        stored.sequence = sequence;
        let old = std::mem::replace(&mut stored.put, put);
        (old != Location::NONE).then_some(old)
    }

    /// Adds a placeholder for a request whose assignment was found before its record. Returns `false` if the
    /// request is already indexed.
    pub(super) fn add_placeholder(&mut self, key: RequestKey) -> bool {
        let new = !self.contains(&key);
        if new {
            self.add(key);
        }
        new
    }

    /// Sets or clears the location of a request's assignment. Returns the previous one.
    pub(super) fn set_assign(
        &mut self,
        key: &RequestKey,
        assign: Option<Location>,
    ) -> Result<Option<Location>, NotIndexed> {
        let number = self.number(key).ok_or(NotIndexed)?;
        Ok(match assign {
            Some(location) => self.assigned.insert(number, location),
            None => self.assigned.remove(&number),
        })
    }

    pub(super) fn remove(&mut self, key: &RequestKey) -> Option<Entry> {
        let number = self.number(key)?;
        let assign = self.assigned.remove(&number);
        self.index.remove(key.near(), number);
        self.free.push(number);
        Some(self.entry(number, assign))
    }

    fn entry(&self, number: u32, assign: Option<Location>) -> Entry {
        let stored = self.at(number);
        let put = (stored.put != Location::NONE).then_some(stored.put);
        Entry { sequence: stored.sequence, put, assign }
    }

    fn number(&self, key: &RequestKey) -> Option<u32> {
        self.index.find(key.near(), |number| self.at(number).key == *key)
    }

    fn at(&self, number: u32) -> &StoredEntry {
        &self.chunks[number as usize / ENTRIES_PER_CHUNK][number as usize % ENTRIES_PER_CHUNK]
    }

    fn at_mut(&mut self, number: u32) -> &mut StoredEntry {
        &mut self.chunks[number as usize / ENTRIES_PER_CHUNK][number as usize % ENTRIES_PER_CHUNK]
    }

    fn add(&mut self, key: RequestKey) -> u32 {
        let stored = StoredEntry { key, sequence: 0, put: Location::NONE };
        let number = match self.free.pop() {
            Some(number) => {
                *self.at_mut(number) = stored;
                number
            }
            None => {
                let number = self.used;
                assert!(number < u32::MAX, "more than 4 billion requests");
                if (number as usize).is_multiple_of(ENTRIES_PER_CHUNK) {
                    self.chunks.push(Vec::with_capacity(ENTRIES_PER_CHUNK));
                }
                if let Some(chunk) = self.chunks.last_mut() {
                    chunk.push(stored);
                }
                self.used += 1;
                number
            }
        };
        self.index.insert(key.near(), number);
        number
    }
}

#[cfg(test)]
mod tests {
    use lustreapi_sys::Fid;

    use super::*;

    fn key(number: u32) -> RequestKey {
        RequestKey { cookie: 100 + u64::from(number), fid: Fid::new(0x2_0000_0401, number, 0) }
    }

    fn location(offset: u32) -> Location {
        Location { segment: 3, offset, payload: 128 }
    }

    #[test]
    fn removed_entries_free_their_slots() {
        let mut requests = Requests::new();
        for number in 0..10_000 {
            assert_eq!(requests.set_put(key(number), u64::from(number), location(number * 8)), None);
        }
        for number in (0..10_000).step_by(2) {
            assert_eq!(requests.set_assign(&key(number), Some(location(7))), Ok(None));
            let entry = Entry {
                sequence: u64::from(number),
                put: Some(location(number * 8)),
                assign: Some(location(7)),
            };
            assert_eq!(requests.remove(&key(number)), Some(entry));
            assert_eq!(requests.remove(&key(number)), None);
        }
        assert_eq!(requests.len(), 5_000);
        for number in 20_000..25_000 {
            requests.set_put(key(number), 1, location(8));
        }
        assert_eq!((requests.len(), requests.used), (10_000, 10_000));
        for number in 0..10_000 {
            let want = (number % 2 == 1).then_some(u64::from(number));
            assert_eq!(requests.get(&key(number)).map(|entry| entry.sequence), want);
        }
        // A reused slot must not inherit the assignment of its previous request.
        assert_eq!(requests.get(&key(20_000)).map(|entry| entry.assign), Some(None));
    }

    #[test]
    fn assignment_may_precede_put_and_updates_replace_locations() {
        let mut requests = Requests::new();
        assert_eq!(requests.set_assign(&key(1), Some(location(8))), Err(NotIndexed));
        assert_eq!(requests.get(&key(1)), None);
        assert!(requests.add_placeholder(key(1)) && !requests.add_placeholder(key(1)));
        assert_eq!(requests.set_assign(&key(1), Some(location(16))), Ok(None));
        let assign = Some(location(16));
        assert_eq!(requests.get(&key(1)), Some(Entry { sequence: 0, put: None, assign }));
        assert_eq!(requests.set_put(key(1), 5, location(24)), None);
        assert_eq!(requests.set_put(key(1), 6, location(32)), Some(location(24)));
        assert_eq!(requests.get(&key(1)), Some(Entry { sequence: 6, put: Some(location(32)), assign }));
        assert_eq!(requests.set_assign(&key(1), None), Ok(assign));
        assert_eq!(requests.set_assign(&key(1), None), Ok(None));
    }
}
