//! Which requests are more urgent than others.
//!
//! A lane holds the requests that are equally urgent. Each lane but the first has a head start to make up: its requests are
//! due that much later than a blocked reader's that came at the same time, so nothing starves. A lane with a weight has
//! that many of a hundred requests to itself however late the others are.

use std::time::Duration;

use lustreapi_sys::abi::HSM_REQ_BLOCKING;

use super::Dispatch;
use super::queues::ClassKey;
use crate::hsm::action::Kind;
use crate::hsm::collections::NIL;
use crate::hsm::config::{ALL_LANES, LANES, Lane};
use crate::hsm::context::Context;
use crate::hsm::movers::Movers;
use crate::hsm::table::{Handle, Place, find_tag, hint_value, without_nuls};

/// Where a request stands among others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rank {
    pub lane: Lane,
    pub share: u32,
    pub tape: u32,
    /// Which movers may have it, if its location says so.
    pub place: Option<Place>,
}

/// What the lanes owe each other.
#[derive(Debug, Default)]
pub struct Dues {
    /// Hundredths of requests that each lane is behind its weight.
    behind: [i64; LANES],
    /// The file system is so full that archives go first.
    pub full: bool,
}

/// A lane that is a whole request behind its weight goes first.
const WHOLE: i64 = 100;
/// No lane is ever more than this behind or ahead.
const MOST_BEHIND: i64 = 100 * WHOLE;

impl Dispatch {
    /// How much later requests of a lane are due than those of the first that came at the same time, in nanoseconds.
    fn head_start(&self, cx: &Context, lane: Lane) -> u64 {
        let ageing = &cx.config.ageing;
        let delay = match (lane, &cx.config.priorities) {
            (Lane::Remove, _) => ageing.remove,
            (Lane::Archive, _) => ageing.archive,
            (Lane::Restore, Some(priorities)) => priorities.restore,
            (Lane::Bulk, Some(priorities)) => priorities.bulk,
            (Lane::Blocked | Lane::Restore | Lane::Bulk, _) => Duration::ZERO,
        };
        // Archives make room for what the others bring in.
        let delay = match (self.dues.full, lane) {
            (false, _) => delay,
            (true, Lane::Archive) => Duration::ZERO,
            (true, _) => delay.saturating_add(ageing.archive),
        };
        u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX)
    }

    /// The lane of a request with this data whose share is known.
    pub(super) fn lane_of(&self, cx: &Context, kind: Kind, flags: u64, data: u32, share: u32) -> Lane {
        let Some(priorities) = cx.config.priorities.as_ref().filter(|_| kind == Kind::Restore) else {
            return Lane::of(kind);
        };
        let bytes = &cx.table.data(data).bytes;
        if flags & HSM_REQ_BLOCKING != 0 || (priorities.blocked_without_data && bytes.is_empty()) {
            return Lane::Blocked;
        }
        let hinted = priorities.bulk_hint.as_deref().is_some_and(|hint| is_hinted(bytes, hint));
        let many = priorities.bulk_restores > 0
            && share != NIL
            && self.shares.at(share).restores >= priorities.bulk_restores;
        if hinted || many || is_hinted(bytes, crate::hsm::restore_ahead::HINT) {
            Lane::Bulk
        } else {
            Lane::Restore
        }
    }

    /// Where a request stands when its class is worked out again.
    pub(super) fn rank_again(
        &mut self,
        cx: &mut Context,
        movers: &Movers,
        key: &ClassKey,
        handle: Handle,
        data: u32,
    ) -> Rank {
        let share = self.share_again(cx, key, handle, data);
        let lane = self.lane_of(cx, key.kind, key.flags, data, share);
        // What was one of many stays it, though there may be fewer now.
        let many = key.lane == Lane::Bulk && lane == Lane::Restore && cx.config.priorities.is_some();
        let (tape, place) = self.location_again(cx, movers, key, handle);
        Rank { lane: if many { Lane::Bulk } else { lane }, share, tape, place }
    }

    /// Whether the lane is behind its weight.
    fn is_behind(&self, lane: Lane) -> bool {
        self.dues.behind[lane.at()] >= WHOLE
    }

    /// A request of `lane` is given to a mover; `waiting` are the lanes from which it could have had one.
    pub(super) fn pay(&mut self, cx: &Context, lane: Lane, waiting: [bool; LANES]) {
        let Some(priorities) = &cx.config.priorities else {
            return;
        };
        for other in ALL_LANES {
            let weight = i64::from(priorities.weights[other.at()]);
            let behind = &mut self.dues.behind[other.at()];
            if weight == 0 {
                *behind = 0;
                continue;
            }
            if other == lane {
                *behind = (*behind + weight - WHOLE).max(-MOST_BEHIND);
            } else if waiting[other.at()] {
                *behind = (*behind + weight).min(MOST_BEHIND);
            }
        }
    }

    /// How full the file system is, in percent.
    pub fn space_used(&mut self, cx: &Context, percent: u8) {
        /// It must be that much emptier before archives no longer go first.
        const HYSTERESIS: u8 = 2;
        let Some(limit) = cx.config.archives_first_when_full else {
            self.dues.full = false;
            return;
        };
        let full = percent >= limit || (self.dues.full && percent.saturating_add(HYSTERESIS) > limit);
        if full != self.dues.full {
            tracing::warn!(
                percent,
                limit,
                full,
                "how full the file system is decides whether archives go first"
            );
        }
        self.dues.full = full;
    }
}

