//! Requests that failed on movers: asked for again after a while, or kept until an operator decides.
//!
//! A `done` with an error has ended the request at the MDT as well, so trying again means to ask the MDT for a new one.
//! What is known of a failure is kept until the same action succeeds for the file, is cancelled, or an operator forgets
//! it; the oldest goes when there are too many.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Wall;
use coordinatool_hsm_protocol::action::{Kind, RequestKey, Target};
use coordinatool_hsm_protocol::errno::{ECANCELED, ENOENT, LATER};
use coordinatool_hsm_protocol::lustre_call::LustreCall;

use super::MdtTimer;
use super::failed_request::{Failure, Stage};
use super::questions::{Answer, Questions};
use super::{Completion, Mdt};
use crate::collections::Deadlines;
use crate::context::Context;
use crate::effect::Effects;
use crate::ids::Handle;
use crate::outcome::Attempt;
use crate::selection::Select;

/// Attempts that are remembered for each.
pub(super) const MOST_ATTEMPTS: usize = 8;

/// How many requests are asked for at the same time.
const MOST_ASKED: usize = 64;

/// The longest time between an error and the next attempt, unless `retry_backoff_ms` is longer.
const LONGEST_BACKOFF: Duration = Duration::from_secs(3600);

/// When the MDT could not be asked, it is asked again after this time, so often.
const ASK_AGAIN: Duration = Duration::from_secs(60);
const MOST_ASKS: u32 = 1440;

/// What becomes of a request that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Then {
    /// It is run again without the MDT being asked.
    Again,
    /// Its mover found no copy, and another mover is tried next.
    OtherMover,
    /// The MDT is asked again, within limits.
    Retry,
    /// The same; its archive may be what failed, so its file is there whatever the error says.
    Suspect,
    /// The MDT is asked again, however often it was: its archive has failed.
    Resume,
    /// An operator decides.
    GiveUp,
    /// The same, of a restore that found no copy.
    NoCopy,
}

/// All that failed.
#[derive(Debug, Default)]
pub struct Failures {
    pub all: BTreeMap<Target, Failure>,
    /// By when they failed first.
    pub order: BTreeMap<u64, Target>,
    /// Those of them that may be dropped when there are too many: what is lost is not forgotten for what only failed.
    pub expendable: BTreeSet<u64>,
    /// How many that were given up were dropped since an operator forgot all of them.
    pub unlisted: u64,
    next: u64,
    due: Deadlines<Target>,
    /// How many are given up, and how many are being tried again.
    pub dead: usize,
    pub alive: usize,
    /// What the MDTs are asked for.
    asking: Questions<RequestKey, Target>,
    /// Restores that found no copy, and whose files are being looked at.
    pub sought: Questions<RequestKey, Target>,
}

impl Failures {
    /// Counts a failed request (`true`), or counts it no more, by its stage.
    fn count(&mut self, stage: Stage, on: bool) {
        let count = match stage {
            Stage::Dead => &mut self.dead,
            Stage::Alive => &mut self.alive,
            Stage::Waiting(_) | Stage::Asking => return,
        };
        *count = if on { *count + 1 } else { *count - 1 };
    }

    fn remove(&mut self, target: &Target) -> Option<Failure> {
        let failure = self.all.remove(target)?;
        self.count(failure.stage, false);
        self.order.remove(&failure.order);
        self.expendable.remove(&failure.order);
        self.due.clear(target);
        self.asking.retain(|other| other != target);
        Some(failure)
    }

    /// Moves a failed request on.
    fn set_stage(&mut self, target: Target, stage: Stage) {
        let Some(failure) = self.all.get_mut(&target) else {
            return;
        };
        self.due.arm(target, if let Stage::Waiting(due) = stage { Some(due) } else { None });
        let old = std::mem::replace(&mut failure.stage, stage);
        self.count(old, false);
        self.count(stage, true);
    }

