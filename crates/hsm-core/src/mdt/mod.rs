//! The MDTs' side of requests: checks before dispatch, keepalives, lost and failed requests, pending ends and reconciliation.
//!
//! This part has no access to movers or queues. Where an answer of an MDT moves or ends a request, it returns a [`Decision`].

mod bound_restores;
mod dispatch_checks;
mod dispatch_rules;
mod failed_request;
mod inspection;
mod keepalive;
mod lost_requests;
mod missing_copies;
mod pending_ends;
mod questions;
mod reconcile;
mod removed_copies;
mod restart_checks;
mod restarts;
mod retries;
mod unacknowledged_ends;
mod undelivered;

use bound_restores::BoundRestores;
use coordinatool_hsm_protocol::action::{ActionItem, Kind, RequestKey};
use coordinatool_hsm_protocol::lustre_call::LustreAnswer;
pub(super) use dispatch_checks::AHEAD;
use dispatch_checks::{Checks, LateArchives};
pub use failed_request::FailedRequest;
pub(super) use inspection::MdtView;
use keepalive::KeepAlive;
pub(super) use lost_requests::LostRequest;
use lost_requests::LostRequests;
pub use missing_copies::MissingCopies;
pub(super) use missing_copies::{CopySearch, ReleasedFile};
use pending_ends::PendingEnds;
use questions::Answer;
use removed_copies::RemovedCopies;
use restart_checks::RestartChecks;
use retries::Failures;
pub(super) use unacknowledged_ends::{Acknowledgement, AfterEnd, Completion};
use undelivered::Undelivered;

use crate::collections::{Deadlines, Recent};
use crate::context::Context;
use crate::effect::Effects;
use crate::ids::{Handle, MoverId};
use crate::outcome::Outcome;
use crate::table::{ENDED_BEFORE, State};

/// What is known of the MDTs' side of requests.
#[derive(Debug, Default)]
pub(super) struct Mdt {
    checks: Checks,
    late_archives: LateArchives,
    restart_checks: RestartChecks,
    lost: LostRequests,
    bound: BoundRestores,
    removed: RemovedCopies,
    pending_ends: PendingEnds,
    keepalive: KeepAlive,
    failed: Failures,
    reconciling: Option<Box<reconcile::Run>>,
    waiting_at_mdts: Undelivered,
    /// Keys of the requests that ended last: a mover that still claims one must not bring it back to life.
    tombstones: Recent<RequestKey, ()>,
    timers: Deadlines<MdtTimer>,
}

/// What is to be done with a request.
#[derive(Debug)]
#[must_use]
pub enum Decision {
    /// Nothing.
    Wait,
    /// It may be sent: if it was set aside for the check, it goes back near the head of its queue.
    Send(Handle),
    /// The check found that the MDT does not know it. As for `Send`; [`Mdt::lost_before_dispatch`] decides the rest.
    Lost(Handle),
    /// The MDT knows it after all: it goes to the head of its queue.
    Requeue(Handle),
    /// The MDT has let go of a binding: any mover may have it.
    RunAgain(Handle),
    /// It leaves its queue, and is given to [`Mdt::look_into`].
    LookInto(Handle, LostRequest),
    /// A user has cancelled it, and the cancel has not come yet: it may be stuck behind `max_requests`.
    Cancel(Handle),
    /// The MDT runs it, and it is not known here.
    Adopt { item: Box<ActionItem>, cancelled: bool },
    /// It is not the MDT's any more, or not under this name.
    Drop(Handle),
    /// The same, and this came of it.
    Ended(Handle, Outcome, i32),
    /// The error that its mover told stands.
    Failed(Handle, i32),
    /// It must not be done: it ends with this errno, here and at the MDT.
    End(Handle, i32),
    /// A restore found no copy, and its file is still released : [`Mdt::decide_missing_copy`] follows.
    NoCopy(ReleasedFile),
}

/// The timers of the calls to the MDTs. Timers with equal deadlines fire in the order of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MdtTimer {
    /// Ends that an MDT could not accept are sent again.
    PendingEnd,
    /// Checks before dispatch that had no usable answer are repeated.
    Checks,
    /// Restores that were bound to a mover are ended or submitted again.
    Bound,
    /// The next requests are kept alive.
    KeepAlive,
    /// Requests that an MDT may have forgotten are checked.
    LostRequest,
    /// Failed requests are submitted again.
    Retry,
}

impl Mdt {
    pub fn timers(&self) -> &Deadlines<MdtTimer> {
        &self.timers
    }

    /// Removes a timer that has expired. [`Self::due`] follows.
    pub fn disarm(&mut self, timer: MdtTimer) {
        self.timers.clear(&timer);
    }

