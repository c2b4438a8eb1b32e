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

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Action, Kind, RequestKey};
use coordinatool_hsm_protocol::errno::{EALREADY, ENOENT, ENOSYS, TRANSIENT_ERRNOS};
use coordinatool_hsm_protocol::lustre_call::{FileState, LustreCall};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_RELEASED};

use super::MdtTimer;
use super::lost_requests::{FILE_STATE_STAGES, KEEPALIVE_STAGES, LostRequest, LostStage};
use super::queries::MdtReply;
use super::superseded::has_newer_remove;
use super::{Decision, Mdt};
use crate::context::Context;
use crate::effect::{Effect, Effects};
use crate::ids::Handle;
use crate::outcome::Outcome;
use crate::table::{COMPLETED_BEFORE, LISTED, LOST_AT_MDT, MAX_REQUESTS_PER_FILE, State};

/// The maximum number of unanswered queries about lost requests.
const MAX_UNANSWERED: usize = 128;
/// The delay before the MDT is queried again about an unknown request. If the MDT fails to deliver a list, it
/// reports those requests as unknown until it sends them again.
const CONFIRM_AFTER: Duration = Duration::from_secs(30);
const FIRST_RETRY: Duration = Duration::from_secs(1);

impl Mdt {
    /// Sets a detached request aside until it is known whether the MDT still has it.
    pub(crate) fn investigate(&mut self, cx: &mut Context, handle: Handle, lost: LostRequest) {
        self.forget_check(handle);
        cx.table.enter(handle, State::Lost);
        self.lost.of.insert(handle, LostRequest { since: cx.now.mono, ..lost });
        self.lost.due.set(handle, cx.now.mono);
        self.arm_investigations(cx);
    }

    /// Returns whether another investigation can start.
    pub(crate) fn can_investigate(&self, cx: &Context) -> bool {
        cx.keepalive_interval().is_some() && !self.lost.is_full()
    }

    /// Starts to investigate a detached request that the MDT reported as unknown while it was running. Most
    /// likely it completed and its `done` was lost with the mover. Returns `false` if too many investigations
    /// are in progress.
    pub(crate) fn investigate_requeued(&mut self, cx: &mut Context, handle: Handle) -> bool {
        let has_room = !self.lost.is_full();
        if has_room {
            self.investigate(cx, handle, LostRequest::new(LostStage::First));
        }
        has_room
    }

    /// Marks the waiting ARCHIVEs that are older than a successful REMOVE of their file as already completed.
    /// They are duplicate deliveries, so they must not be resubmitted if the MDT does not know them.
    ///
    /// Age is compared by cookie, which the file's MDT assigns in ascending order. Time would not work,
    /// because a mover may report the REMOVE long after the MDT has accepted newer requests.
    pub(crate) fn copy_removed(&mut self, cx: &mut Context, remove: RequestKey) {
        for handle in cx.table.of_file(remove.fid, MAX_REQUESTS_PER_FILE) {
            let request = cx.table.at(handle);
            let older = request.cookie < remove.cookie;
            if older && request.kind == Kind::Archive && request.state != State::Running {
                cx.table.set(handle, COMPLETED_BEFORE, true);
            }
        }
    }

    /// Schedules the next investigation step, unless too many queries are unanswered.
    pub(crate) fn arm_investigations(&mut self, cx: &Context) {
        if self.lost.open_queries.len() < MAX_UNANSWERED
            && let Some(at) = self.lost.due.next()
        {
            // Use a deadline after now, so that the work runs in a separate step.
            self.timers.set(MdtTimer::LostRequest, at.max(Mono(cx.now.mono.0 + 1)));
        }
    }

    /// Schedules the request's next query with exponential backoff.
    pub(super) fn query_later(&mut self, cx: &Context, handle: Handle) {
        let longest = cx.keepalive_interval().unwrap_or(CONFIRM_AFTER).max(FIRST_RETRY);
        if let Some(lost) = self.lost.of.get_mut(&handle) {
            let wait = FIRST_RETRY.saturating_mul(1 << lost.tries.min(16)).min(longest);
            lost.tries += 1;
            self.lost.due.set(handle, cx.now.mono + wait);
        }
        self.arm_investigations(cx);
    }

