//! The request queues, and the ordered sets from which movers choose.
//!
//! Requests that every scheduling decision treats alike share a class, which is a FIFO queue. Run queues
//! order the classes by the age of their first request. To serve a mover, only the first class of a few
//! run queues is examined. The cost is therefore logarithmic in the number of classes and independent of the
//! number of requests.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_hsm_protocol::action::Kind;

use super::priorities::NO_TURN;
use crate::config::{PRIORITIES, Priority};
use crate::ids::{ClassId, Handle, ShareId, TagId, TapeId};
use crate::table::{HostFilter, List};

/// The attributes that all requests of a class share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ClassKey {
    pub kind: Kind,
    pub archive_id: u32,
    pub flags: u64,
    pub host_filter: HostFilter,
    /// The batch tag, or `NONE` if the requests are not batched.
    pub tag: TagId,
    pub priority: Priority,
    /// The owner's share, or `NONE` if fair share is off.
    pub share: ShareId,
    /// The tape that holds the archived copies, or `NONE`.
    pub tape: TapeId,
}

impl ClassKey {
    pub(super) fn list_key(&self) -> ListKey {
        (self.kind, self.archive_id, self.flags)
    }

    /// Returns the key of a plain class, which has the default priority and no share or tape.
    pub(super) fn new((kind, archive_id, flags): ListKey, host_filter: HostFilter, tag: TagId) -> Self {
        Self {
            kind,
            archive_id,
            flags,
            host_filter,
            tag,
            priority: Priority::of(kind),
            share: ShareId::NONE,
            tape: TapeId::NONE,
        }
    }

    /// Returns the key of a plain class whose requests belong to no batch.
    pub(super) fn unbatched(list_key: ListKey, host_filter: HostFilter) -> Self {
        Self::new(list_key, host_filter, TagId::NONE)
    }

    /// Returns the tape, unless there is none or the locator has not replied yet.
    pub(super) fn known_tape(&self) -> Option<TapeId> {
        Some(self.tape).filter(|&tape| tape.is_some() && tape != TapeId::AWAITING_LOCATOR)
    }

    /// Returns this key with the default priority and without share and tape.
    pub(super) fn plain(&self) -> Self {
        Self { priority: Priority::of(self.kind), share: ShareId::NONE, tape: TapeId::NONE, ..*self }
    }

    /// Returns whether the class has the default priority and no share or tape.
    pub(super) fn is_plain(&self) -> bool {
        *self == self.plain()
    }
}

/// The position of a class in a run queue. The lowest key goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SortKey {
    /// The virtual time of the share's next turn, or [`NO_TURN`] if fair share is off.
    pub turn: u64,
    /// The time since which the class's first request has been waiting.
    pub waiting_since: u64,
}

/// A FIFO queue of requests that the scheduler treats alike.
#[derive(Debug)]
pub(crate) struct Class {
    pub key: ClassKey,
    pub list: List,
    /// The number of requests that belong to this class, in any state.
    pub requests: u32,
    /// The number of this class's requests that are running.
    pub running: u32,
    /// The key under which the class is in its run queues, or `None` if it is in none.
    pub sort_key: Option<SortKey>,
    /// Whether the class is in the indexes of non-empty classes.
    pub is_indexed: bool,
}

/// Requests that did not fit into the receive buffer of a mover.
#[derive(Debug, Default)]
pub(crate) struct Oversized {
    /// Ordered by (size in bytes, sequence number, handle).
    pub by_size: BTreeSet<(u64, u64, Handle)>,
    /// Ordered by (time of admission, sequence number, handle).
    pub by_time: BTreeSet<(u64, u64, Handle)>,
}

impl Oversized {
    /// Returns a request of at most `max_bytes`: the oldest if all fit, otherwise the
    /// smallest.
    pub(super) fn first_within(&self, max_bytes: u64) -> Option<Handle> {
        let &(largest, _, _) = self.by_size.last()?;
        if largest <= max_bytes {
            return self.by_time.first().map(|&(_, _, handle)| handle);
        }

        let &(smallest, _, handle) = self.by_size.first()?;
        (smallest <= max_bytes).then_some(handle)
    }
}

