//! Orders requests by priority.
//!
//! A priority class holds equally urgent requests. A request's due time is its arrival time plus the delay of
//! its class. The first class, restores for which a reader is blocked, normally has no delay. Old requests of
//! a less urgent class therefore overtake new urgent requests, which prevents starvation. A class with a
//! weight gets at least that percentage of all dispatches, regardless of due times.

use std::time::Duration;

use coordinatool_hsm_protocol::action::Kind;
use lustreapi_sys::abi::HSM_REQ_BLOCKING;

use super::Dispatch;
use super::locations::RequestLocation;
use super::queues::ListKey;
use crate::config::{ALL_PRIORITIES, PRIORITIES, Priority};
use crate::context::Context;
use crate::ids::{DataId, Handle, ShareId, TapeId};
use crate::table::{HostFilter, find_tag, hint_value, without_nuls};

/// The scheduling attributes of a request that can change after admission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rank {
    pub priority: Priority,
    pub share: ShareId,
    pub tape: TapeId,
    /// The movers that may run the request, if its location restricts them.
    pub host_filter: Option<HostFilter>,
}

/// Tracks how far each priority class is behind its guaranteed percentage.
#[derive(Debug, Default)]
pub(crate) struct Deficits {
    /// The deficit of each priority class, in hundredths of a request.
    behind: [i64; PRIORITIES],
    /// The file system is so full that archives go first.
    pub full: bool,
}

/// One request in the unit of deficits. A deficit is how far a priority class is behind its guaranteed
/// percentage. A class that is at least one request behind goes first.
const ONE_REQUEST: i64 = 100;
/// The maximum deficit or surplus of a priority class: 100 requests.
const MAX_DEFICIT: i64 = 100 * ONE_REQUEST;

impl Dispatch {
    /// Returns the delay that is added to the due times of a priority class, in nanoseconds.
    fn due_delay_ns(&self, cx: &Context, priority: Priority) -> u64 {
        let ageing = &cx.config.ageing;
        let delay = match (priority, &cx.config.priorities) {
            (Priority::Remove, _) => ageing.remove,
            (Priority::Archive, _) => ageing.archive,
            (Priority::Restore, Some(priorities)) => priorities.restore,
            (Priority::Bulk, Some(priorities)) => priorities.bulk,
            (Priority::Blocked | Priority::Restore | Priority::Bulk, _) => Duration::ZERO,
        };
        // On a full file system, archives go first, because they allow space to be freed for restores.
        let delay = match (self.deficits.full, priority) {
            (false, _) => delay,
            (true, Priority::Archive) => Duration::ZERO,
            (true, _) => delay.saturating_add(ageing.archive),
        };
        u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX)
    }

    /// Returns the priority class of a request, based on its flags, data and share.
    ///
    /// These matter only for a restore with `priorities on`. Any other request gets the default class of its
    /// kind.
    pub(super) fn priority_of(
        &self,
        cx: &Context,
        (kind, _, flags): ListKey,
        data: DataId,
        share: ShareId,
    ) -> Priority {
        let (Kind::Restore, Some(priorities)) = (kind, &cx.config.priorities) else {
            return Priority::of(kind);
        };

        // The most urgent restores are those for which a reader is blocked. Before Lustre 2.17, no flag marks
        // them. A site can then treat every restore without request data (`--data`) as blocking a reader.
        let bytes = &cx.table.data.at(data).bytes;
        if flags & HSM_REQ_BLOCKING != 0 || (priorities.blocked_without_data && bytes.is_empty()) {
            return Priority::Blocked;
        }

        // A restore is bulk work in three cases: its data has `bulk_hint`, its share has at least
        // `bulk_restores` restores, or the daemon itself has requested it in advance.
        let has_bulk_hint = priorities.bulk_hint.as_deref().is_some_and(|hint| is_hinted(bytes, hint));
        let has_many_restores = priorities.bulk_restores > 0
            && share.is_some()
            && self.shares.at(share).restores >= priorities.bulk_restores;
        if has_bulk_hint || has_many_restores || is_hinted(bytes, crate::restore_ahead::HINT) {
            Priority::Bulk
        } else {
            Priority::Restore
        }
    }

    /// Computes the rank of a request that is being reclassified.
    pub(super) fn recompute_rank(&mut self, cx: &mut Context, handle: Handle) -> Rank {
        let data = cx.table.at(handle).data;
        self.apply_host_mappings(cx, data);
        let key = *self.key_of(cx, handle);
        let share = self.recompute_share(cx, &key, handle, data);
        let priority = self.priority_of(cx, key.list_key(), data, share);
        // A bulk restore stays bulk even if its share has fewer restores by now.
        let stays_bulk =
            key.priority == Priority::Bulk && priority == Priority::Restore && cx.config.priorities.is_some();
        let RequestLocation { tape, host_filter } = self.recompute_location(cx, &key, handle);
        Rank { priority: if stays_bulk { Priority::Bulk } else { priority }, share, tape, host_filter }
    }

    /// Returns whether the priority class is at least one request behind its guaranteed percentage.
    fn is_behind(&self, priority: Priority) -> bool {
        self.deficits.behind[priority.index()] >= ONE_REQUEST
    }

    /// Updates the deficits for a dispatched request of class `priority`. `waiting` marks the priority
    /// classes that also had a candidate.
    pub(super) fn charge_priority(&mut self, cx: &Context, priority: Priority, waiting: [bool; PRIORITIES]) {
        let Some(priorities) = &cx.config.priorities else {
            return;
        };
        for other in ALL_PRIORITIES {
            let weight = i64::from(priorities.weights[other.index()]);
            let behind = &mut self.deficits.behind[other.index()];
            if weight == 0 {
                *behind = 0;
                continue;
            }
            if other == priority {
                *behind = (*behind + weight - ONE_REQUEST).max(-MAX_DEFICIT);
            } else if waiting[other.index()] {
                *behind = (*behind + weight).min(MAX_DEFICIT);
            }
        }
    }

    /// Updates whether archives go first, given the used space of the file system in percent.
    pub(crate) fn space_used(&mut self, cx: &Context, percent: u8) {
        /// Usage must fall this many percentage points below the limit before archives lose their precedence.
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
                "file system usage crossed archives_first_when_full; archive requests now have the highest \
                 priority (full=true), or no longer have it (full=false)"
            );
        }
        self.deficits.full = full;
    }
}

