//! Enforces the configured limits by mover, hint and user.
//!
//! If a request's hint or user is at its limit when the request reaches the head of its queue, it is set
//! aside, so that the requests behind it can proceed. Requests that are set aside keep their order of
//! admission, and return to the head of their queues when the limit allows. A new request for the same limit
//! joins them directly.
//!
//! A *group* is all requests that count against one limit: those with one hint, or those of one user. A
//! running request is *charged* to the limits of its groups.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use coordinatool_base::time::Mono;
use lustreapi_sys::Fid;

use super::DispatchTimer;
use super::enqueue::QueuePosition;
use super::{Dispatch, QueuesView};
use crate::bucket::Bucket;
use crate::collections::Deadlines;
use crate::config::Limit;
use crate::context::{Context, SLICE_SIZE};
use crate::ids::{Handle, MoverId};
use crate::table::{State, hint_value, without_nuls};

/// When a limit has free capacity, waiting requests are requeued. If the capacity is still free after this
/// time, further requests are requeued.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The requests that share one limit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LimitGroup {
    /// Requests with this hint name (ending in `=`) and value.
    Hint(Box<str>, Box<[u8]>),
    /// Requests for files of this user id.
    User(u32),
    /// Restores that wait for a copy in cold storage. This group has no `Usage`, because `recalls.rs` decides
    /// how long its restores wait.
    Recall,
}

/// The running and waiting requests under one limit.
#[derive(Debug, Default)]
struct Usage {
    running: u32,
    bytes: u64,
    bucket: Bucket,
    /// The requests that are set aside as (timestamp, handle), oldest first.
    waiting: BTreeSet<(i64, Handle)>,
}

impl Usage {
    /// Returns how many more requests may start under a limit that is not reached.
    fn room_under(&self, limit: Limit, now: Mono) -> u32 {
        let by_max = limit.max.map_or(u32::MAX, |max| max.saturating_sub(self.running));
        let by_rate = limit.rate.map_or(u32::MAX, |rate| self.bucket.room(rate, now));
        // The sizes of the waiting requests are not considered here, so a byte limit admits one request at a
        // time.
        let by_bytes = if limit.bytes.is_some() { 1 } else { u32::MAX };
        by_max.min(by_rate).min(by_bytes)
    }
}

/// The limits against which a running request counts, and the number of bytes that it counts for.
#[derive(Debug, Default)]
struct Charge {
    groups: Box<[LimitGroup]>,
    bytes: u64,
}

/// The state of all hint and user limits.
#[derive(Debug, Default)]
pub(crate) struct Limited {
    usage: BTreeMap<LimitGroup, Usage>,
    charges: BTreeMap<Handle, Charge>,
    /// The limit for which each request is set aside.
    waiting: BTreeMap<Handle, LimitGroup>,
    /// When each group is to be re-evaluated.
    review_times: Deadlines<LimitGroup>,
    /// Groups whose limit was removed from the configuration. All their requests are being requeued.
    lifted: BTreeSet<LimitGroup>,
}

/// A limit that is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReachedLimit {
    pub group: LimitGroup,
    pub running: u32,
    /// For a rate limit, when the next request may start.
    pub until: Option<Mono>,
}

/// Why a group may not start another request now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    /// The group's running requests have reached the limit on their number or their bytes. One of them must
    /// complete first.
    RunningRequests,
    Rate {
        until: Mono,
    },
}

impl Obstacle {
    fn until(self) -> Option<Mono> {
        match self {
            Self::RunningRequests => None,
            Self::Rate { until } => Some(until),
        }
    }
}

impl LimitGroup {
    /// Returns the start of the configuration line that defines the limit.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Hint(name, value) => format!("limit_hint {name}{}", String::from_utf8_lossy(value)),
            Self::User(user) => format!("limit_user {user}"),
            Self::Recall => "recall from cold storage".to_owned(),
        }
    }
}

/// Users choose the extents of their requests. An extent that is longer than this is taken to mean the whole
/// file.
const MAX_EXTENT_BYTES: u64 = 1 << 48;

impl Dispatch {
    /// Returns the number of bytes that the request transfers, if it is known.
    pub(crate) fn size_of(&self, cx: &Context, handle: Handle) -> Option<u64> {
        let length = cx.table.rare(handle).map(|rare| rare.extent_length);
        length
            .filter(|&length| length <= MAX_EXTENT_BYTES)
            .or_else(|| self.file_info(handle).map(|file| file.size))
    }

