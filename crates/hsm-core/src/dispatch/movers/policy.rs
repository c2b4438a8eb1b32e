//! Restrictions on movers beyond their own limits: drains and limits set by operators, quarantines, and
//! configured limits.
//!
//! All restrictions are combined into one number per mover, its allowance: how many more requests it may be
//! given now. The allowance caps the mover's capacity for every kind of request, so the scheduler does not
//! need to know the cause.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Kind, Target};
use coordinatool_hsm_protocol::errno::ECANCELED;
use hashbrown::HashMap;
use hashbrown::hash_map::EntryRef;
use rustc_hash::FxBuildHasher;

use super::MoverTimer;
use super::copy_search::CopyMisses;
use super::quarantine::{Quarantine, QuarantineCause};
use super::{MoverTimerResult, Movers};
use crate::bucket::Bucket;
use crate::collections::{Deadlines, Window, key_or_overflow};
use crate::config::Limit;
use crate::context::Context;
use crate::ids::{Handle, MoverId};

/// The restrictions and statistics of a mover. They are kept by name, so they survive a disconnection.
#[derive(Debug, Default)]
pub(crate) struct Policy {
    pub drained: bool,
    /// The maximum number of concurrent requests, as set by an operator.
    pub most: Option<u32>,
    pub quarantine: Option<Quarantine>,
    pub quarantine_cause: QuarantineCause,
    pub consecutive_quarantines: u32,
    /// The successes and errors within `quarantine_window_ms`.
    pub recent_results: Window,
    pub failed: u64,
    pub(super) copy_misses: CopyMisses,
    /// The number of errors that the mover reported, by errno.
    pub errors: BTreeMap<i32, u64>,
    /// The bytes of successful requests with a known size, by kind and archive id.
    pub moved: BTreeMap<(Kind, u32), u64>,
    /// The rate limiter for `limit_mover`. `bytes` is the total size of the running requests.
    pub bucket: Bucket,
    pub bytes: u64,
}

/// The maximum number of keys in each of a mover's two maps of counters. One map is indexed by errno, and the
/// other by (kind, archive id). Further keys are counted together under overflow keys.
const MAX_COUNTED_KEYS: usize = 64;

impl Policy {
    /// Counts a completed request: its error if it failed, or its bytes if it succeeded.
    pub(super) fn count(&mut self, (_, kind, archive_id): Target, errno: i32, size: Option<u64>) {
        if errno != 0 {
            *self
                .errors
                .entry(key_or_overflow(&self.errors, MAX_COUNTED_KEYS, errno, i32::MAX))
                .or_insert(0) += 1;
            // Count every error regardless of its cause. Even ENOENT can mean that the mover's archive is not
            // mounted.
            self.failed += u64::from(errno != ECANCELED);
        } else if kind != Kind::Remove
            && let Some(bytes) = size
        {
            let key = key_or_overflow(&self.moved, MAX_COUNTED_KEYS, (kind, archive_id), (kind, u32::MAX));
            let count = self.moved.entry(key).or_insert(0);
            *count = count.saturating_add(bytes);
        }
    }

    /// Returns how many more requests a drain, a quarantine or an operator's limit allows, if one applies.
    fn allowance(&self, load: u32) -> Option<u32> {
        if self.drained {
            return Some(0);
        }
        let by_quarantine = self.quarantine.map(|quarantine| match quarantine {
            Quarantine::Until(_) => 0,
            Quarantine::Trial(running_trial) => u32::from(running_trial.is_none()),
        });
        smaller(by_quarantine, self.most.map(|most| most.saturating_sub(load)))
    }

    /// Returns whether the policy restricts the mover. A restrictive policy must be kept and shown even after
    /// the mover itself has been removed.
    pub(crate) fn is_restrictive(&self) -> bool {
        self.drained || self.most.is_some() || self.quarantine.is_some()
    }
}

/// Returns how many more requests `limit_mover` allows for a mover that is running `load` requests.
fn allowance_under(limit: Limit, policy: Option<&Policy>, load: u32, now: Mono) -> Option<u32> {
    // A single request may exceed the byte limit. Otherwise it could never run.
    let has_enough_bytes =
        limit.bytes.zip(policy).is_some_and(|(max_bytes, policy)| policy.bytes >= max_bytes);
    if has_enough_bytes && load > 0 {
        return Some(0);
    }

    let bucket = policy.map_or_else(Bucket::default, |policy| policy.bucket);
    smaller(limit.max.map(|max| max.saturating_sub(load)), limit.rate.map(|rate| bucket.room(rate, now)))
}

