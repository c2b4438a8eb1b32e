//! Checks the rules that prevent data loss: which requests may be dispatched, and what movers may do to the
//! archive.

use coordinatool_hsm_core::Counters;
use coordinatool_hsm_protocol::action::{Action, ActionItem};
use coordinatool_sim_common::violation::Result;
use lustre_sim::mdt::{LedgerEntry, mdt_index_of};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::HS_DIRTY;

use super::mover::Attempt;
use super::scenario::SECOND;
use super::tasks::Continuation;
use super::world::World;
use super::{Check, Exemption};

/// The documented maximum age of the file state on which the daemon bases the dispatch of a REMOVE.
const MAX_FILE_STATE_AGE_NS: u64 = 10 * SECOND;

impl World {
    /// Adds the counters of one daemon process to the report.
    pub(super) fn count(&mut self, counters: &Counters) {
        self.report.refused_removes += counters.refused_removes;
        self.report.needless_archives += counters.needless_archives;
        self.report.late_deliveries += counters.late_deliveries;
        self.report.unbound += counters.unbound;
        self.report.retried += counters.retried;
        self.report.quarantines += counters.quarantines;
        self.report.archive_pauses += counters.archive_pauses;
        self.report.limited += counters.limited;
    }

    /// Checks a request that the daemon has decided to dispatch.
    pub(super) fn check_dispatch(&mut self, item: &ActionItem) -> Result {
        self.dispatched_at.insert(item.key(), self.now);
        self.check_not_completed(item)?;
        self.check_newer_copy_is_kept(item)?;
        if item.action != Action::Remove {
            return Ok(());
        }

        Check::NoRemoveOfReleasedFile.reached();
        if let Some(since) = self.released_since(item.fid)
            && !Exemption::RemoveSoonAfterRelease.count_if(self.now <= since + MAX_FILE_STATE_AGE_NS)
        {
            let seconds = (self.now - since) / SECOND;
            return Err(Check::NoRemoveOfReleasedFile.violated(format!(
                "REMOVE {} is dispatched although the file was released {seconds} s ago",
                item.key()
            )));
        }
        Ok(())
    }

    /// Checks that a request is not dispatched again after a mover completed it and the MDT accepted the
    /// result. Restores are exempt, because repeating one only wastes work.
    fn check_not_completed(&self, item: &ActionItem) -> Result {
        let Some(daemon) = &self.daemon else { return Ok(()) };
        let is_restore = item.action == Action::Restore;
        if !is_restore && daemon.holders.has_done_reports() {
            Check::NoDispatchAfterCompletion.reached();
        }
        if !daemon.holders.is_reported_done(item.key()) {
            return Ok(());
        }

        let action = super::copytool::mdt_action(item.action);
        // Use the last entry, because an MDT that starts with an empty log may reuse a cookie. Ignore
        // requests that the MDT ended itself for a cancel, because the daemon cannot detect that before the
        // cancel arrives.
        let same = |e: &&LedgerEntry| e.fid == item.fid && e.cookie == item.cookie && e.action == action;
        let last = self.fs.ledger().filter(same).last();
        if let Some(entry) = last
            && entry.status.is_final()
            && !Exemption::DispatchAfterMdtCancel.count_if(entry.accepted_ends == 0)
            && !Exemption::RestoreRepeated.count_if(is_restore)
        {
            return Err(Check::NoDispatchAfterCompletion.violated(format!(
                "{} {} is dispatched after it has completed",
                item.action,
                item.key()
            )));
        }
        Ok(())
    }

    fn released_since(&self, fid: Fid) -> Option<u64> {
        let released = self.fs.file(fid).is_some_and(|file| file.released());
        if released { self.released_at.get(&fid).copied() } else { None }
    }

    /// Checks that a mover does not run a REMOVE that was dispatched long after the release of its file.
    pub(super) fn check_remove(&self, item: &ActionItem) -> Result {
        let dispatched = self.dispatched_at.get(&item.key()).copied().unwrap_or(0);
        if self.released_since(item.fid).is_some_and(|since| since + MAX_FILE_STATE_AGE_NS < dispatched) {
            return Err(
                Check::OnlyCopyIsKept.violated(format!("REMOVE {} destroys the only copy", item.key()))
            );
        }
        Ok(())
    }

