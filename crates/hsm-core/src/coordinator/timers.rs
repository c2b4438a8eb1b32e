//! Merges the timers of all parts into one sequence.
//!
//! Each part keeps its own timers in a private field, so no part can set or receive the timers of another.
//!
//! The *parts* are the components of the coordinator: the movers, the scheduler (`dispatch`), the dealings
//! with the MDTs (`mdt`), and the views.

use coordinatool_base::time::Mono;

use super::Coordinator;
use crate::dispatch::DispatchTimer;
use crate::dispatch::movers::MoverTimer;
use crate::effect::Effects;
use crate::mdt::MdtTimer;
use crate::views::ViewTimer;

/// The number of expired timers that one event handles. The next event handles the rest.
const MAX_TIMERS_PER_EVENT: usize = 4096;

/// The coordinator's own timers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CoordinatorTimer {
    /// Movers have had enough time to claim recovered requests.
    ClaimPeriod,
    /// The movers of the previous failover term have had enough time to reconnect.
    ListedMovers,
    /// The next hold expires.
    Holds,
}

/// A timer of any part.
#[derive(Debug, Clone, Copy)]
enum Timer {
    /// Unfinished background work continues.
    Slice,
    Coordinator(CoordinatorTimer),
    Movers(MoverTimer),
    Dispatch(DispatchTimer),
    Mdt(MdtTimer),
    Views(ViewTimer),
}

impl Timer {
    /// Orders timers with equal deadlines: the lowest rank fires first. The order is fixed, so that the same
    /// events always have the same effects.
    ///
    /// The ranks of one component's timers must ascend in the order of that component's enum, because only
    /// the first timer of each component is compared.
    fn rank(self) -> u8 {
        match self {
            Self::Slice => 0,
            Self::Movers(MoverTimer::Grace(_)) => 1,
            Self::Movers(MoverTimer::Probe(_)) => 2,
            Self::Dispatch(DispatchTimer::Slot(..)) => 3,
            Self::Coordinator(CoordinatorTimer::ClaimPeriod) => 4,
            Self::Coordinator(CoordinatorTimer::ListedMovers) => 5,
            Self::Views(ViewTimer::Report) => 6,
            Self::Mdt(MdtTimer::PendingCompletion) => 7,
            Self::Mdt(MdtTimer::Checks) => 8,
            Self::Mdt(MdtTimer::Bound) => 9,
            Self::Mdt(MdtTimer::KeepAlive) => 10,
            Self::Mdt(MdtTimer::Investigation) => 11,
            Self::Dispatch(DispatchTimer::NoEligibleMover) => 12,
            Self::Mdt(MdtTimer::Retry) => 13,
            Self::Movers(MoverTimer::Policy) => 14,
            Self::Dispatch(DispatchTimer::Limits) => 15,
            Self::Movers(MoverTimer::Archives) => 16,
            Self::Dispatch(DispatchTimer::Tape(_)) => 17,
            Self::Dispatch(DispatchTimer::Locations) => 18,
            Self::Coordinator(CoordinatorTimer::Holds) => 19,
            Self::Movers(MoverTimer::Silence(_)) => 20,
            Self::Dispatch(DispatchTimer::Recalls) => 21,
            Self::Mdt(MdtTimer::DeletedFiles) => 22,
        }
    }
}

