//! Handles `done`, with which a mover reports that it has finished a request.
//!
//! A mover completes a request at the MDT before it sends `done`. The MDT can *reject* that completion, for
//! example after its restart. An *investigation* is a series of queries that finds out whether an MDT still
//! has a request, and resubmits the request if necessary.

use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::errno::{ENOENT, ENOSYS, NO_COPY};
use coordinatool_hsm_protocol::message::{Done, Reply};

use super::Coordinator;
use crate::dispatch::movers::{Peer, is_archive_error};
use crate::effect::Effects;
use crate::errno::{ESTALE, SUCCESS};
use crate::ids::{Handle, MoverId};
use crate::mdt::{Acknowledgement, AfterCompletion, Completion, CopySearch, Investigation};
use crate::outcome::{ArchiveAtFault, Outcome};
use crate::table::REDELIVERED;
use crate::views::ReportLine;

/// What a mover reports about the MDT's reply to its completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CompletionAtMdt {
    /// The MDT rejected the mover's completion. Either the copytool had succeeded, or the request is a
    /// restore for which no copy was found.
    Rejected,
    /// The mover reports no rejection. Only movers with this project's client library can report one.
    NoRejection,
}

/// The state of the cancel of a running request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CancelState {
    NotCancelled,
    /// The mover has not received the cancel, so the cancel cannot have caused the mover's result.
    Unsent,
    Sent,
}

impl Coordinator {
    /// Handles a `done` message. The mover gets a reply even if it is not running that request.
    pub(super) fn handle_done(
        &mut self,
        Peer { conn, mover }: Peer,
        done: Done,
        at_mdt: CompletionAtMdt,
        effects: &mut Effects,
    ) {
        match self.cx.table.find_running(done.cookie, done.dfid, mover) {
            Some(handle) if at_mdt == CompletionAtMdt::Rejected && self.must_remember_success(handle) => {
                self.remove_succeeded_but_rejected(handle, done, effects);
            }
            Some(handle) => self.handle_result(handle, done, at_mdt, effects),
            None => {
                self.cx.counts.foreign_dones += 1;
                tracing::info!(
                    mover = %self.dispatch.movers.at(mover).id, fid = %done.dfid, cookie = done.cookie,
                    status = done.status,
                    "ignoring `done` for a request that this mover is not running"
                );
            }
        }

        effects.reply(conn, Reply::Done);
    }

    /// Returns whether a success that the MDT rejected must be remembered. This applies only to removes: an
    /// archive or a restore can be repeated, but a copy cannot be removed twice.
    fn must_remember_success(&self, handle: Handle) -> bool {
        self.cx.config.ask_lustre && self.cx.table.at(handle).kind == Kind::Remove
    }

    /// Handles a REMOVE that has deleted the copy, but whose completion the MDT rejected. The MDT still lists
    /// the file as archived, so a release would destroy its only data. The request is therefore kept until
    /// the MDT accepts a success.
    fn remove_succeeded_but_rejected(&mut self, handle: Handle, done: Done, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let key = request.key();
        let mover = request.mover;
        tracing::info!(
            %key, status = done.status, mover = %self.dispatch.movers.at(mover).id,
            "copy was removed, but the MDT rejected the completion"
        );

        self.write_report_line(handle, ReportLine::Done(done.dfid, done.status), effects);
        // `done.status` is the MDT's error. For the mover, the request counts as a success.
        self.dispatch.movers.record_done_and_drop_cancel(&mut self.cx, handle, SUCCESS);
        self.update_mover_health(handle, SUCCESS, ArchiveAtFault::No);
        // The copy is gone. Even if the MDT has delivered the request twice, no mover may run it again.
        self.cx.table.clear_flags(handle, REDELIVERED);

        // If a newer ARCHIVE of the file has run, the file may or may not have a copy now. The removal must
        // then not be reported to the MDT as a success.
        if self.mdt.has_newer_archive_run(&self.cx, handle) {
            return self.fail_overtaken_remove(handle, done.status, effects);
        }
        match self.mdt.record_unacknowledged_remove(&self.cx, handle, done.status, effects) {
            Some(investigation) => self.investigate_completion(handle, investigation, effects),
            // Too many investigations are in progress, so requeue the request. Its pre-dispatch check will
            // find that the copy is gone, and will complete the request without a mover.
            None => self.requeue(handle, effects),
        }
    }

    /// Ends a REMOVE that may have deleted the copy of a newer ARCHIVE, because the order of the two is
    /// unknown. The REMOVE is kept as a failed request, which raises an alert and keeps the policy engine
    /// from releasing the file. `rejection` is the MDT's reply to the mover.
    fn fail_overtaken_remove(&mut self, handle: Handle, rejection: i32, effects: &mut Effects) {
        let item = self.cx.table.item(handle);
        tracing::error!(
            key = %item.key(),
            "the file was archived again while a mover was removing its copy; check that the new copy exists"
        );
        self.mdt.add_to_failed(&mut self.cx, handle, ESTALE, effects);

        // After ENOENT, the MDT no longer has the request, so there is nothing to complete.
        if rejection != ENOENT {
            self.mdt.fail_at_mdt(&self.cx, item, ESTALE, effects);
        }

        self.take_from_mover(handle);
        self.views.set_outcome(handle, Outcome::Dropped, ESTALE);
        self.remove_request(handle, effects);
    }

