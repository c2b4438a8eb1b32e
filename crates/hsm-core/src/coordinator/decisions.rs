//! Handles replies from the MDTs and carries out the resulting decisions.

use coordinatool_hsm_protocol::errno::ECANCELED;
use coordinatool_hsm_protocol::lustre_call::LustreAnswer;

use super::Coordinator;
use crate::context::SLICE_SIZE;
use crate::dispatch::At;
use crate::effect::Effects;
use crate::ids::Handle;
use crate::mdt::{CHECK_AHEAD_COUNT, Decision, MdtTimer};
use crate::outcome::Outcome;
use crate::table::{RECOVERED, State};
use crate::views::Line;

impl Coordinator {
    /// Handles a reply from an MDT. A pre-dispatch check and another query may both wait for the same reply;
    /// the check gets it first.
    pub(super) fn answered(&mut self, answer: LustreAnswer, effects: &mut Effects) {
        tracing::debug!(?answer, "received a reply from the MDT");
        let Some(answer) = self.mdt.verify_cookie(&self.cx, answer, effects) else { return };
        if let Some(checked) = self.mdt.check_answered(&mut self.cx, &answer) {
            let class = self.cx.table.at(checked.handle).class;
            self.carry_out(checked.decision, effects);
            // A mover that was waiting for this request may now be able to take the next one in the class.
            self.dispatch.wake_class(class);
            if checked.has_room_again {
                self.dispatch.wake_everyone();
            }
        }
        let decision = self.mdt.lustre_answered(&mut self.cx, answer, effects);
        self.carry_out(decision, effects);
    }

    pub(super) fn carry_out(&mut self, decision: Decision, effects: &mut Effects) {
        match decision {
            Decision::Wait => {}
            Decision::Send(handle) => self.back_from_check(handle),
            Decision::Lost(handle) => {
                self.back_from_check(handle);
                let decision = self.mdt.lost_before_dispatch(&mut self.cx, handle, effects);
                self.carry_out(decision, effects);
            }
            Decision::Requeue(handle) => {
                self.unqueue(handle);
                self.queue_again(handle, At::Front, effects);
                self.mdt.arm_lost(&self.cx);
            }
            Decision::RunAgain(handle) => {
                self.unqueue(handle);
                self.dispatch.renew_class(&mut self.cx, handle);
                self.cx.counts.requeued += 1;
                self.unassign(handle, effects);
                self.queue_again(handle, At::Back, effects);
            }
            Decision::Investigate(handle, lost) => {
                let fid = self.cx.table.at(handle).fid;
                self.withdraw(handle);
                self.mdt.investigate(&mut self.cx, handle, lost);
                if self.cx.table.clear_released(handle) {
                    self.dispatch.release_file(&mut self.cx, fid);
                }
            }
            Decision::Cancel(handle) => self.cancelled_at_mdt(handle, effects),
            Decision::Adopt { item, cancelled } => {
                let key = item.key();
                self.admit_and_queue(*item, RECOVERED, effects);
                if let Some(handle) = self.cx.table.find(key).filter(|_| cancelled) {
                    self.cancelled_at_mdt(handle, effects);
                }
            }
            Decision::Drop(handle) => self.drop_waiting(handle, effects),
            Decision::Ended(handle, outcome, status) => {
                self.views.set_outcome(handle, outcome, status);
                self.drop_waiting(handle, effects);
            }
            Decision::Failed(handle, status) => {
                let target = self.cx.table.target(handle);
                self.views.set_outcome(handle, Outcome::Done, status);
                self.drop_waiting(handle, effects);
                self.mdt.retry_was_not_started(&self.cx, target, effects);
            }
            Decision::Supersede(handle) => self.supersede(handle, effects),
            Decision::NoCopy(file) => self.copy_is_missing(file, effects),
            Decision::End(handle, errno) => {
                self.report(handle, Line::Done(self.cx.table.dfid(handle), errno), effects);
                self.fail_waiting(handle, errno, effects);
            }
        }
    }

    fn back_from_check(&mut self, handle: Handle) {
        if self.cx.table.at(handle).state == State::Checking {
            self.unqueue(handle);
            self.dispatch.enqueue(&mut self.cx, handle, At::InOrder(CHECK_AHEAD_COUNT));
        }
    }

    /// Fails a waiting request with `errno`, both in the coordinator and at its MDT.
    pub(super) fn fail_waiting(&mut self, handle: Handle, errno: i32, effects: &mut Effects) {
        let outcome = if errno == ECANCELED { Outcome::Cancelled } else { Outcome::Dropped };
        self.views.set_outcome(handle, outcome, errno);
        self.mdt.fail_waiting(&self.cx, handle, errno, effects);
        self.drop_waiting(handle, effects);
    }

    pub(super) fn mdt_due(&mut self, timer: MdtTimer, effects: &mut Effects) {
        let now = self.cx.now.mono;
        for _ in 0..SLICE_SIZE {
            let lives = |mover| self.dispatch.movers.lives(mover, now);
            let Some(decision) = self.mdt.due(&mut self.cx, timer, lives, effects) else { break };
            self.carry_out(decision, effects);
        }
    }

    /// Drops a waiting request that the MDT no longer has, or has only under a new cookie.
    fn drop_waiting(&mut self, handle: Handle, effects: &mut Effects) {
        self.withdraw(handle);
        self.views.set_unknown_at_mdt(handle);
        self.forget(handle, effects);
        self.mdt.arm_lost(&self.cx);
    }
}
