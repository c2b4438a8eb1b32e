//! Handles `done`, with which a mover reports that it has finished a request.

use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::errno::{ENOENT, ENOSYS, NO_COPY};
use coordinatool_hsm_protocol::message::{Done, Reply};

use super::Coordinator;
use crate::dispatch::movers::{Peer, is_archive_error};
use crate::effect::Effects;
use crate::errno::ESTALE;
use crate::ids::Handle;
use crate::mdt::{Acknowledgement, AfterEnd, Completion, CopySearch, LostRequest};
use crate::outcome::{Blame, Outcome};
use crate::table::REDELIVERED;
use crate::views::Line;

impl Coordinator {
    /// Handles a `done` message. `unacknowledged` means that the MDT rejected the completion of a copytool that
    /// succeeded, or of a restore that seemed to have no copy.
    pub(super) fn done(
        &mut self,
        Peer { conn, mover }: Peer,
        done: Done,
        unacknowledged: bool,
        effects: &mut Effects,
    ) {
        match self.cx.table.find_running(done.cookie, done.dfid, mover) {
            Some(handle) if unacknowledged && self.must_remember_success(handle) => {
                self.removed_unacknowledged(handle, done, effects);
            }
            Some(handle) => self.finished(handle, done, unacknowledged, effects),
            None => {
                self.cx.counts.foreign_dones += 1;
                tracing::info!(
                    mover = %self.dispatch.movers.at(mover).id, fid = %done.dfid, cookie = done.cookie, status = done.status,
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
        self.report(handle, Line::Done(done.dfid, done.status), effects);
        self.dispatch.movers.record_done(&mut self.cx, handle, true);
        self.update_mover_health(handle, 0, Blame::No);
        self.cx.table.set(handle, REDELIVERED, false);
        if self.mdt.was_overtaken(&self.cx, handle) {
            return self.fail_overtaken_remove(handle, done.status, effects);
        }
        match self.mdt.unacknowledged_remove(&self.cx, handle, done.status, effects) {
            Some(lost) => self.investigate_completion(handle, lost, effects),
            // The pre-dispatch check will find that the copy is gone and complete the request.
            None => self.requeue(handle, effects),
        }
    }

    /// Ends a REMOVE that deleted a copy either before or after a newer ARCHIVE wrote one. It is kept as a failed
    /// request, which raises an alert and keeps the policy engine from releasing the file. `rejection` is the MDT's
    /// reply to the mover.
    fn fail_overtaken_remove(&mut self, handle: Handle, rejection: i32, effects: &mut Effects) {
        let item = self.cx.table.item(handle, true);
        tracing::error!(
            key = %item.key(),
            "the file was archived again while a mover was removing its copy; check that the new copy exists"
        );
        self.mdt.given_up(&mut self.cx, handle, ESTALE, effects);
        if rejection != ENOENT {
            self.mdt.end(&self.cx, item, ESTALE, effects);
        }

        self.stop(handle);
        self.views.set_outcome(handle, Outcome::Dropped, ESTALE);
        self.forget(handle, effects);
    }

    fn finished(&mut self, handle: Handle, done: Done, unacknowledged: bool, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let key = request.key();
        let kind = request.kind;
        let mover = request.owner;
        let cancelled = self.dispatch.movers.cancel_of(handle).map(|cancel| cancel.sent);
        if cancelled == Some(true) && done.status == ENOSYS {
            tracing::info!(
                %key, mover = %self.dispatch.movers.at(mover).id,
                "mover cannot cancel the request; the request keeps running"
            );
            return;
        }
        tracing::debug!(%key, mover = %self.dispatch.movers.at(mover).id, status = done.status, "done");
        self.report(handle, Line::Done(done.dfid, done.status), effects);
        self.dispatch.movers.record_done(&mut self.cx, handle, done.status == 0);

        // A mover that could not be stopped may have written a copy after another mover removed the old one.
        if kind == Kind::Archive {
            self.mdt.forget_removed(key.fid, effects);
        }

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
        if cancelled.is_some() {
            if is_archive_error(done.status) {
                self.update_archive_health(handle, done.status, effects);
            }
            self.mdt.clear_failure(self.cx.table.target(handle), effects);
        } else if !self.is_final(handle, done.status, unacknowledged, effects) {
            return;
        }
        let tried = if done.status == 0 { Vec::new() } else { self.tried_movers(handle) };
        self.stop(handle);
        if cancelled == Some(true) && done.status != 0 {
            self.views.set_outcome(handle, Outcome::Cancelled, done.status);
            self.cx.counts.done_cancel += 1;
        } else {
            self.views.set_outcome(handle, Outcome::Done, done.status);
            self.dispatch.movers.count_done(&mut self.cx, mover, kind);
        }
        // The MDT rejected the completion of a request that was being cancelled, so it may still be waiting
        // for one.
        if unacknowledged && cancelled.is_some() && self.cx.config.ask_lustre {
            let errno = self.mdt.cancel_error(&self.cx, handle, true);
            self.mdt.end(&self.cx, self.cx.table.item(handle, true), errno, effects);
        }
        if cancelled.is_none() && !unacknowledged {
            let search = CopySearch { handle, tried: &tried, status: done.status };
            self.mdt.check_missing_copy(&mut self.cx, search, effects);
        }
        self.forget(handle, effects);
        if kind == Kind::Remove && done.status == 0 {
            self.mdt.copy_removed(&mut self.cx, key);
        }
    }

    /// Evaluates the result of a request that was not cancelled. Returns `false` if the request needs further
    /// handling; in that case it has already been taken from its mover.
    fn is_final(&mut self, handle: Handle, status: i32, unacknowledged: bool, effects: &mut Effects) -> bool {
        let mover = self.cx.table.at(handle).owner;
        let acknowledgement = if unacknowledged {
            Acknowledgement::Refused
        } else if self.dispatch.movers.at(mover).features.lease {
            Acknowledgement::NotRefused
        } else {
            Acknowledgement::Unknown
        };
        // Check this before the redelivery flag: a restarted MDT has forgotten a request even if it delivered
        // it twice before the restart.
        let lost = self.mdt.unacknowledged_end(&self.cx, handle, status, acknowledgement);
        if let Some(lost) = self.remove_elsewhere(handle, status, effects).or(lost) {
            // A success that the MDT rejected does not count as an error of the mover.
            if !unacknowledged {
                if is_archive_error(status) {
                    self.update_archive_health(handle, status, effects);
                }
                self.update_mover_health(handle, status, Blame::No);
            }
            self.investigate_completion(handle, lost, effects);
            return false;
        }
        let blame =
            if unacknowledged { Blame::No } else { self.update_archive_health(handle, status, effects) };
        self.update_mover_health(handle, status, blame);
        if status == 0 {
            self.blame_for_missed_copy(handle, mover);
        }
        let completion = Completion { handle, mover: &self.dispatch.movers.at(mover).id, status };
        match self.mdt.ended_by_mover(&mut self.cx, completion, blame, effects) {
            AfterEnd::Final => return true,
            AfterEnd::Investigate(mut lost) => {
                lost.was_refused = unacknowledged && NO_COPY.contains(&status);
                self.investigate_completion(handle, lost, effects);
            }
            AfterEnd::Requeue => self.requeue(handle, effects),
            AfterEnd::Unbind => self.unbind(handle, effects),
        }
        false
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
