//! Limits of the configuration on what runs at the same time, by mover, hint and user.
//!
//! A request whose hint or user is at its limit is set aside when its turn comes, in the order of admission, and comes
//! back to the head of its queue when there is room: so what is behind it goes on. A request that comes later joins those
//! that are set aside already.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Mono;

use super::DispatchTimer;
use super::enqueue::At;
use super::{Dispatch, QueuesView};
use crate::bucket::Bucket;
use crate::collections::Deadlines;
use crate::config::Limit;
use crate::context::{Context, SLICE};
use crate::ids::{Handle, MoverId};
use crate::table::{State, hint_value, without_nuls};

/// When there is room but those who were let in have not taken it, others are let in after this time.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// Requests under one limit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    /// With this hint (its name ends in `=`) and value.
    Hint(Box<str>, Box<[u8]>),
    /// Of files of this user.
    User(u32),
}

/// What runs and what waits under one limit.
#[derive(Debug, Default)]
struct Usage {
    running: u32,
    bytes: u64,
    bucket: Bucket,
    /// By age.
    waiting: BTreeSet<(i64, Handle)>,
}

/// What a running request counts for.
#[derive(Debug, Default)]
struct Charge {
    groups: Box<[Group]>,
    bytes: u64,
}

/// What runs and what waits under limits.
#[derive(Debug, Default)]
pub struct Limited {
    usage: BTreeMap<Group, Usage>,
    charges: BTreeMap<Handle, Charge>,
    /// Where what is set aside waits.
    waiting: BTreeMap<Handle, Group>,
    /// When groups are looked at again.
    wakes: Deadlines<Group>,
    /// Groups whose limit is gone: everybody is let in.
    opening: BTreeSet<Group>,
}

/// A limit that is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reached {
    pub group: Group,
    pub running: u32,
    /// When there is room again, for a rate.
    pub until: Option<Mono>,
}

impl Group {
    /// The line of the configuration that it comes from, in short.
    pub fn name(&self) -> String {
        match self {
            Self::Hint(name, value) => format!("limit_hint {name}{}", String::from_utf8_lossy(value)),
            Self::User(user) => format!("limit_user {user}"),
        }
    }
}

impl Dispatch {
    /// Bytes of the request's file that are to be moved, if they are known.
    pub fn size_of(&self, cx: &Context, handle: Handle) -> Option<u64> {
        let length = cx.table.rare(handle).map(|rare| rare.extent_length);
        length.filter(|&length| length != u64::MAX).or_else(|| self.file_of(handle).map(|file| file.size))
    }

    /// The limits that a request counts for, those of movers apart.
    fn groups_of(&self, cx: &Context, handle: Handle) -> Vec<Group> {
        let limits = &cx.config.limits;
        let mut groups = Vec::new();
        if !limits.hints.is_empty() {
            let data = without_nuls(&cx.table.data.at(cx.table.at(handle).data).bytes);
            for (name, _, _) in &limits.hints {
                if let Some(value) = hint_value(data, name.as_bytes())
                    && limits.of_hint(name, value).is_some()
                {
                    groups.push(Group::Hint(name.as_str().into(), value.into()));
                }
            }
        }
        if !limits.users.is_empty()
            && let Some(user) = self.user_of(cx, handle)
            && limits.of_user(user).is_some()
        {
            groups.push(Group::User(user));
        }
        groups.sort_unstable();
        groups.dedup();
        groups
    }

    /// Whether a group has no room for a request, and until when where that is only a matter of time.
    fn is_full(&self, cx: &Context, group: &Group) -> Option<Option<Mono>> {
        let limit = limit_of(cx, group)?;
        let usage = self.limited.usage.get(group);
        let (running, bytes) = usage.map_or((0, 0), |usage| (usage.running, usage.bytes));
        if limit.max.is_some_and(|max| running >= max)
            || (running > 0 && limit.bytes.is_some_and(|most| bytes >= most))
        {
            return Some(None);
        }
        let rate = limit.rate?;
        let bucket = usage.map_or_else(Bucket::default, |usage| usage.bucket);
        (bucket.room(rate, cx.now.mono) == 0).then(|| Some(bucket.open_at(rate)))
    }