    /// Returns the hint and user limits that apply to a request.
    fn groups_of(&self, cx: &Context, handle: Handle) -> Vec<LimitGroup> {
        let limits = &cx.config.limits;
        let mut groups = Vec::new();
        if !limits.hints.is_empty() {
            let data = without_nuls(&cx.table.data.at(cx.table.at(handle).data).bytes);
            for (name, _, _) in &limits.hints {
                if let Some(value) = hint_value(data, name.as_bytes())
                    && limits.of_hint(name, value).is_some()
                {
                    groups.push(LimitGroup::Hint(name.as_str().into(), value.into()));
                }
            }
        }
        if !limits.users.is_empty()
            && let Some(user) = self.user_of(cx, handle)
            && limits.of_user(user).is_some()
        {
            groups.push(LimitGroup::User(user));
        }
        groups.sort_unstable();
        groups.dedup();
        groups
    }

    /// Returns what keeps the group from starting another request, if anything does.
    fn obstacle(&self, cx: &Context, group: &LimitGroup) -> Option<Obstacle> {
        let limit = limit_of(cx, group)?;
        let usage = self.limited.usage.get(group);

        // A single request may exceed the byte limit. Otherwise it could never run.
        let (running, bytes) = usage.map_or((0, 0), |usage| (usage.running, usage.bytes));
        if limit.max.is_some_and(|max| running >= max)
            || (running > 0 && limit.bytes.is_some_and(|max_bytes| bytes >= max_bytes))
        {
            return Some(Obstacle::RunningRequests);
        }

        let rate = limit.rate?;
        let bucket = usage.map_or_else(Bucket::default, |usage| usage.bucket);
        if bucket.room(rate, cx.now.mono) > 0 {
            return None;
        }
        Some(Obstacle::Rate { until: bucket.next_allowed_at(rate) })
    }

    /// Returns the limit that blocks a request now. For a rate limit, also returns when it allows the next
    /// request.
    fn limit_reached(&self, cx: &Context, handle: Handle) -> Option<(LimitGroup, Option<Mono>)> {
        if cx.config.limits.hints.is_empty() && cx.config.limits.users.is_empty() {
            return None;
        }
        self.groups_of(cx, handle).into_iter().find_map(|group| {
            let until = self.obstacle(cx, &group)?.until();
            Some((group, until))
        })
    }

    /// Sets a detached request aside if one of its limits is reached. Returns whether it did.
    pub(crate) fn set_aside_if_limited(&mut self, cx: &mut Context, handle: Handle) -> bool {
        let Some((group, until)) = self.limit_reached(cx, handle) else {
            return false;
        };
        self.set_aside(cx, handle, group, until);
        true
    }

    /// Sets a new, detached request aside if other requests already wait for one of its limits. Returns
    /// whether it did.
    pub(crate) fn set_aside_behind_limited(&mut self, cx: &mut Context, handle: Handle) -> bool {
        if self.limited.waiting.is_empty() {
            return false;
        }

        for group in self.groups_of(cx, handle) {
            let has_waiting = self.limited.usage.get(&group).is_some_and(|usage| !usage.waiting.is_empty());
            if has_waiting && let Some(obstacle) = self.obstacle(cx, &group) {
                self.set_aside(cx, handle, group, obstacle.until());
                return true;
            }
        }
        false
    }

    fn set_aside(&mut self, cx: &mut Context, handle: Handle, group: LimitGroup, until: Option<Mono>) {
        cx.table.enter(handle, State::Limited);
        let timestamp = cx.table.at(handle).timestamp;
        cx.counts.limited += 1;
        self.limited.usage.entry(group.clone()).or_default().waiting.insert((timestamp, handle));
        self.limited.waiting.insert(handle, group.clone());
        match until {
            Some(until) => self.wake_limit_at(until, group),
            // The limit already has free capacity, so it is possible that the group has no running request.
            // In that case no completion would wake the group. Set a timer instead.
            None if self.obstacle(cx, &group).is_none() && !self.limited.review_times.is_set(&group) => {
                self.wake_limit_at(cx.now.mono + RECHECK_INTERVAL, group);
            }
            None => {}
        }
    }

    pub(super) fn set_aside_for_recall(&mut self, cx: &mut Context, handle: Handle) {
        cx.table.enter(handle, State::Limited);
        self.limited.waiting.insert(handle, LimitGroup::Recall);
    }

    /// Removes a request from the waiting list of its limit.
    pub(super) fn leave_limited(&mut self, cx: &Context, handle: Handle) {
        let timestamp = cx.table.at(handle).timestamp;
        let Some(group) = self.limited.waiting.remove(&handle) else { return };
        if group == LimitGroup::Recall {
            self.cancel_recall_check(handle);
        } else if let Some(usage) = self.limited.usage.get_mut(&group) {
            usage.waiting.remove(&(timestamp, handle));
            self.forget_usage(cx, &group);
        }
    }

    fn wake_limit_at(&mut self, at: Mono, group: LimitGroup) {
        if self.limited.usage.contains_key(&group) {
            self.limited.review_times.set(group, at);
            self.timers.arm(DispatchTimer::Limits, self.limited.review_times.next());
        }
    }

