//! Chooses the next request among all that a mover may take.

use coordinatool_hsm_protocol::action::{KINDS, Kind};

use super::Dispatch;
use super::priorities::Candidates;
use super::queues::{ByPriority, ClassKey, PriorityQueue, RunQueue, RunQueues, SortKey};
use super::tapes::TapeState;
use crate::config::{PRIORITIES, Priority};
use crate::context::Context;
use crate::ids::{ClassId, Handle, Id, MoverId, TagId, TapeId};
use crate::table::Place;

/// The maximum number of classes that one search examines.
const MAX_SEARCH_CLASSES: usize = 64;

/// A predicate that reports whether a request must stay queued for a reason outside the scheduler.
pub trait Blocked: Fn(&Context, Handle) -> bool {}

impl<F: Fn(&Context, Handle) -> bool> Blocked for F {}

/// The work with which a mover's next list starts.
#[derive(Debug, Clone, Copy)]
pub enum Pick {
    Class(ClassId),
    Oversized(Handle),
}

/// The type of a [`Source`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceKind {
    /// A plain class, which has the default priority and no share or tape.
    Plain(ClassId),
    /// The group of classes with priorities and shares.
    Group,
    /// Tapes that are ready to be mounted.
    Ready,
    /// A tape that the mover holds.
    Tape(TapeId),
}

/// A source from which a mover may take requests with one kind, archive id and set of flags.
pub struct Source {
    /// The key of the plain class.
    pub key: ClassKey,
    pub what: SourceKind,
    /// How many more requests the mover may take from this source.
    pub left: u32,
}

impl Dispatch {
    /// Returns the run queues from which a mover may take unbatched requests, excluding the archive ids in
    /// `without`.
    pub(super) fn run_queues_except(&self, mover: MoverId, without: &[u32]) -> Vec<&RunQueue> {
        let entry = self.movers.at(mover);
        let served = |queues, ids, include_zero| served(queues, ids, include_zero, without);
        let connected = entry.is_connected();
        let mut run_queues = Vec::with_capacity(4);
        let include_zero = self.available.all.connected == 0;
        if connected {
            run_queues.extend(served(&self.global, &entry.archive_ids, include_zero));
        }
        if entry.host.is_some() {
            let host = self.hosts.at(entry.host);
            run_queues.extend(served(&host.queues, &entry.archive_ids, include_zero));
            if connected {
                for &set in &host.sets {
                    let queues = &self.sets[set.index()].queues;
                    run_queues.extend(served(queues, &entry.archive_ids, include_zero));
                }
            }
        }
        run_queues
    }

    /// Returns the tags that hold a slot on this mover and are below their concurrency limit there.
    fn open_tags(&self, mover: MoverId) -> Vec<TagId> {
        let entry = self.capacities.at(mover);
        let limit = self.slot_limit(mover);
        let open = |tag: &TagId| tag.is_some() && entry.running_of(*tag) < limit;
        entry.slots.iter().map(|slot| slot.tag).filter(open).collect()
    }

