//! Interns the data of requests, so that values derived from it are computed once for all requests that share
//! it.

use coordinatool_hsm_protocol::index::{Index, near};
use coordinatool_hsm_protocol::read_back;
use smallvec::SmallVec;

use super::Table;
use crate::ids::{DataId, Handle, HostId, HostSetId, Id};

/// The number of entries per allocation.
const CHUNK: usize = 4096;

/// The value of `Data::report` for data without a reporting file.
pub(crate) const NO_REPORT: u64 = u64::MAX;

/// The movers that may take a request, apart from restrictions by archive id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(crate) enum HostFilter {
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
    /// `bytes` holds only the first part of the data that the user has passed.
    pub truncated: bool,
    refs: u32,
    /// The configuration version for which `host_filter`, `rewritten` and `label` were computed; 0 if they
    /// were not.
    pub mapping_version: u32,
    /// The movers that may take archive requests with this data.
    pub host_filter: HostFilter,
    /// The data that movers receive, or `NONE` if it equals `bytes`.
    pub rewritten: DataId,
    /// The batch tag: the data that movers receive, with trailing NULs removed. `NONE` if the tag equals
    /// `bytes`.
    pub label: DataId,
    /// Identifies the file to which progress is reported (`reporting_hint`), or is [`NO_REPORT`]. The upper
    /// 32 bits are the file's id, and the lower 32 bits are its serial number.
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

    /// Returns the entry for these bytes, which is created if necessary, and takes a reference to it.
    /// [`Table::add`] transfers the reference to a request.
    ///
    /// `truncated` means that the bytes are only the start of the user's data. Host mappings treat truncated
    /// data differently, so it gets an entry of its own.
    pub(crate) fn intern(&mut self, bytes: &[u8], truncated: bool) -> DataId {
        let hash = hash_data(bytes, truncated);
        let found = self.index.find(hash, |at| {
            let data = self.at(DataId::new(at));
            data.truncated == truncated && *data.bytes == *bytes
        });
        if let Some(id) = found.map(DataId::new) {
            self.add_reference(id);
            return id;
        }

        // The derived fields stay empty until the host mappings and the reporting hint are applied.
        let data = Data {
            bytes: SmallVec::from_slice(bytes),
            truncated,
            refs: 1,
            mapping_version: 0,
            host_filter: HostFilter::Any,
            rewritten: DataId::NONE,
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
    pub(crate) fn add_reference(&mut self, id: DataId) {
        self.at_mut(id).refs += 1;
    }

    /// Drops a reference, and frees the entry if it was the last.
    pub(crate) fn release(&mut self, id: DataId) {
        let data = self.at_mut(id);
        data.refs -= 1;
        if data.refs > 0 {
            return;
        }
        let rewritten = data.rewritten;
        let label = data.label;
        let hash = hash_data(&data.bytes, data.truncated);
        self.index.remove(hash, id.raw());
        self.at_mut(id).bytes = SmallVec::new();
        self.free.push(id);
        // The recursion is shallow, because each of these two entries refers at most to its own batch tag.
        for other in [rewritten, label] {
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
        if data.rewritten.is_none() { &data.bytes } else { &self.data.at(data.rewritten).bytes }
    }

    /// Returns the entry of the batch tag for this data. The tag is the data that movers receive, with
    /// trailing NULs and the hint `read_back=1` removed.
    pub(crate) fn label(&self, id: DataId) -> DataId {
        let data = self.data.at(id);
        if data.label.is_none() { id } else { data.label }
    }

    pub(crate) fn set_report(&mut self, id: DataId, report: u64) {
        self.data.at_mut(id).report = report;
    }

    /// Caches the result of the host mappings for this data: its host filter, and the rewritten data that
    /// movers receive.
    ///
    /// `version` is the configuration version that the result is valid for. `rewritten` is `None` if movers
    /// receive the data unchanged.
    pub(crate) fn cache_host_mapping(
        &mut self,
        data: DataId,
        version: u32,
        host_filter: HostFilter,
        rewritten: Option<Box<[u8]>>,
    ) {
        let rewritten = rewritten.map_or(DataId::NONE, |bytes| self.data.intern(&bytes, false));
        let label = self.hold_batch_tag(data, rewritten);

        // Release the entries of the previous result last, because the new result may use the same ones.
        let entry = self.data.at_mut(data);
        let old = [entry.rewritten, entry.label];
        entry.mapping_version = version;
        entry.host_filter = host_filter;
        entry.rewritten = rewritten;
        entry.label = label;
        for id in old {
            if id.is_some() {
                self.data.release(id);
            }
        }
    }

    /// Returns the entry of the batch tag for `data`, and takes a reference to it. Returns `NONE` if `data`
    /// is its own tag: an entry that held a reference to itself would never be freed.
    fn hold_batch_tag(&mut self, data: DataId, rewritten: DataId) -> DataId {
        // The tag is the data that movers receive. The policy engine's hint for large files must neither split their
        // batch, nor make one of them.
        let received = &self.data.at(if rewritten.is_none() { data } else { rewritten }).bytes;
        let tag = read_back::other_hints(received);
        if tag.len() < received.len() {
            let tag = tag.to_vec();
            return self.data.intern(&tag, false);
        }

        if rewritten.is_some() {
            self.data.add_reference(rewritten);
        }
        rewritten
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