    /// Handles the result of a request that the sender is running. The request either completes, or stays in
    /// the table because it must run again or the MDT may still be waiting for it.
    ///
    /// The request must be running. `at_mdt` tells whether the mover has reported that the MDT rejected its
    /// completion. ENOSYS from a mover that has received a cancel is not a result: it means that the mover
    /// cannot cancel, and the request keeps running.
    fn handle_result(&mut self, handle: Handle, done: Done, at_mdt: CompletionAtMdt, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let key = request.key();
        let kind = request.kind;
        let mover = request.mover;

        // Read this first: `record_done_and_drop_cancel` drops the cancel.
        let cancel = self.cancel_state(handle);
        if cancel == CancelState::Sent && done.status == ENOSYS {
            tracing::info!(
                %key, mover = %self.dispatch.movers.at(mover).id,
                "mover cannot cancel the request; the request keeps running"
            );
            return;
        }

        tracing::debug!(%key, mover = %self.dispatch.movers.at(mover).id, status = done.status, "done");
        self.write_report_line(handle, ReportLine::Done(done.dfid, done.status), effects);
        self.dispatch.movers.record_done_and_drop_cancel(&mut self.cx, handle, done.status);

        // After this ARCHIVE, the file may have a copy again, so forget that an earlier copy was removed. A
        // mover that could not be stopped may have written the new copy after that removal.
        if kind == Kind::Archive {
            self.mdt.forget_removed_copy(key.fid, effects);
        }

        // A restarted MDT has given the request's cookie to the restore of another file. The MDT may have
        // applied the mover's completion to that restore.
        if let Some(taken) = self.mdt.taken_cookie(handle) {
            // If the mover has reported success, the MDT may have swapped the data of this request's file
            // with that of the restore's file.
            if done.status == SUCCESS {
                return self.fail_as_maybe_swapped(handle, taken, effects);
            }
            // The mover has reported an error, but the request may still be needed in two cases. The
            // coordinator may have caused the error, by sending the mover a cancel because of the reused
            // cookie. Or the request is a restore that the MDT no longer had.
            if taken.is_interrupted || kind == Kind::Restore {
                return self.investigate_completion(handle, Investigation::forgotten(), effects);
            }
        }

        if done.status == SUCCESS {
            // Movers are told which archive ids have ever held a copy.
            self.archive_usage.mark_used(self.cx.table.archive_id(handle));
        }

        // A cancelled request is never retried, and its error does not count against the mover.
        if cancel != CancelState::NotCancelled {
            if is_archive_error(done.status) {
                self.update_archive_health(handle, done.status, effects);
            }
            self.mdt.clear_failure(self.cx.table.target(handle), effects);
            return self.complete_running(handle, done.status, cancel, at_mdt, effects);
        }

        match self.record_result_and_decide(handle, done.status, at_mdt, effects) {
            AfterCompletion::Final => self.complete_running(handle, done.status, cancel, at_mdt, effects),
            AfterCompletion::Investigate(investigation) => {
                self.investigate_completion(handle, investigation, effects)
            }
            AfterCompletion::Requeue => self.requeue(handle, effects),
            // The MDT accepts this restore only from the mover that began it, so it needs a new request.
            AfterCompletion::FailAndResubmit => self.fail_and_resubmit_bound(handle, effects),
        }
    }

    fn cancel_state(&self, handle: Handle) -> CancelState {
        match self.dispatch.movers.cancel_of(handle) {
            None => CancelState::NotCancelled,
            Some(cancel) if cancel.sent => CancelState::Sent,
            Some(_) => CancelState::Unsent,
        }
    }

