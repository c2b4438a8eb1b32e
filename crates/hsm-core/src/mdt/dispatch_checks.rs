//! Pre-dispatch checks: queries the MDT about a request shortly before it is dispatched.
//!
//! If a mover could take a request that needs a check ([`super::dispatch_rules`]), the queries are sent and
//! the request is set aside, so that the requests behind it can proceed. Some of those are checked in advance
//! too. When the replies arrive, the request returns near the head of its queue. Replies are valid only for
//! [`CHECK_LIFETIME`]. An unresponsive MDT delays only its own requests.
//!
//! An *investigation* is a series of queries that finds out whether an MDT still has a request, and resubmits
//! the request if necessary.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Action, Kind};
use coordinatool_hsm_protocol::errno::{EALREADY, ECANCELED};
use coordinatool_hsm_protocol::lustre_call::{FileState, LustreAnswer, LustreCall};

use super::MdtTimer;
use super::dispatch_rules::{CheckResult, RequestFacts, RequiredQueries};
use super::lost_requests::{Investigation, InvestigationStage};
use super::queries::{ANY_QUERY, OpenQueries, backoff};
use super::superseded::has_newer_remove;
use super::{Decision, Mdt};
use crate::collections::Deadlines;
use crate::context::Context;
use crate::effect::Effects;
use crate::errno::SUCCESS;
use crate::ids::Handle;
use crate::table::{MAY_BE_DUPLICATE, MAY_PREDATE_DAEMON, State, Table, UNCONFIRMED_BY_MDT};

/// How long the result of a check is valid, measured from when its queries were sent.
pub(super) const CHECK_LIFETIME: Duration = Duration::from_secs(10);
/// The maximum number of checks started while one mover is served. It is also the number of requests of a
/// queue that are checked in advance.
pub(crate) const CHECK_AHEAD_COUNT: u32 = 64;
/// The maximum number of checks in progress. This prevents an unresponsive MDT from accumulating queries for
/// every queued request.
const MAX_CHECKS_IN_PROGRESS: usize = 4096;
/// The maximum number of FID sequences for which a recovered request is looked up in the MDT's log, to detect
/// a purge.
const MAX_SEQUENCES: usize = 1024;
/// A query that gets no reply within this time is sent again.
const REPLY_TIMEOUT: Duration = Duration::from_secs(600);
/// The maximum delay before a check that the MDT could not answer is repeated.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// The state of one query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum QueryState<T> {
    Unasked,
    Asked,
    Answered(T),
}

impl<T: Copy> QueryState<T> {
    fn new(asked: bool) -> Self {
        if asked { Self::Asked } else { Self::Unasked }
    }

    /// Stores a reply if the query is open. Returns whether it was.
    fn set_answer(&mut self, answer: T) -> bool {
        let asked = matches!(self, Self::Asked);
        if asked {
            *self = Self::Answered(answer);
        }
        asked
    }

    fn answer(self) -> Option<T> {
        if let Self::Answered(answer) = self { Some(answer) } else { None }
    }
}

/// The queries and replies of one request's check.
#[derive(Debug)]
struct Check {
    sent_at: Mono,
    keepalive: QueryState<i32>,
    state: QueryState<Result<FileState, i32>>,
    logged: QueryState<Result<Option<Action>, i32>>,
    tries: u32,
}

impl Check {
    fn is_answered(&self) -> bool {
        self.keepalive != QueryState::Asked
            && self.state != QueryState::Asked
            && self.logged != QueryState::Asked
    }
}

/// All checks in progress, and their cached results.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    by_request: OpenQueries<Handle, Check>,
    /// Requests in [`State::Checking`].
    pub aside: BTreeSet<Handle>,
    /// When to repeat each check that has no final result yet.
    repeat_at: Deadlines<Handle>,
    /// FID sequences whose MDT is known not to have been purged, because its log still contained a request
    /// after the daemon started.
    unpurged: BTreeSet<u64>,
    /// How many more checks may start for the mover that is being served.
    allowance: u32,
}

