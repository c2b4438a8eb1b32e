//! Tapes: requests for one medium go to one mover at a time, in the order in which they lie on it.
//!
//! A tape gathers requests for a while before anybody may mount it. The mover that takes the first has the tape until nothing
//! is left of it, or until its time is over and another tape waits; then it goes behind those that wait.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use coordinatool_base::time::Mono;

use super::Dispatch;
use super::DispatchTimer;
use super::priorities::Rank;
use super::queues::{ByPriority, ClassKey, ListKey};
use crate::collections::Interned;
use crate::context::Context;
use crate::ids::{ClassId, Handle, MoverId, TapeId};
use crate::table::Place;

/// Who may have a tape.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TapeState {
    /// Nobody asks for anything on it.
    #[default]
    Idle,
    /// It waits for more requests.
    Gathering,
    /// The next mover may have it.
    Ready,
    /// This mover has it, until then at least.
    Mounted { mover: MoverId, until: Mono },
    /// This mover finishes what it has begun.
    Draining { mover: MoverId },
}

/// Where a request lies: (position, timestamp, request).
type Spot = (u64, i64, Handle);

#[derive(Debug, Default)]
pub struct Tape {
    pub archive_id: u32,
    pub name: Box<str>,
    pub state: TapeState,
    /// Which mover may have it.
    pub place: Place,
    /// What is queued, for its mover.
    pub by_priority: ByPriority,
    /// Its classes with requests.
    pub classes: BTreeSet<ClassId>,
    /// What is queued, by place.
    order: BTreeSet<(ListKey, Spot)>,
    /// What was taken last.
    cursor: Spot,
    /// Its requests are not due before.
    pub(super) floor: u64,
    refs: u32,
    running: u32,
}

/// All tapes.
#[derive(Debug)]
pub struct Tapes {
    /// By archive id and name. The first, without a name, is [`TapeId::PENDING`].
    entries: Interned<TapeId, (u32, Box<str>), Tape>,
    /// How many wait for a mover.
    ready: u32,
    /// Mounted, but without work.
    lingering: BTreeSet<TapeId>,
    /// To be looked at when the present step is done.
    pub(super) to_review: VecDeque<TapeId>,
}

fn tape(archive_id: u32, name: &str, place: Place) -> Tape {
    Tape { archive_id, name: name.into(), place, cursor: (0, i64::MIN, Handle::FIRST), ..Tape::default() }
}

impl Default for Tapes {
    fn default() -> Self {
        let mut entries = Interned::default();
        entries.insert((0, "".into()), tape(0, "", Place::Any));
        Self { entries, ready: 0, lingering: BTreeSet::new(), to_review: VecDeque::new() }
    }
}

impl Tapes {
    pub(super) fn at(&self, tape: TapeId) -> &Tape {
        self.entries.at(tape)
    }

    pub(super) fn at_mut(&mut self, tape: TapeId) -> &mut Tape {
        self.entries.at_mut(tape)
    }

    /// How many are known.
    pub(super) fn len(&self) -> usize {
        self.entries.len() - 1
    }

    /// The tape of this name and archive; a new one may be had by movers of this place.
    pub(super) fn intern(&mut self, archive_id: u32, name: &str, place: Place) -> TapeId {
        let key = (archive_id, name.into());
        self.entries.find(&key).unwrap_or_else(|| self.entries.insert(key, tape(archive_id, name, place)))
    }

    /// A class refers to the tape.
    pub(super) fn hold(&mut self, tape: TapeId) {
        if tape.is_some() {
            self.at_mut(tape).refs += 1;
        }
    }

    /// A class refers to it no longer.
    pub(super) fn release(&mut self, tape: TapeId) {
        if tape.is_some() {
            self.at_mut(tape).refs -= 1;
            self.review_later(tape);
        }
    }

    pub(super) fn review_later(&mut self, tape: TapeId) {
        if tape.is_some() && tape != TapeId::PENDING {
            self.to_review.push_back(tape);
        }
    }

    /// Compares tapes with what was counted otherwise: queued and running by tape, and the movers that have them.
    ///
    /// # Panics
    /// When they differ.
    pub(super) fn check(
        &self,
        queued: &BTreeMap<TapeId, usize>,
        running: &BTreeMap<TapeId, u32>,
        mounted: &BTreeMap<TapeId, MoverId>,
    ) {
        let mut ready = 0;
        let mut held = 0;
        for id in self.entries.ids() {
            let tape = self.at(id);
            let waiting = queued.get(&id).copied().unwrap_or(0);
            assert_eq!(tape.order.len(), waiting, "what is queued for tape {}", tape.name);
            assert_eq!(
                running.get(&id).copied().unwrap_or(0),
                tape.running,
                "what runs of tape {}",
                tape.name
            );
            ready += u32::from(tape.state == TapeState::Ready);
            match tape.state {
                TapeState::Mounted { mover, .. } | TapeState::Draining { mover } => {
                    held += 1;
                    assert_eq!(mounted.get(&id), Some(&mover), "tape {} is with its mover", tape.name);
                }
                TapeState::Idle => assert_eq!(waiting, 0, "tape {} has work", tape.name),
                TapeState::Gathering | TapeState::Ready => {}
            }
        }
        assert_eq!((ready, held), (self.ready, mounted.len()), "tapes that are ready and mounted");
    }

