//! Handles `done`, with which a mover reports that it has finished a request.

use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::errno::{ENOENT, ENOSYS, NO_COPY};
use coordinatool_hsm_protocol::message::{Done, Reply};

use super::Coordinator;
use crate::dispatch::movers::{Peer, is_archive_error};
use crate::effect::Effects;
use crate::errno::ESTALE;
use crate::ids::Handle;
use crate::mdt::{Acknowledgement, AfterCompletion, Completion, CopySearch, LostRequest};
use crate::outcome::{Blame, CancelledBy, Outcome};
use crate::table::REDELIVERED;
use crate::views::ReportLine;

/// What a mover reports about the MDT's reply to its completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CompletionAtMdt {
    /// The MDT rejected the completion of a copytool that succeeded, or of a restore that seemed to have no
    /// copy.
    Rejected,
    /// The mover reports no rejection. Only a mover with our library would.
    NoRejection,
}

/// How far the cancel of a running request has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CancelState {
    NotCancelled,
    /// The mover has not received the cancel, so its result is not a reaction to it.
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
                self.removed_unacknowledged(handle, done, effects);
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

    /// Handles a REMOVE that succeeded but whose completion the MDT rejected. The request is kept until the
    /// MDT accepts the completion. A pending cancel is dropped, because it is too late.
    fn removed_unacknowledged(&mut self, handle: Handle, done: Done, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let key = request.key();
        let mover = request.owner;
        tracing::info!(
            %key, status = done.status, mover = %self.dispatch.movers.at(mover).id,
            "copy was removed, but the MDT rejected the completion"
        );

        self.report(handle, ReportLine::Done(done.dfid, done.status), effects);
        // `done.status` is the MDT's error. For the mover, the request counts as a success.
        self.dispatch.movers.record_done(&mut self.cx, handle, true);
        self.update_mover_health(handle, 0, Blame::No);
        self.cx.table.set(handle, REDELIVERED, false);

        // If a newer ARCHIVE has run, it is unknown whether the file has a copy, so the removal cannot be
        // reported.
        if self.mdt.was_overtaken(&self.cx, handle) {
            return self.fail_overtaken_remove(handle, done.status, effects);
        }
        match self.mdt.unacknowledged_remove(&self.cx, handle, done.status, effects) {
            Some(lost) => self.investigate_completion(handle, lost, effects),
            // The pre-dispatch check will find that the copy is gone and complete the request.
            None => self.requeue(handle, effects),
        }
    }

    /// Ends a REMOVE that deleted a copy either before or after a newer ARCHIVE wrote one. It is kept as a
    /// failed request, which raises an alert and keeps the policy engine from releasing the file. `rejection`
    /// is the MDT's reply to the mover.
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

        self.stop(handle);
        self.views.set_outcome(handle, Outcome::Dropped, ESTALE);
        self.remove_request(handle, effects);
    }

    /// Handles the result of a request that the sender is running. The request either completes, or stays in
    /// the table because it must run again or the MDT may still be waiting for it.
    ///
    /// The request must be running. ENOSYS from a mover that has received a cancel is not a result: it means
    /// that the mover cannot cancel, and the request keeps running.
    fn handle_result(&mut self, handle: Handle, done: Done, at_mdt: CompletionAtMdt, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let key = request.key();
        let kind = request.kind;
        let mover = request.owner;

        // Read this first: `record_done` drops the cancel.
        let cancel = self.cancel_state(handle);
        if cancel == CancelState::Sent && done.status == ENOSYS {
            tracing::info!(
                %key, mover = %self.dispatch.movers.at(mover).id,
                "mover cannot cancel the request; the request keeps running"
            );
            return;
        }

        tracing::debug!(%key, mover = %self.dispatch.movers.at(mover).id, status = done.status, "done");
        self.report(handle, ReportLine::Done(done.dfid, done.status), effects);
        self.dispatch.movers.record_done(&mut self.cx, handle, done.status == 0);

        // A mover that could not be stopped may have written a copy after another mover removed the old one.
        if kind == Kind::Archive {
            self.mdt.forget_removed(key.fid, effects);
        }

        // A restarted MDT has given the request's cookie to the restore of another file, and may have applied
        // this completion to that restore.
        if let Some(taken) = self.mdt.taken_cookie(handle) {
            if done.status == 0 {
                return self.fail_as_maybe_swapped(handle, taken, effects);
            }
            // The error of a restore says nothing about its copy, because the MDT no longer had the request.
            if taken.is_interrupted || kind == Kind::Restore {
                return self.investigate_completion(handle, LostRequest::forgotten(), effects);
            }
        }

        if done.status == 0 {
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

        match self.record_result(handle, done.status, at_mdt, effects) {
            AfterCompletion::Final => self.complete_running(handle, done.status, cancel, at_mdt, effects),
            AfterCompletion::Investigate(lost) => self.investigate_completion(handle, lost, effects),
            AfterCompletion::Requeue => self.requeue(handle, effects),
            // Fail the restore at its MDT and resubmit it.
            AfterCompletion::Unbind => self.unbind(handle, effects),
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
        let mover = request.owner;

        // The list includes the request's present mover, which `stop` clears.
        let tried = if status == 0 { Vec::new() } else { self.tried_movers(handle) };
        self.stop(handle);

        if cancel == CancelState::Sent && status != 0 {
            self.views.set_outcome(handle, Outcome::Cancelled, status);
            self.cx.counts.done_cancel += 1;
        } else {
            self.views.set_outcome(handle, Outcome::Done, status);
            self.dispatch.movers.count_done(&mut self.cx, mover, kind);
        }

        match (cancel, at_mdt) {
            (CancelState::NotCancelled, CompletionAtMdt::NoRejection) => {
                // This has an effect only for a restore that found no copy.
                let search = CopySearch { handle, tried: &tried, status };
                self.mdt.check_missing_copy(&mut self.cx, search, effects);
            }
            // The MDT rejected the completion of a request that was being cancelled, so it may still be
            // waiting for one.
            (CancelState::Unsent | CancelState::Sent, CompletionAtMdt::Rejected)
                if self.cx.config.ask_lustre =>
            {
                let errno = self.mdt.cancel_error(&self.cx, handle, CancelledBy::Operator);
                self.mdt.fail_at_mdt(&self.cx, self.cx.table.item(handle), errno, effects);
            }
            _ => {}
        }

        self.remove_request(handle, effects);
        if kind == Kind::Remove && status == 0 {
            // The file's older ARCHIVEs that are still waiting must not be resubmitted.
            self.mdt.copy_removed(&mut self.cx, key);
        }
    }

    /// Records the result of a request that was not cancelled in the health of its mover and its archive, and
    /// in the list of failed requests. Returns the next step for the request, which is still on its mover.
    fn record_result(
        &mut self,
        handle: Handle,
        status: i32,
        at_mdt: CompletionAtMdt,
        effects: &mut Effects,
    ) -> AfterCompletion {
        let mover = self.cx.table.at(handle).owner;
        let was_rejected = at_mdt == CompletionAtMdt::Rejected;
        // Only movers with our library support leases, and only they report rejections.
        let acknowledgement = if was_rejected {
            Acknowledgement::Rejected
        } else if self.dispatch.movers.at(mover).features.lease {
            Acknowledgement::NotRejected
        } else {
            Acknowledgement::Unknown
        };

        // Check this before the redelivery flag: a restarted MDT has forgotten a request even if it delivered
        // it twice before the restart.
        let maybe_lost = self.mdt.investigation_for_error(&self.cx, handle, status, acknowledgement);
        // A REMOVE that found no copy is investigated too, so that it can be resubmitted for another mover.
        if let Some(lost) = self.remove_elsewhere(handle, status, effects).or(maybe_lost) {
            // A success that the MDT rejected does not count as an error of the mover.
            if !was_rejected {
                if is_archive_error(status) {
                    self.update_archive_health(handle, status, effects);
                }
                self.update_mover_health(handle, status, Blame::No);
            }
            return AfterCompletion::Investigate(lost);
        }

        // An error that the archive has caused counts neither against the mover nor against `retry_limit`.
        let blame =
            if was_rejected { Blame::No } else { self.update_archive_health(handle, status, effects) };
        self.update_mover_health(handle, status, blame);
        if status == 0 {
            // The copy exists, so this counts against the other movers that did not find it, if there were
            // any.
            self.blame_for_missed_copy(handle, mover);
        }

        let completion = Completion { handle, mover: &self.dispatch.movers.at(mover).id, status };
        let mut next = self.mdt.completed_by_mover(&mut self.cx, completion, blame, effects);
        if let AfterCompletion::Investigate(lost) = &mut next {
            lost.was_rejected = was_rejected && NO_COPY.contains(&status);
        }
        next
    }

    /// Takes a finished request from its mover and starts to investigate its state at the MDT.
    fn investigate_completion(&mut self, handle: Handle, lost: LostRequest, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let fid = request.fid;
        let kind = request.kind;
        let mover = request.owner;

        self.cx.table.set(handle, REDELIVERED, false);
        self.stop(handle);
        self.dispatch.renew_class(&mut self.cx, handle);
        self.unassign(handle, effects);
        self.dispatch.movers.count_done(&mut self.cx, mover, kind);

        self.mdt.investigate(&mut self.cx, handle, lost);
        self.dispatch.release_file(&mut self.cx, fid);
    }
}
