//! Tape scheduling: requests for one medium go to one mover at a time, in the order of their positions.
//!
//! Requests for a tape are collected for a while before it may be mounted. The mover that takes the first
//! request holds the tape until no requests are left, or until its time is up and another tape is waiting. In
//! the second case, the tape goes behind the waiting tapes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use coordinatool_base::time::Mono;

use super::Dispatch;
use super::DispatchTimer;
use super::priorities::Rank;
use super::queues::{ByPriority, ClassKey, ListKey};
use crate::collections::Interned;
use crate::context::Context;
use crate::ids::{ClassId, Handle, MoverId, TapeId};
use crate::table::HostFilter;

/// The scheduling state of a tape.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum TapeState {
    /// No requests are queued for the tape.
    #[default]
    Idle,
    /// Requests are being collected before the tape is mounted.
    Gathering,
    /// The next available mover may mount the tape.
    AwaitingMover,
    /// `mover` holds the tape, and does not have to yield to other tapes before `until`.
    Mounted { mover: MoverId, until: Mono },
    /// `mover` finishes its running requests and then releases the tape.
    Draining { mover: MoverId },
}

/// The sort key of a request on its tape: (position, timestamp, handle).
type TapePosition = (u64, i64, Handle);

#[derive(Debug, Default)]
pub(crate) struct Tape {
    pub archive_id: u32,
    pub name: Box<str>,
    pub state: TapeState,
    /// The movers that may mount the tape.
    pub host_filter: HostFilter,
    /// The classes from which the tape's mover takes requests while it is mounted.
    pub by_priority: ByPriority,
    /// The tape's non-empty classes.
    pub classes: BTreeSet<ClassId>,
    /// The queued requests, ordered by their position on the tape.
    queued: BTreeSet<(ListKey, TapePosition)>,
    /// The position of the most recently dispatched request.
    cursor: TapePosition,
    /// When the tape was last unmounted. Its requests count as waiting since that time at the earliest. This
    /// puts the tape behind the tapes that were already waiting.
    pub(super) unmounted_at: u64,
    refs: u32,
    running: u32,
}

/// All tapes.
#[derive(Debug)]
pub(crate) struct Tapes {
    /// Indexed by archive id and name. The first entry has no name and is [`TapeId::AWAITING_LOCATOR`].
    entries: Interned<TapeId, (u32, Box<str>), Tape>,
    /// The number of tapes that are ready and waiting for a mover.
    awaiting_mover: u32,
    /// Tapes that are mounted but have no requests.
    mounted_without_work: BTreeSet<TapeId>,
    /// Tapes to re-evaluate at the end of the current step.
    pub(super) to_review: VecDeque<TapeId>,
}

fn tape(archive_id: u32, name: &str, host_filter: HostFilter) -> Tape {
    Tape {
        archive_id,
        name: name.into(),
        host_filter,
        cursor: (0, i64::MIN, Handle::FIRST),
        ..Tape::default()
    }
}

impl Default for Tapes {
    fn default() -> Self {
        let mut entries = Interned::default();
        entries.insert((0, "".into()), tape(0, "", HostFilter::Any));
        Self { entries, awaiting_mover: 0, mounted_without_work: BTreeSet::new(), to_review: VecDeque::new() }
    }
}

impl Tapes {
    pub(super) fn at(&self, tape: TapeId) -> &Tape {
        self.entries.at(tape)
    }

    pub(super) fn at_mut(&mut self, tape: TapeId) -> &mut Tape {
        self.entries.at_mut(tape)
    }

    /// Returns the number of tracked tapes.
    pub(super) fn len(&self) -> usize {
        self.entries.len() - 1
    }

    /// Returns the tape with this archive id and name. If it is new, it is assigned to `host_filter`.
    pub(super) fn intern(&mut self, archive_id: u32, name: &str, host_filter: HostFilter) -> TapeId {
        let key = (archive_id, name.into());
        self.entries
            .find(&key)
            .unwrap_or_else(|| self.entries.insert(key, tape(archive_id, name, host_filter)))
    }

    /// Adds a reference from a class.
    pub(super) fn hold(&mut self, tape: TapeId) {
        if tape.is_some() {
            self.at_mut(tape).refs += 1;
        }
    }

    /// Removes a reference from a class.
    pub(super) fn release(&mut self, tape: TapeId) {
        if tape.is_some() {
            self.at_mut(tape).refs -= 1;
            self.review_later(tape);
        }
    }

