//! Restores that are bound to a mover that is gone.
//!
//! The first progress under the FID of a mover's volatile file binds a restore to that file: what another mover then reports
//! is refused with EINVAL for ever, its end as well (Lustre mdt_hsm_update_request_state). Movers with our library report
//! under the file's own FID and bind a restore only when they end it; of any other mover it must be assumed that it has
//! bound what it was sent, since nothing tells (lhsmtool_posix binds at once). So a restore of such a mover is not given to
//! another one: it is ended at its MDT with an error, and requested again.
//!
//! The end comes first. While the old request stands the MDT takes a second one for the same and drops it. A reader that is
//! blocked gets ENODATA by that end; without it he would wait until the MDT times the request out, and get the same then.
//! Until the MDT has taken the new request the store keeps the old one, so that a crash in between repeats the step.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_hsm_protocol::action::{Kind, RequestKey};
use coordinatool_hsm_protocol::errno::{ENOENT, LATER};
use coordinatool_hsm_protocol::lustre_call::LustreCall;
use lustreapi_sys::Fid;
use lustreapi_sys::abi::HSM_REQ_BLOCKING;

use super::MdtTimer;
use super::questions::{Answer, Questions};
use super::{Decision, Mdt};
use crate::collections::Deadlines;
use crate::context::{Context, SLICE};
use crate::effect::Effects;
use crate::ids::Handle;
use crate::outcome::Outcome;
use crate::table::{MOVED, State};

/// With this a bound restore is ended: its mover did not come back in time.
const ETIMEDOUT: i32 = 110;
/// What a mover is told when a restore is bound to another.
pub const EINVAL: i32 = 22;
/// The longest pause before an MDT that could not take a request is asked again.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// How long the mover of a restore that came bound may claim it at least: longer than movers take to reconnect.
const CLAIM: Duration = Duration::from_secs(12);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It came bound: the mover that has it may still claim it for a while.
    Waiting,
    /// The MDT is to end it.
    Ending,
    /// The MDT is to take it again.
    Requesting,
}

#[derive(Debug)]
pub(super) struct Bound {
    stage: Stage,
    /// The mover that it is still assigned to in the store, so that nobody else gets it after a crash.
    mover: Option<Box<str>>,
    /// The MDT sent it again, under the same cookie, and so has let go of the binding.
    back: bool,
    /// The MDT did not know it any more.
    lost_at_mdt: bool,
    tries: u32,
}

/// Restores that are being ended and requested again.
#[derive(Debug, Default)]
pub struct BoundRestores {
    pub(super) of: BTreeMap<Handle, Bound>,
    due: Deadlines<Handle>,
    asked: Questions<Handle>,
}

impl BoundRestores {
    pub(super) fn remove(&mut self, handle: Handle) {
        self.of.remove(&handle);
        self.due.clear(&handle);
        self.asked.withdraw(&handle);
    }

    pub(super) fn check(&self) {
        let is_due = |handle, bound: &Bound| bound.stage != Stage::Ending && self.asked.get(handle).is_none();
        assert!(self.of.iter().all(|(handle, bound)| is_due(handle, bound) == self.due.is_set(handle)));
        let open = self.of.values().filter(|bound| bound.stage != Stage::Ending).count();
        assert_eq!(open, self.due.len() + self.asked.len(), "restores to be requested again");
    }
}

impl Mdt {
    /// Whether the mover's error means that the MDT refused its end because the restore is another's, who had it before.
    pub(super) fn was_refused_as_bound(&self, cx: &Context, handle: Handle, status: i32) -> bool {
        let request = cx.table.at(handle);
        cx.config.ask_lustre && status == EINVAL && request.kind == Kind::Restore && request.has(MOVED)
    }

    /// The mover that a bound restore is assigned to in the store.
    pub fn mover_of_bound(&self, handle: Handle) -> Option<String> {
        self.bound.of.get(&handle)?.mover.as_deref().map(str::to_owned)
    }

    fn add_bound(&mut self, cx: &mut Context, handle: Handle, stage: Stage, mover: Option<Box<str>>) {
        cx.table.enter(handle, State::Bound);
        self.bound.of.insert(handle, Bound { stage, mover, back: false, lost_at_mdt: false, tries: 0 });
        self.timers.arm(MdtTimer::Bound, self.bound.due.next());
    }

    /// A loose restore that this mover had is ended at its MDT, and requested again.
    pub fn unbind(&mut self, cx: &mut Context, handle: Handle, mover: String, effects: &mut Effects) {
        self.add_bound(cx, handle, Stage::Ending, Some(mover.into()));
        self.end_bound(cx, handle, effects);
    }

    /// Whether the mover that has a bound restore may still claim it.
    pub fn may_be_claimed(&self, handle: Handle) -> bool {
        self.bound.of.get(&handle).is_some_and(|bound| bound.stage == Stage::Waiting)
    }

