//! Keeps restores waiting while their copies are recalled from cold storage. A mover starts a recall only
//! with a *permit* from this module, which enforces the daily limit. The restore of a recovered file waits in
//! the same way while the mover's `old_destination` is unavailable.
//!
//! The coordinator has no access to an archive. It sets a waiting restore aside, like a request that has
//! reached a limit, and dispatches it from time to time as a *check*. The mover then either restores the file
//! or defers the request again. Only the use of the daily limit is stored. After a restart, the first check
//! of each restore shows the state of its recall.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::{Mono, Wall};
use coordinatool_hsm_protocol::recall::{DeferralCause, DeferredRestore};

use super::enqueue::QueuePosition;
use super::recall_budget::{Day, RecallBudget};
use super::{Dispatch, DispatchTimer, QueuesView};
use crate::collections::Deadlines;
use crate::context::{Context, SLICE_SIZE};
use crate::effect::Effects;
use crate::ids::Handle;
use crate::recalls::{RecallStage, RecallSummary, RecallWait};

/// The delay until a restore's next check is the time that the restore has waited so far, divided by this
/// number. Recalls take anything from a minute to two days, and each check costs a few requests to the
/// archive.
const CHECK_DELAY_DIVISOR: u32 = 4;
const MIN_CHECK_DELAY: Duration = Duration::from_secs(2);
const MAX_CHECK_DELAY: Duration = Duration::from_secs(15 * 60);
/// The maximum time between two checks of a restore in [`RecallStage::Starting`]. It is short, so that
/// restores continue soon after an administrator has repaired an `old_destination` or a permission. The
/// mover's alert for the error also needs a check within this time.
const MAX_STARTING_CHECK_DELAY: Duration = Duration::from_secs(60);

/// The cold copy of one restore.
#[derive(Debug)]
struct Recall {
    /// The latest report of a mover.
    copy: DeferredRestore,
    stage: RecallStage,
    /// When the present wait began. The restore waits either for the daily limit or for the recall.
    since: Mono,
    /// The day whose limit includes this recall. The permit is valid only on that day.
    permitted_on: Option<Day>,
}

#[derive(Debug, Default)]
pub(super) struct Recalls {
    /// The restores that a mover has deferred. A restore stays in this map while it is dispatched as a check.
    by_request: BTreeMap<Handle, Recall>,
    /// The next check of each restore that is set aside.
    checks: Deadlines<Handle>,
    /// The restores in [`RecallStage::OverLimit`] as (timestamp, handle), oldest first.
    over_limit: BTreeSet<(i64, Handle)>,
    /// The restores of recovered files whose `old_destination` is unavailable. They are in
    /// [`RecallStage::Starting`].
    without_old_destination: BTreeSet<Handle>,
    budget: RecallBudget,
    permitted: u64,
    permitted_bytes: u64,
}

impl Recalls {
    fn set_stage(&mut self, cx: &Context, handle: Handle, stage: RecallStage) {
        let Some(recall) = self.by_request.get_mut(&handle) else { return };
        let was_over_limit = std::mem::replace(&mut recall.stage, stage) == RecallStage::OverLimit;

        if matches!(recall.copy.cause, DeferralCause::OldDestinationUnavailable { .. }) {
            self.without_old_destination.insert(handle);
        } else {
            self.without_old_destination.remove(&handle);
        }

        let position = (cx.table.at(handle).timestamp, handle);
        if stage == RecallStage::OverLimit {
            self.over_limit.insert(position);
        } else if was_over_limit {
            self.over_limit.remove(&position);
            recall.since = cx.now.mono;
        }
    }

    /// Permits the recall for a request if it fits into today's limit, and counts it against that limit.
    /// Returns whether the recall was permitted.
    fn permit(&mut self, cx: &Context, handle: Handle) -> bool {
        let Some(recall) = self.by_request.get_mut(&handle) else { return false };
        let DeferredRestore { destination, location, bytes, daily_limit_bytes, .. } = &recall.copy;
        let Some(day) = self.budget.charge(destination, *bytes, *daily_limit_bytes) else { return false };

        tracing::info!(key = %recall.copy.key(), location, bytes, "permitting a recall from cold storage");
        self.permitted += 1;
        self.permitted_bytes = self.permitted_bytes.saturating_add(*bytes);
        recall.permitted_on = Some(day);
        recall.since = cx.now.mono;
        self.set_stage(cx, handle, RecallStage::Starting);
        true
    }
}

