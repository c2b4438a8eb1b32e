//! Movers as dispatch sees them: the batch slots and tapes of each, and who is available for what.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_hsm_protocol::action::KINDS;

use super::Dispatch;
use super::DispatchTimer;
use super::batches::Slot;
use super::movers::Mover;
use crate::context::Context;
use crate::ids::{HostId, Id, MoverId, TagId, TapeId};

/// What a mover has of batches and tapes.
#[derive(Debug, Default)]
pub struct Capacity {
    pub slots: Vec<Slot>,
    pub(super) tapes: Vec<TapeId>,
    /// What it runs of each tag.
    pub(super) tag_running: BTreeMap<TagId, u32>,
    listed: Availability,
}

impl Capacity {
    pub fn running_of(&self, tag: TagId) -> u32 {
        self.tag_running.get(&tag).copied().unwrap_or(0)
    }

    pub fn is_available(&self) -> bool {
        self.listed != Availability::default()
    }
}

/// Where a mover stands among the available ones; what was put there must be found again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Availability {
    connected: bool,
    waiting: [Option<(u64, u64)>; 3],
    free: Option<(u64, u64)>,
}

/// Movers by what they can do now. Keys are (load, since when or in which order, mover).
#[derive(Debug, Default)]
pub struct MoverSet {
    /// How many are connected.
    pub connected: u32,
    /// Waiting for work, with room for that kind.
    pub waiting: [BTreeSet<(u64, u64, MoverId)>; 3],
    /// With a free batch slot, by the number of those taken.
    pub free: BTreeSet<(u64, u64, MoverId)>,
}

impl MoverSet {
    pub(super) fn is_empty(&self) -> bool {
        self.connected == 0 && self.waiting.iter().all(BTreeSet::is_empty) && self.free.is_empty()
    }
}

/// All movers that are connected.
#[derive(Debug, Default)]
pub struct AvailableMovers {
    /// Every mover.
    pub everyone: MoverSet,
    /// Those that serve all archives.
    pub all: MoverSet,
    /// Those that serve some, by archive id.
    pub by_id: BTreeMap<u32, MoverSet>,
}

impl AvailableMovers {
    /// How many connected movers serve this archive. Archive 0 is served by movers of all archives, and by everyone when
    /// there is none: then the MDT knew only that we take any.
    pub(super) fn serving(&self, archive_id: u32) -> u32 {
        if archive_id == 0 && self.all.connected == 0 {
            return self.everyone.connected;
        }
        self.all.connected + self.by_id.get(&archive_id).map_or(0, |set| set.connected)
    }

    /// Whether `mover` serves this archive. Every mover serves archive 0 while no connected mover serves all archives.
    pub(super) fn is_served_by(&self, mover: &Mover, archive_id: u32) -> bool {
        mover.serves(archive_id) || (archive_id == 0 && self.all.connected == 0)
    }

    /// The sets whose members serve this archive.
    pub(super) fn for_archive(&self, archive_id: u32) -> [Option<&MoverSet>; 2] {
        if archive_id == 0 && self.all.connected == 0 {
            return [Some(&self.everyone), None];
        }
        [Some(&self.all), self.by_id.get(&archive_id)]
    }
}

impl Dispatch {
    /// Whether a mover serves an archive now. See [`AvailableMovers::is_served_by`].
    pub fn serves_archive(&self, mover: MoverId, archive_id: u32) -> bool {
        self.available.is_served_by(self.movers.at(mover), archive_id)
    }

    /// There is a new peer.
    pub(super) fn mover_added(&mut self, cx: &Context, mover: MoverId) {
        *self.capacities.at_mut(mover) = Capacity { slots: self.new_slots(cx), ..Capacity::default() };
    }

    /// The mover of this name. An unknown one is added as disconnected, with its full grace period.
    pub fn await_named(&mut self, cx: &mut Context, name: &str) -> MoverId {
        let host = self.movers.intern_host(name);
        self.await_mover(cx, host)
    }

    /// The mover of a host that has work; it is waited for if it is not known.
    pub(super) fn await_mover(&mut self, cx: &mut Context, host: HostId) -> MoverId {
        if self.movers.host(host).mover.is_none() {
            let mover = self.movers.add_absent(cx, host);
            self.mover_added(cx, mover);
        }
        self.movers.host(host).mover
    }

    /// Puts a mover where it belongs by what it serves and may be given.
    pub fn place_mover(&mut self, cx: &mut Context, mover: MoverId) {
        self.review_allowance(cx, mover);
        if self.movers.at(mover).is_present() {
            self.give_up_slots(cx, mover, true);
            self.fill_slots(cx, mover);
        }
    }

    /// The same after a change, and lets each have what it may.
    pub fn capacities_changed(&mut self, cx: &mut Context, changed: impl IntoIterator<Item = MoverId>) {
        for mover in changed {
            self.place_mover(cx, mover);
            self.review_tapes_of(mover);
            self.wake_mover(mover);
        }
    }