    /// Writes or removes a file's copy, and checks that a released file keeps its data. Returns the old copy.
    pub(super) fn replace_copy(&mut self, item: &ActionItem, content: Option<u64>) -> Result<Option<u64>> {
        let fid = item.fid;
        let old = match content {
            Some(content) => self.backend.insert(fid, content),
            None => self.backend.remove(&fid),
        };
        if let Some(old) = old
            && self.scenario.movers.iter().all(|mover| mover.is_native)
        {
            self.trash.insert((fid, old));
        }

        Check::OnlyCopyIsKept.reached();
        if self.has_lost_data(fid) && !self.excuse_loss(fid) {
            return Err(Check::OnlyCopyIsKept.violated(format!(
                "{} {} destroys the only copy",
                item.action,
                item.key()
            )));
        }
        Ok(old)
    }

    /// Checks and records that the MDT drops a file's data.
    pub(super) fn check_release(&mut self, fid: Fid) -> Result {
        let content = self.contents.remove(&fid);
        self.released_at.insert(fid, self.now);
        self.released.extend(content.map(|content| (fid, content)));

        Check::ReleasedContentIsArchived.reached();
        if content.is_some() && !self.has_lost_data(fid) {
            self.unstoppable_writes.remove(&fid);
        } else if !self.excuse_loss(fid) {
            let copy = self.backend.get(&fid);
            return Err(Check::ReleasedContentIsArchived.violated(format!(
                "{fid} is released with contents {content:?} while the archive holds {copy:?}"
            )));
        }
        Ok(())
    }

    /// Returns the copy that a restore reads. `coordinatool-mover` finds the right one in its trash, which the
    /// archive simulator checks.
    pub(super) fn restorable_copy(&self, fid: Fid) -> Option<u64> {
        let in_trash = self.released.get(&fid).filter(|&&content| self.trash.contains(&(fid, content)));
        in_trash.or(self.backend.get(&fid)).copied()
    }

    fn has_lost_data(&self, fid: Fid) -> bool {
        self.released.get(&fid).is_some_and(|&content| self.restorable_copy(fid) != Some(content))
    }

    /// Records that a process which no daemon can stop changes a file's copy.
    pub(super) fn record_unstoppable_write(&mut self, fid: Fid, kind: Exemption) {
        self.unstoppable_writes.insert(fid, kind);
    }

    /// Records the write or the completion of an attempt if the daemon has lost its record of that attempt.
    pub(super) fn record_if_assignment_is_lost(&mut self, attempt: &Attempt) {
        let has_trash = self.scenario.movers.iter().all(|mover| mover.is_native);
        if attempt.boot < self.known_since() && !has_trash {
            self.record_unstoppable_write(attempt.item.fid, Exemption::FileLostWithAssignment);
        }
    }

    /// Accepts the loss of a released file if a process that no daemon can stop has changed its copy. Returns
    /// whether it did.
    fn excuse_loss(&mut self, fid: Fid) -> bool {
        let Some(exemption) = self.unstoppable_writes.get(&fid).copied() else { return false };
        self.note(format_args!("{fid} is lost: {exemption:?}"));
        exemption.count();
        self.report.lost_files += 1;

        // From now on, the file counts as empty, and its restore finds no copy.
        self.released.remove(&fid);
        self.backend.remove(&fid);
        self.retire(fid);
        true
    }

    /// Checks a completion that the daemon sends itself. It may report success only for a REMOVE that a mover
    /// has executed.
    pub(super) fn check_daemon_completion(&mut self, item: &ActionItem, errno: i32) -> Result {
        if errno != 0 {
            return Ok(());
        }

        Check::DaemonReportsTrueSuccess.reached();
        self.report.removes_told += 1;
        if item.action != Action::Remove {
            return Err(Check::DaemonReportsTrueSuccess.violated(format!(
                "the daemon itself reports {} {} as succeeded",
                item.action,
                item.key()
            )));
        }

        // A paused mover can report a removal after a newer copy was written. A daemon that started after the
        // removal and the write cannot tell which of them came first. The daemon must then report the REMOVE
        // as successful. Otherwise Lustre could release a file that has no copy.
        let is_reported =
            self.daemon.as_ref().is_some_and(|daemon| daemon.holders.has_unheard_report(item.fid));
        let is_order_unknown = is_reported && self.is_copy_older_than_daemon(item.fid);
        if self.backend.contains_key(&item.fid) && !Exemption::LateRemoveReport.count_if(is_order_unknown) {
            return Err(Check::DaemonReportsTrueSuccess.violated(format!(
                "the daemon reports REMOVE {} as succeeded, but the archive copy still exists",
                item.key()
            )));
        }
        Ok(())
    }

