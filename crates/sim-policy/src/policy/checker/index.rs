//! The rules for changelogs and for the records of deleted files.

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::deleted::CopyState;
use coordinatool_policy_core::file::Link;
use coordinatool_policy_core::ports::Transaction;
use lustreapi_sys::abi::HS_EXISTS;

use super::Watch;
use crate::file_system::Inode;
use crate::policy::site::Site;
use crate::policy::{Check, Exemption};

/// A loss of records that a reader can detect.
#[derive(Debug, Clone)]
pub struct Purge {
    at_call: u64,
    lost_user: Option<String>,
    /// The number of the first call at which the loss was detectable. The loss becomes detectable when the
    /// reader has reopened the log and read it to its end.
    evident_at_call: Option<u64>,
}

impl Site {
    /// Handles the removal of a deleted file's record from the index.
    ///
    /// The file may exist again, because the MDT has lost the deletion in a crash. It then counts as a new
    /// file, and its copy is unknown until the index has a row for the file again.
    pub fn observe_dropped_record(&mut self, fid: Fid) {
        if self.namespace.inodes.get(&fid).is_some_and(Inode::has_link) {
            self.ledger.known_copies.remove(&fid);
        }
    }

    /// Records that a file is about to lose `link`, its last name, or to lose its FID in a move to another
    /// MDT.
    pub fn record_deletion(&mut self, fid: Fid, link: &Link) {
        self.record_last_state(fid, link);

        // An MDT crash can bring a deleted file back. If the file is deleted again before the indexer sees
        // it, the grace period still counts from the first deletion.
        if self.database.rows.contains_key(&fid) || !self.ledger.revived.contains(&fid) {
            self.ledger.deleted_at_ms.insert(fid, self.now_ms);
        } else {
            Exemption::GraceFromLostDeletion.count();
        }
    }

    /// Returns whether an MDT crash may bring a deleted file back. An MDT loses only recent changes, so the
    /// deletion must be too recent for a remove rule or an undelete to have acted on it.
    pub fn can_revive(&self, fid: Fid) -> bool {
        self.now_ms < self.ledger.deleted_at_ms[&fid] + self.rules.grace * 1000
            && self.database.deleted.get(&fid).is_some_and(|file| file.copy == CopyState::Kept)
            && !self.database.rows.contains_key(&fid)
            && !self.ledger.undeleted.contains(&fid)
            && !self.ledger.imported.contains(&fid)
    }

    pub fn record_purge(&mut self, mdt: usize, deregisters: bool) {
        // A reader can detect the purge only if the log still holds a record that the reader has committed to
        // the index.
        let log = &self.logs[mdt];
        let is_being_read = log.records.iter().any(|logged| logged.is_committed);
        let has_unread = log.records.last().is_some_and(|last| !last.was_read);
        if is_being_read && !self.scenario.has_other_reader && (has_unread || deregisters) {
            self.report.gaps += u64::from(has_unread);
            let lost_user = deregisters.then(|| log.user());
            self.ledger.purges[mdt] =
                Some(Purge { at_call: self.report.calls, lost_user, evident_at_call: None });
        } else {
            Exemption::UndetectableGap.count_if(has_unread || deregisters);
        }
    }

    pub(super) fn observe_end_of_log(&mut self, watch: &Watch, mdt: usize) {
        if let Some(purge) = &mut self.ledger.purges[mdt]
            && watch.opened_at_call > purge.at_call
        {
            purge.evident_at_call.get_or_insert(self.report.calls);
        }
    }

    /// Returns whether a changelog has an open gap: a loss of records that has not been repaired. A loss
    /// counts only if a reader was able to detect it before this step.
    pub(super) fn has_open_gap(&self, watch: &Watch) -> bool {
        self.ledger.purges.iter().zip(&self.logs).any(|(purge, log)| {
            purge.as_ref().is_some_and(|purge| {
                purge.evident_at_call.is_some_and(|call| call <= watch.step.first_call)
                    && (self.ledger.swept_at_call <= purge.at_call || purge.lost_user == Some(log.user()))
            })
        })
    }

    pub fn check_clear(&mut self, mdt: usize, index: u64) {
        let log = &self.logs[mdt];
        // The MDT can crash while a request to clear the changelog is in transit. The request then clears new
        // records that reuse the old indexes. Ignore those indexes, because a scan repairs this loss.
        let cleared = log.cleared.unwrap_or(0) + 1..=index;
        let uncommitted = log.records.iter().filter(|logged| !logged.is_committed);
        let mut lost =
            uncommitted.map(|logged| logged.record.position.index).filter(|index| cleared.contains(index));
        let is_safe = lost.all(|index| Exemption::ClearOfReusedIndex.count_if(index <= log.reused_up_to));
        self.require(
            Check::ClearedRecordsAreCommitted,
            is_safe,
            format_args!("MDT {mdt} is cleared up to {index} before the records are committed"),
        );
    }

    pub fn check_commit(&mut self, watch: &Watch, transaction: &Transaction) {
        self.check_records(transaction);

        let queued = || transaction.push.iter().flat_map(|(_, changes)| changes);
        for record in &watch.step.records {
            let mut all_logged = self.logs.iter_mut().flat_map(|log| &mut log.records);
            if record.changes.iter().flatten().all(|change| queued().any(|other| other == change))
                && let Some(logged) = all_logged.find(|logged| logged.record.position == record.position)
            {
                self.report.replays += u64::from(logged.is_committed && *record != watch.step.records[0]);
                logged.is_committed = true;
            }
        }
        for fid in &transaction.drop_rows {
            let has_name = self.namespace.inodes.get(fid).is_some_and(Inode::has_link);
            self.require(
                Check::DroppedRowIsDeleted,
                !has_name,
                format_args!("the living file {fid} is dropped from the index"),
            );
            if let (Some(row), Some(copy)) = (self.database.rows.get(fid), self.copies.get(fid))
                && row.entry.attributes.hsm.flags & HS_EXISTS != 0
                && row.entry.attributes.hsm.archive == copy.stored.archive
            {
                self.ledger.known_copies.insert(*fid);
            } else if self.database.rows.contains_key(fid) {
                // If the MDT lost a file's deletion in a crash, the file may since have been archived again.
                // The file's new row does not show that copy.
                self.ledger.known_copies.remove(fid);
            }
        }
        for file in &transaction.add_deleted {
            // If an MDT crash brought a file back and it was deleted again, the index can add the record of
            // the second deletion after an undelete has finished.
            if !self.database.deleted.contains_key(&file.fid) {
                self.ledger.rebound.remove(&file.fid);
            }
        }
    }

    /// Returns whether a living file was archived as `fid` before it moved to another MDT.
    pub fn has_successor(&self, fid: Fid) -> bool {
        self.namespace.named().any(|(_, inode)| inode.archived_as == Some(fid))
    }
}
