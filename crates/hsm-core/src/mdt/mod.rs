//! The coordinator's dealings with the MDTs: pre-dispatch checks, keepalives, lost and failed requests,
//! pending completions and reconciliation.
//!
//! This part has no access to movers or queues. If a reply from an MDT must move or complete a request, it
//! returns a [`Decision`].

mod bound_restores;
mod deleted_files;
mod dispatch_checks;
mod dispatch_rules;
mod failed_request;
mod inspection;
mod investigation_calls;
mod keepalive;
mod long_waits;
mod lost_requests;
mod missing_copies;
mod needed_actions;
mod overdue_restores;
mod pending_completions;
mod queries;
mod recent_changes;
mod reconcile;
mod removed_copies;
mod restart_checks;
mod restarts;
mod resubmissions;
mod retries;
mod reused_cookies;
mod superseded;
mod unacknowledged_completions;
mod undelivered;

use bound_restores::BoundRestores;
use coordinatool_hsm_protocol::action::{ActionItem, Kind, RequestKey};
use coordinatool_hsm_protocol::lustre_call::LustreAnswer;
pub(super) use dispatch_checks::CHECK_AHEAD_COUNT;
use dispatch_checks::Checks;
pub use failed_request::FailedRequest;
pub(super) use inspection::MdtView;
use keepalive::KeepAlive;
use long_waits::LongWaits;
pub(super) use lost_requests::Investigation;
use lost_requests::Investigations;
pub use missing_copies::MissingCopies;
pub(super) use missing_copies::{CopySearch, ReleasedFile};
pub use overdue_restores::OverdueRestores;
use overdue_restores::OverdueSet;
use pending_completions::PendingCompletions;
use queries::MdtReply;
use recent_changes::{RecentChanges, StoppedArchive};
use removed_copies::RemovedCopies;
use restart_checks::RestartChecks;
use retries::Failures;
use reused_cookies::ReusedCookies;
pub(super) use reused_cookies::TakenCookie;
#[cfg(test)]
pub(crate) use superseded::RESUBMITTED_LENGTH;
use superseded::ResubmittedRemoves;
pub(super) use unacknowledged_completions::{Acknowledgement, AfterCompletion, Completion};
use undelivered::Undelivered;

use crate::collections::{Deadlines, Recent};
use crate::context::Context;
use crate::effect::Effects;
use crate::ids::{Handle, MoverId};
use crate::outcome::Outcome;
use crate::table::{MAY_BE_DUPLICATE, State};

/// The state of all exchanges with the MDTs.
#[derive(Debug, Default)]
pub(super) struct Mdt {
    checks: Checks,
    recent_changes: RecentChanges,
    resubmitted: ResubmittedRemoves,
    reused_cookies: ReusedCookies,
    restart_checks: RestartChecks,
    investigations: Investigations,
    bound_restores: BoundRestores,
    removed_copies: RemovedCopies,
    pending_completions: PendingCompletions,
    keepalive: KeepAlive,
    overdue_restores: OverdueSet,
    long_waits: LongWaits,
    failed: Failures,
    reconciling: Option<Box<reconcile::Reconciliation>>,
    waiting_at_mdts: Undelivered,
    /// The keys of recently completed requests. They prevent a mover's late claim from reviving a request.
    tombstones: Recent<RequestKey, ()>,
    timers: Deadlines<MdtTimer>,
}

/// An action that the coordinator must take for a request.
#[derive(Debug)]
#[must_use]
pub(crate) enum Decision {
    /// No action is needed now.
    NoAction,
    /// The request may be dispatched. If it was set aside for its check, it returns near the head of its
    /// queue.
    PassedCheck(Handle),
    /// The check found that the MDT does not know the request. Requeue it as for `PassedCheck`, then call
    /// [`Mdt::lost_before_dispatch`].
    UnknownAtCheck(Handle),
    /// The MDT knows the request after all, so it returns to the head of its queue.
    RequeueAtFront(Handle),
    /// The MDT has released the restore's binding to a mover, so any mover may run it.
    RequeueUnbound(Handle),
    /// Remove the request from its queue and pass it to [`Mdt::investigate`].
    Investigate(Handle, Investigation),
    /// A user has cancelled the request, but the cancel has not arrived. It may be stuck behind
    /// `max_requests`.
    Cancel(Handle),
    /// Admit a request that the MDT lists as started but the coordinator does not know.
    Adopt { item: Box<ActionItem>, cancelled: bool },
    /// Drop the request: the MDT no longer has it, or has it only under a new cookie.
    Drop(Handle),
    /// Drop the request, and record this outcome and status.
    DropWithOutcome(Handle, Outcome, i32),
    /// The error that the request's mover reported is final.
    ErrorIsFinal(Handle, i32),
    /// The request must not run. Fail it with this errno, in the coordinator and at the MDT.
    Fail(Handle, i32),
    /// Cancel the REMOVE, because its file has a newer ARCHIVE.
    Supersede(Handle),
    /// A restore found no copy, and its file is still released. Call [`Mdt::decide_missing_copy`].
    CopyNotFound(ReleasedFile),
}

