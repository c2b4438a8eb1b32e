//! Schedules the coordinator's passes over its log.
//!
//! The coordinator thread sleeps for at most one second (`mdt_coordinator`). It then makes a housekeeping
//! pass over the whole log if `loop_period` has elapsed. Otherwise, if an event has occurred, it makes a
//! short pass from its last position. The completion of the last active request wakes the thread immediately;
//! other events wait for the next tick.

use std::collections::BTreeSet;

use super::pass::Sending;
use super::time::SECOND;
use super::{CallId, CdtState, ClientId, Effect, LogIndex, Mdt, Time};

/// The state of the simulated coordinator thread.
#[derive(Debug, Clone, Default)]
pub(super) struct Thread {
    /// Whether an event has occurred since the last pass.
    pub event: bool,
    /// Whether the thread must run now instead of at the next tick.
    pub wake: bool,
    /// The time of the next periodic wakeup, in monotonic nanoseconds.
    pub next_tick: u64,
    /// Wall-clock seconds of the last housekeeping pass.
    pub last_housekeeping: i64,
    /// The last record that was added to an action list. A pass without housekeeping starts after this
    /// record.
    pub scanned: LogIndex,
    /// The action list in flight. No other list is sent until its outcome is known.
    pub sending: Option<Sending>,
    /// The cookies of the requests that the current pass has set to STARTED.
    pub started_in_pass: BTreeSet<u64>,
    /// The number of lists sent so far.
    pub deliveries: u64,
    /// The deliveries in flight that carry the CANCELs of `hsm_control=purge`. The coordinator does not wait
    /// for these deliveries.
    pub purge_deliveries: Vec<(u64, ClientId)>,
    /// The `hsm_control` commands that wait for the list in flight.
    pub deferred: Vec<Deferred>,
    /// The time of the last event.
    pub now: Time,
}

/// A change of `hsm_control` that waits until the coordinator is idle.
#[derive(Debug, Clone)]
pub(super) struct Deferred {
    pub id: CallId,
    pub client: ClientId,
    pub shutdown: bool,
    /// The state to which the coordinator returns after `hsm_control=purge`.
    pub before: CdtState,
}

impl Thread {
    /// Resets all state except the delivery counter, and schedules the next tick.
    pub fn restart(&mut self, now: Time) {
        *self =
            Thread { next_tick: now.mono + SECOND, deliveries: self.deliveries, now, ..Thread::default() };
    }
}

impl Mdt {
    fn awake(&self) -> bool {
        self.up && self.state == CdtState::Enabled && self.thread.sending.is_none()
    }

    /// Returns the latest time at which [`super::Event::Tick`] must be delivered, in monotonic nanoseconds,
    /// or `None` if no work is scheduled.
    pub fn next_deadline(&self) -> Option<u64> {
        if !self.awake() {
            return None;
        }
        if self.thread.event {
            return Some(self.thread.next_tick);
        }
        if self.log.is_empty() {
            return None;
        }
        let now = self.thread.now;
        let until_tick = self.thread.next_tick.saturating_sub(now.mono) / SECOND;
        let wall = now.wall.saturating_add_unsigned(until_tick);
        let due = self.thread.last_housekeeping.saturating_add(i64::from(self.params.loop_period));
        let seconds = u64::try_from(due.saturating_sub(wall)).unwrap_or(0);
        Some(self.thread.next_tick.saturating_add(seconds.saturating_mul(SECOND)))
    }

    /// Runs the thread's periodic wakeup if it is due.
    pub(super) fn tick(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let deadline = self.next_deadline();
        self.thread.now = now;
        if self.awake() && now.mono >= self.thread.next_tick {
            let missed = (now.mono - self.thread.next_tick) / SECOND;
            self.thread.next_tick += (missed + 1) * SECOND;
            // Ticks before the deadline have no work to do, so they are skipped.
            if deadline.is_none_or(|deadline| now.mono >= deadline) {
                self.run_once(now, effects);
            }
        }
    }

    /// Runs the thread if an event has woken it.
    pub(super) fn run_if_woken(&mut self, now: Time, effects: &mut Vec<Effect>) {
        while self.thread.wake && self.awake() {
            self.run_once(now, effects);
        }
    }

    fn run_once(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let period = i64::from(self.params.loop_period.max(1));
        let late = now.wall.saturating_sub(self.thread.last_housekeeping);
        let thread = &mut self.thread;
        thread.wake = false;
        if self.log.is_empty() && !thread.event {
            // The log is empty, so housekeeping has nothing to scan. Only update `last_housekeeping`, which
            // determines the time of the next housekeeping pass.
            if thread.last_housekeeping == 0 {
                thread.last_housekeeping = now.wall;
            } else if late >= period {
                thread.last_housekeeping = now.wall - late % period;
            }
            return;
        }
        let housekeeping = late >= period;
        if housekeeping {
            thread.last_housekeeping = now.wall;
        } else if !thread.event {
            return;
        }
        thread.event = false;
        self.pass(now, housekeeping, effects);
    }

    /// Puts the thread to sleep for one second after a pass.
    pub(super) fn pass_ended(&mut self, now: Time) {
        self.thread.next_tick = now.mono + SECOND;
    }
}
