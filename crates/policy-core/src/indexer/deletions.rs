//! Creates and corrects the records of deleted files. Their paths are preliminary until
//! [`super::path_search`] has run.
//!
//! The index has a *row* for each living file and a *record* ([`Deleted`]) for each deleted one, which is not
//! a changelog record. A record's *grace period* is the time for which a remove rule keeps the copy, so that
//! the file can be undeleted. Its *copy state* shows whether a copy exists, and whether a removal or an
//! undelete has taken it.

use coordinatool_policy_api::time::{Timestamp, Uptime};
use lustreapi_sys::abi::{HS_DIRTY, HS_RELEASED};

use super::Ports;
use super::former_names::FormerNames;
use crate::Fid;
use crate::deleted::{Accuracy, CopyState, Deleted, Evidence};
use crate::file::{Attributes, Entry, FileType, Row};
use crate::paths::Paths;
use crate::ports::{Change, Error, FileSystem, FormerName, Index, NameLoss, Queue, Result, Transaction};

/// A file that has no name any more.
pub(super) struct Vanished<'a> {
    pub fid: Fid,
    pub changes: &'a [Change],
    pub row: Option<Row>,
}

/// Records the deletions of one batch of changes.
pub(super) struct Recorder<'a> {
    pub ports: Ports<'a>,
    pub now: Timestamp,
    pub uptime: Uptime,
    pub reads_changelogs: bool,
}

impl Recorder<'_> {
    /// Replaces the rows of vanished files with records of deleted files. Returns the changes of the files
    /// that could not be recorded, with the errors.
    ///
    /// A file that has no row and already has a record gets that record corrected. One that has neither is
    /// ignored, unless the changelog shows its unlink and its name. Most changes only go into `transaction`,
    /// but an existing record gets its new copy state, or is deleted as outdated, in the index at once.
    pub(super) fn record_deletions<'c>(
        &self,
        files: Vec<Vanished<'c>>,
        transaction: &mut Transaction,
    ) -> Result<Vec<(&'c [Change], Error)>> {
        let mut failed = Vec::new();
        if files.is_empty() {
            return Ok(failed);
        }

        let index = self.ports.index;
        let fids: Vec<Fid> = files.iter().map(|file| file.fid).collect();
        let stored_records = index.deleted(&fids)?;
        let mut former_names = FormerNames::default();
        former_names.load(&fids, index)?;

        let mut paths = Paths::default();
        for (Vanished { fid, changes, row }, stored_record) in files.into_iter().zip(stored_records) {
            // Find the last known state of the file.
            let last_name = former_names.of(fid).last();
            let (entry, accuracy) = match (row, &stored_record, last_name) {
                (Some(row), _, _) => (row.entry, Accuracy::Current),
                // An earlier batch has already recorded this deletion.
                (None, Some(stored_record), _) => {
                    self.apply_late_changes(stored_record, changes, last_name, transaction)?;
                    continue;
                }
                // The file was deleted before the indexer could read it, so only the changelog describes it.
                (None, None, Some(name)) if has_unlink(changes) => {
                    (entry_from_changelog(name), Accuracy::NeverRead)
                }
                (None, None, _) => continue,
            };

            // An error of Lustre affects only this file, which the caller queues for a retry.
            let path = paths.of(&entry, index)?.map(<[u8]>::to_vec);
            let copy =
                match initial_copy_state(changes, &entry.attributes, path.as_deref(), self.ports.file_system)
                {
                    Ok(copy) => copy,
                    Err(error) => {
                        failed.push((changes, error));
                        continue;
                    }
                };
            let Entry { parent, attributes, .. } = entry;
            let mut record = Deleted { fid, parent, path, attributes, copy, accuracy, ..Deleted::default() };

            // This sets the time of the deletion. With changelogs, it also marks the path as preliminary.
            self.start_grace_period(&mut record, last_name);
            mark_outdated_attributes(&mut record, changes);

            // A file has both a row and a record if the MDT lost its first deletion in a crash. The new
            // deletion needs a new grace period.
            delete_outdated_record(stored_record.as_ref(), index)?;

            // One transaction drops the row and adds the record, so that the index always has one of them.
            let has_row = accuracy != Accuracy::NeverRead;
            if has_row {
                transaction.drop_rows.push(fid);
            }
            transaction.add_deleted.push(record);
        }

        queue_path_searches(transaction);
        Ok(failed)
    }

    /// Sets the time of the deletion to now, which starts the grace period. If the engine reads changelogs,
    /// `record.evidence` is `Pending` until the path search has found the final path.
    fn start_grace_period(&self, record: &mut Deleted, last_name: Option<&FormerName>) {
        record.logged = last_name.map(|name| name.until);
        record.time = self.now;
        record.uptime = self.uptime;
        record.evidence = if self.reads_changelogs { Evidence::Pending } else { Evidence::Unproven };
    }

    /// Applies changes that arrive after the file's disappearance was noticed.
    ///
    /// A new state of the copy is written to the index at once, and all other changes go into `transaction`.
    /// A later unlink starts the grace period again.
    fn apply_late_changes(
        &self,
        stored: &Deleted,
        changes: &[Change],
        last_name: Option<&FormerName>,
        transaction: &mut Transaction,
    ) -> Result<()> {
        // The indexer may change only the states `Absent` and `Kept`. In any other state, a removal or an
        // undelete has taken the copy, or the file has moved to another MDT. A changelog record that is
        // applied out of order must not undo that. A removal or an undelete can also take the copy at this
        // very moment, so use compare-and-set.
        let can_change = matches!(stored.copy, CopyState::Absent | CopyState::Kept);
        if let Some(reported) = copy_state_from_changelog(changes)
            && can_change
            && reported != stored.copy
        {
            self.ports.index.compare_and_set_copy_state(stored.fid, stored.copy, reported)?;
        }

        let mut record = stored.clone();
        mark_outdated_attributes(&mut record, changes);

        // If the changelog has a later unlink than `record.logged`, the file was deleted later than the
        // record states.
        let is_newer =
            |name: &FormerName| record.logged.is_none_or(|logged| name.until.order() > logged.order());
        if can_change && last_name.is_some_and(is_newer) {
            self.start_grace_period(&mut record, last_name);
        }

        // The unlink can belong to another hard link of the file, so queue a search for its path. A `Pending`
        // record, such as one whose grace period has just restarted, needs no entry here, because
        // `queue_path_searches` queues it.
        if has_unlink(changes) && record.evidence != Evidence::Pending {
            transaction.enqueue(Queue::PathSearches, &[Change::ReadAgain(record.fid)]);
        }

        if record != *stored {
            transaction.update_deleted.push(record);
        }
        Ok(())
    }
}

