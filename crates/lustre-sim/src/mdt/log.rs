//! The request log (the `HSM_ACTIONS` llog), as listed in `hsm/actions`.

use std::collections::BTreeMap;
use std::sync::Arc;

use lustreapi_sys::Fid;
use serde::Serialize;

use super::{Action, Extent};

/// Status of a record (`ARS_*`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum RecordStatus {
    /// Not sent yet, or to be sent again.
    Waiting,
    /// Sent to an agent.
    Started,
    /// Completed with an error, or incompatible with the file's state.
    Failed,
    /// Cancelled, timed out or purged.
    Canceled,
    /// Completed successfully. A cancel that took effect also has this status.
    Succeed,
}

impl RecordStatus {
    /// Returns the name that Lustre prints.
    pub const fn name(self) -> &'static str {
        match self {
            RecordStatus::Waiting => "WAITING",
            RecordStatus::Started => "STARTED",
            RecordStatus::Failed => "FAILED",
            RecordStatus::Canceled => "CANCELED",
            RecordStatus::Succeed => "SUCCEED",
        }
    }

    /// Returns whether the status can no longer change.
    pub const fn is_final(self) -> bool {
        !matches!(self, RecordStatus::Waiting | RecordStatus::Started)
    }
}

/// The position of a record: a catalog entry and an index within it. Both start at 1, and they are printed as
/// `idx=1/7`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize)]
pub struct LogIndex {
    pub catalogue: u32,
    pub record: u32,
}

/// One request in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The record's position in the log.
    pub index: LogIndex,
    /// The index of the record's entry in the ledger.
    pub entry: usize,
    pub action: Action,
    pub fid: Fid,
    /// The data FID. It initially equals `fid`. For a restore, a progress report sets the data FID to
    /// the FID of the volatile file. The log shows the new value only after the record is written again.
    pub dfid: Fid,
    /// The request's cookie. A cancel has the cookie of the request that it cancels.
    pub cookie: u64,
    /// The archive id, or 0 if unknown.
    pub archive_id: u32,
    /// Flags of the request.
    pub flags: u64,
    pub extent: Extent,
    /// Opaque data that the user attached to the request.
    pub data: Arc<[u8]>,
    pub status: RecordStatus,
    /// The wall clock time of the last change, in seconds. In the coordinator's in-memory copy of the record,
    /// a progress report also counts as a change.
    pub changed: i64,
}

impl Record {
    /// Returns `lrh_len` as a real Lustre prints it: 136 bytes plus the data length rounded up to a multiple
    /// of 8.
    pub fn lrh_len(&self) -> usize {
        136 + self.data.len().next_multiple_of(8)
    }
}

/// The number of records per catalog entry. The limit comes from the size of the llog bitmap in an 8 KiB
/// chunk.
const RECORDS_PER_ENTRY: u32 = 64767;

/// The request log of one MDT.
#[derive(Debug, Clone, Default)]
pub(super) struct Log {
    records: BTreeMap<LogIndex, Record>,
    last: LogIndex,
}

impl Log {
    /// Appends a record and returns the position assigned to it.
    pub fn append(&mut self, mut record: Record) -> LogIndex {
        if self.last.catalogue == 0 || self.last.record >= RECORDS_PER_ENTRY {
            self.last = LogIndex { catalogue: self.last.catalogue + 1, record: 0 };
        }
        self.last.record += 1;
        record.index = self.last;
        self.records.insert(self.last, record);
        self.last
    }

    /// Returns the records in log order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Record> {
        self.records.values()
    }

    /// Returns mutable references to the records in log order.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Record> {
        self.records.values_mut()
    }

    /// Returns the first record after `index`.
    pub fn after(&self, index: LogIndex) -> Option<&Record> {
        use std::ops::Bound::{Excluded, Unbounded};
        self.records.range((Excluded(index), Unbounded)).next().map(|(_, record)| record)
    }

    pub fn get(&self, index: LogIndex) -> Option<&Record> {
        self.records.get(&index)
    }

    pub fn get_mut(&mut self, index: LogIndex) -> Option<&mut Record> {
        self.records.get_mut(&index)
    }

    pub fn remove(&mut self, index: LogIndex) -> Option<Record> {
        self.records.remove(&index)
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }
}