    /// Whether a class of this tape lies where movers find it.
    pub(super) fn is_offered(&self, tape: TapeId) -> bool {
        tape.is_none() || matches!(self.at(tape).state, TapeState::Ready | TapeState::Mounted { .. })
    }

    /// The request that comes next on the tape, of those that go into one answer.
    pub(super) fn next(&self, tape: TapeId, list_key: ListKey) -> Option<Handle> {
        let entry = self.at(tape);
        let first = (list_key, (0, i64::MIN, Handle::FIRST));
        let last = (list_key, (u64::MAX, i64::MAX, Handle::NONE));
        let after = (list_key, entry.cursor);
        let ahead = entry.order.range(after..=last).next();
        ahead.or_else(|| entry.order.range(first..=last).next()).map(|&(_, (_, _, handle))| handle)
    }
}

impl Dispatch {
    /// Whether the mover may mount another tape.
    pub fn has_room_for_tape(&self, cx: &Context, mover: MoverId) -> bool {
        let most = cx.config.tape_rules().per_mover;
        most == 0 || (self.capacities.at(mover).tapes.len() as u32) < most
    }

    fn spot(&self, cx: &Context, handle: Handle) -> Spot {
        let position = self.locations.position(handle);
        (position, cx.table.at(handle).timestamp, handle)
    }

    /// A request has entered the queue of this class.
    pub(super) fn tape_queued(&mut self, cx: &Context, key: &ClassKey, handle: Handle) {
        let Some(tape) = key.known_tape() else { return };
        let spot = self.spot(cx, handle);
        self.tapes.lingering.remove(&tape);
        let entry = self.tapes.at_mut(tape);
        entry.order.insert((key.list_key(), spot));
        let state = entry.state;
        let queued = entry.order.len();
        let rules = cx.config.tape_rules();
        let enough = queued >= rules.wait_most as usize;
        match state {
            TapeState::Idle if rules.wait.is_zero() || enough => self.set_tape(cx, tape, TapeState::Ready),
            TapeState::Idle => {
                self.set_tape(cx, tape, TapeState::Gathering);
                self.timers.set(DispatchTimer::Tape(tape), cx.now.mono + rules.wait);
            }
            TapeState::Gathering if enough => self.set_tape(cx, tape, TapeState::Ready),
            TapeState::Mounted { until, .. } => self.arm_tape(tape, until),
            _ => {}
        }
    }

    /// A request leaves the queue of this class.
    pub(super) fn tape_unqueued(&mut self, cx: &Context, key: &ClassKey, handle: Handle) {
        let Some(tape) = key.known_tape() else { return };
        let spot = self.spot(cx, handle);
        self.tapes.at_mut(tape).order.remove(&(key.list_key(), spot));
        self.tapes.review_later(tape);
    }

    /// A request of this class begins (`1`) or ends (`-1`) on a mover.
    pub(super) fn count_on_tape(&mut self, key: &ClassKey, change: i32) {
        let Some(tape) = key.known_tape() else { return };
        let entry = self.tapes.at_mut(tape);
        entry.running = entry.running.wrapping_add_signed(change);
        self.tapes.review_later(tape);
    }

    /// A loose request that no mover of its tape can take leaves the tape.
    pub(super) fn leave_tape(&mut self, cx: &mut Context, handle: Handle) {
        let request = cx.table.at(handle);
        let class = request.class;
        let data = request.data;
        let key = self.classes.at(class).key;
        if key.tape.is_none() {
            return;
        }
        self.forget_location(handle);
        let rank = Rank { priority: key.priority, share: key.share, tape: TapeId::NONE, place: None };
        let new = self.class_for(cx, key.list_key(), data, rank);
        self.set_class(cx, handle, new);
    }

    /// The mover was given a request of the tape.
    pub(super) fn wind_to(&mut self, cx: &Context, tape: TapeId, handle: Handle) {
        self.tapes.at_mut(tape).cursor = self.spot(cx, handle);
    }

    /// Moves a tape to another state, and its classes to where they belong then.
    fn set_tape(&mut self, cx: &Context, tape: TapeId, state: TapeState) {
        let old = self.tapes.at(tape).state;
        let classes: Vec<ClassId> = self.tapes.at(tape).classes.iter().copied().collect();
        for &class in &classes {
            self.leave_run_queues(class);
        }
        self.tapes.ready -= u32::from(old == TapeState::Ready);
        self.tapes.ready += u32::from(state == TapeState::Ready);
        self.tapes.at_mut(tape).state = state;
        for &class in &classes {
            self.refresh_class(cx, class);
        }
        if state == TapeState::Ready {
            self.timers.clear(&DispatchTimer::Tape(tape));
            self.fresh_classes.extend(classes);
            let lingering = std::mem::take(&mut self.tapes.lingering);
            self.tapes.to_review.extend(lingering);
        }
    }

