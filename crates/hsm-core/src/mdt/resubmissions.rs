//! Handles the replies that lead to the resubmission of a request under investigation (`restarts.rs`): the
//! entry in the MDT's log, and the result of the resubmission itself.

use coordinatool_hsm_protocol::action::{Action, Kind};
use coordinatool_hsm_protocol::errno::{EALREADY, ENOENT, TRANSIENT_ERRNOS};

use super::lost_requests::InvestigationStage;
use super::queries::MdtReply;
use super::{Decision, Mdt};
use crate::context::Context;
use crate::effect::Effects;
use crate::errno::SUCCESS;
use crate::ids::Handle;
use crate::outcome::Outcome;
use crate::table::{MAY_BE_DUPLICATE, UNCONFIRMED_BY_MDT};

impl Mdt {
    /// Handles the reply to a query of the MDT's log for an unconfirmed request. The reply is the action that
    /// the log has for the request's file.
    ///
    /// After a restart, the MDT has forgotten the request, but its log still has it. An outdated request, or
    /// one from another file system, is not in the log.
    pub(super) fn log_answered(
        &mut self,
        cx: &mut Context,
        reply: MdtReply<Result<Option<Action>, i32>>,
    ) -> Decision {
        let MdtReply { key, number, value: logged } = reply;
        // With failover, the same query is also sent before a forgotten REMOVE is resubmitted. Handle that
        // case first.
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
            // The log shows that the request exists on this MDT. Continue as for any other request after the
            // MDT's first reply that the request is unknown.
            Ok(Some(logged)) if logged == action => {
                cx.table.clear_flags(handle, UNCONFIRMED_BY_MDT);
                self.confirm_loss_later(cx, handle);
            }
            Err(errno) if TRANSIENT_ERRNOS.contains(&errno) => self.repeat_query_later(cx, handle),
            // The log has no action or a different action for the file, or the query has failed permanently.
            _ => {
                tracing::warn!(
                    %key, %action,
                    "dropping a request that was found in a listing or reported by a mover: its MDT does \
                     not know the request"
                );
                return drop_as_outdated(cx, handle);
            }
        }
        Decision::NoAction
    }

    /// Handles a REMOVE that the MDT has forgotten. Resubmits the REMOVE if it is still in the MDT's log, and
    /// drops it if it has completed.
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
        // A resubmission is also used to replace an ARCHIVE that the MDT still has. Handle that case first.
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
            // The MDT has delivered the old request again in the meantime, so the old request still has to
            // run.
            _ if was_redelivered => {
                tracing::info!(%key, "MDT still knows the original request; requeuing it");
                // The delivery may be the late duplicate of one that has completed. The new request then suffices.
                if errno == SUCCESS && cx.table.at(handle).kind != Kind::Restore {
                    cx.table.set_flags(handle, MAY_BE_DUPLICATE);
                }
                Decision::RequeueAtFront(handle)
            }

            // Drop the old request. The MDT will deliver the new request under a new cookie.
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

            // Add the request to the list of failed requests, so that an operator sees it and can retry it.
            _ => {
                tracing::error!(%key, errno, "MDT rejected the resubmitted request; dropping it");
                cx.counts.given_up += 1;
                self.add_to_failed(cx, handle, errno, effects);
                Decision::DropWithOutcome(handle, Outcome::Dropped, errno)
            }
        }
    }

    /// Handles the MDT's reply to a resubmission that replaces an ARCHIVE. The MDT still has the old ARCHIVE.
    ///
    /// The replacement is needed because a REMOVE has cleared the file's flag `exists`. The MDT sets that
    /// flag only when it sends a request. A file that lacks the flag is never marked dirty.
    ///
    /// The old request is failed with EALREADY even if the resubmission succeeded. The old request stays only
    /// after a transient error: the resubmission is then repeated for up to a week.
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

        // Whatever the reply was, the old request must not run. EALREADY is the only error that leaves the
        // file as it is.
        Decision::Fail(handle, EALREADY)
    }
}

/// Drops a request that is no longer open at its MDT. It is counted with the duplicate deliveries.
fn drop_as_outdated(cx: &mut Context, handle: Handle) -> Decision {
    cx.counts.late_deliveries += 1;
    Decision::Drop(handle)
}
