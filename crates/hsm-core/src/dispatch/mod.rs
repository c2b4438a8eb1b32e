//! Decides which request goes to which mover: queues, priorities, fair share, batches, tapes, limits and host
//! mapping.
//!
//! The movers belong to this module ([`movers`]), because almost every scheduling decision reads or changes a
//! mover. The scheduling functions have no `Effects` parameter, so only a mover's session can send replies or
//! write records. This module has no access to the MDTs.

mod attributes;
mod batches;
mod capacity;
mod choice;
mod enqueue;
mod fair_share;
mod host_mapping;
mod inspection;
mod invariants;
mod limits;
mod locations;
pub(super) mod movers;
mod no_eligible_mover;
mod priorities;
mod queues;
mod recall_budget;
mod recalls;
mod reclassify;
mod redirects;
mod run_queues;
mod schedule;
mod tapes;
mod wakeups;

use std::collections::{BTreeMap, BTreeSet};

use attributes::Lookups;
use batches::Tag;
pub(super) use batches::TagKey;
pub(super) use capacity::ExpiredMover;
use capacity::{AvailableMovers, Capacity};
pub(super) use choice::Blocked;
use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{ActionItem, Kind};
pub(super) use enqueue::QueuePosition;
pub(super) use fair_share::Owner;
use fair_share::Shares;
use host_mapping::{HostQueue, HostSet};
pub(super) use inspection::QueuesView;
use limits::Limited;
use locations::Locations;
use movers::Movers;
pub use no_eligible_mover::NoEligibleMover;
use no_eligible_mover::{NoMoverTracker, Scan};
use priorities::Deficits;
pub(super) use priorities::Rank;
pub(super) use queues::ClassKey;
use queues::{Class, RunQueues};
use recalls::Recalls;
use redirects::Redirect;
use rustc_hash::FxHashMap;
pub(super) use schedule::{WorkListDraft, WorkListStart};
pub(super) use tapes::TapeState;
use tapes::Tapes;

use crate::collections::{Deadlines, Interned, SideTable};
use crate::config::HsmConfig;
use crate::context::Context;
use crate::ids::{ClassId, Handle, HostId, MoverId, TagId, TapeId};
use crate::table::{Cursor, HostFilter};

/// The scheduler: all queues, and the batch slots and tapes of each mover.
#[derive(Debug, Default)]
pub(super) struct Dispatch {
    /// The sessions of the movers, and their policies.
    pub movers: Movers,
    timers: Deadlines<DispatchTimer>,
    classes: Interned<ClassId, ClassKey, Class>,
    /// Groups of classes that differ only in priority, share or tape, indexed by the key of their plain
    /// class.
    groups: FxHashMap<ClassKey, queues::Group>,
    /// Requests that any mover may take.
    global: RunQueues,
    hosts: SideTable<HostId, HostQueue>,
    sets: Vec<HostSet>,
    shares: Shares,
    deficits: Deficits,
    lookups: Lookups,
    tapes: Tapes,
    locations: Locations,
    redirects: BTreeMap<Handle, Redirect>,
    tags: Interned<TagId, TagKey, Tag>,
    limited: Limited,
    recalls: Recalls,
    no_mover: NoMoverTracker,
    capacities: SideTable<MoverId, Capacity>,
    available: AvailableMovers,
    /// Non-empty classes as (host filter, kind, class), for status and reports. Classes that belong to a
    /// batch tag are not included.
    shown: BTreeSet<(HostFilter, u8, ClassId)>,
    /// The position of the scan that reclassifies all requests, for example after a configuration reload.
    reclassifying: Option<Cursor>,
    /// Classes that received requests in this step. `changed_movers` holds the movers whose state changed in
    /// this step.
    changed_classes: BTreeSet<ClassId>,
    changed_movers: BTreeSet<MoverId>,
    /// Movers that are to be served again in the next step.
    deferred_movers: BTreeSet<MoverId>,
}

