//! Asking the MDT about requests before they are sent, ahead of the movers that wait for them.
//!
//! When a mover could have a request about which something must be known first ([`super::dispatch_rules`]), the questions are sent
//! and the request is set aside, so that what is behind it goes on; some of those behind it are asked about as well. With
//! the answers it comes back near the head of its queue, and answers count for [`FRESH`] only. While its MDT does not answer
//! it waits; others do not.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Action, Kind};
use coordinatool_hsm_protocol::errno::{EALREADY, ECANCELED};
use coordinatool_hsm_protocol::lustre_call::{FileState, LustreAnswer, LustreCall};
use lustreapi_sys::Fid;

use super::MdtTimer;
use super::dispatch_rules::{CheckResult, Subject, Topics};
use super::lost_requests::{LostRequest, Stage};
use super::questions::Questions;
use super::{Decision, Mdt};
use crate::collections::{Deadlines, Recent};
use crate::context::Context;
use crate::effect::Effects;
use crate::ids::Handle;
use crate::table::{ENDED_BEFORE, LISTED, RECOVERED, State, Table};

/// How long answers count, from when the questions were asked.
pub(super) const FRESH: Duration = Duration::from_secs(10);
/// How many requests may be asked about for one mover at a time, and how far ahead of what it got.
pub const AHEAD: u32 = 64;
/// How many requests may wait for answers. Each is small; this keeps an MDT that is away from making us ask it about
/// everything that is queued.
const MOST: usize = 4096;
/// Sequences of FIDs of which one request each is looked up in the MDT's log after a start.
const MOST_SEQUENCES: usize = 1024;
/// A question without an answer for this long counts as lost.
const LOST: Duration = Duration::from_secs(600);
/// The longest pause before an MDT that could not answer is asked again.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// A question and its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Question<T> {
    Unasked,
    Asked,
    Answered(T),
}

impl<T: Copy> Question<T> {
    fn new(asked: bool) -> Self {
        if asked { Self::Asked } else { Self::Unasked }
    }

    /// Takes an answer if it was asked for.
    fn hear(&mut self, answer: T) -> bool {
        let asked = matches!(self, Self::Asked);
        if asked {
            *self = Self::Answered(answer);
        }
        asked
    }

    fn answer(self) -> Option<T> {
        if let Self::Answered(answer) = self { Some(answer) } else { None }
    }
}

/// What is known of one request.
#[derive(Debug)]
struct Check {
    asked: Mono,
    alive: Question<i32>,
    state: Question<Result<FileState, i32>>,
    logged: Question<Result<Option<Action>, i32>>,
    tries: u32,
}

impl Check {
    fn is_answered(&self) -> bool {
        self.alive != Question::Asked && self.state != Question::Asked && self.logged != Question::Asked
    }
}

/// All that is asked and known.
#[derive(Debug, Default)]
pub struct Checks {
    of: Questions<Handle, Check>,
    /// Requests in [`State::Checking`].
    pub aside: BTreeSet<Handle>,
    /// When to ask again, for each that is not fully answered.
    again: Deadlines<Handle>,
    /// Sequences of FIDs of which the MDT's log still had a request since we started: it was not purged.
    unpurged: BTreeSet<u64>,
    /// How many more requests may be asked about for the mover that is being served.
    allowance: u32,
}

impl Checks {
    fn is_full(&self) -> bool {
        self.again.len() >= MOST
    }

    /// How many requests wait for answers.
    pub(super) fn len(&self) -> usize {
        self.again.len()
    }

    /// Whether an answer is under way, or will be asked for again.
    fn is_asking(&self, handle: Handle) -> bool {
        self.again.is_set(&handle)
    }

    pub(super) fn check(&self, table: &Table) {
        let mut known = 0;
        let mut asking = 0;
        for handle in table.handles() {
            let Some(check) = self.of.get(&handle) else { continue };
            assert!(
                matches!(
                    table.at(handle).state,
                    State::Queued | State::Oversized | State::Checking | State::Limited
                ),
                "only what waits for a mover is asked about"
            );
            assert!(self.is_asking(handle) || check.is_answered(), "a lost answer is asked for again");
            known += 1;
            asking += usize::from(self.is_asking(handle));
        }
        assert_eq!((known, asking), (self.of.len(), self.again.len()));
        for &handle in &self.aside {
            assert_eq!(table.at(handle).state, State::Checking);
            assert!(self.is_asking(handle), "what is set aside waits for an answer");
        }
    }
}