    /// Removes the state of a group that has no requests, or sets a timer to do so later.
    fn forget_usage(&mut self, cx: &Context, group: &LimitGroup) {
        let Some(usage) = self.limited.usage.get(group) else {
            return;
        };
        if usage.running > 0 || !usage.waiting.is_empty() {
            return;
        }

        // Once its state is deleted, a group may start a full burst of requests at once. Keep the state until
        // the rate limit would allow a full burst anyway.
        let has_rate = limit_of(cx, group).is_some_and(|limit| limit.rate.is_some());
        let full_at = usage.bucket.full_at();
        if has_rate && full_at > cx.now.mono {
            if !self.limited.review_times.is_set(group) {
                self.wake_limit_at(full_at, group.clone());
            }
            return;
        }

        self.limited.usage.remove(group);
        if self.limited.review_times.clear(group) {
            self.timers.arm(DispatchTimer::Limits, self.limited.review_times.next());
        }
    }

    /// Counts a request against the limits of its hints, its user and its mover. Called when the request is
    /// dispatched.
    pub(super) fn begin_use(&mut self, cx: &Context, handle: Handle, mover: MoverId) {
        if !cx.config.limits.any() {
            self.movers.charge_mover(cx, handle, mover, 0);
            return self.review_if_exhausted(mover);
        }
        let bytes = self.size_of(cx, handle).unwrap_or(0);
        let groups = self.groups_of(cx, handle);
        for group in &groups {
            let rate = limit_of(cx, group).and_then(|limit| limit.rate);
            let usage = self.limited.usage.entry(group.clone()).or_default();
            usage.running += 1;
            usage.bytes += bytes;
            if let Some(rate) = rate {
                usage.bucket.take(rate, cx.now.mono);
            }
        }
        if bytes > 0 || !groups.is_empty() {
            self.limited.charges.insert(handle, Charge { groups: groups.into(), bytes });
        }
        self.movers.charge_mover(cx, handle, mover, bytes);
        self.review_if_exhausted(mover);
    }

    /// Releases the charges of a request that has stopped running, and requeues requests that were waiting
    /// for that capacity.
    pub(super) fn end_use(&mut self, cx: &mut Context, handle: Handle, mover: MoverId) {
        let Charge { groups, bytes } = self.limited.charges.remove(&handle).unwrap_or_default();
        self.movers.discharge_mover(cx, handle, mover, bytes);
        self.review_if_exhausted(mover);
        for group in groups {
            if let Some(usage) = self.limited.usage.get_mut(&group) {
                usage.running = usage.running.saturating_sub(1);
                usage.bytes = usage.bytes.saturating_sub(bytes);
            }
            self.review_limit(cx, &group);
        }
    }

    /// If the file has a RESTORE, stops counting the file's running ARCHIVEs against the limits. An ARCHIVE
    /// of a released file blocks until the file is restored, so it must not occupy the capacity that the
    /// RESTORE needs.
    pub(crate) fn exempt_blocked_archives(&mut self, cx: &mut Context, fid: Fid) {
        for archive in cx.table.archives_awaiting_restore(fid) {
            let mover = cx.table.at(archive).mover;
            if self.movers.mark_blocked(archive, mover) {
                self.end_use(cx, archive, mover);
                self.reindex_mover(cx, mover);
                self.wake_mover(mover);
            }
        }
    }

    fn review_limit(&mut self, cx: &mut Context, group: &LimitGroup) {
        self.requeue_waiting_for_limit(cx, group);
        self.forget_usage(cx, group);
    }

    /// Requeues the oldest requests that wait for the limit of a hint or a user, as many as it has capacity
    /// for.
    ///
    /// One call requeues at most `SLICE_SIZE` requests. They are not charged to the limit here, so each is
    /// checked against it again before it is dispatched.
    fn requeue_waiting_for_limit(&mut self, cx: &mut Context, group: &LimitGroup) {
        if self.limited.usage.get(group).is_none_or(|usage| usage.waiting.is_empty()) {
            return;
        }

        // The limit was removed from the configuration. All its requests are requeued, in slices of
        // background work.
        let Some(limit) = limit_of(cx, group) else {
            self.limited.lifted.insert(group.clone());
            return cx.request_next_step();
        };
        match self.obstacle(cx, group) {
            // This function is called again when one of the group's running requests stops.
            Some(Obstacle::RunningRequests) => return,
            Some(Obstacle::Rate { until }) => return self.wake_limit_at(until, group.clone()),
            None => {}
        }

        let Some(usage) = self.limited.usage.get(group) else {
            return;
        };
        let room = usage.room_under(limit, cx.now.mono).min(SLICE_SIZE as u32) as usize;

        // Iterate newest first: each request goes to the front, so the oldest ends up first.
        let oldest: Vec<Handle> = usage.waiting.iter().take(room).map(|&(_, handle)| handle).collect();
        for handle in oldest.into_iter().rev() {
            self.take_out(cx, handle);
            self.enqueue(cx, handle, QueuePosition::Front);
        }

        // The requeued requests may find no mover or be cancelled. Check again later, so that the capacity is
        // not left unused.
        if self.limited.usage.get(group).is_some_and(|usage| !usage.waiting.is_empty()) {
            self.wake_limit_at(cx.now.mono + RECHECK_INTERVAL, group.clone());
        }
    }