    /// The limit that keeps a request from being sent now, and until when where that is only a matter of time.
    fn limit_reached(&self, cx: &Context, handle: Handle) -> Option<(Group, Option<Mono>)> {
        if cx.config.limits.hints.is_empty() && cx.config.limits.users.is_empty() {
            return None;
        }
        self.groups_of(cx, handle).into_iter().find_map(|group| {
            let until = self.is_full(cx, &group)?;
            Some((group, until))
        })
    }

    /// Sets a loose request aside if a limit is reached. Returns whether it did.
    pub fn set_aside_if_limited(&mut self, cx: &mut Context, handle: Handle) -> bool {
        let Some((group, until)) = self.limit_reached(cx, handle) else {
            return false;
        };
        self.set_aside(cx, handle, group, until);
        true
    }

    /// Sets a loose request that has just come aside if others wait for the same limit. Returns whether it did.
    pub fn joins_limited(&mut self, cx: &mut Context, handle: Handle) -> bool {
        if self.limited.waiting.is_empty() {
            return false;
        }
        let waits = |group: &Group| {
            self.limited.usage.get(group).is_some_and(|usage| !usage.waiting.is_empty())
                && self.is_full(cx, group).is_some()
        };
        let Some(group) = self.groups_of(cx, handle).into_iter().find(waits) else {
            return false;
        };
        let until = self.is_full(cx, &group).flatten();
        self.set_aside(cx, handle, group, until);
        true
    }

    fn set_aside(&mut self, cx: &mut Context, handle: Handle, group: Group, until: Option<Mono>) {
        cx.table.enter(handle, State::Limited);
        let timestamp = cx.table.at(handle).timestamp;
        cx.counts.limited += 1;
        self.limited.usage.entry(group.clone()).or_default().waiting.insert((timestamp, handle));
        self.limited.waiting.insert(handle, group.clone());
        match until {
            Some(until) => self.wake_limit_at(until, group),
            // It joined others while there is room already.
            None if self.is_full(cx, &group).is_none() && !self.limited.wakes.is_set(&group) => {
                self.wake_limit_at(cx.now.mono + LOOK_AGAIN, group);
            }
            None => {}
        }
    }

    /// Takes a request out of where it is set aside.
    pub(super) fn leave_limited(&mut self, cx: &Context, handle: Handle) {
        let timestamp = cx.table.at(handle).timestamp;
        if let Some(group) = self.limited.waiting.remove(&handle)
            && let Some(usage) = self.limited.usage.get_mut(&group)
        {
            usage.waiting.remove(&(timestamp, handle));
            self.forget_usage(cx, &group);
        }
    }

    fn wake_limit_at(&mut self, at: Mono, group: Group) {
        if self.limited.usage.contains_key(&group) {
            self.limited.wakes.set(group, at);
            self.timers.arm(DispatchTimer::Limits, self.limited.wakes.next());
        }
    }

    fn forget_usage(&mut self, cx: &Context, group: &Group) {
        let Some(usage) = self.limited.usage.get(group) else {
            return;
        };
        let rate = limit_of(cx, group).and_then(|limit| limit.rate);
        // A rate is remembered as long as it is in use; the others are looked at when it is over.
        let rested = rate.is_none_or(|rate| usage.bucket.open_at(rate) <= cx.now.mono);
        if usage.running > 0 || !usage.waiting.is_empty() {
            return;
        }
        if rested {
            self.limited.usage.remove(group);
            if self.limited.wakes.clear(group) {
                self.timers.arm(DispatchTimer::Limits, self.limited.wakes.next());
            }
        } else if !self.limited.wakes.is_set(group)
            && let Some(rate) = rate
        {
            self.wake_limit_at(usage.bucket.open_at(rate), group.clone());
        }
    }

    /// A request is being sent to a mover: it counts from now on.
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

    /// A request has stopped on a mover: others may have its place.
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

    fn review_limit(&mut self, cx: &mut Context, group: &Group) {
        self.let_in(cx, group);
        self.forget_usage(cx, group);
    }