    pub fn view(&self) -> MdtView<'_> {
        MdtView(self)
    }

    /// A request has entered the table.
    pub fn admitted(&mut self, cx: &mut Context, handle: Handle) {
        if self.tombstones.remove(&cx.table.at(handle).key()) {
            cx.table.set(handle, ENDED_BEFORE, true);
        } else {
            self.count_delivery(cx, handle);
        }
        self.continue_copy_search(cx, handle);
        self.arm_keepalive(cx);
    }

    /// A request that was set aside here is loose.
    pub fn take_out(&mut self, cx: &mut Context, handle: Handle) {
        match cx.table.at(handle).state {
            State::Lost => self.lost.remove(handle),
            State::Bound => self.bound.remove(handle),
            _ => {
                self.checks.aside.remove(&handle);
            }
        }
        cx.table.leave(handle);
    }

    /// A mover has it from now on.
    pub fn started(&mut self, cx: &Context, handle: Handle, effects: &mut Effects) {
        self.forget_check(handle);
        let request = cx.table.at(handle);
        if request.kind == Kind::Archive {
            self.forget_removed(request.fid, effects);
        }
    }

    /// It has left its mover.
    pub fn stopped(&mut self, cx: &Context, handle: Handle) {
        let request = cx.table.at(handle);
        if request.kind == Kind::Archive {
            self.late_archives.add(request.fid, cx.now.mono);
        }
    }

    /// It has left the table.
    pub fn removed(&mut self, cx: &mut Context, handle: Handle, key: RequestKey) {
        self.forget_check(handle);
        self.tombstones.add(key, ());
        self.disarm_keepalive(cx);
    }

    /// Whether it is among those that ended last.
    pub fn has_ended(&self, key: RequestKey) -> bool {
        self.tombstones.get(&key).is_some()
    }

    /// Takes up a record of an earlier run. Returns whether it was one of this part.
    pub fn recover(&mut self, cx: &Context, name: &str, value: &str) -> bool {
        match name.split_once('/') {
            Some((failed_request::RECORD, _)) => self.recovered_failure(cx, name, value),
            Some((removed_copies::RECORD, fid)) => self.recovered_removed(name, fid, value),
            Some((pending_ends::RECORD, key)) => self.recovered_end(cx, key, value),
            _ => return false,
        }
        true
    }

    /// Does what is due; to be called again while it returns something.
    pub fn due(
        &mut self,
        cx: &mut Context,
        timer: MdtTimer,
        mover_lives: impl Fn(MoverId) -> bool,
        effects: &mut Effects,
    ) -> Option<Decision> {
        match timer {
            MdtTimer::PendingEnd => self.ends_due(cx, effects),
            MdtTimer::Checks => return self.check_due(cx, effects),
            MdtTimer::Bound => self.bound_due(cx, effects),
            MdtTimer::KeepAlive => self.keepalive_step(cx, mover_lives, effects),
            MdtTimer::LostRequest => self.lost_due(cx, effects),
            MdtTimer::Retry => self.retry_due(cx, effects),
        }
        None
    }

    /// An answer goes to whoever has asked that question.
    pub fn lustre_answered(
        &mut self,
        cx: &mut Context,
        answer: LustreAnswer,
        effects: &mut Effects,
    ) -> Decision {
        match answer {
            LustreAnswer::KeptAlive { key, number, errno } => {
                self.kept_alive(cx, Answer { key, number, value: errno }, effects)
            }
            LustreAnswer::State { key, number, state } => {
                self.state_answered(cx, Answer { key, number, value: state }, effects)
            }
            LustreAnswer::Logged { key, number, logged } => {
                self.log_answered(cx, Answer { key, number, value: logged })
            }
            LustreAnswer::Released { key, number, released } => {
                self.copy_looked_for(Answer { key, number, value: released }, effects)
            }
            LustreAnswer::Requested { key, number, errno } => {
                let answer = Answer { key, number, value: errno };
                match self.bound_requested(cx, answer) {
                    Some(decision) => decision,
                    None if self.retry_answered(cx, answer, effects) => Decision::Wait,
                    None => self.request_answered(cx, answer, effects),
                }
            }
        }
    }

    /// # Panics
    /// When an invariant is broken.
    pub fn check(&self, cx: &Context) {
        self.checks.check(&cx.table);
        self.bound.check();
        self.removed.check();
        self.pending_ends.check();
        self.lost.check();
        for handle in cx.table.handles() {
            let state = cx.table.at(handle).state;
            assert_eq!(state == State::Lost, self.lost.of.contains_key(&handle));
            assert_eq!(state == State::Checking, self.checks.aside.contains(&handle));
            assert_eq!(state == State::Bound, self.bound.of.contains_key(&handle));
        }
    }
}