/// A check that has all its answers.
pub struct Checked {
    pub handle: Handle,
    pub decision: Decision,
    /// Nothing more could be asked until now.
    pub has_room_again: bool,
}

/// Files whose archives stopped lately, at a mover or here, and when.
#[derive(Debug, Default)]
pub struct LateArchives {
    files: Recent<Fid, Mono>,
    /// Since when all of them are known.
    since: Mono,
}

impl LateArchives {
    /// Whether an archive of the file may have stopped after this time, which is not that of a request before our start.
    fn may_have(&self, fid: Fid, after: Mono) -> bool {
        after < self.since || self.last(fid).is_some()
    }

    pub(super) fn add(&mut self, fid: Fid, at: Mono) {
        if let Some(lost_at_mdt) = self.files.add(fid, at) {
            self.since = lost_at_mdt;
        }
    }

    fn last(&self, fid: Fid) -> Option<Mono> {
        self.files.get(&fid)
    }
}

impl Mdt {
    fn subject(&self, cx: &Context, handle: Handle) -> Subject {
        let request = cx.table.at(handle);
        Subject {
            kind: request.kind,
            archive_id: cx.table.archive_id(handle),
            flags: cx.table.flags(handle),
            ended_before: request.has(ENDED_BEFORE),
            listed: request.has(LISTED),
            may_be_purged: request.has(RECOVERED)
                && !self.is_copy_gone(cx, handle)
                && self.checks.unpurged.len() < MOST_SEQUENCES
                && !self.checks.unpurged.contains(&request.fid.seq),
            may_be_forgotten: request.kind == Kind::Archive
                && cx.keepalive_interval().is_some()
                && !self.restart_checks.is_confirmed(request, cx.now.mono),
            may_be_archived: request.kind == Kind::Archive
                && (request.has(RECOVERED) || self.late_archives.may_have(request.fid, request.queued)),
            removed: self.is_copy_gone(cx, handle),
            must_wait: request.kind == Kind::Archive && self.pending_ends.would_harm(request.fid),
        }
    }

    fn questions(&self, cx: &Context, handle: Handle) -> Topics {
        if cx.config.ask_lustre { self.subject(cx, handle).questions() } else { Topics::default() }
    }

    /// With what error a request may be ended at the MDT: that of an ARCHIVE marks a file dirty that is archived by now, and
    /// if it is released as well nothing brings its data back (Lustre `hsm_cdt_request_completed`, since LU-19829). A mover
    /// that has another one of the file may have ended it already, and not be heard.
    pub(super) fn harmless_error(&self, cx: &Context, handle: Handle, errno: i32) -> i32 {
        let subject = self.subject(cx, handle);
        let mut running = cx.table.running_for(cx.table.at(handle).fid);
        let with_mover = subject.kind == Kind::Archive && running.any(|other| other.kind == Kind::Archive);
        if cx.config.ask_lustre && (subject.may_be_archived || with_mover) { EALREADY } else { errno }
    }

    fn is_fresh(&self, cx: &Context, handle: Handle, check: &Check) -> bool {
        // What another request did to the file makes old answers worthless.
        let changed = self.late_archives.last(cx.table.at(handle).fid);
        check.asked + FRESH >= cx.now.mono && changed.is_none_or(|changed| check.asked >= changed)
    }

    /// Whether enough is known of a request to send it now.
    pub fn may_send(&self, cx: &Context, handle: Handle) -> bool {
        let questions = self.questions(cx, handle);
        if !questions.any() {
            return true;
        }
        self.checks.of.get(&handle).is_some_and(|check| {
            check.is_answered()
                && self.is_fresh(cx, handle, check)
                && (!questions.alive || check.alive.answer().is_some())
                && (!questions.state || check.state.answer().is_some())
                && (!questions.logged || check.logged.answer().is_some())
                && self.result(cx, handle, check) == CheckResult::Send
        })
    }

