//! Handles completions that the MDT may not have received, because it restarted or the mover reported to the
//! wrong MDT.
//!
//! An *investigation* is a series of queries that finds out whether an MDT still has a request, and resubmits
//! the request if necessary. A restore is *bound* to a mover if the MDT accepts its completion only from that
//! mover.

use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::errno::{ECANCELED, ENOENT, EVICTION_ERRNOS};

use super::lost_requests::{InvestigatedError, Investigation, InvestigationStage};
use super::missing_copies::{CopySearch, is_restore_without_copy};
use super::retries::FollowUp;
use super::{Decision, Mdt};
use crate::context::Context;
use crate::effect::Effects;
use crate::errno::SUCCESS;
use crate::ids::Handle;
use crate::outcome::ArchiveAtFault;
use crate::table::{
    CLAIMED_BY_MOVER, FAILED_ONCE, MAY_BE_DUPLICATE, MAY_PREDATE_DAEMON, MOVER_RECONNECTED, REDELIVERED,
    UNKNOWN_TO_MDT,
};

/// The result of one attempt at a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Completion<'a> {
    pub handle: Handle,
    /// The mover's id; empty for a request that failed without a mover.
    pub mover: &'a str,
    /// 0 or a positive errno.
    pub status: i32,
}

/// Whether the MDT has rejected a mover's completion, as far as that mover can tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Acknowledgement {
    /// The mover reported a rejection.
    Rejected,
    /// The MDT did not reject the completion: the mover uses our library, which reports every rejection.
    NotRejected,
    /// The mover cannot distinguish a rejection from an error of its copytool.
    Unknown,
}

/// The next step for a request that a mover has finished.
pub(crate) enum AfterCompletion {
    /// The request is complete.
    Final,
    /// Investigate the request, because the MDT may still be waiting for it.
    Investigate(Investigation),
    /// Requeue the request, because the MDT has delivered it again in the meantime.
    Requeue,
    /// Fail and resubmit the restore, because it is bound to a previous mover.
    FailAndResubmit,
}

impl Mdt {
    /// Records the result of a request that was not cancelled, and decides its next step.
    ///
    /// A success deletes the file's failed requests that it makes obsolete. For an error, `archive_at_fault`
    /// tells whether the archive has caused it, which determines how the request is retried.
    pub(crate) fn completed_by_mover(
        &mut self,
        cx: &mut Context,
        completion: Completion<'_>,
        archive_at_fault: ArchiveAtFault,
        effects: &mut Effects,
    ) -> AfterCompletion {
        let Completion { handle, mover, status } = completion;
        if status == SUCCESS {
            self.clear_failure(cx.table.target(handle), effects);
            self.clear_obsolete_failures(cx.table.target(handle), effects);
            return AfterCompletion::Final;
        }

        let request = cx.table.at(handle);
        let kind = request.kind;
        let was_redelivered = request.has(REDELIVERED);
        let follow_up = match archive_at_fault {
            _ if was_redelivered => FollowUp::RunAgain,
            ArchiveAtFault::No => FollowUp::Retry,
            ArchiveAtFault::Perhaps => FollowUp::RetryArchiveSuspected,
            ArchiveAtFault::Yes => FollowUp::RetryWithoutLimit,
        };
        // The ENOENT of a restore may have come from the MDT instead of the archive. Such a failure is
        // recorded later, when it is known where the error came from.
        if !is_restore_without_copy(cx, handle, status) {
            self.record_failure(cx, completion, follow_up, effects);
        }

        // Readers stay blocked if the MDT has not received the error.
        if kind == Kind::Restore
            && let Some(investigation) = self.investigation_for_failed_restore(cx, handle, status)
        {
            return AfterCompletion::Investigate(Investigation { mover: mover.to_owned(), ..investigation });
        }

        if was_redelivered {
            cx.table.clear_flags(handle, REDELIVERED);
            // The MDT may have delivered an archive or remove twice although it is needed only once, so mark
            // the request for a check before its next dispatch. A restore needs no such check: the MDT
            // delivers it again after a restart, and it is still needed.
            cx.table.assign_flags(handle, MAY_BE_DUPLICATE, kind != Kind::Restore);
            return AfterCompletion::Requeue;
        }

        // The MDT accepts this restore's completion only from the mover that began it, so it needs a new
        // request.
        if self.was_rejected_as_bound(cx, handle, status) {
            AfterCompletion::FailAndResubmit
        } else {
            AfterCompletion::Final
        }
    }

