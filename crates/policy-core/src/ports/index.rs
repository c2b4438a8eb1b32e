//! The engine's database.

use coordinatool_policy_api::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Change, FormerName, Result};
use crate::Fid;
use crate::deleted::{CopyState, Deleted};
use crate::file::Row;
use crate::purge::Notice;
use crate::time::RecordTime;

/// The largest page that an index returns. Short reads keep the database's write-ahead log small.
pub const PAGE_ROWS: usize = 4096;

/// One connection to the index. Paged calls choose their own page size; only an empty page ends a listing.
pub trait Index {
    /// Applies all changes or none, and returns when they are durable. Fails with
    /// [`super::Error::Superseded`] if another engine has taken over the index.
    fn commit(&self, transaction: &Transaction) -> Result<()>;

    /// Returns one result per FID.
    fn rows(&self, fids: &[Fid]) -> Result<Vec<Option<Row>>>;

    /// Replaces `page` with the next rows in FID order, reusing its buffers. No row has the zero FID.
    fn rows_after(&self, after: Fid, page: &mut Vec<Row>) -> Result<()>;

    /// Like [`Self::rows_after`], for the entries of one directory.
    fn children_after(&self, parent: Fid, after: Fid, page: &mut Vec<Row>) -> Result<()>;

    /// Returns one result per FID.
    fn deleted(&self, fids: &[Fid]) -> Result<Vec<Option<Deleted>>>;

    /// Returns the next page in FID order.
    fn deleted_after(&self, after: Fid) -> Result<Vec<Deleted>>;

    /// Returns the next page of the records at or below `path`, ordered by path and then FID. The empty path
    /// is the root.
    fn deleted_below(&self, path: &[u8], after: Option<&Deleted>) -> Result<Vec<Deleted>>;

    /// Durably sets the copy state of a deleted file's record to `new`, if the present state is `expected`.
    /// Returns whether the state matched. If `new` is `None`, the record is deleted. Unlike [`Self::commit`],
    /// this is also allowed to a command. A superseded engine gets an error.
    fn swap_copy_state(&self, fid: Fid, expected: CopyState, new: Option<CopyState>) -> Result<bool>;

    /// Stores the row of a file that undelete has created, and queues the file to be read again. Like
    /// [`Self::swap_copy_state`], this is allowed outside the active engine.
    fn add_undeleted(&self, row: &Row) -> Result<()>;

    /// Returns the stored former names of these files, in any order.
    fn former_names(&self, fids: &[Fid]) -> Result<Vec<FormerName>>;

    /// Returns the oldest batches of a queue, until they hold at least `min_changes` or none is left.
    fn peek(&self, queue: Queue, min_changes: usize) -> Result<Vec<Batch>> {
        self.peek_after(queue, BatchId::default(), min_changes)
    }

    /// Like [`Self::peek`], for the batches that follow `after`.
    fn peek_after(&self, queue: Queue, after: BatchId, min_changes: usize) -> Result<Vec<Batch>>;

    fn queue_size(&self, queue: Queue) -> Result<QueueSize>;

    /// Returns a rule's deferrals with `after < fid <= last`, in FID order.
    fn deferrals(&self, rule: &str, after: Fid, last: Fid) -> Result<Vec<Deferral>>;

    /// Returns one result per FID.
    fn notices(&self, fids: &[Fid]) -> Result<Vec<Option<Notice>>>;

    /// Returns the next page of the notices of one owner or of all, in FID order.
    fn notices_after(&self, owner: Option<u32>, after: Fid) -> Result<Vec<Notice>>;

    /// Returns one of the [`crate::documents`].
    fn document(&self, key: &str) -> Result<Option<String>>;

    fn row(&self, fid: Fid) -> Result<Option<Row>> {
        Ok(self.rows(&[fid])?.pop().flatten())
    }

    /// Durably sets the copy state of a deleted file to `new`, if the present state is `expected`. Returns
    /// whether the state matched.
    fn compare_and_set_copy_state(&self, fid: Fid, expected: CopyState, new: CopyState) -> Result<bool> {
        self.swap_copy_state(fid, expected, Some(new))
    }

    /// Durably deletes the record of a deleted file if its copy state is `expected`. Returns whether the
    /// state matched.
    fn drop_record_if_copy_state_is(&self, fid: Fid, expected: CopyState) -> Result<bool> {
        self.swap_copy_state(fid, expected, None)
    }

    fn deleted_file(&self, fid: Fid) -> Result<Option<Deleted>> {
        Ok(self.deleted(&[fid])?.pop().flatten())
    }
}

/// Changes to the index. They are applied in the order of the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transaction {
    /// Inserts or replaces rows. If a FID occurs twice, the last row wins.
    pub put_rows: Vec<Row>,
    pub drop_rows: Vec<Fid>,
    /// Keeps an existing record of the same FID.
    pub add_deleted: Vec<Deleted>,
    /// Replaces existing records, except for their [`Deleted::copy`].
    pub update_deleted: Vec<Deleted>,
    /// Deletes those of these records whose state is [`CopyState::Absent`].
    pub expire_deleted: Vec<Fid>,
    /// Keeps an existing entry of the same FID and position.
    pub add_former_names: Vec<FormerName>,
    /// Deletes the former names whose unlink or rename happened before this time.
    pub forget_names_before: Option<RecordTime>,
    pub pop: Vec<BatchId>,
    pub push: Vec<(Queue, Vec<Change>)>,
    /// Deletes all deferrals of these rules.
    pub clear_deferrals: Vec<String>,
    pub drop_deferrals: Vec<(String, Fid)>,
    pub put_deferrals: Vec<(String, Deferral)>,
    /// Deletes all notices of these rules.
    pub clear_notices: Vec<String>,
    /// Each element is a rule and a file. Deletes the file's notice if it belongs to that rule.
    pub drop_notices: Vec<(String, Fid)>,
    /// Inserts or replaces notices.
    pub put_notices: Vec<Notice>,
    /// Stores these documents. Each element is a key and a JSON text.
    pub put_documents: Vec<(String, String)>,
}

impl Transaction {
    /// Appends changes to a queue, in batches of a bounded size.
    pub fn enqueue(&mut self, queue: Queue, changes: &[Change]) {
        self.push.extend(changes.chunks(queue.batch_len()).map(|batch| (queue, batch.to_vec())));
    }
}

/// The indexer's durable work lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Queue {
    /// Files to read again.
    Changes,
    /// Directories to list.
    Directories,
    /// Files that could not be read.
    FailedChanges,
    /// Directories that could not be listed completely.
    FailedDirectories,
    /// Files that have lost a name, and for which the path of that name is not determined yet.
    PathSearches,
    /// Files that must be written to the next catalogs. Only [`crate::catalog`] consumes this queue.
    Catalog,
}

impl Queue {
    /// The number of changes that the indexer processes in one step.
    pub fn batch_len(self) -> usize {
        match self {
            Self::Changes | Self::FailedChanges | Self::PathSearches | Self::Catalog => 8192,
            Self::Directories | Self::FailedDirectories => 512,
        }
    }
}

/// Identifies a batch among those of all queues. The engine's later batches have higher ids, and the default
/// is lower than all.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BatchId(pub i64);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    pub id: BatchId,
    pub changes: Vec<Change>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueSize {
    pub changes: u64,
}

/// Keeps a file out of a rule's runs for a while, so that files that always fail cannot crowd out the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deferral {
    pub fid: Fid,
    pub until: Timestamp,
    pub attempts: u32,
    pub reason: String,
}
