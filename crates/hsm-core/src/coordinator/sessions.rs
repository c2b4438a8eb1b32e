//! Handles movers that connect, claim their running requests, and disconnect.

use coordinatool_hsm_protocol::action::{Action, ActionItem, Kind, RequestKey};

use super::Coordinator;
use crate::context::SLICE_SIZE;
use crate::dispatch::movers::{Hello, MoverChange, Retired};
use crate::effect::Effects;
use crate::event::ConnId;
use crate::ids::{Handle, MoverId};
use crate::table::{CANCELLING, CLAIMED, LISTED, RECOVERED, Request, State};
use crate::views::feed::RequestChange;

impl Coordinator {
    /// Completes a mover's `ehlo`. It keeps the requests that it claims to be running, and its other requests
    /// are requeued.
    pub(super) fn welcome(&mut self, mut hello: Hello, effects: &mut Effects) {
        let mover = hello.peer.mover;
        assert!(
            !self.dispatch.view().capacities.at(mover).is_available(),
            "a mover must not be available before its ehlo is processed"
        );
        let named = self.dispatch.movers.at(mover).host.is_some();
        if named {
            self.views.mover_changed(&self.cx, &self.dispatch.movers.at(mover).id, MoverChange::Connected);
        }
        let before = self.cx.table.sequence();
        for item in std::mem::take(&mut hello.running) {
            let key = item.key();
            if !self.claim_one(mover, item, effects) {
                hello.refused.push(key);
            }
        }
        self.dispatch.movers.welcome(&self.cx, hello, before, effects);
        if named {
            self.dispatch.place_mover(&mut self.cx, mover);
            self.mover_has_claimed(mover, effects);
        }
    }

    /// Handles one request that a mover claims to be running. Returns whether the mover may continue it.
    fn claim_one(&mut self, mover: MoverId, item: ActionItem, effects: &mut Effects) -> bool {
        let key = item.key();
        let dfid = item.dfid;
        let known =
            self.cx.table.find_any(key.cookie, key.fid).or_else(|| self.cx.table.find_any(key.cookie, dfid));
        if let Some(handle) = known {
            let Request { state, owner, kind, .. } = *self.cx.table.at(handle);
            if Kind::of(item.action) != Some(kind) {
                tracing::warn!(
                    %key, mover = %self.dispatch.movers.at(mover).id,
                    "rejecting a mover's claim to a request: the known request has a different action"
                );
                return false;
            }
            if self.mdt.taken_cookie(handle).is_some() && self.dispatch.movers.at(mover).features.lease {
                tracing::warn!(
                    %key, mover = %self.dispatch.movers.at(mover).id,
                    "rejecting a mover's claim to a request: the MDT has given its cookie to a restore"
                );
                return false;
            }
            if state == State::Bound && !self.mdt.may_be_claimed(handle) {
                tracing::warn!(
                    %key, mover = %self.dispatch.movers.at(mover).id,
                    "rejecting a mover's claim to a restore: the mover reconnected too late and the restore \
                     is being resubmitted"
                );
                return false;
            }
            if state == State::Running {
                if owner != mover {
                    tracing::warn!(
                        %key, mover = %self.dispatch.movers.at(mover).id,
                        "rejecting a mover's claim to a request: another mover is running it"
                    );
                    return false;
                }
                // The mover's `done` will use this data FID.
                self.cx.table.add_alias(handle, dfid);
                self.dispatch.movers.relink_active(&mut self.cx, handle, mover);
                return true;
            }
            if self.must_wait_for_file(mover, key, kind) {
                return false;
            }
            self.cx.table.add_alias(handle, dfid);
            self.withdraw(handle);
            self.start_claimed(handle, mover, effects);
            return true;
        }
        if self.mdt.has_ended(key) {
            tracing::info!(
                %key, mover = %self.dispatch.movers.at(mover).id,
                "rejecting a mover's claim to a request: the request has already completed"
            );
            return false;
        }
        if item.archive_id == 0 && item.action != Action::Remove {
            tracing::warn!(
                %key, mover = %self.dispatch.movers.at(mover).id,
                "mover claims to run an unknown request without an archive id; not tracking the request"
            );
            return true;
        }

        // A mover that was frozen can claim a REMOVE that another mover completed long ago. A resubmission would then
        // delete a newer copy, so the MDT must confirm the request first.
        let marks = if item.action == Action::Remove && self.cx.config.ask_lustre { LISTED } else { 0 };
        if Kind::of(item.action).is_some_and(|kind| self.must_wait_for_file(mover, key, kind)) {
            self.admit_and_queue(item, marks | RECOVERED, effects);
            return false;
        }
        if let Some(handle) = self.admit(item, marks, effects) {
            self.start_claimed(handle, mover, effects);
        }
        true
    }

