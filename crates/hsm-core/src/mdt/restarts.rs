//! What the MDT may have forgotten.
//!
//! An MDT that restarts keeps its log and loses its memory: it sends restores again, with the same cookie, but never archives
//! and removes, whose ends it refuses with ENOENT (Lustre mdt_coordinator.c). So what it says it does not know is not handed
//! out while that is in doubt. When it says so a second time, a restore waits until it comes again, and an archive or a
//! remove is requested anew with its full data; only when the MDT has taken that is the old one forgotten.
//!
//! The MDT does not know either what has ended, and its end may have been lost with a mover and a daemon that died. So the
//! file is looked at before each of these steps: where nothing is left to do, nothing is requested again. That matters
//! most for what users asked since: an archive that was requested again would come after their remove.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Action, Kind, RequestKey};
use coordinatool_hsm_protocol::errno::{ENOENT, ENOSYS, LATER};
use coordinatool_hsm_protocol::lustre_call::{FileState, LustreCall};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_RELEASED};

use super::MdtTimer;
use super::lost_requests::{ASKED_ALIVE, LostRequest, Stage};
use super::questions::Answer;
use super::{Decision, Mdt};
use crate::context::Context;
use crate::effect::{Effect, Effects};
use crate::ids::Handle;
use crate::outcome::Outcome;
use crate::table::{ENDED_BEFORE, LISTED, LOST_AT_MDT, State};

/// Questions about them that the MDTs have not answered yet.
const MOST_ASKED: usize = 128;
/// How long after the first "unknown" the second question is asked: a list that the MDT could not deliver is unknown until
/// it is sent again.
const CONFIRM_AFTER: Duration = Duration::from_secs(30);
const FIRST_RETRY: Duration = Duration::from_secs(1);
/// Requests of one file that are looked at.
const MOST_OF_FILE: usize = 64;

impl Mdt {
    /// A loose request is not handed out until it is known whether the MDT still has it.
    pub fn look_into(&mut self, cx: &mut Context, handle: Handle, lost: LostRequest) {
        self.forget_check(handle);
        cx.table.enter(handle, State::Lost);
        self.lost.of.insert(handle, LostRequest { since: cx.now.mono, ..lost });
        self.lost.due.set(handle, cx.now.mono);
        self.arm_lost(cx);
    }

    /// Whether an MDT can be asked about one more request that it may have lost.
    pub fn can_look_into(&self, cx: &Context) -> bool {
        cx.keepalive_interval().is_some() && !self.lost.is_full()
    }

    /// A loose request that the MDT did not know while it ran: most likely its end was lost with its mover. Looks at the
    /// file before anything else is done to it; `false` if too many are being looked into.
    pub fn look_into_requeued(&mut self, cx: &mut Context, handle: Handle) -> bool {
        let room = !self.lost.is_full();
        if room {
            self.look_into(cx, handle, LostRequest::new(Stage::First));
        }
        room
    }

    /// A file's copy was removed. Of the archives of it that wait, those that were asked for before the remove have come again
    /// through the pipe: what the MDT does not know of them has ended, and is not asked for again. (A file's MDT counts its
    /// cookies up, and a mover may say that it is done long after its MDT has taken other requests.)
    pub fn copy_removed(&mut self, cx: &mut Context, remove: RequestKey) {
        for handle in cx.table.of_file(remove.fid, MOST_OF_FILE) {
            let request = cx.table.at(handle);
            let older = request.cookie < remove.cookie;
            if older && request.kind == Kind::Archive && request.state != State::Running {
                cx.table.set(handle, ENDED_BEFORE, true);
            }
        }
    }

    /// Goes on asking, if a request that has left makes room for another question.
    pub fn arm_lost(&mut self, cx: &Context) {
        if let Some(at) = self.lost.due.next().filter(|_| self.lost.asked.len() < MOST_ASKED) {
            // Later than now: what is due is looked at in a step of its own.
            self.timers.set(MdtTimer::LostRequest, at.max(Mono(cx.now.mono.0 + 1)));
        }
    }

    /// The next step comes after a while, twice as long each time.
    pub(super) fn ask_later(&mut self, cx: &Context, handle: Handle) {
        let longest = cx.keepalive_interval().unwrap_or(CONFIRM_AFTER).max(FIRST_RETRY);
        if let Some(lost) = self.lost.of.get_mut(&handle) {
            let wait = FIRST_RETRY.saturating_mul(1 << lost.tries.min(16)).min(longest);
            lost.tries += 1;
            self.lost.due.set(handle, cx.now.mono + wait);
        }
        self.arm_lost(cx);
    }