/// Queues the records whose paths are preliminary for [`super::path_search`].
fn queue_path_searches(transaction: &mut Transaction) {
    let records = transaction.add_deleted.iter().chain(&transaction.update_deleted);
    let pending = records.filter(|record| record.evidence == Evidence::Pending);
    let changes: Vec<_> = pending.map(|record| Change::ReadAgain(record.fid)).collect();
    transaction.enqueue(Queue::PathSearches, &changes);
}

fn has_unlink(changes: &[Change]) -> bool {
    changes.iter().any(|change| matches!(change, Change::Unlinked(_) | Change::LastLinkRemoved { .. }))
}

/// Returns all that the changelog shows about a file that the indexer has never read.
fn entry_from_changelog(name: &FormerName) -> Entry {
    let is_directory = name.lost.cause == NameLoss::DirectoryRemoved;
    let file_type = if is_directory { FileType::Directory } else { FileType::File };
    Entry {
        fid: name.lost.fid,
        parent: name.lost.link.parent,
        name: name.lost.link.name.clone(),
        attributes: Attributes { file_type, ..Attributes::default() },
    }
}

/// Marks in the record which attributes have changed since the file was last read. The deleted file cannot be
/// read again, and undelete must not treat outdated attributes as current.
fn mark_outdated_attributes(record: &mut Deleted, changes: &[Change]) {
    let file = &mut record.attributes;
    for change in changes {
        match change {
            Change::Dirtied(_) => file.hsm.flags = (file.hsm.flags | HS_DIRTY) & !HS_RELEASED,
            // A file that was indexed as empty may have received data. Lustre sets the `dirty` flag only on
            // files that have a copy, so set the flag here.
            Change::Written(_) if file.size == 0 && record.accuracy != Accuracy::NeverRead => {
                file.hsm.flags |= HS_DIRTY
            }
            Change::AccessChanged(_) => record.accuracy = record.accuracy.max(Accuracy::AccessChanged),
            Change::OwnerChanged(_) => record.accuracy = record.accuracy.max(Accuracy::OwnerChanged),
            _ => {}
        }
    }
}

/// Returns the state of a vanished file's copy according to the changelog. Returns `None` unless `changes`
/// show a move to another MDT, or the deletion of a file with a copy.
pub(super) fn copy_state_from_changelog(changes: &[Change]) -> Option<CopyState> {
    // A migration to another MDT sorts last among the changes, so this reverse search prefers it.
    changes.iter().rev().find_map(|change| match change {
        Change::Migrated { new, .. } => Some(CopyState::Migrated(*new)),
        Change::LastLinkRemoved { had_copy: true, .. } => Some(CopyState::Kept),
        _ => None,
    })
}

fn initial_copy_state(
    changes: &[Change],
    old: &Attributes,
    path: Option<&[u8]>,
    file_system: &dyn FileSystem,
) -> Result<CopyState> {
    if let Some(state) = copy_state_from_changelog(changes) {
        return Ok(state);
    }
    if !old.hsm.may_have_copy() {
        return Ok(CopyState::Absent);
    }

    // If the changelog record of a move to another MDT is missing, the move looks like a deletion followed by
    // an identical new file at the same path.
    let successor = path.map(|path| file_system.entry_at(path)).transpose()?.flatten().filter(|entry| {
        let new = &entry.attributes;
        new.hsm.may_have_copy() && new.size == old.size && new.mtime == old.mtime
    });
    Ok(successor.map_or(CopyState::Kept, |entry| CopyState::Migrated(entry.fid)))
}

/// Deletes the earlier record of a file that has been deleted a second time, because the file needs a new
/// record with a new grace period. This happens if an MDT has lost the first deletion in a crash. It also
/// happens if the file has come back from the purge quarantine, and the earlier record has since described
/// only one of the file's names.
fn delete_outdated_record(earlier: Option<&Deleted>, index: &dyn Index) -> Result<()> {
    if let Some(earlier) = earlier
        && (matches!(earlier.copy, CopyState::Absent | CopyState::Kept)
            || [CopyState::HardLinkOf(earlier.fid), CopyState::Undeleted(earlier.fid)]
                .contains(&earlier.copy))
    {
        // The empty commit fails if another engine has taken over. That engine may have stored a new record
        // for the file, which must not be deleted.
        index.commit(&Transaction::default())?;
        index.drop_record_if_copy_state_is(earlier.fid, earlier.copy)?;
    }
    Ok(())
}
