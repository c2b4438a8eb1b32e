//! Recovers requests that an MDT has forgotten.
//!
//! A restarted MDT keeps its log but loses its in-memory state. It delivers restores again with the same
//! cookie. It never delivers archives and removes again, and rejects their completions with ENOENT (Lustre
//! mdt_coordinator.c). A request that the MDT reports as unknown is therefore not dispatched while it is
//! investigated. If the MDT confirms the loss, a restore waits to be delivered again, and an archive or
//! remove is resubmitted with its full data. The old request is dropped only after the MDT has accepted the
//! new one.
//!
//! The MDT also reports a completed request as unknown, and the coordinator can miss a completion if both the
//! mover and the daemon crash. The file's state is therefore checked before each step, and an action that is
//! no longer needed is not resubmitted. This protects later user actions: a resubmitted archive could
//! otherwise run after the user's remove.
//!
//! An *investigation* is a series of queries that finds out whether an MDT still has a request, and resubmits
//! the request if necessary. Each of its *stages* makes one kind of call. A request is *unconfirmed* if only
//! a saved list or a mover has reported it, and its MDT has not yet shown that it exists.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Action, Kind, RequestKey};
use coordinatool_hsm_protocol::errno::{EALREADY, ENOENT, ENOSYS, TRANSIENT_ERRNOS};
use coordinatool_hsm_protocol::lustre_call::{FileState, LustreCall};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_RELEASED};

use super::MdtTimer;
use super::lost_requests::{FILE_STATE_STAGES, Investigation, InvestigationStage, KEEPALIVE_STAGES};
use super::queries::MdtReply;
use super::superseded::has_newer_remove;
use super::{Decision, Mdt};
use crate::context::Context;
use crate::effect::{Effect, Effects};
use crate::errno::SUCCESS;
use crate::ids::Handle;
use crate::outcome::Outcome;
use crate::table::{
    MAX_REQUESTS_PER_FILE, MAY_BE_DUPLICATE, Request, State, UNCONFIRMED_BY_MDT, UNKNOWN_TO_MDT,
};

/// The maximum number of unanswered queries about lost requests.
const MAX_UNANSWERED: usize = 128;
/// The delay before the MDT is queried again about an unknown request. If the MDT fails to deliver a list, it
/// reports those requests as unknown until it sends them again.
const CONFIRM_AFTER: Duration = Duration::from_secs(30);
const FIRST_RETRY: Duration = Duration::from_secs(1);

impl Mdt {
    /// Sets a detached request aside until it is known whether the MDT still has it.
    pub(crate) fn investigate(&mut self, cx: &mut Context, handle: Handle, investigation: Investigation) {
        self.forget_check(handle);
        cx.table.enter(handle, State::Investigating);
        self.investigations.by_request.insert(handle, Investigation { since: cx.now.mono, ..investigation });
        self.investigations.next_query.set(handle, cx.now.mono);
        self.schedule_investigations(cx);
    }

    /// Returns whether another investigation can start.
    pub(crate) fn can_investigate(&self, cx: &Context) -> bool {
        cx.keepalive_interval().is_some() && !self.investigations.is_full()
    }

    pub(crate) fn has_room_for_investigation(&self) -> bool {
        !self.investigations.is_full()
    }

    /// Returns whether an investigation should repeat a call that has failed with `errno`. ENOSYS means that
    /// there is no MDT to call.
    pub(super) fn should_repeat_call(&self, cx: &Context, handle: Handle, errno: i32) -> bool {
        (TRANSIENT_ERRNOS.contains(&errno) || errno == ENOSYS)
            && self.investigations.may_keep_retrying(handle, cx.now.mono)
    }

    /// Marks the waiting ARCHIVEs that are older than a successful REMOVE of their file as already completed.
    /// They are duplicate deliveries, so they must not be resubmitted if the MDT does not know them.
    ///
    /// Age is compared by cookie, which the file's MDT assigns in ascending order. Time would not work,
    /// because a mover may report the REMOVE long after the MDT has accepted newer requests.
    pub(crate) fn mark_older_archives_as_duplicates(&mut self, cx: &mut Context, remove: RequestKey) {
        for handle in cx.table.of_file(remove.fid, MAX_REQUESTS_PER_FILE) {
            let request = cx.table.at(handle);
            let older = request.cookie < remove.cookie;
            if older && request.kind == Kind::Archive && request.state != State::Running {
                cx.table.set_flags(handle, MAY_BE_DUPLICATE);
            }
        }
    }

