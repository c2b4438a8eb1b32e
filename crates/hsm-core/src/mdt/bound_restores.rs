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
use super::queries::{MdtReply, OpenQueries};
use super::{Decision, Mdt};
use crate::collections::Deadlines;
use crate::context::{Context, SLICE_SIZE};
use crate::effect::Effects;
use crate::ids::Handle;
use crate::outcome::Outcome;
use crate::table::{MOVED, State};

/// The error with which a bound restore is failed, because its mover did not reconnect in time.
const ETIMEDOUT: i32 = 110;
/// The error that a mover gets from the MDT for a restore that is bound to another mover.
pub(crate) const EINVAL: i32 = 22;
/// The maximum delay before a resubmission that the MDT could not accept is repeated.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// The minimum time in which a mover can claim a restore that arrived already bound. Movers reconnect faster
/// than this.
const MIN_CLAIM_PERIOD: Duration = Duration::from_secs(12);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UnbindStage {
    /// The restore arrived already bound, and its mover may still claim it.
    Waiting,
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
    /// The MDT delivered the restore again under the same cookie, without the binding.
    redelivered: bool,
    /// The MDT did not know the restore when it was failed.
    lost_at_mdt: bool,
    tries: u32,
}

/// Restores that are being failed and resubmitted.
#[derive(Debug, Default)]
pub(crate) struct BoundRestores {
    pub(super) of: BTreeMap<Handle, Bound>,
    due: Deadlines<Handle>,
    open_queries: OpenQueries<Handle>,
}

impl BoundRestores {
    pub(super) fn remove(&mut self, handle: Handle) {
        self.of.remove(&handle);
        self.due.clear(&handle);
        self.open_queries.withdraw(&handle);
    }

    pub(super) fn check(&self) {
        for (handle, bound) in &self.of {
            let needs_timer = bound.stage != UnbindStage::Failing && self.open_queries.get(handle).is_none();
            assert_eq!(needs_timer, self.due.is_set(handle));
        }

        let open = self.of.values().filter(|bound| bound.stage != UnbindStage::Failing).count();
        assert_eq!(
            open,
            self.due.len() + self.open_queries.len(),
            "every bound restore must have a timer or an open query unless it is being failed"
        );
    }
}

impl Mdt {
    /// Returns whether a mover's error means that the MDT rejected its completion because the restore is
    /// bound to a previous mover.
    pub(super) fn was_rejected_as_bound(&self, cx: &Context, handle: Handle, status: i32) -> bool {
        let request = cx.table.at(handle);
        cx.config.ask_lustre && status == EINVAL && request.kind == Kind::Restore && request.has(MOVED)
    }

    /// Returns the mover to which the store assigns a bound restore.
    pub(crate) fn mover_of_bound(&self, handle: Handle) -> Option<String> {
        self.bound.of.get(&handle)?.mover.as_deref().map(str::to_owned)
    }

    fn add_bound(&mut self, cx: &mut Context, handle: Handle, stage: UnbindStage, mover: Option<Box<str>>) {
        cx.table.enter(handle, State::Bound);
        self.bound
            .of
            .insert(handle, Bound { stage, mover, redelivered: false, lost_at_mdt: false, tries: 0 });
        self.timers.arm(MdtTimer::Bound, self.bound.due.next());
    }

    /// Starts to fail and resubmit a detached restore that is bound to `mover`.
    pub(crate) fn unbind(&mut self, cx: &mut Context, handle: Handle, mover: String, effects: &mut Effects) {
        self.add_bound(cx, handle, UnbindStage::Failing, Some(mover.into()));
        self.fail_bound_restore(cx, handle, effects);
    }

    /// Returns whether the mover of a bound restore may still claim it.
    pub(crate) fn may_be_claimed(&self, handle: Handle) -> bool {
        self.bound.of.get(&handle).is_some_and(|bound| bound.stage == UnbindStage::Waiting)
    }

    fn fail_bound_restore(&mut self, cx: &mut Context, handle: Handle, effects: &mut Effects) {
        cx.counts.unbound += 1;
        let item = cx.table.item(handle);
        self.send_completion(item, ETIMEDOUT, false, effects);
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
        tracing::info!(%key, "restore is already bound to a mover; waiting for that mover to claim it");
        self.bound.due.set(handle, cx.now.mono + cx.config.settle.max(MIN_CLAIM_PERIOD));
        self.add_bound(cx, handle, UnbindStage::Waiting, None);
        true
    }

