//! Ends of which the MDT may not have heard: it had restarted, or the mover was at the wrong one.

use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::errno::{ECANCELED, ENOENT};

use super::lost_requests::{LostRequest, Stage};
use super::missing_copies::{CopySearch, is_restore_without_copy};
use super::retries::Then;
use super::{Decision, Mdt};
use crate::context::Context;
use crate::effect::Effects;
use crate::ids::Handle;
use crate::outcome::Blame;
use crate::table::{CLAIMED, ENDED_BEFORE, LOST_AT_MDT, RECOVERED, REDELIVERED, REJOINED, UNACKNOWLEDGED};

/// What operations end with that a restarting MDT has cut off: EIO, ENOTCONN, ESHUTDOWN. It evicts clients that do not
/// recover in time, and always those on its own node that are mounted without `localrecov` (Lustre ptlrpc/client.c
/// `ptlrpc_import_delay_req`).
const CUT_OFF: [i32; 3] = [5, 107, 108];

/// The result of one attempt at a request.
#[derive(Debug, Clone, Copy)]
pub struct Completion<'a> {
    pub handle: Handle,
    /// The mover's id; empty for a request that was given up without a mover.
    pub mover: &'a str,
    /// 0 or a positive errno.
    pub status: i32,
}

/// Whether the MDT refused the end of a copytool that had succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acknowledgement {
    /// The mover reported such a refusal.
    Refused,
    /// The mover uses our library, and would have reported a refusal.
    NotRefused,
    /// The mover cannot tell a refusal from an error of its copytool.
    Unknown,
}

/// What becomes of a request that a mover has ended.
pub enum AfterEnd {
    /// It is over.
    Final,
    /// The MDT may still wait for it.
    LookInto(LostRequest),
    /// The MDT has sent it once more meanwhile.
    Requeue,
    /// The MDT takes its end from an earlier mover only.
    Unbind,
}

impl Mdt {
    /// A mover has ended a request that nobody cancelled, with 0 or an errno.
    pub fn ended_by_mover(
        &mut self,
        cx: &mut Context,
        completion: Completion<'_>,
        blame: Blame,
        effects: &mut Effects,
    ) -> AfterEnd {
        let Completion { handle, mover, status } = completion;
        if status == 0 {
            self.clear_failure(cx.table.target(handle), effects);
            return AfterEnd::Final;
        }
        let request = cx.table.at(handle);
        let kind = request.kind;
        let again = request.has(REDELIVERED);
        let then = match blame {
            _ if again => Then::Again,
            Blame::No => Then::Retry,
            Blame::Perhaps => Then::Suspect,
            Blame::Yes => Then::Resume,
        };
        // `look_for_copy` records such a failure once it is clear that the error did not come from the MDT.
        if !is_restore_without_copy(cx, handle, status) {
            self.keep_failed(cx, completion, then, effects);
        }
        if kind == Kind::Restore
            && let Some(lost) = self.unacknowledged_restore(cx, handle, status)
        {
            return AfterEnd::LookInto(LostRequest { mover: mover.to_owned(), ..lost });
        }
        if again {
            cx.table.set(handle, REDELIVERED, false);
            // A list may come twice though it is wanted once; restores are sent again after a restart of their MDT.
            cx.table.set(handle, ENDED_BEFORE, kind != Kind::Restore);
            return AfterEnd::Requeue;
        }
        if self.was_refused_as_bound(cx, handle, status) { AfterEnd::Unbind } else { AfterEnd::Final }
    }