impl Checks {
    fn is_full(&self) -> bool {
        self.repeat_at.len() >= MAX_CHECKS_IN_PROGRESS
    }

    /// Returns the number of checks in progress.
    pub(super) fn len(&self) -> usize {
        self.repeat_at.len()
    }

    /// Returns whether the request's check is waiting for a reply or will be repeated.
    fn is_in_progress(&self, handle: Handle) -> bool {
        self.repeat_at.is_set(&handle)
    }

    /// Schedules the repetition of a check, with exponential backoff.
    fn repeat_later(&mut self, handle: Handle, now: Mono) {
        let Some(check) = self.by_request.get_mut(&handle) else { return };
        let pause = backoff(check.tries, MAX_RETRY_DELAY);
        check.tries += 1;
        self.repeat_at.set(handle, now + pause);
    }

    /// Checks that each pre-dispatch check belongs to a waiting request, and has a timer while it is
    /// unanswered.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub(super) fn check(&self, table: &Table) {
        let mut checks = 0;
        let mut in_progress = 0;
        for handle in table.handles() {
            let Some(check) = self.by_request.get(&handle) else { continue };
            assert!(
                matches!(
                    table.at(handle).state,
                    State::Queued | State::Oversized | State::Checking | State::Limited
                ),
                "only requests that wait for a mover may have a check"
            );
            assert!(
                self.is_in_progress(handle) || check.is_answered(),
                "an unanswered check must have a retry timer"
            );
            checks += 1;
            in_progress += usize::from(self.is_in_progress(handle));
        }

        // No check or timer may belong to a request that has left the table.
        assert_eq!((checks, in_progress), (self.by_request.len(), self.repeat_at.len()));
        for &handle in &self.aside {
            assert_eq!(table.at(handle).state, State::Checking);
            assert!(
                self.is_in_progress(handle),
                "a request that is set aside for a check must have one in progress"
            );
        }
    }
}

/// The result of a check that has received all its replies.
pub(crate) struct FinishedCheck {
    pub handle: Handle,
    pub decision: Decision,
    /// Whether the number of checks in progress has just fallen below its limit.
    pub has_room_again: bool,
}

impl Mdt {
    /// Collects what is known about a request and its file, to decide which queries to the MDT it needs
    /// before its dispatch.
    fn request_facts(&self, cx: &Context, handle: Handle) -> RequestFacts {
        let request = cx.table.at(handle);
        let is_archive = request.kind == Kind::Archive;
        let is_copy_gone = self.is_copy_gone(cx, handle);

        // An administrator may have purged the MDT's requests while the daemon was down. Three cases need no
        // check for a purge:
        // - The request is a REMOVE whose copy is gone. The MDT must learn of the removal even after a purge.
        // - The limit of `MAX_SEQUENCES` tracked FID sequences is reached.
        // - A request of the same FID sequence was found in the MDT's log, which rules out a purge.
        let may_be_purged = request.has(MAY_PREDATE_DAEMON)
            && !is_copy_gone
            && self.checks.unpurged.len() < MAX_SEQUENCES
            && !self.checks.unpurged.contains(&request.fid.seq);

        // Only a keepalive reveals that an MDT has restarted and forgotten its ARCHIVEs.
        let may_be_forgotten = is_archive
            && cx.keepalive_interval().is_some()
            && !self.restart_checks.is_confirmed(request, cx.now.mono);

        // Another request may have archived the file while this one waited. The daemon has no record of
        // changes from before its start, so it assumes a change if this request may be older than that start.
        let may_be_archived = is_archive
            && (request.has(MAY_PREDATE_DAEMON)
                || self.recent_changes.may_have_changed(request.fid, request.queued));
        let may_be_restored =
            request.kind == Kind::Restore && self.recent_changes.may_be_restored(request.fid, request.queued);

        RequestFacts {
            kind: request.kind,
            archive_id: cx.table.archive_id(handle),
            flags: cx.table.flags(handle),
            may_be_duplicate: request.has(MAY_BE_DUPLICATE),
            is_unconfirmed: request.has(UNCONFIRMED_BY_MDT),
            may_be_purged,
            may_be_forgotten,
            may_be_archived,
            may_be_restored,
            cookie_is_unverified: self.reused_cookies.is_in_doubt(handle),
            is_copy_gone,
            lacks_copy: is_archive && self.removed_copies.contains(request.fid),
            is_superseded: self.is_superseded(cx, handle),
            awaits_error_completion: is_archive && self.pending_completions.would_harm(request.fid),
        }
    }

