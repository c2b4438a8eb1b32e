//! `done`: a mover has finished.

use super::Coordinator;
use crate::hsm::action::Kind;
use crate::hsm::effect::{Effects, Reply};
use crate::hsm::errno::ENOSYS;
use crate::hsm::event::{ConnId, Done};
use crate::hsm::mdt::Doubt;
use crate::hsm::outcome::{Blame, Outcome};
use crate::hsm::table::{ENDED_BEFORE, Handle, REDELIVERED, State};

impl Coordinator {
    /// `unheard`: the copytool succeeded, but the MDT did not take its end.
    pub(super) fn done(
        &mut self,
        conn: ConnId,
        mover: u32,
        done: Done,
        unheard: bool,
        effects: &mut Effects,
    ) {
        match self.find_done(mover, &done) {
            Some(handle) if unheard && self.keeps_removed(handle) => {
                self.removed_unheard(handle, mover, done, effects);
            }
            Some(handle) => self.finished(handle, mover, done, unheard, effects),
            None => {
                self.cx.counts.foreign_dones += 1;
                tracing::info!(
                    mover = %self.movers.at(mover).id, fid = %done.dfid, cookie = done.cookie, status = done.status,
                    "done for what this mover does not run: ignored"
                );
            }
        }
        effects.reply(conn, Reply::Done);
    }

    /// What the sender of a `done` runs under the names it gives.
    fn find_done(&self, mover: u32, done: &Done) -> Option<Handle> {
        let own = |handle: &Handle| {
            let request = self.cx.table.at(*handle);
            request.state == State::Running && request.owner == mover
        };
        self.cx
            .table
            .find_any(done.cookie, done.dfid)
            .filter(own)
            .or_else(|| self.cx.table.find_alias(done.cookie, done.dfid).filter(own))
            .or_else(|| self.cx.table.find_truncated(done.cookie, done.dfid, mover))
    }

    /// Whether it matters that the work of a request is done though the MDT does not know: an archive is made again, a
    /// restore is sent again, but nobody can remove a copy twice.
    fn keeps_removed(&self, handle: Handle) -> bool {
        self.cx.config.ask_lustre && self.cx.table.at(handle).kind == Kind::Remove
    }

    /// The copy is gone and the MDT did not take the end: the request stays until the MDT knows. A cancel came too late.
    fn removed_unheard(&mut self, handle: Handle, mover: u32, done: Done, effects: &mut Effects) {
        let key = self.cx.table.at(handle).key();
        tracing::info!(
            %key, status = done.status, mover = %self.movers.at(mover).id,
            "the copy is removed, and the MDT has not taken the end: it is told again"
        );
        self.views.report_done(&self.cx, handle, done.dfid, done.status, effects);
        self.movers.drop_cancel(&mut self.cx, handle);
        self.movers.count_end(&self.cx, mover, true);
        self.judge_mover(mover, handle, 0, Blame::No);
        self.cx.table.set(handle, REDELIVERED, false);
        match self.mdt.tell_removed(&self.cx, handle, done.status, effects) {
            Some(doubt) => self.doubt_ended(handle, mover, doubt, effects),
            // When its turn comes it is found to be done.
            None => self.requeue(handle, effects),
        }
    }

    fn finished(&mut self, handle: Handle, mover: u32, done: Done, unheard: bool, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let (key, kind, fid, again) = (request.key(), request.kind, request.fid, request.has(REDELIVERED));
        let cancelled = self.movers.cancel_of(handle).map(|cancel| cancel.sent);
        if cancelled == Some(true) && done.status == ENOSYS {
            tracing::info!(%key, mover = %self.movers.at(mover).id, "the mover cannot cancel: it goes on");
            return;
        }
        tracing::debug!(%key, mover = %self.movers.at(mover).id, status = done.status, "done");
        self.views.report_done(&self.cx, handle, done.dfid, done.status, effects);
        self.movers.drop_cancel(&mut self.cx, handle);
        self.movers.count_end(&self.cx, mover, done.status == 0);
        // First: an MDT that restarted knows nothing of a request whose list came twice before that.
        let unsure = match cancelled {
            None => self.mdt.unsure_end(
                &self.cx,
                handle,
                done.status,
                unheard,
                self.movers.at(mover).features.lease,
            ),
            Some(_) => None,
        };
        let blame = match (&unsure, cancelled) {
            (None, None) if !unheard => self.judge_archive(mover, handle, done.status, effects),
            _ => Blame::No,
        };
        // It is not the mover's error that it could not say that it succeeded.
        if cancelled.is_none() && !(unheard && unsure.is_some()) {
            self.judge_mover(mover, handle, done.status, blame);
        }
        if let Some(doubt) = unsure {
            return self.doubt_ended(handle, mover, doubt, effects);
        }
        match (done.status, cancelled) {
            (0, _) | (_, Some(_)) => self.mdt.note_settled(self.cx.table.target(handle), effects),
            (errno, None) => {
                self.mdt.note_failure(&mut self.cx, handle, &self.movers.at(mover).id, errno, blame, effects)
            }
        }
        if kind == Kind::Restore
            && cancelled.is_none()
            && let Some(doubt) = self.mdt.ended_unheard(&mut self.cx, handle, done.status)
        {
            return self.doubt_ended(handle, mover, doubt, effects);
        }
        if done.status != 0 && again && cancelled.is_none() {
            self.cx.table.set(handle, REDELIVERED, false);
            // A list may come twice though it is wanted once; restores are sent again after a restart of their MDT.
            self.cx.table.set(handle, ENDED_BEFORE, kind != Kind::Restore);
            self.requeue(handle, effects);
            return;
        }
        if cancelled.is_none() && self.mdt.was_refused_as_bound(&self.cx, handle, done.status) {
            self.unbind(handle, effects);
            return;
        }
        self.stop(handle);
        if cancelled == Some(true) && done.status != 0 {
            self.views.note_fate(handle, Outcome::Cancelled, done.status);
            self.cx.counts.done_cancel += 1;
        } else {
            self.views.note_fate(handle, Outcome::Done, done.status);
            self.movers.count_done(&mut self.cx, mover, kind);
        }
        // The MDT refused the end of what an operator wanted to be cancelled: it may wait still.
        if unheard && cancelled.is_some() && self.cx.config.ask_lustre {
            let (item, errno) =
                (self.cx.table.item(handle, true), self.mdt.cancel_error(&self.cx, handle, true));
            self.mdt.end(&self.cx, item, errno, effects);
        }
        if cancelled.is_none() {
            self.mdt.look_for_copy(&mut self.cx, handle, done.status, effects);
        }
        self.forget(handle, effects);
        if kind == Kind::Remove && done.status == 0 {
            self.mdt.copy_removed(&mut self.cx, key);
        }
        self.dispatch.release_held(&mut self.cx, &mut self.movers, fid);
    }

    /// A mover has ended a request, and more is to be done about it.
    fn doubt_ended(&mut self, handle: Handle, mover: u32, doubt: Doubt, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let (fid, kind) = (request.fid, request.kind);
        self.cx.table.set(handle, REDELIVERED, false);
        self.stop(handle);
        self.dispatch.renew_class(&mut self.cx, &mut self.movers, handle);
        self.unassign(handle, effects);
        self.movers.count_done(&mut self.cx, mover, kind);
        self.mdt.doubt(&mut self.cx, handle, doubt);
        self.dispatch.release_held(&mut self.cx, &mut self.movers, fid);
    }
}