    /// Decides whether the error of an archive or remove may have come from a restarted MDT instead of the
    /// copytool. If so, returns an investigation that finds out whether the request must be resubmitted.
    ///
    /// Returns `None` if keepalives are disabled or too many investigations are in progress. The error is
    /// also remembered for a day, so that a copytool that always returns it is not retried forever.
    pub(crate) fn investigation_for_error(
        &mut self,
        cx: &Context,
        handle: Handle,
        status: i32,
        acknowledgement: Acknowledgement,
    ) -> Option<Investigation> {
        let request = cx.table.at(handle);
        let key = request.key();
        let kind = request.kind;
        // While the request was running, the MDT has replied to a keepalive that it does not know the
        // request.
        let lost_at_mdt = request.has(UNKNOWN_TO_MDT);
        let was_rejected = acknowledgement == Acknowledgement::Rejected;

        // A restarting MDT evicts its clients, so the error may be due to an eviction. `NotRejected` rules
        // this out, because a mover with our library reports an eviction as a rejected completion.
        let may_be_evicted =
            EVICTION_ERRNOS.contains(&status) && acknowledgement != Acknowledgement::NotRejected;

        // A restarted MDT rejects a completion with ENOENT. If the MDT is known to have forgotten the
        // request, it has not received the mover's error, whatever that error is.
        let may_have_missed_mdt =
            status == ENOENT || may_be_evicted || (lost_at_mdt && ![SUCCESS, ECANCELED].contains(&status));
        // Restores have their own rules, because the MDT delivers restores again by itself.
        if kind == Kind::Restore || !may_have_missed_mdt || !self.can_investigate(cx) {
            return None;
        }

        // An MDT that has forgotten this request may have forgotten the queued ARCHIVEs too.
        if was_rejected && status == ENOENT {
            self.restart_checks.suspect_restart(cx.now.mono);
        }

        // If nothing shows that the MDT has lost the request, an error that occurs again comes from the
        // copytool, and is final.
        let error = InvestigatedError { fid: key.fid, kind, may_be_evicted };
        let is_new_error = self.investigations.recent_investigations.insert(error, cx.now.mono);
        if !is_new_error && !lost_at_mdt && !was_rejected {
            return None;
        }

        tracing::info!(
            %key, status, lost_at_mdt,
            "request failed; checking whether the MDT received the completion"
        );
        // An MDT that was only briefly unreachable still has the request, so send a keepalive first.
        if may_be_evicted && !lost_at_mdt {
            return Some(Investigation::new(InvestigationStage::ConfirmLoss));
        }

        // The MDT may have delivered the request again after it had rejected the completion. A resubmission would
        // then leave the original to time out.
        let was_redelivered = cx.table.at(handle).has(REDELIVERED);
        Some(Investigation {
            was_redelivered,
            ..Investigation::new(InvestigationStage::CheckFileAfterAttempt)
        })
    }

    /// Returns an investigation for a failed restore that the MDT may still be waiting for.
    ///
    /// The error may have come from the MDT, if it restarted or the copytool reported to the wrong MDT. Few
    /// movers can detect this.
    ///
    /// If the MDT still has the restore, it is run once more. If the MDT is still waiting after that, the
    /// coordinator reports the error itself, so that readers do not have to wait for the MDT's timeout.
    fn investigation_for_failed_restore(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        status: i32,
    ) -> Option<Investigation> {
        // No investigation can start if keepalives are disabled or too many are in progress.
        if !self.can_investigate(cx) || [SUCCESS, ECANCELED].contains(&status) {
            return None;
        }

        // If this attempt began before the daemon started, or before its mover claimed the request or
        // reconnected, the coordinator has not observed the attempt from start to end. The coordinator may
        // then have missed that the MDT delivered the restore again.
        let request = cx.table.at(handle);
        let key = request.key();
        let may_have_missed_delivery = request.has(MAY_PREDATE_DAEMON | CLAIMED_BY_MOVER | MOVER_RECONNECTED);

        // No query is needed if the restore already has a next step. It runs again if the MDT has delivered
        // it again, and it is resubmitted if it is bound to another mover.
        let has_next_step = request.has(REDELIVERED) || self.was_rejected_as_bound(cx, handle, status);
        if has_next_step && !may_have_missed_delivery {
            return None;
        }

        // A restore gets two attempts. An attempt counts only if the coordinator has observed it from start
        // to end. `MAY_PREDATE_DAEMON` is cleared, because the next attempt will start under this daemon.
        let is_second_attempt = !may_have_missed_delivery && request.has(FAILED_ONCE);
        cx.table.clear_flags(handle, MAY_PREDATE_DAEMON);
        if !may_have_missed_delivery {
            cx.table.set_flags(handle, FAILED_ONCE);
        }

        tracing::info!(%key, status, "restore failed; checking whether the MDT received the completion");
        Some(Investigation {
            status,
            is_last_attempt: is_second_attempt,
            ..Investigation::new(InvestigationStage::ConfirmErrorArrived)
        })
    }