    fn add(&mut self, target: Target, mut failure: Failure) {
        self.next += 1;
        failure.order = self.next;
        self.order.insert(self.next, target);
        if failure.missing.is_none() {
            self.expendable.insert(self.next);
        }
        let stage = failure.stage;
        failure.stage = Stage::Dead;
        self.all.insert(target, failure);
        self.count(Stage::Dead, true);
        self.set_stage(target, stage);
    }
}

impl Mdt {
    /// A request is given up that no mover has failed: an operator may want it tried again.
    pub fn given_up(&mut self, cx: &mut Context, handle: Handle, errno: i32, effects: &mut Effects) {
        self.keep_failed(cx, Completion { handle, mover: "", status: errno }, Then::GiveUp, effects);
    }

    pub(super) fn keep_failed(
        &mut self,
        cx: &mut Context,
        completion: Completion<'_>,
        then: Then,
        effects: &mut Effects,
    ) {
        let Completion { handle, mover, status: errno } = completion;
        let target = cx.table.target(handle);
        let is_gone = errno == ENOENT && matches!(then, Then::Again | Then::Retry | Then::GiveUp);
        if errno == ECANCELED || is_gone || cx.config.dead_letters == 0 {
            return self.clear_failure(target, effects);
        }
        let request = cx.table.at(handle);
        let truncated = cx.table.data.at(request.data).truncated;
        let sent = Duration::from_millis(u64::from(request.waited_ms)).as_nanos() as i64;
        let attempt = Attempt {
            cookie: request.cookie,
            mover: mover.to_owned(),
            errno,
            sent: Wall(request.timestamp.saturating_add(sent)),
            failed: cx.now.wall,
        };
        let item = cx.table.item(handle, true);
        if !self.failed.all.contains_key(&target) {
            self.failed.add(target, Failure::new(item.clone(), truncated));
            self.drop_oldest_failed(cx, effects);
        }
        let limit = cx.config.retry_limit;
        let backoff = cx.config.retry_backoff;
        let Some(failure) = self.failed.all.get_mut(&target) else {
            return;
        };
        failure.failed(item, truncated, attempt);
        if then == Then::Resume {
            failure.spared += 1;
        }
        let tried = failure.failures - failure.spared;
        let wanted = match then {
            Then::Retry | Then::Suspect => tried <= limit,
            Then::Resume => true,
            Then::Again | Then::OtherMover | Then::GiveUp | Then::NoCopy => false,
        };
        let stage = if matches!(then, Then::Again | Then::OtherMover) {
            Stage::Alive
        } else if wanted && !failure.truncated {
            let doubled = backoff.saturating_mul(1 << tried.saturating_sub(1).min(20));
            Stage::Waiting(cx.now.mono + doubled.min(LONGEST_BACKOFF.max(backoff)))
        } else {
            Stage::Dead
        };
        match stage {
            Stage::Dead if then != Then::NoCopy => {
                tracing::warn!(key = %failure.item.key(), errno, failures = failure.failures, "given up");
            }
            Stage::Waiting(_) => cx.counts.retries_planned += 1,
            _ => {}
        }
        self.move_failure(cx, target, stage, effects);
        self.arm_retries(cx);
    }

    /// It was their archive that failed: the MDT is asked for them again.
    pub fn retry_given_up(&mut self, cx: &Context, targets: &[Target], effects: &mut Effects) {
        let due = cx.now.mono + cx.config.retry_backoff;
        for target in targets {
            let given_up = |failure: &&mut Failure| failure.stage == Stage::Dead && !failure.truncated;
            if let Some(failure) = self.failed.all.get_mut(target).filter(given_up) {
                failure.spared = failure.failures;
                self.move_failure(cx, *target, Stage::Waiting(due), effects);
            }
        }
        self.arm_retries(cx);
    }