    /// Whether a request must stay where it is because nothing more may be asked now.
    pub fn is_blocked(&self, cx: &Context, handle: Handle) -> bool {
        (self.checks.allowance == 0 || self.checks.is_full()) && !self.may_send(cx, handle)
    }

    fn result(&self, cx: &Context, handle: Handle, check: &Check) -> CheckResult {
        match self.subject(cx, handle).judge(check.alive.answer(), check.state.answer()) {
            // The MDT goes on taking keepalives of what it has purged (Lustre `hsm_cancel_all_actions`).
            CheckResult::Send if check.logged.answer() == Some(Ok(None)) => CheckResult::End(ECANCELED),
            result => result,
        }
    }

    /// A loose request waits until it is known that it may be sent.
    pub fn check_first(&mut self, cx: &mut Context, handle: Handle, effects: &mut Effects) {
        cx.table.enter(handle, State::Checking);
        self.checks.aside.insert(handle);
        self.checks.allowance = self.checks.allowance.saturating_sub(1);
        if !self.checks.is_asking(handle) {
            self.ask(cx, handle, 0, effects);
        }
    }

    /// A loose REMOVE of a copy that is gone needs no mover: it is looked into at once. Returns whether it is one.
    pub fn check_if_copy_gone(&mut self, cx: &mut Context, handle: Handle, effects: &mut Effects) -> bool {
        let removed = self.is_copy_gone(cx, handle) && !self.checks.is_full();
        if removed {
            self.check_first(cx, handle, effects);
        }
        removed
    }

    fn ask(&mut self, cx: &mut Context, handle: Handle, tries: u32, effects: &mut Effects) {
        let Topics { alive, state, logged } = self.questions(cx, handle);
        let check = Check {
            asked: cx.now.mono,
            alive: Question::new(alive),
            state: Question::new(state),
            logged: Question::new(logged),
            tries,
        };
        let key = cx.table.at(handle).key();
        let number = self.checks.of.ask(&mut cx.table, handle, check);
        if alive {
            effects.ask(LustreCall::KeepAlive { key, number });
        }
        if state {
            effects.ask(LustreCall::State { key, number });
        }
        if logged {
            effects.ask(LustreCall::Logged { key, number });
        }
        self.checks.again.set(handle, cx.now.mono + LOST);
        self.timers.arm(MdtTimer::Checks, self.checks.again.next());
    }

    /// A mover was looking for work in the queue that begins here: asks about what is next there, so that it finds it ready.
    pub fn look_ahead(&mut self, cx: &mut Context, mut at: Handle, effects: &mut Effects) {
        for _ in 0..AHEAD {
            if at.is_none() || self.checks.allowance == 0 || self.checks.is_full() {
                return;
            }
            let next = cx.table.at(at).next;
            if !self.may_send(cx, at) && !self.checks.is_asking(at) {
                self.checks.allowance -= 1;
                self.ask(cx, at, 0, effects);
            }
            at = next;
        }
    }

