//! Handles completions that the MDT may not have received, because it restarted or the mover reported to the
//! wrong MDT.

use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::errno::{ECANCELED, ENOENT};

use super::lost_requests::{LostRequest, LostStage};
use super::missing_copies::{CopySearch, is_restore_without_copy};
use super::retries::FollowUp;
use super::{Decision, Mdt};
use crate::context::Context;
use crate::effect::Effects;
use crate::errno::{EIO, ENOTCONN, ESHUTDOWN};
use crate::ids::Handle;
use crate::outcome::Blame;
use crate::table::{
    CLAIMED, COMPLETED_BEFORE, LOST_AT_MDT, RECOVERED, REDELIVERED, REJOINED, UNACKNOWLEDGED,
};

/// The errors of operations that an MDT restart interrupted. A restarting MDT evicts clients that do not
/// recover in time. It always evicts clients on its own node that are mounted without `localrecov` (Lustre
/// ptlrpc/client.c `ptlrpc_import_delay_req`).
const EVICTION_ERRNOS: [i32; 3] = [EIO, ENOTCONN, ESHUTDOWN];

/// The result of one attempt at a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Completion<'a> {
    pub handle: Handle,
    /// The mover's id; empty for a request that failed without a mover.
    pub mover: &'a str,
    /// 0 or a positive errno.
    pub status: i32,
}

/// Whether the MDT rejected the completion of a copytool that had succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Acknowledgement {
    /// The mover reported a rejection.
    Rejected,
    /// The mover uses our library, and would have reported a rejection.
    NotRejected,
    /// The mover cannot distinguish a rejection from an error of its copytool.
    Unknown,
}

/// The next step for a request that a mover has finished.
pub(crate) enum AfterCompletion {
    /// The request is complete.
    Final,
    /// Investigate the request, because the MDT may still be waiting for it.
    Investigate(LostRequest),
    /// Requeue the request, because the MDT has delivered it again in the meantime.
    Requeue,
    /// Fail and resubmit the restore, because it is bound to a previous mover.
    Unbind,
}

impl Mdt {
    /// Records the result of a request that was not cancelled, and decides its next step.
    ///
    /// A success deletes the file's failed requests that it makes obsolete. For an error, `blame` tells
    /// whether the archive has caused it, which determines how the request is retried.
    pub(crate) fn completed_by_mover(
        &mut self,
        cx: &mut Context,
        completion: Completion<'_>,
        blame: Blame,
        effects: &mut Effects,
    ) -> AfterCompletion {
        let Completion { handle, mover, status } = completion;
        if status == 0 {
            self.clear_failure(cx.table.target(handle), effects);
            self.clear_opposite_failure(cx.table.target(handle), effects);
            return AfterCompletion::Final;
        }

        let request = cx.table.at(handle);
        let kind = request.kind;
        let was_redelivered = request.has(REDELIVERED);
        let then = match blame {
            _ if was_redelivered => FollowUp::Again,
            Blame::No => FollowUp::Retry,
            Blame::Perhaps => FollowUp::Suspect,
            Blame::Yes => FollowUp::Resume,
        };
        // `check_missing_copy` records such a failure once it is clear that the error did not come from the
        // MDT.
        if !is_restore_without_copy(cx, handle, status) {
            self.record_failure(cx, completion, then, effects);
        }

        // Readers stay blocked if the MDT has not received the error.
        if kind == Kind::Restore
            && let Some(lost) = self.investigation_for_failed_restore(cx, handle, status)
        {
            return AfterCompletion::Investigate(LostRequest { mover: mover.to_owned(), ..lost });
        }

        if was_redelivered {
            cx.table.set(handle, REDELIVERED, false);
            // An archive or remove may have been delivered twice although it is needed only once, so have it
            // checked first. A restore is delivered again after an MDT restart, and is still needed.
            cx.table.set(handle, COMPLETED_BEFORE, kind != Kind::Restore);
            return AfterCompletion::Requeue;
        }

        if self.was_rejected_as_bound(cx, handle, status) {
            AfterCompletion::Unbind
        } else {
            AfterCompletion::Final
        }
    }

    /// Returns an investigation for an archive or remove whose error may have come from the MDT. This applies
    /// to ENOENT, to eviction errors, and to any error after the MDT had forgotten the request.
    ///
    /// Returns `None` if keepalives are disabled or too many investigations are in progress. The error is
    /// also remembered for a day. A similar error for the same file and action is then investigated only with
    /// evidence that the MDT has lost or rejected the request.
    pub(crate) fn investigation_for_error(
        &mut self,
        cx: &Context,
        handle: Handle,
        status: i32,
        acknowledgement: Acknowledgement,
    ) -> Option<LostRequest> {
        let request = cx.table.at(handle);
        let key = request.key();
        let kind = request.kind;
        let lost_at_mdt = request.has(LOST_AT_MDT);
        let was_rejected = acknowledgement == Acknowledgement::Rejected;
        // A mover with our library would have reported an error of the MDT as a rejection.
        let may_be_evicted =
            EVICTION_ERRNOS.contains(&status) && acknowledgement != Acknowledgement::NotRejected;

        // A copytool's own error never reaches an MDT that has forgotten the request.
        let may_have_missed_mdt =
            status == ENOENT || may_be_evicted || (lost_at_mdt && ![0, ECANCELED].contains(&status));
        if kind == Kind::Restore || !may_have_missed_mdt || !self.can_investigate(cx) {
            return None;
        }

        // An MDT that has forgotten this request may have forgotten the queued ARCHIVEs too.
        if was_rejected && status == ENOENT {
            self.restart_checks.suspect_restart(cx.now.mono);
        }

        // Without evidence against the MDT, a repeated error is the copytool's own, and is final.
        let is_new_error =
            self.lost.recent_investigations.insert((key.fid, kind, may_be_evicted), cx.now.mono);
        if !is_new_error && !lost_at_mdt && !was_rejected {
            return None;
        }

        tracing::info!(
            %key, status, lost_at_mdt,
            "request failed; checking whether the MDT received the completion"
        );
        // An MDT that was only briefly unreachable still has the request, so send a keepalive first.
        Some(LostRequest::new(if may_be_evicted && !lost_at_mdt {
            LostStage::Confirm
        } else {
            LostStage::CheckFile
        }))
    }