    /// Schedules the next investigation step, unless too many queries are unanswered.
    pub(crate) fn schedule_investigations(&mut self, cx: &Context) {
        if self.investigations.open_queries.len() < MAX_UNANSWERED
            && let Some(at) = self.investigations.next_query.next()
        {
            // Use a deadline after now, so that the work runs in a separate step.
            self.timers.set(MdtTimer::Investigation, at.max(Mono(cx.now.mono.0 + 1)));
        }
    }

    /// Schedules the request's next query with exponential backoff.
    pub(super) fn repeat_query_later(&mut self, cx: &Context, handle: Handle) {
        let longest = cx.keepalive_interval().unwrap_or(CONFIRM_AFTER).max(FIRST_RETRY);
        if let Some(investigation) = self.investigations.by_request.get_mut(&handle) {
            let wait = FIRST_RETRY.saturating_mul(1 << investigation.tries.min(16)).min(longest);
            investigation.tries += 1;
            self.investigations.next_query.set(handle, cx.now.mono + wait);
        }
        self.schedule_investigations(cx);
    }

    pub(super) fn enter_stage(&mut self, cx: &Context, handle: Handle, stage: InvestigationStage) {
        if let Some(investigation) = self.investigations.by_request.get_mut(&handle) {
            investigation.stage = stage;
            investigation.tries = 0;
            self.investigations.next_query.set(handle, cx.now.mono);
        }
        self.schedule_investigations(cx);
    }

    /// Makes the next call to the MDT for each investigation that is due, until `MAX_UNANSWERED` calls are
    /// unanswered. Depending on the stage, the call is a query, a resubmission, or the successful completion
    /// of a REMOVE.
    pub(super) fn send_investigation_queries(&mut self, cx: &mut Context, effects: &mut Effects) {
        while self.investigations.open_queries.len() < MAX_UNANSWERED {
            let Some(handle) = self.investigations.next_query.pop(cx.now.mono) else { break };
            let Some(investigation) = self.investigations.by_request.get(&handle) else { continue };

            // A restarted MDT has given this REMOVE's cookie to a restore, which the success would complete.
            // Find out instead whether the file needs a new REMOVE.
            if investigation.stage == InvestigationStage::ReportRemoval && self.taken_cookie(handle).is_some()
            {
                self.enter_stage(cx, handle, InvestigationStage::CheckFileAfterAttempt);
                continue;
            }

            let number = self.investigations.open_queries.open(&mut cx.table, handle, ());
            let key = cx.table.at(handle).key();
            let call = match investigation.stage {
                InvestigationStage::ReportRemoval => {
                    let item = Box::new(cx.table.item(handle));
                    effects.visible.push(Effect::EndAtLustre { item, errno: SUCCESS });
                    continue;
                }
                InvestigationStage::ConfirmLoss
                | InvestigationStage::AwaitRedelivery
                | InvestigationStage::ConfirmErrorArrived => self.reused_cookies.keepalive(cx, key, number),
                InvestigationStage::CheckFileBeforeConfirming
                | InvestigationStage::CheckFileAfterLoss
                | InvestigationStage::CheckFileAfterAttempt => LustreCall::State { key, number },
                InvestigationStage::CheckLogForUnconfirmed | InvestigationStage::CheckLogBeforeResubmit => {
                    LustreCall::Logged { key, number }
                }
                InvestigationStage::Resubmit | InvestigationStage::ReplaceArchive => {
                    let mut item = Box::new(cx.table.item(handle));
                    // A REMOVE is marked, so that its new cookie does not put it behind a newer ARCHIVE.
                    self.prepare_resubmission(cx, &mut item, effects);
                    LustreCall::Request { item, number }
                }
            };
            effects.call_mdt(call);
        }
        self.schedule_investigations(cx);
    }