    /// Returns the most urgent work that the mover may take and has capacity for, and which priority classes
    /// had candidates.
    pub(super) fn first_pick(
        &self,
        cx: &Context,
        mover: MoverId,
        blocked: &impl Blocked,
    ) -> (Option<Pick>, [bool; PRIORITIES]) {
        let entry = self.movers.at(mover);
        let max_bytes = entry.recv.map_or(0, |recv| recv.max_bytes);
        let mut run_queues = self.run_queues_except(mover, &[]);
        let tags = self.open_tags(mover);
        run_queues.extend(tags.iter().map(|&tag| &self.tags.at(tag).run_queue));
        let held = self.capacities.at(mover).tapes.iter().map(|&tape| self.tapes.at(tape));
        let served = held.filter(|tape| self.serves_archive(mover, tape.archive_id));
        let mut tapes: Vec<&ByPriority> = served.map(|tape| &tape.by_priority).collect();
        if self.has_room_for_tape(cx, mover) {
            tapes.extend(run_queues.iter().map(|run_queue| &run_queue.tapes));
        }
        let mut candidates = Candidates::new();
        let kept = self.movers.paused_archives_for(mover);
        for kind in KINDS {
            if entry.room(kind.at()) == 0 {
                continue;
            }
            if kind == Kind::Archive && !kept.is_empty() {
                run_queues = self.run_queues_except(mover, &kept);
                let tags = tags.iter().map(|&tag| self.tags.at(tag));
                run_queues
                    .extend(tags.filter(|tag| !kept.contains(&tag.key.archive_id)).map(|tag| &tag.run_queue));
            }
            for by_priority in
                run_queues.iter().map(|run_queue| &run_queue.by_priority).chain(tapes.iter().copied())
            {
                for priority in Priority::all_of(kind) {
                    let queue = &by_priority[priority.at()];
                    if let (Some((sort_key, class)), Some(due)) =
                        (self.first_open(cx, queue, blocked), queue.due())
                    {
                        candidates.add(priority, due, (sort_key.turn, sort_key.due, 0), Pick::Class(class));
                    }
                }
            }
            for run_queue in &run_queues {
                let oversized = &run_queue.oversized[kind.at()];
                let all_fit = oversized.by_cost.last().is_some_and(|&(cost, _, _)| cost <= max_bytes);
                let oversized = if all_fit {
                    oversized.by_time.first().map(|&(_, _, handle)| handle)
                } else {
                    let small = oversized.by_cost.first().filter(|&&(cost, _, _)| cost <= max_bytes);
                    small.map(|&(_, _, handle)| handle)
                };
                if let Some(handle) = oversized.filter(|&handle| !blocked(cx, handle)) {
                    let priority = self.key_of(cx, handle).priority;
                    let due = cx.table.due(handle);
                    // Use turn 0: an oversized request has already reached the head of its queue once.
                    candidates.add(priority, due, (0, due, 0), Pick::Oversized(handle));
                }
            }
        }
        let waiting = candidates.waiting();
        (candidates.best(cx, self), waiting)
    }

    /// Returns the first class in `queue` whose next request is not blocked.
    fn first_open(
        &self,
        cx: &Context,
        queue: &PriorityQueue,
        blocked: &impl Blocked,
    ) -> Option<(SortKey, ClassId)> {
        let open = |&&(_, class): &&(SortKey, ClassId)| {
            let entry = self.classes.at(class);
            let next = match entry.key.tape {
                TapeId::NONE => None,
                tape => self.tapes.next(tape, entry.key.list_key()),
            };
            !blocked(cx, next.unwrap_or(entry.list.head))
        };
        queue.by_turn.iter().take(MAX_SEARCH_CLASSES).find(open).copied()
    }

    /// Returns how many movers could take the requests of this class; at least 1.
    fn takers(&self, key: &ClassKey) -> u32 {
        let takers = match key.place {
            _ if key.tag.is_some() => self.tags.at(key.tag).slots.len() as u32,
            Place::Any => self.available.serving(key.archive_id),
            Place::Host(_) => 1,
            Place::Set(set) => self.sets[set.index()].connected,
        };
        takers.max(1)
    }

    /// Returns the sources from which the mover may take requests with this kind, archive id and flags.
    pub(super) fn sources(
        &self,
        cx: &Context,
        mover: MoverId,
        kind: Kind,
        (archive_id, flags): (u32, u64),
    ) -> Vec<Source> {
        let entry = self.movers.at(mover);
        let mut sources = Vec::with_capacity(4);
        let mut add = |place, tag| {
            let key = ClassKey::new((kind, archive_id, flags), place, tag);
            let takers = self.takers(&key);
            let class = self.classes.find(&key).filter(|&class| !self.classes.at(class).list.is_empty());
            if let Some(class) = class {
                let left = self.classes.at(class).list.len.div_ceil(takers);
                sources.push(Source { key, what: SourceKind::Plain(class), left });
            }
            let Some(group) = self.groups.get(&key) else {
                return;
            };
            if group.queued > 0 {
                sources.push(Source { key, what: SourceKind::Group, left: group.queued.div_ceil(takers) });
            }
            if self.has_room_for_tape(cx, mover) {
                sources.push(Source { key, what: SourceKind::Ready, left: u32::MAX });
            }
        };
        add(Place::Any, TagId::NONE);
        if entry.host.is_some() {
            add(Place::Host(entry.host), TagId::NONE);
            for &set in &self.hosts.at(entry.host).sets {
                add(Place::Set(set), TagId::NONE);
            }
        }
        if kind == Kind::Archive {
            for tag in self.open_tags(mover) {
                let place = self.tags.at(tag).key.place;
                add(place, tag);
            }
        }
        for &tape in &self.capacities.at(mover).tapes {
            if matches!(self.tapes.at(tape).state, TapeState::Mounted { .. }) {
                sources.push(tape_source(tape, kind, archive_id, flags));
            }
        }
        sources
    }