    /// Checks the file after the MDT has processed a completion.
    ///
    /// After Lustre 2.17.0, a failed ARCHIVE marks an archived file dirty. A file that is both dirty and
    /// released can no longer be restored. Only a mover with the C library may cause this.
    pub(super) fn check_completion_reply(&mut self, then: &Continuation) -> Result {
        let (fid, mover) = match then {
            Continuation::DaemonEnd { key, .. } | Continuation::OrphanEnded { key, .. } => (key.fid, None),
            Continuation::Ended { mover, attempt, .. } => {
                let attempt = self.movers.get(*mover).and_then(|m| m.attempts.get(attempt));
                let Some(attempt) = attempt else { return Ok(()) };
                (attempt.item.fid, Some(*mover))
            }
            Continuation::CancelEnded { mover, item, .. } => (item.fid, Some(*mover)),
            _ => return Ok(()),
        };
        let by_c_library = mover.is_some_and(|mover| self.movers[mover].plan.c_library);
        let Some(file) = self.fs.file(fid) else { return Ok(()) };

        self.check_can_become_dirty(fid, file)?;
        if !by_c_library && file.released() {
            Check::ReleasedFileStaysClean.reached();
        }
        if !file.has(HS_DIRTY) || !file.released() || !self.locked.insert(fid) {
            return Ok(());
        }
        if !by_c_library {
            return Err(Check::ReleasedFileStaysClean
                .violated(format!("a completion marked the released file {fid} dirty")));
        }
        Exemption::CLibraryDirtiesReleasedFile.count();
        self.report.locked_by_lustre += 1;
        self.retire(fid);
        Ok(())
    }

    /// Checks that a mover does not begin a restore that is bound to another mover's volatile file. Such a
    /// restore can never succeed.
    ///
    /// One case is unavoidable. A restarted MDT may reuse cookies. A query about the earlier request with
    /// that cookie then binds the new restore to the wrong FID, because the MDT binds before it compares the
    /// FIDs.
    pub(super) fn check_not_bound(&mut self, mover: usize, item: &ActionItem) -> Result {
        if item.action != Action::Restore {
            return Ok(());
        }
        let mdt = mdt_index_of(item.fid).and_then(|index| self.fs.mdts().get(index as usize));
        let running = mdt.and_then(|mdt| mdt.running().find(|r| r.record.cookie == item.cookie));
        let Some(dfid) = running.map(|running| running.record.dfid) else { return Ok(()) };

        Check::RestoreIsNotBound.reached();
        if dfid == item.fid {
            return Ok(());
        }

        // The daemon may have queried an earlier request with the same cookie. That query contains either the
        // FID of that request's file, or a decoy FID that belongs to no file. The decoy is the file's FID
        // with bit 31 of the object id set.
        let is_earlier_file = |e: &LedgerEntry| e.fid.seq == dfid.seq && e.fid.oid == dfid.oid & !(1 << 31);
        if self.fs.ledger().any(|e| e.cookie == item.cookie && is_earlier_file(e)) {
            Exemption::RestoreBoundByReusedCookie.count();
            self.report.bound_by_reuse += 1;
        } else if self.scenario.redis && self.excused_requests.contains_key(&item.key())
            || !self.scenario.store && self.boots > 1
        {
            // A mover without a lease held the restore, but the daemon has lost its record of that. The
            // daemon cannot learn it from `hsm.actions`, which does not show data FIDs.
            Exemption::RestoreBoundToUnknownMover.count();
            self.bound_unknown.insert(item.key());
        } else {
            return Err(Check::RestoreIsNotBound.violated(format!(
                "mover{mover} begins RESTORE {}, which is bound to another mover",
                item.key()
            )));
        }
        Ok(())
    }

    /// Checks and records that the MDT gives a released file the data of `source`, which should be the
    /// volatile file of its restore.
    pub(super) fn check_restore(&mut self, fid: Fid, source: Fid) -> Result {
        let restored = self.contents.remove(&source);
        let expected = self.released.remove(&fid);

        Check::RestoredContentIsRight.reached();
        if let Some(content) = restored
            && restored == expected
        {
            self.contents.insert(fid, content);
            if self.missed_copies.remove(&fid) {
                self.check_no_false_loss(fid)?;
            }
            return Ok(());
        }

        Err(Check::RestoredContentIsRight
            .violated(format!("{fid} was restored with contents {restored:?} instead of {expected:?}")))
    }

    fn retire(&mut self, fid: Fid) {
        self.users.iter_mut().filter(|file| file.fid == Some(fid)).for_each(|file| file.retired = true);
    }
}