    fn required_queries(&self, cx: &Context, handle: Handle) -> RequiredQueries {
        if cx.config.ask_lustre {
            self.request_facts(cx, handle).required_queries()
        } else {
            RequiredQueries::default()
        }
    }

    /// Returns `errno`, or EALREADY if failing the request with `errno` could damage its file.
    ///
    /// Failing an ARCHIVE marks the file dirty even if it has been archived in the meantime. If the file is
    /// also released, it can never be restored (Lustre `hsm_cdt_request_completed`, since LU-19829). The same
    /// danger exists while a mover may be running another ARCHIVE of the file, because that ARCHIVE may
    /// succeed before the error reaches the MDT.
    pub(super) fn harmless_error(&self, cx: &Context, handle: Handle, errno: i32) -> i32 {
        let request_facts = self.request_facts(cx, handle);
        let with_mover = request_facts.kind == Kind::Archive && cx.table.may_have_running_archive(handle);
        if cx.config.ask_lustre && (request_facts.may_be_archived || with_mover) { EALREADY } else { errno }
    }

    fn is_fresh(&self, cx: &Context, handle: Handle, check: &Check) -> bool {
        // While this daemon was not dispatching removes, a mover of another daemon may have completed this
        // REMOVE.
        if cx.table.at(handle).kind == Kind::Remove && check.sent_at < cx.hold_changed_at {
            return false;
        }

        // The replies are stale if another request of the file has ended since the queries were sent.
        let changed = self.recent_changes.changed_at(cx.table.at(handle).fid);
        let is_recent = check.sent_at + CHECK_LIFETIME >= cx.now.mono;
        is_recent && changed.is_none_or(|changed| check.sent_at >= changed)
    }

    /// Returns whether a request needs no check, or has a valid check that allows its dispatch.
    pub(crate) fn may_dispatch(&self, cx: &Context, handle: Handle) -> bool {
        let queries = self.required_queries(cx, handle);
        if !queries.any() {
            return true;
        }
        self.checks.by_request.get(&handle).is_some_and(|check| {
            check.is_answered()
                && self.is_fresh(cx, handle, check)
                && (!queries.keepalive || check.keepalive.answer().is_some())
                && (!queries.state || check.state.answer().is_some())
                && (!queries.logged || check.logged.answer().is_some())
                && self.result(cx, handle, check) == CheckResult::Dispatch
        })
    }

    /// Returns whether a request must stay queued because it needs a check and no further check may start
    /// now.
    pub(crate) fn is_blocked(&self, cx: &Context, handle: Handle) -> bool {
        (self.checks.allowance == 0 || self.checks.is_full()) && !self.may_dispatch(cx, handle)
    }

    fn result(&self, cx: &Context, handle: Handle, check: &Check) -> CheckResult {
        // The request's cookie now belongs to a restore, so the MDT has restarted. The replies can be older
        // than that restart.
        if self.taken_cookie(handle).is_some() {
            return CheckResult::UnknownToMdt;
        }

        match self.request_facts(cx, handle).evaluate(check.keepalive.answer(), check.state.answer()) {
            // The MDT still accepts keepalives for purged requests (Lustre `hsm_cancel_all_actions`), so only
            // its log reveals a purge.
            CheckResult::Dispatch if check.logged.answer() == Some(Ok(None)) => CheckResult::Fail(ECANCELED),
            result => result,
        }
    }