    /// Submits a failed request to its MDT again without a delay.
    pub(super) fn retry_now(&mut self, cx: &Context, target: Target, effects: &mut Effects) {
        self.move_failure(cx, target, Stage::Waiting(cx.now.mono), effects);
        self.arm_retries(cx);
    }

    /// An operator has resumed an archive: its failed ARCHIVEs no longer wait for `retry_backoff_ms`.
    pub fn archive_resumed(&mut self, cx: &mut Context, archive_id: u32, effects: &mut Effects) {
        let waiting =
            self.failed.all.iter().filter(|(_, failure)| matches!(failure.stage, Stage::Waiting(_)));
        let targets = waiting.map(|(target, _)| *target);
        let targets: Vec<Target> =
            targets.filter(|&(_, kind, id)| kind == Kind::Archive && id == archive_id).collect();
        for target in targets {
            self.move_failure(cx, target, Stage::Waiting(cx.now.mono), effects);
        }
        self.retry_due(cx, effects);
    }

    /// The request that was taken for another attempt at this one was the failed one itself, and has ended now.
    pub fn not_alive(&mut self, cx: &Context, target: Target, effects: &mut Effects) {
        let limit = cx.config.retry_limit;
        let Some(failure) = self.failed.all.get(&target).filter(|failure| failure.stage == Stage::Alive)
        else {
            return;
        };
        let again = failure.failures - failure.spared <= limit && !failure.truncated;
        let stage = if again { Stage::Waiting(cx.now.mono) } else { Stage::Dead };
        self.move_failure(cx, target, stage, effects);
        self.arm_retries(cx);
    }

    /// The action has succeeded for the file, or nobody wants it any more.
    pub fn clear_failure(&mut self, target: Target, effects: &mut Effects) {
        if self.failed.remove(&target).is_some() {
            effects.record(Failure::record_name(&target), None);
        }
    }

    fn drop_oldest_failed(&mut self, cx: &mut Context, effects: &mut Effects) {
        while self.failed.all.len() > cx.config.dead_letters {
            let oldest = self.failed.expendable.first().or_else(|| self.failed.order.keys().next());
            let Some(&oldest) = oldest.and_then(|number| self.failed.order.get(number)) else {
                return;
            };
            let stage = self.failed.all.get(&oldest).map(|failure| failure.stage);
            // One that waited for its retry is given up by this.
            self.failed.unlisted += u64::from(matches!(stage, Some(Stage::Dead | Stage::Waiting(_))));
            tracing::warn!(fid = %oldest.0, "too many failed requests: the oldest is no longer known");
            cx.counts.letters_dropped += 1;
            self.clear_failure(oldest, effects);
        }
    }

    fn move_failure(&mut self, cx: &Context, target: Target, stage: Stage, effects: &mut Effects) {
        self.failed.set_stage(target, stage);
        self.store_failure(cx, &target, effects);
    }

    pub(super) fn store_failure(&self, cx: &Context, target: &Target, effects: &mut Effects) {
        if let Some(failure) = self.failed.all.get(target) {
            let value = failure.to_record(cx.now);
            effects.record(Failure::record_name(target), Some(value));
        }
    }

    /// Takes up a record of an earlier run.
    pub(super) fn recovered_failure(&mut self, cx: &Context, name: &str, value: &str) {
        match Failure::from_record(value, cx.now) {
            Ok((target, failure)) if Failure::record_name(&target) == name => {
                if self.failed.all.len() < cx.config.dead_letters {
                    self.failed.remove(&target);
                    self.failed.add(target, failure);
                    self.arm_retries(cx);
                }
            }
            Ok(_) => tracing::error!(name, value, "a record on a failed request has another's name"),
            Err(error) => tracing::error!(
                name,
                value,
                error = error.to_string(),
                "cannot read a record on a failed request"
            ),
        }
    }

    fn arm_retries(&mut self, cx: &Context) {
        let due = self.failed.due.next().filter(|_| self.failed.asking.len() < MOST_ASKED);
        self.timers.arm(MdtTimer::Retry, due.map(|due| due.max(cx.now.mono)));
    }