    pub(super) fn ask_now(&mut self, cx: &Context, handle: Handle, stage: Stage) {
        if let Some(lost) = self.lost.of.get_mut(&handle) {
            lost.stage = stage;
            lost.tries = 0;
            self.lost.due.set(handle, cx.now.mono);
        }
        self.arm_lost(cx);
    }

    /// Asks what is due.
    pub(super) fn lost_due(&mut self, cx: &mut Context, effects: &mut Effects) {
        while self.lost.asked.len() < MOST_ASKED {
            let Some(handle) = self.lost.due.pop(cx.now.mono) else { break };
            let Some(lost) = self.lost.of.get(&handle) else { continue };
            let number = self.lost.asked.ask(&mut cx.table, handle, ());
            let key = cx.table.at(handle).key();
            let call = match lost.stage {
                Stage::End => {
                    let item = Box::new(cx.table.item(handle, true));
                    effects.visible.push(Effect::EndAtLustre { item, errno: 0 });
                    continue;
                }
                Stage::Confirm | Stage::Redelivery | Stage::Acknowledged => {
                    LustreCall::KeepAlive { key, number }
                }
                Stage::First | Stage::Wanted | Stage::Look => LustreCall::State { key, number },
                Stage::Logged => LustreCall::Logged { key, number },
                Stage::Request => LustreCall::Request { item: Box::new(cx.table.item(handle, true)), number },
            };
            effects.ask(call);
        }
        self.arm_lost(cx);
    }

    /// The MDT knows it: it says so, or has sent it again.
    pub(super) fn known_at_mdt(&mut self, cx: &mut Context, handle: Handle) -> Decision {
        cx.table.set(handle, LISTED, false);
        match cx.table.at(handle).state {
            State::Running => cx.table.set(handle, LOST_AT_MDT, false),
            State::Lost => match self.lost.of.get_mut(&handle) {
                // The MDT may be about to take it a second time: wait for what it says.
                Some(lost) if lost.stage == Stage::Request && self.lost.asked.get(&handle).is_some() => {
                    lost.back = true
                }
                // A mover has ended it: that it was known before does not matter, but it may have been sent since.
                Some(lost) if matches!(lost.stage, Stage::Look | Stage::End) => lost.back = true,
                _ => return Decision::Requeue(handle),
            },
            _ => {}
        }
        Decision::Wait
    }

    /// The MDT does not know it.
    pub(super) fn unknown_at_mdt(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        number: u64,
        effects: &mut Effects,
    ) -> Decision {
        let request = cx.table.at(handle);
        let key = request.key();
        let kind = request.kind;
        let state = request.state;
        match state {
            State::Running => {
                if !request.has(LOST_AT_MDT) {
                    cx.table.set(handle, LOST_AT_MDT, true);
                    tracing::info!(%key, "the MDT has forgotten a request that runs");
                }
            }
            State::Lost => match self.lost.answered(handle, number, &ASKED_ALIVE) {
                Some(Stage::Acknowledged) => return self.end_acknowledged(cx, handle, effects),
                Some(Stage::Confirm) => {
                    cx.counts.forgotten_at_mdt += 1;
                    tracing::info!(%key, "the MDT does not know this request");
                    self.ask_now(cx, handle, Stage::Wanted);
                }
                Some(_) => {
                    let since = self.lost.of.get(&handle).map_or(cx.now.mono, |lost| lost.since);
                    if cx.now.mono.since(since) < patience(cx) {
                        self.ask_later(cx, handle);
                        return Decision::Wait;
                    }
                    tracing::warn!(%key, "the MDT has given this restore up: dropped");
                    cx.counts.given_up += 1;
                    return Decision::Drop(handle);
                }
                None => {}
            },
            // It ended before it was delivered again: not to be asked for once more.
            State::Queued | State::Oversized | State::WaitsForFile | State::Settling | State::Limited
                if request.has(ENDED_BEFORE) && kind != Kind::Restore =>
            {
                return self.drop_late(cx, handle);
            }
            State::Queued | State::Oversized | State::WaitsForFile | State::Settling | State::Limited => {
                if !self.lost.is_full() {
                    return Decision::LookInto(handle, LostRequest::new(Stage::First));
                }
            }
            // Its own questions are under way.
            State::Checking | State::Bound => {}
            State::Free | State::Loose => {}
        }
        Decision::Wait
    }