/// Returns whether `data` contains `hint`, which is `NAME=VALUE` or a single word.
fn is_hinted(data: &[u8], hint: &str) -> bool {
    let data = without_nuls(data);
    match hint.split_once('=') {
        Some((name, value)) => hint_value(data, format!("{name}=").as_bytes()) == Some(value.as_bytes()),
        None => find_tag(data, hint.as_bytes()).is_some(),
    }
}

/// The fair-share turn of a request that has no share. It sorts before the turns of all shares.
pub(super) const NO_TURN: u64 = 0;

/// Orders the candidates of one priority class. The lowest goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CandidateOrder {
    /// The virtual time at which the request's share has its next turn under fair share.
    pub turn: u64,
    /// The time at which the request began to wait, in nanoseconds on the monotonic clock.
    pub waiting_since: u64,
    /// The request's unique timestamp, which orders requests that were admitted in the same step.
    pub timestamp: i64,
}

impl CandidateOrder {
    /// Returns an order without a timestamp, so that candidates of equal age compare as equal.
    pub(super) fn without_timestamp(turn: u64, waiting_since: u64) -> Self {
        Self { turn, waiting_since, timestamp: 0 }
    }
}

/// The best candidate of each priority class.
#[derive(Debug)]
pub(crate) struct Candidates<P> {
    by_priority: [Option<Candidate<P>>; PRIORITIES],
}

#[derive(Debug)]
struct Candidate<P> {
    /// The time since which the oldest request of the whole priority class has been waiting.
    oldest_since: u64,
    order: CandidateOrder,
    pick: P,
}

impl<P> Candidates<P> {
    pub(super) fn new() -> Self {
        Self { by_priority: [const { None }; PRIORITIES] }
    }

    /// Adds a candidate. On a tie, the candidate that was added first wins.
    ///
    /// Priority classes are compared by their oldest requests, even if fair share lets a newer request go
    /// first within a class. `oldest_since` is the time since which the oldest request in the candidate's
    /// queue has been waiting.
    pub(super) fn add(&mut self, priority: Priority, oldest_since: u64, order: CandidateOrder, pick: P) {
        match &mut self.by_priority[priority.index()] {
            Some(best) => {
                best.oldest_since = best.oldest_since.min(oldest_since);
                if order < best.order {
                    best.order = order;
                    best.pick = pick;
                }
            }
            none => *none = Some(Candidate { oldest_since, order, pick }),
        }
    }

    /// Returns which priority classes have a candidate.
    pub(super) fn waiting_priorities(&self) -> [bool; PRIORITIES] {
        [0, 1, 2, 3, 4].map(|priority: usize| self.by_priority[priority].is_some())
    }

    /// Returns the winning candidate. Priority classes that are behind their guaranteed percentage go first;
    /// otherwise the earliest due time wins.
    pub(super) fn best(mut self, cx: &Context, dispatch: &Dispatch) -> Option<P> {
        let ranks = ALL_PRIORITIES.into_iter().filter_map(|priority| {
            let candidate = self.by_priority[priority.index()].as_ref()?;
            let due = candidate.oldest_since.saturating_add(dispatch.due_delay_ns(cx, priority));
            // `false` sorts first, so a priority class that is behind its percentage wins.
            Some((!dispatch.is_behind(priority), due, priority))
        });
        let (_, _, winner) = ranks.min()?;
        self.by_priority[winner.index()].take().map(|candidate| candidate.pick)
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_hsm_protocol::action::KINDS;

    use super::*;

    #[test]
    fn priorities_have_names_and_kinds() {
        for (at, priority) in ALL_PRIORITIES.into_iter().enumerate() {
            assert_eq!(priority.index(), at);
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