    /// Handles evidence that the MDT knows a request: a successful keepalive or a repeated delivery.
    ///
    /// A request under investigation usually returns to its queue. For any other request, this only clears
    /// the flags that mark it as unconfirmed or lost.
    pub(super) fn mdt_knows_request(&mut self, cx: &mut Context, handle: Handle) -> Decision {
        cx.table.clear_flags(handle, UNCONFIRMED_BY_MDT);
        let state = cx.table.at(handle).state;
        if state == State::Running {
            cx.table.clear_flags(handle, UNKNOWN_TO_MDT);
        }
        if state != State::Investigating {
            return Decision::NoAction;
        }

        // In most stages, the evidence ends the investigation.
        let has_open_query = self.investigations.open_queries.get(&handle).is_some();
        let Some(investigation) = self.investigations.by_request.get_mut(&handle) else {
            return Decision::RequeueAtFront(handle);
        };
        match investigation.stage {
            // A resubmission is in progress and may create a second request. The request is requeued after
            // its reply.
            InvestigationStage::Resubmit if has_open_query => investigation.was_redelivered = true,
            // This stage replaces a request that the MDT still has, so the evidence changes nothing.
            InvestigationStage::ReplaceArchive => {}
            // A mover has completed the request, so this evidence may be outdated. Remember it, because it
            // may also be a new delivery.
            InvestigationStage::CheckFileAfterAttempt | InvestigationStage::ReportRemoval => {
                investigation.was_redelivered = true
            }
            _ => return Decision::RequeueAtFront(handle),
        }
        Decision::NoAction
    }

    /// Handles a reply that the MDT does not know a request.
    ///
    /// A waiting request is investigated, unless too many investigations are in progress. `number` is that of
    /// the query, and matters only for a request that is already under investigation.
    pub(super) fn mdt_lacks_request(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        number: u64,
        effects: &mut Effects,
    ) -> Decision {
        let request = cx.table.at(handle);
        match request.state {
            // The request may have just completed, with its `done` still on the way. So only mark it: the
            // mark matters if the mover fails or disappears.
            State::Running => {
                if !request.has(UNKNOWN_TO_MDT) {
                    tracing::info!(key = %request.key(), "MDT no longer knows a running request");
                    cx.table.set_flags(handle, UNKNOWN_TO_MDT);
                }
                Decision::NoAction
            }

            State::Queued
            | State::Oversized
            | State::WaitsForFile
            | State::AwaitingClaim
            | State::Limited => {
                if is_duplicate_delivery(request) {
                    self.drop_duplicate_delivery(cx, handle)
                } else if self.investigations.is_full() {
                    // The request's next keepalive gets the same reply, and tries again.
                    Decision::NoAction
                } else {
                    Decision::Investigate(handle, Investigation::forgotten())
                }
            }

            State::Investigating => self.mdt_still_lacks_request(cx, handle, number, effects),
            // These states have their own queries in progress.
            State::Checking | State::BoundToLostMover => Decision::NoAction,
            State::Free | State::Detached => Decision::NoAction,
        }
    }

    /// Continues an investigation after a keepalive has shown that the MDT does not know the request.
    ///
    /// The reply is ignored unless the investigation is waiting for the keepalive with this `number`.
    fn mdt_still_lacks_request(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        number: u64,
        effects: &mut Effects,
    ) -> Decision {
        let Some(stage) = self.investigations.close_query(handle, number, &KEEPALIVE_STAGES) else {
            return Decision::NoAction;
        };
        let key = cx.table.at(handle).key();

        match stage {
            // A mover has failed this restore. An MDT that has received that error no longer knows the
            // request.
            InvestigationStage::ConfirmErrorArrived => self.failed_restore_is_unknown(cx, handle, effects),
            InvestigationStage::ConfirmLoss => {
                cx.counts.forgotten_at_mdt += 1;
                tracing::info!(%key, "MDT confirmed that it does not know the request");
                self.enter_stage(cx, handle, InvestigationStage::CheckFileAfterLoss);
                Decision::NoAction
            }

            // The remaining stage is `AwaitRedelivery`: a restore waits for the MDT to deliver it again.
            _ if self.has_timed_out(cx, handle) => {
                tracing::warn!(%key, "MDT did not deliver the forgotten restore again; dropping it");
                cx.counts.given_up += 1;
                Decision::Drop(handle)
            }
            _ => {
                self.repeat_query_later(cx, handle);
                Decision::NoAction
            }
        }
    }