    pub(super) fn review_later(&mut self, tape: TapeId) {
        if tape.is_some() && tape != TapeId::AWAITING_LOCATOR {
            self.to_review.push_back(tape);
        }
    }

    /// Compares each tape with values that the caller computed independently: its numbers of queued and
    /// running requests, and the mover that holds it.
    ///
    /// # Panics
    /// If they differ.
    pub(super) fn check(
        &self,
        queued: &BTreeMap<TapeId, usize>,
        running: &BTreeMap<TapeId, u32>,
        mounted: &BTreeMap<TapeId, MoverId>,
    ) {
        let mut awaiting_mover = 0;
        let mut held = 0;
        for id in self.entries.ids() {
            let tape = self.at(id);
            let waiting = queued.get(&id).copied().unwrap_or(0);
            assert_eq!(tape.queued.len(), waiting, "queued count of tape {}", tape.name);
            assert_eq!(
                running.get(&id).copied().unwrap_or(0),
                tape.running,
                "running count of tape {}",
                tape.name
            );

            awaiting_mover += u32::from(tape.state == TapeState::AwaitingMover);
            match tape.state {
                TapeState::Mounted { mover, .. } | TapeState::Draining { mover } => {
                    held += 1;
                    assert_eq!(
                        mounted.get(&id),
                        Some(&mover),
                        "tape {} must be in its mover's list",
                        tape.name
                    );
                }
                TapeState::Idle => {
                    assert_eq!(waiting, 0, "tape {} is idle but has queued requests", tape.name)
                }
                TapeState::Gathering | TapeState::AwaitingMover => {}
            }
        }

        assert_eq!(
            (awaiting_mover, held),
            (self.awaiting_mover, mounted.len()),
            "numbers of ready and mounted tapes"
        );
    }

    /// Returns whether movers may currently take requests for this tape.
    pub(super) fn is_offered(&self, tape: TapeId) -> bool {
        tape.is_none() || matches!(self.at(tape).state, TapeState::AwaitingMover | TapeState::Mounted { .. })
    }

    /// Returns the request with `list_key` that comes next on the tape, wrapping around at its end.
    pub(super) fn next(&self, tape: TapeId, list_key: ListKey) -> Option<Handle> {
        let entry = self.at(tape);
        let first = (list_key, (0, i64::MIN, Handle::FIRST));
        let last = (list_key, (u64::MAX, i64::MAX, Handle::NONE));
        let after = (list_key, entry.cursor);
        let ahead = entry.queued.range(after..=last).next();
        ahead.or_else(|| entry.queued.range(first..=last).next()).map(|&(_, (_, _, handle))| handle)
    }
}

impl Dispatch {
    /// Returns whether the mover may mount another tape.
    pub(crate) fn has_room_for_tape(&self, cx: &Context, mover: MoverId) -> bool {
        let max_tapes = cx.config.tape_rules().per_mover;
        max_tapes == 0 || (self.capacities.at(mover).tapes.len() as u32) < max_tapes
    }

    fn tape_position(&self, cx: &Context, handle: Handle) -> TapePosition {
        let position = self.locations.position(handle);
        (position, cx.table.at(handle).timestamp, handle)
    }

    /// Updates the tape of a class after a request has entered its queue.
    pub(super) fn add_to_tape_queue(&mut self, cx: &Context, key: &ClassKey, handle: Handle) {
        let Some(tape) = key.known_tape() else { return };
        let tape_position = self.tape_position(cx, handle);
        self.tapes.mounted_without_work.remove(&tape);
        let entry = self.tapes.at_mut(tape);
        entry.queued.insert((key.list_key(), tape_position));
        let state = entry.state;
        let queued = entry.queued.len();
        let rules = cx.config.tape_rules();
        let enough = queued >= rules.wait_most as usize;
        match state {
            TapeState::Idle if rules.wait.is_zero() || enough => {
                self.set_tape(cx, tape, TapeState::AwaitingMover)
            }
            TapeState::Idle => {
                self.set_tape(cx, tape, TapeState::Gathering);
                self.timers.set(DispatchTimer::Tape(tape), cx.now.mono + rules.wait);
            }
            TapeState::Gathering if enough => self.set_tape(cx, tape, TapeState::AwaitingMover),
            TapeState::Mounted { until, .. } => self.arm_tape(tape, until),
            _ => {}
        }
    }