impl Dispatch {
    /// Handles a detached restore whose copy a mover cannot read yet. If the recall of the copy is newly
    /// permitted, the restore is queued at once. Otherwise it is set aside until its next check.
    pub(crate) fn await_recall(&mut self, cx: &mut Context, handle: Handle, copy: DeferredRestore) {
        self.begin_recall_day_if_due(cx);

        let cause = copy.cause.clone();
        let mut recall =
            Recall { copy, stage: RecallStage::Starting, since: cx.now.mono, permitted_on: None };
        if let Some(earlier) = self.recalls.by_request.remove(&handle) {
            recall.stage = earlier.stage;
            // If the first copy has turned out to be damaged, the mover has chosen another copy.
            if earlier.copy.location == recall.copy.location {
                recall.since = earlier.since;
                recall.permitted_on = earlier.permitted_on;
            }
        }

        // A permit allows one recall. Drop the permit once that recall is running, so that a second recall is
        // counted too if the copy becomes cold again. If an archive server never reports that the recall is
        // running, the permit stays. The mover then repeats the recall request at each check, under the same
        // permit.
        if cause == DeferralCause::Recalling {
            recall.permitted_on = None;
        }
        self.recalls.by_request.insert(handle, recall);

        let stage = if let DeferralCause::OldDestinationUnavailable { .. } = cause {
            RecallStage::Starting
        } else if matches!(cause, DeferralCause::RecallStarted | DeferralCause::Recalling) {
            RecallStage::Running
        } else if self.recall_permit(cx, handle).is_some() || cx.store_full {
            // Issue no new permit. Either the old permit is still valid, or the store is full and cannot
            // record a new permit.
            RecallStage::Starting
        } else if self.recalls.permit(cx, handle) {
            return self.enqueue(cx, handle, QueuePosition::Front);
        } else {
            RecallStage::OverLimit
        };
        self.recalls.set_stage(cx, handle, stage);

        let waited = cx.now.mono.since(self.recalls.by_request[&handle].since);
        let max_delay =
            if stage == RecallStage::Starting { MAX_STARTING_CHECK_DELAY } else { MAX_CHECK_DELAY };
        let delay = (waited / CHECK_DELAY_DIVISOR).clamp(MIN_CHECK_DELAY, max_delay);
        self.set_aside_for_recall(cx, handle);
        self.recalls.checks.set(handle, cx.now.mono + delay);
        self.arm_recall_timer();
    }

    /// Returns the location of the copy that a mover may recall for this request now.
    pub(crate) fn recall_permit(&self, cx: &Context, handle: Handle) -> Option<&str> {
        let recall = self.recalls.by_request.get(&handle)?;
        let is_valid = recall.permitted_on == Some(self.recalls.budget.day_at(cx.now.wall));
        is_valid.then_some(recall.copy.location.as_str())
    }

    /// When a new day begins, permits the recalls that wait for the daily limit, oldest first. Otherwise
    /// small copies could keep a large one waiting forever. At most `SLICE_SIZE` restores are handled here,
    /// and the others get their permits at their next checks.
    fn begin_recall_day_if_due(&mut self, cx: &mut Context) {
        if cx.store_full || !self.recalls.budget.advance(cx.now.wall) {
            return;
        }

        let oldest: Vec<_> = self.recalls.over_limit.iter().take(SLICE_SIZE).copied().collect();
        for (_, handle) in oldest {
            if self.recalls.permit(cx, handle) && self.recalls.checks.is_set(&handle) {
                self.queue_recall_check(cx, handle);
            }
        }
    }

