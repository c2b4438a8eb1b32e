//! The scheduler's view of movers: their batch slots and tapes, and indexes of the movers that are available
//! for work.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_hsm_protocol::action::KINDS;

use super::Dispatch;
use super::DispatchTimer;
use super::batches::Slot;
use super::movers::Mover;
use crate::context::Context;
use crate::ids::{HostId, Id, MoverId, TagId, TapeId};

/// Whether a mover whose grace period has expired can be removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExpiredMover {
    /// The mover must be kept, because requests are still queued for it.
    StillAwaited,
    /// The scheduler no longer refers to the mover.
    Unused,
}

/// The batch slots and tapes of a mover.
#[derive(Debug, Default)]
pub(crate) struct Capacity {
    pub slots: Vec<Slot>,
    pub(super) tapes: Vec<TapeId>,
    /// The number of requests that the mover is running for each tag.
    pub(super) tag_running: BTreeMap<TagId, u32>,
    listed: Availability,
}

impl Capacity {
    pub(crate) fn running_of(&self, tag: TagId) -> u32 {
        self.tag_running.get(&tag).copied().unwrap_or(0)
    }

    pub(crate) fn is_available(&self) -> bool {
        self.listed != Availability::default()
    }
}

/// The keys under which a mover is currently indexed in [`AvailableMovers`]. They are needed to remove it
/// again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Availability {
    connected: bool,
    waiting: [Option<(u64, u64)>; 3],
    free: Option<(u64, u64)>,
}

/// Indexes of movers by their current availability. Each entry is (load, tie-breaker, mover).
#[derive(Debug, Default)]
pub(crate) struct MoverSet {
    /// The number of connected movers.
    pub connected: u32,
    /// For each kind of request, the movers that are waiting in `recv` and have capacity for it.
    pub waiting: [BTreeSet<(u64, u64, MoverId)>; 3],
    /// The movers with a free batch slot, ordered by the number of slots in use.
    pub with_free_slot: BTreeSet<(u64, u64, MoverId)>,
}

impl MoverSet {
    fn update(&mut self, mover: MoverId, old: &Availability, new: &Availability) {
        if old.connected != new.connected {
            self.connected = if new.connected { self.connected + 1 } else { self.connected - 1 };
        }
        for kind in 0..KINDS.len() {
            move_mover(&mut self.waiting[kind], mover, old.waiting[kind], new.waiting[kind]);
        }
        move_mover(&mut self.with_free_slot, mover, old.free, new.free);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.connected == 0 && self.waiting.iter().all(BTreeSet::is_empty) && self.with_free_slot.is_empty()
    }
}

/// The connected movers, indexed by the archives that they serve.
#[derive(Debug, Default)]
pub(crate) struct AvailableMovers {
    /// Every mover.
    pub everyone: MoverSet,
    /// Movers that serve all archives.
    pub all: MoverSet,
    /// Movers that serve specific archives, by archive id.
    pub by_id: BTreeMap<u32, MoverSet>,
}

impl AvailableMovers {
    /// Moves a mover that serves `archive_ids` from the keys `old` to `new`, in each set that it belongs to.
    fn update(&mut self, mover: MoverId, archive_ids: &[u32], old: &Availability, new: &Availability) {
        self.everyone.update(mover, old, new);
        if archive_ids.is_empty() {
            self.all.update(mover, old, new);
        }

        for &id in archive_ids {
            let set = self.by_id.entry(id).or_default();
            set.update(mover, old, new);
            if set.is_empty() {
                self.by_id.remove(&id);
            }
        }
    }

    /// Returns how many connected movers serve this archive. Archive id 0 means that the MDT did not specify
    /// one. It is served by the movers that serve all archives, or by every mover if there are none of those.
    pub(super) fn serving(&self, archive_id: u32) -> u32 {
        if archive_id == 0 && self.all.connected == 0 {
            return self.everyone.connected;
        }
        self.all.connected + self.by_id.get(&archive_id).map_or(0, |set| set.connected)
    }

    /// Returns whether `mover` serves this archive. Every mover serves archive 0 while no connected mover
    /// serves all archives.
    pub(super) fn is_served_by(&self, mover: &Mover, archive_id: u32) -> bool {
        mover.serves(archive_id) || (archive_id == 0 && self.all.connected == 0)
    }

