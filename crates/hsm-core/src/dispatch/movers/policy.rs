//! What movers may be given, beyond what they ask for: an operator drains or limits them, too many errors put them in
//! quarantine, the configuration limits them.
//!
//! All of it comes down to one number for each mover, its allowance: how many more requests it may be given now. Room for
//! work of each kind is never more than that, so no other rule needs to know why.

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
use super::quarantine::Quarantine;
use super::{MoverDue, Movers};
use crate::bucket::Bucket;
use crate::collections::{Deadlines, Window, capped};
use crate::context::Context;
use crate::ids::{Handle, MoverId};

/// What is known of a mover by its name, also while it is away.
#[derive(Debug, Default)]
pub struct Policy {
    pub drained: bool,
    /// The most requests that it may run, by an operator's order.
    pub most: Option<u32>,
    pub quarantine: Option<Quarantine>,
    /// Quarantines in a row.
    pub times: u32,
    pub window: Window,
    pub failed: u64,
    pub(super) copy_misses: CopyMisses,
    /// What it told, by errno.
    pub errors: BTreeMap<i32, u64>,
    /// Bytes of what it ended well, by kind and archive id, as far as they are known.
    pub moved: BTreeMap<(Kind, u32), u64>,
    /// Of `limit_mover`: the rate, and bytes in flight.
    pub bucket: Bucket,
    pub bytes: u64,
}

/// Errors, and archives, that are counted each on its own for one mover.
const MOST_KINDS: usize = 64;

impl Policy {
    /// Counts the error that the mover told, or the bytes that it moved.
    pub(super) fn count(&mut self, (_, kind, archive_id): Target, errno: i32, size: Option<u64>) {
        if errno != 0 {
            *self.errors.entry(capped(&self.errors, MOST_KINDS, errno, i32::MAX)).or_insert(0) += 1;
            // Whoever's fault it is: a mover whose archive is not mounted fails with ENOENT.
            self.failed += u64::from(errno != ECANCELED);
        } else if let Some(bytes) = size.filter(|_| kind != Kind::Remove) {
            let key = capped(&self.moved, MOST_KINDS, (kind, archive_id), (kind, u32::MAX));
            let count = self.moved.entry(key).or_insert(0);
            *count = count.saturating_add(bytes);
        }
    }

    /// Whether it has to be kept, and shown, although the mover is not known.
    pub fn matters(&self) -> bool {
        self.drained || self.most.is_some() || self.quarantine.is_some()
    }
}

/// All of them, by the movers' names.
#[derive(Debug, Default)]
pub struct Policies {
    /// Looked at several times for each request.
    by_name: HashMap<Box<str>, Policy, FxBuildHasher>,
    /// Their names in order.
    names: BTreeSet<Box<str>>,
    /// When a mover's allowance changes by time alone: it may do so several times.
    wakes: Deadlines<(Box<str>, Mono)>,
    /// Those in quarantine.
    pub quarantined: BTreeSet<Box<str>>,
    /// Those whose quarantine is to be recorded in the store.
    pub changed: BTreeSet<Box<str>>,
    /// When quarantines of before a restart are looked at again.
    pub(super) review_at: Option<Mono>,
}

impl Policies {
    pub(super) fn get(&self, name: &str) -> Option<&Policy> {
        self.by_name.get(name)
    }

    /// Those whose names come after this one.
    pub fn after(&self, name: Option<&str>) -> impl Iterator<Item = (&str, &Policy)> {
        let from = name.map_or(Bound::Unbounded, Bound::Excluded);
        let names = self.names.range::<str, _>((from, Bound::Unbounded));
        names.filter_map(|name| Some((&**name, self.by_name.get(name)?)))
    }