    fn has_timed_out(&self, cx: &Context, handle: Handle) -> bool {
        self.investigations
            .by_request
            .get(&handle)
            .is_some_and(|investigation| cx.now.mono.since(investigation.since) >= investigation_timeout(cx))
    }

    /// Waits for the MDT to deliver a restore again, as it does after a restart.
    fn await_redelivery(&mut self, cx: &Context, handle: Handle) {
        if let Some(investigation) = self.investigations.by_request.get_mut(&handle) {
            investigation.stage = InvestigationStage::AwaitRedelivery;
        }
        self.repeat_query_later(cx, handle);
    }

    /// Schedules another keepalive for an investigated request after an inconclusive reply.
    pub(super) fn repeat_keepalive_if_investigated(&mut self, cx: &Context, handle: Handle, number: u64) {
        if self.investigations.close_query(handle, number, &KEEPALIVE_STAGES).is_some() {
            self.repeat_query_later(cx, handle);
        }
    }

    /// Closes the open query of a request in `stage`. Returns the request, or `None` if it was not waiting
    /// for this reply.
    pub(super) fn close_investigation_query(
        &mut self,
        cx: &Context,
        key: RequestKey,
        number: u64,
        stage: InvestigationStage,
    ) -> Option<Handle> {
        cx.table
            .find(key)
            .filter(|&handle| self.investigations.close_query(handle, number, &[stage]).is_some())
    }

    /// Schedules a second keepalive to confirm that the MDT does not know the request.
    fn confirm_loss_later(&mut self, cx: &Context, handle: Handle) {
        let after = cx.keepalive_interval().map_or(CONFIRM_AFTER, |at| at.min(CONFIRM_AFTER));
        if let Some(investigation) = self.investigations.by_request.get_mut(&handle) {
            investigation.stage = InvestigationStage::ConfirmLoss;
            self.investigations.next_query.set(handle, cx.now.mono + after);
        }
        self.schedule_investigations(cx);
    }

    /// Continues the investigation of a request that the MDT may have forgotten, with the HSM state of its
    /// file.
    ///
    /// The request is dropped if its action is no longer needed, or if repeating it would undo a later
    /// request. The reply is ignored if no investigation is waiting for it.
    pub(super) fn file_state_answered(
        &mut self,
        cx: &mut Context,
        reply: MdtReply<Result<FileState, i32>>,
        effects: &mut Effects,
    ) -> Decision {
        let MdtReply { key, number, value: state } = reply;
        let Some(handle) = cx.table.find(key) else { return Decision::NoAction };
        let Some(stage) = self.investigations.close_query(handle, number, &FILE_STATE_STAGES) else {
            return Decision::NoAction;
        };
        let is_copy_gone = self.is_copy_gone(cx, handle);

        let is_needed = match self.need_for_action(cx, handle, stage, state) {
            ActionNeed::Needed => true,
            ActionNeed::NotNeeded => false,
            ActionNeed::QueryAgain => {
                self.repeat_query_later(cx, handle);
                return Decision::NoAction;
            }
        };

        // The action is done although our mover has failed, so a copytool that bypasses this daemon may have
        // done it.
        if stage == InvestigationStage::CheckFileAfterAttempt && state.is_ok() && !is_needed && !is_copy_gone
        {
            self.investigations.second_copytool.count_request_done_elsewhere(cx.now.mono);
        }

        if !is_needed || is_duplicate_delivery(cx.table.at(handle)) {
            // No further REMOVE follows that would report the removal to the MDT.
            if is_copy_gone {
                self.forget_removed_copy(key.fid, effects);
            }
            self.end_copy_search(cx, handle, effects);
            return Decision::Drop(handle);
        }

        if self.would_undo_newer_request(cx, handle, stage) {
            tracing::info!(%key, "not resubmitting the request: a newer request for its file supersedes it");
            self.end_copy_search(cx, handle, effects);
            return Decision::Drop(handle);
        }

        self.continue_with_needed_request(cx, handle, stage);
        Decision::NoAction
    }

