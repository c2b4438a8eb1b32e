//! What goes to which mover next: queues, priorities, fair share, batches, tapes, limits and host mapping.
//!
//! It is never given effects, so it can answer nobody and store nothing, and it knows no MDT. Others may read its classes,
//! batches and tapes; they are changed only here.
//!
//! Its face:
//! - the life of a request: `admit`, `enqueue`, `joins_limited`, `set_aside_if_limited`, `release_file`, `take_out`,
//!   `started`, `stopped`, `removed`
//! - its class: `renew_class`, `next_to_reclassify`, `other_class`, `set_class`, `refresh_class`
//! - its owner and location: `look_up`, `looked_up`, `locate`, `located`, `review_tape_of`
//! - a copy that was not found: `redirect`, `tried_movers`, `review_redirects`
//! - movers: `mover_added`, `await_mover`, `place_mover`, `refresh_mover`, `capacities_changed`, `mover_left`,
//!   `mover_expired`
//! - who is served: `wake_mover`, `wake_class`, `wake_everyone`, `begin_round`, `next_mover`
//! - with what: `first_for`, `begin_kind`, `next_for`, `give`, `end_kind`
//! - time and circumstances: `due`, `review`, `limits_slice`, `reconfigure`, `space_used`
//! - rules and facts (reads): `key_of`, `user_of`, `size_of`, `own_queue`, `hosts_at`, `serves_archive`, `slot_limit`,
//!   `has_room_for_tape`, `has_reviews`, `has_lookups`, `check`
//! - what is only shown: `view`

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
mod no_eligible_mover;
mod priorities;
mod queues;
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
use capacity::{AvailableMovers, Capacity};
pub(super) use choice::Blocked;
use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{ActionItem, Kind};
use coordinatool_hsm_protocol::index::NIL;
pub(super) use enqueue::At;
pub(super) use fair_share::Owner;
use fair_share::Shares;
use host_mapping::{HostQueue, HostSet};
pub(super) use inspection::QueuesView;
use limits::Limited;
use locations::Locations;
pub use no_eligible_mover::NoEligibleMover;
use no_eligible_mover::{Scan, Unserved};
use priorities::Deficits;
pub(super) use priorities::Rank;
pub(super) use queues::ClassKey;
use queues::{Class, RunQueues};
use redirects::Redirect;
use rustc_hash::FxHashMap;
pub(super) use schedule::Draft;
use tapes::Tapes;
pub(super) use tapes::{PENDING, TapeState};

use crate::collections::{Interned, SideTable};
use crate::config::HsmConfig;
use crate::context::Context;
use crate::movers::Movers;
use crate::table::{Cursor, Handle, Place};
use crate::timers::Timer;

/// All queues, and what each mover has of them.
#[derive(Debug, Default)]
pub(super) struct Dispatch {
    classes: Interned<ClassKey, Class>,
    /// Classes that differ from a plain one in priority and share only, by the key of that one.
    groups: FxHashMap<ClassKey, queues::Group>,
    /// What any mover may take.
    global: RunQueues,
    hosts: SideTable<HostQueue>,
    sets: Vec<HostSet>,
    shares: Shares,
    deficits: Deficits,
    lookups: Lookups,
    tapes: Tapes,
    locations: Locations,
    redirects: BTreeMap<Handle, Redirect>,
    tags: Interned<TagKey, Tag>,
    limited: Limited,
    unserved: Unserved,
    /// By mover.
    capacities: SideTable<Capacity>,
    available: AvailableMovers,
    /// Classes with requests, by where they are shown: (place, kind, class). Those of tags are not here.
    shown: BTreeSet<(Place, u8, u32)>,
    /// Where a walk over all requests after a new configuration stands.
    reclassifying: Option<Cursor>,
    /// Classes that got requests in this step, and movers whose own situation changed.
    fresh_classes: BTreeSet<u32>,
    fresh_movers: BTreeSet<u32>,
    /// Movers to be looked at again in the next step.
    later_movers: BTreeSet<u32>,
}

/// A request that has waited for too long.
pub(super) enum Overdue {
    /// For a mover that can take it: it is to be ended with this error.
    Unserved(Handle, i32),
    /// For the locator: this is where it stands without.
    Unlocated(Handle, Rank),
}

/// How far the work for one timer is.
#[derive(Default)]
pub(super) struct DueStep {
    scan: Option<Scan>,
    looked_at: usize,
}

