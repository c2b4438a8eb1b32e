//! Movers that come, claim what they still run, and go.

use coordinatool_hsm_protocol::action::{Action, ActionItem, Kind, RequestKey};

use super::Coordinator;
use crate::context::SLICE;
use crate::dispatch::movers::{Hello, MoverChange, Retired};
use crate::effect::Effects;
use crate::event::ConnId;
use crate::ids::{Handle, MoverId};
use crate::table::{CANCELLING, CLAIMED, LISTED, RECOVERED, Request, State};
use crate::views::feed::RequestChange;

impl Coordinator {
    /// What the mover says that it still runs stays its own; the rest of what it had goes back to the queue.
    pub(super) fn welcome(&mut self, mut hello: Hello, effects: &mut Effects) {
        let mover = hello.peer.mover;
        assert!(
            !self.dispatch.view().capacities.at(mover).is_available(),
            "a mover is available only once it is known"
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
        }
    }

    /// Returns whether the mover may go on with this request.
    fn claim_one(&mut self, mover: MoverId, item: ActionItem, effects: &mut Effects) -> bool {
        let key = item.key();
        let dfid = item.dfid;
        let known =
            self.cx.table.find_any(key.cookie, key.fid).or_else(|| self.cx.table.find_any(key.cookie, dfid));
        if let Some(handle) = known {
            let Request { state, owner, kind, .. } = *self.cx.table.at(handle);
            if Kind::of(item.action) != Some(kind) {
                tracing::warn!(%key, mover = %self.dispatch.movers.at(mover).id, "claimed, but it is another action");
                return false;
            }
            if state == State::Bound && !self.mdt.may_be_claimed(handle) {
                tracing::warn!(%key, mover = %self.dispatch.movers.at(mover).id, "claimed, but it came back too late");
                return false;
            }
            if state == State::Running {
                if owner != mover {
                    tracing::warn!(%key, mover = %self.dispatch.movers.at(mover).id, "claimed, but another mover has it");
                    return false;
                }
                // Its `done` will name the same data FID.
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
            tracing::info!(%key, mover = %self.dispatch.movers.at(mover).id, "claimed, but it has ended");
            return false;
        }
        if item.archive_id == 0 && item.action != Action::Remove {
            tracing::warn!(%key, mover = %self.dispatch.movers.at(mover).id, "claimed without an archive id");
            return true;
        }
        if Kind::of(item.action).is_some_and(|kind| self.must_wait_for_file(mover, key, kind)) {
            self.admit_and_queue(item, RECOVERED, effects);
            return false;
        }
        if let Some(handle) = self.admit(item, 0, effects) {
            self.start_claimed(handle, mover, effects);
        }
        true
    }

    fn start_claimed(&mut self, handle: Handle, mover: MoverId, effects: &mut Effects) {
        self.start(handle, mover, effects);
        self.cx.table.set(handle, CLAIMED, true);
        // It was handed out, whatever list it came from as well.
        self.cx.table.set(handle, LISTED, false);
        self.views.request_changed(
            &self.cx,
            handle,
            Some(&self.dispatch.movers.at(mover).id),
            RequestChange::Claimed,
        );
    }

    /// Whether another request of the file was handed out since the mover lost its lease, so that it may not go on with this
    /// one. A mover without a lease cannot be stopped.
    fn must_wait_for_file(&self, mover: MoverId, key: RequestKey, kind: Kind) -> bool {
        let waits =
            self.dispatch.movers.at(mover).features.lease && self.cx.table.is_kept_by_file(key.fid, kind);
        if waits {
            tracing::warn!(%key, mover = %self.dispatch.movers.at(mover).id, "claimed, but another request of its file runs");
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

    /// A mover has been away for too long: others may have its work.
    pub(super) fn grace_ended(&mut self, mover: MoverId, effects: &mut Effects) {
        if self.dispatch.movers.at(mover).is_connected() {
            return;
        }
        if self.dispatch.movers.retire(mover, self.cx.table.sequence()) {
            let mut left = SLICE;
            self.retire_slice(&mut left, effects);
            if left == 0 {
                self.cx.slice_later();
            }
        } else {
            self.let_go(mover, effects);
        }
    }

    /// Forgets a mover that is away and has nothing left, or keeps it as the one whose requests wait for it.
    fn let_go(&mut self, mover: MoverId, effects: &mut Effects) {
        if self.dispatch.mover_expired(&mut self.cx, mover) {
            return self.dispatch.movers.renew_grace(&self.cx, mover);
        }
        let host = self.dispatch.movers.at(mover).host;
        if host.is_some() {
            self.views.mover_changed(&self.cx, &self.dispatch.movers.at(mover).id, MoverChange::Gone);
        }
        let has_worked = self.dispatch.movers.at(mover).recv.is_some();
        self.dispatch.forget_mover(mover, effects);
        if has_worked {
            self.review_copy_searches(true, effects);
        }
    }

    /// Puts requests of movers that are gone, or that came back without them, into the queue again.
    pub(super) fn retire_slice(&mut self, left: &mut usize, effects: &mut Effects) {
        while *left > 0 {
            match self.dispatch.movers.next_retired(&self.cx) {
                None => return,
                Some(Retired::Mover(mover)) => self.let_go(mover, effects),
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
        } else if self.dispatch.movers.may_be_bound(&self.cx, handle) {
            self.unbind(handle, effects);
        } else {
            self.requeue(handle, effects);
        }
    }
}
