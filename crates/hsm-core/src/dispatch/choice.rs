//! Chooses the next request among all that a mover may take.
//!
//! The choice has two stages. The most urgent request of all determines the archive id and the flags of the
//! mover's work list. The list is then filled from the *sources* that have requests with these values.
//!
//! A *class* is a FIFO queue of requests that every scheduling decision treats alike. A *run queue* orders
//! classes by their first requests. A class is *plain* if it has the default priority and no share or tape.
//! The classes that differ from it only in these form its *group*.

use coordinatool_hsm_protocol::action::{KINDS, Kind};

use super::Dispatch;
use super::priorities::{CandidateOrder, Candidates, NO_TURN};
use super::queues::{ByPriority, ClassKey, ListKey, PriorityQueue, RunQueue, RunQueues, SortKey};
use super::tapes::TapeState;
use crate::config::Priority;
use crate::context::Context;
use crate::ids::{ClassId, Handle, Id, MoverId, TagId, TapeId};
use crate::table::HostFilter;

/// The maximum number of classes that one search examines.
const MAX_SEARCH_CLASSES: usize = 64;

/// The quota of a `Source` that does not limit how many requests one mover may take. Tapes have this quota,
/// because only one mover can read a tape.
const NO_QUOTA: u32 = u32::MAX;

/// A predicate that reports whether a request must stay queued for a reason outside the scheduler.
pub(crate) trait Blocked: Fn(&Context, Handle) -> bool {}

impl<F: Fn(&Context, Handle) -> bool> Blocked for F {}

/// The class or request with which a mover's next work list starts.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FirstPick {
    Class(ClassId),
    Oversized(Handle),
}

/// The queues that a [`Source`] consists of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SourceKind {
    /// A plain class, which has the default priority and no share or tape.
    PlainClass(ClassId),
    /// The classes that differ from a plain class only in their priority or share.
    ClassGroup,
    /// The classes of the tapes that are waiting for a mover.
    UnmountedTapes,
    /// A tape that the mover holds.
    MountedTape(TapeId),
}

/// Queues from which a mover may take requests with one kind, archive id and set of flags.
pub(crate) struct Source {
    /// The key of the plain class.
    pub key: ClassKey,
    pub queues: SourceKind,
    /// How many more requests the mover may take from this source.
    pub quota: u32,
}