    /// The MDT should send it again, as it does after its restart.
    fn await_redelivery(&mut self, cx: &Context, handle: Handle) {
        if let Some(lost) = self.lost.of.get_mut(&handle) {
            lost.stage = Stage::Redelivery;
        }
        self.ask_later(cx, handle);
    }

    /// The MDT could not say whether it knows the request: the question is asked again.
    pub(super) fn not_answered(&mut self, cx: &Context, handle: Handle, number: u64) {
        if self.lost.answered(handle, number, &ASKED_ALIVE).is_some() {
            self.ask_later(cx, handle);
        }
    }

    /// Takes the answer to the question of this stage. Returns the request, if that is what it waited for.
    pub(super) fn lost_answered(
        &mut self,
        cx: &Context,
        key: RequestKey,
        number: u64,
        stage: Stage,
    ) -> Option<Handle> {
        cx.table.find(key).filter(|&handle| self.lost.answered(handle, number, &[stage]).is_some())
    }

    /// The MDT is asked once more, after a while.
    fn confirm(&mut self, cx: &Context, handle: Handle) {
        let after = cx.keepalive_interval().map_or(CONFIRM_AFTER, |at| at.min(CONFIRM_AFTER));
        if let Some(lost) = self.lost.of.get_mut(&handle) {
            lost.stage = Stage::Confirm;
            self.lost.due.set(handle, cx.now.mono + after);
        }
        self.arm_lost(cx);
    }

    /// The state of a file whose request was ended with ENOENT, or is not known to its MDT.
    pub(super) fn state_answered(
        &mut self,
        cx: &mut Context,
        answer: Answer<Result<FileState, i32>>,
        effects: &mut Effects,
    ) -> Decision {
        let Answer { key, number, value: state } = answer;
        let Some(handle) = cx.table.find(key) else {
            return Decision::Wait;
        };
        let asked = self.lost.answered(handle, number, &[Stage::First, Stage::Wanted, Stage::Look]);
        let Some(stage) = asked else {
            return Decision::Wait;
        };
        let kind = cx.table.at(handle).kind;
        let removed = self.is_copy_gone(cx, handle);
        let wanted = match state {
            Ok(state) if removed && state.is_released() => {
                tracing::error!(%key, "this file was released after a mover had removed its copy: its data is lost");
                false
            }
            Ok(state) => is_wanted(kind, state),
            Err(ENOENT) if removed => false,
            // The copy of a file that is gone may still have to be removed.
            Err(ENOENT) => kind == Kind::Remove,
            // As long as nothing says that it is done, it is not.
            Err(_) if stage != Stage::Look => true,
            Err(errno) => {
                cx.counts.unanswered += 1;
                let since = self.lost.of.get(&handle).map_or(cx.now.mono, |lost| lost.since);
                if errno != ENOSYS && cx.now.mono.since(since) < patience(cx) {
                    self.ask_later(cx, handle);
                    return Decision::Wait;
                }
                tracing::warn!(%key, errno, "cannot find out why this request was ended with ENOENT: it stays ended");
                false
            }
        };
        if stage == Stage::Look
            && !wanted
            && !removed
            && state.is_ok()
            && self.lost.elsewhere.is_suspicious(cx.now.mono)
        {
            tracing::error!(
                "requests are done by somebody else when movers come to them: is another copytool registered through this \
                 mount? Lustre gives every request to both, and forgets both when one leaves"
            );
        }
        // Restores are sent again by the MDT, never asked for again.
        let over = kind != Kind::Restore && cx.table.at(handle).has(ENDED_BEFORE);
        match stage {
            _ if !wanted || over => {
                if removed {
                    self.forget_removed(key.fid, effects);
                }
                self.end_copy_search(cx, handle, effects);
                return Decision::Drop(handle);
            }
            Stage::First if cx.table.at(handle).has(LISTED) => self.ask_now(cx, handle, Stage::Logged),
            Stage::First => self.confirm(cx, handle),
            Stage::Wanted if kind == Kind::Restore => {
                tracing::info!(%key, "the MDT should send this restore again");
                self.await_redelivery(cx, handle);
            }
            Stage::Wanted => {
                tracing::info!(%key, "the MDT has forgotten this request: it is requested again");
                self.ask_now(cx, handle, Stage::Request);
            }
            _ if self.lost.of.get_mut(&handle).is_some_and(|lost| std::mem::take(&mut lost.back)) => {
                tracing::info!(%key, "not done, and the MDT may have sent it again: it is asked");
                self.ask_now(cx, handle, Stage::Confirm);
            }
            _ => {
                cx.counts.forgotten_at_mdt += 1;
                tracing::info!(%key, "not done, and unknown to the MDT: it is requested again");
                self.ask_now(cx, handle, Stage::Request);
            }
        }
        Decision::Wait
    }