    /// Handles a repeated delivery of a bound restore with the data FID `dfid`.
    ///
    /// If `dfid` shows that the binding is gone, the restore runs again, either at once or depending on the
    /// reply to the call in progress. Returns `Decision::Wait` for a request that is not a bound restore.
    pub(super) fn bound_redelivered(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        dfid: Fid,
        effects: &mut Effects,
    ) -> Decision {
        // The data FID of a bound restore is that of its mover's volatile file.
        let is_unbound = dfid == cx.table.at(handle).fid;
        let Some(bound) = self.bound.of.get_mut(&handle) else { return Decision::Wait };

        match bound.stage {
            UnbindStage::Waiting if is_unbound => return Decision::RunAgain(handle),
            UnbindStage::Waiting => {}

            // The MDT did not know the restore when it was failed, but now has it again, still bound. Fail it
            // once more.
            UnbindStage::Resubmitting if !is_unbound && bound.lost_at_mdt => {
                bound.stage = UnbindStage::Failing;
                self.bound.open_queries.withdraw(&handle);
                if self.bound.due.clear(&handle) {
                    self.timers.arm(MdtTimer::Bound, self.bound.due.next());
                }
                self.fail_bound_restore(cx, handle, effects);
            }

            // A call to the MDT is in progress. Its reply decides whether this delivery is still valid.
            _ => bound.redelivered |= is_unbound,
        }
        Decision::Wait
    }

    /// Resubmits a bound restore after the MDT has accepted or permanently rejected its completion.
    pub(super) fn bound_restore_failed(
        &mut self,
        cx: &mut Context,
        key: RequestKey,
        errno: i32,
        effects: &mut Effects,
    ) -> Decision {
        let Some(handle) = cx.table.find(key) else { return Decision::Wait };
        let Some(bound) = self.bound.of.get_mut(&handle).filter(|bound| bound.stage == UnbindStage::Failing)
        else {
            return Decision::Wait;
        };
        bound.stage = UnbindStage::Resubmitting;
        bound.lost_at_mdt = errno == ENOENT;
        if errno == 0 {
            // The completion also applied to the repeated delivery.
            bound.redelivered = false;
        } else if bound.redelivered {
            return Decision::RunAgain(handle);
        }
        self.request_again(cx, handle, effects);
        Decision::Wait
    }

    fn request_again(&mut self, cx: &mut Context, handle: Handle, effects: &mut Effects) {
        let mut item = cx.table.item(handle);
        // The blocked reader has already been woken with an error.
        item.flags &= !HSM_REQ_BLOCKING;
        let number = self.bound.open_queries.open(&mut cx.table, handle, ());
        effects.call_mdt(LustreCall::Request { item: Box::new(item), number });
    }

    /// Handles the MDT's reply to the resubmission of a bound restore. Returns `None` if the reply is for
    /// another query.
    ///
    /// A transient error repeats the resubmission, without a limit on the attempts.
    pub(super) fn bound_requested(&mut self, cx: &Context, reply: MdtReply<i32>) -> Option<Decision> {
        let MdtReply { key, number, value: errno } = reply;
        let handle = cx.table.find(key)?;
        self.bound.open_queries.take(&handle, number)?;
        let bound = self.bound.of.get_mut(&handle)?;

        if bound.redelivered && bound.lost_at_mdt {
            // The MDT dropped the resubmission as a duplicate of the request that it had delivered again, so
            // run that one.
            return Some(Decision::RunAgain(handle));
        }

        match errno {
            0 => tracing::info!(%key, "resubmitted the restore that was bound to a lost mover"),
            ENOENT => tracing::info!(%key, "not resubmitting the restore: its file no longer exists"),
            _ if TRANSIENT_ERRNOS.contains(&errno) => {
                let pause = Duration::from_secs(1 << bound.tries.min(6)).min(MAX_RETRY_DELAY);
                bound.tries += 1;
                self.bound.due.set(handle, cx.now.mono + pause);
                self.timers.arm(MdtTimer::Bound, self.bound.due.next());
                return Some(Decision::Wait);
            }
            _ => tracing::error!(%key, errno, "MDT rejected the resubmitted restore; dropping it"),
        }
        // The old restore is dropped even after a success, because the new one arrives with its own cookie.
        Some(Decision::DropAs(handle, Outcome::Dropped, ETIMEDOUT))
    }

    /// Fails or resubmits the bound restores whose timers have expired.
    pub(super) fn bound_due(&mut self, cx: &mut Context, effects: &mut Effects) {
        for _ in 0..SLICE_SIZE {
            let Some(handle) = self.bound.due.pop(cx.now.mono) else { break };
            let Some(bound) = self.bound.of.get_mut(&handle) else { continue };
            if bound.stage == UnbindStage::Waiting {
                bound.stage = UnbindStage::Failing;
                self.fail_bound_restore(cx, handle, effects);
            } else {
                self.request_again(cx, handle, effects);
            }
        }
        self.timers.arm(MdtTimer::Bound, self.bound.due.next());
    }
}
