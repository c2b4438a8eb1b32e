//! Batching: archive requests with the same data (a tag) go to one slot of one mover, so that they are stored
//! together. Other tags cannot use that slot.
//!
//! When its first request arrives, a tag gets a slot on the mover that has the fewest slots in use. It keeps
//! the slot until it has been idle for the idle time, or until the maximum time has passed and another tag is
//! waiting. Tags without a slot wait in FIFO order. Requests with an empty tag need not stay together, so the
//! empty tag may hold one slot per request.
//!
//! A *class* is one queue of requests. A tag's requests can be in several classes.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::Kind;

use super::Dispatch;
use super::DispatchTimer;
use super::queues::{ListKey, RunQueue, set_member};
use crate::context::Context;
use crate::ids::{ClassId, DataId, Id, MoverId, TagId};
use crate::table::HostFilter;

/// The maximum number of tags or movers that one search examines.
const MAX_SEARCH_CANDIDATES: usize = 64;

/// Identifies a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(crate) struct TagKey {
    /// The interned data as movers receive it, without trailing NULs.
    pub label: DataId,
    pub archive_id: u32,
    pub host_filter: HostFilter,
}

/// The state of one batch.
#[derive(Debug, Default)]
pub(crate) struct Tag {
    pub key: TagKey,
    /// The batch's queued requests.
    pub run_queue: RunQueue,
    /// The batch's non-empty classes.
    pub classes: BTreeSet<ClassId>,
    /// The number of classes that refer to this tag.
    pub refs: u32,
    pub queued: u64,
    pub running: u64,
    /// The slot number that the tag holds on each mover.
    pub slots: BTreeMap<MoverId, u32>,
    /// The sequence number at which the tag started to wait for a slot.
    pub waiting: Option<u64>,
    /// The sequence number at which `slots` last changed.
    pub slots_changed_at: u64,
    pub may_hold_several_slots: bool,
}

impl Tag {
    /// Returns a bounded number of the tag's slots as (mover, slot number).
    fn first_slots(&self) -> Vec<(MoverId, usize)> {
        self.slots.iter().take(MAX_SEARCH_CANDIDATES).map(|(&mover, &slot)| (mover, slot as usize)).collect()
    }

    /// Returns whether the tag has enough queued requests to need another slot.
    pub(super) fn wants_slot(&self) -> bool {
        let slots = self.slots.len() as u64;
        if self.may_hold_several_slots { self.queued > slots } else { self.queued > 0 && slots == 0 }
    }
}

/// A batch slot on a mover. It holds one tag.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Slot {
    /// The tag that holds the slot, or `NONE`.
    pub tag: TagId,
    /// The tag has exceeded its idle time. The status still shows the tag in this slot, but any other tag may
    /// take the slot.
    pub has_idled_out: bool,
    pub idle_deadline: Mono,
    pub yield_deadline: Option<Mono>,
}

impl Slot {
    pub(super) const FREE: Slot =
        Slot { tag: TagId::NONE, has_idled_out: false, idle_deadline: Mono(0), yield_deadline: None };

    pub(super) fn is_free(&self) -> bool {
        self.tag.is_none() || self.has_idled_out
    }
}

impl Dispatch {
    /// Returns the empty slots for a new mover.
    pub(super) fn new_slots(&self, cx: &Context) -> Vec<Slot> {
        vec![Slot::FREE; cx.config.batching().map_or(0, |batch| batch.slots as usize)]
    }

    /// Returns the tag of a request, creating it if necessary, or `NONE` if the request is not batched.
    pub(super) fn tag_for(
        &mut self,
        cx: &mut Context,
        (kind, archive_id, _): ListKey,
        host_filter: HostFilter,
        data: DataId,
    ) -> TagId {
        if kind != Kind::Archive || cx.config.batching().is_none() {
            return TagId::NONE;
        }
        let label = cx.table.label(data);
        let key = TagKey { label, archive_id, host_filter };
        if let Some(tag) = self.tags.find(&key) {
            return tag;
        }
        cx.table.data.add_reference(label);
        self.tags.insert(
            key,
            Tag { key, may_hold_several_slots: cx.table.data.at(label).bytes.is_empty(), ..Tag::default() },
        )
    }

    pub(super) fn forget_tag_if_unused(&mut self, cx: &mut Context, tag: TagId) {
        let entry = self.tags.at(tag);
        if entry.refs > 0 || !entry.slots.is_empty() || !self.tags.in_use(tag) {
            return;
        }
        let key = entry.key;
        assert!(
            entry.waiting.is_none() && entry.queued == 0 && entry.running == 0,
            "an unreferenced tag must have no requests"
        );
        self.tags.remove(&key);
        cx.table.data.release(key.label);
    }