    /// Sets a detached request aside and starts its check.
    pub(crate) fn set_aside_for_check(&mut self, cx: &mut Context, handle: Handle, effects: &mut Effects) {
        cx.table.enter(handle, State::Checking);
        self.checks.aside.insert(handle);
        self.checks.allowance = self.checks.allowance.saturating_sub(1);
        if !self.checks.is_in_progress(handle) {
            self.send_check_queries(cx, handle, 0, effects);
        }
    }

    /// Starts the check of a detached REMOVE immediately if the copy is already gone. Such a REMOVE need not
    /// wait for a mover. Returns whether the check was started.
    pub(crate) fn set_aside_if_copy_gone(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        effects: &mut Effects,
    ) -> bool {
        let removed = self.is_copy_gone(cx, handle) && !self.checks.is_full();
        if removed {
            self.set_aside_for_check(cx, handle, effects);
        }
        removed
    }

    /// Returns whether the request is a superseded REMOVE whose check may start now.
    pub(crate) fn can_check_superseded(&self, cx: &Context, handle: Handle) -> bool {
        cx.config.ask_lustre && self.is_superseded(cx, handle) && !self.checks.is_full()
    }

    /// Starts the check of a detached REMOVE immediately if the file has a newer ARCHIVE. Such a REMOVE need
    /// not wait for a mover. Returns whether the check was started.
    pub(crate) fn set_aside_if_superseded(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        effects: &mut Effects,
    ) -> bool {
        let superseded = self.can_check_superseded(cx, handle);
        if superseded {
            self.set_aside_for_check(cx, handle, effects);
        }
        superseded
    }

    /// Sends the queries that the request needs, and sets the timer that repeats them if a reply is missing.
    /// This replaces an earlier check of the request, and does not set the request aside. `tries` is the
    /// number of inconclusive checks so far, which determines the backoff.
    fn send_check_queries(&mut self, cx: &mut Context, handle: Handle, tries: u32, effects: &mut Effects) {
        let RequiredQueries { keepalive, state, logged } = self.required_queries(cx, handle);
        let check = Check {
            sent_at: cx.now.mono,
            keepalive: QueryState::new(keepalive),
            state: QueryState::new(state),
            logged: QueryState::new(logged),
            tries,
        };
        let key = cx.table.at(handle).key();
        let number = self.checks.by_request.open(&mut cx.table, handle, check);

        if keepalive {
            effects.call_mdt(self.reused_cookies.keepalive(cx, key, number));
        }
        if state {
            effects.call_mdt(LustreCall::State { key, number });
        }
        if logged {
            effects.call_mdt(LustreCall::Logged { key, number });
        }

        self.checks.repeat_at.set(handle, cx.now.mono + REPLY_TIMEOUT);
        self.timers.arm(MdtTimer::Checks, self.checks.repeat_at.next());
    }

    /// Checks the queued requests from `at` onward in advance, so that they are ready when the mover requests
    /// more work.
    pub(crate) fn look_ahead(&mut self, cx: &mut Context, mut at: Handle, effects: &mut Effects) {
        for _ in 0..CHECK_AHEAD_COUNT {
            if at.is_none() || self.checks.allowance == 0 || self.checks.is_full() {
                return;
            }
            let next = cx.table.at(at).next;
            if !self.may_dispatch(cx, at) && !self.checks.is_in_progress(at) {
                self.checks.allowance -= 1;
                self.send_check_queries(cx, at, 0, effects);
            }
            at = next;
        }
    }

