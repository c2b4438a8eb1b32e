//! Recovers restores that are bound to a mover that is gone.
//!
//! The first progress report under the FID of a mover's volatile file binds a restore to that file. From then
//! on, the MDT rejects every report from another mover with EINVAL, including the completion (Lustre
//! mdt_hsm_update_request_state). Movers with our library report under the file's own FID and bind a restore
//! only when they complete it. Any other mover must be assumed to have bound its restores, because there is
//! no way to find out (lhsmtool_posix binds immediately). The restore of such a mover is therefore not given
//! to another mover. Instead, it is failed at its MDT and resubmitted.
//!
//! The restore must be failed first, because the MDT drops a new request as a duplicate while the old one
//! exists. This gives a blocked reader ENODATA, which it would otherwise get after waiting for the MDT's
//! timeout. The store keeps the old request until the MDT has accepted the new one, so the procedure is
//! repeated after a crash.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_hsm_protocol::action::{Kind, RequestKey};
use coordinatool_hsm_protocol::errno::{ENOENT, TRANSIENT_ERRNOS};
use coordinatool_hsm_protocol::lustre_call::LustreCall;
use lustreapi_sys::Fid;
use lustreapi_sys::abi::HSM_REQ_BLOCKING;

use super::MdtTimer;
use super::queries::{MdtReply, OpenQueries, backoff};
use super::{Decision, Mdt};
use crate::collections::Deadlines;
use crate::context::{Context, SLICE_SIZE};
use crate::effect::Effects;
use crate::errno::SUCCESS;
use crate::ids::Handle;
use crate::outcome::Outcome;
use crate::table::{RAN_ON_OTHER_MOVER, State};

/// The error with which a bound restore is failed, because its mover did not reconnect in time.
const ETIMEDOUT: i32 = 110;
/// The error that a mover gets from the MDT for a restore that is bound to another mover.
pub(crate) const EINVAL: i32 = 22;
/// The maximum delay before a resubmission that the MDT could not accept is repeated.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// If a restore is already bound to a mover when it arrives, the coordinator waits at least this long for
/// that mover to claim it. Movers need less time to reconnect.
const MIN_CLAIM_PERIOD: Duration = Duration::from_secs(12);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UnbindStage {
    /// The restore was already bound to a mover when it arrived. That mover may still claim it.
    AwaitingClaim,
    /// The restore is being failed at the MDT.
    Failing,
    /// The restore is being resubmitted.
    Resubmitting,
}

#[derive(Debug)]
pub(super) struct Bound {
    stage: UnbindStage,
    /// The mover to which the store still assigns the restore, so that no other mover gets it after a crash.
    mover: Option<Box<str>>,
    /// The MDT delivered the restore again under the same cookie, and this delivery is not bound to a mover.
    was_redelivered_unbound: bool,
    /// When the coordinator sent the error completion for the restore, the MDT did not know the restore.
    was_unknown_when_failed: bool,
    tries: u32,
}

/// Restores that are being failed and resubmitted.
#[derive(Debug, Default)]
pub(crate) struct BoundRestores {
    pub(super) by_request: BTreeMap<Handle, Bound>,
    next_step: Deadlines<Handle>,
    open_queries: OpenQueries<Handle>,
}

impl BoundRestores {
    pub(super) fn remove(&mut self, handle: Handle) {
        self.by_request.remove(&handle);
        self.next_step.clear(&handle);
        self.open_queries.withdraw(&handle);
    }

    pub(super) fn check(&self) {
        for (handle, bound) in &self.by_request {
            let needs_timer = bound.stage != UnbindStage::Failing && self.open_queries.get(handle).is_none();
            assert_eq!(needs_timer, self.next_step.is_set(handle));
        }

        let open = self.by_request.values().filter(|bound| bound.stage != UnbindStage::Failing).count();
        assert_eq!(
            open,
            self.next_step.len() + self.open_queries.len(),
            "every bound restore must have a timer or an open query unless it is being failed"
        );
    }
}

impl Mdt {
    /// Returns whether a mover's error means that the MDT rejected its completion because the restore is
    /// bound to a previous mover.
    pub(super) fn was_rejected_as_bound(&self, cx: &Context, handle: Handle, status: i32) -> bool {
        let request = cx.table.at(handle);
        cx.config.ask_lustre
            && status == EINVAL
            && request.kind == Kind::Restore
            && request.has(RAN_ON_OTHER_MOVER)
    }