    /// Decides whether an investigated request still has to run, from the HSM state of its file or the errno
    /// of that query. Also logs the loss of a file's data, and counts an unanswered query.
    fn need_for_action(
        &self,
        cx: &mut Context,
        handle: Handle,
        stage: InvestigationStage,
        state: Result<FileState, i32>,
    ) -> ActionNeed {
        let key = cx.table.at(handle).key();
        let kind = cx.table.at(handle).kind;
        let is_copy_gone = self.is_copy_gone(cx, handle);

        match state {
            Ok(state) if is_copy_gone && state.is_released() => {
                tracing::error!(
                    %key,
                    "data lost: the file was released after a mover had removed its archived copy"
                );
                ActionNeed::NotNeeded
            }
            Ok(state) if is_action_needed(kind, state) => ActionNeed::Needed,
            Ok(_) => ActionNeed::NotNeeded,

            // The file was deleted, but its copy may still have to be removed.
            Err(ENOENT) if kind == Kind::Remove && !is_copy_gone => ActionNeed::Needed,
            Err(ENOENT) => ActionNeed::NotNeeded,

            // Without evidence that the action was done, assume that it is still needed.
            Err(_) if stage != InvestigationStage::CheckFileAfterAttempt => ActionNeed::Needed,
            // A mover has already run the request, so it is repeated only with evidence that it is needed.
            Err(errno) => {
                cx.counts.unanswered += 1;
                // ENOSYS means that there is no MDT to query.
                if errno != ENOSYS && !self.has_timed_out(cx, handle) {
                    return ActionNeed::QueryAgain;
                }
                tracing::warn!(
                    %key, errno,
                    "cannot query the file's state to find out why the request failed; treating the failure \
                     as final"
                );
                ActionNeed::NotNeeded
            }
        }
    }

    /// Returns whether a resubmission, which gets a new cookie, would run after a newer request for the file
    /// and undo it.
    fn would_undo_newer_request(&self, cx: &Context, handle: Handle, stage: InvestigationStage) -> bool {
        let request = cx.table.at(handle);
        match request.kind {
            Kind::Remove => self.is_superseded(cx, handle),
            // Until the loss is confirmed, the ARCHIVE may still run under its own cookie, before the REMOVE.
            Kind::Archive => {
                stage != InvestigationStage::CheckFileBeforeConfirming && has_newer_remove(cx, request.key())
            }
            Kind::Restore => false,
        }
    }

    /// Starts the next stage of an investigation, after the query of `stage` has shown that the action is
    /// still needed.
    fn continue_with_needed_request(&mut self, cx: &mut Context, handle: Handle, stage: InvestigationStage) {
        let request = cx.table.at(handle);
        let key = request.key();

        match stage {
            // The MDT has reported the request as unknown once. A request from a saved list may not even
            // belong to this MDT, which its log reveals.
            InvestigationStage::CheckFileBeforeConfirming if request.has(UNCONFIRMED_BY_MDT) => {
                self.enter_stage(cx, handle, InvestigationStage::CheckLogForUnconfirmed)
            }
            // One reply does not prove the loss: an MDT that failed to deliver a list reports its requests as
            // unknown until it sends them again.
            InvestigationStage::CheckFileBeforeConfirming => self.confirm_loss_later(cx, handle),

            // The MDT has confirmed the loss.
            InvestigationStage::CheckFileAfterLoss => match request.kind {
                Kind::Restore => {
                    tracing::info!(%key, "waiting for the MDT to deliver the forgotten restore again");
                    self.await_redelivery(cx, handle);
                }
                // With failover, the REMOVE may have completed under another daemon, and the file may have
                // been archived again since. The MDT's log has the REMOVE only if it is still open.
                Kind::Remove if cx.leadership.is_some() && !self.is_copy_gone(cx, handle) => {
                    self.enter_stage(cx, handle, InvestigationStage::CheckLogBeforeResubmit);
                }
                Kind::Remove | Kind::Archive => {
                    tracing::info!(%key, "MDT has forgotten the request; resubmitting it");
                    self.enter_stage(cx, handle, InvestigationStage::Resubmit);
                }
            },

            // The remaining stage is `CheckFileAfterAttempt`: a mover has run the request, and the MDT has
            // not accepted its result.
            _ => {
                if self.investigations.take_redelivery(handle) {
                    tracing::info!(
                        %key,
                        "request is still needed and the MDT may have delivered it again; checking with the \
                         MDT"
                    );
                    self.enter_stage(cx, handle, InvestigationStage::ConfirmLoss);
                } else {
                    cx.counts.forgotten_at_mdt += 1;
                    tracing::info!(%key, "request is still needed but unknown to the MDT; resubmitting it");
                    self.enter_stage(cx, handle, InvestigationStage::Resubmit);
                }
            }
        }
    }