    /// Updates a tag after a request entered (`1`) or left (`-1`) its queue.
    pub(super) fn count_in_tag(&mut self, cx: &mut Context, tag: TagId, change: i64) {
        let entry = self.tags.at_mut(tag);
        entry.queued = entry.queued.wrapping_add_signed(change);
        if change > 0 {
            // The tag has new work, so restart the idle timers of its slots.
            for (mover, slot) in entry.first_slots() {
                self.restart_idle_timer(cx, mover, slot);
            }
            self.find_slots_for_tag(cx, tag);
            return;
        }
        let idle = entry.queued == 0 && entry.running == 0;
        self.update_slot_waiting_list(cx, tag);
        if idle {
            self.review_tag(cx, tag);
        }
    }

    /// Restarts the idle timer of a slot whose tag has work.
    pub(super) fn restart_idle_timer(&mut self, cx: &mut Context, mover: MoverId, slot: usize) {
        let Some(batch) = cx.config.batching() else {
            return;
        };
        let now = cx.now.mono;
        let Some(entry) = self.capacities.at_mut(mover).slots.get_mut(slot) else {
            return;
        };
        entry.idle_deadline = now + batch.idle;
        if entry.has_idled_out {
            entry.has_idled_out = false;
            entry.yield_deadline = batch.max.map(|max| now + max);
            self.schedule_slot_timer(cx, mover, slot);
            self.reindex_mover(cx, mover);
        }
    }

    fn schedule_slot_timer(&mut self, cx: &Context, mover: MoverId, slot: usize) {
        let entry = self.capacities.at(mover).slots[slot];
        let idle = cx.config.batching().map_or(Mono::MAX, |batch| cx.now.mono + batch.idle);
        // If the slot is still busy after its idle deadline, check it again one idle time later.
        let idle = if entry.idle_deadline > cx.now.mono { entry.idle_deadline } else { idle };
        let at = entry.yield_deadline.map_or(idle, |max| idle.min(max));
        self.timers.set(DispatchTimer::Slot(mover, slot as u32), at);
    }

    /// Adds the tag to the list of tags waiting for a slot, or removes it, according to its current needs.
    fn update_slot_waiting_list(&mut self, cx: &mut Context, tag: TagId) {
        let entry = self.tags.at(tag);
        let key = entry.key;
        let waiting = entry.waiting;
        let wants = entry.wants_slot();
        if wants == waiting.is_some() {
            return;
        }
        let since = waiting.unwrap_or_else(|| cx.table.next_sequence());
        self.tags.at_mut(tag).waiting = wants.then_some(since);
        let queues = self.queues_mut(key.host_filter);
        queues.update(key.archive_id, |run_queue| set_member(&mut run_queue.tags, (since, tag), wants));
    }

    /// Assigns free slots to the tag while it needs them.
    fn find_slots_for_tag(&mut self, cx: &mut Context, tag: TagId) {
        self.update_slot_waiting_list(cx, tag);
        while self.tags.at(tag).waiting.is_some() {
            let Some(mover) = self.mover_for_tag(tag) else {
                return;
            };
            self.give_slot(cx, mover, tag);
        }
    }

    /// Returns whether batches for this archive may use the mover's slots.
    pub(super) fn accepts_batches(&self, mover: MoverId, archive_id: u32) -> bool {
        self.movers.at(mover).serves(archive_id) && !self.movers.should_yield_batches(mover, archive_id)
    }

    pub(super) fn has_free_slot(&self, mover: MoverId) -> bool {
        self.capacities.at(mover).slots.iter().any(Slot::is_free) && !self.movers.is_out_of_service(mover)
    }

    /// Returns the mover that should give a batch slot to the tag: of those with a free slot, the one with
    /// the fewest slots in use. Ties go to the most recently connected mover, as in the C coordinatool.
    ///
    /// A tag holds at most one slot per mover. The search is bounded, so it can return `None` although a
    /// suitable mover exists.
    fn mover_for_tag(&self, tag: TagId) -> Option<MoverId> {
        let Tag { key, slots, .. } = self.tags.at(tag);
        match key.host_filter {
            // One index has the movers that serve all archives, and the other has the movers that list this
            // archive. Both are already sorted, so compare the first suitable mover of each.
            HostFilter::Any => {
                let indexes = self.available.for_archive(key.archive_id).into_iter().flatten();
                let firsts = indexes.filter_map(|index| {
                    index.with_free_slot.iter().take(MAX_SEARCH_CANDIDATES).find(|&&(_, _, mover)| {
                        !slots.contains_key(&mover)
                            && !self.movers.should_yield_batches(mover, key.archive_id)
                    })
                });
                firsts.min().map(|&(_, _, mover)| mover)
            }

            // Only the mover of this host may take the batch, so the batch gets a slot even while that mover
            // is disconnected.
            HostFilter::Host(host) => {
                let mover = self.movers.host(host).mover;
                let is_suitable = mover.is_some()
                    && !slots.contains_key(&mover)
                    && self.has_free_slot(mover)
                    && (!self.movers.at(mover).is_connected() || self.accepts_batches(mover, key.archive_id));
                is_suitable.then_some(mover)
            }

            // Only the connected hosts of the mapping are candidates.
            HostFilter::Set(set) => {
                let suitable = self.movers.connected_of(&self.sets[set.index()].hosts).filter(|&mover| {
                    !slots.contains_key(&mover)
                        && self.has_free_slot(mover)
                        && self.accepts_batches(mover, key.archive_id)
                });
                suitable.min_by_key(|&mover| self.free_slot_sort_key(mover))
            }
        }
    }

