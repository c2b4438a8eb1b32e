//! Fair share: within a priority class, users (or groups, projects, jobs or hint values) take turns.
//!
//! This is weighted fair queueing. For each priority class, a share has the virtual time of its next turn,
//! and the share with the lowest time goes first. Each dispatched request advances its share by one turn
//! divided by the share's weight. It also advances the clock of the priority class by one turn divided by the
//! total weight of all waiting shares. A share that was idle restarts at this clock, so it cannot save up
//! turns, and a stream of new shares cannot starve existing ones.

use std::collections::{BTreeMap, VecDeque};

use coordinatool_hsm_protocol::action::Kind;

use super::Dispatch;
use super::priorities::NO_TURN;
use super::queues::{ClassKey, Group, SortKey};
use crate::collections::Interned;
use crate::config::{PRIORITIES, Priority, ShareBy};
use crate::context::Context;
use crate::ids::{ClassId, DataId, Handle, ShareId};
use crate::lookup::Attributes;
use crate::table::{hint_value, without_nuls};

/// The owner of a share.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(crate) enum Owner {
    /// The owner is unknown or has not been looked up yet.
    #[default]
    Unknown,
    User(u32),
    Group(u32),
    Project(u32),
    Job(Box<str>),
    Hint(Box<[u8]>),
}

impl Owner {
    /// Returns the type of the owner as the API shows it.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::User(_) => "user",
            Self::Group(_) => "group",
            Self::Project(_) => "project",
            Self::Job(_) => "job",
            Self::Hint(_) => "hint",
        }
    }

    /// Returns the name by which `share_weight` refers to the owner.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Unknown => "unknown".to_owned(),
            Self::User(id) | Self::Group(id) | Self::Project(id) => id.to_string(),
            Self::Job(name) => name.to_string(),
            Self::Hint(value) => String::from_utf8_lossy(value).into_owned(),
        }
    }

    fn is_by(&self, by: &ShareBy) -> bool {
        match self {
            Self::Unknown => false,
            Self::User(_) => *by == ShareBy::User,
            Self::Group(_) => *by == ShareBy::Group,
            Self::Project(_) => *by == ShareBy::Project,
            Self::Job(_) => *by == ShareBy::Job,
            Self::Hint(_) => matches!(by, ShareBy::Hint(_)),
        }
    }
}

/// How far one dispatched request advances the virtual time of a share with weight 1.
const TURN: u64 = 1 << 20;
/// How far the virtual time of a share may lag behind the clock of its priority class. This limits the turns
/// that a share can save up while no mover can serve it.
const MAX_CREDIT: u64 = 4 * TURN;
/// The maximum number of idle shares that are kept. An idle share is kept while its next turn is later than
/// the virtual clock of a priority class.
const MAX_IDLE_SHARES: usize = 65_536;

#[derive(Debug, Default)]
pub(crate) struct Share {
    pub owner: Owner,
    weight: u64,
    /// The configuration version from which `weight` was read.
    version: u32,
    /// The number of classes that refer to this share.
    refs: u32,
    /// The number of the share's restores that are waiting or running.
    pub restores: u32,
    turns: [u64; PRIORITIES],
    queued: [u32; PRIORITIES],
    /// Whether the share is in the list of idle shares.
    idle: bool,
}

/// All shares, and the virtual clock of each priority class.
#[derive(Debug)]
pub(crate) struct Shares {
    entries: Interned<ShareId, Owner, Share>,
    idle: VecDeque<ShareId>,
    clock: [u64; PRIORITIES],
    /// For each priority class, the total weight of the shares with queued requests.
    waiting_weights: [u64; PRIORITIES],
}

impl Default for Shares {
    fn default() -> Self {
        Self {
            entries: Interned::default(),
            idle: VecDeque::new(),
            clock: [1 << 32; PRIORITIES],
            waiting_weights: [0; PRIORITIES],
        }
    }
}

impl Shares {
    pub(super) fn at(&self, share: ShareId) -> &Share {
        self.entries.at(share)
    }

    fn at_mut(&mut self, share: ShareId) -> &mut Share {
        self.entries.at_mut(share)
    }

    /// Returns the number of tracked shares.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the virtual time of the share's next turn in this priority class.
    pub(super) fn turn(&self, share: ShareId, priority: Priority) -> u64 {
        if share.is_none() { NO_TURN } else { self.at(share).turns[priority.index()] }
    }

    fn intern(&mut self, owner: Owner) -> ShareId {
        if let Some(share) = self.entries.find(&owner) {
            return share;
        }
        let share = Share { owner: owner.clone(), weight: 1, turns: self.clock, ..Share::default() };
        self.entries.insert(owner, share)
    }