    /// For how many names operators have decided something.
    pub(super) fn named(&self) -> usize {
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
    pub fn policy(&self, mover: MoverId) -> Option<&Policy> {
        self.policies.get(&self.entries.at(mover).id)
    }

    /// Whether a mover is kept from work for a long time, so that batches should not wait for it either.
    pub(in crate::dispatch) fn is_barred(&self, mover: MoverId) -> bool {
        self.policy(mover)
            .is_some_and(|policy| policy.drained || matches!(policy.quarantine, Some(Quarantine::Until(_))))
    }

    /// How many more requests a mover may be given; `None` for any number.
    fn allowance(&self, cx: &Context, mover: MoverId) -> Option<u32> {
        let entry = self.entries.at(mover);
        let limit = cx.config.limits.of_mover(&entry.id);
        let policy = self.policies.get(&entry.id);
        let mut allowance = None;
        let mut at_most = |most: u32| allowance = Some(allowance.unwrap_or(u32::MAX).min(most));
        let load = u32::try_from(entry.load()).unwrap_or(u32::MAX);
        if let Some(policy) = policy {
            if let Some(most) = policy.most {
                at_most(most.saturating_sub(load));
            }
            match policy.quarantine {
                _ if policy.drained => at_most(0),
                Some(Quarantine::Until(_)) => at_most(0),
                Some(Quarantine::Trial(given)) => at_most(u32::from(given.is_none())),
                None => {}
            }
        }
        if let Some(limit) = limit {
            if let Some(max) = limit.max {
                at_most(max.saturating_sub(load));
            }
            if let Some(bytes) = limit.bytes
                && policy.is_some_and(|policy| policy.bytes >= bytes)
                && load > 0
            {
                at_most(0);
            }
            if let Some(rate) = limit.rate {
                let bucket = policy.map_or_else(Bucket::default, |policy| policy.bucket);
                at_most(bucket.room(rate, cx.now.mono));
            }
        }
        allowance
    }

    /// When the rate of a mover lets it have one more, if that is what it waits for.
    pub fn mover_opens(&self, cx: &Context, mover: MoverId) -> Option<Mono> {
        let rate = cx.config.limits.of_mover(&self.entries.at(mover).id)?.rate?;
        let bucket = self.policy(mover).map_or_else(Bucket::default, |policy| policy.bucket);
        (bucket.room(rate, cx.now.mono) == 0).then(|| bucket.open_at(rate))
    }

    /// Works out anew what a mover may be given.
    pub(in crate::dispatch) fn refresh_allowance(&mut self, cx: &Context, mover: MoverId) {
        let allowance = self.allowance(cx, mover);
        self.entries.at_mut(mover).allowance = allowance;
        if allowance == Some(0)
            && let Some(at) = self.mover_opens(cx, mover)
        {
            self.wake_mover_at(at, &self.entries.at(mover).id.clone());
        }
    }

    /// Whether no limit, order or quarantine is about this mover, so that what it runs does not matter.
    fn is_free(&self, cx: &Context, mover: MoverId) -> bool {
        self.entries.at(mover).allowance.is_none() && !cx.config.limits.any()
    }

    /// A request is being sent to a mover.
    pub(in crate::dispatch) fn charge_mover(
        &mut self,
        cx: &Context,
        handle: Handle,
        mover: MoverId,
        bytes: u64,
    ) {
        if self.is_free(cx, mover) {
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

    /// A request has stopped on a mover.
    pub(in crate::dispatch) fn discharge_mover(
        &mut self,
        cx: &Context,
        handle: Handle,
        mover: MoverId,
        bytes: u64,
    ) {
        if bytes == 0 && self.is_free(cx, mover) {
            return;
        }
        let name = self.entries.at(mover).id.clone();
        if bytes > 0 {
            let policy = self.policies.get_mut(&name);
            policy.bytes = policy.bytes.saturating_sub(bytes);
        }
        // If nothing was decided by it, another is to decide.
        self.move_trial(&name, handle, Handle::NONE);
        self.refresh_allowance(cx, mover);
    }

    /// A mover is looked at again then.
    pub(super) fn wake_mover_at(&mut self, at: Mono, name: &str) {
        self.policies.wakes.set((name.into(), at), at);
        self.timers.arm(MoverTimer::Policy, self.policies.wakes.next());
    }

    /// The next mover whose time has come, and what that has changed besides its allowance.
    pub(super) fn policy_due(&mut self, cx: &Context) -> Option<MoverDue> {
        let due = self.policies.wakes.pop(cx.now.mono);
        self.timers.arm(MoverTimer::Policy, self.policies.wakes.next());
        let Some((name, _)) = due else {
            return self.policies.review_at.take_if(|at| *at <= cx.now.mono).map(|_| MoverDue::Quarantines);
        };
        self.widen_archive_window(cx, &name);
        let change = self.quarantine_over(cx, &name);
        Some(MoverDue::Policy(name, change))
    }

    /// A mover is forgotten: what is known of it as well, unless that was somebody's decision or still matters.
    pub(super) fn forget_policy(&mut self, name: &str) {
        if self.policies.get(name).is_some_and(|policy| !policy.matters()) {
            self.policies.remove(name);
        }
    }
}
