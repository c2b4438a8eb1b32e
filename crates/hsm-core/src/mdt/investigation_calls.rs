//! Schedules and makes the calls to the MDT for the investigations that `restarts.rs` describes.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_hsm_protocol::errno::{ENOSYS, TRANSIENT_ERRNOS};
use coordinatool_hsm_protocol::lustre_call::LustreCall;

use super::lost_requests::{Investigation, InvestigationStage, KEEPALIVE_STAGES};
use super::{Mdt, MdtTimer};
use crate::context::Context;
use crate::effect::{Effect, Effects};
use crate::errno::SUCCESS;
use crate::ids::Handle;
use crate::table::State;

/// The maximum number of unanswered queries about lost requests.
const MAX_UNANSWERED: usize = 128;
/// The delay before the MDT is queried again about an unknown request. If the MDT fails to deliver a list of
/// requests, it reports the requests of that list as unknown until it sends them again.
const CONFIRM_AFTER: Duration = Duration::from_secs(30);
const FIRST_RETRY: Duration = Duration::from_secs(1);
/// A power cut can take a restore out of the MDT's log, so that it never comes again. Giving up early only costs
/// the restore its place in the queue, because a later delivery has all its data.
const MAX_REDELIVERY_WAIT: Duration = Duration::from_secs(480);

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

            // A restarted MDT has given this REMOVE's cookie to a restore, and reporting the REMOVE's success
            // would complete that restore. Find out instead whether the file needs a new REMOVE.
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
                    // Mark a REMOVE as resubmitted, so that its new cookie does not make it run after a newer
                    // ARCHIVE.
                    self.prepare_resubmission(cx, &mut item, effects);
                    LustreCall::Request { item, number }
                }
            };
            effects.call_mdt(call);
        }
        self.schedule_investigations(cx);
    }

    pub(super) fn has_timed_out(&self, cx: &Context, handle: Handle) -> bool {
        self.investigations.by_request.get(&handle).is_some_and(|investigation| {
            cx.now.mono.since(investigation.since) >= investigation_timeout(cx, investigation.stage)
        })
    }

    /// Waits for the MDT to deliver a restore again, as it does after a restart.
    pub(super) fn await_redelivery(&mut self, cx: &Context, handle: Handle) {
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
    pub(super) fn confirm_loss_later(&mut self, cx: &Context, handle: Handle) {
        let after = cx.keepalive_interval().map_or(CONFIRM_AFTER, |at| at.min(CONFIRM_AFTER));
        if let Some(investigation) = self.investigations.by_request.get_mut(&handle) {
            investigation.stage = InvestigationStage::ConfirmLoss;
            self.investigations.next_query.set(handle, cx.now.mono + after);
        }
        self.schedule_investigations(cx);
    }
}

/// Returns how long an investigation waits for the MDT to deliver a restore again or to report a file's
/// state.
fn investigation_timeout(cx: &Context, stage: InvestigationStage) -> Duration {
    let timeout = cx.request_timeout();
    let timeout = if timeout.is_zero() { Duration::from_secs(3600) } else { timeout };
    if stage == InvestigationStage::AwaitRedelivery { timeout.min(MAX_REDELIVERY_WAIT) } else { timeout }
}