    /// Returns the class that goes next, and the index of its source in `sources`.
    pub(super) fn next_of(
        &self,
        cx: &Context,
        mover: MoverId,
        sources: &[Source],
        blocked: &impl Blocked,
    ) -> Option<(usize, ClassId)> {
        let limit = self.slot_limit(mover);
        let mut candidates = Candidates::new();
        for (at, source) in sources.iter().enumerate() {
            let ClassKey { kind, tag, .. } = source.key;
            let running = self.capacities.at(mover).running_of(tag);
            if source.left == 0 || (tag.is_some() && running >= limit) {
                continue;
            }
            let group = self.groups.get(&source.key);
            let by_priority = match source.what {
                SourceKind::Plain(class) => {
                    let head = self.classes.at(class).list.head;
                    if head.is_some() && !blocked(cx, head) {
                        let due = cx.table.due(head);
                        let order = (0, due, cx.table.at(head).timestamp);
                        candidates.add(source.key.priority, due, order, (at, class));
                    }
                    continue;
                }
                SourceKind::Tape(tape) => {
                    let list_key = (kind, source.key.archive_id, source.key.flags);
                    let next = self.tapes.next(tape, list_key);
                    if let Some(next) = next.filter(|&next| !blocked(cx, next)) {
                        let class = cx.table.at(next).class;
                        let key = self.classes.at(class).key;
                        let due = cx.table.due(next).max(self.tapes.at(tape).floor);
                        let turn = self.shares.turn(key.share, key.priority);
                        let order = (turn, due, cx.table.at(next).timestamp);
                        candidates.add(key.priority, due, order, (at, class));
                    }
                    continue;
                }
                SourceKind::Group => group.map(|group| &group.by_priority),
                SourceKind::Ready => group.map(|group| &group.tapes),
            };
            let Some(by_priority) = by_priority else {
                continue;
            };
            for priority in Priority::all_of(kind) {
                let queue = &by_priority[priority.at()];
                if let (Some((sort_key, class)), Some(due)) =
                    (self.first_open(cx, queue, blocked), queue.due())
                {
                    let head = self.classes.at(class).list.head;
                    let order = (sort_key.turn, sort_key.due, cx.table.at(head).timestamp);
                    candidates.add(priority, due, order, (at, class));
                }
            }
        }
        candidates.best(cx, self)
    }

    pub(super) fn source_of(&self, class: ClassId, sources: &[Source]) -> Option<(usize, ClassId)> {
        let key = self.classes.at(class).key;
        let what = if key.tape.is_none() { SourceKind::Group } else { SourceKind::Tape(key.tape) };
        let found =
            |source: &Source| source.what == what && (key.tape.is_some() || source.key == key.plain());
        Some((sources.iter().position(found)?, class))
    }
}

/// Returns the source for a tape that a mover holds.
pub(super) fn tape_source(tape: TapeId, kind: Kind, archive_id: u32, flags: u64) -> Source {
    let key = ClassKey { tape, ..ClassKey::new((kind, archive_id, flags), Place::Any, TagId::NONE) };
    Source { key, what: SourceKind::Tape(tape), left: u32::MAX }
}

/// Returns the run queues for a mover that serves the archive `ids` (all if empty), excluding those in
/// `without`. With `include_zero`, the queue for archive id 0 is included.
fn served<'a>(queues: &'a RunQueues, ids: &[u32], include_zero: bool, without: &[u32]) -> Vec<&'a RunQueue> {
    let open = |id: &&u32| !without.contains(id);
    if ids.is_empty() && without.is_empty() {
        return vec![&queues.all];
    }
    if ids.is_empty() {
        return queues.by_id.iter().filter(|(id, _)| open(id)).map(|(_, run_queue)| run_queue).collect();
    }
    let mut run_queues: Vec<&RunQueue> =
        ids.iter().filter(open).filter_map(|id| queues.by_id.get(id)).collect();
    if include_zero && !ids.contains(&0) {
        run_queues.extend(queues.by_id.get(&0));
    }
    run_queues
}