    /// Handles the action that the MDT's log has for the file of an unconfirmed request. A restarted MDT
    /// has forgotten the request but still logs it. An outdated request, or one from another file system, is
    /// not in the log.
    pub(super) fn log_answered(
        &mut self,
        cx: &mut Context,
        reply: MdtReply<Result<Option<Action>, i32>>,
    ) -> Decision {
        let MdtReply { key, number, value: logged } = reply;
        // The same query is used with failover, before a forgotten REMOVE is resubmitted.
        if let Some(handle) =
            self.close_investigation_query(cx, key, number, InvestigationStage::CheckLogBeforeResubmit)
        {
            return self.resubmit_if_logged(cx, handle, logged);
        }

        let Some(handle) =
            self.close_investigation_query(cx, key, number, InvestigationStage::CheckLogForUnconfirmed)
        else {
            return Decision::NoAction;
        };
        let action = cx.table.at(handle).kind.action();
        match logged {
            // The request is real. Continue as for any request that the MDT has reported as unknown once.
            Ok(Some(logged)) if logged == action => {
                cx.table.clear_flags(handle, UNCONFIRMED_BY_MDT);
                self.confirm_loss_later(cx, handle);
            }
            Err(errno) if TRANSIENT_ERRNOS.contains(&errno) => self.repeat_query_later(cx, handle),
            // The log has no action or another one for the file, or the query has failed permanently.
            _ => {
                tracing::warn!(
                    %key, %action,
                    "dropping a request that a list or a mover reported: its MDT does not know it"
                );
                return drop_as_outdated(cx, handle);
            }
        }
        Decision::NoAction
    }

    /// Resubmits a REMOVE that the MDT has forgotten but still logs, and drops one that has completed.
    ///
    /// `logged` is the action that the log has for the file. After a transient error, the query is repeated.
    /// After any other error except ENOENT, the REMOVE is dropped too.
    fn resubmit_if_logged(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        logged: Result<Option<Action>, i32>,
    ) -> Decision {
        let key = cx.table.at(handle).key();
        match logged {
            // The REMOVE is still open, or its file was deleted and so cannot have a newer copy.
            Ok(Some(Action::Remove)) | Err(ENOENT) => {
                tracing::info!(%key, "MDT has forgotten the REMOVE; resubmitting it");
                self.enter_stage(cx, handle, InvestigationStage::Resubmit);
            }
            Err(errno) if TRANSIENT_ERRNOS.contains(&errno) => self.repeat_query_later(cx, handle),

            // Without evidence that the REMOVE is still open, a resubmission could delete a newer copy.
            _ => {
                tracing::warn!(
                    %key,
                    "dropping a REMOVE that is not in the MDT's log: it has probably completed"
                );
                return drop_as_outdated(cx, handle);
            }
        }
        Decision::NoAction
    }

    /// Handles the MDT's reply to the resubmission of a lost request.
    ///
    /// The old request is dropped if the MDT has accepted the new one or has rejected it permanently. After a
    /// transient error, the resubmission is repeated for up to a week. The reply is ignored if no
    /// investigation is waiting for it.
    pub(super) fn lost_resubmission_answered(
        &mut self,
        cx: &mut Context,
        reply: MdtReply<i32>,
        effects: &mut Effects,
    ) -> Decision {
        let MdtReply { key, number, value: errno } = reply;
        // The same call also replaces an ARCHIVE that the MDT still has, which is handled differently.
        if let Some(handle) =
            self.close_investigation_query(cx, key, number, InvestigationStage::ReplaceArchive)
        {
            return self.replacement_answered(cx, handle, errno, effects);
        }

        let Some(handle) = self.close_investigation_query(cx, key, number, InvestigationStage::Resubmit)
        else {
            return Decision::NoAction;
        };
        let was_redelivered = self
            .investigations
            .by_request
            .get(&handle)
            .is_some_and(|investigation| investigation.was_redelivered);

        match errno {
            // The MDT has delivered the old request in the meantime, so that one still has to run.
            _ if was_redelivered => {
                tracing::info!(%key, "MDT still knows the original request; requeuing it");
                Decision::RequeueAtFront(handle)
            }

            // The new request arrives with a cookie of its own.
            SUCCESS => {
                tracing::info!(%key, "resubmitted the forgotten request");
                cx.counts.requested_again += 1;
                Decision::Drop(handle)
            }

            _ if self.should_repeat_call(cx, handle, errno) => {
                cx.counts.unanswered += 1;
                self.repeat_query_later(cx, handle);
                Decision::NoAction
            }

            ENOENT => {
                tracing::info!(
                    %key,
                    "dropping a request that the MDT had forgotten: its file no longer exists"
                );
                self.end_copy_search(cx, handle, effects);
                cx.counts.given_up += 1;
                Decision::Drop(handle)
            }

            // Keep it as a failed request, so that an operator sees it and can retry it.
            _ => {
                tracing::error!(%key, errno, "MDT rejected the resubmitted request; dropping it");
                cx.counts.given_up += 1;
                self.add_to_failed(cx, handle, errno, effects);
                Decision::DropWithOutcome(handle, Outcome::Dropped, errno)
            }
        }
    }