/// Returns the smaller of two allowances. `None` means no limit.
fn smaller(one: Option<u32>, other: Option<u32>) -> Option<u32> {
    one.into_iter().chain(other).min()
}

/// The policies of all movers, by name.
#[derive(Debug, Default)]
pub(crate) struct Policies {
    /// The policy of each mover. This is a hash map for speed, because it is accessed several times per
    /// request.
    by_name: HashMap<Box<str>, Policy, FxBuildHasher>,
    /// The keys of `by_name` in sorted order.
    names: BTreeSet<Box<str>>,
    /// The times at which the allowance of a mover must be recomputed. A mover can have several.
    wakes: Deadlines<(Box<str>, Mono)>,
    /// The movers in quarantine.
    pub quarantined: BTreeSet<Box<str>>,
    /// The movers whose quarantine records must be updated in the store.
    pub changed: BTreeSet<Box<str>>,
    /// When to review the quarantines that were recovered after a restart.
    pub(super) review_at: Option<Mono>,
}

impl Policies {
    pub(super) fn get(&self, name: &str) -> Option<&Policy> {
        self.by_name.get(name)
    }

    /// Iterates over the policies in name order, starting after `name`.
    pub(crate) fn after(&self, name: Option<&str>) -> impl Iterator<Item = (&str, &Policy)> {
        let from = name.map_or(Bound::Unbounded, Bound::Excluded);
        let names = self.names.range::<str, _>((from, Bound::Unbounded));
        names.filter_map(|name| Some((&**name, self.by_name.get(name)?)))
    }

    /// Returns how many movers an operator has drained or limited.
    pub(super) fn count_set_by_operators(&self) -> usize {
        self.after(None).filter(|(_, policy)| policy.drained || policy.most.is_some()).count()
    }

    pub(super) fn get_mut(&mut self, name: &str) -> &mut Policy {
        match self.by_name.entry_ref(name) {
            EntryRef::Occupied(there) => there.into_mut(),
            EntryRef::Vacant(new) => {
                self.names.insert(name.into());
                new.insert_with_key(name.into(), Policy::default())
            }
        }
    }

    fn remove(&mut self, name: &str) {
        self.names.remove(name);
        self.by_name.remove(name);
    }
}

impl Movers {
    pub(crate) fn policy(&self, mover: MoverId) -> Option<&Policy> {
        self.policies.get(&self.entries.at(mover).id)
    }

    /// Returns whether a mover is drained, in quarantine or unresponsive. These states can last a long time,
    /// so batches should not wait for the mover.
    pub(in crate::dispatch) fn is_out_of_service(&self, mover: MoverId) -> bool {
        let is_barred =
            |policy: &Policy| policy.drained || matches!(policy.quarantine, Some(Quarantine::Until(_)));
        !self.entries.at(mover).is_responsive() || self.policy(mover).is_some_and(is_barred)
    }

    /// Returns how many more requests a mover may be given, or `None` for no limit.
    fn allowance(&self, cx: &Context, mover: MoverId) -> Option<u32> {
        let entry = self.entries.at(mover);
        if !entry.is_responsive() {
            return Some(0);
        }

        // Do not count the ARCHIVEs that wait for the restore of their file. Otherwise they could use up the
        // capacity that those restores need.
        let load = u32::try_from(entry.load() - entry.blocked_archives.len() as u64).unwrap_or(u32::MAX);
        let policy = self.policies.get(&entry.id);
        let by_policy = policy.and_then(|policy| policy.allowance(load));
        let limit = cx.config.limits.of_mover(&entry.id);
        let by_limit = limit.and_then(|limit| allowance_under(limit, policy, load, cx.now.mono));
        smaller(by_policy, by_limit)
    }

