//! Which requests are more urgent than others.
//!
//! A priority class holds the requests that are equally urgent. Each but the first has a head start to make up: its requests
//! are due that much later than a blocked reader's that came at the same time, so nothing starves. One with a weight has that
//! many of a hundred requests to itself however late the others are.

use std::time::Duration;

use coordinatool_hsm_protocol::action::Kind;
use lustreapi_sys::abi::HSM_REQ_BLOCKING;

use super::Dispatch;
use super::queues::ListKey;
use crate::config::{ALL_PRIORITIES, PRIORITIES, Priority};
use crate::context::Context;
use crate::ids::{DataId, Handle, ShareId, TapeId};
use crate::table::{Place, find_tag, hint_value, without_nuls};

/// Where a request stands among others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rank {
    pub priority: Priority,
    pub share: ShareId,
    pub tape: TapeId,
    /// Which movers may have it, if its location says so.
    pub place: Option<Place>,
}

/// What the priority classes owe each other.
#[derive(Debug, Default)]
pub struct Deficits {
    /// Hundredths of requests that each priority class is behind its weight.
    behind: [i64; PRIORITIES],
    /// The file system is so full that archives go first.
    pub full: bool,
}

/// A priority class that is a whole request behind its weight goes first.
const WHOLE: i64 = 100;
/// No priority class is ever more than this behind or ahead.
const MOST_BEHIND: i64 = 100 * WHOLE;

impl Dispatch {
    /// How much later requests of a priority class are due than those of the first that came at the same time, in nanoseconds.
    fn head_start(&self, cx: &Context, priority: Priority) -> u64 {
        let ageing = &cx.config.ageing;
        let delay = match (priority, &cx.config.priorities) {
            (Priority::Remove, _) => ageing.remove,
            (Priority::Archive, _) => ageing.archive,
            (Priority::Restore, Some(priorities)) => priorities.restore,
            (Priority::Bulk, Some(priorities)) => priorities.bulk,
            (Priority::Blocked | Priority::Restore | Priority::Bulk, _) => Duration::ZERO,
        };
        // Archives make room for what the others bring in.
        let delay = match (self.deficits.full, priority) {
            (false, _) => delay,
            (true, Priority::Archive) => Duration::ZERO,
            (true, _) => delay.saturating_add(ageing.archive),
        };
        u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX)
    }

    /// The priority class of a request with this data whose share is known.
    pub(super) fn priority_of(
        &self,
        cx: &Context,
        (kind, _, flags): ListKey,
        data: DataId,
        share: ShareId,
    ) -> Priority {
        let Some(priorities) = cx.config.priorities.as_ref().filter(|_| kind == Kind::Restore) else {
            return Priority::of(kind);
        };
        let bytes = &cx.table.data.at(data).bytes;
        if flags & HSM_REQ_BLOCKING != 0 || (priorities.blocked_without_data && bytes.is_empty()) {
            return Priority::Blocked;
        }
        let hinted = priorities.bulk_hint.as_deref().is_some_and(|hint| is_hinted(bytes, hint));
        let many = priorities.bulk_restores > 0
            && share.is_some()
            && self.shares.at(share).restores >= priorities.bulk_restores;
        if hinted || many || is_hinted(bytes, crate::restore_ahead::HINT) {
            Priority::Bulk
        } else {
            Priority::Restore
        }
    }

    /// Where a request stands when its class is worked out again.
    pub(super) fn rank_again(&mut self, cx: &mut Context, handle: Handle) -> Rank {
        let data = cx.table.at(handle).data;
        self.plan(cx, data);
        let key = *self.key_of(cx, handle);
        let share = self.share_again(cx, &key, handle, data);
        let priority = self.priority_of(cx, key.list_key(), data, share);
        // What was one of many stays it, though there may be fewer now.
        let many =
            key.priority == Priority::Bulk && priority == Priority::Restore && cx.config.priorities.is_some();
        let (tape, place) = self.location_again(cx, &key, handle);
        Rank { priority: if many { Priority::Bulk } else { priority }, share, tape, place }
    }

    /// Whether the priority class is behind its weight.
    fn is_behind(&self, priority: Priority) -> bool {
        self.deficits.behind[priority.at()] >= WHOLE
    }

    /// A request of `priority class` is given to a mover; `waiting` are the priority classes from which it could have had one.
    pub(super) fn charge_priority(&mut self, cx: &Context, priority: Priority, waiting: [bool; PRIORITIES]) {
        let Some(priorities) = &cx.config.priorities else {
            return;
        };
        for other in ALL_PRIORITIES {
            let weight = i64::from(priorities.weights[other.at()]);
            let behind = &mut self.deficits.behind[other.at()];
            if weight == 0 {
                *behind = 0;
                continue;
            }
            if other == priority {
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
            self.deficits.full = false;
            return;
        };
        let full = percent >= limit || (self.deficits.full && percent.saturating_add(HYSTERESIS) > limit);
        if full != self.deficits.full {
            tracing::warn!(
                percent,
                limit,
                full,
                "how full the file system is decides whether archives go first"
            );
        }
        self.deficits.full = full;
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

/// The first of what waits in each priority class.
#[derive(Debug)]
pub struct Candidates<P> {
    by_priority: [Option<Candidate<P>>; PRIORITIES],
}

#[derive(Debug)]
struct Candidate<P> {
    /// When the first of the whole priority class is due.
    due: u64,
    /// Sort key of the one to be taken.
    order: (u64, u64, i64),
    pick: P,
}

impl<P> Candidates<P> {
    pub(super) fn new() -> Self {
        Self { by_priority: [const { None }; PRIORITIES] }
    }

    /// Adds what could be taken from a priority class: when the first of the priority class is due, and the turn, due time and
    /// timestamp of what would be taken. Of equals the first added is kept.
    pub(super) fn add(&mut self, priority: Priority, due: u64, order: (u64, u64, i64), pick: P) {
        match &mut self.by_priority[priority.at()] {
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

    /// The priority classes that have something.
    pub(super) fn waiting(&self) -> [bool; PRIORITIES] {
        [0, 1, 2, 3, 4].map(|priority: usize| self.by_priority[priority].is_some())
    }

    /// What goes first: of a priority class that is behind its weight, else of the priority class that is due first.
    pub(super) fn best(mut self, cx: &Context, dispatch: &Dispatch) -> Option<P> {
        let due = |priority: &Priority| {
            let due = self.by_priority[priority.at()].as_ref().map_or(u64::MAX, |candidate| candidate.due);
            (
                !dispatch.is_behind(*priority),
                due.saturating_add(dispatch.head_start(cx, *priority)),
                *priority,
            )
        };
        let first = ALL_PRIORITIES
            .into_iter()
            .filter(|priority| self.by_priority[priority.at()].is_some())
            .min_by_key(due)?;
        self.by_priority[first.at()].take().map(|candidate| candidate.pick)
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_hsm_protocol::action::KINDS;

    use super::*;

    #[test]
    fn priorities_have_names_and_kinds() {
        for (at, priority) in ALL_PRIORITIES.into_iter().enumerate() {
            assert_eq!(priority.at(), at);
            assert_eq!(Priority::from_name(priority.name()), Some(priority));
            let kinds = KINDS.into_iter();
            assert_eq!(kinds.filter(|&kind| Priority::all_of(kind).any(|of| of == priority)).count(), 1);
        }
        assert_eq!(Priority::from_name("urgent"), None);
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