    /// Applies a reply to its check. Returns the result if this was the last reply that the check needed.
    pub(crate) fn check_answered(
        &mut self,
        cx: &mut Context,
        answer: &LustreAnswer,
    ) -> Option<FinishedCheck> {
        let handle = self.store_reply(cx, answer)?;
        let check = self.checks.by_request.get(&handle).filter(|check| check.is_answered())?;
        let result = self.result(cx, handle, check);

        let was_full = self.checks.is_full();
        self.checks.repeat_at.clear(&handle);
        let decision = self.decide_after_check(cx, handle, result);
        self.timers.arm(MdtTimer::Checks, self.checks.repeat_at.next());
        Some(FinishedCheck { handle, decision, has_room_again: was_full && !self.checks.is_full() })
    }

    /// Stores a reply in the check that is waiting for it, and returns that check's request.
    ///
    /// Returns `None` if no check is waiting for this reply. It also records what the reply proves about the
    /// MDT: that it was not purged, knows the request, or has not restarted.
    fn store_reply(&mut self, cx: &mut Context, answer: &LustreAnswer) -> Option<Handle> {
        let (LustreAnswer::KeptAlive { key, number, .. }
        | LustreAnswer::State { key, number, .. }
        | LustreAnswer::Logged { key, number, .. }) = *answer
        else {
            return None;
        };

        // A purge removes all requests of an MDT, and all files of a FID sequence are on one MDT. If one
        // request is still in the log, the other requests of its sequence therefore do not need this query.
        if let LustreAnswer::Logged { logged: Ok(Some(_)), .. } = answer {
            self.checks.unpurged.insert(key.fid.seq);
        }

        let handle = cx.table.find(key)?;
        let check = self.checks.by_request.answered_by(&handle, number)?;
        // The check may not be waiting for this reply. For example, the reply may belong to a periodic
        // keepalive.
        let was_awaited = match *answer {
            LustreAnswer::KeptAlive { errno, .. } => check.keepalive.set_answer(errno),
            LustreAnswer::State { state, .. } => check.state.set_answer(state),
            LustreAnswer::Logged { logged, .. } => check.logged.set_answer(logged),
            LustreAnswer::Released { .. } | LustreAnswer::Requested { .. } => false,
        };
        if !was_awaited {
            return None;
        }

        if let LustreAnswer::KeptAlive { errno: SUCCESS, .. } = answer {
            cx.table.clear_flags(handle, UNCONFIRMED_BY_MDT);
            // Only an ARCHIVE proves that the MDT has not restarted, because a restarted MDT knows its
            // restores again.
            if cx.table.at(handle).kind == Kind::Archive {
                self.restart_checks.record_no_restart(cx.table.at(handle), check.sent_at);
            }
        }
        Some(handle)
    }

    /// Converts the result of a check into a decision, and logs and counts it. An inconclusive check is
    /// scheduled to be repeated.
    fn decide_after_check(&mut self, cx: &mut Context, handle: Handle, result: CheckResult) -> Decision {
        let key = cx.table.at(handle).key();
        match result {
            CheckResult::Dispatch => Decision::PassedCheck(handle),
            CheckResult::UnknownToMdt => Decision::UnknownAtCheck(handle),
            CheckResult::Superseded => Decision::Supersede(handle),
            CheckResult::Fail(errno) => reject_request(cx, handle, errno),
            CheckResult::AlreadyCompleted => self.drop_duplicate_delivery(cx, handle),

            CheckResult::RepeatLater => {
                tracing::debug!(
                    %key,
                    "the check of the request with the MDT before dispatch is inconclusive; repeating the \
                     check later"
                );
                self.checks.repeat_later(handle, cx.now.mono);
                Decision::NoAction
            }
            CheckResult::CopyAlreadyGone => {
                tracing::info!(
                    %key,
                    "the archived copy has already been removed; completing the REMOVE successfully without \
                     a mover"
                );
                // The MDT need not be asked about this request. An investigation is used only to send the
                // success to the MDT, because it repeats the call until the MDT accepts the success.
                Decision::Investigate(handle, Investigation::new(InvestigationStage::ReportRemoval))
            }

            // The ARCHIVE needs a new request at the MDT. The new request would get a new cookie, so it would
            // run after the file's newer REMOVE and undo it. End the ARCHIVE instead with EALREADY, the only
            // error that leaves its file unchanged.
            CheckResult::ReplaceArchive if has_newer_remove(cx, key) => Decision::Fail(handle, EALREADY),
            CheckResult::ReplaceArchive => {
                tracing::info!(
                    %key,
                    "a REMOVE of the file completed after this ARCHIVE had arrived; resubmitting the ARCHIVE"
                );
                Decision::Investigate(handle, Investigation::new(InvestigationStage::ReplaceArchive))
            }
        }
    }