    /// Requeues the requests whose limit was removed from the configuration. The newest is requeued first,
    /// and each goes to the front of its queue, so the oldest ends up first.
    pub(crate) fn limits_slice(&mut self, cx: &mut Context, budget: &mut usize) {
        while *budget > 0 {
            let Some(group) = self.limited.lifted.first().cloned() else {
                return;
            };
            let newest = self.limited.usage.get(&group).and_then(|usage| usage.waiting.last().copied());

            // Another reload may have brought the limit back.
            if let Some((_, handle)) = newest
                && limit_of(cx, &group).is_none()
            {
                *budget -= 1;
                self.take_out(cx, handle);
                self.enqueue(cx, handle, QueuePosition::Front);
            } else {
                self.limited.lifted.remove(&group);
                self.requeue_waiting_for_limit(cx, &group);
            }
        }
    }

    /// Re-evaluates all limits after a configuration reload.
    pub(super) fn review_limits(&mut self, cx: &mut Context) {
        let groups: Vec<LimitGroup> = self.limited.usage.keys().cloned().collect();
        for group in groups {
            self.review_limit(cx, &group);
        }
    }

    /// Checks that the waiting lists of the hint and user limits, and the capacity that is charged to them,
    /// are consistent with the state of a request.
    pub(super) fn check_limits(&self, cx: &Context, handle: Handle) {
        let limited = cx.table.at(handle).state == State::Limited;
        let group = self.limited.waiting.get(&handle);
        assert_eq!(
            limited,
            group.is_some(),
            "request {} must be in a limit's waiting list exactly while it is limited",
            cx.table.at(handle).key()
        );

        let awaits_recall = group == Some(&LimitGroup::Recall);
        self.check_recall(cx, handle, awaits_recall);

        if !awaits_recall && let Some(group) = group {
            let usage = &self.limited.usage[group];
            assert!(usage.waiting.contains(&(cx.table.at(handle).timestamp, handle)));
            // Something must end the wait: the completion of a running request, a timer, or the removal of
            // the limit.
            let awaits_completion = self.obstacle(cx, group) == Some(Obstacle::RunningRequests);
            let will_be_woken =
                self.limited.review_times.is_set(group) || self.limited.lifted.contains(group);
            assert!(
                awaits_completion || will_be_woken,
                "request {} waits for a limit, but no completion or timer will wake it",
                cx.table.at(handle).key()
            );
        }

        if self.limited.charges.contains_key(&handle) {
            assert_eq!(
                cx.table.at(handle).state,
                State::Running,
                "only running requests may be charged to a limit"
            );
        }
    }

    /// Re-evaluates the limits whose timers have expired.
    pub(super) fn review_due_limits(&mut self, cx: &mut Context) {
        while let Some(group) = self.limited.review_times.pop(cx.now.mono) {
            self.review_limit(cx, &group);
        }
        self.timers.arm(DispatchTimer::Limits, self.limited.review_times.next());
    }
}

impl QueuesView<'_> {
    /// Iterates over the requests that are set aside for a limit, starting at `from`.
    pub(crate) fn limited_from(&self, from: Bound<Handle>) -> impl Iterator<Item = Handle> {
        self.dispatch.limited.waiting.range((from, Bound::Unbounded)).map(|(&handle, _)| handle)
    }

    /// Returns the limit for which a request is set aside, or would be if it reached the head of its queue.
    pub(crate) fn limit_reached(&self, cx: &Context, handle: Handle) -> Option<ReachedLimit> {
        let (group, until) = match self.dispatch.limited.waiting.get(&handle) {
            Some(group) => (group.clone(), self.dispatch.obstacle(cx, group).and_then(Obstacle::until)),
            None => self.dispatch.limit_reached(cx, handle)?,
        };
        let running = self.dispatch.limited.usage.get(&group).map_or(0, |usage| usage.running);
        Some(ReachedLimit { group, running, until })
    }
}

fn limit_of(cx: &Context, group: &LimitGroup) -> Option<Limit> {
    match group {
        LimitGroup::Hint(name, value) => cx.config.limits.of_hint(name, value),
        LimitGroup::User(user) => cx.config.limits.of_user(*user),
        LimitGroup::Recall => None,
    }
}