    /// Handles the MDT's reply to the new request that replaces an ARCHIVE which it still has.
    ///
    /// The replacement is needed because a REMOVE has cleared the file's flag `exists`. The MDT sets that
    /// flag only when it sends a request, and never marks a file without it dirty.
    ///
    /// The old request is failed with EALREADY even if the resubmission succeeded. Only a transient error
    /// keeps it: the resubmission is then repeated for up to a week.
    fn replacement_answered(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        errno: i32,
        effects: &mut Effects,
    ) -> Decision {
        match errno {
            // ENOENT means that the file was deleted.
            SUCCESS | ENOENT => {}
            _ if TRANSIENT_ERRNOS.contains(&errno)
                && self.investigations.may_keep_retrying(handle, cx.now.mono) =>
            {
                self.repeat_query_later(cx, handle);
                return Decision::NoAction;
            }
            _ => {
                tracing::error!(
                    key = %cx.table.at(handle).key(), errno,
                    "MDT rejected the resubmitted ARCHIVE"
                );
                self.add_to_failed(cx, handle, errno, effects);
            }
        }

        // The old request must not run in any case. EALREADY is the only error that leaves the file as it is.
        Decision::Fail(handle, EALREADY)
    }

    /// Handles a repeated delivery of a known request with the data FID `dfid`.
    pub(crate) fn redelivered(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        dfid: Fid,
        effects: &mut Effects,
    ) -> Decision {
        match self.mdt_knows_request(cx, handle) {
            Decision::NoAction => self.bound_restore_redelivered(cx, handle, dfid, effects),
            decision => decision,
        }
    }
}

/// Whether an investigated request still has to run.
enum ActionNeed {
    Needed,
    NotNeeded,
    /// The MDT could not report the file's state.
    QueryAgain,
}

/// Returns whether a request that the MDT does not know is a second delivery of completed work, which must
/// not be resubmitted. A restore is exempt: a restarting MDT does not yet know the ones that it will deliver
/// again.
fn is_duplicate_delivery(request: &Request) -> bool {
    request.has(MAY_BE_DUPLICATE) && request.kind != Kind::Restore
}

/// Drops a request that is no longer open at its MDT. It is counted with the duplicate deliveries.
fn drop_as_outdated(cx: &mut Context, handle: Handle) -> Decision {
    cx.counts.late_deliveries += 1;
    Decision::Drop(handle)
}

/// Returns whether an action is still needed for a file in this state.
fn is_action_needed(kind: Kind, file: FileState) -> bool {
    let is_released = file.states & HS_RELEASED != 0;
    match kind {
        Kind::Archive => !is_released && file.states & (HS_ARCHIVED | HS_DIRTY) != HS_ARCHIVED,
        // Never remove the copy of a released file, because it is the only data.
        Kind::Remove => !is_released && file.states & (HS_ARCHIVED | HS_EXISTS) != 0,
        Kind::Restore => is_released,
    }
}

/// Returns how long an investigation waits for the MDT to deliver a restore again or to report a file's
/// state.
fn investigation_timeout(cx: &Context) -> Duration {
    let timeout = cx.request_timeout();
    if timeout.is_zero() { Duration::from_secs(3600) } else { timeout }
}