    /// Updates the tape of a class after a request has left its queue.
    pub(super) fn remove_from_tape_queue(&mut self, cx: &Context, key: &ClassKey, handle: Handle) {
        let Some(tape) = key.known_tape() else { return };
        let tape_position = self.tape_position(cx, handle);
        self.tapes.at_mut(tape).queued.remove(&(key.list_key(), tape_position));
        self.tapes.review_later(tape);
    }

    /// Updates the tape of a class after a request has started (`1`) or stopped (`-1`).
    pub(super) fn count_on_tape(&mut self, key: &ClassKey, change: i32) {
        let Some(tape) = key.known_tape() else { return };
        let entry = self.tapes.at_mut(tape);
        entry.running = entry.running.wrapping_add_signed(change);
        self.tapes.review_later(tape);
    }

    /// Moves a detached request to a class without a tape, because the tape's mover cannot take it.
    pub(super) fn leave_tape(&mut self, cx: &mut Context, handle: Handle) {
        let request = cx.table.at(handle);
        let class = request.class;
        let data = request.data;
        let key = self.classes.at(class).key;
        if key.tape.is_none() {
            return;
        }
        self.forget_location(handle);
        let rank = Rank { priority: key.priority, share: key.share, tape: TapeId::NONE, host_filter: None };
        let new = self.class_for(cx, key.list_key(), data, rank);
        self.set_class(cx, handle, new);
    }

    /// Moves the tape's cursor to a request that is being dispatched.
    pub(super) fn seek_to(&mut self, cx: &Context, tape: TapeId, handle: Handle) {
        self.tapes.at_mut(tape).cursor = self.tape_position(cx, handle);
    }

    /// Changes the state of a tape and moves its classes to the matching queues.
    fn set_tape(&mut self, cx: &Context, tape: TapeId, state: TapeState) {
        let old = self.tapes.at(tape).state;
        let classes: Vec<ClassId> = self.tapes.at(tape).classes.iter().copied().collect();
        for &class in &classes {
            self.leave_run_queues(class);
        }
        self.tapes.awaiting_mover -= u32::from(old == TapeState::AwaitingMover);
        self.tapes.awaiting_mover += u32::from(state == TapeState::AwaitingMover);
        self.tapes.at_mut(tape).state = state;
        for &class in &classes {
            self.resort_class(cx, class);
        }
        if state == TapeState::AwaitingMover {
            self.timers.clear(&DispatchTimer::Tape(tape));
            self.changed_classes.extend(classes);
            let mounted_without_work = std::mem::take(&mut self.tapes.mounted_without_work);
            self.tapes.to_review.extend(mounted_without_work);
        }
    }

    /// Assigns a ready tape to a mover.
    pub(super) fn mount(&mut self, cx: &Context, tape: TapeId, mover: MoverId) {
        let max = cx.config.tape_rules().max;
        let until = if max.is_zero() { Mono::MAX } else { cx.now.mono + max };
        self.set_tape(cx, tape, TapeState::Mounted { mover, until });
        self.arm_tape(tape, until);
        self.capacities.at_mut(mover).tapes.push(tape);
        tracing::info!(
            tape = %self.tapes.at(tape).name, mover = %self.movers.at(mover).id,
            "assigned a tape to a mover"
        );
    }

    fn arm_tape(&mut self, tape: TapeId, until: Mono) {
        self.timers.arm(DispatchTimer::Tape(tape), (until != Mono::MAX).then_some(until));
    }

    /// Takes a tape from its mover.
    fn unmount(&mut self, cx: &Context, tape: TapeId, mover: MoverId) {
        self.capacities.at_mut(mover).tapes.retain(|&other| other != tape);
        self.timers.clear(&DispatchTimer::Tape(tape));
        self.tapes.mounted_without_work.remove(&tape);
        let now = cx.now.mono.0;
        let entry = self.tapes.at_mut(tape);
        entry.unmounted_at = now;
        let state = if entry.queued.is_empty() { TapeState::Idle } else { TapeState::AwaitingMover };
        self.set_tape(cx, tape, state);
        self.changed_movers.insert(mover);
        tracing::info!(
            tape = %self.tapes.at(tape).name, mover = %self.movers.at(mover).id,
            "released a tape from its mover"
        );
    }

