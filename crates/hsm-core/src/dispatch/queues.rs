//! Queues of requests and the ordered sets from which movers choose.
//!
//! Requests that any scheduling decision treats alike share a class, a FIFO. Classes are in run queues, ordered by the time at
//! which their first request is due; a mover looks at the first class of a few run queues. So choosing costs the
//! logarithm of the number of classes, however many requests are queued.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_hsm_protocol::action::Kind;

use crate::config::{PRIORITIES, Priority};
use crate::ids::{ClassId, Handle, ShareId, TagId, TapeId};
use crate::table::{List, Place};

/// What the requests of a class have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClassKey {
    pub kind: Kind,
    pub archive_id: u32,
    pub flags: u64,
    pub place: Place,
    /// The tag whose slot it needs, `NONE` for none.
    pub tag: TagId,
    /// How urgent it is.
    pub priority: Priority,
    /// Whose requests they are, `NONE` where that does not matter.
    pub share: ShareId,
    /// On what tape their data lies, `NONE` for none.
    pub tape: TapeId,
}

impl ClassKey {
    pub(super) fn list_key(&self) -> ListKey {
        (self.kind, self.archive_id, self.flags)
    }

    /// The key of a plain class.
    pub(super) fn new((kind, archive_id, flags): ListKey, place: Place, tag: TagId) -> Self {
        Self {
            kind,
            archive_id,
            flags,
            place,
            tag,
            priority: Priority::of(kind),
            share: ShareId::NONE,
            tape: TapeId::NONE,
        }
    }

    /// Their tape, if they are on one and it is known which.
    pub(super) fn known_tape(&self) -> Option<TapeId> {
        Some(self.tape).filter(|&tape| tape.is_some() && tape != TapeId::PENDING)
    }

    /// The class for requests that only priorities, shares and tapes tell apart from these.
    pub(super) fn plain(&self) -> Self {
        Self { priority: Priority::of(self.kind), share: ShareId::NONE, tape: TapeId::NONE, ..*self }
    }

    /// Whether no priority, share or tape tells these requests apart from others.
    pub(super) fn is_plain(&self) -> bool {
        *self == self.plain()
    }
}

/// Where a class lies among others: the lowest goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SortKey {
    /// Virtual time of its share's next turn, 0 where there are no shares.
    pub turn: u64,
    /// When its first request is due.
    pub due: u64,
}

/// Requests that are treated alike, oldest first.
#[derive(Debug)]
pub struct Class {
    pub key: ClassKey,
    pub list: List,
    /// Requests that belong to this class, wherever they are.
    pub refs: u32,
    /// Of these, how many movers have.
    pub running: u32,
    /// How it lies in its run queues.
    pub sort_key: Option<SortKey>,
    /// It has requests and is known where such classes are.
    pub listed: bool,
}

/// Requests that are larger than the buffer of a mover that met them.
#[derive(Debug, Default)]
pub struct Oversized {
    /// (bytes, sequence, request).
    pub by_cost: BTreeSet<(u64, u64, Handle)>,
    /// (due, sequence, request).
    pub by_time: BTreeSet<(u64, u64, Handle)>,
}

/// Classes of one priority class.
#[derive(Debug, Default)]
pub struct PriorityQueue {
    /// (sort key, class): whose turn it is.
    pub by_turn: BTreeSet<(SortKey, ClassId)>,
    /// (due, class) of those with shares: how late the priority class is.
    by_due: BTreeSet<(u64, ClassId)>,
}

impl PriorityQueue {
    fn insert(&mut self, sort_key: SortKey, class: ClassId) {
        self.by_turn.insert((sort_key, class));
        if sort_key.turn != 0 {
            self.by_due.insert((sort_key.due, class));
        }
    }

    fn remove(&mut self, sort_key: SortKey, class: ClassId) {
        self.by_turn.remove(&(sort_key, class));
        if sort_key.turn != 0 {
            self.by_due.remove(&(sort_key.due, class));
        }
    }

    /// Moves a class from one sort key to another; with `None` it is not in the queue.
    pub(super) fn resort(&mut self, class: ClassId, old: Option<SortKey>, new: Option<SortKey>) {
        if let Some(old) = old {
            self.remove(old, class);
        }
        if let Some(new) = new {
            self.insert(new, class);
        }
    }

    /// When the first of all requests is due.
    pub(super) fn due(&self) -> Option<u64> {
        let plain =
            self.by_turn.first().filter(|(sort_key, _)| sort_key.turn == 0).map(|(first, _)| first.due);
        let shared = self.by_due.first().map(|&(due, _)| due);
        plain.into_iter().chain(shared).min()
    }
}

/// Classes by priority class.
pub type ByPriority = [PriorityQueue; PRIORITIES];

/// Puts something into a set, or takes it out.
pub(super) fn set_member<T: Ord>(set: &mut BTreeSet<T>, value: T, member: bool) {
    if member {
        set.insert(value);
    } else {
        set.remove(&value);
    }
}

/// Classes that differ in priority, share and tape only; the plain one is not here.
#[derive(Debug, Default)]
pub struct Group {
    pub by_priority: ByPriority,
    /// Those of tapes that are ready to be mounted.
    pub tapes: ByPriority,
    /// Requests that wait, those on tapes apart.
    pub queued: u32,
}

impl Group {
    pub(super) fn is_empty(&self) -> bool {
        self.queued == 0
            && self.by_priority.iter().chain(&self.tapes).all(|priority| priority.by_turn.is_empty())
    }
}

/// What lies ready for some movers.
#[derive(Debug, Default)]
pub struct RunQueue {
    /// Classes with requests.
    pub by_priority: ByPriority,
    /// Those of tapes that are ready to be mounted.
    pub tapes: ByPriority,
    /// For each kind.
    pub oversized: [Oversized; 3],
    /// Tags that want a slot: (since, tag).
    pub tags: BTreeSet<(u64, TagId)>,
}

impl RunQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.by_priority.iter().chain(&self.tapes).all(|priority| priority.by_turn.is_empty())
            && self.oversized.iter().all(|oversized| oversized.by_cost.is_empty())
            && self.tags.is_empty()
    }
}

/// Everything of one [`Place`].
#[derive(Debug, Default)]
pub struct RunQueues {
    /// For movers that serve all archives.
    pub all: RunQueue,
    /// For movers that serve some.
    pub by_id: BTreeMap<u32, RunQueue>,
}

impl RunQueues {
    /// Does something to both run queues in which work for this archive lies.
    pub(super) fn update(&mut self, archive_id: u32, mut change: impl FnMut(&mut RunQueue)) {
        change(&mut self.all);
        let run_queue = self.by_id.entry(archive_id).or_default();
        change(run_queue);
        if run_queue.is_empty() {
            self.by_id.remove(&archive_id);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }
}

/// Requests that may go into one answer.
pub(super) type ListKey = (Kind, u32, u64);
