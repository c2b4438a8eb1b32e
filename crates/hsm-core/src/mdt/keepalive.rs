//! Keepalives: the MDT times out what shows no progress for `active_request_timeout`, whether it runs or only waits here.
//!
//! A zero-length progress begins that time anew and tells whether the MDT still knows the request (Lustre
//! mdt_hsm_update_request_state). Each request gets one every quarter of the timeout: a cursor goes round the slab once in
//! that time, at an even pace, so that no request needs a timer of its own. The slab never shrinks, so a request is never met
//! later than one round after the last time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_hsm_protocol::errno::{ECANCELED, ENOENT};
use coordinatool_hsm_protocol::lustre_call::LustreCall;

use super::MdtTimer;
use super::questions::Answer;
use super::{Decision, Mdt};
use crate::context::Context;
use crate::effect::Effects;
use crate::ids::{Handle, Id, MoverId};
use crate::table::State;

/// Entries of the slab looked at in one step.
const LOOKED_AT: u32 = 2048;
/// Keepalives that the MDTs have not answered yet.
const MOST_ASKED: usize = 8192;
/// Of these, for files of one sequence, so that an MDT that does not answer leaves room for the others.
const MOST_OF_SEQUENCE: u32 = 1024;
/// What was not used of the rate is good for a burst of this long, in nanoseconds.
const BURST: u64 = 125_000_000;
/// How long a step waits when it may send no more.
const PAUSE: Duration = Duration::from_millis(20);
/// How often troubles are logged.
const LOG_EVERY: Duration = Duration::from_secs(600);

/// Where keepalives stand.
#[derive(Debug, Default)]
pub struct KeepAlive {
    armed: bool,
    /// This round does not keep the pace but goes as fast as it may.
    hurry: bool,
    /// When the round began.
    began: Mono,
    /// The index of the slab entry that is checked next.
    cursor: u32,
    /// When the last step was, and for how many keepalives there was still time, in nanoseconds of the rate.
    stepped: Mono,
    spare: u64,
    /// Sent and not answered.
    asked: BTreeSet<RequestKey>,
    by_sequence: BTreeMap<u64, u32>,
    /// The last sequence number at times past: what came to its mover before is at least that old.
    marks: VecDeque<(Mono, u64)>,
    /// What came to its mover up to this sequence number is too old.
    too_old: u64,
    logged: Option<Mono>,
}

impl KeepAlive {
    fn answered(&mut self, key: RequestKey) {
        if self.asked.remove(&key)
            && let Some(count) = self.by_sequence.get_mut(&key.fid.seq)
        {
            *count -= 1;
            if *count == 0 {
                self.by_sequence.remove(&key.fid.seq);
            }
        }
    }
}

impl Mdt {
    pub fn told_timeout(&mut self, cx: &mut Context, timeout: Duration) {
        if timeout.is_zero() || cx.lustre_timeout == Some(timeout) {
            return;
        }
        tracing::info!(seconds = timeout.as_secs_f64(), "active_request_timeout, as Lustre has it");
        cx.lustre_timeout = Some(timeout);
        self.keep_alive_soon(cx);
    }

    /// All requests are to be kept alive as soon as possible.
    pub fn keep_alive_soon(&mut self, cx: &Context) {
        self.keepalive.hurry = true;
        self.keepalive.cursor = 0;
        self.keepalive.armed = false;
        self.arm_keepalive(cx);
    }

    /// There is something to be kept alive.
    pub(super) fn arm_keepalive(&mut self, cx: &Context) {
        if self.keepalive.armed {
            return;
        }
        let Some(interval) = cx.keepalive_interval() else {
            return;
        };
        self.keepalive.armed = true;
        if !self.timers.is_set(&MdtTimer::KeepAlive) {
            self.begin_round(cx, cx.now.mono);
            self.keepalive.stepped = cx.now.mono;
        }
        let wait = if self.keepalive.hurry { Duration::ZERO } else { interval / 64 };
        self.timers.set(MdtTimer::KeepAlive, cx.now.mono + wait);
    }

    fn begin_round(&mut self, cx: &Context, at: Mono) {
        self.keepalive.began = at;
        self.keepalive.cursor = 0;
        let oldest = cx.now.mono - cx.config.keepalive_running_max;
        let sequence = cx.table.sequence();
        let apart = cx.config.keepalive_running_max / 1024;
        let marks = &mut self.keepalive.marks;
        if marks.back().is_none_or(|&(last, _)| cx.now.mono.since(last) >= apart) {
            marks.push_back((cx.now.mono, sequence));
        }
        while let Some(&(_, sequence)) = marks.front().filter(|&&(at, _)| at < oldest) {
            self.keepalive.too_old = sequence;
            marks.pop_front();
        }
    }

    /// A request was forgotten: when it was the last, nobody needs to be woken.
    pub(super) fn disarm_keepalive(&mut self, cx: &Context) {
        if self.keepalive.armed && cx.table.len() == 0 {
            self.keepalive.armed = false;
            self.timers.clear(&MdtTimer::KeepAlive);
        }
    }

