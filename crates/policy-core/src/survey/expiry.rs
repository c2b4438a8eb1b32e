//! Drops the old records of deleted files that have no copy.
//!
//! An undelete of a tree also needs its directories, symlinks and empty files. The index does not record which
//! files were deleted together, so these are kept while a file that was deleted at about the same time has a copy.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::deleted::{Accuracy, CopyState, Deleted};
use crate::file::FileType;
use crate::ports::{Index, Result, Transaction};
use crate::time::Uptime;

/// Deletions in the same or in adjacent periods can belong to one tree.
const PERIOD: Duration = Duration::from_secs(86_400);

#[derive(Debug)]
pub(super) struct Expiry {
    /// [`crate::documents::IndexerState::settled`]. Until then, a changelog record can still report a copy.
    settled: Uptime,
    keep: Duration,
    periods_with_copies: BTreeSet<u64>,
    has_old_records: bool,
}

/// Returns whether an undelete can bring back the file's data.
pub(super) fn has_copy(file: &Deleted) -> bool {
    matches!(file.copy, CopyState::Kept | CopyState::Undeleting(_))
}

/// The record of a hard link stays as long as its file can be undeleted.
fn is_name_of_kept_file(record: &Deleted, index: &dyn Index) -> Result<bool> {
    let CopyState::OtherName(fid) = record.copy else { return Ok(false) };
    Ok(index.deleted_file(fid)?.as_ref().is_some_and(has_copy))
}

fn period(file: &Deleted) -> u64 {
    file.uptime.0 / PERIOD.as_secs()
}

impl Expiry {
    pub fn new(settled: Uptime, keep: Duration) -> Self {
        Self { settled, keep, periods_with_copies: BTreeSet::new(), has_old_records: false }
    }

    /// Must be called for all records before [`Self::expire`].
    pub fn observe(&mut self, file: &Deleted) {
        if has_copy(file) {
            self.periods_with_copies.insert(period(file));
        }
        self.has_old_records |= self.is_old(file);
    }

    pub fn has_old_records(&self) -> bool {
        self.has_old_records
    }

    pub fn expire(&self, page: &[Deleted], index: &dyn Index) -> Result<()> {
        let mut expire_deleted = Vec::new();
        let mut leaves = Vec::new();
        for file in page.iter().filter(|file| self.is_old(file)) {
            if file.copy != CopyState::Absent {
                if !is_name_of_kept_file(file, index)? {
                    index.swap_copy_state(file.fid, file.copy, None)?;
                }
            } else if !self.may_complete_a_tree(file) {
                expire_deleted.push(file.fid);
            } else if file.attributes.file_type != FileType::Directory {
                leaves.push(file);
            }
        }
        // Programs delete many empty files, such as locks, from directories that remain.
        let parents: Vec<_> = leaves.iter().map(|file| file.parent).collect();
        for (file, deleted_parent) in leaves.into_iter().zip(index.deleted(&parents)?) {
            if deleted_parent.is_none() {
                expire_deleted.push(file.fid);
            }
        }
        if expire_deleted.is_empty() {
            return Ok(());
        }
        index.commit(&Transaction { expire_deleted, ..Transaction::default() })
    }

    fn is_old(&self, file: &Deleted) -> bool {
        let lacks_copy = match file.copy {
            CopyState::Absent | CopyState::Undeleted(_) | CopyState::OtherName(_) => true,
            CopyState::Migrated(_) => !file.attributes.hsm.may_have_copy(),
            CopyState::Kept | CopyState::Removing | CopyState::Undeleting(_) => false,
        };
        lacks_copy && self.settled.since(file.uptime) > self.keep
    }

    fn may_complete_a_tree(&self, file: &Deleted) -> bool {
        let can_be_recreated = match file.attributes.file_type {
            FileType::Directory | FileType::Symlink => true,
            FileType::File => file.attributes.size == 0 && file.accuracy != Accuracy::NeverRead,
            FileType::Special => false,
        };
        let adjacent = period(file).saturating_sub(1)..=period(file) + 1;
        can_be_recreated && self.periods_with_copies.range(adjacent).next().is_some()
    }
}
