//! Interns the data of requests, so that values derived from it are computed once for all requests that share
//! it.

use coordinatool_hsm_protocol::index::{Index, near};
use smallvec::SmallVec;

use super::Table;
use super::hints::without_nuls;
use crate::ids::{DataId, Handle, HostId, HostSetId, Id};

/// The number of entries per allocation.
const CHUNK: usize = 4096;

/// The value of `Data::report` for data without a reporting file.
pub(crate) const NO_REPORT: u64 = u64::MAX;

/// The movers that may take a request, apart from restrictions by archive id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(crate) enum Place {
    /// Any mover.
    #[default]
    Any,
    /// Only the mover with this name.
    Host(HostId),
    /// Only the movers of a host mapping.
    Set(HostSetId),
}

/// Data that at least one request carries.
#[derive(Debug)]
pub(crate) struct Data {
    /// The data. It is usually short enough to be stored inline.
    pub bytes: SmallVec<[u8; 16]>,
    /// Only the start of the user's data is known.
    pub truncated: bool,
    refs: u32,
    /// The configuration version for which `place`, `sent` and `label` were computed; 0 if they were not.
    pub planned: u32,
    /// The movers that may take archive requests with this data.
    pub place: Place,
    /// The data that movers receive, or `NONE` if it equals `bytes`.
    pub sent: DataId,
    /// The batch tag, which is the data that movers receive without trailing NULs, or `NONE` if it equals
    /// `bytes`.
    pub label: DataId,
    /// The id and serial number of the reporting file, or [`NO_REPORT`].
    pub report: u64,
}

/// A reference-counted table of distinct data strings.
#[derive(Debug, Default)]
pub(crate) struct DataTable {
    /// The entries are allocated in chunks, so that growth never moves them.
    chunks: Vec<Vec<Data>>,
    /// An exclusive upper bound of all ids allocated so far.
    capacity: usize,
    index: Index,
    free: Vec<DataId>,
}

/// Hashes data so that strings which differ only in their last byte, such as consecutive numbers, are
/// adjacent in the index.
fn hash_data(bytes: &[u8], truncated: bool) -> u64 {
    match bytes.split_last() {
        Some((last, run)) => near((run, truncated), *last),
        None => near(truncated, 0),
    }
}

impl DataTable {
    pub(crate) fn at(&self, id: DataId) -> &Data {
        &self.chunks[id.index() / CHUNK][id.index() % CHUNK]
    }

    pub(super) fn at_mut(&mut self, id: DataId) -> &mut Data {
        &mut self.chunks[id.index() / CHUNK][id.index() % CHUNK]
    }

    /// Returns the entry for these bytes and takes a reference to it. [`Table::add`] transfers the reference
    /// to a request.
    pub(crate) fn intern(&mut self, bytes: &[u8], truncated: bool) -> DataId {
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
        let id = self.store(data);
        self.index.insert(hash, id.raw());
        id
    }

    /// Puts `data` into a free entry, or appends one.
    fn store(&mut self, data: Data) -> DataId {
        if let Some(id) = self.free.pop() {
            *self.at_mut(id) = data;
            return id;
        }

        let id = u32::try_from(self.capacity).map_or(DataId::NONE, DataId::new);
        assert!(id.is_some(), "more than 4 billion distinct data strings");
        if self.capacity.is_multiple_of(CHUNK) {
            self.chunks.push(Vec::with_capacity(CHUNK));
        }
        self.chunks[self.capacity / CHUNK].push(data);
        self.capacity += 1;
        id
    }

    /// Takes another reference.
    pub(crate) fn hold(&mut self, id: DataId) {
        self.at_mut(id).refs += 1;
    }

    /// Drops a reference, and frees the entry if it was the last.
    pub(crate) fn release(&mut self, id: DataId) {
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
        // The recursion is shallow: a referenced entry refers at most to its own label.
        for other in [sent, label] {
            if other.is_some() {
                self.release(other);
            }
        }
    }

    /// Returns the number of entries in use.
    pub(super) fn len(&self) -> usize {
        self.capacity - self.free.len()
    }
}

impl Table {
    /// Returns the request's data as movers receive it.
    pub(crate) fn sent_data(&self, handle: Handle) -> &[u8] {
        let data = self.data.at(self.at(handle).data);
        if data.sent.is_none() { &data.bytes } else { &self.data.at(data.sent).bytes }
    }

    /// Returns the entry for this data as movers receive it, without trailing NULs.
    pub(crate) fn label(&self, id: DataId) -> DataId {
        let data = self.data.at(id);
        if data.label.is_none() { id } else { data.label }
    }

    pub(crate) fn set_report(&mut self, id: DataId, report: u64) {
        self.data.at_mut(id).report = report;
    }

    /// Caches the result of the host mappings for this data: its place, and the rewritten data that movers
    /// receive.
    ///
    /// `version` is the configuration version that the result is valid for. `sent` is `None` if movers
    /// receive the data unchanged.
    pub(crate) fn plan(&mut self, data: DataId, version: u32, place: Place, sent: Option<Box<[u8]>>) {
        let sent = sent.map_or(DataId::NONE, |sent| self.data.intern(&sent, false));

        // The label is what movers receive, without trailing NULs. It needs an entry of its own only if there
        // are such NULs.
        let received = if sent.is_none() { data } else { sent };
        let label = without_nuls(&self.data.at(received).bytes);
        let label = if label.len() == self.data.at(received).bytes.len() {
            // An entry must not hold a reference to itself, or it would never be freed.
            if sent.is_some() {
                self.data.hold(sent);
            }
            sent
        } else {
            let label = label.to_vec();
            self.data.intern(&label, false)
        };

        // Release the entries of the previous plan last, because the new plan may use the same ones.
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
    fn equal_data_is_stored_once_and_freed_with_its_last_reference() {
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