    /// Lets the oldest of what waits for a limit go, one for each that it has room for.
    fn let_in(&mut self, cx: &mut Context, group: &Group) {
        if self.limited.usage.get(group).is_none_or(|usage| usage.waiting.is_empty()) {
            return;
        }
        let Some(limit) = limit_of(cx, group) else {
            self.limited.opening.insert(group.clone());
            return cx.slice_later();
        };
        if let Some(until) = self.is_full(cx, group) {
            if let Some(until) = until {
                self.wake_limit_at(until, group.clone());
            }
            return;
        }
        let Some(usage) = self.limited.usage.get(group) else {
            return;
        };
        let by_max = limit.max.map_or(u32::MAX, |max| max.saturating_sub(usage.running));
        let by_rate = limit.rate.map_or(u32::MAX, |rate| usage.bucket.room(rate, cx.now.mono));
        // By bytes nobody knows beforehand: one after the other.
        let by_bytes = if limit.bytes.is_some() { 1 } else { u32::MAX };
        let room = by_max.min(by_rate).min(by_bytes).min(SLICE as u32) as usize;
        let oldest: Vec<Handle> = usage.waiting.iter().take(room).map(|&(_, handle)| handle).collect();
        // The oldest is to be first, and each goes to the front.
        for handle in oldest.into_iter().rev() {
            self.take_out(cx, handle);
            self.enqueue(cx, handle, At::Front);
        }
        // Those who were let in may find no mover, or be cancelled: then others are to have the room.
        if self.limited.usage.get(group).is_some_and(|usage| !usage.waiting.is_empty()) {
            self.wake_limit_at(cx.now.mono + LOOK_AGAIN, group.clone());
        }
    }

    /// Lets in what waits for limits that are no longer in the configuration, the newest first and each to the front.
    pub fn limits_slice(&mut self, cx: &mut Context, left: &mut usize) {
        while *left > 0 {
            let Some(group) = self.limited.opening.first().cloned() else {
                return;
            };
            let newest = self.limited.usage.get(&group).and_then(|usage| usage.waiting.last().copied());
            let Some((_, handle)) = newest.filter(|_| limit_of(cx, &group).is_none()) else {
                self.limited.opening.remove(&group);
                self.let_in(cx, &group);
                continue;
            };
            *left -= 1;
            self.take_out(cx, handle);
            self.enqueue(cx, handle, At::Front);
        }
    }

    /// Looks at all limits again, after a new configuration.
    pub(super) fn review_limits(&mut self, cx: &mut Context) {
        let groups: Vec<Group> = self.limited.usage.keys().cloned().collect();
        for group in groups {
            self.review_limit(cx, &group);
        }
    }

    /// What is set aside, and what counts, must be what the requests say.
    pub(super) fn check_limits(&self, cx: &Context, handle: Handle) {
        let limited = cx.table.at(handle).state == State::Limited;
        let group = self.limited.waiting.get(&handle);
        assert_eq!(limited, group.is_some(), "{} is set aside", cx.table.at(handle).key());
        if let Some(group) = group {
            let usage = &self.limited.usage[group];
            assert!(usage.waiting.contains(&(cx.table.at(handle).timestamp, handle)));
            let full = self.is_full(cx, group).is_some_and(|until| until.is_none());
            let looked_at = self.limited.wakes.is_set(group) || self.limited.opening.contains(group);
            assert!(full || looked_at, "{} waits for a limit for ever", cx.table.at(handle).key());
        }
        if self.limited.charges.contains_key(&handle) {
            assert_eq!(cx.table.at(handle).state, State::Running, "only what runs counts");
        }
    }

    /// Limits whose time has come.
    pub(super) fn limits_due(&mut self, cx: &mut Context) {
        while let Some(group) = self.limited.wakes.pop(cx.now.mono) {
            self.review_limit(cx, &group);
        }
        self.timers.arm(DispatchTimer::Limits, self.limited.wakes.next());
    }
}

impl QueuesView<'_> {
    /// The limit for which a request is set aside, or would be.
    pub fn limit_reached(&self, cx: &Context, handle: Handle) -> Option<Reached> {
        let (group, until) = match self.dispatch.limited.waiting.get(&handle) {
            Some(group) => (group.clone(), self.dispatch.is_full(cx, group).flatten()),
            None => self.dispatch.limit_reached(cx, handle)?,
        };
        let running = self.dispatch.limited.usage.get(&group).map_or(0, |usage| usage.running);
        Some(Reached { group, running, until })
    }
}

fn limit_of(cx: &Context, group: &Group) -> Option<Limit> {
    match group {
        Group::Hint(name, value) => cx.config.limits.of_hint(name, value),
        Group::User(user) => cx.config.limits.of_user(*user),
    }
}
