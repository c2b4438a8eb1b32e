//! Handles replies from the MDTs and carries out the resulting decisions.
//!
//! An *investigation* is a series of queries that finds out whether an MDT still has a request, and resubmits
//! the request if necessary. A restore is *bound* to a mover if the MDT accepts its completion only from that
//! mover. An *unbound* restore can run on any mover.

use coordinatool_hsm_protocol::action::ActionItem;
use coordinatool_hsm_protocol::errno::ECANCELED;
use coordinatool_hsm_protocol::lustre_call::LustreAnswer;

use super::Coordinator;
use crate::context::SLICE_SIZE;
use crate::dispatch::QueuePosition;
use crate::effect::Effects;
use crate::ids::Handle;
use crate::mdt::{CHECK_AHEAD_COUNT, Decision, Investigation, MdtTimer};
use crate::outcome::Outcome;
use crate::table::{MAY_PREDATE_DAEMON, State};
use crate::views::ReportLine;

impl Coordinator {
    /// Handles a reply from an MDT. A pre-dispatch check and another query may both wait for the same reply;
    /// the check gets it first.
    pub(super) fn handle_mdt_reply(&mut self, answer: LustreAnswer, effects: &mut Effects) {
        tracing::debug!(?answer, "received a reply from the MDT");
        let Some(answer) = self.mdt.verify_cookie(&self.cx, answer, effects) else { return };

        if let Some(checked) = self.mdt.check_answered(&mut self.cx, &answer) {
            let class = self.cx.table.at(checked.handle).class;
            self.apply_decision(checked.decision, effects);
            // A mover may have been waiting for this request's check. That mover may now be able to take the
            // next request of the same queue.
            self.dispatch.wake_class(class);
            if checked.has_room_again {
                self.dispatch.wake_everyone();
            }
        }

        let decision = self.mdt.lustre_answered(&mut self.cx, answer, effects);
        self.apply_decision(decision, effects);
    }

    /// Applies a decision of the `mdt` module, which cannot move or complete requests itself.
    pub(super) fn apply_decision(&mut self, decision: Decision, effects: &mut Effects) {
        match decision {
            Decision::NoAction => {}
            Decision::CopyNotFound(file) => self.copy_is_missing(file, effects),
            Decision::Adopt { item, cancelled } => self.adopt(*item, cancelled, effects),

            // The request returns to its queue.
            Decision::PassedCheck(handle) => self.requeue_after_check(handle),
            Decision::RequeueAtFront(handle) => {
                self.detach_waiting(handle);
                self.queue_again(handle, QueuePosition::Front, effects);
                // The request's investigation has ended, so another investigation may now send its query.
                self.mdt.schedule_investigations(&self.cx);
            }
            Decision::RequeueUnbound(handle) => self.requeue_unbound_restore(handle, effects),

            // The MDT may have forgotten the request.
            Decision::UnknownAtCheck(handle) => {
                // The `mdt` part starts an investigation only for a request that is no longer being checked.
                self.requeue_after_check(handle);
                let decision = self.mdt.lost_before_dispatch(&mut self.cx, handle, effects);
                self.apply_decision(decision, effects);
            }
            Decision::Investigate(handle, investigation) => self.investigate_waiting(handle, investigation),

            // The request leaves the table, and the MDT needs no completion.
            Decision::Drop(handle) => self.drop_waiting(handle, effects),
            Decision::DropWithOutcome(handle, outcome, status) => {
                self.views.set_outcome(handle, outcome, status);
                self.drop_waiting(handle, effects);
            }
            Decision::ErrorIsFinal(handle, status) => self.end_with_mover_error(handle, status, effects),

            // The request must not run, and the MDT is waiting for its completion.
            Decision::Cancel(handle) => self.cancelled_at_mdt(handle, effects),
            Decision::Supersede(handle) => self.supersede(handle, effects),
            Decision::Fail(handle, errno) => {
                self.write_report_line(handle, ReportLine::Done(self.cx.table.dfid(handle), errno), effects);
                self.fail_waiting(handle, errno, effects);
            }
        }
    }

    /// Ends a request after its investigation at the MDT. The result is the error that the request's mover
    /// had reported.
    fn end_with_mover_error(&mut self, handle: Handle, status: i32, effects: &mut Effects) {
        let target = self.cx.table.target(handle);
        self.views.set_outcome(handle, Outcome::Done, status);
        self.drop_waiting(handle, effects);

        // A retry that became due during the investigation was not sent, because the retry logic mistook this
        // request for a new attempt. Record that the retry has not started.
        self.mdt.retry_was_not_started(&self.cx, target, effects);
    }

    /// Admits a request that only the MDT had. Also cancels the request if a user has already cancelled it at
    /// the MDT.
    fn adopt(&mut self, item: ActionItem, is_cancelled: bool, effects: &mut Effects) {
        let key = item.key();
        self.admit_and_queue(item, MAY_PREDATE_DAEMON, effects);
        if is_cancelled && let Some(handle) = self.cx.table.find(key) {
            self.cancelled_at_mdt(handle, effects);
        }
    }

    fn requeue_unbound_restore(&mut self, handle: Handle, effects: &mut Effects) {
        self.detach_waiting(handle);
        self.dispatch.recompute_class(&mut self.cx, handle);
        self.cx.counts.requeued += 1;
        self.delete_stored_assignment(handle, effects);
        self.queue_again(handle, QueuePosition::Back, effects);
    }

    fn investigate_waiting(&mut self, handle: Handle, investigation: Investigation) {
        let fid = self.cx.table.at(handle).fid;
        self.take_from_queue(handle);
        self.mdt.investigate(&mut self.cx, handle, investigation);

        // If this request was the next to run for its file, the file's following request takes that place.
        if self.cx.table.give_up_file_turn(handle) {
            self.dispatch.requeue_file_waiters(&mut self.cx, fid);
        }
    }

    fn requeue_after_check(&mut self, handle: Handle) {
        if self.cx.table.at(handle).state == State::Checking {
            self.detach_waiting(handle);
            self.dispatch.enqueue(&mut self.cx, handle, QueuePosition::InOrder(CHECK_AHEAD_COUNT));
        }
    }

    /// Fails a waiting request with `errno`, both in the coordinator and at its MDT.
    pub(super) fn fail_waiting(&mut self, handle: Handle, errno: i32, effects: &mut Effects) {
        let outcome = if errno == ECANCELED { Outcome::Cancelled } else { Outcome::Dropped };
        self.views.set_outcome(handle, outcome, errno);
        self.mdt.fail_waiting(&self.cx, handle, errno, effects);
        self.drop_waiting(handle, effects);
    }

    pub(super) fn mdt_timer_expired(&mut self, timer: MdtTimer, effects: &mut Effects) {
        let now = self.cx.now.mono;
        for _ in 0..SLICE_SIZE {
            let is_alive = |mover| self.dispatch.movers.is_alive(mover, now);
            let awaits_recall = |handle| self.dispatch.view().awaits_recall(handle);
            let Some(decision) =
                self.mdt.timer_expired(&mut self.cx, timer, is_alive, awaits_recall, effects)
            else {
                break;
            };
            self.apply_decision(decision, effects);
        }
    }

    /// Drops a waiting request that the MDT no longer has, or has only under a new cookie.
    fn drop_waiting(&mut self, handle: Handle, effects: &mut Effects) {
        self.take_from_queue(handle);
        self.views.set_unknown_at_mdt(handle);
        self.remove_request(handle, effects);
        self.mdt.schedule_investigations(&self.cx);
    }
}