    /// Queues one slice of the restores whose check is due.
    pub(super) fn queue_due_recall_checks(&mut self, cx: &mut Context) {
        self.begin_recall_day_if_due(cx);

        for _ in 0..SLICE_SIZE {
            let Some(handle) = self.recalls.checks.pop(cx.now.mono) else { break };
            self.queue_recall_check(cx, handle);
        }

        // If more checks are due, set the timer to just after now. They are then queued in a separate step,
        // so that other events are not delayed.
        let next = self.recalls.checks.next().map(|at| at.max(Mono(cx.now.mono.0 + 1)));
        self.timers.arm(DispatchTimer::Recalls, next);
    }

    fn queue_recall_check(&mut self, cx: &mut Context, handle: Handle) {
        self.take_out(cx, handle);
        self.enqueue(cx, handle, QueuePosition::ByAge);
    }

    /// Drops the next check of a restore that is no longer set aside.
    pub(super) fn cancel_recall_check(&mut self, handle: Handle) {
        self.recalls.checks.clear(&handle);
        self.arm_recall_timer();
    }

    fn arm_recall_timer(&mut self) {
        self.timers.arm(DispatchTimer::Recalls, self.recalls.checks.next());
    }

    /// Forgets the cold copy of a request that is about to leave the table.
    pub(crate) fn forget_recall(&mut self, cx: &Context, handle: Handle) {
        if self.recalls.by_request.remove(&handle).is_some() {
            self.recalls.over_limit.remove(&(cx.table.at(handle).timestamp, handle));
            self.recalls.without_old_destination.remove(&handle);
        }
    }

    pub(crate) fn persist_recall_budget(&mut self, effects: &mut Effects) {
        self.recalls.budget.persist(effects);
    }

    /// Loads the store record of the budget. Returns `false` for any other record.
    pub(crate) fn recover_recall_budget(&mut self, name: &str, value: &str) -> bool {
        self.recalls.budget.recover(name, value)
    }

    /// Checks that a request has a timer exactly while it is set aside for a recall, and that `over_limit`
    /// lists the restores that wait for the daily limit.
    pub(super) fn check_recall(&self, cx: &Context, handle: Handle, is_set_aside: bool) {
        let request = cx.table.at(handle);
        let recall = self.recalls.by_request.get(&handle);
        assert_eq!(is_set_aside, self.recalls.checks.is_set(&handle), "the next check of {}", request.key());
        assert!(!is_set_aside || (recall.is_some() && self.timers.is_set(&DispatchTimer::Recalls)));
        assert!(recall.is_none_or(|recall| recall.copy.key() == request.key()));
        assert_eq!(
            recall.is_some_and(|recall| recall.stage == RecallStage::OverLimit),
            self.recalls.over_limit.contains(&(request.timestamp, handle))
        );
    }
}

impl QueuesView<'_> {
    pub(crate) fn awaits_recall(&self, handle: Handle) -> bool {
        self.dispatch.recalls.by_request.contains_key(&handle)
    }

    /// Returns `None` unless the request is set aside for a recall.
    pub(crate) fn recall_wait(&self, cx: &Context, handle: Handle) -> Option<RecallWait> {
        let Recalls { by_request, checks, budget, .. } = &self.dispatch.recalls;
        let Recall { copy, stage, .. } = by_request.get(&handle)?;
        let used = budget.used_bytes(cx.now.wall).find(|(name, _)| *name == copy.destination);

        Some(RecallWait {
            stage: *stage,
            cause: copy.cause.clone(),
            location: copy.location.clone(),
            bytes: copy.bytes,
            daily_limit_bytes: copy.daily_limit_bytes,
            used_bytes: used.map_or(0, |(_, bytes)| bytes),
            next_day_at: budget.next_day_at(cx.now.wall),
            next_check_at: cx.now.wall_at(checks.at(&handle)?),
        })
    }

    pub(crate) fn recall_summary(&self, now: Wall) -> RecallSummary {
        let recalls = &self.dispatch.recalls;
        let cold = recalls.by_request.len() - recalls.without_old_destination.len();
        RecallSummary {
            recalling: (cold - recalls.over_limit.len()) as u64,
            over_limit: recalls.over_limit.len() as u64,
            permitted: recalls.permitted,
            permitted_bytes: recalls.permitted_bytes,
            used_bytes: recalls
                .budget
                .used_bytes(now)
                .map(|(name, bytes)| (name.to_owned(), bytes))
                .collect(),
        }
    }
}