    /// Assigns a free slot of the mover to a tag.
    ///
    /// A slot is free if it is empty, or if its tag has exceeded the idle time. That tag then loses the slot.
    /// Does nothing if batching is off or no slot is free.
    fn give_slot(&mut self, cx: &mut Context, mover: MoverId, tag: TagId) {
        let Some(batch) = cx.config.batching() else {
            return;
        };

        // Prefer an empty slot to an idle slot, because the idle slot can still serve its tag if more
        // requests arrive.
        let slots = &self.capacities.at(mover).slots;
        let empty = slots.iter().position(|slot| slot.tag.is_none());
        let Some(slot) = empty.or_else(|| slots.iter().position(|slot| slot.has_idled_out)) else {
            return;
        };
        self.vacate_slot(cx, mover, slot);

        let now = cx.now.mono;
        self.capacities.at_mut(mover).slots[slot] = Slot {
            tag,
            has_idled_out: false,
            idle_deadline: now + batch.idle,
            yield_deadline: batch.max.map(|max| now + max),
        };
        let sequence = cx.table.next_sequence();
        let entry = self.tags.at_mut(tag);
        entry.slots.insert(mover, slot as u32);
        entry.slots_changed_at = sequence;
        let classes = entry.classes.clone();

        // Movers are normally woken for the classes that have queued requests. Requests that were too large
        // for a mover's buffer are in no class's queue, so wake the mover for them here.
        if !entry.run_queue.oversized[Kind::Archive.array_index()].by_size.is_empty() {
            self.changed_movers.insert(mover);
        }

        // Apply the effects of the assignment: the tag may need no further slot, the mover has one free slot
        // less, and the tag's requests can now be dispatched.
        self.update_slot_waiting_list(cx, tag);
        self.schedule_slot_timer(cx, mover, slot);
        self.reindex_mover(cx, mover);
        self.changed_classes.extend(classes);

        let label =
            String::from_utf8_lossy(&cx.table.data.at(self.tags.at(tag).key.label).bytes).into_owned();
        tracing::info!(
            mover = %self.movers.at(mover).id, slot, tag = %label,
            "assigned a batch slot to a tag"
        );
    }

    /// Frees a slot if a tag holds it.
    fn vacate_slot(&mut self, cx: &mut Context, mover: MoverId, slot: usize) {
        let tag = self.capacities.at(mover).slots[slot].tag;
        if tag.is_none() {
            return;
        }
        self.capacities.at_mut(mover).slots[slot] = Slot::FREE;
        self.timers.clear(&DispatchTimer::Slot(mover, slot as u32));
        let sequence = cx.table.next_sequence();
        let entry = self.tags.at_mut(tag);
        entry.slots.remove(&mover);
        entry.slots_changed_at = sequence;
        self.update_slot_waiting_list(cx, tag);
        self.forget_tag_if_unused(cx, tag);
        self.reindex_mover(cx, mover);
    }

    /// Returns the tag that has waited longest for a slot and can use this mover.
    fn tag_for_mover(&self, mover: MoverId) -> Option<TagId> {
        let mut left_to_others = self.movers.paused_archives_for(mover);
        left_to_others.retain(|&archive_id| self.movers.should_yield_batches(mover, archive_id));

        let firsts = self.run_queues_except(mover, &left_to_others).into_iter().filter_map(|run_queue| {
            let mut waiting = run_queue.tags.iter().take(MAX_SEARCH_CANDIDATES);
            waiting.find(|&&(_, tag)| !self.tags.at(tag).slots.contains_key(&mover))
        });
        firsts.min().map(|&(_, tag)| tag)
    }

    /// Assigns the free slots of a mover to waiting tags.
    pub(super) fn fill_slots(&mut self, cx: &mut Context, mover: MoverId) {
        while self.has_free_slot(mover) {
            let Some(tag) = self.tag_for_mover(mover) else {
                return;
            };
            self.give_slot(cx, mover, tag);
        }
    }