    /// Asks the MDT for what is due.
    pub(super) fn retry_due(&mut self, cx: &mut Context, effects: &mut Effects) {
        while self.failed.asking.len() < MOST_ASKED {
            let Some(target) = self.failed.due.pop(cx.now.mono) else { break };
            // Somebody else has asked for it meanwhile.
            let there = cx.table.of_file(target.0, 64);
            if there.into_iter().any(|handle| cx.table.target(handle) == target) {
                self.failed.set_stage(target, Stage::Alive);
                continue;
            }
            self.failed.set_stage(target, Stage::Asking);
            if let Some(failure) = self.failed.all.get_mut(&target) {
                failure.asks += 1;
                let number = self.failed.asking.ask(&mut cx.table, failure.item.key(), target);
                tracing::info!(key = %failure.item.key(), failures = failure.failures, "asking the MDT for it again");
                let item = Box::new(failure.item.clone());
                effects.ask(LustreCall::Request { item, number });
            }
        }
        self.arm_retries(cx);
    }

    /// The MDT's answer to a request. Returns whether it was one for a failed request.
    pub(super) fn retry_answered(
        &mut self,
        cx: &mut Context,
        answer: Answer<i32>,
        effects: &mut Effects,
    ) -> bool {
        let Answer { key, number, value: errno } = answer;
        // Others may ask for the same request meanwhile: each answer belongs to one question.
        let Some(target) = self.failed.asking.take_own(&key, number) else { return false };
        let Some(failure) = self.failed.all.get_mut(&target) else {
            return true;
        };
        failure.refused = (errno != 0).then_some(errno);
        let stage = match errno {
            0 => {
                failure.asks = 0;
                cx.counts.retried += 1;
                Stage::Alive
            }
            _ if LATER.contains(&errno) && failure.asks < MOST_ASKS => {
                Stage::Waiting(cx.now.mono + ASK_AGAIN)
            }
            _ => Stage::Dead,
        };
        if errno == ENOENT {
            tracing::info!(%key, "its file is gone: not tried again");
            self.clear_failure(target, effects);
        } else {
            if stage == Stage::Dead {
                tracing::warn!(%key, errno, "the MDT does not take the request again");
            }
            self.move_failure(cx, target, stage, effects);
        }
        self.arm_retries(cx);
        true
    }

    /// Failed requests that fit, except those that are tried again right now.
    fn failed_selected(&self, select: &Select) -> Vec<Target> {
        let all = self.failed.all.iter();
        all.filter(|(target, failure)| failure.stage != Stage::Alive && failure.fits(target, select))
            .map(|(target, _)| *target)
            .collect()
    }

    /// An operator wants failed requests to be tried again. Returns how many.
    pub fn retry_failed(&mut self, cx: &mut Context, select: &Select, effects: &mut Effects) -> u64 {
        let mut count = 0;
        for target in self.failed_selected(select) {
            let Some(failure) = self.failed.all.get_mut(&target) else { continue };
            count += 1;
            // The automatic attempts begin anew after this one.
            failure.spared = failure.failures;
            failure.asks = 0;
            failure.without_copy.clear();
            if failure.stage != Stage::Asking {
                self.failed.set_stage(target, Stage::Waiting(cx.now.mono));
            }
            self.store_failure(cx, &target, effects);
        }
        self.retry_due(cx, effects);
        count
    }

    /// An operator wants failed requests to be forgotten. Returns how many.
    pub fn forget_failed(&mut self, cx: &Context, select: &Select, effects: &mut Effects) -> u64 {
        let targets = self.failed_selected(select);
        let count = targets.len() as u64;
        if *select == Select::default() {
            self.failed.unlisted = 0;
        }
        for target in targets {
            self.clear_failure(target, effects);
        }
        self.arm_retries(cx);
        count
    }
}