    /// Takes an answer. `None` unless it was the last that a check waited for.
    pub fn check_answered(&mut self, cx: &mut Context, answer: &LustreAnswer) -> Option<Checked> {
        let (LustreAnswer::KeptAlive { key, number, .. }
        | LustreAnswer::State { key, number, .. }
        | LustreAnswer::Logged { key, number, .. }) = *answer
        else {
            return None;
        };
        if let LustreAnswer::Logged { logged: Ok(Some(_)), .. } = answer {
            // A purge leaves nothing of what was there, so one request speaks for all of its sequence.
            self.checks.unpurged.insert(key.fid.seq);
        }
        let handle = cx.table.find(key)?;
        let check = self.checks.of.answered_by(&handle, number)?;
        match *answer {
            LustreAnswer::KeptAlive { errno: 0, .. } if check.alive.hear(0) => {
                cx.table.set(handle, LISTED, false);
                // A restarted MDT knows its restores again, so they prove nothing.
                if cx.table.at(handle).kind == Kind::Archive {
                    self.restart_checks.confirm(cx.table.at(handle), check.asked);
                }
            }
            LustreAnswer::KeptAlive { errno, .. } if check.alive.hear(errno) => {}
            LustreAnswer::State { state, .. } if check.state.hear(state) => {}
            LustreAnswer::Logged { logged, .. } if check.logged.hear(logged) => {}
            _ => return None,
        }
        let check = self.checks.of.get(&handle).filter(|check| check.is_answered())?;
        let result = self.result(cx, handle, check);
        let was_full = self.checks.is_full();
        self.checks.again.clear(&handle);
        let decision = match result {
            CheckResult::Send => Decision::Send(handle),
            CheckResult::Lost => Decision::Lost(handle),
            CheckResult::Later => {
                let check = self.checks.of.answered_by(&handle, number)?;
                let pause = Duration::from_secs(1 << check.tries.min(5)).min(LONGEST_PAUSE);
                check.tries += 1;
                tracing::debug!(%key, "asked again later");
                self.checks.again.set(handle, cx.now.mono + pause);
                Decision::Wait
            }
            CheckResult::Removed => {
                tracing::info!(%key, "REMOVE of a copy that is gone already: ended with success");
                Decision::LookInto(handle, LostRequest::new(Stage::End))
            }
            CheckResult::End(errno) => refuse(cx, handle, errno),
            CheckResult::Ended => self.drop_late(cx, handle),
        };
        self.timers.arm(MdtTimer::Checks, self.checks.again.next());
        Some(Checked { handle, decision, has_room_again: was_full && !self.checks.is_full() })
    }

    /// Follows [`Decision::Lost`].
    pub fn lost_before_dispatch(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        effects: &mut Effects,
    ) -> Decision {
        self.forget_check(handle);
        self.unknown_at_mdt(cx, handle, u64::MAX, effects)
    }

    /// A request that was delivered again after its end is not the MDT's any more.
    pub(super) fn drop_late(&mut self, cx: &mut Context, handle: Handle) -> Decision {
        let request = cx.table.at(handle);
        let key = request.key();
        let kind = request.kind;
        tracing::info!(%key, action = %kind.action(), "delivered again after its end: dropped");
        cx.counts.late_deliveries += 1;
        Decision::Drop(handle)
    }

    /// Asks again about one request whose time has come; `None` when there is none.
    pub(super) fn check_due(&mut self, cx: &mut Context, effects: &mut Effects) -> Option<Decision> {
        let due = self.checks.again.pop(cx.now.mono);
        self.timers.arm(MdtTimer::Checks, self.checks.again.next());
        let handle = due?;
        let tries = self.checks.of.withdraw(&handle).map_or(0, |check| check.tries);
        if self.questions(cx, handle).any() && cx.table.at(handle).state == State::Checking {
            self.ask(cx, handle, tries, effects);
            return Some(Decision::Wait);
        }
        // Where it waits now it is asked about when its turn comes.
        Some(Decision::Send(handle))
    }

    /// Another mover is served: so much more may be asked.
    pub fn allow_checks(&mut self) {
        self.checks.allowance = AHEAD;
    }

    /// Forgets what is known of a request: it was sent, or is gone, or must be asked about anew.
    pub fn forget_check(&mut self, handle: Handle) {
        if self.checks.of.len() > 0 {
            self.checks.of.withdraw(&handle);
            self.checks.again.clear(&handle);
        }
    }
}

/// A request must not be done: it ends here and at the MDT.
fn refuse(cx: &mut Context, handle: Handle, errno: i32) -> Decision {
    let request = cx.table.at(handle);
    let key = request.key();
    let kind = request.kind;
    match (kind, errno) {
        (_, ECANCELED) => tracing::info!(%key, "it was cancelled, or its MDT purged"),
        (Kind::Remove, _) => {
            cx.counts.refused_removes += 1;
            tracing::error!(
                %key,
                errno,
                "REMOVE refused: the file was released since, and its copy is all there is. Restore it before its \
                 copy is removed"
            );
        }
        _ => {
            cx.counts.needless_archives += 1;
            tracing::info!(%key, errno, "not archived again: the file is archived and did not change");
        }
    }
    Decision::End(handle, errno)
}
