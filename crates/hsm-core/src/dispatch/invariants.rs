//! Checks the scheduler's invariants, for tests and simulations.
//!
//! A *class* is a FIFO queue of requests that every scheduling decision treats alike. A class is *plain* if
//! it has the default priority and no share or tape. The *run queues* order the classes by their first
//! requests, so that the most urgent class is found quickly.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_hsm_protocol::action::{KINDS, Kind};

use super::Dispatch;
use super::queues::{Class, ClassKey, RunQueue, RunQueues};
use crate::context::Context;
use crate::ids::{ClassId, MoverId, ShareId, TagId, TapeId};
use crate::table::{HostFilter, State};

impl Dispatch {
    /// # Panics
    /// If an invariant is violated.
    pub(crate) fn check(&self, cx: &Context) {
        self.movers.check(cx);
        self.check_classes(cx);
        self.check_tags(cx);
        for mover in self.movers.everyone() {
            self.check_slots(cx, mover);
        }
        self.check_run_queues(cx);
        self.check_shares(cx);
        self.check_tapes(cx);
    }

    /// Checks the request counts of each fair share, and of each group of classes that differ only in
    /// priority, share or tape, against the table. Requests that are too large for a mover's buffer count as
    /// queued. Requests on a tape count for their share, but not for their group.
    fn check_shares(&self, cx: &Context) {
        // Count the requests of each share and each group from scratch.
        let mut queued: BTreeMap<(ShareId, usize), u32> = BTreeMap::new();
        let mut restores: BTreeMap<ShareId, u32> = BTreeMap::new();
        let mut groups: BTreeMap<ClassKey, u32> = BTreeMap::new();
        for handle in cx.table.handles() {
            let request = cx.table.at(handle);
            let key = self.classes.at(request.class).key;
            // A plain class has no share and belongs to no group.
            if key.is_plain() {
                continue;
            }
            let is_queued = matches!(request.state, State::Queued | State::Oversized);
            if key.share.is_some() {
                *restores.entry(key.share).or_insert(0) += u32::from(request.kind == Kind::Restore);
                *queued.entry((key.share, key.priority.index())).or_insert(0) += u32::from(is_queued);
            }
            if key.tape.is_some() {
                continue;
            }
            *groups.entry(key.plain()).or_insert(0) += u32::from(is_queued);
        }

        // Compare these counts with those that the scheduler has kept.
        groups.retain(|_, waiting| *waiting > 0);
        for (key, waiting) in &groups {
            assert_eq!(
                self.groups.get(key).map(|group| group.queued),
                Some(*waiting),
                "queued count of a group"
            );
        }
        let filled = self.groups.values().filter(|group| group.queued > 0).count();
        assert_eq!(groups.len(), filled, "number of groups with queued requests");
        assert!(self.groups.values().all(|group| !group.is_empty()), "empty groups must be removed");

        self.shares.check(&queued, &restores);
    }

    /// Checks that the counts of each tape match its requests, and that at most one mover holds it.
    fn check_tapes(&self, cx: &Context) {
        let mut queued: BTreeMap<TapeId, usize> = BTreeMap::new();
        let mut running: BTreeMap<TapeId, u32> = BTreeMap::new();
        for handle in cx.table.handles() {
            let request = cx.table.at(handle);
            if let Some(tape) = self.key_of(cx, handle).known_tape() {
                *queued.entry(tape).or_insert(0) += usize::from(request.state == State::Queued);
                let uses_tape = request.state == State::Running && !cx.table.is_stalled(handle);
                *running.entry(tape).or_insert(0) += u32::from(uses_tape);
            }
        }
        let mut mounted: BTreeMap<TapeId, MoverId> = BTreeMap::new();
        for mover in self.movers.everyone() {
            for &tape in &self.capacities.at(mover).tapes {
                assert_eq!(mounted.insert(tape, mover), None, "at most one mover may hold a tape");
            }
        }
        self.tapes.check(&queued, &running, &mounted);
    }

