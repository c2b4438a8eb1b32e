//! Handles movers that connect, claim their running requests, and disconnect.
//!
//! A mover *claims* a request by listing it in its `ehlo` as one that it is still running. If the daemon
//! rejects the claim, the mover must abandon the request. A mover is *named* if its `ehlo` has an id, and
//! *anonymous* otherwise.

use coordinatool_hsm_protocol::action::{Action, ActionItem, Kind, RequestKey};

use super::Coordinator;
use crate::context::SLICE_SIZE;
use crate::dispatch::ExpiredMover;
use crate::dispatch::movers::{AcceptedEhlo, Cleanup, MoverChange};
use crate::effect::Effects;
use crate::event::ConnId;
use crate::ids::{Handle, MoverId};
use crate::outcome::MoverSetChange;
use crate::table::{
    CANCELLING, CLAIMED_BY_MOVER, MAY_PREDATE_DAEMON, NO_FLAGS, Request, State, UNCONFIRMED_BY_MDT,
};
use crate::views::feed::RequestChange;

/// Why a mover may not continue a request.
#[derive(Debug, thiserror::Error)]
enum ClaimRejection {
    #[error(
        "rejecting a mover's claim to a request: the mover and the coordinator have different actions for \
         this request"
    )]
    OtherAction,
    #[error("rejecting a mover's claim to a request: the MDT has given the request's cookie to a restore")]
    CookieTaken,
    #[error(
        "rejecting a mover's claim to a restore: the mover reconnected too late and the restore is being \
         resubmitted"
    )]
    BeingResubmitted,
    #[error("rejecting a mover's claim to a request: another mover is running it")]
    OtherMover,
    #[error("rejecting a mover's claim to a request: another request for the same file is running")]
    FileIsBusy,
    #[error(
        "rejecting a mover's claim to an archive request: another one for the same file has overtaken it"
    )]
    Overtaken,
}

impl Coordinator {
    /// Completes a mover's `ehlo`. The mover keeps the requests that it claims to be running, and its other
    /// requests are requeued.
    ///
    /// Also sends the reply. For a mover with this project's client library, the reply lists the rejected
    /// claims.
    pub(super) fn finish_ehlo(&mut self, mut accepted: AcceptedEhlo, effects: &mut Effects) {
        let mover = accepted.peer.mover;
        assert!(
            !self.dispatch.view().capacities.at(mover).is_available(),
            "a mover must not be available before its ehlo is processed"
        );

        let is_named = self.dispatch.movers.at(mover).host.is_some();
        if is_named {
            self.views.mover_changed(&self.cx, &self.dispatch.movers.at(mover).id, MoverChange::Connected);
        }

        // An accepted claim gives its request a new sequence number. The mover's requests that still have an
        // older one afterwards were not claimed, and are requeued.
        let sequence_before_claims = self.cx.table.sequence();
        for item in std::mem::take(&mut accepted.running) {
            let key = item.key();
            if !self.handle_claim(mover, item, effects) {
                accepted.refused.push(key);
            }
        }

        self.dispatch.movers.finish_ehlo(&self.cx, accepted, sequence_before_claims, effects);
        // An anonymous peer may be only a client. It becomes a mover with its first `recv`.
        if is_named {
            // Make the mover available, and give its free batch slots to waiting tags.
            self.dispatch.update_mover_availability(&mut self.cx, mover);
            // After a takeover, recovered requests wait until the previous daemon's movers have reconnected.
            // If this is the last of those movers, that wait ends.
            self.mover_has_claimed(mover, effects);
        }
    }

    /// Handles one request that a mover claims to be running. Returns whether the mover may continue it.
    fn handle_claim(&mut self, mover: MoverId, item: ActionItem, effects: &mut Effects) -> bool {
        let table = &self.cx.table;
        let found = table.find_any(item.cookie, item.fid).or_else(|| table.find_any(item.cookie, item.dfid));
        match found {
            Some(handle) => self.claim_tracked_request(mover, handle, &item, effects),
            None => self.claim_untracked_request(mover, item, effects),
        }
    }

    /// Handles the claim to a request that is in the table. Returns whether the mover may continue it.
    ///
    /// A request that was waiting starts on this mover. It gets no pre-dispatch check, because the mover is
    /// already running it.
    fn claim_tracked_request(
        &mut self,
        mover: MoverId,
        handle: Handle,
        item: &ActionItem,
        effects: &mut Effects,
    ) -> bool {
        let key = item.key();
        if let Err(rejection) = self.check_claim(mover, handle, item.action) {
            tracing::warn!(%key, mover = %self.dispatch.movers.at(mover).id, "{rejection}");
            return false;
        }

        let Request { state, kind, .. } = *self.cx.table.at(handle);
        if state != State::Running && self.reject_if_overtaken(mover, key, kind) {
            return false;
        }

        // The mover's `done` will use this data FID.
        self.cx.table.add_alias(handle, item.dfid);
        if state == State::Running {
            // `check_claim` has shown that the request runs on this mover. Keep the request from being
            // requeued as unclaimed, and send its cancel again if it has one.
            self.dispatch.movers.confirm_still_running(&mut self.cx, handle, mover);
        } else {
            self.take_from_queue(handle);
            self.start_claimed(handle, mover, effects);
        }
        true
    }