    /// What the MDT's log has to do for the file of a request that came from a list. An MDT that has restarted has forgotten it
    /// and keeps its record; of what is old, or another file system's, there is none.
    pub(super) fn log_answered(
        &mut self,
        cx: &mut Context,
        answer: Answer<Result<Option<Action>, i32>>,
    ) -> Decision {
        let Answer { key, number, value: logged } = answer;
        let Some(handle) = self.lost_answered(cx, key, number, Stage::Logged) else { return Decision::Wait };
        let action = cx.table.at(handle).kind.action();
        match logged {
            Ok(Some(logged)) if logged == action => {
                cx.table.set(handle, LISTED, false);
                self.confirm(cx, handle);
            }
            Err(errno) if LATER.contains(&errno) => self.ask_later(cx, handle),
            _ => {
                tracing::warn!(%key, %action, "queued from a list, but its MDT does not know it: dropped");
                cx.counts.late_deliveries += 1;
                return Decision::Drop(handle);
            }
        }
        Decision::Wait
    }

    /// Whether the MDT has taken a request again.
    pub(super) fn request_answered(
        &mut self,
        cx: &mut Context,
        answer: Answer<i32>,
        effects: &mut Effects,
    ) -> Decision {
        let Answer { key, number, value: errno } = answer;
        let Some(handle) = self.lost_answered(cx, key, number, Stage::Request) else { return Decision::Wait };
        let back = self.lost.of.get(&handle).is_some_and(|lost| lost.back);
        let later = LATER.contains(&errno) || errno == ENOSYS;
        match errno {
            _ if back => {
                tracing::info!(%key, "the MDT knows this request after all");
                Decision::Requeue(handle)
            }
            0 => {
                tracing::info!(%key, "requested again");
                cx.counts.requested_again += 1;
                Decision::Drop(handle)
            }
            _ if later && self.lost.is_young(handle, cx.now.mono) => {
                cx.counts.unanswered += 1;
                self.ask_later(cx, handle);
                Decision::Wait
            }
            ENOENT => {
                tracing::info!(%key, "the file of a forgotten request is gone: dropped");
                self.end_copy_search(cx, handle, effects);
                cx.counts.given_up += 1;
                Decision::Drop(handle)
            }
            _ => {
                tracing::error!(%key, errno, "the MDT does not take a request again that it had forgotten: dropped");
                cx.counts.given_up += 1;
                self.given_up(cx, handle, errno, effects);
                Decision::Ended(handle, Outcome::Dropped, errno)
            }
        }
    }

    /// The MDT sent a request again that is here, with this data FID.
    pub fn redelivered(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        dfid: Fid,
        effects: &mut Effects,
    ) -> Decision {
        match self.known_at_mdt(cx, handle) {
            Decision::Wait => self.bound_came_back(cx, handle, dfid, effects),
            decision => decision,
        }
    }
}

/// Whether there is still something to do for the file.
fn is_wanted(kind: Kind, state: FileState) -> bool {
    let has = |bit| state.states & bit != 0;
    match kind {
        Kind::Archive => !has(HS_RELEASED) && (!has(HS_ARCHIVED) || has(HS_DIRTY)),
        // The only copy of a released file is nothing to remove.
        Kind::Remove => !has(HS_RELEASED) && (has(HS_ARCHIVED) || has(HS_EXISTS)),
        Kind::Restore => has(HS_RELEASED),
    }
}

/// How long a restore that the MDT does not know waits to come again.
fn patience(cx: &Context) -> Duration {
    let timeout = cx.request_timeout();
    if timeout.is_zero() { Duration::from_secs(3600) } else { timeout }
}