    /// Applies the idle time and the maximum time to a mover's batch slot, after its timer has expired or its
    /// tag's requests have changed.
    ///
    /// The slot may go to another tag. Does nothing for a slot that is already free.
    pub(super) fn review_slot(&mut self, cx: &mut Context, mover: MoverId, slot: usize) {
        let now = cx.now.mono;
        let Some(&entry) = self.capacities.at(mover).slots.get(slot) else {
            return;
        };
        if entry.is_free() {
            return;
        }

        // An idle tag loses its right to the slot, but stays in it until another tag needs it.
        let is_running = self.capacities.at(mover).tag_running.contains_key(&entry.tag);
        if !is_running && self.tags.at(entry.tag).queued == 0 && entry.idle_deadline <= now {
            self.capacities.at_mut(mover).slots[slot].has_idled_out = true;
            self.timers.clear(&DispatchTimer::Slot(mover, slot as u32));
            self.reindex_mover(cx, mover);
            self.fill_slots(cx, mover);
            return;
        }

        // A busy tag gives up the slot after its maximum time, but only if another tag is waiting.
        if entry.yield_deadline.is_some_and(|max| max <= now) {
            // Hand the slot over only on a connected mover. A disconnected mover cannot run the other tag's
            // requests.
            if self.movers.at(mover).is_connected()
                && let Some(rival) = self.tag_for_mover(mover)
            {
                // The evicted tag goes to the end of the waiting list.
                self.vacate_slot(cx, mover, slot);
                self.give_slot(cx, mover, rival);
                self.find_slots_if_queued(cx, entry.tag);
                return;
            }
            // No other tag takes the slot, so the tag keeps it, and its maximum time starts again.
            let max = cx.config.batching().and_then(|batch| batch.max);
            self.capacities.at_mut(mover).slots[slot].yield_deadline = max.map(|max| now + max);
        }
        self.schedule_slot_timer(cx, mover, slot);
    }

    fn find_slots_if_queued(&mut self, cx: &mut Context, tag: TagId) {
        if self.tags.in_use(tag) && self.tags.at(tag).queued > 0 {
            self.find_slots_for_tag(cx, tag);
        }
    }

    /// Re-evaluates the slots of a tag that has fewer requests now, because they may have become idle.
    pub(super) fn review_tag(&mut self, cx: &mut Context, tag: TagId) {
        for (mover, slot) in self.tags.at(tag).first_slots() {
            let entry = self.capacities.at(mover).slots[slot];
            if entry.tag == tag && entry.idle_deadline <= cx.now.mono {
                self.review_slot(cx, mover, slot);
            }
        }
    }

    /// Returns how many archive requests of one tag this mover may run concurrently.
    pub(crate) fn slot_limit(&self, mover: MoverId) -> u32 {
        let entry = self.movers.at(mover);
        let slots = self.capacities.at(mover).slots.len().max(1) as u32;
        entry.recv.and_then(|recv| recv.max_archive).map_or(u32::MAX, |max| max.div_ceil(slots))
    }

    /// Frees the slots of tags that the mover cannot serve. A disconnected mover loses all its slots, with
    /// one exception: if `keeps_own_tags` is set, it keeps the slots of tags that are mapped to its host.
    pub(super) fn give_up_slots(&mut self, cx: &mut Context, mover: MoverId, keeps_own_tags: bool) {
        let mut evicted = Vec::new();
        for slot in 0..self.capacities.at(mover).slots.len() {
            let tag = self.capacities.at(mover).slots[slot].tag;
            if tag.is_some() && !self.may_keep_slot(mover, tag, keeps_own_tags) {
                self.vacate_slot(cx, mover, slot);
                evicted.push(tag);
            }
        }

        for tag in evicted {
            self.find_slots_if_queued(cx, tag);
        }
    }

    fn may_keep_slot(&self, mover: MoverId, tag: TagId, keeps_own_tags: bool) -> bool {
        let entry = self.movers.at(mover);
        let key = self.tags.at(tag).key;
        let is_only_mover = entry.host.is_some() && key.host_filter == HostFilter::Host(entry.host);

        if !entry.is_connected() {
            keeps_own_tags && is_only_mover
        } else if self.movers.is_out_of_service(mover) {
            is_only_mover
        } else {
            self.accepts_batches(mover, key.archive_id)
        }
    }

    /// Frees and reassigns all slots after the batching configuration has changed.
    pub(super) fn reset_slots(&mut self, cx: &mut Context) {
        for mover in self.movers.everyone() {
            for slot in 0..self.capacities.at(mover).slots.len() {
                self.vacate_slot(cx, mover, slot);
            }
            let slots = self.new_slots(cx);
            self.capacities.at_mut(mover).slots = slots;
            self.reindex_mover(cx, mover);
        }
        for mover in self.movers.everyone() {
            if self.movers.at(mover).is_connected_mover() {
                self.fill_slots(cx, mover);
            }
        }
    }
}