    /// Updates the share's weight if the configuration has changed.
    fn update_weight(&mut self, share: ShareId, version: u32, weights: &BTreeMap<String, u32>) {
        if self.at(share).version == version {
            return;
        }
        let entry = self.entries.at_mut(share);
        let weight = u64::from(weights.get(&entry.owner.name()).copied().unwrap_or(1).max(1));
        for priority in 0..PRIORITIES {
            if entry.queued[priority] > 0 {
                self.waiting_weights[priority] = self.waiting_weights[priority] - entry.weight + weight;
            }
        }
        entry.weight = weight;
        entry.version = version;
    }

    fn count(&mut self, share: ShareId, priority: usize, change: i64) {
        let entry = self.entries.at_mut(share);
        let before = entry.queued[priority];
        entry.queued[priority] = before.wrapping_add_signed(change as i32);
        if before == 0 && change > 0 {
            entry.turns[priority] = entry.turns[priority].max(self.clock[priority]);
            self.waiting_weights[priority] += entry.weight;
        } else if entry.queued[priority] == 0 && change < 0 {
            self.waiting_weights[priority] -= entry.weight;
        }
    }

    /// Charges the share for one dispatched request.
    fn charge(&mut self, share: ShareId, priority: usize) {
        let entry = self.entries.at_mut(share);
        let others = if entry.queued[priority] > 0 { 0 } else { entry.weight };
        let floor = self.clock[priority].saturating_sub(MAX_CREDIT);
        entry.turns[priority] = entry.turns[priority].max(floor) + TURN / entry.weight;
        self.clock[priority] += TURN / (self.waiting_weights[priority] + others).max(1);
    }

    fn hold(&mut self, share: ShareId) {
        self.at_mut(share).refs += 1;
    }

    fn release(&mut self, share: ShareId) {
        self.at_mut(share).refs -= 1;
        self.mark_idle_if_unused(share);
    }

    /// Marks the share as idle if no class refers to it, and cleans up some idle shares.
    pub(super) fn mark_idle_if_unused(&mut self, share: ShareId) {
        let entry = self.at_mut(share);
        if entry.refs == 0 && !entry.idle {
            entry.idle = true;
            self.idle.push_back(share);
        }
        for _ in 0..2 {
            self.clean_up_idle_share();
        }
    }

    /// Compares the shares' counters with counts that the caller computed independently: the queued requests
    /// by share and priority, and the restores in any state by share.
    ///
    /// # Panics
    /// If they differ.
    pub(super) fn check(&self, queued: &BTreeMap<(ShareId, usize), u32>, restores: &BTreeMap<ShareId, u32>) {
        let mut waiting_weights = [0; PRIORITIES];
        for id in self.entries.ids() {
            let share = self.at(id);
            assert_eq!(self.entries.find(&share.owner), Some(id), "every share must be indexed by its owner");
            assert_eq!(
                restores.get(&id).copied().unwrap_or(0),
                share.restores,
                "restore count of {:?}",
                share.owner
            );

            for (priority, waiting_weight) in waiting_weights.iter_mut().enumerate() {
                let counted = queued.get(&(id, priority)).copied().unwrap_or(0);
                assert_eq!(
                    counted, share.queued[priority],
                    "queued count of {:?} in priority class {priority}",
                    share.owner
                );
                if counted > 0 {
                    *waiting_weight += share.weight;
                }
            }

            // A share that no class refers to must be in the list of idle shares. Otherwise it would never be
            // removed.
            assert!(share.refs > 0 || share.idle, "share {:?} must be referenced or idle", share.owner);
        }

        assert_eq!(waiting_weights, self.waiting_weights, "total weight of the shares with queued requests");
    }

    /// Examines one idle share. Removes the share if its next turn is already due in every priority class, or
    /// if too many shares are idle.
    fn clean_up_idle_share(&mut self) {
        let Some(share) = self.idle.pop_front() else {
            return;
        };
        let entry = self.at(share);
        if entry.refs > 0 {
            self.at_mut(share).idle = false;
            return;
        }
        let caught_up = entry.turns.iter().zip(&self.clock).all(|(turn, clock)| turn <= clock);
        if caught_up || self.idle.len() >= MAX_IDLE_SHARES {
            let owner = std::mem::take(&mut self.at_mut(share).owner);
            self.entries.remove(&owner);
        } else {
            self.idle.push_back(share);
        }
    }
}

impl Dispatch {
    /// Returns the share of a newly admitted request.
    pub(super) fn share_of_new(&mut self, cx: &Context, data: DataId) -> ShareId {
        let owner = match &cx.config.fair_share {
            None => return ShareId::NONE,
            Some(ShareBy::Hint(name)) => {
                let bytes = without_nuls(&cx.table.data.at(data).bytes);
                let value = hint_value(bytes, name.as_bytes());
                value.map_or(Owner::Unknown, |value| Owner::Hint(value.into()))
            }
            Some(_) => Owner::Unknown,
        };
        self.share_for(cx, owner)
    }