    /// Checks that the classes (the scheduler's queues) agree with the requests in the table, and panics
    /// otherwise. Every request belongs to one class, but is in that class's list only while it is queued.
    ///
    /// Also checks the position of each class in the run queues, and the hint and user limits of each
    /// request.
    fn check_classes(&self, cx: &Context) {
        // Count all requests and the running requests of each class from scratch.
        let mut counted: BTreeMap<ClassId, (u32, u32)> = BTreeMap::new();
        for handle in cx.table.handles() {
            let request = cx.table.at(handle);
            let (requests, running) = counted.entry(request.class).or_default();
            *requests += 1;
            *running += u32::from(request.state == State::Running);
        }

        // The counters of each class must match the counts above. The list of a class must contain only
        // queued requests of that class.
        let mut queued = BTreeSet::new();
        for id in self.classes.ids() {
            let class = self.classes.at(id);
            assert_eq!(self.classes.find(&class.key), Some(id));
            let references = counted.get(&id).copied().unwrap_or_default();
            assert_eq!(
                (class.requests, class.running),
                references,
                "reference and running counts of a class"
            );
            self.check_sort_key(cx, class);
            cx.table.walk(class.list, |handle| {
                let request = cx.table.at(handle);
                assert_eq!((request.state, request.class), (State::Queued, id));
                queued.insert(handle);
            });
        }

        // Each queued request is in the list of a class. The class of every request has that request's kind,
        // archive id and flags.
        for handle in cx.table.handles() {
            let request = cx.table.at(handle);
            assert_eq!(request.state == State::Queued, queued.contains(&handle));
            assert_eq!(
                self.key_of(cx, handle).list_key(),
                (request.kind, cx.table.archive_id(handle), cx.table.flags(handle))
            );
            self.check_limits(cx, handle);
        }
    }

    /// Checks that the position of a class in the run queues matches its first request.
    fn check_sort_key(&self, cx: &Context, class: &Class) {
        let sorted_since = class.sort_key.map(|sort_key| sort_key.waiting_since);
        let head_since = class.list.head.is_some().then(|| cx.table.waiting_since(class.list.head));
        if class.key.tape.is_none() {
            assert_eq!(
                sorted_since, head_since,
                "a class must be sorted by the due time of its first request"
            );
        } else {
            // When a tape is unmounted, its classes are sorted behind the classes that were already waiting.
            // While no mover may read the tape, its classes are in no run queue.
            assert!(
                sorted_since.is_none() || sorted_since >= head_since,
                "a tape's class must not be due before its first request"
            );
            let is_offered = head_since.is_some() && self.tapes.is_offered(class.key.tape);
            assert_eq!(
                sorted_since.is_some(),
                is_offered,
                "a class must be in the run queues exactly while its tape is available"
            );
        }
        assert_eq!(
            class.is_indexed,
            head_since.is_some(),
            "a class must be listed exactly while it has queued requests"
        );

        // A share's turn is its position in the fair-share order. The turn in a sort key may be outdated,
        // because a class is re-sorted only when it is picked.
        let turn = self.shares.turn(class.key.share, class.key.priority);
        assert!(
            class.sort_key.is_none_or(|sort_key| sort_key.turn <= turn),
            "a share's turn must never decrease"
        );
    }

    /// Checks the request counts and the slots of each batch tag.
    fn check_tags(&self, cx: &Context) {
        // Count the queued and the running requests of each tag from scratch.
        let mut counted: BTreeMap<TagId, (u64, u64)> = BTreeMap::new();
        for handle in cx.table.handles() {
            let request = cx.table.at(handle);
            let (queued, running) = counted.entry(self.classes.at(request.class).key.tag).or_default();
            match request.state {
                State::Queued | State::Oversized => *queued += 1,
                State::Running => *running += 1,
                _ => {}
            }
        }

        for tag in self.tags.ids() {
            let entry = self.tags.at(tag);
            let work = counted.get(&tag).copied().unwrap_or_default();
            assert_eq!(work, (entry.queued, entry.running), "queued and running counts of a tag");
            assert_eq!(
                entry.waiting.is_some(),
                entry.wants_slot(),
                "a tag must be waiting exactly while it needs a slot"
            );
            // The requests of a batch must stay together in one slot. Only requests with an empty tag may use
            // several slots.
            assert!(
                entry.may_hold_several_slots || entry.slots.len() <= 1,
                "a non-empty tag may hold only one slot"
            );
            for (&mover, &slot) in &entry.slots {
                assert_eq!(self.capacities.at(mover).slots[slot as usize].tag, tag);
            }
        }
    }

