//! State transitions of a request: start, stop, requeue and removal.

use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::store_op::StoreOp;

use super::Coordinator;
use crate::dispatch::{DispatchTimer, DueStep, Overdue, QueuePosition};
use crate::effect::Effects;
use crate::ids::{Handle, MoverId};
use crate::table::{LOST_AT_MDT, MOVED, STORED, State};
use crate::views::ReportLine;
use crate::views::feed::RequestChange;

impl Coordinator {
    /// Starts a detached request on a mover.
    pub(super) fn start(&mut self, handle: Handle, mover: MoverId, effects: &mut Effects) {
        let kind = self.cx.table.at(handle).kind.at();
        self.dispatch.start(&mut self.cx, handle, mover);
        self.mdt.started(&self.cx, handle, effects);
        self.views.started(&self.cx, handle);
        self.cx.counts.pending[kind] -= 1;
        self.cx.counts.running[kind] += 1;
        self.assign(handle, effects);

        // A mover with the C library can claim such a request.
        self.interrupt_if_cookie_is_taken(handle, effects);
    }

    /// Takes a running request from its mover, leaving it detached and counted as pending. The caller must
    /// release the requests that wait for the same file.
    pub(super) fn stop(&mut self, handle: Handle) {
        let kind = self.cx.table.at(handle).kind;
        self.views.stopped(&self.cx, &self.dispatch.movers, handle);
        self.dispatch.stop(&mut self.cx, handle);
        self.mdt.stopped(&self.cx, handle);
        self.cx.counts.running[kind.at()] -= 1;
        self.cx.counts.pending[kind.at()] += 1;
    }

    /// Moves a running request back to the end of its queue.
    ///
    /// The request is set aside instead if it was recovered and movers may still claim it, if the MDT has
    /// reported it as unknown, or if it is a REMOVE that a newer ARCHIVE supersedes. Requests that were
    /// waiting for its file may return to their queues too.
    pub(super) fn requeue(&mut self, handle: Handle, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let fid = request.fid;
        let lost_at_mdt = request.has(LOST_AT_MDT);
        let mover = self.dispatch.movers.at(request.owner).id.clone();

        self.cx.table.set(handle, MOVED, true);
        self.stop(handle);
        // A running request keeps its class, so the class may be outdated by now.
        self.dispatch.renew_class(&mut self.cx, handle);
        self.cx.counts.requeued += 1;
        self.unassign(handle, effects);
        self.views.request_changed(&self.cx, handle, Some(&mover), RequestChange::Requeued);

        if self.must_hold_for_claims(handle) {
            self.cx.table.hold_for_claims(handle);
        } else {
            let is_set_aside = (lost_at_mdt && self.mdt.investigate_requeued(&mut self.cx, handle))
                || self.mdt.check_if_superseded(&mut self.cx, handle, effects);
            if !is_set_aside {
                self.dispatch.enqueue(&mut self.cx, handle, QueuePosition::Back);
            }
        }

        self.report(handle, ReportLine::Assign, effects);
        self.dispatch.release_file(&mut self.cx, fid);
    }

    /// Removes a completed, detached request from all state and from the store, and releases the requests
    /// that wait for the same file.
    pub(super) fn remove_request(&mut self, handle: Handle, effects: &mut Effects) {
        self.cx.table.clear_released(handle);
        self.views.completed(&self.cx, &self.dispatch, self.mdt.view(), handle);

        let request = self.cx.table.at(handle);
        let key = request.key();
        let kind = request.kind;
        let class = request.class;
        if request.has(STORED) {
            effects.store.push(StoreOp::Remove { key });
        }

        self.cx.table.remove(handle);
        self.dispatch.removed(&mut self.cx, handle, class);
        self.mdt.removed(&mut self.cx, handle, key);
        self.cx.counts.pending[kind.at()] -= 1;
        self.cx.counts.ended += 1;

        if kind == Kind::Remove {
            self.mdt.remove_completed(&self.cx, key, effects);
        }
        self.dispatch.release_file(&mut self.cx, key.fid);
    }

    /// Fails a running restore at its MDT and resubmits it.
    pub(super) fn unbind(&mut self, handle: Handle, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let key = request.key();
        let fid = request.fid;
        tracing::warn!(
            %key,
            mover = %self.dispatch.movers.at(request.owner).id,
            "restore is bound to a mover that is gone; failing it at the MDT and resubmitting it"
        );
        let mover = self.dispatch.movers.at(request.owner).id.to_string();
        self.stop(handle);
        self.mdt.unbind(&mut self.cx, handle, mover, effects);
        self.dispatch.release_file(&mut self.cx, fid);
    }

    pub(super) fn report(&mut self, handle: Handle, line: ReportLine, effects: &mut Effects) {
        self.views.report(&self.cx, &self.dispatch, handle, line, effects);
    }

    /// Sets a detached request aside until the other requests for its file have completed.
    pub(super) fn wait_for_file(&mut self, handle: Handle) {
        self.cx.table.wait_for_file(handle);
        self.cx.counts.held += 1;
        // The other requests may change the file, so earlier check results become stale.
        self.mdt.forget_check(handle);
    }

    /// Detaches a waiting request from its queue, or from the set in which it waits.
    pub(super) fn unqueue(&mut self, handle: Handle) {
        match self.cx.table.at(handle).state {
            State::Queued | State::Oversized | State::Limited => self.dispatch.take_out(&mut self.cx, handle),
            State::Checking | State::Lost | State::Bound => self.mdt.take_out(&mut self.cx, handle),
            _ => self.cx.table.leave(handle),
        }
    }

    /// Detaches a waiting request and updates its class's position, in case it was the first of the class.
    pub(super) fn withdraw(&mut self, handle: Handle) {
        self.unqueue(handle);
        self.dispatch.refresh_class(&self.cx, self.cx.table.at(handle).class);
    }

    pub(super) fn dispatch_due(&mut self, timer: DispatchTimer, effects: &mut Effects) {
        let mut step = DueStep::default();
        while let Some(due) = self.dispatch.due(&mut self.cx, timer, &mut step) {
            match due {
                Overdue::Unlocated(handle, rank) => self.reclassify(handle, rank, effects),
                Overdue::NoEligibleMover(handle, errno) => {
                    self.mdt.add_to_failed(&mut self.cx, handle, errno, effects);
                    self.fail_waiting(handle, errno, effects);
                }
            }
        }
    }

    /// Puts an already admitted, detached request into its queue, or sets it aside if it cannot be dispatched
    /// yet.
    pub(super) fn queue_again(&mut self, handle: Handle, at: QueuePosition, effects: &mut Effects) {
        self.report(handle, ReportLine::Assign, effects);
        if self.must_hold_for_claims(handle) {
            return self.cx.table.hold_for_claims(handle);
        }
        if !self.set_aside_for_file(handle, effects) {
            self.dispatch.enqueue(&mut self.cx, handle, at);
        }
    }
}