/// A class whose next request a mover may take.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClassOffer {
    /// The index of the class's `Source` in the list of sources of the work list.
    pub source: usize,
    pub class: ClassId,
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
    fn tags_below_limit(&self, mover: MoverId) -> Vec<TagId> {
        let capacity = self.capacities.at(mover);
        let limit = self.slot_limit(mover);
        let tags = capacity.slots.iter().map(|slot| slot.tag);
        tags.filter(|&tag| tag.is_some() && capacity.running_of(tag) < limit).collect()
    }

    /// Returns the candidates for the start of a mover's next work list: the most urgent work of each
    /// priority that the mover may take and has capacity for.
    ///
    /// `blocked` returns whether a request must stay queued for a reason outside the scheduler.
    pub(super) fn first_candidates(
        &self,
        cx: &Context,
        mover: MoverId,
        blocked: &impl Blocked,
    ) -> Candidates<FirstPick> {
        let entry = self.movers.at(mover);
        let max_bytes = entry.recv.map_or(0, |recv| recv.max_bytes);
        let tags = self.tags_below_limit(mover);
        let mut run_queues = self.run_queues_with_tags(mover, &tags, &[]);
        let tape_queues = self.tape_queues(cx, mover, &run_queues);
        let paused_archives = self.movers.paused_archives_for(mover);

        let mut candidates = Candidates::new();
        for kind in KINDS {
            if entry.room(kind.array_index()) == 0 {
                continue;
            }
            // The mover gets no ARCHIVEs for an archive that it cannot write to. The loop handles ARCHIVEs
            // last, so the restores and removes of that archive have already been considered.
            if kind == Kind::Archive && !paused_archives.is_empty() {
                run_queues = self.run_queues_with_tags(mover, &tags, &paused_archives);
            }

            let queues = run_queues.iter().map(|run_queue| &run_queue.by_priority);
            for by_priority in queues.chain(tape_queues.iter().copied()) {
                self.add_first_classes(cx, by_priority, kind, blocked, &mut candidates);
            }

            // Requests that were too large for another mover may fit into this one's buffer.
            for run_queue in &run_queues {
                if let Some(handle) = run_queue.oversized[kind.array_index()].first_within(max_bytes)
                    && !blocked(cx, handle)
                {
                    self.add_oversized(cx, handle, &mut candidates);
                }
            }
        }
        candidates
    }

    /// Adds the first class of each priority that requests of `kind` can have.
    fn add_first_classes(
        &self,
        cx: &Context,
        by_priority: &ByPriority,
        kind: Kind,
        blocked: &impl Blocked,
        candidates: &mut Candidates<FirstPick>,
    ) {
        for priority in Priority::all_of(kind) {
            let queue = &by_priority[priority.index()];
            if let Some((SortKey { turn, waiting_since }, class)) = self.first_unblocked(cx, queue, blocked)
                && let Some(oldest_in_queue) = queue.oldest_since()
            {
                let order = CandidateOrder::without_timestamp(turn, waiting_since);
                candidates.add(priority, oldest_in_queue, order, FirstPick::Class(class));
            }
        }
    }

    /// Adds a request that was too large for another mover's buffer. The request does not wait for its
    /// share's turn, because it has already reached the head of its queue once.
    fn add_oversized(&self, cx: &Context, handle: Handle, candidates: &mut Candidates<FirstPick>) {
        let waiting_since = cx.table.waiting_since(handle);
        let order = CandidateOrder::without_timestamp(NO_TURN, waiting_since);
        candidates.add(self.key_of(cx, handle).priority, waiting_since, order, FirstPick::Oversized(handle));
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

    /// Returns the queues of the tapes that the mover holds. If the mover may mount another tape, the result
    /// also has the queues of the unmounted tapes in `run_queues`.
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

    /// Returns the first class in `queue` whose next request is not blocked, among the first
    /// `MAX_SEARCH_CLASSES`.
    fn first_unblocked(
        &self,
        cx: &Context,
        queue: &PriorityQueue,
        blocked: &impl Blocked,
    ) -> Option<(SortKey, ClassId)> {
        let mut classes = queue.by_turn.iter().take(MAX_SEARCH_CLASSES);
        classes.find(|&&(_, class)| !blocked(cx, self.next_request(class))).copied()
    }

    /// Returns the request that a mover would get from a class. If the class has a tape, this is the next
    /// request on that tape. Otherwise it is the first request of the class.
    fn next_request(&self, class: ClassId) -> Handle {
        let class = self.classes.at(class);
        if class.key.tape.is_none() {
            return class.list.head;
        }
        self.tapes.next(class.key.tape, class.key.list_key()).unwrap_or(class.list.head)
    }

    /// Returns how many movers could take the requests of this class. The result is at least 1.
    fn eligible_movers(&self, key: &ClassKey) -> u32 {
        let eligible_movers = match key.host_filter {
            _ if key.tag.is_some() => self.tags.at(key.tag).slots.len() as u32,
            HostFilter::Any => self.available.serving(key.archive_id),
            HostFilter::Host(_) => 1,
            HostFilter::Set(set) => self.sets[set.index()].connected,
        };
        eligible_movers.max(1)
    }

    /// Returns the queues from which the mover may take requests with this kind, archive id and flags, each
    /// with the number of requests that it may take there.
    ///
    /// The caller must check that the mover serves the archive, and that the archive is not paused for it.
    pub(super) fn sources(&self, cx: &Context, mover: MoverId, list_key: ListKey) -> Vec<Source> {
        let mut sources = Vec::with_capacity(4);

        // Requests that any mover may take.
        self.add_sources(cx, mover, ClassKey::unbatched(list_key, HostFilter::Any), &mut sources);

        // Requests that are restricted to the mover's host, or to a set of hosts that includes it. An
        // anonymous mover has no host.
        let host = self.movers.at(mover).host;
        if host.is_some() {
            self.add_sources(cx, mover, ClassKey::unbatched(list_key, HostFilter::Host(host)), &mut sources);
            for &set in &self.hosts.at(host).sets {
                self.add_sources(
                    cx,
                    mover,
                    ClassKey::unbatched(list_key, HostFilter::Set(set)),
                    &mut sources,
                );
            }
        }

        // The batches that hold slots on the mover. Only ARCHIVEs are batched.
        let (kind, _, _) = list_key;
        if kind == Kind::Archive {
            for tag in self.tags_below_limit(mover) {
                let host_filter = self.tags.at(tag).key.host_filter;
                self.add_sources(cx, mover, ClassKey::new(list_key, host_filter, tag), &mut sources);
            }
        }

        // The tapes that the mover holds and is not about to release.
        for &tape in &self.capacities.at(mover).tapes {
            if matches!(self.tapes.at(tape).state, TapeState::Mounted { .. }) {
                sources.push(tape_source(tape, list_key));
            }
        }
        sources
    }

    /// Adds the queues of the plain class `key` and of its group to `sources`. The quota for one mover is the
    /// number of queued requests divided by the number of eligible movers, so that a short queue is spread
    /// over all movers.
    fn add_sources(&self, cx: &Context, mover: MoverId, key: ClassKey, sources: &mut Vec<Source>) {
        let eligible_movers = self.eligible_movers(&key);
        if let Some(class) = self.classes.find(&key)
            && !self.classes.at(class).list.is_empty()
        {
            let quota = self.classes.at(class).list.len.div_ceil(eligible_movers);
            sources.push(Source { key, queues: SourceKind::PlainClass(class), quota });
        }

        let Some(group) = self.groups.get(&key) else { return };
        if group.queued > 0 {
            let quota = group.queued.div_ceil(eligible_movers);
            sources.push(Source { key, queues: SourceKind::ClassGroup, quota });
        }
        if self.has_room_for_tape(cx, mover) {
            sources.push(Source { key, queues: SourceKind::UnmountedTapes, quota: NO_QUOTA });
        }
    }

    /// Returns the class whose first request goes next, and the source that has it. Returns `None` if the
    /// mover may take no request from any source.
    ///
    /// `blocked` returns whether a request must stay queued for a reason outside the scheduler.
    pub(super) fn best_offer(
        &self,
        cx: &Context,
        mover: MoverId,
        sources: &[Source],
        blocked: &impl Blocked,
    ) -> Option<ClassOffer> {
        let slot_limit = self.slot_limit(mover);
        let mut candidates = Candidates::new();

        for (index, source) in sources.iter().enumerate() {
            let tag = source.key.tag;
            let is_batch_full = tag.is_some() && self.capacities.at(mover).running_of(tag) >= slot_limit;
            if source.quota == 0 || is_batch_full {
                continue;
            }

            match source.queues {
                SourceKind::PlainClass(class) => {
                    self.offer_plain_class(cx, ClassOffer { source: index, class }, blocked, &mut candidates);
                }
                SourceKind::MountedTape(tape) => {
                    if let Some(next) = self.tapes.next(tape, source.key.list_key())
                        && !blocked(cx, next)
                    {
                        self.offer_next_on_tape(cx, index, tape, next, &mut candidates);
                    }
                }
                SourceKind::ClassGroup | SourceKind::UnmountedTapes => {
                    self.offer_group(cx, index, source, blocked, &mut candidates);
                }
            }
        }
        candidates.best(cx, self)
    }

    /// Adds a class without a share to the candidates, unless it is empty or its first request is blocked.
    fn offer_plain_class(
        &self,
        cx: &Context,
        offer: ClassOffer,
        blocked: &impl Blocked,
        candidates: &mut Candidates<ClassOffer>,
    ) {
        let class = self.classes.at(offer.class);
        let head = class.list.head;
        if head.is_none() || blocked(cx, head) {
            return;
        }

        let waiting_since = cx.table.waiting_since(head);
        let order = CandidateOrder { turn: NO_TURN, waiting_since, timestamp: cx.table.at(head).timestamp };
        candidates.add(class.key.priority, waiting_since, order, offer);
    }

    /// Adds the class of the request that comes next on a mounted tape. The tape offers no other class,
    /// because it is read in the order of its positions.
    fn offer_next_on_tape(
        &self,
        cx: &Context,
        source: usize,
        tape: TapeId,
        next: Handle,
        candidates: &mut Candidates<ClassOffer>,
    ) {
        let request = cx.table.at(next);
        let key = self.classes.at(request.class).key;

        // A tape that has been unmounted before goes behind the tapes that were waiting at the time of that
        // unmount.
        let waiting_since = cx.table.waiting_since(next).max(self.tapes.at(tape).unmounted_at);
        let turn = self.shares.turn(key.share, key.priority);
        let order = CandidateOrder { turn, waiting_since, timestamp: request.timestamp };
        candidates.add(key.priority, waiting_since, order, ClassOffer { source, class: request.class });
    }

    /// Adds the first class of each priority of a source that has many classes. `index` is the index of the
    /// source.
    fn offer_group(
        &self,
        cx: &Context,
        index: usize,
        source: &Source,
        blocked: &impl Blocked,
        candidates: &mut Candidates<ClassOffer>,
    ) {
        let Some(group) = self.groups.get(&source.key) else { return };
        let by_priority =
            if source.queues == SourceKind::UnmountedTapes { &group.tapes } else { &group.by_priority };

        for priority in Priority::all_of(source.key.kind) {
            let queue = &by_priority[priority.index()];
            if let Some((SortKey { turn, waiting_since }, class)) = self.first_unblocked(cx, queue, blocked)
                && let Some(oldest_in_queue) = queue.oldest_since()
            {
                let timestamp = cx.table.at(self.classes.at(class).list.head).timestamp;
                let order = CandidateOrder { turn, waiting_since, timestamp };
                candidates.add(priority, oldest_in_queue, order, ClassOffer { source: index, class });
            }
        }
    }

    /// Finds the source that offers `class`, which must not be plain.
    pub(super) fn offer_of(&self, class: ClassId, sources: &[Source]) -> Option<ClassOffer> {
        let key = self.classes.at(class).key;
        let source = sources.iter().position(|source| {
            if key.tape.is_some() {
                source.queues == SourceKind::MountedTape(key.tape)
            } else {
                source.queues == SourceKind::ClassGroup && source.key == key.plain()
            }
        })?;
        Some(ClassOffer { source, class })
    }
}

/// Returns the source for a tape that a mover holds.
pub(super) fn tape_source(tape: TapeId, list_key: ListKey) -> Source {
    let key = ClassKey { tape, ..ClassKey::unbatched(list_key, HostFilter::Any) };
    Source { key, queues: SourceKind::MountedTape(tape), quota: NO_QUOTA }
}

/// Returns the run queues for a mover that serves the archive ids in `ids`, or all archives if `ids` is
/// empty. The archive ids in `without` are excluded. With `include_zero`, the queue for archive id 0 is
/// included.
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
