//! State transitions of a request: start, stop, requeue and removal.
//!
//! A *class* is a FIFO queue of requests that every scheduling decision treats alike. A mover *claims* a
//! request by listing it in its `ehlo` as one that it is still running. An *investigation* is a series of
//! queries that finds out whether an MDT still has a request, and resubmits the request if necessary.

use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::store_op::StoreOp;

use super::Coordinator;
use crate::dispatch::{DispatchTimer, Overdue, QueuePosition, TimerProgress};
use crate::effect::Effects;
use crate::ids::{Handle, MoverId};
use crate::mdt::Investigation;
use crate::table::{RAN_ON_OTHER_MOVER, STORED, State, UNKNOWN_TO_MDT};
use crate::views::ReportLine;
use crate::views::feed::RequestChange;

impl Coordinator {
    /// Starts a detached request on a mover.
    pub(super) fn start_on_mover(&mut self, handle: Handle, mover: MoverId, effects: &mut Effects) {
        let kind = self.cx.table.at(handle).kind.array_index();
        self.dispatch.start(&mut self.cx, handle, mover);
        self.mdt.started(&self.cx, handle, effects);
        self.views.started(&self.cx, handle);
        self.cx.counts.pending[kind] -= 1;
        self.cx.counts.running[kind] += 1;
        self.store_assignment(handle, effects);

        // A mover with the C coordinatool's client library can claim a request whose cookie the MDT has since
        // given to a restore. Stop the request in that case.
        self.interrupt_if_cookie_is_taken(handle, effects);
    }

    /// Takes a running request from its mover. The request is then detached, and counts in the `pending`
    /// gauge. The caller must requeue the requests that wait for the same file.
    pub(super) fn take_from_mover(&mut self, handle: Handle) {
        let kind = self.cx.table.at(handle).kind;
        self.views.stopped(&self.cx, &self.dispatch.movers, handle);
        self.dispatch.stop(&mut self.cx, handle);
        self.mdt.stopped(&self.cx, handle);
        self.cx.counts.running[kind.array_index()] -= 1;
        self.cx.counts.pending[kind.array_index()] += 1;
    }

    /// Takes a request from its mover and queues it again, or sets it aside if it must first wait for a
    /// mover's claim or for the MDT. The requests that were waiting for its file may return to their queues
    /// too.
    pub(super) fn requeue(&mut self, handle: Handle, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let fid = request.fid;
        // Taking the request from its mover clears this flag and the mover, so read both first.
        let is_unknown_to_mdt = request.has(UNKNOWN_TO_MDT);
        let mover = self.dispatch.movers.at(request.mover).id.clone();

        // The MDT may accept the completion of a restore only from the mover that has begun it. This flag
        // lets the coordinator recognize that case if the next mover reports EINVAL.
        self.cx.table.set_flags(handle, RAN_ON_OTHER_MOVER);
        self.take_from_mover(handle);
        // A running request keeps its class, so the class may be outdated by now.
        self.dispatch.recompute_class(&mut self.cx, handle);
        self.cx.counts.requeued += 1;
        self.delete_stored_assignment(handle, effects);
        self.views.request_changed(&self.cx, handle, Some(&mover), RequestChange::Requeued);

        if self.must_hold_for_claims(handle) {
            // The store may have lost an assignment, so another mover may be running the request.
            self.cx.table.hold_for_claims(handle);
        } else if is_unknown_to_mdt && self.mdt.has_room_for_investigation() {
            // Most likely the request has completed, and its `done` was lost with the mover.
            self.mdt.investigate(&mut self.cx, handle, Investigation::forgotten());
        } else if self.mdt.can_check_superseded(&self.cx, handle) {
            // A newer ARCHIVE supersedes this REMOVE. The pre-dispatch check will cancel the REMOVE, so it
            // needs no mover.
            self.mdt.set_aside_for_check(&mut self.cx, handle, effects);
        } else {
            self.dispatch.enqueue(&mut self.cx, handle, QueuePosition::Back);
        }

        self.write_report_line(handle, ReportLine::Queued, effects);
        self.dispatch.requeue_file_waiters(&mut self.cx, fid);
    }