    /// Returns when the mover's rate limit allows the next request, or `None` if no rate limit is blocking
    /// it.
    pub(crate) fn rate_limit_opens_at(&self, cx: &Context, mover: MoverId) -> Option<Mono> {
        let rate = cx.config.limits.of_mover(&self.entries.at(mover).id)?.rate?;
        let bucket = self.policy(mover).map_or_else(Bucket::default, |policy| policy.bucket);
        (bucket.room(rate, cx.now.mono) == 0).then(|| bucket.next_allowed_at(rate))
    }

    /// Recomputes the allowance of a mover.
    pub(in crate::dispatch) fn refresh_allowance(&mut self, cx: &Context, mover: MoverId) {
        let allowance = self.allowance(cx, mover);
        self.entries.at_mut(mover).allowance = allowance;
        if allowance == Some(0)
            && let Some(at) = self.rate_limit_opens_at(cx, mover)
        {
            self.wake_mover_at(at, &self.entries.at(mover).id.clone());
        }
    }

    /// Returns whether no limit, drain or quarantine applies, so that the mover's requests need no
    /// accounting.
    fn is_unrestricted(&self, cx: &Context, mover: MoverId) -> bool {
        self.entries.at(mover).allowance.is_none() && !cx.config.limits.any()
    }

    /// Charges a dispatched request to the mover's limits.
    pub(in crate::dispatch) fn charge_mover(
        &mut self,
        cx: &Context,
        handle: Handle,
        mover: MoverId,
        bytes: u64,
    ) {
        if self.is_unrestricted(cx, mover) {
            return;
        }
        let name = self.entries.at(mover).id.clone();
        let rate = cx.config.limits.of_mover(&name).and_then(|limit| limit.rate);
        let now = cx.now.mono;
        if rate.is_some() || bytes > 0 {
            let policy = self.policies.get_mut(&name);
            policy.bytes += bytes;
            if let Some(rate) = rate {
                policy.bucket.take(rate, now);
            }
        }
        self.move_trial(&name, Handle::NONE, handle);
        self.refresh_allowance(cx, mover);
    }

    /// Marks a running ARCHIVE as waiting for the restore of its file, so that it no longer counts in its
    /// mover's load. Returns `false` if it was already marked.
    pub(in crate::dispatch) fn mark_blocked(&mut self, handle: Handle, mover: MoverId) -> bool {
        self.entries.at_mut(mover).blocked_archives.insert(handle)
    }

    /// Stops counting a request and its `bytes` against the limits of the mover on which it was running.
    pub(in crate::dispatch) fn discharge_mover(
        &mut self,
        cx: &Context,
        handle: Handle,
        mover: MoverId,
        bytes: u64,
    ) {
        if bytes == 0 && self.is_unrestricted(cx, mover) {
            return;
        }
        let name = self.entries.at(mover).id.clone();
        if bytes > 0 {
            let policy = self.policies.get_mut(&name);
            policy.bytes = policy.bytes.saturating_sub(bytes);
        }
        // If this was a trial request that neither proved nor disproved the mover's health, the next request
        // becomes the trial.
        self.move_trial(&name, handle, Handle::NONE);
        self.refresh_allowance(cx, mover);
    }

    /// Schedules the mover's allowance to be recomputed at `at`.
    pub(super) fn wake_mover_at(&mut self, at: Mono, name: &str) {
        self.policies.wakes.set((name.into(), at), at);
        self.timers.arm(MoverTimer::Policy, self.policies.wakes.next());
    }

    /// Handles the next expired policy deadline. Returns the affected mover and any change of its quarantine.
    pub(super) fn policy_timer_expired(&mut self, cx: &Context) -> Option<MoverTimerResult> {
        let due = self.policies.wakes.pop(cx.now.mono);
        self.timers.arm(MoverTimer::Policy, self.policies.wakes.next());
        let Some((name, _)) = due else {
            return self
                .policies
                .review_at
                .take_if(|at| *at <= cx.now.mono)
                .map(|_| MoverTimerResult::Quarantines);
        };
        self.widen_archive_window(cx, &name);
        let change = self.start_trial_if_due(cx, &name);
        Some(MoverTimerResult::Policy(name, change))
    }

    /// Removes the policy of a removed mover, unless the mover is drained, limited or in quarantine.
    pub(super) fn forget_policy(&mut self, name: &str) {
        if self.policies.get(name).is_some_and(|policy| !policy.is_restrictive()) {
            self.policies.remove(name);
        }
    }
}