    /// Returns the mover to which the store assigns a bound restore.
    pub(crate) fn mover_of_bound(&self, handle: Handle) -> Option<String> {
        self.bound_restores.by_request.get(&handle)?.mover.as_deref().map(str::to_owned)
    }

    fn add_bound(&mut self, cx: &mut Context, handle: Handle, stage: UnbindStage, mover: Option<Box<str>>) {
        cx.table.enter(handle, State::BoundToLostMover);
        self.bound_restores.by_request.insert(
            handle,
            Bound { stage, mover, was_redelivered_unbound: false, was_unknown_when_failed: false, tries: 0 },
        );
        self.timers.arm(MdtTimer::Bound, self.bound_restores.next_step.next());
    }

    /// Starts to fail and resubmit a detached restore that is bound to `mover`.
    pub(crate) fn fail_and_resubmit_bound(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        mover: String,
        effects: &mut Effects,
    ) {
        self.add_bound(cx, handle, UnbindStage::Failing, Some(mover.into()));
        self.fail_bound_restore(cx, handle, effects);
    }

    /// Returns whether the mover of a bound restore may still claim it.
    pub(crate) fn may_be_claimed(&self, handle: Handle) -> bool {
        self.bound_restores
            .by_request
            .get(&handle)
            .is_some_and(|bound| bound.stage == UnbindStage::AwaitingClaim)
    }

    fn fail_bound_restore(&mut self, cx: &mut Context, handle: Handle, effects: &mut Effects) {
        cx.counts.unbound += 1;
        let item = cx.table.item(handle);
        // The restore itself stays in the store, so its pending completion needs no store record.
        let has_store_record = false;
        self.send_completion(item, ETIMEDOUT, has_store_record, effects);
    }

    /// Sets a new, detached restore aside to wait for its mover if it is already bound. Returns whether it
    /// did.
    ///
    /// A restore is bound if its data FID differs from the file's FID. Such restores arrive when an operator
    /// queues the MDT's active requests, or when the MDT keeps a binding across its restart (Lustre 2.17).
    pub(crate) fn hold_if_bound(&mut self, cx: &mut Context, handle: Handle) -> bool {
        let request = cx.table.at(handle);
        let key = request.key();
        let kind = request.kind;
        let fid = request.fid;
        if !cx.config.ask_lustre || kind != Kind::Restore || cx.table.dfid(handle) == fid {
            return false;
        }
        tracing::info!(
            %key,
            "a mover has already begun this restore; waiting for that mover to reconnect and continue it"
        );
        self.bound_restores.next_step.set(handle, cx.now.mono + cx.config.settle.max(MIN_CLAIM_PERIOD));
        self.add_bound(cx, handle, UnbindStage::AwaitingClaim, None);
        true
    }

    /// Handles a repeated delivery of a restore that is being failed and resubmitted, because it is bound to
    /// a mover that is gone. Does nothing for any other request.
    ///
    /// A restarted MDT may deliver the restore without the binding. Any mover can then run it, and the
    /// resubmission is not needed.
    pub(super) fn bound_restore_redelivered(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        dfid: Fid,
        effects: &mut Effects,
    ) -> Decision {
        // The data FID of a bound restore is that of its mover's volatile file, not that of the file itself.
        let is_unbound = dfid == cx.table.at(handle).fid;
        let Some(bound) = self.bound_restores.by_request.get_mut(&handle) else { return Decision::NoAction };

        match bound.stage {
            // The restore has not been failed yet, because its mover may still reconnect and continue it.
            UnbindStage::AwaitingClaim if is_unbound => return Decision::RequeueUnbound(handle),
            UnbindStage::AwaitingClaim => {}

            // The MDT did not know the restore when the coordinator sent the error. Now the MDT has the
            // restore again, and the binding still exists. Fail the restore once more.
            UnbindStage::Resubmitting if !is_unbound && bound.was_unknown_when_failed => {
                bound.stage = UnbindStage::Failing;
                self.bound_restores.open_queries.withdraw(&handle);
                if self.bound_restores.next_step.clear(&handle) {
                    self.timers.arm(MdtTimer::Bound, self.bound_restores.next_step.next());
                }
                self.fail_bound_restore(cx, handle, effects);
            }

            // A call to the MDT is in progress. Its reply decides whether this delivery is still valid.
            UnbindStage::Failing | UnbindStage::Resubmitting => bound.was_redelivered_unbound |= is_unbound,
        }
        Decision::NoAction
    }