    /// Returns an investigation for a failed restore that the MDT may still be waiting for.
    ///
    /// The error may have come from the MDT, if it restarted or the copytool reported to the wrong MDT. Few
    /// movers can detect this. The mover may also have started the restore before the daemon started, or
    /// before it claimed the restore or reconnected. A repeated delivery in that time can be missed: the
    /// previous run knew of it, it arrived while the restore was queued, or the mover repeats an earlier
    /// `done` whose reply it lost.
    ///
    /// If the MDT still has the restore, it is run once more. If the MDT is still waiting after that, the
    /// coordinator reports the error itself, so that readers do not have to wait for the MDT's timeout.
    fn investigation_for_failed_restore(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        status: i32,
    ) -> Option<LostRequest> {
        // No investigation can start if keepalives are disabled or too many are in progress.
        if !self.can_investigate(cx) || [0, ECANCELED].contains(&status) {
            return None;
        }

        // A restore that was delivered again is rerun without querying the MDT, and a bound one is
        // resubmitted. That is not enough if a delivery may have been missed.
        let request = cx.table.at(handle);
        let key = request.key();
        let may_have_missed_delivery = request.has(RECOVERED | CLAIMED | REJOINED);
        let has_next_step = request.has(REDELIVERED) || self.was_rejected_as_bound(cx, handle, status);
        if has_next_step && !may_have_missed_delivery {
            return None;
        }

        // Only an attempt that the coordinator has followed from its start counts as one of the two.
        // `UNACKNOWLEDGED` is set when the first one fails.
        let is_second_attempt = !may_have_missed_delivery && request.has(UNACKNOWLEDGED);
        cx.table.set(handle, RECOVERED, false);
        if !may_have_missed_delivery {
            cx.table.set(handle, UNACKNOWLEDGED, true);
        }

        tracing::info!(%key, status, "restore failed; checking whether the MDT received the completion");
        Some(LostRequest {
            status,
            is_last_attempt: is_second_attempt,
            ..LostRequest::new(LostStage::Acknowledged)
        })
    }

    /// Returns the mover and the errno of a failed request that is being investigated.
    fn reported_failure(&self, handle: Handle) -> (Option<String>, i32) {
        self.lost.of.get(&handle).map_or((None, ENOENT), |lost| (Some(lost.mover.clone()), lost.status))
    }

    fn was_rejected(&self, handle: Handle) -> bool {
        self.lost.of.get(&handle).is_some_and(|lost| lost.was_rejected)
    }

    /// Handles a successful keepalive, which shows that the MDT knows the request.
    ///
    /// If the request is a restore whose last attempt has failed, the MDT should no longer have it. The
    /// coordinator then fails the restore at the MDT itself, and the error is final.
    pub(super) fn alive_at_mdt(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        number: u64,
        effects: &mut Effects,
    ) -> Decision {
        let lost = self.lost.of.get(&handle);
        let has_failed_twice =
            lost.is_some_and(|lost| lost.stage == LostStage::Acknowledged && lost.is_last_attempt);
        if !has_failed_twice || self.lost.answered(handle, number, &[LostStage::Acknowledged]).is_none() {
            return self.known_at_mdt(cx, handle);
        }

        // The errors of the movers do not reach the MDT, and readers would wait until its timeout.
        let (mover, status) = self.reported_failure(handle);
        let item = cx.table.item(handle);
        tracing::warn!(
            key = %item.key(), status,
            "MDT is still waiting for a restore after two failed attempts; reporting the error to the MDT \
             directly"
        );

        let recorded = self.store_completion(cx, &item, status, effects);
        if !self.was_rejected(handle) {
            self.check_missing_copy(cx, CopySearch { handle, tried: mover.as_slice(), status }, effects);
        }
        self.send_completion(item, status, recorded, effects);
        Decision::ErrorIsFinal(handle, status)
    }

    /// Handles a reply that the MDT no longer knows a failed restore, which indicates that it received the
    /// completion.
    ///
    /// The mover's error is final after two such replies. If the MDT had rejected the completion, the
    /// investigation continues instead.
    pub(super) fn completion_acknowledged(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        effects: &mut Effects,
    ) -> Decision {
        if let Some(lost) = self.lost.of.get_mut(&handle)
            && !lost.was_unknown_once
        {
            // Require a second such reply: the first may belong to a query from before the MDT delivered the
            // restore again.
            lost.was_unknown_once = true;
            self.query_later(cx, handle);
            return Decision::Wait;
        }
        if self.was_rejected(handle) {
            // The MDT has forgotten the restore instead, and delivers it again if a restart was the cause.
            self.query_now(cx, handle, LostStage::StillNeeded);
            return Decision::Wait;
        }

        let (mover, status) = self.reported_failure(handle);
        // This has an effect only if the error means that the mover found no copy.
        self.check_missing_copy(cx, CopySearch { handle, tried: mover.as_slice(), status }, effects);
        Decision::ErrorIsFinal(handle, status)
    }
}
