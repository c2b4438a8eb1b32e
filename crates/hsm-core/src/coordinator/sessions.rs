//! Movers that come, claim what they still run, and go.

use coordinatool_hsm_protocol::action::{Action, ActionItem, Kind, RequestKey};
use coordinatool_hsm_protocol::index::NIL;

use super::Coordinator;
use crate::context::SLICE;
use crate::effect::Effects;
use crate::event::ConnId;
use crate::movers::{Hello, MoverChange, Retired};
use crate::table::{CANCELLING, CLAIMED, Handle, LISTED, RECOVERED, Request, State};
use crate::views::feed::RequestChange;

impl Coordinator {
    pub(super) fn connected(&mut self, conn: ConnId, peer: String) {
        let mover = self.movers.connect(&mut self.cx, conn, peer);
        self.dispatch.mover_added(&self.cx, mover);
    }

    /// What the mover says that it still runs stays its own; the rest of what it had goes back to the queue.
    pub(super) fn welcome(&mut self, mut hello: Hello, effects: &mut Effects) {
        let mover = hello.mover;
        assert!(
            !self.dispatch.view().capacities.at(mover).is_available(),
            "a mover is available only once it is known"
        );
        let named = self.movers.at(mover).host != NIL;
        if named {
            self.views.mover_changed(&self.cx, &self.movers.at(mover).id, MoverChange::Connected);
        }
        let before = self.cx.table.sequence();
        let mut refused = Vec::new();
        for item in std::mem::take(&mut hello.running) {
            let key = item.key();
            if !self.claim_one(mover, item, effects) {
                refused.push(key);
            }
        }
        self.movers.welcome(&self.cx, &hello, before, refused, effects);
        if named {
            self.dispatch.place_mover(&mut self.cx, &mut self.movers, mover);
        }
    }

    /// Returns whether the mover may go on with this request.
    fn claim_one(&mut self, mover: u32, item: ActionItem, effects: &mut Effects) -> bool {
        let (key, dfid) = (item.key(), item.dfid);
        let known =
            self.cx.table.find_any(key.cookie, key.fid).or_else(|| self.cx.table.find_any(key.cookie, dfid));
        if let Some(handle) = known {
            let Request { state, owner, kind, .. } = *self.cx.table.at(handle);
            if Kind::of(item.action) != Some(kind) {
                tracing::warn!(%key, mover = %self.movers.at(mover).id, "claimed, but it is another action");
                return false;
            }
            if state == State::Bound && !self.mdt.may_be_claimed(handle) {
                tracing::warn!(%key, mover = %self.movers.at(mover).id, "claimed, but it came back too late");
                return false;
            }
            if state == State::Running {
                if owner != mover {
                    tracing::warn!(%key, mover = %self.movers.at(mover).id, "claimed, but another mover has it");
                    return false;
                }
                // Its `done` will name the same data FID.
                self.cx.table.add_alias(handle, dfid);
                self.movers.relink_active(&mut self.cx, handle, mover);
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
            tracing::info!(%key, mover = %self.movers.at(mover).id, "claimed, but it has ended");
            return false;
        }
        if item.archive_id == 0 && item.action != Action::Remove {
            tracing::warn!(%key, mover = %self.movers.at(mover).id, "claimed without an archive id");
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

    fn start_claimed(&mut self, handle: Handle, mover: u32, effects: &mut Effects) {
        self.start(handle, mover, effects);
        self.cx.table.set(handle, CLAIMED, true);
        // It was handed out, whatever list it came from as well.
        self.cx.table.set(handle, LISTED, false);
        self.views.request_changed(&self.cx, &self.movers, handle, None, RequestChange::Claimed);
    }

    /// Whether another request of the file was handed out since the mover lost its lease, so that it may not go on with this
    /// one. A mover without a lease cannot be stopped.
    fn must_wait_for_file(&self, mover: u32, key: RequestKey, kind: Kind) -> bool {
        let waits = self.movers.at(mover).features.lease && self.cx.table.is_kept_by_file(key.fid, kind);
        if waits {
            tracing::warn!(%key, mover = %self.movers.at(mover).id, "claimed, but another request of its file runs");
        }
        waits
    }

    pub(super) fn disconnected(&mut self, conn: ConnId, effects: &mut Effects) {
        let Some(mover) = self.movers.disconnect(&mut self.cx, conn) else { return };
        self.dispatch.mover_left(&mut self.cx, &mut self.movers, mover);
        self.availability_changed |= self.movers.at(mover).recv.is_some();
        self.review_quarantines();
        if !self.movers.begin_grace(&mut self.cx, mover) {
            return self.grace_ended(mover, effects);
        }
        if self.movers.at(mover).host != NIL {
            self.views.mover_changed(&self.cx, &self.movers.at(mover).id, MoverChange::Away);
        }
        if let Some(hello) = self.movers.successor(&mut self.cx, mover, effects) {
            self.welcome(hello, effects);
        }
    }

    /// A mover has been away for too long: others may have its work.
    pub(super) fn grace_ended(&mut self, mover: u32, effects: &mut Effects) {
        if self.movers.at(mover).is_connected() {
            return;
        }
        if self.movers.retire(mover, self.cx.table.sequence()) {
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
    fn let_go(&mut self, mover: u32, effects: &mut Effects) {
        if self.dispatch.mover_expired(&mut self.cx, &mut self.movers, mover) {
            return self.movers.renew_grace(&mut self.cx, mover);
        }
        let host = self.movers.at(mover).host;
        if host != NIL {
            self.views.mover_changed(&self.cx, &self.movers.at(mover).id, MoverChange::Gone);
        }
        let has_worked = self.movers.at(mover).recv.is_some();
        self.movers.forget(&mut self.cx, mover, self.dispatch.view().hosts.at(host).is_unused(), effects);
        if has_worked {
            self.review_copy_searches(true, effects);
        }
    }

    /// Puts requests of movers that are gone, or that came back without them, into the queue again.
    pub(super) fn retire_slice(&mut self, left: &mut usize, effects: &mut Effects) {
        while *left > 0 {
            match self.movers.next_retired(&self.cx) {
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
        } else if self.movers.may_be_bound(&self.cx, handle) {
            self.unbind(handle, effects);
        } else {
            self.requeue(handle, effects);
        }
    }
}