    /// Returns the share of a request that is being reclassified.
    pub(super) fn recompute_share(
        &mut self,
        cx: &Context,
        key: &ClassKey,
        handle: Handle,
        data: DataId,
    ) -> ShareId {
        match &cx.config.fair_share {
            None => ShareId::NONE,
            Some(ShareBy::Hint(_)) => self.share_of_new(cx, data),
            Some(by) if key.share.is_some() && self.shares.at(key.share).owner.is_by(by) => key.share,
            Some(_) => {
                self.look_up_later(cx, handle);
                self.share_for(cx, Owner::Unknown)
            }
        }
    }

    /// Returns the share of a file with these attributes.
    pub(super) fn share_of_file(&mut self, cx: &Context, attributes: &Attributes) -> Option<ShareId> {
        let owner = match cx.config.fair_share.as_ref()? {
            ShareBy::User => Owner::User(attributes.uid),
            ShareBy::Group => Owner::Group(attributes.gid),
            ShareBy::Project => Owner::Project(attributes.project),
            ShareBy::Job => Owner::Job(attributes.job.clone()?),
            ShareBy::Hint(_) => return None,
        };
        Some(self.share_for(cx, owner))
    }

    fn share_for(&mut self, cx: &Context, owner: Owner) -> ShareId {
        let share = self.shares.intern(owner);
        self.shares.update_weight(share, cx.config_version, &cx.config.share_weights);
        share
    }

    /// Returns whether the request is in the share `unknown` because its file has not been looked up.
    pub(super) fn lacks_share(&self, cx: &Context, handle: Handle) -> bool {
        let share = self.key_of(cx, handle).share;
        cx.config.shares_by_file() && share.is_some() && self.shares.at(share).owner == Owner::Unknown
    }

    /// Updates the share for a request that joins a class. `new` means that the class was just created.
    pub(super) fn join_share(&mut self, key: &ClassKey, new: bool) {
        if key.share.is_none() {
            return;
        }
        if new {
            self.shares.hold(key.share);
        }
        if key.kind == Kind::Restore {
            self.shares.at_mut(key.share).restores += 1;
        }
    }

    /// Updates the share for a request that leaves a class. `last` means that the class is being removed.
    pub(super) fn leave_share(&mut self, key: &ClassKey, last: bool) {
        if key.share.is_none() {
            return;
        }
        if key.kind == Kind::Restore {
            self.shares.at_mut(key.share).restores -= 1;
        }
        if last {
            self.shares.release(key.share);
        }
    }

    /// Updates the share and the group after a request entered (`1`) or left (`-1`) the queue of a class.
    pub(super) fn count_in_share(&mut self, cx: &Context, class: ClassId, change: i64) {
        let key = self.classes.at(class).key;
        if key.is_plain() {
            return;
        }
        if key.share.is_some() {
            self.shares.update_weight(key.share, cx.config_version, &cx.config.share_weights);
            self.shares.count(key.share, key.priority.index(), change);
        }
        if key.tape.is_none() {
            self.update_group(&key, |group| group.queued = group.queued.wrapping_add_signed(change as i32));
        }
    }

    /// Applies `change` to the group of a class, unless the class is plain.
    pub(super) fn update_group(&mut self, key: &ClassKey, change: impl FnOnce(&mut Group)) {
        if key.is_plain() {
            return;
        }
        let plain = key.plain();
        let group = self.groups.entry(plain).or_default();
        change(group);
        if group.is_empty() {
            self.groups.remove(&plain);
        }
    }

    /// Returns the sort key of a class whose first request is `head`, or `None` while its tape is not
    /// available to any mover.
    pub(super) fn sort_key(&self, cx: &Context, key: &ClassKey, head: Handle) -> Option<SortKey> {
        let unmounted_at = if key.tape.is_none() { 0 } else { self.tapes.at(key.tape).unmounted_at };
        let waiting_since = cx.table.waiting_since(head).max(unmounted_at);
        let sort_key = SortKey { turn: self.shares.turn(key.share, key.priority), waiting_since };
        self.tapes.is_offered(key.tape).then_some(sort_key)
    }

    /// Returns whether the sort key of a class is outdated, because its share has had a turn since the key
    /// was computed.
    pub(super) fn has_outdated_sort_key(&self, class: ClassId) -> bool {
        let entry = self.classes.at(class);
        let turn = self.shares.turn(entry.key.share, entry.key.priority);
        entry.sort_key.is_some_and(|sort_key| sort_key.turn != turn)
    }

    /// Charges the share of this class for one dispatched request.
    pub(super) fn charge_share(&mut self, key: &ClassKey) {
        if key.share.is_some() {
            self.shares.charge(key.share, key.priority.index());
        }
    }
}