/// Whether the data has this hint, `NAME=VALUE`.
fn is_hinted(data: &[u8], hint: &str) -> bool {
    let data = without_nuls(data);
    match hint.split_once('=') {
        Some((name, value)) => hint_value(data, format!("{name}=").as_bytes()) == Some(value.as_bytes()),
        None => find_tag(data, hint.as_bytes()).is_some(),
    }
}

/// The first of what waits in each lane.
#[derive(Debug)]
pub struct Ballot<P> {
    lanes: [Option<Candidate<P>>; LANES],
}

#[derive(Debug)]
struct Candidate<P> {
    /// When the first of the whole lane is due.
    due: u64,
    /// Standing of the one to be taken.
    order: (u64, u64, i64),
    pick: P,
}

impl<P> Ballot<P> {
    pub fn new() -> Self {
        Self { lanes: [const { None }; LANES] }
    }

    /// Adds what could be taken from a lane: when the first of the lane is due, and the turn, due time and timestamp of
    /// what would be taken. Of equals the first added is kept.
    pub fn add(&mut self, lane: Lane, due: u64, order: (u64, u64, i64), pick: P) {
        match &mut self.lanes[lane.at()] {
            Some(best) => {
                best.due = best.due.min(due);
                if order < best.order {
                    best.order = order;
                    best.pick = pick;
                }
            }
            none => *none = Some(Candidate { due, order, pick }),
        }
    }

    /// The lanes that have something.
    pub fn waiting(&self) -> [bool; LANES] {
        [0, 1, 2, 3, 4].map(|lane: usize| self.lanes[lane].is_some())
    }

    /// What goes first: of a lane that is behind its weight, else of the lane that is due first.
    pub(super) fn elect(mut self, cx: &Context, dispatch: &Dispatch) -> Option<P> {
        let due = |lane: &Lane| {
            let due = self.lanes[lane.at()].as_ref().map_or(u64::MAX, |candidate| candidate.due);
            (!dispatch.is_behind(*lane), due.saturating_add(dispatch.head_start(cx, *lane)), *lane)
        };
        let first = ALL_LANES.into_iter().filter(|lane| self.lanes[lane.at()].is_some()).min_by_key(due)?;
        self.lanes[first.at()].take().map(|candidate| candidate.pick)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hsm::action::KINDS;

    #[test]
    fn lanes_have_names_and_kinds() {
        for (at, lane) in ALL_LANES.into_iter().enumerate() {
            assert_eq!(lane.at(), at);
            assert_eq!(Lane::from_name(lane.name()), Some(lane));
            let kinds = KINDS.into_iter();
            assert_eq!(kinds.filter(|&kind| Lane::all_of(kind).any(|of| of == lane)).count(), 1);
        }
        assert_eq!(Lane::from_name("urgent"), None);
    }

    #[test]
    fn hints_are_found_whole() {
        let cases = [
            ("class=bulk", "class=bulk", true),
            ("a=b,class=bulk\0", "class=bulk", true),
            ("class=bulky", "class=bulk", false),
            ("myclass=bulk", "class=bulk", false),
            ("bulk", "bulk", true),
            ("bulky", "bulk", false),
            ("", "bulk", false),
        ];
        for (data, hint, want) in cases {
            assert_eq!(is_hinted(data.as_bytes(), hint), want, "{hint} in {data}");
        }
    }
}