    /// Removes a completed, detached request from all state and from the store, and releases the requests
    /// that wait for the same file.
    pub(super) fn remove_request(&mut self, handle: Handle, effects: &mut Effects) {
        self.cx.table.give_up_file_turn(handle);
        self.views.completed(&self.cx, &self.dispatch, self.mdt.view(), handle);

        let request = self.cx.table.at(handle);
        let key = request.key();
        let kind = request.kind;
        let class = request.class;
        if request.has(STORED) {
            effects.store.push(StoreOp::Remove { key });
        }

        self.dispatch.forget_recall(&self.cx, handle);
        self.cx.table.remove(handle);
        self.dispatch.removed(&mut self.cx, handle, class);
        self.mdt.removed(&mut self.cx, handle, key);
        self.cx.counts.pending[kind.array_index()] -= 1;
        self.cx.counts.ended += 1;

        if kind == Kind::Remove {
            self.mdt.remove_completed(&self.cx, key, effects);
        }
        self.dispatch.requeue_file_waiters(&mut self.cx, key.fid);
    }

    /// Fails a running restore at its MDT and resubmits it.
    pub(super) fn fail_and_resubmit_bound(&mut self, handle: Handle, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let key = request.key();
        let fid = request.fid;
        tracing::warn!(
            %key,
            mover = %self.dispatch.movers.at(request.mover).id,
            "restore is bound to a mover that is gone, and no other mover can finish it; reporting it to the \
             MDT as failed, and submitting a new restore"
        );
        let mover = self.dispatch.movers.at(request.mover).id.to_string();
        self.take_from_mover(handle);
        self.mdt.fail_and_resubmit_bound(&mut self.cx, handle, mover, effects);
        self.dispatch.requeue_file_waiters(&mut self.cx, fid);
    }

    pub(super) fn write_report_line(&mut self, handle: Handle, line: ReportLine, effects: &mut Effects) {
        self.views.report(&self.cx, &self.dispatch, handle, line, effects);
    }

    /// Sets a detached request aside until the other requests for its file have completed.
    pub(super) fn wait_for_file(&mut self, handle: Handle) {
        self.cx.table.wait_for_file(handle);
        self.cx.counts.held += 1;
        // The other requests may change the file, so the result of this request's pre-dispatch check becomes
        // stale.
        self.mdt.forget_check(handle);
    }

    /// Detaches a waiting request from its queue, or from the set in which it waits.
    pub(super) fn detach_waiting(&mut self, handle: Handle) {
        match self.cx.table.at(handle).state {
            State::Queued | State::Oversized | State::Limited => self.dispatch.take_out(&mut self.cx, handle),
            State::Checking | State::Investigating | State::BoundToLostMover => {
                self.mdt.take_out(&mut self.cx, handle)
            }
            _ => self.cx.table.leave(handle),
        }
    }

    /// Detaches a waiting request and updates its class's position, in case it was the first of the class.
    pub(super) fn take_from_queue(&mut self, handle: Handle) {
        self.detach_waiting(handle);
        self.dispatch.resort_class(&self.cx, self.cx.table.at(handle).class);
    }

    pub(super) fn dispatch_timer_expired(&mut self, timer: DispatchTimer, effects: &mut Effects) {
        let mut step = TimerProgress::default();
        while let Some(due) = self.dispatch.timer_expired(&mut self.cx, timer, &mut step) {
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
        self.write_report_line(handle, ReportLine::Queued, effects);
        if self.must_hold_for_claims(handle) {
            return self.cx.table.hold_for_claims(handle);
        }
        if !self.set_aside_for_file(handle, effects) {
            self.dispatch.enqueue(&mut self.cx, handle, at);
        }
    }
}