    /// What is to be asked when a mover has ended an archive or a remove with an error that may be the MDT's own: ENOENT, one
    /// of an MDT that restarts, or any after the MDT had forgotten the request.
    pub fn unacknowledged_end(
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
        let refused = acknowledgement == Acknowledgement::Refused;
        let cut_off = CUT_OFF.contains(&status) && acknowledgement != Acknowledgement::NotRefused;
        // A copytool's own error never reaches an MDT that has forgotten the request.
        let unacknowledged =
            status == ENOENT || cut_off || (lost_at_mdt && ![0, ECANCELED].contains(&status));
        if kind == Kind::Restore || !unacknowledged || !self.can_look_into(cx) {
            return None;
        }
        if refused && status == ENOENT {
            self.restart_checks.suspect_restart(cx.now.mono);
        }
        let again = self.lost.looked_into.again((key.fid, kind, cut_off), cx.now.mono);
        if again && !lost_at_mdt && !refused {
            return None;
        }
        tracing::info!(%key, status, lost_at_mdt, "ended with an error: has the MDT heard that?");
        // An MDT that was only away for a moment still has it.
        Some(LostRequest::new(if cut_off && !lost_at_mdt { Stage::Confirm } else { Stage::Look }))
    }

    /// A mover ended a restore with an error, and the MDT may still wait for it: what is to be asked then.
    ///
    /// The error may be the MDT's own: it had restarted, or the copytool has worked at the wrong MDT; few movers can tell. Or the
    /// mover began the restore before we started, or before it claimed it or came back with it: that the MDT sent it again
    /// meanwhile was only remembered by who we were before, or when it waited, or was answered by an end that the mover sends once
    /// more, since it lost the answer.
    ///
    /// A restore that the MDT still has is run again, once. When the MDT goes on waiting after that as well, it is told the error,
    /// so that readers need not wait for its timeout.
    fn unacknowledged_restore(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        status: i32,
    ) -> Option<LostRequest> {
        if !self.can_look_into(cx) {
            return None;
        }
        let bound = self.was_refused_as_bound(cx, handle, status);
        let request = cx.table.at(handle);
        let old = request.has(RECOVERED) || request.has(CLAIMED) || request.has(REJOINED);
        // What was sent again is run again without a question.
        let fresh = !bound && !request.has(REDELIVERED);
        let last = !old && request.has(UNACKNOWLEDGED);
        if !(old || fresh) || [0, ECANCELED].contains(&status) {
            return None;
        }
        cx.table.set(handle, RECOVERED, false);
        if !old {
            cx.table.set(handle, UNACKNOWLEDGED, true);
        }
        let key = cx.table.at(handle).key();
        tracing::info!(%key, status, "ended with an error: has the MDT heard that?");
        Some(LostRequest { status, last, ..LostRequest::new(Stage::Acknowledged) })
    }

    /// The mover that failed a request which is being checked with its MDT, and the error.
    fn reported_failure(&self, handle: Handle) -> (Option<String>, i32) {
        self.lost.of.get(&handle).map_or((None, ENOENT), |lost| (Some(lost.mover.clone()), lost.status))
    }

    /// The MDT says that it knows a request.
    pub(super) fn alive_at_mdt(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        number: u64,
        effects: &mut Effects,
    ) -> Decision {
        let last = |lost: &LostRequest| lost.stage == Stage::Acknowledged && lost.last;
        if !self.lost.of.get(&handle).is_some_and(last)
            || self.lost.answered(handle, number, &[Stage::Acknowledged]).is_none()
        {
            return self.known_at_mdt(cx, handle);
        }
        let (mover, status) = self.reported_failure(handle);
        let item = cx.table.item(handle, true);
        tracing::warn!(key = %item.key(), status, "the MDT waits for a restore whose end it has refused twice: it is told an error");
        let recorded = self.record_end(cx, &item, status, effects);
        self.look_for_copy(cx, CopySearch { handle, tried: mover.as_slice(), status }, effects);
        self.end_at_lustre(item, status, recorded, effects);
        Decision::Failed(handle, status)
    }

    /// The MDT has heard of the end of a restore.
    pub(super) fn end_acknowledged(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        effects: &mut Effects,
    ) -> Decision {
        if let Some(lost) = self.lost.of.get_mut(&handle).filter(|lost| !lost.back) {
            // This may be the answer to a question of before the MDT sent it again.
            lost.back = true;
            self.ask_later(cx, handle);
            return Decision::Wait;
        }
        let (mover, status) = self.reported_failure(handle);
        self.look_for_copy(cx, CopySearch { handle, tried: mover.as_slice(), status }, effects);
        Decision::Failed(handle, status)
    }
}