/// A request that has waited for too long.
pub(super) enum Overdue {
    /// The request has had no eligible mover and must fail with this errno.
    NoEligibleMover(Handle, i32),
    /// The locator did not reply. The request is to be queued with this rank, which has no location.
    Unlocated(Handle, Rank),
}

/// The progress of handling one expired timer.
#[derive(Default)]
pub(super) struct TimerProgress {
    scan: Option<Scan>,
    scanned: usize,
}

/// The timers of the queues. Timers with equal deadlines fire in the order of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DispatchTimer {
    /// The idle time or the maximum time of a mover's batch slot (by number) may be over.
    Slot(MoverId, u32),
    /// The next scan for requests that have no eligible mover.
    NoEligibleMover,
    /// A limit of a hint or a user may admit more requests.
    Limits,
    /// The time to collect requests for a tape is over, or the time for which the tape stays mounted is over.
    Tape(TapeId),
    /// Requests have waited too long for the locator, or are to be located again.
    Locations,
    /// A mover is to check whether a cold copy has been recalled.
    Recalls,
}

impl Dispatch {
    pub(crate) fn new(cx: &Context) -> Self {
        let mut dispatch = Self::default();
        dispatch.movers.name_hosts(cx);
        dispatch
    }

    pub(crate) fn timers(&self) -> &Deadlines<DispatchTimer> {
        &self.timers
    }

    /// Removes a timer that has expired. The caller then calls [`Self::timer_expired`].
    pub(crate) fn disarm(&mut self, timer: DispatchTimer) {
        self.timers.clear(&timer);
    }

    /// Adds a request to the table and assigns its class (its queue), but does not queue it yet. `truncated`
    /// means that only the start of its data is known.
    ///
    /// Also queues a locator query and a lookup of the request's file, if the configuration needs them.
    pub(crate) fn admit(
        &mut self,
        cx: &mut Context,
        item: &ActionItem,
        kind: Kind,
        truncated: bool,
    ) -> Handle {
        let data = cx.table.data.intern(&item.data, truncated);

        // The class depends on the host mappings, the fair share and the priority. The tape is not known yet.
        self.apply_host_mappings(cx, data);
        let share = self.share_of_new(cx, data);
        let list_key = (kind, item.archive_id, item.flags);
        let priority = self.priority_of(cx, list_key, data, share);
        let tape = if cx.config.locates(kind) { TapeId::AWAITING_LOCATOR } else { TapeId::NONE };
        let rank = Rank { priority, share, tape, host_filter: None };
        let class = self.class_for(cx, list_key, data, rank);

        // Convert the admission time from the wall clock to the monotonic clock.
        let age = cx.now.wall.0.saturating_sub(item.timestamp).max(0) as u64;
        let handle = cx.table.add(item, kind, Mono(cx.now.mono.0.saturating_sub(age)), class, data);

        if tape == TapeId::AWAITING_LOCATOR {
            self.locate_later(cx, handle);
        }
        if self.needs_file_lookup(cx, handle) {
            self.look_up_later(cx, handle);
        }
        // The periodic scan for requests without an eligible mover runs only while the table has requests.
        self.schedule_no_mover_scan(cx);
        handle
    }

    /// Starts a detached request on a mover.
    pub(crate) fn start(&mut self, cx: &mut Context, handle: Handle, mover: MoverId) {
        cx.table.start(handle, mover, cx.now.mono);
        self.movers.started(cx, handle, mover);
        self.count_running(cx, handle, mover, 1);
        self.begin_use(cx, handle, mover);
        self.reindex_mover(cx, mover);
        self.exempt_blocked_archives(cx, cx.table.at(handle).fid);
    }