    fn check_claim(&self, mover: MoverId, handle: Handle, action: Action) -> Result<(), ClaimRejection> {
        let Request { state, mover: running_on, kind, .. } = *self.cx.table.at(handle);
        if Kind::of(action) != Some(kind) {
            return Err(ClaimRejection::OtherAction);
        }

        // A mover without lease support cannot be told that its claim is rejected. It gets a cancel instead.
        if self.mdt.taken_cookie(handle).is_some() && self.dispatch.movers.at(mover).has_our_library() {
            return Err(ClaimRejection::CookieTaken);
        }
        if state == State::BoundToLostMover && !self.mdt.may_be_claimed(handle) {
            return Err(ClaimRejection::BeingResubmitted);
        }
        if state == State::Running && running_on != mover {
            return Err(ClaimRejection::OtherMover);
        }
        Ok(())
    }

    /// Handles a mover's claim that it is running a request which is not in the table. Such a request has
    /// either completed, or the store has lost it. Returns whether the mover may continue the request.
    ///
    /// If the claim is accepted, the request is admitted and started on this mover. An invalid request is not
    /// admitted, but the mover may still continue it.
    fn claim_untracked_request(&mut self, mover: MoverId, item: ActionItem, effects: &mut Effects) -> bool {
        let key = item.key();
        if self.mdt.has_completed(key) {
            tracing::info!(
                %key, mover = %self.dispatch.movers.at(mover).id,
                "rejecting a mover's claim to a request: the request has already completed"
            );
            return false;
        }

        // Only a REMOVE may lack an archive id. The mover may finish an ARCHIVE or a RESTORE without one, but
        // the coordinator does not track that request.
        if item.archive_id == 0 && item.action != Action::Remove {
            tracing::warn!(
                %key, mover = %self.dispatch.movers.at(mover).id,
                "mover claims to run an unknown request, and the request has no archive id; not tracking the \
                 request"
            );
            return true;
        }

        // A mover that was frozen can claim a REMOVE that another mover completed long ago. A resubmission
        // would then delete a newer copy, so the MDT must confirm the request first.
        let origin_flags = if item.action == Action::Remove && self.cx.config.ask_lustre {
            UNCONFIRMED_BY_MDT
        } else {
            NO_FLAGS
        };

        // The MDT may still be waiting for a request that the mover must abandon, so it is queued.
        if Kind::of(item.action).is_some_and(|kind| self.reject_if_overtaken(mover, key, kind)) {
            self.admit_and_queue(item, origin_flags | MAY_PREDATE_DAEMON, effects);
            return false;
        }

        if let Some(handle) = self.admit(item, origin_flags, effects) {
            self.start_claimed(handle, mover, effects);
        }
        true
    }

    fn start_claimed(&mut self, handle: Handle, mover: MoverId, effects: &mut Effects) {
        self.start_on_mover(handle, mover, effects);
        self.cx.table.set_flags(handle, CLAIMED_BY_MOVER);
        // A mover is running the request, so the request needs no confirmation by the MDT, even if it also
        // came from a saved list. A REMOVE still needs the confirmation, because it may be outdated.
        if self.cx.table.at(handle).kind != Kind::Remove {
            self.cx.table.clear_flags(handle, UNCONFIRMED_BY_MDT);
        }
        self.views.request_changed(
            &self.cx,
            handle,
            Some(&self.dispatch.movers.at(mover).id),
            RequestChange::Claimed,
        );
    }

    /// Rejects and logs a claim if a conflicting request for the same file was dispatched while the mover was away.
    /// Returns whether the claim is rejected.
    ///
    /// The claim of a mover without lease support is not rejected, because that mover cannot be stopped.
    fn reject_if_overtaken(&self, mover: MoverId, key: RequestKey, kind: Kind) -> bool {
        let mover = self.dispatch.movers.at(mover);
        if !mover.has_our_library() {
            return false;
        }

        let rejection = if self.cx.table.is_blocked_by_file(key.fid, kind) {
            ClaimRejection::FileIsBusy
        } else if kind == Kind::Archive && self.mdt.has_other_archive_run(key) {
            // That request may have made a copy, which this mover would replace with an older version of the file.
            ClaimRejection::Overtaken
        } else {
            return false;
        };
        tracing::warn!(%key, mover = %mover.id, "{rejection}");
        true
    }

    /// Reports that a connection ends although its peer has not closed it, for example after a timeout. Call it
    /// before [`crate::Event::Disconnected`], which otherwise means that the peer's process has exited. It also ends
    /// the wait of [`Self::awaits_exit`].
    pub fn peer_may_be_running(&mut self, conn: ConnId) {
        self.dispatch.movers.may_outlive_connection(conn);
    }