    /// Handles a request that its check found to be unknown to the MDT. Call it after
    /// [`Decision::UnknownAtCheck`].
    pub(crate) fn lost_before_dispatch(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        effects: &mut Effects,
    ) -> Decision {
        self.forget_check(handle);
        self.mdt_lacks_request(cx, handle, ANY_QUERY, effects)
    }

    /// Drops a duplicate delivery of a completed request, which the MDT no longer has.
    pub(super) fn drop_duplicate_delivery(&mut self, cx: &mut Context, handle: Handle) -> Decision {
        let request = cx.table.at(handle);
        let key = request.key();
        let kind = request.kind;
        tracing::info!(
            event = "duplicate_dropped", %key, action = %kind.action(),
            "dropping a duplicate delivery of a completed request"
        );
        cx.counts.late_deliveries += 1;
        Decision::Drop(handle)
    }

    /// Repeats the next check whose timer has expired. Returns `None` if there is none.
    pub(super) fn repeat_due_check(&mut self, cx: &mut Context, effects: &mut Effects) -> Option<Decision> {
        let due = self.checks.repeat_at.pop(cx.now.mono);
        self.timers.arm(MdtTimer::Checks, self.checks.repeat_at.next());
        let handle = due?;
        let tries = self.checks.by_request.withdraw(&handle).map_or(0, |check| check.tries);
        if self.required_queries(cx, handle).any() && cx.table.at(handle).state == State::Checking {
            self.send_check_queries(cx, handle, tries, effects);
            return Some(Decision::NoAction);
        }
        // Either the request needs no check now, or it is still queued and will be checked when it reaches
        // the head of its queue.
        Some(Decision::PassedCheck(handle))
    }

    /// Resets the budget of new checks before the next mover is served.
    pub(crate) fn reset_check_budget(&mut self) {
        self.checks.allowance = CHECK_AHEAD_COUNT;
    }

    /// Discards the check of a request that was dispatched or removed, or whose result is stale.
    pub(crate) fn forget_check(&mut self, handle: Handle) {
        if self.checks.by_request.len() > 0 {
            self.checks.by_request.withdraw(&handle);
            self.checks.repeat_at.clear(&handle);
        }
    }
}

/// Logs and counts a request that its pre-dispatch check has rejected with `errno`, and returns the decision
/// to fail it.
fn reject_request(cx: &mut Context, handle: Handle, errno: i32) -> Decision {
    let request = cx.table.at(handle);
    let key = request.key();
    let kind = request.kind;

    match (kind, errno) {
        (_, ECANCELED) => {
            tracing::info!(
                %key,
                "not dispatching the request: it was cancelled or purged, or its file is already restored"
            )
        }

        // The check fails a request for only two other reasons: a REMOVE of a released file, and an ARCHIVE
        // that is not needed.
        (Kind::Remove, _) => {
            cx.counts.refused_removes += 1;
            tracing::error!(
                %key,
                errno,
                "REMOVE refused: the file has been released since the request was made, so the \
                     archived copy is its only data; restore the file before removing the copy"
            );
        }
        _ => {
            cx.counts.needless_archives += 1;
            tracing::info!(
                %key, errno,
                "skipping the ARCHIVE: the file is already archived and has not changed"
            );
        }
    }
    Decision::Fail(handle, errno)
}