    /// Takes a running request from its mover and leaves it detached.
    pub(crate) fn stop(&mut self, cx: &mut Context, handle: Handle) {
        let mover = cx.table.at(handle).mover;
        if cx.table.is_stalled(handle) {
            // `count_running` takes the request off its tape's count, which the stall has done already.
            let key = *self.key_of(cx, handle);
            self.count_on_tape(&key, 1);
        }
        self.movers.stopped(cx, handle, mover);
        cx.table.stop(handle);
        let tag = self.count_running(cx, handle, mover, -1);
        self.end_use(cx, handle, mover);
        if tag.is_some() {
            self.review_tag(cx, tag);
        }
        if self.movers.at(mover).waiting.is_some() {
            self.wake_mover(mover);
        }
        self.reindex_mover(cx, mover);
    }

    /// Adds `change` to the running counts of the request's class, tape and tag. Returns the tag.
    fn count_running(&mut self, cx: &Context, handle: Handle, mover: MoverId, change: i32) -> TagId {
        let class = self.classes.at_mut(cx.table.at(handle).class);
        class.running = class.running.wrapping_add_signed(change);
        let key = class.key;
        self.count_on_tape(&key, change);
        if key.tag.is_some() {
            let tag = self.tags.at_mut(key.tag);
            tag.running = tag.running.wrapping_add_signed(change.into());
            let capacity = self.capacities.at_mut(mover);
            match capacity.running_of(key.tag).wrapping_add_signed(change) {
                0 => capacity.tag_running.remove(&key.tag),
                running => capacity.tag_running.insert(key.tag, running),
            };
        }
        key.tag
    }

    /// Releases the scheduling state of a request that has left the table.
    pub(crate) fn removed(&mut self, cx: &mut Context, handle: Handle, class: ClassId) {
        self.lookups.files.remove(&handle);
        self.forget_location(handle);
        self.redirects.remove(&handle);
        self.release_class(cx, class);
        self.disarm_no_mover_scan(cx);
    }

    /// Handles an expired timer. Call it repeatedly with the same `step` until it returns `None`.
    pub(crate) fn timer_expired(
        &mut self,
        cx: &mut Context,
        timer: DispatchTimer,
        step: &mut TimerProgress,
    ) -> Option<Overdue> {
        match timer {
            DispatchTimer::Slot(mover, slot) => self.review_slot(cx, mover, slot as usize),
            DispatchTimer::Limits => self.review_due_limits(cx),
            DispatchTimer::Recalls => self.queue_due_recall_checks(cx),
            DispatchTimer::Tape(tape) => self.tape_timer_expired(cx, tape),
            DispatchTimer::NoEligibleMover => {
                let scan = step.scan.get_or_insert_with(|| self.start_no_mover_scan());
                return self.next_without_mover(cx, scan);
            }
            DispatchTimer::Locations => return self.next_locator_timeout(cx, &mut step.scanned),
        }
        None
    }

    /// Applies the configuration in `cx`, which has replaced `old`.
    pub(crate) fn reconfigure(&mut self, cx: &mut Context, old: &HsmConfig) {
        self.movers.name_hosts(cx);
        if old.batch != cx.config.batch {
            self.reset_slots(cx);
        }
        self.reclassify_all(cx);
        for mover in self.movers.everyone() {
            self.review_allowance(cx, mover);
        }
        self.review_limits(cx);
        self.wake_everyone();
    }

    /// Re-evaluates the tapes and paused archives whose requests or movers have changed. Returns whether
    /// there were any.
    pub(crate) fn review_tapes_and_pauses(&mut self, cx: &mut Context) -> bool {
        let tapes = self.review_tapes(cx);
        let Some(failed) = self.movers.review_pauses(&self.available) else {
            return tapes;
        };
        self.capacities_changed(cx, failed);
        true
    }

    pub(crate) fn has_tapes_to_review(&self) -> bool {
        !self.tapes.to_review.is_empty()
    }

    /// Returns whether owner lookups or locator queries are waiting to be sent.
    pub(crate) fn has_lookups(&self) -> bool {
        !self.lookups.waiting.is_empty() || !self.locations.waiting.is_empty()
    }
}