    /// A mover takes a tape that is ready.
    pub(super) fn mount(&mut self, cx: &Context, tape: TapeId, mover: MoverId) {
        let max = cx.config.tape_rules().max;
        let until = if max.is_zero() { Mono::MAX } else { cx.now.mono + max };
        self.set_tape(cx, tape, TapeState::Mounted { mover, until });
        self.arm_tape(tape, until);
        self.capacities.at_mut(mover).tapes.push(tape);
        tracing::info!(tape = %self.tapes.at(tape).name, mover = %self.movers.at(mover).id, "tape goes to mover");
    }

    fn arm_tape(&mut self, tape: TapeId, until: Mono) {
        self.timers.arm(DispatchTimer::Tape(tape), (until != Mono::MAX).then_some(until));
    }

    /// The mover has the tape no longer.
    fn unmount(&mut self, cx: &Context, tape: TapeId, mover: MoverId) {
        self.capacities.at_mut(mover).tapes.retain(|&other| other != tape);
        self.timers.clear(&DispatchTimer::Tape(tape));
        self.tapes.lingering.remove(&tape);
        let now = cx.now.mono.0;
        let entry = self.tapes.at_mut(tape);
        entry.floor = now;
        let state = if entry.order.is_empty() { TapeState::Idle } else { TapeState::Ready };
        self.set_tape(cx, tape, state);
        self.fresh_movers.insert(mover);
        tracing::info!(tape = %self.tapes.at(tape).name, mover = %self.movers.at(mover).id, "tape is free again");
    }

    /// The time of a tape has come.
    pub(super) fn tape_due(&mut self, cx: &Context, tape: TapeId) {
        let entry = self.tapes.at(tape);
        let queued = !entry.order.is_empty();
        match entry.state {
            TapeState::Gathering => self.set_tape(cx, tape, TapeState::Ready),
            TapeState::Mounted { mover, .. } if !queued && entry.running == 0 => {
                self.unmount(cx, tape, mover);
                self.tapes.review_later(tape);
            }
            TapeState::Mounted { mover, until } if until <= cx.now.mono => {
                if self.tapes.ready > 0 {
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

    /// Looks at the tapes whose work or mover has changed. Returns whether there were any.
    pub(super) fn review_tapes(&mut self, cx: &Context) -> bool {
        let some = !self.tapes.to_review.is_empty();
        while let Some(tape) = self.tapes.to_review.pop_front() {
            self.review_tape(cx, tape);
        }
        some
    }

    fn review_tape(&mut self, cx: &Context, tape: TapeId) {
        let entry = self.tapes.at(tape);
        if !self.tapes.entries.in_use(tape) {
            return;
        }
        let queued = !entry.order.is_empty();
        let running = entry.running > 0;
        match entry.state {
            TapeState::Draining { mover } if !running => self.unmount(cx, tape, mover),
            TapeState::Mounted { mover, .. } if !running && !self.can_use(mover, entry.archive_id) => {
                self.unmount(cx, tape, mover);
            }
            TapeState::Mounted { mover, .. } if !running && !queued => {
                let wait = cx.config.tape_rules().wait;
                if self.tapes.ready > 0 || wait.is_zero() {
                    self.unmount(cx, tape, mover);
                } else if self.tapes.lingering.insert(tape) {
                    self.timers.set(DispatchTimer::Tape(tape), cx.now.mono + wait);
                }
            }
            TapeState::Gathering | TapeState::Ready if !queued => {
                self.timers.clear(&DispatchTimer::Tape(tape));
                self.set_tape(cx, tape, TapeState::Idle);
            }
            _ => {}
        }
        let entry = self.tapes.at(tape);
        if entry.refs == 0 && entry.state == TapeState::Idle {
            let name = std::mem::take(&mut self.tapes.at_mut(tape).name);
            let archive_id = self.tapes.at(tape).archive_id;
            self.tapes.entries.remove(&(archive_id, name));
        }
    }

    /// Whether the mover can be given requests of this archive at all.
    fn can_use(&self, mover: MoverId, archive_id: u32) -> bool {
        let entry = self.movers.at(mover);
        entry.is_connected() && entry.allowance != Some(0) && self.serves_archive(mover, archive_id)
    }

    /// The mover is about to be forgotten.
    pub(super) fn drop_tapes(&mut self, cx: &Context, mover: MoverId) {
        for tape in self.capacities.at(mover).tapes.clone() {
            self.unmount(cx, tape, mover);
            self.tapes.review_later(tape);
        }
    }

    /// Checks the state of a tape at the end of this step.
    pub fn review_tape_later(&mut self, tape: TapeId) {
        self.tapes.review_later(tape);
    }

    /// The mover is not connected any more.
    pub(super) fn review_tapes_of(&mut self, mover: MoverId) {
        let tapes = self.capacities.at(mover).tapes.clone();
        self.tapes.to_review.extend(tapes);
    }
}