    /// Applies a changed policy to the mover of this name, if it is known.
    pub fn policy_changed(&mut self, cx: &mut Context, name: &str) {
        if let Some(mover) = self.movers.mover_named(name) {
            self.movers.review_pauses_later();
            self.capacities_changed(cx, [mover]);
        }
    }

    pub(super) fn review_allowance(&mut self, cx: &mut Context, mover: MoverId) {
        self.movers.refresh_allowance(cx, mover);
        self.review_if_exhausted(mover);
        self.refresh_mover(cx, mover);
    }

    /// A mover that may be given nothing does not keep tapes from others.
    pub(super) fn review_if_exhausted(&mut self, mover: MoverId) {
        if self.movers.at(mover).allowance == Some(0) {
            self.review_tapes_of(mover);
        }
    }

    /// It has been away for too long, and runs nothing. Returns whether requests still wait for it; else nothing refers to it
    /// any more.
    pub fn mover_expired(&mut self, cx: &mut Context, mover: MoverId) -> bool {
        let host = self.movers.at(mover).host;
        let stays = self.shows_requests(host);
        self.give_up_slots(cx, mover, stays);
        if stays {
            if cx.config.locating.is_some() {
                // Where its requests lie is asked again: others may be able to have them now.
                self.reclassify_all(cx);
            }
            return true;
        }
        for slot in 0..self.capacities.at(mover).slots.len() {
            self.timers.clear(&DispatchTimer::Slot(mover, slot as u32));
        }
        self.drop_tapes(cx, mover);
        self.fresh_movers.remove(&mover);
        self.later_movers.remove(&mover);
        *self.capacities.at_mut(mover) = Capacity::default();
        for &set in &self.hosts.at(host).sets {
            let set = &mut self.sets[set.index()];
            if set.shown_at == host {
                set.shown_at = HostId::NONE;
            }
        }
        false
    }

    /// Its rank among movers with a free slot.
    pub(super) fn free_key(&self, mover: MoverId) -> (u64, u64) {
        let used = self.capacities.at(mover).slots.iter().filter(|slot| !slot.is_free()).count();
        (used as u64, u64::MAX - self.movers.at(mover).order)
    }

    /// Puts a mover where its state belongs among the available ones.
    pub fn refresh_mover(&mut self, cx: &mut Context, mover: MoverId) {
        let entry = self.movers.at(mover);
        let active = entry.is_present();
        let mut new = Availability { connected: active, ..Availability::default() };
        if active {
            if let Some(since) = entry.waiting {
                for kind in KINDS {
                    let kind = kind.at();
                    new.waiting[kind] = (entry.room(kind) > 0).then_some((entry.load(), since));
                }
            }
            if self.has_free_slot(mover) {
                new.free = Some(self.free_key(mover));
            }
        }
        let old = self.capacities.at(mover).listed;
        if old == new {
            return;
        }
        let ids = &entry.archive_ids;
        let change = |set: &mut MoverSet| {
            if old.connected != new.connected {
                set.connected = if new.connected { set.connected + 1 } else { set.connected - 1 };
            }
            for kind in 0..3 {
                move_mover(&mut set.waiting[kind], mover, old.waiting[kind], new.waiting[kind]);
            }
            move_mover(&mut set.free, mover, old.free, new.free);
        };
        change(&mut self.available.everyone);
        let served_all = self.available.all.connected > 0;
        if ids.is_empty() {
            change(&mut self.available.all);
        }
        for &id in ids {
            let set = self.available.by_id.entry(id).or_default();
            change(set);
            if set.is_empty() {
                self.available.by_id.remove(&id);
            }
        }
        self.capacities.at_mut(mover).listed = new;
        if served_all && self.available.all.connected == 0 && self.global.by_id.contains_key(&0) {
            // Requests without an archive id are everybody's now.
            self.wake_everyone();
        }
        if old.connected != new.connected {
            self.movers.review_pauses_later();
            self.count_in_sets(cx, mover, new.connected);
        }
    }

    fn count_in_sets(&mut self, cx: &mut Context, mover: MoverId, connected: bool) {
        let host = self.movers.at(mover).host;
        for set in self.hosts.at(host).sets.clone() {
            let moved = cx.table.next_sequence();
            let entry = &mut self.sets[set.index()];
            if connected {
                entry.connected += 1;
                if entry.shown_at.is_some() {
                    entry.shown_at = HostId::NONE;
                    entry.moved = moved;
                }
            } else {
                entry.connected -= 1;
                if entry.connected == 0 && entry.queued > 0 {
                    entry.shown_at = host;
                    entry.moved = moved;
                }
            }
        }
    }
}

/// Moves a mover from one rank to another; with `None` it is not in the set.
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