    /// Keeps the next requests alive.
    pub(super) fn keepalive_step(
        &mut self,
        cx: &mut Context,
        mover_lives: impl Fn(MoverId) -> bool,
        effects: &mut Effects,
    ) {
        self.keepalive.armed = false;
        let Some(interval) = cx.keepalive_interval().filter(|_| cx.table.len() > 0) else {
            self.keepalive.hurry = false;
            return;
        };
        let now = cx.now.mono;
        let capacity = cx.table.capacity();
        let cost = 1_000_000_000u64.checked_div(u64::from(cx.config.keepalive_rate)).unwrap_or(0);
        let gained = now.since(self.keepalive.stepped).min(Duration::from_nanos(BURST)).as_nanos() as u64;
        // At least one, however short the time was.
        let mut spare = (self.keepalive.spare + gained).min(BURST).max(cost);
        self.keepalive.stepped = now;

        let passed = now.since(self.keepalive.began);
        let target = if self.keepalive.hurry {
            capacity
        } else {
            let share = u128::from(capacity) * passed.as_nanos() / interval.as_nanos();
            share.min(u128::from(capacity)) as u32
        };
        let mut looked_at = 0;
        let mut full = false;
        while self.keepalive.cursor < target && looked_at < LOOKED_AT {
            full = spare < cost || self.keepalive.asked.len() >= MOST_ASKED;
            if full {
                break;
            }
            looked_at += 1;
            if self.keep_one_alive(cx, Handle::new(self.keepalive.cursor), &mover_lives, effects) {
                spare -= cost;
            }
            self.keepalive.cursor += 1;
        }
        self.keepalive.spare = spare;
        let next = if full {
            self.log_slow_round(cx, passed, interval);
            now + PAUSE
        } else if self.keepalive.cursor < target {
            Mono(now.0 + 1)
        } else {
            if target == capacity {
                let due = self.keepalive.began + interval;
                let late = self.keepalive.hurry || due + interval < now;
                self.keepalive.hurry = false;
                self.begin_round(cx, if late { now } else { due.min(now) });
            }
            let share = interval.as_nanos() * 128 / u128::from(capacity.max(1));
            let share = Duration::from_nanos(u64::try_from(share).unwrap_or(u64::MAX));
            now + share.clamp(Duration::from_millis(1).min(interval / 64), interval / 64)
        };
        self.keepalive.armed = true;
        self.timers.set(MdtTimer::KeepAlive, next);
    }

    /// Returns whether a keepalive was sent.
    fn keep_one_alive(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        mover_lives: impl Fn(MoverId) -> bool,
        effects: &mut Effects,
    ) -> bool {
        let request = cx.table.at(handle);
        match request.state {
            // What may be lost is asked about at its own pace.
            State::Free | State::Loose | State::Lost | State::Bound => return false,
            State::Running => {
                if request.linked <= self.keepalive.too_old || !mover_lives(request.owner) {
                    return false;
                }
            }
            State::Queued
            | State::Oversized
            | State::WaitsForFile
            | State::Settling
            | State::Limited
            | State::Checking => {}
        }
        let key = request.key();
        if self.keepalive.asked.contains(&key) {
            return false;
        }
        let of_sequence = self.keepalive.by_sequence.entry(key.fid.seq).or_insert(0);
        if *of_sequence >= MOST_OF_SEQUENCE {
            return false;
        }
        *of_sequence += 1;
        self.keepalive.asked.insert(key);
        cx.counts.keepalives += 1;
        let number = cx.table.next_sequence();
        effects.ask(LustreCall::KeepAlive { key, number });
        true
    }

    /// The MDT's answer to a keepalive, whoever asked.
    pub(super) fn kept_alive(
        &mut self,
        cx: &mut Context,
        answer: Answer<i32>,
        effects: &mut Effects,
    ) -> Decision {
        let Answer { key, number, value: errno } = answer;
        self.keepalive.answered(key);
        if let Some(decision) = self.reconcile_answered(cx, answer) {
            return decision;
        }
        let Some(handle) = cx.table.find(key) else {
            return Decision::Wait;
        };
        // It was somewhere else when this was asked, or was not here: what it says was true of that. A cancel stays true.
        if number < cx.table.at(handle).linked && errno != ECANCELED {
            return Decision::Wait;
        }
        match errno {
            0 => self.alive_at_mdt(cx, handle, number, effects),
            ECANCELED => Decision::Cancel(handle),
            ENOENT => self.unknown_at_mdt(cx, handle, number, effects),
            _ => {
                cx.counts.unanswered += 1;
                if self.may_log(cx) {
                    tracing::warn!(%key, errno, "an MDT does not answer keepalives: requests there may be timed out");
                }
                self.not_answered(cx, handle, number);
                Decision::Wait
            }
        }
    }

    fn log_slow_round(&mut self, cx: &Context, passed: Duration, interval: Duration) {
        if passed > interval * 3 / 2 && self.may_log(cx) {
            tracing::warn!(
                requests = cx.table.len(),
                seconds = passed.as_secs(),
                "keepalives take longer than a quarter of active_request_timeout: raise keepalive_rate, or the timeout"
            );
        }
    }

    fn may_log(&mut self, cx: &Context) -> bool {
        let now = cx.now.mono;
        let may = self.keepalive.logged.is_none_or(|at| now.since(at) >= LOG_EVERY);
        if may {
            self.keepalive.logged = Some(now);
        }
        may
    }
}