    fn end_bound(&mut self, cx: &mut Context, handle: Handle, effects: &mut Effects) {
        cx.counts.unbound += 1;
        let item = cx.table.item(handle, true);
        self.end_at_lustre(item, ETIMEDOUT, false, effects);
    }

    /// A new restore is bound already when the MDT names a data FID that is not the file's: an operator queues what is
    /// active, or the MDT remembers the binding over its restart (Lustre 2.17). Such a loose request waits for its mover.
    /// Returns whether it is one.
    pub fn came_bound(&mut self, cx: &mut Context, handle: Handle) -> bool {
        let request = cx.table.at(handle);
        let key = request.key();
        let kind = request.kind;
        let fid = request.fid;
        if !cx.config.ask_lustre || kind != Kind::Restore || cx.table.dfid(handle) == fid {
            return false;
        }
        tracing::info!(%key, "this restore is bound to a mover: it may claim it");
        self.bound.due.set(handle, cx.now.mono + cx.config.settle.max(CLAIM));
        self.add_bound(cx, handle, Stage::Waiting, None);
        true
    }

    /// The MDT sent it again, with this data FID.
    pub(super) fn bound_came_back(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        dfid: Fid,
        effects: &mut Effects,
    ) -> Decision {
        let free = dfid == cx.table.at(handle).fid;
        let Some(bound) = self.bound.of.get_mut(&handle) else { return Decision::Wait };
        match bound.stage {
            Stage::Waiting if free => return Decision::RunAgain(handle),
            Stage::Waiting => {}
            // What the MDT did not know when it was told is there again, and still bound.
            Stage::Requesting if !free && bound.lost_at_mdt => {
                bound.stage = Stage::Ending;
                self.bound.asked.withdraw(&handle);
                if self.bound.due.clear(&handle) {
                    self.timers.arm(MdtTimer::Bound, self.bound.due.next());
                }
                self.end_bound(cx, handle, effects);
            }
            _ => bound.back |= free,
        }
        Decision::Wait
    }

    /// The MDT has ended it, or never will.
    pub(super) fn bound_ended(
        &mut self,
        cx: &mut Context,
        key: RequestKey,
        errno: i32,
        effects: &mut Effects,
    ) -> Decision {
        let Some(handle) = cx.table.find(key) else { return Decision::Wait };
        let Some(bound) = self.bound.of.get_mut(&handle).filter(|bound| bound.stage == Stage::Ending) else {
            return Decision::Wait;
        };
        bound.stage = Stage::Requesting;
        bound.lost_at_mdt = errno == ENOENT;
        if errno == 0 {
            // What it had sent again was ended as well.
            bound.back = false;
        } else if bound.back {
            return Decision::RunAgain(handle);
        }
        self.request_again(cx, handle, effects);
        Decision::Wait
    }

    fn request_again(&mut self, cx: &mut Context, handle: Handle, effects: &mut Effects) {
        let mut item = cx.table.item(handle, true);
        // Nobody is blocked on it any more.
        item.flags &= !HSM_REQ_BLOCKING;
        let number = self.bound.asked.ask(&mut cx.table, handle, ());
        effects.ask(LustreCall::Request { item: Box::new(item), number });
    }

    /// The MDT has taken it again, or has not. `None` if that was not asked here.
    pub(super) fn bound_requested(&mut self, cx: &Context, answer: Answer<i32>) -> Option<Decision> {
        let Answer { key, number, value: errno } = answer;
        let handle = cx.table.find(key)?;
        self.bound.asked.take(&handle, number)?;
        let bound = self.bound.of.get_mut(&handle)?;
        if bound.back && bound.lost_at_mdt {
            // The new request was taken for the one that the MDT had sent again.
            return Some(Decision::RunAgain(handle));
        }
        match errno {
            0 => tracing::info!(%key, "requested again"),
            ENOENT => tracing::info!(%key, "the file is gone: nothing to restore"),
            _ if LATER.contains(&errno) => {
                let pause = Duration::from_secs(1 << bound.tries.min(6)).min(LONGEST_PAUSE);
                bound.tries += 1;
                self.bound.due.set(handle, cx.now.mono + pause);
                self.timers.arm(MdtTimer::Bound, self.bound.due.next());
                return Some(Decision::Wait);
            }
            _ => tracing::error!(%key, errno, "the MDT does not take this restore again"),
        }
        Some(Decision::Ended(handle, Outcome::Dropped, ETIMEDOUT))
    }

    /// The time has come to ask again.
    pub(super) fn bound_due(&mut self, cx: &mut Context, effects: &mut Effects) {
        for _ in 0..SLICE {
            let Some(handle) = self.bound.due.pop(cx.now.mono) else { break };
            let Some(bound) = self.bound.of.get_mut(&handle) else { continue };
            if bound.stage == Stage::Waiting {
                bound.stage = Stage::Ending;
                self.end_bound(cx, handle, effects);
            } else {
                self.request_again(cx, handle, effects);
            }
        }
        self.timers.arm(MdtTimer::Bound, self.bound.due.next());
    }
}
