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
//!
//! This file handles the evidence that the MDT has or lacks a request. `investigation_calls.rs` makes the
//! calls, and `needed_actions.rs` and `resubmissions.rs` handle the other replies.

use coordinatool_hsm_protocol::action::{Kind, RequestKey};
use lustreapi_sys::Fid;

use super::lost_requests::{Investigation, InvestigationStage, KEEPALIVE_STAGES};
use super::{Decision, Mdt};
use crate::context::Context;
use crate::effect::Effects;
use crate::ids::Handle;
use crate::table::{
    MAX_REQUESTS_PER_FILE, MAY_BE_DUPLICATE, Request, State, UNCONFIRMED_BY_MDT, UNKNOWN_TO_MDT,
};

impl Mdt {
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

        // The MDT has shown that it knows the request. In most stages, that ends the investigation.
        let has_open_query = self.investigations.open_queries.get(&handle).is_some();
        let Some(investigation) = self.investigations.by_request.get_mut(&handle) else {
            return Decision::RequeueAtFront(handle);
        };
        match investigation.stage {
            // A resubmission is in progress and may create a second request. The original request is requeued
            // once the MDT has replied to the resubmission.
            InvestigationStage::Resubmit if has_open_query => investigation.was_redelivered = true,
            // This stage replaces a request that the MDT still has. The MDT is therefore expected to know the
            // request, and the investigation continues.
            InvestigationStage::ReplaceArchive => {}
            // A mover has completed the request, and the MDT's reply or delivery may be from before that
            // completion. Set the mark anyway, because the MDT may really have delivered the request again.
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
            // The request may have just completed, with its `done` still on the way. So only mark it as
            // unknown to the MDT. The mark is used if the mover fails or disappears.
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
                    // No investigation can start now. The request's next keepalive gets the same reply, and
                    // this function then tries again.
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
                tracing::warn!(%key, "MDT lost the restore and did not deliver it again; dropping it");
                cx.counts.given_up += 1;
                Decision::Drop(handle)
            }
            _ => {
                self.repeat_query_later(cx, handle);
                Decision::NoAction
            }
        }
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

/// Returns whether a request that the MDT does not know is a second delivery of completed work, which must
/// not be resubmitted. The result is always `false` for a restore, because a restarting MDT does not yet know
/// the restores that it will deliver again.
pub(super) fn is_duplicate_delivery(request: &Request) -> bool {
    request.has(MAY_BE_DUPLICATE) && request.kind != Kind::Restore
}