impl Coordinator {
    /// Returns the earliest deadline of all timers. This runs for every event, so to save time it does not
    /// order timers with equal deadlines.
    pub(super) fn first_deadline(&self) -> Option<Mono> {
        let deadlines = [
            self.cx.next_slice(),
            self.timers.next(),
            self.dispatch.movers.timers().next(),
            self.dispatch.timers().next(),
            self.mdt.timers().next(),
            self.views.timers().next(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Returns the timer that fires next, if it has expired.
    fn first_expired(&self) -> Option<Timer> {
        let timers = [
            self.cx.next_slice().map(|at| (at, Timer::Slice)),
            self.timers.first().map(|(at, timer)| (at, Timer::Coordinator(timer))),
            self.dispatch.movers.timers().first().map(|(at, timer)| (at, Timer::Movers(timer))),
            self.dispatch.timers().first().map(|(at, timer)| (at, Timer::Dispatch(timer))),
            self.mdt.timers().first().map(|(at, timer)| (at, Timer::Mdt(timer))),
            self.views.timers().first().map(|(at, timer)| (at, Timer::Views(timer))),
        ];
        let (at, timer) = timers.into_iter().flatten().min_by_key(|&(at, timer)| (at, timer.rank()))?;
        (at <= self.cx.now.mono).then_some(timer)
    }

    /// Passes the expired timers to their parts, the earliest first. It stops after `MAX_TIMERS_PER_EVENT`
    /// timers, and the next event handles the rest.
    pub(super) fn run_expired_timers(&mut self, effects: &mut Effects) {
        for _ in 0..MAX_TIMERS_PER_EVENT {
            let Some(timer) = self.first_expired() else { return };

            // A timer is disarmed before its handler runs, because the handler may set it again.
            match timer {
                // This timer only starts a step. Every step runs a slice of background work after its event.
                Timer::Slice => self.cx.clear_step_request(),
                Timer::Coordinator(timer) => self.own_timer_expired(timer, effects),
                Timer::Movers(timer) => {
                    self.dispatch.movers.disarm(timer);
                    self.mover_timer_expired(timer, effects);
                }
                Timer::Dispatch(timer) => {
                    self.dispatch.disarm(timer);
                    self.dispatch_timer_expired(timer, effects);
                }
                Timer::Mdt(timer) => {
                    self.mdt.disarm(timer);
                    self.mdt_timer_expired(timer, effects);
                }
                Timer::Views(timer) => {
                    self.views.disarm(timer);
                    self.views.timer_expired(&self.cx, &self.dispatch, timer, effects);
                }
            }
        }
    }

    fn own_timer_expired(&mut self, timer: CoordinatorTimer, effects: &mut Effects) {
        self.timers.clear(&timer);
        match timer {
            CoordinatorTimer::ClaimPeriod => self.end_claim_period(effects),
            CoordinatorTimer::ListedMovers => self.listed_movers.forget_awaited(effects),
            CoordinatorTimer::Holds => self.expire_holds(effects),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{HostId, Id, MoverId, TapeId};

    #[test]
    fn the_ranks_of_a_part_ascend_in_the_order_of_its_enum() {
        fn check<T: Ord + Copy, const N: usize>(mut timers: [T; N], wrap: fn(T) -> Timer) {
            timers.sort_unstable();
            let ranks = timers.map(|timer| wrap(timer).rank());
            assert!(ranks.is_sorted_by(|a, b| a < b), "{:?} have the ranks {ranks:?}", timers.map(wrap));
        }
        let mover = MoverId::new(0);
        check(
            [
                MoverTimer::Grace(mover),
                MoverTimer::Probe(HostId::new(0)),
                MoverTimer::Policy,
                MoverTimer::Archives,
                MoverTimer::Silence(mover),
            ],
            Timer::Movers,
        );
        check(
            [
                DispatchTimer::Slot(mover, 0),
                DispatchTimer::NoEligibleMover,
                DispatchTimer::Limits,
                DispatchTimer::Tape(TapeId::new(1)),
                DispatchTimer::Locations,
                DispatchTimer::Recalls,
            ],
            Timer::Dispatch,
        );
        check(
            [
                MdtTimer::PendingCompletion,
                MdtTimer::Checks,
                MdtTimer::Bound,
                MdtTimer::KeepAlive,
                MdtTimer::Investigation,
                MdtTimer::Retry,
                MdtTimer::DeletedFiles,
            ],
            Timer::Mdt,
        );
    }
}