    /// Takes a request whose result is final from its mover, and removes it.
    ///
    /// The outcome is `Cancelled` only if the mover had received the cancel and reports an error.
    fn complete_running(
        &mut self,
        handle: Handle,
        status: i32,
        cancel: CancelState,
        at_mdt: CompletionAtMdt,
        effects: &mut Effects,
    ) {
        let request = self.cx.table.at(handle);
        let key = request.key();
        let kind = request.kind;
        let mover = request.mover;

        // The list of failed movers must include the current mover, so build it while the request is still on
        // that mover.
        let tried = if status == SUCCESS { Vec::new() } else { self.tried_movers(handle) };
        let may_be_rejected = match self.acknowledgement(mover, at_mdt) {
            Acknowledgement::Rejected => true,
            Acknowledgement::NotRejected => false,
            // A copytool reports a restore to the MDT of its temporary file, which may not have the request.
            Acknowledgement::Unknown => kind == Kind::Restore && status == ENOENT,
        };
        self.take_from_mover(handle);

        if cancel == CancelState::Sent && status != SUCCESS {
            self.views.set_outcome(handle, Outcome::Cancelled, status);
            self.cx.counts.done_cancel += 1;
        } else {
            self.views.set_outcome(handle, Outcome::Done, status);
            self.dispatch.movers.count_done(&mut self.cx, mover, kind);
        }

        match (cancel, at_mdt) {
            // If this is a restore that found no copy, another mover may still find one.
            (CancelState::NotCancelled, CompletionAtMdt::NoRejection) => {
                let search = CopySearch { handle, tried: &tried, status };
                self.mdt.continue_search_if_copy_missing(&mut self.cx, search, effects);
            }
            // The request was being cancelled, and its MDT may still be waiting for a completion.
            (CancelState::Unsent | CancelState::Sent, _) if may_be_rejected && self.cx.config.ask_lustre => {
                self.mdt.fail_without_cancel_record(&self.cx, handle, effects);
            }
            _ => {}
        }

        self.remove_request(handle, effects);
        if kind == Kind::Remove && status == SUCCESS {
            // The file's older ARCHIVEs must not be resubmitted, because they would write the removed copy
            // again.
            self.mdt.mark_older_archives_as_duplicates(&mut self.cx, key);
        }
    }

    /// Records the result of a request that was not cancelled. The result updates the health of the mover,
    /// the health of the archive, and the list of failed requests. Returns the next step for the request,
    /// which is still assigned to its mover.
    fn record_result_and_decide(
        &mut self,
        handle: Handle,
        status: i32,
        at_mdt: CompletionAtMdt,
        effects: &mut Effects,
    ) -> AfterCompletion {
        let mover = self.cx.table.at(handle).mover;
        let was_rejected = at_mdt == CompletionAtMdt::Rejected;
        let acknowledgement = self.acknowledgement(mover, at_mdt);

        // An error is not final in two cases: a restart of the MDT may have caused it, or a REMOVE found no
        // copy and another mover may find one. Both cases are checked even if the request was delivered
        // twice, because a restart makes the MDT forget both deliveries.
        let for_mdt_error = self.mdt.investigation_for_error(&self.cx, handle, status, acknowledgement);
        let for_missing_copy = self.repeat_remove_on_other_mover(handle, status, effects);
        if let Some(investigation) = for_missing_copy.or(for_mdt_error) {
            // A success that the MDT rejected does not count as an error of the mover.
            if !was_rejected {
                if is_archive_error(status) {
                    self.update_archive_health(handle, status, effects);
                }
                self.update_mover_health(handle, status, ArchiveAtFault::No);
            }
            return AfterCompletion::Investigate(investigation);
        }

        // An error that the archive has caused counts neither against the mover nor against `retry_limit`.
        let archive_at_fault = if was_rejected {
            ArchiveAtFault::No
        } else {
            self.update_archive_health(handle, status, effects)
        };
        self.update_mover_health(handle, status, archive_at_fault);
        if status == SUCCESS {
            // The success proves that the copy exists. Count a miss against each other mover that has
            // reported the copy as missing.
            self.blame_for_missed_copy(handle, mover);
        }

        let completion = Completion { handle, mover: &self.dispatch.movers.at(mover).id, status };
        let mut next = self.mdt.completed_by_mover(&mut self.cx, completion, archive_at_fault, effects);
        if let AfterCompletion::Investigate(investigation) = &mut next {
            // If the MDT did not know the restore, the ENOENT is the MDT's reply. It does not show that the
            // copy is missing.
            investigation.was_rejected = was_rejected && NO_COPY.contains(&status);
        }
        next
    }

    /// Interprets a mover's report about the MDT's reply. Only movers with this project's client library
    /// report rejections.
    fn acknowledgement(&self, mover: MoverId, at_mdt: CompletionAtMdt) -> Acknowledgement {
        if at_mdt == CompletionAtMdt::Rejected {
            Acknowledgement::Rejected
        } else if self.dispatch.movers.at(mover).has_our_library() {
            Acknowledgement::NotRejected
        } else {
            Acknowledgement::Unknown
        }
    }

    /// Takes a finished request from its mover and starts to investigate its state at the MDT.
    fn investigate_completion(
        &mut self,
        handle: Handle,
        investigation: Investigation,
        effects: &mut Effects,
    ) {
        let request = self.cx.table.at(handle);
        let fid = request.fid;
        let kind = request.kind;
        let mover = request.mover;

        self.cx.table.clear_flags(handle, REDELIVERED);
        self.take_from_mover(handle);
        self.dispatch.recompute_class(&mut self.cx, handle);
        self.delete_stored_assignment(handle, effects);
        self.dispatch.movers.count_done(&mut self.cx, mover, kind);

        self.mdt.investigate(&mut self.cx, handle, investigation);
        self.dispatch.requeue_file_waiters(&mut self.cx, fid);
    }
}