    /// Checks the batch slots of one mover, and its counts of running requests by tag.
    fn check_slots(&self, cx: &Context, mover: MoverId) {
        let entry = self.movers.at(mover);
        let capacity = self.capacities.at(mover);
        let mut running: BTreeMap<TagId, u32> = BTreeMap::new();
        for handle in cx.table.list_from(entry.active.head) {
            *running.entry(self.key_of(cx, handle).tag).or_insert(0) += 1;
        }
        running.remove(&TagId::NONE);
        assert_eq!(running, capacity.tag_running, "running counts by tag on mover {}", entry.id);

        for (number, slot) in capacity.slots.iter().enumerate() {
            if slot.tag.is_some() {
                assert_eq!(self.tags.at(slot.tag).slots.get(&mover), Some(&(number as u32)));
            }
        }

        // The search for a free slot examines only a limited number of movers, and can miss a slot if there
        // are many movers. This check therefore runs only with few movers.
        if entry.is_connected_mover() && self.has_free_slot(mover) && self.available.everyone.connected < 32 {
            let waiting = self.tags.ids().find(|&tag| self.is_waiting_for(tag, mover));
            assert_eq!(waiting, None, "mover {} has a free slot while a tag is waiting for it", entry.id);
        }
    }

    /// Returns whether the tag is waiting for a slot and could use one on this mover.
    fn is_waiting_for(&self, tag: TagId, mover: MoverId) -> bool {
        let tag = self.tags.at(tag);
        let is_eligible = tag.key.host_filter == HostFilter::Any
            || self.hosts_at(&tag.key.host_filter).contains(&self.movers.at(mover).host);
        tag.waiting.is_some()
            && is_eligible
            && self.accepts_batches(mover, tag.key.archive_id)
            && !tag.slots.contains_key(&mover)
    }

    fn check_run_queues(&self, cx: &Context) {
        self.check_queues_of_hosts(cx, &self.global);
        for set in &self.sets {
            self.check_queues_of_hosts(cx, &set.queues);
        }
        for mover in self.movers.everyone() {
            let host = self.movers.at(mover).host;
            if host.is_some() {
                self.check_queues_of_hosts(cx, &self.hosts.at(host).queues);
            }
        }
    }

    /// Checks the run queues of one host filter.
    fn check_queues_of_hosts(&self, cx: &Context, queues: &RunQueues) {
        self.check_run_queue(cx, &queues.all);
        for of_archive in queues.by_id.values() {
            assert!(!of_archive.is_empty(), "empty run queues must be removed");
            self.check_run_queue(cx, of_archive);
        }

        for priority in 0..queues.all.by_priority.len() {
            let in_archives: usize = queues.by_id.values().map(|queue| count_classes(queue, priority)).sum();
            assert_eq!(
                in_archives,
                count_classes(&queues.all, priority),
                "every class must be in both the shared and the per-archive run queue"
            );
        }
    }

    fn check_run_queue(&self, cx: &Context, run_queue: &RunQueue) {
        for priority in run_queue.by_priority.iter().chain(&run_queue.tapes) {
            for &(sort_key, class) in &priority.by_turn {
                assert_eq!(
                    self.classes.at(class).sort_key,
                    Some(sort_key),
                    "a run queue must hold a class under its current sort key"
                );
            }
        }

        for kind in KINDS {
            let oversized = &run_queue.oversized[kind.array_index()];
            assert_eq!(oversized.by_size.len(), oversized.by_time.len());
            for &(_, _, handle) in &oversized.by_size {
                assert_eq!(cx.table.at(handle).state, State::Oversized);
            }
        }
    }
}

fn count_classes(run_queue: &RunQueue, priority: usize) -> usize {
    run_queue.by_priority[priority].by_turn.len() + run_queue.tapes[priority].by_turn.len()
}
