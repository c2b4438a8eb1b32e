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
pub(crate) trait Blocked: Fn(&Context, Handle) -> bool {}

impl<F: Fn(&Context, Handle) -> bool> Blocked for F {}

/// The work with which a mover's next list starts.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FirstPick {
    Class(ClassId),
    Oversized(Handle),
}

/// The type of a [`Source`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SourceKind {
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
pub(crate) struct Source {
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
        let ids = &entry.archive_ids;
        let include_zero = self.available.all.connected == 0;
        let mut run_queues = Vec::with_capacity(4);
        if entry.is_connected() {
            run_queues.extend(served(&self.global, ids, include_zero, without));
        }

        // A disconnected mover keeps only the requests that no other mover may take.
        if entry.host.is_some() {
            let host = self.hosts.at(entry.host);
            run_queues.extend(served(&host.queues, ids, include_zero, without));
            if entry.is_connected() {
                for &set in &host.sets {
                    run_queues.extend(served(&self.sets[set.index()].queues, ids, include_zero, without));
                }
            }
        }
        run_queues
    }

    /// Returns the tags that hold a slot on this mover and are below their concurrency limit there.
    fn open_tags(&self, mover: MoverId) -> Vec<TagId> {
        let capacity = self.capacities.at(mover);
        let limit = self.slot_limit(mover);
        let tags = capacity.slots.iter().map(|slot| slot.tag);
        tags.filter(|&tag| tag.is_some() && capacity.running_of(tag) < limit).collect()
    }

    /// Returns the most urgent work that the mover may take and has capacity for, and which priority classes
    /// had candidates.
    ///
    /// It skips a class whose next request is `blocked`, the ARCHIVEs of archives that are paused for the
    /// mover, and batches that are at their limit on the mover. In each queue, it examines only the first
    /// `MAX_SEARCH_CLASSES` classes of each priority.
    pub(super) fn first_pick(
        &self,
        cx: &Context,
        mover: MoverId,
        blocked: &impl Blocked,
    ) -> (Option<FirstPick>, [bool; PRIORITIES]) {
        let entry = self.movers.at(mover);
        let max_bytes = entry.recv.map_or(0, |recv| recv.max_bytes);
        let tags = self.open_tags(mover);
        let mut run_queues = self.run_queues_with_tags(mover, &tags, &[]);
        let tapes = self.tape_queues(cx, mover, &run_queues);
        let paused_archives = self.movers.paused_archives_for(mover);

        let mut candidates = Candidates::new();
        for kind in KINDS {
            if entry.room(kind.at()) == 0 {
                continue;
            }
            // A pause affects only ARCHIVEs, which are the last kind.
            if kind == Kind::Archive && !paused_archives.is_empty() {
                run_queues = self.run_queues_with_tags(mover, &tags, &paused_archives);
            }

            // Each queue offers its first class of each priority.
            let queues =
                run_queues.iter().map(|run_queue| &run_queue.by_priority).chain(tapes.iter().copied());
            for by_priority in queues {
                for priority in Priority::all_of(kind) {
                    let queue = &by_priority[priority.at()];
                    if let Some((sort_key, class)) = self.first_open(cx, queue, blocked)
                        && let Some(due) = queue.due()
                    {
                        candidates.add(
                            priority,
                            due,
                            (sort_key.turn, sort_key.due, 0),
                            FirstPick::Class(class),
                        );
                    }
                }
            }

            // Requests that were too large for another mover may fit into this one's buffer. They get turn 0,
            // because they have already reached the head of their queue once.
            for run_queue in &run_queues {
                if let Some(handle) = run_queue.oversized[kind.at()].first_within(max_bytes)
                    && !blocked(cx, handle)
                {
                    let due = cx.table.due(handle);
                    candidates.add(
                        self.key_of(cx, handle).priority,
                        due,
                        (0, due, 0),
                        FirstPick::Oversized(handle),
                    );
                }
            }
        }

        let waiting = candidates.waiting();
        (candidates.best(cx, self), waiting)
    }

    /// Returns the mover's run queues and those of `tags`, excluding the archive ids in `without`.
    fn run_queues_with_tags(&self, mover: MoverId, tags: &[TagId], without: &[u32]) -> Vec<&RunQueue> {
        let mut run_queues = self.run_queues_except(mover, without);
        for &tag in tags {
            let tag = self.tags.at(tag);
            if !without.contains(&tag.key.archive_id) {
                run_queues.push(&tag.run_queue);
            }
        }
        run_queues
    }

    /// Returns the queues of the tapes that the mover holds, and of those in `run_queues` if it may mount
    /// one.
    fn tape_queues<'a>(
        &'a self,
        cx: &Context,
        mover: MoverId,
        run_queues: &[&'a RunQueue],
    ) -> Vec<&'a ByPriority> {
        let held = self.capacities.at(mover).tapes.iter().map(|&tape| self.tapes.at(tape));
        let served = held.filter(|tape| self.serves_archive(mover, tape.archive_id));
        let mut queues: Vec<&ByPriority> = served.map(|tape| &tape.by_priority).collect();

        if self.has_room_for_tape(cx, mover) {
            queues.extend(run_queues.iter().map(|run_queue| &run_queue.tapes));
        }
        queues
    }

    /// Returns the first class in `queue` whose next request is not blocked.
    fn first_open(
        &self,
        cx: &Context,
        queue: &PriorityQueue,
        blocked: &impl Blocked,
    ) -> Option<(SortKey, ClassId)> {
        let mut classes = queue.by_turn.iter().take(MAX_SEARCH_CLASSES);
        classes.find(|&&(_, class)| !blocked(cx, self.next_request(class))).copied()
    }

    /// Returns the request that a mover would get for a class: the next one on its tape, or else its first.
    fn next_request(&self, class: ClassId) -> Handle {
        let class = self.classes.at(class);
        if class.key.tape.is_none() {
            return class.list.head;
        }
        self.tapes.next(class.key.tape, class.key.list_key()).unwrap_or(class.list.head)
    }

    /// Returns how many movers could take the requests of this class; at least 1.
    fn eligible_movers(&self, key: &ClassKey) -> u32 {
        let eligible_movers = match key.place {
            _ if key.tag.is_some() => self.tags.at(key.tag).slots.len() as u32,
            Place::Any => self.available.serving(key.archive_id),
            Place::Host(_) => 1,
            Place::Set(set) => self.sets[set.index()].connected,
        };
        eligible_movers.max(1)
    }

    /// Returns the sources from which the mover may take requests with this kind, archive id and flags.
    ///
    /// Each source carries the number of requests that this mover may take from it. The caller must check
    /// that the mover serves the archive, and that the archive is not paused for it.
    pub(super) fn sources(
        &self,
        cx: &Context,
        mover: MoverId,
        kind: Kind,
        (archive_id, flags): (u32, u64),
    ) -> Vec<Source> {
        let list_key = (kind, archive_id, flags);
        let mut sources = Vec::with_capacity(4);
        self.add_sources(cx, mover, ClassKey::new(list_key, Place::Any, TagId::NONE), &mut sources);

        // Requests that are restricted to the mover's host, or to a set of hosts that includes it.
        let host = self.movers.at(mover).host;
        if host.is_some() {
            self.add_sources(
                cx,
                mover,
                ClassKey::new(list_key, Place::Host(host), TagId::NONE),
                &mut sources,
            );
            for &set in &self.hosts.at(host).sets {
                self.add_sources(
                    cx,
                    mover,
                    ClassKey::new(list_key, Place::Set(set), TagId::NONE),
                    &mut sources,
                );
            }
        }

        // The batches that hold its slots.
        if kind == Kind::Archive {
            for tag in self.open_tags(mover) {
                let place = self.tags.at(tag).key.place;
                self.add_sources(cx, mover, ClassKey::new(list_key, place, tag), &mut sources);
            }
        }

        // The tapes that it holds and is not about to release.
        for &tape in &self.capacities.at(mover).tapes {
            if matches!(self.tapes.at(tape).state, TapeState::Mounted { .. }) {
                sources.push(tape_source(tape, kind, archive_id, flags));
            }
        }
        sources
    }

    /// Adds the sources of the plain class `key` and of its group. A mover may take only its part of their
    /// requests, so that a short queue is spread over all movers.
    fn add_sources(&self, cx: &Context, mover: MoverId, key: ClassKey, sources: &mut Vec<Source>) {
        let eligible_movers = self.eligible_movers(&key);
        if let Some(class) = self.classes.find(&key)
            && !self.classes.at(class).list.is_empty()
        {
            let left = self.classes.at(class).list.len.div_ceil(eligible_movers);
            sources.push(Source { key, what: SourceKind::Plain(class), left });
        }

        let Some(group) = self.groups.get(&key) else { return };
        if group.queued > 0 {
            sources.push(Source {
                key,
                what: SourceKind::Group,
                left: group.queued.div_ceil(eligible_movers),
            });
        }
        if self.has_room_for_tape(cx, mover) {
            sources.push(Source { key, what: SourceKind::Ready, left: u32::MAX });
        }
    }

    /// Returns the class that goes next, and the index of its source in `sources`.
    pub(super) fn next_of(
        &self,
        cx: &Context,
        mover: MoverId,
        sources: &[Source],
        blocked: &impl Blocked,
    ) -> Option<(usize, ClassId)> {
        let slot_limit = self.slot_limit(mover);
        let mut candidates = Candidates::new();

        for (index, source) in sources.iter().enumerate() {
            let tag = source.key.tag;
            let is_batch_full = tag.is_some() && self.capacities.at(mover).running_of(tag) >= slot_limit;
            if source.left > 0 && !is_batch_full {
                self.add_candidates(cx, index, source, blocked, &mut candidates);
            }
        }
        candidates.best(cx, self)
    }

    /// Adds the classes whose requests are next in one source, each together with the source's `index`.
    ///
    /// A class whose next request is `blocked` is left out. A group then offers a later class instead, from
    /// among its first `MAX_SEARCH_CLASSES`. A plain class or a mounted tape offers nothing.
    fn add_candidates(
        &self,
        cx: &Context,
        index: usize,
        source: &Source,
        blocked: &impl Blocked,
        candidates: &mut Candidates<(usize, ClassId)>,
    ) {
        match source.what {
            // A plain class has no share, so its turn is 0.
            SourceKind::Plain(class) => {
                let head = self.classes.at(class).list.head;
                if head.is_some() && !blocked(cx, head) {
                    let due = cx.table.due(head);
                    let order = (0, due, cx.table.at(head).timestamp);
                    candidates.add(source.key.priority, due, order, (index, class));
                }
            }

            // A mounted tape offers only the request at its next position, whatever its class.
            SourceKind::Tape(tape) => {
                if let Some(next) = self.tapes.next(tape, source.key.list_key())
                    && !blocked(cx, next)
                {
                    let class = cx.table.at(next).class;
                    let key = self.classes.at(class).key;
                    // `floor` puts a tape that has been unmounted before behind the tapes that were waiting
                    // then.
                    let due = cx.table.due(next).max(self.tapes.at(tape).floor);
                    let order = (self.shares.turn(key.share, key.priority), due, cx.table.at(next).timestamp);
                    candidates.add(key.priority, due, order, (index, class));
                }
            }

            // A group offers its first class of each priority.
            SourceKind::Group | SourceKind::Ready => {
                let Some(group) = self.groups.get(&source.key) else { return };
                // `Ready` stands for the group's classes whose tapes are waiting to be mounted.
                let by_priority =
                    if source.what == SourceKind::Group { &group.by_priority } else { &group.tapes };
                for priority in Priority::all_of(source.key.kind) {
                    let queue = &by_priority[priority.at()];
                    if let Some((sort_key, class)) = self.first_open(cx, queue, blocked)
                        && let Some(due) = queue.due()
                    {
                        let head = self.classes.at(class).list.head;
                        let order = (sort_key.turn, sort_key.due, cx.table.at(head).timestamp);
                        candidates.add(priority, due, order, (index, class));
                    }
                }
            }
        }
    }

    /// Returns the index of the source that offers `class`, which is not plain, together with that class.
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
    if ids.is_empty() && without.is_empty() {
        return vec![&queues.all];
    }
    if ids.is_empty() {
        return queues
            .by_id
            .iter()
            .filter(|(id, _)| !without.contains(id))
            .map(|(_, run_queue)| run_queue)
            .collect();
    }

    let mut run_queues: Vec<&RunQueue> =
        ids.iter().filter(|id| !without.contains(id)).filter_map(|id| queues.by_id.get(id)).collect();
    if include_zero && !ids.contains(&0) {
        run_queues.extend(queues.by_id.get(&0));
    }
    run_queues
}
