//! Decides whether a request under investigation (`restarts.rs`) still has to run. The decision depends on
//! the HSM state of the request's file.

use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::errno::{ENOENT, ENOSYS};
use coordinatool_hsm_protocol::lustre_call::FileState;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_RELEASED};

use super::lost_requests::{FILE_STATE_STAGES, InvestigationStage};
use super::queries::MdtReply;
use super::restarts::is_duplicate_delivery;
use super::superseded::has_newer_remove;
use super::{Decision, Mdt};
use crate::context::Context;
use crate::effect::Effects;
use crate::ids::Handle;
use crate::table::UNCONFIRMED_BY_MDT;

impl Mdt {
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

        // The file's state shows that the action is done, although our mover has failed. A copytool that
        // bypasses this daemon may have done it.
        if stage == InvestigationStage::CheckFileAfterAttempt && state.is_ok() && !is_needed && !is_copy_gone
        {
            self.investigations.second_copytool.count_request_done_elsewhere(cx.now.mono);
        }

        if !is_needed || is_duplicate_delivery(cx.table.at(handle)) {
            // The request is dropped and not resubmitted, so the record of its removed copy is no longer
            // needed.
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
            // Until the MDT has confirmed that it lost the ARCHIVE, no resubmission is due. The ARCHIVE may
            // still run under its old cookie, and therefore before the REMOVE.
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
            // So far, one reply of the MDT has reported the request as unknown. A request from a saved list
            // may never have been on this MDT, so query the MDT's log.
            InvestigationStage::CheckFileBeforeConfirming if request.has(UNCONFIRMED_BY_MDT) => {
                self.enter_stage(cx, handle, InvestigationStage::CheckLogForUnconfirmed)
            }
            // One reply does not prove the loss: an MDT that failed to deliver a list reports its requests as
            // unknown until it sends them again.
            InvestigationStage::CheckFileBeforeConfirming => self.confirm_loss_later(cx, handle),

            // The MDT has confirmed the loss.
            InvestigationStage::CheckFileAfterLoss => match request.kind {
                Kind::Restore => {
                    tracing::info!(%key, "MDT has lost the restore; waiting for the MDT to deliver it again");
                    self.await_redelivery(cx, handle);
                }
                // With failover, the REMOVE may have completed under another daemon, and the file may have
                // been archived again since. Query the MDT's log, which has the REMOVE only if the REMOVE has
                // not completed.
                Kind::Remove if cx.leadership.is_some() && !self.is_copy_gone(cx, handle) => {
                    self.enter_stage(cx, handle, InvestigationStage::CheckLogBeforeResubmit);
                }
                Kind::Remove | Kind::Archive => {
                    tracing::info!(%key, "MDT has forgotten the request; resubmitting it");
                    self.enter_stage(cx, handle, InvestigationStage::Resubmit);
                }
            },

            // Only a mover has ever reported this REMOVE, so it may have completed long ago and the file may
            // have a newer copy. If the mover has deleted a copy, however, the MDT must learn of that.
            InvestigationStage::CheckFileAfterAttempt
                if request.has(UNCONFIRMED_BY_MDT) && !self.is_copy_gone(cx, handle) =>
            {
                self.enter_stage(cx, handle, InvestigationStage::CheckLogForUnconfirmed)
            }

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
}

/// Whether an investigated request still has to run.
enum ActionNeed {
    Needed,
    NotNeeded,
    /// The MDT could not report the file's state.
    QueryAgain,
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
