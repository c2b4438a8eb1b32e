//! `done`: a mover has finished.

use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::errno::ENOSYS;
use coordinatool_hsm_protocol::message::{Done, Reply};

use super::Coordinator;
use crate::dispatch::movers::Peer;
use crate::effect::Effects;
use crate::ids::Handle;
use crate::mdt::{Acknowledgement, AfterEnd, Completion, CopySearch, LostRequest};
use crate::outcome::{Blame, Outcome};
use crate::table::REDELIVERED;
use crate::views::Line;

impl Coordinator {
    /// `unacknowledged`: the copytool succeeded, but the MDT did not take its end.
    pub(super) fn done(
        &mut self,
        Peer { conn, mover }: Peer,
        done: Done,
        unacknowledged: bool,
        effects: &mut Effects,
    ) {
        match self.cx.table.find_running(done.cookie, done.dfid, mover) {
            Some(handle) if unacknowledged && self.keeps_removed(handle) => {
                self.removed_unacknowledged(handle, done, effects);
            }
            Some(handle) => self.finished(handle, done, unacknowledged, effects),
            None => {
                self.cx.counts.foreign_dones += 1;
                tracing::info!(
                    mover = %self.dispatch.movers.at(mover).id, fid = %done.dfid, cookie = done.cookie, status = done.status,
                    "done for what this mover does not run: ignored"
                );
            }
        }
        effects.reply(conn, Reply::Done);
    }

    /// Whether it matters that the work of a request is done though the MDT does not know: an archive is made again, a
    /// restore is sent again, but nobody can remove a copy twice.
    fn keeps_removed(&self, handle: Handle) -> bool {
        self.cx.config.ask_lustre && self.cx.table.at(handle).kind == Kind::Remove
    }

    /// The copy is gone and the MDT did not take the end: the request stays until the MDT knows. A cancel came too late.
    fn removed_unacknowledged(&mut self, handle: Handle, done: Done, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let key = request.key();
        let mover = request.owner;
        tracing::info!(
            %key, status = done.status, mover = %self.dispatch.movers.at(mover).id,
            "the copy is removed, and the MDT has not taken the end: it is told again"
        );
        self.report(handle, Line::Done(done.dfid, done.status), effects);
        self.dispatch.movers.said_done(&mut self.cx, handle, true);
        self.judge_mover(handle, 0, Blame::No);
        self.cx.table.set(handle, REDELIVERED, false);
        match self.mdt.unacknowledged_remove(&self.cx, handle, done.status, effects) {
            Some(lost) => self.look_into_end(handle, lost, effects),
            // When its turn comes it is found to be done.
            None => self.requeue(handle, effects),
        }
    }

    fn finished(&mut self, handle: Handle, done: Done, unacknowledged: bool, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let key = request.key();
        let kind = request.kind;
        let mover = request.owner;
        let cancelled = self.dispatch.movers.cancel_of(handle).map(|cancel| cancel.sent);
        if cancelled == Some(true) && done.status == ENOSYS {
            tracing::info!(%key, mover = %self.dispatch.movers.at(mover).id, "the mover cannot cancel: it goes on");
            return;
        }
        tracing::debug!(%key, mover = %self.dispatch.movers.at(mover).id, status = done.status, "done");
        self.report(handle, Line::Done(done.dfid, done.status), effects);
        self.dispatch.movers.said_done(&mut self.cx, handle, done.status == 0);
        if cancelled.is_some() {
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
        // The MDT refused the end of what an operator wanted to be cancelled: it may wait still.
        if unacknowledged && cancelled.is_some() && self.cx.config.ask_lustre {
            let errno = self.mdt.cancel_error(&self.cx, handle, true);
            self.mdt.end(&self.cx, self.cx.table.item(handle, true), errno, effects);
        }
        if cancelled.is_none() {
            let search = CopySearch { handle, tried: &tried, status: done.status };
            self.mdt.look_for_copy(&mut self.cx, search, effects);
        }
        self.forget(handle, effects);
        if kind == Kind::Remove && done.status == 0 {
            self.mdt.copy_removed(&mut self.cx, key);
        }
        self.dispatch.release_file(&mut self.cx, key.fid);
    }

    /// Judges the end of a request that nobody cancelled. Where that is not final, the request has left its mover.
    fn is_final(&mut self, handle: Handle, status: i32, unacknowledged: bool, effects: &mut Effects) -> bool {
        let mover = self.cx.table.at(handle).owner;
        let acknowledgement = if unacknowledged {
            Acknowledgement::Refused
        } else if self.dispatch.movers.at(mover).features.lease {
            Acknowledgement::NotRefused
        } else {
            Acknowledgement::Unknown
        };
        // First: an MDT that restarted knows nothing of a request whose list came twice before that.
        let lost = self.mdt.unacknowledged_end(&self.cx, handle, status, acknowledgement);
        if let Some(lost) = self.remove_elsewhere(handle, status, effects).or(lost) {
            // It is not the mover's error that it could not say that it succeeded.
            if !unacknowledged {
                self.judge_mover(handle, status, Blame::No);
            }
            self.look_into_end(handle, lost, effects);
            return false;
        }
        let blame = if unacknowledged { Blame::No } else { self.judge_archive(handle, status, effects) };
        self.judge_mover(handle, status, blame);
        if status == 0 {
            self.blame_for_missed_copy(handle, mover);
        }
        let completion = Completion { handle, mover: &self.dispatch.movers.at(mover).id, status };
        match self.mdt.ended_by_mover(&mut self.cx, completion, blame, effects) {
            AfterEnd::Final => return true,
            AfterEnd::LookInto(lost) => self.look_into_end(handle, lost, effects),
            AfterEnd::Requeue => self.requeue(handle, effects),
            AfterEnd::Unbind => self.unbind(handle, effects),
        }
        false
    }

    /// A mover has ended a request, and more is to be done about it.
    fn look_into_end(&mut self, handle: Handle, lost: LostRequest, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let fid = request.fid;
        let kind = request.kind;
        let mover = request.owner;
        self.cx.table.set(handle, REDELIVERED, false);
        self.stop(handle);
        self.dispatch.renew_class(&mut self.cx, handle);
        self.unassign(handle, effects);
        self.dispatch.movers.count_done(&mut self.cx, mover, kind);
        self.mdt.look_into(&mut self.cx, handle, lost);
        self.dispatch.release_file(&mut self.cx, fid);
    }
}