    /// Resubmits a restore that is bound to a lost mover, after the coordinator has sent the MDT an error
    /// completion for it. `errno` is the MDT's final reply to the completion. Does nothing for any other
    /// request.
    ///
    /// Returns `RequeueUnbound` instead if the MDT has rejected the completion and has delivered the restore
    /// again without the binding. Any mover can then run the restore.
    pub(super) fn resubmit_if_bound(
        &mut self,
        cx: &mut Context,
        key: RequestKey,
        errno: i32,
        effects: &mut Effects,
    ) -> Decision {
        let Some(handle) = cx.table.find(key) else { return Decision::NoAction };
        let Some(bound) = self
            .bound_restores
            .by_request
            .get_mut(&handle)
            .filter(|bound| bound.stage == UnbindStage::Failing)
        else {
            return Decision::NoAction;
        };

        bound.stage = UnbindStage::Resubmitting;
        bound.was_unknown_when_failed = errno == ENOENT;
        if errno == 0 {
            // The MDT has accepted the error, so the restore has ended even if the MDT had delivered it
            // again.
            bound.was_redelivered_unbound = false;
        } else if bound.was_redelivered_unbound {
            return Decision::RequeueUnbound(handle);
        }

        self.resubmit_bound_restore(cx, handle, effects);
        Decision::NoAction
    }

    fn resubmit_bound_restore(&mut self, cx: &mut Context, handle: Handle, effects: &mut Effects) {
        let mut item = cx.table.item(handle);
        // The reader has already been woken with an error, so no process is blocked on the new restore.
        item.flags &= !HSM_REQ_BLOCKING;
        let number = self.bound_restores.open_queries.open(&mut cx.table, handle, ());
        effects.call_mdt(LustreCall::Request { item: Box::new(item), number });
    }

    /// Handles the MDT's reply to the new request that replaces a restore which was bound to a lost mover.
    /// Returns `None` if the reply is for another query.
    ///
    /// A transient error repeats the resubmission, without a limit on the attempts.
    pub(super) fn bound_resubmission_answered(
        &mut self,
        cx: &Context,
        reply: MdtReply<i32>,
    ) -> Option<Decision> {
        let MdtReply { key, number, value: errno } = reply;
        let handle = cx.table.find(key)?;
        self.bound_restores.open_queries.take(&handle, number)?;
        let bound = self.bound_restores.by_request.get_mut(&handle)?;

        // The MDT did not know the old restore when the coordinator failed it, and has delivered the old
        // restore again since. The MDT has therefore dropped the new request as a duplicate, and the old
        // restore must run.
        if bound.was_redelivered_unbound && bound.was_unknown_when_failed {
            return Some(Decision::RequeueUnbound(handle));
        }

        match errno {
            SUCCESS => tracing::info!(%key, "resubmitted the restore that was bound to a lost mover"),
            ENOENT => tracing::info!(%key, "not resubmitting the restore: its file no longer exists"),
            _ if TRANSIENT_ERRNOS.contains(&errno) => {
                let pause = backoff(bound.tries, MAX_RETRY_DELAY);
                bound.tries += 1;
                self.bound_restores.next_step.set(handle, cx.now.mono + pause);
                self.timers.arm(MdtTimer::Bound, self.bound_restores.next_step.next());
                return Some(Decision::NoAction);
            }
            _ => tracing::error!(%key, errno, "MDT rejected the resubmitted restore; dropping it"),
        }

        // The old restore has been failed with ETIMEDOUT. Drop it even if the resubmission succeeded, because
        // the new restore arrives with its own cookie.
        Some(Decision::DropWithOutcome(handle, Outcome::Dropped, ETIMEDOUT))
    }

    /// Fails or resubmits the bound restores whose timers have expired.
    pub(super) fn advance_bound_restores(&mut self, cx: &mut Context, effects: &mut Effects) {
        for _ in 0..SLICE_SIZE {
            let Some(handle) = self.bound_restores.next_step.pop(cx.now.mono) else { break };
            let Some(bound) = self.bound_restores.by_request.get_mut(&handle) else { continue };
            if bound.stage == UnbindStage::AwaitingClaim {
                bound.stage = UnbindStage::Failing;
                self.fail_bound_restore(cx, handle, effects);
            } else {
                self.resubmit_bound_restore(cx, handle, effects);
            }
        }
        self.timers.arm(MdtTimer::Bound, self.bound_restores.next_step.next());
    }
}