    pub(super) fn query_now(&mut self, cx: &Context, handle: Handle, stage: LostStage) {
        if let Some(lost) = self.lost.of.get_mut(&handle) {
            lost.stage = stage;
            lost.tries = 0;
            self.lost.due.set(handle, cx.now.mono);
        }
        self.arm_investigations(cx);
    }

    /// Makes the next call to the MDT for each investigation that is due, until `MAX_UNANSWERED` calls are
    /// unanswered. Depending on the stage, the call is a query, a resubmission, or the successful completion
    /// of a REMOVE.
    pub(super) fn send_investigation_queries(&mut self, cx: &mut Context, effects: &mut Effects) {
        while self.lost.open_queries.len() < MAX_UNANSWERED {
            let Some(handle) = self.lost.due.pop(cx.now.mono) else { break };
            let Some(lost) = self.lost.of.get(&handle) else { continue };

            // The success would complete the restore that has the cookie now.
            if lost.stage == LostStage::ReportRemoval && self.taken_cookie(handle).is_some() {
                self.query_now(cx, handle, LostStage::CheckFile);
                continue;
            }

            let number = self.lost.open_queries.open(&mut cx.table, handle, ());
            let key = cx.table.at(handle).key();
            let call = match lost.stage {
                LostStage::ReportRemoval => {
                    let item = Box::new(cx.table.item(handle));
                    effects.visible.push(Effect::EndAtLustre { item, errno: 0 });
                    continue;
                }
                LostStage::Confirm | LostStage::Redelivery | LostStage::Acknowledged => {
                    self.reused_cookies.keepalive(cx, key, number)
                }
                LostStage::First | LostStage::StillNeeded | LostStage::CheckFile => {
                    LustreCall::State { key, number }
                }
                LostStage::Logged | LostStage::StillLogged => LustreCall::Logged { key, number },
                LostStage::Resubmit | LostStage::Renew => {
                    let mut item = Box::new(cx.table.item(handle));
                    self.prepare_resubmission(cx, &mut item, effects);
                    LustreCall::Request { item, number }
                }
            };
            effects.call_mdt(call);
        }
        self.arm_investigations(cx);
    }

    /// Handles evidence that the MDT knows a request: a successful keepalive or a repeated delivery.
    ///
    /// A request under investigation usually returns to its queue. For any other request, this only clears
    /// the flags that mark it as unconfirmed or lost.
    pub(super) fn known_at_mdt(&mut self, cx: &mut Context, handle: Handle) -> Decision {
        cx.table.set(handle, LISTED, false);
        let state = cx.table.at(handle).state;
        if state == State::Running {
            cx.table.set(handle, LOST_AT_MDT, false);
        }
        if state != State::Lost {
            return Decision::Wait;
        }

        // In most stages, the evidence ends the investigation.
        let has_open_query = self.lost.open_queries.get(&handle).is_some();
        let Some(lost) = self.lost.of.get_mut(&handle) else { return Decision::Requeue(handle) };
        match lost.stage {
            // A resubmission is in progress and may create a second request. Wait for its reply.
            LostStage::Resubmit if has_open_query => lost.was_redelivered = true,
            // The MDT is expected to know the old request.
            LostStage::Renew => {}
            // A mover has completed the request, so this evidence may be outdated. Remember it, because it
            // may also be a new delivery.
            LostStage::CheckFile | LostStage::ReportRemoval => lost.was_redelivered = true,
            _ => return Decision::Requeue(handle),
        }
        Decision::Wait
    }

    /// Handles a reply that the MDT does not know a request.
    ///
    /// A waiting request is investigated, unless too many investigations are in progress. `number` is that of
    /// the query, and matters only for a request that is already under investigation.
    pub(super) fn unknown_at_mdt(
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
                if !request.has(LOST_AT_MDT) {
                    tracing::info!(key = %request.key(), "MDT no longer knows a running request");
                    cx.table.set(handle, LOST_AT_MDT, true);
                }
                Decision::Wait
            }

            State::Queued | State::Oversized | State::WaitsForFile | State::Settling | State::Limited => {
                if request.has(COMPLETED_BEFORE) && request.kind != Kind::Restore {
                    // This is a duplicate delivery of a completed request, so it must not be resubmitted.
                    self.drop_duplicate_delivery(cx, handle)
                } else if self.lost.is_full() {
                    // The request's next keepalive gets the same reply, and tries again.
                    Decision::Wait
                } else {
                    Decision::Investigate(handle, LostRequest::forgotten())
                }
            }

