//! The data of requests, interned: what follows from it is worked out once for all requests that carry it.

use coordinatool_hsm_protocol::index::{Index, near};
use smallvec::SmallVec;

use super::Table;
use super::hints::without_nuls;
use crate::ids::{DataId, Handle, HostId, HostSetId, Id};

/// Entries in one piece of memory.
const CHUNK: usize = 4096;

/// No reporting file.
pub const NO_REPORT: u64 = u64::MAX;

/// Which movers may take a request, archive ids aside.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Place {
    /// Any.
    #[default]
    Any,
    /// The mover with this id .
    Host(HostId),
    /// The movers of a host mapping .
    Set(HostSetId),
}

/// Data that at least one request carries.
#[derive(Debug)]
pub struct Data {
    /// Little as a rule, and then without memory of its own.
    pub bytes: SmallVec<[u8; 16]>,
    /// Only the beginning of what the user gave is known.
    pub truncated: bool,
    refs: u32,
    /// The configuration for which the following was worked out; 0 for none.
    pub planned: u32,
    /// Where archives with this data go.
    pub place: Place,
    /// What movers see, when it is not `bytes`: interned.
    pub sent: DataId,
    /// What movers see without NULs at the end, the tag of a batch, when that is not `bytes`: interned.
    pub label: DataId,
    /// The reporting file.
    pub report: u64,
}

/// All data.
#[derive(Debug, Default)]
pub struct DataTable {
    /// In chunks, so that none has to be moved when there are more.
    chunks: Vec<Vec<Data>>,
    /// Ids below this were given out at some time.
    capacity: usize,
    index: Index,
    free: Vec<DataId>,
}

/// Data that ends in a number comes in sequence as well.
fn hash_data(bytes: &[u8], truncated: bool) -> u64 {
    match bytes.split_last() {
        Some((last, run)) => near((run, truncated), *last),
        None => near(truncated, 0),
    }
}

impl DataTable {
    pub fn at(&self, id: DataId) -> &Data {
        &self.chunks[id.index() / CHUNK][id.index() % CHUNK]
    }

    pub(super) fn at_mut(&mut self, id: DataId) -> &mut Data {
        &mut self.chunks[id.index() / CHUNK][id.index() % CHUNK]
    }

    /// Takes a reference to the entry for these bytes. [`Table::add`] hands it on to a request.
    pub fn intern(&mut self, bytes: &[u8], truncated: bool) -> DataId {
        let hash = hash_data(bytes, truncated);
        let found = self.index.find(hash, |at| {
            let data = self.at(DataId::new(at));
            data.truncated == truncated && *data.bytes == *bytes
        });
        if let Some(id) = found.map(DataId::new) {
            self.hold(id);
            return id;
        }
        let data = Data {
            bytes: SmallVec::from_slice(bytes),
            truncated,
            refs: 1,
            planned: 0,
            place: Place::Any,
            sent: DataId::NONE,
            label: DataId::NONE,
            report: NO_REPORT,
        };
        let id = match self.free.pop() {
            Some(id) => {
                *self.at_mut(id) = data;
                id
            }
            None => {
                let id = u32::try_from(self.capacity).map_or(DataId::NONE, DataId::new);
                assert!(id.is_some(), "more than 4 billion different data");
                if self.capacity.is_multiple_of(CHUNK) {
                    self.chunks.push(Vec::with_capacity(CHUNK));
                }
                self.chunks[self.capacity / CHUNK].push(data);
                self.capacity += 1;
                id
            }
        };
        self.index.insert(hash, id.raw());
        id
    }

    /// Takes another reference.
    pub fn hold(&mut self, id: DataId) {
        self.at_mut(id).refs += 1;
    }

    /// Gives a reference back.
    pub fn release(&mut self, id: DataId) {
        let data = self.at_mut(id);
        data.refs -= 1;
        if data.refs > 0 {
            return;
        }
        let sent = data.sent;
        let label = data.label;
        let hash = hash_data(&data.bytes, data.truncated);
        self.index.remove(hash, id.raw());
        self.at_mut(id).bytes = SmallVec::new();
        self.free.push(id);
        // Not deep: what an entry refers to refers to its own label at most.
        for other in [sent, label] {
            if other.is_some() {
                self.release(other);
            }
        }
    }

    /// How many entries are in use.
    pub(super) fn len(&self) -> usize {
        self.capacity - self.free.len()
    }
}

impl Table {
    /// What movers see of a request's data.
    pub fn sent_data(&self, handle: Handle) -> &[u8] {
        let data = self.data.at(self.at(handle).data);
        if data.sent.is_none() { &data.bytes } else { &self.data.at(data.sent).bytes }
    }

    /// The entry for what movers see of this data, without NULs at the end.
    pub fn label(&self, id: DataId) -> DataId {
        let data = self.data.at(id);
        if data.label.is_none() { id } else { data.label }
    }

    pub fn set_report(&mut self, id: DataId, report: u64) {
        self.data.at_mut(id).report = report;
    }

    /// Remembers what a configuration makes of this data: where it goes, and what movers see instead of it.
    pub fn plan(&mut self, data: DataId, version: u32, place: Place, sent: Option<Box<[u8]>>) {
        let sent = sent.map_or(DataId::NONE, |sent| self.data.intern(&sent, false));
        let seen = if sent.is_none() { data } else { sent };
        let label = without_nuls(&self.data.at(seen).bytes);
        let label = if label.len() == self.data.at(seen).bytes.len() {
            // An entry never holds itself.
            if sent.is_some() {
                self.data.hold(sent);
            }
            sent
        } else {
            let label = label.to_vec();
            self.data.intern(&label, false)
        };
        let entry = self.data.at_mut(data);
        let old = [entry.sent, entry.label];
        entry.planned = version;
        entry.place = place;
        entry.sent = sent;
        entry.label = label;
        for id in old {
            if id.is_some() {
                self.data.release(id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_data_is_kept_once_and_forgotten_with_its_last_user() {
        let mut table = DataTable::default();
        let a = table.intern(b"tag=a", false);
        assert_eq!(table.intern(b"tag=a", false), a);
        assert_ne!(table.intern(b"tag=a", true), a);
        let label = table.intern(b"tag", false);
        table.at_mut(a).label = label;
        table.release(a);
        assert_eq!(table.len(), 3);
        table.release(a);
        assert_eq!(table.len(), 1);
        let b = table.intern(b"tag=b", false);
        assert_eq!(&*table.at(b).bytes, b"tag=b");
    }
}
