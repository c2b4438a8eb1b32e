//! Queues of requests and the ordered sets from which movers choose.
//!
//! Requests that any scheduling decision treats alike share a class, a FIFO. Classes lie on shelves, ordered by the time at
//! which their first request is due; a mover looks at the first class of a few shelves. So choosing costs the
//! logarithm of the number of classes, however many requests are queued.

use std::collections::{BTreeMap, BTreeSet};

use crate::hsm::action::Kind;
use crate::hsm::collections::NIL;
use crate::hsm::config::{LANES, Lane};
use crate::hsm::table::{Handle, List, Place};

/// What the requests of a class have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClassKey {
    pub kind: Kind,
    pub archive_id: u32,
    pub flags: u64,
    pub place: Place,
    /// The tag whose slot it needs, `NIL` for none.
    pub tag: u32,
    /// How urgent it is.
    pub lane: Lane,
    /// Whose requests they are, `NIL` where that does not matter.
    pub share: u32,
    /// On what tape their data lies, `NIL` for none.
    pub tape: u32,
}

impl ClassKey {
    pub(super) fn pair(&self) -> Pair {
        (self.kind, self.archive_id, self.flags)
    }

    /// The class for requests that only priorities, shares and tapes tell apart from these.
    pub fn plain(&self) -> Self {
        Self { lane: Lane::of(self.kind), share: NIL, tape: NIL, ..*self }
    }

    /// Whether no priority, share or tape tells these requests apart from others.
    pub fn is_plain(&self) -> bool {
        *self == self.plain()
    }
}

/// Where a class lies among others: the lowest goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Standing {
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
    /// How it lies on its shelves.
    pub standing: Option<Standing>,
    /// It has requests and is known where such classes are.
    pub listed: bool,
}

/// Requests that are larger than the buffer of a mover that met them.
#[derive(Debug, Default)]
pub struct Parked {
    /// (bytes, sequence, request).
    pub by_cost: BTreeSet<(u64, u64, Handle)>,
    /// (due, sequence, request).
    pub by_time: BTreeSet<(u64, u64, Handle)>,
}

/// Classes of one lane.
#[derive(Debug, Default)]
pub struct LaneQueue {
    /// (standing, class): whose turn it is.
    pub by_turn: BTreeSet<(Standing, u32)>,
    /// (due, class) of those with shares: how late the lane is.
    by_due: BTreeSet<(u64, u32)>,
}

impl LaneQueue {
    fn insert(&mut self, standing: Standing, class: u32) {
        self.by_turn.insert((standing, class));
        if standing.turn != 0 {
            self.by_due.insert((standing.due, class));
        }
    }

    fn remove(&mut self, standing: Standing, class: u32) {
        self.by_turn.remove(&(standing, class));
        if standing.turn != 0 {
            self.by_due.remove(&(standing.due, class));
        }
    }

    /// When the first of all requests is due.
    pub fn due(&self) -> Option<u64> {
        let plain =
            self.by_turn.first().filter(|(standing, _)| standing.turn == 0).map(|(first, _)| first.due);
        let shared = self.by_due.first().map(|&(due, _)| due);
        plain.into_iter().chain(shared).min()
    }
}

/// Classes by lane.
pub type Lanes = [LaneQueue; LANES];

/// Moves a class from one standing to another.
pub(super) fn restand(lanes: &mut Lanes, lane: Lane, id: u32, old: Option<Standing>, new: Option<Standing>) {
    let lane = &mut lanes[lane.at()];
    if let Some(old) = old {
        lane.remove(old, id);
    }
    if let Some(new) = new {
        lane.insert(new, id);
    }
}

/// Classes that differ in priority, share and tape only; the plain one is not here.
#[derive(Debug, Default)]
pub struct Group {
    pub lanes: Lanes,
    /// Those of tapes that are ready to be mounted.
    pub tapes: Lanes,
    /// Requests that wait, those on tapes apart.
    pub queued: u32,
}

impl Group {
    pub fn is_empty(&self) -> bool {
        self.queued == 0 && self.lanes.iter().chain(&self.tapes).all(|lane| lane.by_turn.is_empty())
    }
}

/// What lies ready for some movers.
#[derive(Debug, Default)]
pub struct Shelf {
    /// Classes with requests.
    pub lanes: Lanes,
    /// Those of tapes that are ready to be mounted.
    pub tapes: Lanes,
    /// For each kind.
    pub parked: [Parked; 3],
    /// Tags that want a slot: (since, tag).
    pub tags: BTreeSet<(u64, u32)>,
}

impl Shelf {
    pub fn is_empty(&self) -> bool {
        self.lanes.iter().chain(&self.tapes).all(|lane| lane.by_turn.is_empty())
            && self.parked.iter().all(|parked| parked.by_cost.is_empty())
            && self.tags.is_empty()
    }
}

/// Everything of one [`Place`].
#[derive(Debug, Default)]
pub struct Pool {
    /// For movers that serve all archives.
    pub all: Shelf,
    /// For movers that serve some.
    pub by_id: BTreeMap<u32, Shelf>,
}

impl Pool {
    /// Does something to both shelves on which work for this archive lies.
    pub(super) fn update(&mut self, archive_id: u32, mut change: impl FnMut(&mut Shelf)) {
        change(&mut self.all);
        let shelf = self.by_id.entry(archive_id).or_default();
        change(shelf);
        if shelf.is_empty() {
            self.by_id.remove(&archive_id);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }
}

/// Requests that may go into one answer.
pub(super) type Pair = (Kind, u32, u64);