    /// Returns the sets whose members serve this archive.
    pub(super) fn for_archive(&self, archive_id: u32) -> [Option<&MoverSet>; 2] {
        if archive_id == 0 && self.all.connected == 0 {
            return [Some(&self.everyone), None];
        }
        [Some(&self.all), self.by_id.get(&archive_id)]
    }
}

impl Dispatch {
    /// Returns whether a mover currently serves an archive. See [`AvailableMovers::is_served_by`].
    pub(crate) fn serves_archive(&self, mover: MoverId, archive_id: u32) -> bool {
        self.available.is_served_by(self.movers.at(mover), archive_id)
    }

    /// Initializes the capacity of a new peer.
    pub(super) fn mover_added(&mut self, cx: &Context, mover: MoverId) {
        *self.capacities.at_mut(mover) = Capacity { slots: self.new_slots(cx), ..Capacity::default() };
    }

    /// Returns the mover with this name. An unknown mover is added as disconnected, with a full grace period.
    pub(crate) fn await_named(&mut self, cx: &mut Context, name: &str) -> MoverId {
        let host = self.movers.intern_host(name);
        self.await_mover(cx, host)
    }

    /// Returns the mover of a host for which requests exist. If the host has no mover yet, adds a
    /// disconnected one.
    pub(super) fn await_mover(&mut self, cx: &mut Context, host: HostId) -> MoverId {
        if self.movers.host(host).mover.is_none() {
            let mover = self.movers.add_absent(cx, host);
            self.mover_added(cx, mover);
        }
        self.movers.host(host).mover
    }

    /// Updates a mover's allowance, availability and batch slots from its archive ids and its policy.
    pub(crate) fn update_mover_availability(&mut self, cx: &mut Context, mover: MoverId) {
        self.review_allowance(cx, mover);
        if self.movers.at(mover).is_connected_mover() {
            let keeps_own_tags = true;
            self.give_up_slots(cx, mover, keeps_own_tags);
            self.fill_slots(cx, mover);
        }
    }

    /// Calls [`Self::update_mover_availability`] for each changed mover, reviews its tapes and schedules it
    /// to be served.
    pub(crate) fn capacities_changed(
        &mut self,
        cx: &mut Context,
        changed: impl IntoIterator<Item = MoverId>,
    ) {
        for mover in changed {
            self.update_mover_availability(cx, mover);
            self.review_tapes_of(mover);
            self.wake_mover(mover);
        }
    }

    /// Applies a changed policy to the mover of this name, if it is known.
    pub(crate) fn policy_changed(&mut self, cx: &mut Context, name: &str) {
        if let Some(mover) = self.movers.mover_named(name) {
            self.service_changed(cx, mover);
        }
    }

    /// Updates the scheduling after a change in the amount of work that a mover may take.
    pub(crate) fn service_changed(&mut self, cx: &mut Context, mover: MoverId) {
        self.movers.review_pauses_later();
        self.capacities_changed(cx, [mover]);
    }

    pub(super) fn review_allowance(&mut self, cx: &mut Context, mover: MoverId) {
        self.movers.refresh_allowance(cx, mover);
        self.review_if_exhausted(mover);
        self.reindex_mover(cx, mover);
    }

    /// If the mover is not allowed any further request, schedules a review of its tapes, so that other movers
    /// can use those tapes.
    pub(super) fn review_if_exhausted(&mut self, mover: MoverId) {
        if self.movers.at(mover).allowance == Some(0) {
            self.review_tapes_of(mover);
        }
    }

    /// Handles a disconnected mover whose grace period has expired and that runs no requests.
    pub(crate) fn mover_expired(&mut self, cx: &mut Context, mover: MoverId) -> ExpiredMover {
        // The status lists each queued request under a mover, even if no host of the request's mapping is
        // connected. The mover must stay while the status lists requests under it.
        let host = self.movers.at(mover).host;
        let has_queued_requests = self.shows_requests(host);
        self.stop_reserving_work(cx, mover);
        if has_queued_requests {
            return ExpiredMover::StillAwaited;
        }

        self.drop_references_to(cx, mover, host);
        ExpiredMover::Unused
    }