    /// Handles the expired timer of a tape.
    pub(super) fn tape_timer_expired(&mut self, cx: &Context, tape: TapeId) {
        let entry = self.tapes.at(tape);
        let queued = !entry.queued.is_empty();
        match entry.state {
            TapeState::Gathering => self.set_tape(cx, tape, TapeState::AwaitingMover),
            TapeState::Mounted { mover, .. } if !queued && entry.running == 0 => {
                self.unmount(cx, tape, mover);
                self.tapes.review_later(tape);
            }
            TapeState::Mounted { mover, until } if until <= cx.now.mono => {
                if self.tapes.awaiting_mover > 0 {
                    self.set_tape(cx, tape, TapeState::Draining { mover });
                    self.tapes.review_later(tape);
                } else {
                    let until = cx.now.mono + cx.config.tape_rules().max;
                    self.tapes.at_mut(tape).state = TapeState::Mounted { mover, until };
                    self.timers.set(DispatchTimer::Tape(tape), until);
                }
            }
            _ => {}
        }
    }

    /// Re-evaluates the tapes whose requests or mover have changed. Returns whether there were any.
    pub(super) fn review_tapes(&mut self, cx: &Context) -> bool {
        let some = !self.tapes.to_review.is_empty();
        while let Some(tape) = self.tapes.to_review.pop_front() {
            self.review_tape(cx, tape);
        }
        some
    }

    /// Re-evaluates a tape after its requests or its mover have changed. The tape may be taken from its
    /// mover, become idle, or be removed. The id of a removed tape can be reused. Does nothing if the tape
    /// has already been removed.
    fn review_tape(&mut self, cx: &Context, tape: TapeId) {
        let entry = self.tapes.at(tape);
        if !self.tapes.entries.in_use(tape) {
            return;
        }

        let has_queued = !entry.queued.is_empty();
        let has_running = entry.running > 0;
        match entry.state {
            // A tape is never taken from a mover that is still running requests for it.
            TapeState::Draining { mover } if !has_running => self.unmount(cx, tape, mover),
            // The tape's mover has disconnected, may take no requests, or no longer serves the archive.
            TapeState::Mounted { mover, .. } if !has_running && !self.can_use(mover, entry.archive_id) => {
                self.unmount(cx, tape, mover);
            }

            // Unless another tape is waiting, keep this one mounted for a while, because more requests may
            // arrive.
            TapeState::Mounted { mover, .. } if !has_running && !has_queued => {
                let wait = cx.config.tape_rules().wait;
                if self.tapes.awaiting_mover > 0 || wait.is_zero() {
                    self.unmount(cx, tape, mover);
                } else if self.tapes.mounted_without_work.insert(tape) {
                    self.timers.set(DispatchTimer::Tape(tape), cx.now.mono + wait);
                }
            }

            // The tape's requests have completed or moved to another queue before the tape was mounted.
            TapeState::Gathering | TapeState::AwaitingMover if !has_queued => {
                self.timers.clear(&DispatchTimer::Tape(tape));
                self.set_tape(cx, tape, TapeState::Idle);
            }
            _ => {}
        }

        // Remove a tape that no class refers to.
        let entry = self.tapes.at(tape);
        if entry.refs == 0 && entry.state == TapeState::Idle {
            let name = std::mem::take(&mut self.tapes.at_mut(tape).name);
            let archive_id = self.tapes.at(tape).archive_id;
            self.tapes.entries.remove(&(archive_id, name));
        }
    }

    /// Returns whether the mover can currently be given any request for this archive.
    fn can_use(&self, mover: MoverId, archive_id: u32) -> bool {
        let entry = self.movers.at(mover);
        entry.is_connected() && entry.allowance != Some(0) && self.serves_archive(mover, archive_id)
    }

    /// Unmounts all tapes of a mover that is about to be removed.
    pub(super) fn drop_tapes(&mut self, cx: &Context, mover: MoverId) {
        for tape in self.capacities.at(mover).tapes.clone() {
            self.unmount(cx, tape, mover);
            self.tapes.review_later(tape);
        }
    }

    /// Checks the state of a tape at the end of this step.
    pub(crate) fn review_tape_later(&mut self, tape: TapeId) {
        self.tapes.review_later(tape);
    }

    /// Schedules a review of the tapes of a mover whose availability has changed.
    pub(super) fn review_tapes_of(&mut self, mover: MoverId) {
        let tapes = self.capacities.at(mover).tapes.clone();
        self.tapes.to_review.extend(tapes);
    }
}