    /// Reports that a peer has closed its side of the connection, as a copytool does when it unregisters or exits. Call
    /// it before [`crate::Event::Disconnected`].
    pub fn peer_has_closed(&mut self, conn: ConnId) {
        self.dispatch.movers.await_exit(&self.cx, conn);
    }

    /// Returns whether the coordinator needs to know when the processes behind a closed connection have exited. A
    /// second [`crate::Event::Disconnected`] reports that.
    pub fn awaits_exit(&self, conn: ConnId) -> bool {
        self.dispatch.movers.awaits_exit(conn)
    }

    pub(super) fn disconnected(&mut self, conn: ConnId, effects: &mut Effects) {
        let Some(mover) = self.dispatch.disconnect(&mut self.cx, conn) else {
            if let Some(exited) = self.dispatch.movers.record_exit(&self.cx, conn, effects) {
                self.admit_successor(exited, effects);
            }
            return;
        };
        self.dispatch.movers.judge_disconnect(&self.cx, conn, mover, effects);
        self.availability_changed |= self.dispatch.movers.at(mover).recv.is_some();
        self.review_quarantines();

        if !self.dispatch.movers.begin_grace(&self.cx, mover) {
            return self.grace_ended(mover, effects);
        }
        if self.dispatch.movers.at(mover).host.is_some() {
            self.views.mover_changed(&self.cx, &self.dispatch.movers.at(mover).id, MoverChange::Away);
        }

        self.admit_successor(mover, effects);
    }

    /// Another connection may have been waiting to use the id of a mover that has left.
    fn admit_successor(&mut self, mover: MoverId, effects: &mut Effects) {
        if let Some(accepted) = self.dispatch.movers.successor(&self.cx, mover, effects) {
            self.finish_ehlo(accepted, effects);
        }
    }

    /// Starts to requeue the requests of a mover whose grace period has expired. A mover that can still make a
    /// late write keeps its ARCHIVEs and REMOVEs.
    pub(super) fn grace_ended(&mut self, mover: MoverId, effects: &mut Effects) {
        if self.dispatch.movers.at(mover).is_connected() {
            return;
        }

        let sequence_at_expiry = self.cx.table.sequence();
        if self.dispatch.movers.may_still_write(mover) && self.dispatch.stall_writes(&mut self.cx, mover) > 0
        {
            self.dispatch.stop_reserving_work(&mut self.cx, mover);
            self.dispatch.movers.await_stop(&self.cx, mover);
        }

        if self.dispatch.movers.mark_for_requeue(mover, sequence_at_expiry) {
            let mut budget = SLICE_SIZE;
            self.reclaim_requests_slice(&mut budget, effects);
            if budget == 0 {
                self.cx.request_next_step();
            }
        } else {
            self.remove_expired_mover(mover, effects);
        }
    }

    /// Removes a disconnected mover that runs no requests. If requests are queued for this mover alone, it is
    /// kept for another grace period.
    fn remove_expired_mover(&mut self, mover: MoverId, effects: &mut Effects) {
        if self.dispatch.mover_expired(&mut self.cx, mover) == ExpiredMover::StillAwaited {
            return self.dispatch.movers.renew_grace(&self.cx, mover);
        }

        let host = self.dispatch.movers.at(mover).host;
        if host.is_some() {
            self.views.mover_changed(&self.cx, &self.dispatch.movers.at(mover).id, MoverChange::Gone);
            self.listed_movers.forget(&self.dispatch.movers.at(mover).id, effects);
        }

        let has_worked = self.dispatch.movers.at(mover).last_recv.is_some();
        self.dispatch.forget_mover(mover, effects);
        if has_worked {
            self.review_copy_searches(MoverSetChange::Removal, effects);
        }
    }

    /// Requeues the requests of movers that are gone or that reconnected without claiming them.
    pub(super) fn reclaim_requests_slice(&mut self, budget: &mut usize, effects: &mut Effects) {
        while *budget > 0 {
            match self.dispatch.movers.next_cleanup(&self.cx) {
                None => return,
                Some(Cleanup::Mover(mover)) => self.remove_expired_mover(mover, effects),
                Some(Cleanup::Request(handle)) => {
                    *budget -= 1;
                    self.reclaim_request(handle, effects);
                }
            }
        }
    }

    fn reclaim_request(&mut self, handle: Handle, effects: &mut Effects) {
        if self.cx.table.at(handle).has(CANCELLING) {
            self.complete_cancelled_running(handle, effects);
        } else if self.dispatch.movers.may_be_bound(&self.cx, handle)
            && self.mdt.taken_cookie(handle).is_none()
        {
            self.fail_and_resubmit_bound(handle, effects);
        } else {
            self.requeue(handle, effects);
        }
    }
}