impl Dispatch {
    /// Adds a request to the table, in the class where it belongs; it is loose. `truncated`: only the beginning of its data is known.
    pub fn admit(
        &mut self,
        cx: &mut Context,
        movers: &mut Movers,
        item: &ActionItem,
        kind: Kind,
        truncated: bool,
    ) -> Handle {
        let data = cx.table.intern(&item.data, truncated);
        self.plan(cx, movers, data);
        let share = self.share_of_new(cx, data);
        let priority = self.priority_of(cx, kind, item.flags, data, share);
        let tape = if cx.config.locates(kind) { PENDING } else { NIL };
        let rank = Rank { priority, share, tape, place: None };
        let class = self.class_for(cx, (kind, item.archive_id, item.flags), data, rank);
        // When it came, on the clock of deadlines.
        let age = cx.now.wall.0.saturating_sub(item.timestamp).max(0) as u64;
        let handle = cx.table.add(item, kind, Mono(cx.now.mono.0.saturating_sub(age)), class, data);
        if tape == PENDING {
            self.locate_later(cx, handle);
        }
        if self.lacks_owner(cx, handle) {
            self.look_up_later(cx, handle);
        }
        self.arm_unserved(cx);
        handle
    }

    /// A mover has it from now on.
    pub fn started(&mut self, cx: &mut Context, movers: &mut Movers, handle: Handle, mover: u32) {
        self.count_running(cx, handle, mover, 1);
        self.begin_use(cx, movers, handle, mover);
        self.refresh_mover(cx, movers, mover);
    }

    /// It has left this mover.
    pub fn stopped(&mut self, cx: &mut Context, movers: &mut Movers, handle: Handle, mover: u32) {
        let tag = self.count_running(cx, handle, mover, -1);
        self.end_use(cx, movers, handle, mover);
        if tag != NIL {
            self.review_tag(cx, movers, tag);
        }
        if movers.at(mover).waiting.is_some() {
            self.wake_mover(mover);
        }
        self.refresh_mover(cx, movers, mover);
    }

    /// Returns the tag in which it counts.
    fn count_running(&mut self, cx: &Context, handle: Handle, mover: u32, change: i32) -> u32 {
        let class = self.classes.at_mut(cx.table.at(handle).class);
        class.running = class.running.wrapping_add_signed(change);
        let key = class.key;
        self.count_on_tape(&key, change);
        if key.tag != NIL {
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

    /// A request of this class has left the table.
    pub fn removed(&mut self, cx: &mut Context, handle: Handle, class: u32) {
        self.lookups.files.remove(&handle);
        self.forget_location(handle);
        self.redirects.remove(&handle);
        self.release_class(cx, class);
        self.disarm_unserved(cx);
    }

    /// Does what is due; to be called with the same `step` until it returns `None`.
    pub fn due(
        &mut self,
        cx: &mut Context,
        movers: &mut Movers,
        timer: Timer,
        step: &mut DueStep,
    ) -> Option<Overdue> {
        match timer {
            Timer::Slot(mover, slot) => self.slot_expired(cx, movers, mover, slot as usize),
            Timer::Limits => self.limits_due(cx, movers),
            Timer::Tape(tape) => self.tape_due(cx, movers, tape),
            Timer::NoEligibleMover => {
                let scan = step.scan.get_or_insert_with(|| self.scan_unserved());
                return self.next_unserved(cx, movers, scan);
            }
            Timer::Locations => return self.locations_due(cx, movers, &mut step.looked_at),
            _ => unreachable!("{timer:?} is another part's"),
        }
        None
    }

    /// The configuration was `old` until now.
    pub fn reconfigure(&mut self, cx: &mut Context, movers: &mut Movers, old: &HsmConfig) {
        if old.batch != cx.config.batch {
            self.reset_slots(cx, movers);
        }
        self.reclassify_all(cx);
        for mover in movers.everyone() {
            self.review_allowance(cx, movers, mover);
        }
        self.review_limits(cx, movers);
        self.wake_everyone(movers);
    }

    /// Looks at tapes and paused archives whose work or movers have changed. Returns whether there were any.
    pub fn review(&mut self, cx: &mut Context, movers: &mut Movers) -> bool {
        let tapes = self.review_tapes(cx, movers);
        let Some(failed) = movers.review_pauses(|mover, archive_id| self.serves_archive(mover, archive_id))
        else {
            return tapes;
        };
        self.capacities_changed(cx, movers, failed);
        true
    }

    pub fn has_reviews(&self) -> bool {
        !self.tapes.to_review.is_empty()
    }

    /// Whether owners or locations are to be asked for.
    pub fn has_lookups(&self) -> bool {
        !self.lookups.waiting.is_empty() || !self.locations.waiting.is_empty()
    }
}