            State::Lost => self.still_unknown_at_mdt(cx, handle, number, effects),
            // These states have their own queries in progress.
            State::Checking | State::Bound => Decision::Wait,
            State::Free | State::Detached => Decision::Wait,
        }
    }

    /// Continues an investigation after a keepalive has shown that the MDT does not know the request.
    ///
    /// The reply is ignored unless the investigation is waiting for the keepalive with this `number`.
    fn still_unknown_at_mdt(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        number: u64,
        effects: &mut Effects,
    ) -> Decision {
        let Some(stage) = self.lost.answered(handle, number, &KEEPALIVE_STAGES) else {
            return Decision::Wait;
        };
        let key = cx.table.at(handle).key();

        match stage {
            // A mover has failed this restore, so the reply suggests that the MDT has received that error.
            LostStage::Acknowledged => self.completion_acknowledged(cx, handle, effects),
            LostStage::Confirm => {
                cx.counts.forgotten_at_mdt += 1;
                tracing::info!(%key, "MDT confirmed that it does not know the request");
                self.query_now(cx, handle, LostStage::StillNeeded);
                Decision::Wait
            }

            // The remaining stage is `Redelivery`: a restore waits for the MDT to deliver it again.
            _ if self.has_timed_out(cx, handle) => {
                tracing::warn!(%key, "MDT did not deliver the forgotten restore again; dropping it");
                cx.counts.given_up += 1;
                Decision::Drop(handle)
            }
            _ => {
                self.query_later(cx, handle);
                Decision::Wait
            }
        }
    }

    fn has_timed_out(&self, cx: &Context, handle: Handle) -> bool {
        self.lost
            .of
            .get(&handle)
            .is_some_and(|lost| cx.now.mono.since(lost.since) >= investigation_timeout(cx))
    }

    /// Waits for the MDT to deliver a restore again, as it does after a restart.
    fn await_redelivery(&mut self, cx: &Context, handle: Handle) {
        if let Some(lost) = self.lost.of.get_mut(&handle) {
            lost.stage = LostStage::Redelivery;
        }
        self.query_later(cx, handle);
    }

    /// Schedules another keepalive for an investigated request after an inconclusive reply.
    pub(super) fn not_answered(&mut self, cx: &Context, handle: Handle, number: u64) {
        if self.lost.answered(handle, number, &KEEPALIVE_STAGES).is_some() {
            self.query_later(cx, handle);
        }
    }

    /// Closes the open query of a request in `stage`. Returns the request, or `None` if it was not waiting
    /// for this reply.
    pub(super) fn lost_answered(
        &mut self,
        cx: &Context,
        key: RequestKey,
        number: u64,
        stage: LostStage,
    ) -> Option<Handle> {
        cx.table.find(key).filter(|&handle| self.lost.answered(handle, number, &[stage]).is_some())
    }

    /// Schedules a second keepalive to confirm that the MDT does not know the request.
    fn confirm(&mut self, cx: &Context, handle: Handle) {
        let after = cx.keepalive_interval().map_or(CONFIRM_AFTER, |at| at.min(CONFIRM_AFTER));
        if let Some(lost) = self.lost.of.get_mut(&handle) {
            lost.stage = LostStage::Confirm;
            self.lost.due.set(handle, cx.now.mono + after);
        }
        self.arm_investigations(cx);
    }

    /// Continues an investigation with the HSM state of the request's file. The request is dropped unless its
    /// action is still needed.
    ///
    /// It is also dropped if it has completed before, or if a newer request for its file supersedes it. The
    /// reply is ignored if no investigation is waiting for it.
    pub(super) fn state_answered(
        &mut self,
        cx: &mut Context,
        reply: MdtReply<Result<FileState, i32>>,
        effects: &mut Effects,
    ) -> Decision {
        let MdtReply { key, number, value: state } = reply;
        let Some(handle) = cx.table.find(key) else { return Decision::Wait };
        let Some(stage) = self.lost.answered(handle, number, &FILE_STATE_STAGES) else {
            return Decision::Wait;
        };
        let kind = cx.table.at(handle).kind;
        let is_copy_gone = self.is_copy_gone(cx, handle);

        let is_needed = match state {
            Ok(state) if is_copy_gone && state.is_released() => {
                tracing::error!(
                    %key,
                    "data lost: the file was released after a mover had removed its archived copy"
                );
                false
            }
            Ok(state) => is_action_needed(kind, state),
            // The copy of a deleted file may still have to be removed.
            Err(ENOENT) => kind == Kind::Remove && !is_copy_gone,
            // Without evidence that the action was done, assume that it is still needed.
            Err(_) if stage != LostStage::CheckFile => true,
            // A mover has already run the request, so it is repeated only with evidence that it is needed.
            Err(errno) => {
                cx.counts.unanswered += 1;
                if errno != ENOSYS && !self.has_timed_out(cx, handle) {
                    self.query_later(cx, handle);
                    return Decision::Wait;
                }
                tracing::warn!(
                    %key, errno,
                    "cannot query the file's state to find out why the request failed; treating the failure \
                     as final"
                );
                false
            }
        };

        // Our mover has failed, and yet the action is done.
        if stage == LostStage::CheckFile && state.is_ok() && !is_needed && !is_copy_gone {
            self.lost.second_copytool.count_request_done_elsewhere(cx.now.mono);
        }

        // Do not resubmit a request that has completed before. This does not apply to restores, which the MDT
        // delivers again by itself.
        let has_completed_before = kind != Kind::Restore && cx.table.at(handle).has(COMPLETED_BEFORE);
        if !is_needed || has_completed_before {
            if is_copy_gone {
                self.forget_removed(key.fid, effects);
            }
            self.end_copy_search(cx, handle, effects);
            return Decision::Drop(handle);
        }

        // A resubmission would put the request behind a newer one that undoes it.
        let is_outdated = match kind {
            Kind::Remove => self.is_superseded(cx, handle),
            Kind::Archive => stage != LostStage::First && has_newer_remove(cx, key),
            Kind::Restore => false,
        };
        if is_outdated {
            tracing::info!(%key, "not resubmitting the request: a newer request for its file supersedes it");
            self.end_copy_search(cx, handle, effects);
            return Decision::Drop(handle);
        }

        self.continue_with_needed_request(cx, handle, stage);
        Decision::Wait
    }

    /// Starts the next stage of an investigation, after the query of `stage` has shown that the action is
    /// still needed.
    fn continue_with_needed_request(&mut self, cx: &mut Context, handle: Handle, stage: LostStage) {
        let request = cx.table.at(handle);
        let key = request.key();

        match stage {
            // One reply does not prove the loss. A request from a saved list may not even belong to this MDT.
            LostStage::First if request.has(LISTED) => self.query_now(cx, handle, LostStage::Logged),
            // Send a second keepalive after a delay.
            LostStage::First => self.confirm(cx, handle),

            // The MDT has confirmed the loss.
            LostStage::StillNeeded => match request.kind {
                Kind::Restore => {
                    tracing::info!(%key, "waiting for the MDT to deliver the forgotten restore again");
                    self.await_redelivery(cx, handle);
                }
                // The REMOVE may have completed in another term, and the file may have been archived again
                // since.
                Kind::Remove if cx.leadership.is_some() && !self.is_copy_gone(cx, handle) => {
                    self.query_now(cx, handle, LostStage::StillLogged);
                }
                Kind::Remove | Kind::Archive => {
                    tracing::info!(%key, "MDT has forgotten the request; resubmitting it");
                    self.query_now(cx, handle, LostStage::Resubmit);
                }
            },

            // The remaining stage is `CheckFile`: a mover has run the request.
            _ => {
                let lost = self.lost.of.get_mut(&handle);
                let may_be_redelivered = lost.is_some_and(|lost| std::mem::take(&mut lost.was_redelivered));
                if may_be_redelivered {
                    tracing::info!(
                        %key,
                        "request is still needed and the MDT may have delivered it again; checking with the \
                         MDT"
                    );
                    self.query_now(cx, handle, LostStage::Confirm);
                } else {
                    cx.counts.forgotten_at_mdt += 1;
                    tracing::info!(%key, "request is still needed but unknown to the MDT; resubmitting it");
                    self.query_now(cx, handle, LostStage::Resubmit);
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
        if let Some(handle) = self.lost_answered(cx, key, number, LostStage::StillLogged) {
            return self.resubmit_if_logged(cx, handle, logged);
        }

        let Some(handle) = self.lost_answered(cx, key, number, LostStage::Logged) else {
            return Decision::Wait;
        };
        let action = cx.table.at(handle).kind.action();
        match logged {
            // The request is real. Continue as for any request that the MDT has reported as unknown once.
            Ok(Some(logged)) if logged == action => {
                cx.table.set(handle, LISTED, false);
                self.confirm(cx, handle);
            }
            Err(errno) if TRANSIENT_ERRNOS.contains(&errno) => self.query_later(cx, handle),
            // The log has no action or another one for the file, or the query has failed permanently.
            _ => {
                tracing::warn!(
                    %key, %action,
                    "dropping a request that a list or a mover reported: its MDT does not know it"
                );
                cx.counts.late_deliveries += 1;
                return Decision::Drop(handle);
            }
        }
        Decision::Wait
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
            // A deleted file cannot have a newer copy.
            Ok(Some(Action::Remove)) | Err(ENOENT) => {
                tracing::info!(%key, "MDT has forgotten the REMOVE; resubmitting it");
                self.query_now(cx, handle, LostStage::Resubmit);
            }
            Err(errno) if TRANSIENT_ERRNOS.contains(&errno) => self.query_later(cx, handle),

            // Without evidence that the REMOVE is still open, a resubmission could delete a newer copy.
            _ => {
                tracing::warn!(
                    %key,
                    "dropping a REMOVE that is not in the MDT's log: it has probably completed"
                );
                cx.counts.late_deliveries += 1;
                return Decision::Drop(handle);
            }
        }
        Decision::Wait
    }

    /// Handles the MDT's reply to the resubmission of a lost request.
    ///
    /// The old request is dropped if the MDT has accepted the new one or has rejected it permanently. After a
    /// transient error, the resubmission is repeated for up to a week. The reply is ignored if no
    /// investigation is waiting for it.
    pub(super) fn request_answered(
        &mut self,
        cx: &mut Context,
        reply: MdtReply<i32>,
        effects: &mut Effects,
    ) -> Decision {
        let MdtReply { key, number, value: errno } = reply;
        // An ARCHIVE that is not lost is also resubmitted, if a REMOVE has cleared its file's flag `exists`.
        if let Some(handle) = self.lost_answered(cx, key, number, LostStage::Renew) {
            return self.renewal_answered(cx, handle, errno, effects);
        }

        let Some(handle) = self.lost_answered(cx, key, number, LostStage::Resubmit) else {
            return Decision::Wait;
        };
        let was_redelivered = self.lost.of.get(&handle).is_some_and(|lost| lost.was_redelivered);
        let is_transient = TRANSIENT_ERRNOS.contains(&errno) || errno == ENOSYS;

        match errno {
            // The MDT has delivered the old request in the meantime, so that one still has to run.
            _ if was_redelivered => {
                tracing::info!(%key, "MDT still knows the original request; requeuing it");
                Decision::Requeue(handle)
            }

            // The new request arrives with a cookie of its own.
            0 => {
                tracing::info!(%key, "resubmitted the forgotten request");
                cx.counts.requested_again += 1;
                Decision::Drop(handle)
            }

            _ if is_transient && self.lost.may_keep_retrying(handle, cx.now.mono) => {
                cx.counts.unanswered += 1;
                self.query_later(cx, handle);
                Decision::Wait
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
                Decision::DropAs(handle, Outcome::Dropped, errno)
            }
        }
    }

    /// Handles the MDT's reply to the resubmission of an ARCHIVE that it still has.
    ///
    /// The old request is failed with EALREADY even if the resubmission succeeded. Only a transient error
    /// keeps it: the resubmission is then repeated for up to a week.
    fn renewal_answered(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        errno: i32,
        effects: &mut Effects,
    ) -> Decision {
        match errno {
            // ENOENT means that the file was deleted.
            0 | ENOENT => {}
            _ if TRANSIENT_ERRNOS.contains(&errno) && self.lost.may_keep_retrying(handle, cx.now.mono) => {
                self.query_later(cx, handle);
                return Decision::Wait;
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
        match self.known_at_mdt(cx, handle) {
            Decision::Wait => self.bound_redelivered(cx, handle, dfid, effects),
            decision => decision,
        }
    }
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