    /// Returns the mover and the errno of a failed request that is being investigated.
    fn reported_failure(&self, handle: Handle) -> (Option<String>, i32) {
        self.investigations
            .by_request
            .get(&handle)
            .map_or((None, ENOENT), |investigation| (Some(investigation.mover.clone()), investigation.status))
    }

    fn was_rejected(&self, handle: Handle) -> bool {
        self.investigations.by_request.get(&handle).is_some_and(|investigation| investigation.was_rejected)
    }

    /// Handles a successful keepalive, which shows that the MDT knows the request.
    ///
    /// If the request is a restore whose last attempt has failed, the MDT should no longer have it. The
    /// coordinator then fails the restore at the MDT itself, and the error is final.
    pub(super) fn keepalive_succeeded(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        number: u64,
        effects: &mut Effects,
    ) -> Decision {
        let investigation = self.investigations.by_request.get(&handle);
        let has_failed_twice = investigation.is_some_and(|investigation| {
            investigation.stage == InvestigationStage::ConfirmErrorArrived && investigation.is_last_attempt
        });
        if !has_failed_twice {
            return self.mdt_knows_request(cx, handle);
        }
        // If the keepalive was sent before the failure, its reply does not prove that the MDT has missed the
        // error.
        if self
            .investigations
            .close_query(handle, number, &[InvestigationStage::ConfirmErrorArrived])
            .is_none()
        {
            return self.mdt_knows_request(cx, handle);
        }

        self.report_restore_error(cx, handle, effects)
    }

    /// Fails a restore at its MDT with the error of its last mover.
    fn report_restore_error(&mut self, cx: &mut Context, handle: Handle, effects: &mut Effects) -> Decision {
        // The movers' errors for this restore have not reached the MDT, so readers would wait until the MDT's
        // timeout.
        let (mover, status) = self.reported_failure(handle);
        let item = cx.table.item(handle);
        tracing::warn!(
            key = %item.key(), status,
            "MDT is still waiting for a restore after two failed attempts; reporting the error to the MDT \
             directly"
        );

        let has_store_record = self.store_completion(cx, &item, status, effects);
        // An error that came from the MDT says nothing about the copy.
        if !self.was_rejected(handle) {
            self.continue_search_if_copy_missing(
                cx,
                CopySearch { handle, tried: mover.as_slice(), status },
                effects,
            );
        }
        self.send_completion(item, status, has_store_record, effects);
        Decision::ErrorIsFinal(handle, status)
    }

    /// Handles the MDT's reply that it no longer knows a failed restore. Such a reply suggests that the MDT
    /// has received the mover's completion.
    ///
    /// The mover's error is final after two such replies. If the MDT had rejected the completion, the
    /// investigation continues instead.
    pub(super) fn failed_restore_is_unknown(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        effects: &mut Effects,
    ) -> Decision {
        if let Some(investigation) = self.investigations.by_request.get_mut(&handle)
            && !investigation.was_unknown_once
        {
            // Wait for a second reply that the restore is unknown. The first reply may belong to a query that
            // was sent before the MDT delivered the restore again.
            investigation.was_unknown_once = true;
            self.repeat_query_later(cx, handle);
            return Decision::NoAction;
        }

        // If the MDT rejected the mover's completion, the MDT had already forgotten the restore. If a restart
        // was the cause, the MDT delivers the restore again.
        if self.was_rejected(handle) {
            self.enter_stage(cx, handle, InvestigationStage::CheckFileAfterLoss);
            return Decision::NoAction;
        }

        let (mover, status) = self.reported_failure(handle);
        self.continue_search_if_copy_missing(
            cx,
            CopySearch { handle, tried: mover.as_slice(), status },
            effects,
        );
        Decision::ErrorIsFinal(handle, status)
    }
}