    fn start_claimed(&mut self, handle: Handle, mover: MoverId, effects: &mut Effects) {
        self.start(handle, mover, effects);
        self.cx.table.set(handle, CLAIMED, true);
        // A mover runs the request, which proves that it is real even if it also came from a saved list.
        // A REMOVE also needs proof that it is not outdated.
        if self.cx.table.at(handle).kind != Kind::Remove {
            self.cx.table.set(handle, LISTED, false);
        }
        self.views.request_changed(
            &self.cx,
            handle,
            Some(&self.dispatch.movers.at(mover).id),
            RequestChange::Claimed,
        );
    }

    /// Returns whether a mover must abandon a claimed request because another request for the file was
    /// dispatched after its lease expired. A mover without lease support cannot be stopped.
    fn must_wait_for_file(&self, mover: MoverId, key: RequestKey, kind: Kind) -> bool {
        let waits =
            self.dispatch.movers.at(mover).features.lease && self.cx.table.is_blocked_by_file(key.fid, kind);
        if waits {
            tracing::warn!(
                %key, mover = %self.dispatch.movers.at(mover).id,
                "rejecting a mover's claim to a request: another request for the same file is running"
            );
        }
        waits
    }

    pub(super) fn disconnected(&mut self, conn: ConnId, effects: &mut Effects) {
        let Some(mover) = self.dispatch.disconnect(&mut self.cx, conn) else { return };
        self.availability_changed |= self.dispatch.movers.at(mover).recv.is_some();
        self.review_quarantines();
        if !self.dispatch.movers.begin_grace(&self.cx, mover) {
            return self.grace_ended(mover, effects);
        }
        if self.dispatch.movers.at(mover).host.is_some() {
            self.views.mover_changed(&self.cx, &self.dispatch.movers.at(mover).id, MoverChange::Away);
        }
        if let Some(hello) = self.dispatch.movers.successor(&self.cx, mover, effects) {
            self.welcome(hello, effects);
        }
    }

    /// Starts to requeue the requests of a mover whose grace period has expired.
    pub(super) fn grace_ended(&mut self, mover: MoverId, effects: &mut Effects) {
        if self.dispatch.movers.at(mover).is_connected() {
            return;
        }
        if self.dispatch.movers.retire(mover, self.cx.table.sequence()) {
            let mut left = SLICE_SIZE;
            self.retire_slice(&mut left, effects);
            if left == 0 {
                self.cx.slice_later();
            }
        } else {
            self.remove_expired_mover(mover, effects);
        }
    }

    /// Removes a disconnected mover that runs no requests. If requests are queued for this mover alone, it is
    /// kept for another grace period.
    fn remove_expired_mover(&mut self, mover: MoverId, effects: &mut Effects) {
        if self.dispatch.mover_expired(&mut self.cx, mover) {
            return self.dispatch.movers.renew_grace(&self.cx, mover);
        }
        let host = self.dispatch.movers.at(mover).host;
        if host.is_some() {
            self.views.mover_changed(&self.cx, &self.dispatch.movers.at(mover).id, MoverChange::Gone);
            self.listed_movers.forget(&self.dispatch.movers.at(mover).id, effects);
        }
        let has_worked = self.dispatch.movers.at(mover).last_recv.is_some();
        self.dispatch.forget_mover(mover, effects);
        if has_worked {
            self.review_copy_searches(true, effects);
        }
    }

    /// Requeues the requests of movers that are gone or that reconnected without claiming them.
    pub(super) fn retire_slice(&mut self, left: &mut usize, effects: &mut Effects) {
        while *left > 0 {
            match self.dispatch.movers.next_retired(&self.cx) {
                None => return,
                Some(Retired::Mover(mover)) => self.remove_expired_mover(mover, effects),
                Some(Retired::Request(handle)) => {
                    *left -= 1;
                    self.retire(handle, effects);
                }
            }
        }
    }

    fn retire(&mut self, handle: Handle, effects: &mut Effects) {
        if self.cx.table.at(handle).has(CANCELLING) {
            self.end_cancelled(handle, effects);
        } else if self.dispatch.movers.may_be_bound(&self.cx, handle)
            && self.mdt.taken_cookie(handle).is_none()
        {
            self.unbind(handle, effects);
        } else {
            self.requeue(handle, effects);
        }
    }
}