    /// Lets other movers have the work that waits for a mover whose grace period has expired.
    ///
    /// The mover loses its batch slots. While requests are queued for it, it keeps the slots of the tags that
    /// only its host may serve.
    pub(crate) fn stop_reserving_work(&mut self, cx: &mut Context, mover: MoverId) {
        let has_queued_requests = self.shows_requests(self.movers.at(mover).host);
        self.give_up_slots(cx, mover, has_queued_requests);

        if has_queued_requests && cx.config.locating.is_some() {
            // Locate the mover's queued requests again, because other movers may be able to run them now.
            self.reclassify_all(cx);
        }
    }

    /// Removes all scheduling state that refers to a mover, because its id will be reused.
    fn drop_references_to(&mut self, cx: &Context, mover: MoverId, host: HostId) {
        for slot in 0..self.capacities.at(mover).slots.len() {
            self.timers.clear(&DispatchTimer::Slot(mover, slot as u32));
        }
        self.drop_tapes(cx, mover);
        self.changed_movers.remove(&mover);
        self.deferred_movers.remove(&mover);
        *self.capacities.at_mut(mover) = Capacity::default();

        for &set in &self.hosts.at(host).sets {
            let set = &mut self.sets[set.index()];
            if set.shown_at == host {
                set.shown_at = HostId::NONE;
            }
        }
    }

    /// Returns the mover's sort key among the movers with a free slot.
    pub(super) fn free_slot_sort_key(&self, mover: MoverId) -> (u64, u64) {
        let used = self.capacities.at(mover).slots.iter().filter(|slot| !slot.is_free()).count();
        (used as u64, u64::MAX - self.movers.at(mover).order)
    }

    /// Updates the mover's entries in the availability indexes.
    pub(crate) fn reindex_mover(&mut self, cx: &mut Context, mover: MoverId) {
        let old = self.capacities.at(mover).listed;
        let new = self.availability(mover);
        if old == new {
            return;
        }

        let had_mover_for_all = self.available.all.connected > 0;
        self.available.update(mover, &self.movers.at(mover).archive_ids, &old, &new);
        self.capacities.at_mut(mover).listed = new;

        // When the last mover that serves all archives is gone, every mover may take requests with archive id
        // 0.
        if had_mover_for_all && self.available.all.connected == 0 && self.global.by_id.contains_key(&0) {
            self.wake_everyone();
        }
        if old.connected != new.connected {
            self.movers.review_pauses_later();
            self.count_in_sets(cx, mover, new.connected);
        }
    }

    /// Returns the keys under which the mover should be indexed now.
    fn availability(&self, mover: MoverId) -> Availability {
        let entry = self.movers.at(mover);
        if !entry.is_connected_mover() {
            return Availability::default();
        }

        let mut availability = Availability { connected: true, ..Availability::default() };
        if let Some(since) = entry.waiting {
            for kind in KINDS {
                if entry.room(kind.array_index()) > 0 {
                    availability.waiting[kind.array_index()] = Some((entry.load(), since));
                }
            }
        }
        if self.has_free_slot(mover) {
            availability.free = Some(self.free_slot_sort_key(mover));
        }
        availability
    }

    fn count_in_sets(&mut self, cx: &mut Context, mover: MoverId, connected: bool) {
        let host = self.movers.at(mover).host;
        for set in self.hosts.at(host).sets.clone() {
            let sequence = cx.table.next_sequence();
            let entry = &mut self.sets[set.index()];
            if connected {
                entry.connected += 1;
                if entry.shown_at.is_some() {
                    entry.shown_at = HostId::NONE;
                    entry.shown_at_changed = sequence;
                }
            } else {
                entry.connected -= 1;
                if entry.connected == 0 && entry.queued > 0 {
                    entry.shown_at = host;
                    entry.shown_at_changed = sequence;
                }
            }
        }
    }
}

/// Moves a mover from the sort key `old` to `new`. `None` means that it is not in the set.
fn move_mover(
    set: &mut BTreeSet<(u64, u64, MoverId)>,
    mover: MoverId,
    old: Option<(u64, u64)>,
    new: Option<(u64, u64)>,
) {
    if old == new {
        return;
    }
    if let Some((first, second)) = old {
        set.remove(&(first, second, mover));
    }
    if let Some((first, second)) = new {
        set.insert((first, second, mover));
    }
}