/// The classes that have one priority.
#[derive(Debug, Default)]
pub(crate) struct PriorityQueue {
    /// All classes, in the order in which they are served.
    pub by_turn: BTreeSet<(SortKey, ClassId)>,
    /// The classes that have a share, oldest first. `by_turn` is ordered by the shares' turns, so it cannot
    /// give the oldest class.
    by_age: BTreeSet<(u64, ClassId)>,
}

impl PriorityQueue {
    fn insert(&mut self, sort_key: SortKey, class: ClassId) {
        self.by_turn.insert((sort_key, class));
        if sort_key.turn != NO_TURN {
            self.by_age.insert((sort_key.waiting_since, class));
        }
    }

    fn remove(&mut self, sort_key: SortKey, class: ClassId) {
        self.by_turn.remove(&(sort_key, class));
        if sort_key.turn != NO_TURN {
            self.by_age.remove(&(sort_key.waiting_since, class));
        }
    }

    /// Moves a class from the sort key `old` to `new`. `None` means that it is not in the queue.
    pub(super) fn resort(&mut self, class: ClassId, old: Option<SortKey>, new: Option<SortKey>) {
        if let Some(old) = old {
            self.remove(old, class);
        }
        if let Some(new) = new {
            self.insert(new, class);
        }
    }

    /// Returns the time at which the oldest request in this queue's classes began to wait.
    pub(super) fn oldest_since(&self) -> Option<u64> {
        let plain = self
            .by_turn
            .first()
            .filter(|(sort_key, _)| sort_key.turn == NO_TURN)
            .map(|(first, _)| first.waiting_since);
        let shared = self.by_age.first().map(|&(waiting_since, _)| waiting_since);
        plain.into_iter().chain(shared).min()
    }
}

/// One queue of classes per priority.
pub(crate) type ByPriority = [PriorityQueue; PRIORITIES];

/// Inserts `value` into the set if `member` is true, and removes it otherwise.
pub(super) fn set_member<T: Ord>(set: &mut BTreeSet<T>, value: T, member: bool) {
    if member {
        set.insert(value);
    } else {
        set.remove(&value);
    }
}

/// Classes that differ only in priority, share and tape. The plain class itself is not included.
#[derive(Debug, Default)]
pub(crate) struct Group {
    pub by_priority: ByPriority,
    /// The classes of tapes that are ready to be mounted.
    pub tapes: ByPriority,
    /// The number of queued requests for which no tape is known.
    pub queued: u32,
}

impl Group {
    pub(super) fn is_empty(&self) -> bool {
        self.queued == 0
            && self.by_priority.iter().chain(&self.tapes).all(|priority| priority.by_turn.is_empty())
    }
}

/// The work that is ready for a set of movers.
#[derive(Debug, Default)]
pub(crate) struct RunQueue {
    /// The non-empty classes whose requests have no known tape.
    pub by_priority: ByPriority,
    /// The classes of tapes that are ready to be mounted.
    pub tapes: ByPriority,
    /// Oversized requests, by kind.
    pub oversized: [Oversized; 3],
    /// Tags that wait for a slot, as (sequence number at which they started to wait, tag).
    pub tags: BTreeSet<(u64, TagId)>,
}

impl RunQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.by_priority.iter().chain(&self.tapes).all(|priority| priority.by_turn.is_empty())
            && self.oversized.iter().all(|oversized| oversized.by_size.is_empty())
            && self.tags.is_empty()
    }
}

/// The run queues of one [`HostFilter`].
#[derive(Debug, Default)]
pub(crate) struct RunQueues {
    /// For movers that serve all archives.
    pub all: RunQueue,
    /// For movers that serve specific archives, by archive id.
    pub by_id: BTreeMap<u32, RunQueue>,
}

impl RunQueues {
    /// Applies `change` to the run queue for all archives, and to the run queue for `archive_id`.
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

/// The kind, archive id and flags of a request. Requests with the same key can share a work list.
pub(super) type ListKey = (Kind, u32, u64);