/// The timers of the calls to the MDTs. Timers with equal deadlines fire in the order of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MdtTimer {
    /// Completions that an MDT could not accept are sent again.
    PendingCompletion,
    /// Pre-dispatch checks that got no usable reply are repeated.
    Checks,
    /// Restores that were bound to a mover are failed or resubmitted.
    Bound,
    /// The next keepalives are sent.
    KeepAlive,
    /// Requests that an MDT may have forgotten are checked.
    Investigation,
    /// Failed requests are resubmitted.
    Retry,
    /// The files of failed requests are checked for their deletion.
    DeletedFiles,
}

impl Mdt {
    pub(crate) fn timers(&self) -> &Deadlines<MdtTimer> {
        &self.timers
    }

    /// Removes a timer that has expired. [`Self::timer_expired`] follows.
    pub(crate) fn disarm(&mut self, timer: MdtTimer) {
        self.timers.clear(&timer);
    }

    pub(crate) fn view(&self) -> MdtView<'_> {
        MdtView(self)
    }

    /// Updates the state for a request that has entered the table.
    pub(crate) fn admitted(&mut self, cx: &mut Context, handle: Handle) {
        if self.tombstones.remove(&cx.table.at(handle).key()) {
            cx.table.set_flags(handle, MAY_BE_DUPLICATE);
        } else {
            self.count_delivery(cx, handle);
        }
        self.continue_copy_search(cx, handle);
        self.arm_keepalive(cx);
    }

    /// Detaches a request that the `mdt` module had set aside.
    pub(crate) fn take_out(&mut self, cx: &mut Context, handle: Handle) {
        match cx.table.at(handle).state {
            State::Investigating => self.investigations.remove(handle),
            State::BoundToLostMover => self.bound_restores.remove(handle),
            _ => {
                self.checks.aside.remove(&handle);
            }
        }
        cx.table.leave(handle);
    }

    /// Updates the state for a request that has started on a mover.
    pub(crate) fn started(&mut self, cx: &Context, handle: Handle, effects: &mut Effects) {
        self.forget_check(handle);
        let request = cx.table.at(handle);
        if request.kind == Kind::Archive {
            self.forget_removed_copy(request.fid, effects);
        }
    }

    /// Updates the state for a request that has stopped running on its mover.
    pub(crate) fn stopped(&mut self, cx: &Context, handle: Handle) {
        let request = cx.table.at(handle);
        if request.kind == Kind::Archive {
            let archive = StoppedArchive {
                cookie: request.cookie,
                archive_id: cx.table.archive_id(handle),
                stopped: cx.now.mono,
            };
            self.recent_changes.archive_stopped(request.fid, archive);
        }
        if request.kind == Kind::Restore && cx.table.has_several_restores(request.fid) {
            self.recent_changes.restore_stopped(request.fid, cx.now.mono);
        }
    }

    /// Updates the state for a request that has left the table.
    pub(crate) fn removed(&mut self, cx: &mut Context, handle: Handle, key: RequestKey) {
        self.forget_check(handle);
        self.reused_cookies.forget(handle);
        self.overdue_restores.forget(handle);
        self.long_waits.forget(handle);
        self.tombstones.add(key, ());
        self.disarm_keepalive(cx);
    }

    /// Returns whether the request is among the recently completed ones.
    pub(crate) fn has_completed(&self, key: RequestKey) -> bool {
        self.tombstones.get(&key).is_some()
    }

    /// Returns whether the last ARCHIVE of the request's file that has left a mover is another request.
    pub(crate) fn has_other_archive_run(&self, key: RequestKey) -> bool {
        self.recent_changes.last_archive(key.fid).is_some_and(|archive| archive.cookie != key.cookie)
    }

    /// Loads a store record. Returns `false` if the record does not belong to the `mdt` module.
    pub(crate) fn recover(&mut self, cx: &Context, name: &str, value: &str) -> bool {
        match name.split_once('/') {
            Some((failed_request::RECORD, _)) => self.recovered_failure(cx, name, value),
            Some((removed_copies::RECORD, fid)) => self.recovered_removed(name, fid, value),
            Some((superseded::RECORD, fid)) => self.resubmitted.recover(fid, value),
            Some((pending_completions::RECORD, key)) => self.recovered_completion(cx, key, value),
            _ => return false,
        }
        true
    }

    /// Handles an expired timer. Call it repeatedly until it returns `None`.
    pub(crate) fn timer_expired(
        &mut self,
        cx: &mut Context,
        timer: MdtTimer,
        is_mover_alive: impl Fn(MoverId) -> bool,
        awaits_recall: impl Fn(Handle) -> bool,
        effects: &mut Effects,
    ) -> Option<Decision> {
        match timer {
            MdtTimer::PendingCompletion => self.resend_completions(cx, effects),
            MdtTimer::Checks => return self.repeat_due_check(cx, effects),
            MdtTimer::Bound => self.advance_bound_restores(cx, effects),
            MdtTimer::KeepAlive => self.keepalive_step(cx, is_mover_alive, awaits_recall, effects),
            MdtTimer::Investigation => self.send_investigation_queries(cx, effects),
            MdtTimer::Retry => self.resubmit_due_failures(cx, effects),
            MdtTimer::DeletedFiles => self.check_for_deleted_files(cx, effects),
        }
        None
    }

    /// Routes a reply from an MDT to the code that sent the query.
    ///
    /// Pre-dispatch checks are not served here. The caller must pass the reply to `check_answered` first.
    pub(crate) fn lustre_answered(
        &mut self,
        cx: &mut Context,
        answer: LustreAnswer,
        effects: &mut Effects,
    ) -> Decision {
        match answer {
            LustreAnswer::KeptAlive { key, number, errno } => {
                self.keepalive_answered(cx, MdtReply { key, number, value: errno }, effects)
            }
            LustreAnswer::State { key, number, state } => {
                let reply = MdtReply { key, number, value: state };
                self.deletion_check_answered(reply, effects);
                self.file_state_answered(cx, reply, effects)
            }
            // The action that the MDT's persistent log has for the file.
            LustreAnswer::Logged { key, number, logged } => {
                self.log_answered(cx, MdtReply { key, number, value: logged })
            }
            // Whether a file is still released. This is asked only after its restore has found no copy.
            LustreAnswer::Released { key, number, released } => {
                self.missing_copy_answered(MdtReply { key, number, value: released }, effects)
            }

            // Unlike the queries above, a resubmission creates a request at the MDT.
            LustreAnswer::Requested { key, number, errno } => {
                self.resubmission_answered(cx, MdtReply { key, number, value: errno }, effects)
            }
        }
    }

    /// Routes the reply to a resubmission, which was for a bound restore, a failed request or a lost request.
    fn resubmission_answered(
        &mut self,
        cx: &mut Context,
        reply: MdtReply<i32>,
        effects: &mut Effects,
    ) -> Decision {
        if let Some(decision) = self.bound_resubmission_answered(cx, reply) {
            return decision;
        }
        if self.retry_answered(cx, reply, effects) {
            return Decision::NoAction;
        }
        self.lost_resubmission_answered(cx, reply, effects)
    }

    /// # Panics
    /// If an invariant is violated.
    pub(crate) fn check(&self, cx: &Context) {
        self.checks.check(&cx.table);
        self.bound_restores.check();
        self.removed_copies.check();
        self.pending_completions.check();
        self.investigations.check();
        for handle in cx.table.handles() {
            let state = cx.table.at(handle).state;
            assert_eq!(state == State::Investigating, self.investigations.by_request.contains_key(&handle));
            assert_eq!(state == State::Checking, self.checks.aside.contains(&handle));
            assert_eq!(
                state == State::BoundToLostMover,
                self.bound_restores.by_request.contains_key(&handle)
            );
        }
    }
}
