//! Recognizes the failures that are caused by a known bug of the product.
//!
//! Each function here is called after a check has failed. It compares the true events of the run with the sequence
//! that causes the bug, and accepts nothing else.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
use lustre_sim::mdt::{self, LedgerEntry, mdt_index_of};
use lustreapi_sys::Fid;

use super::checker::key_of;
use super::mover::Mover;
use super::tasks::Continuation;
use super::world::World;

/// Past events that only the recognition of known bugs needs. Times are in nanoseconds.
#[derive(Debug, Default)]
pub(super) struct History {
    /// When a mover deleted a copy, by the REMOVE request.
    pub copy_removed_at: BTreeMap<RequestKey, u64>,
    /// When a mover last wrote each file's copy.
    pub copy_written_at: BTreeMap<Fid, u64>,
    /// When the daemon first resubmitted a request, by the original request.
    pub resubmitted_at: BTreeMap<RequestKey, u64>,
    /// The requests that a daemon has recovered from a redis that had lost later changes.
    pub recovered_from_outdated_redis: BTreeSet<RequestKey>,
}

impl World {
    /// Returns whether the daemon's false report that `remove` has succeeded is `KnownBug::RemoveLeavesNewerCopy`.
    pub(super) fn is_remove_leaving_newer_copy(&self, remove: &ActionItem) -> bool {
        let history = &self.history;
        let Some(&written_at) = history.copy_written_at.get(&remove.fid) else { return false };
        let Some(reported) = self.fs.ledger().filter(|entry| key_of(entry) == remove.key()).last() else {
            return false;
        };

        let mut earlier_removes = history.copy_removed_at.iter().filter(|(key, _)| key.fid == remove.fid);
        earlier_removes.any(|(original, &removed_at)| {
            let was_forgotten = self.forgotten.contains(&(reported.mdt, original.cookie));
            let is_resubmission =
                history.resubmitted_at.get(original).is_some_and(|at| *at <= reported.created.mono);
            was_forgotten && is_resubmission && removed_at < written_at
        })
    }

    /// Returns whether the unfinished work at the end of a run is `KnownBug::ArchiveBlocksItsRestore`.
    pub(super) fn is_archive_blocking_its_restore(&self) -> bool {
        // The simulator sets one limit for all movers. It counts requests of all kinds.
        let limits = &self.scenario.config.limits.movers;
        let Some(limit) = limits.first().and_then(|(_, limit)| limit.max) else { return false };

        // Every mover that has work left must be filled with blocked ARCHIVEs.
        let mut blocked_files = BTreeSet::new();
        for (number, mover) in self.movers.iter().enumerate() {
            let files = self.files_that_block(number);
            if !mover.attempts.is_empty()
                && (files.len() != mover.attempts.len() || files.len() < limit as usize)
            {
                return false;
            }
            blocked_files.extend(files);
        }

        // The restore of each of their files must have reached the daemon, and no idle mover may be able to run it.
        let Some(daemon) = &self.daemon else { return false };
        let has_stuck_restore = |fid: &Fid| {
            self.fs.ledger().any(|entry| {
                (entry.fid, entry.action) == (*fid, mdt::Action::Restore)
                    && !entry.status.is_final()
                    && daemon.has_stored(&key_of(entry))
                    && !self.movers.iter().any(|mover| is_free_for(mover, entry))
            })
        };
        !blocked_files.is_empty() && blocked_files.iter().all(has_stuck_restore)
    }

    /// Returns the file of each ARCHIVE of a mover that is blocked in a read.
    fn files_that_block(&self, number: usize) -> Vec<Fid> {
        let mut files = Vec::new();
        for call in self.waiting.values() {
            if let Continuation::Readable { mover, incarnation, attempt } = call
                && *mover == number
                && self.lives(number, *incarnation)
                && let Some(attempt) = self.movers[number].attempts.get(attempt)
                && attempt.item.action == Action::Archive
            {
                files.push(attempt.item.fid);
            }
        }
        files
    }

    /// Returns whether the restore of `fid` with the data of `source` is `KnownBug::ReusedCookieRestoresWrongData`.
    pub(super) fn is_restore_by_reused_cookie(&self, fid: Fid, source: Fid) -> bool {
        let is_restore = |entry: &&LedgerEntry| (entry.fid, entry.action) == (fid, mdt::Action::Restore);
        let Some(restore) = self.fs.ledger().filter(is_restore).last() else { return false };

        mdt_index_of(source) == Some(restore.mdt)
            && self.fs.ledger().any(|earlier| {
                (earlier.fid, earlier.action, earlier.cookie)
                    == (source, mdt::Action::Archive, restore.cookie)
                    && earlier.created.mono < restore.created.mono
                    && self.history.recovered_from_outdated_redis.contains(&key_of(earlier))
            })
    }
}

/// Returns whether a mover has no work and serves the archive of a request.
fn is_free_for(mover: &Mover, request: &LedgerEntry) -> bool {
    let archives = &mover.plan.archives;
    mover.attempts.is_empty() && (archives.is_empty() || archives.contains(&request.archive_id))
}
