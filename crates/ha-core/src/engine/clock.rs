//! Stored times are those of a wall clock, which may be set, or be another machine's. So the state tells how far its clock had
//! come, and all deadlines move by what a clock shows beyond the time that has really passed here.

use std::time::Duration;

use coordinatool_base::time::{Now, Wall};
use coordinatool_ha_model::config::FenceAttempts;
use coordinatool_ha_model::ocf::Recovery;
use coordinatool_ha_model::state::Record;

use super::machine::Engine;
use super::timers::Timer;

/// How often the time is recorded while something waits for it: a successor waits at most so much too long.
const RECORDED_EVERY: Duration = Duration::from_secs(60);
/// A clock that differs by less than this was not set.
const TOLERANCE: Duration = Duration::from_millis(500);

impl Engine {
    /// Goes on from the last time that was recorded: nobody knows how much has passed since.
    pub(super) fn resume_clock(&mut self, now: Now) {
        self.record_clock(now, self.state.clock.map_or(now.wall, Wall));
        self.timers.set(Timer::Clock, now.mono + RECORDED_EVERY);
    }

    /// To be called before anything is done with an event.
    pub(super) fn notice_clock_step(&mut self, now: Now) {
        let expected = self.leadership.clock().wall_at(now.mono);
        if Duration::from_nanos(now.wall.0.abs_diff(expected.0)) > TOLERANCE {
            self.record_clock(now, expected);
        }
    }

    pub(super) fn keep_time(&mut self, now: Now) {
        self.timers.set(Timer::Clock, now.mono + RECORDED_EVERY);
        let then = Now { wall: self.state.clock.map_or(now.wall, Wall), ..now };
        let view = self.view();
        let mut failures = self.state.failures.keys().flat_map(|id| view.counting_failures(then, id));
        let fencings = || match self.config.settings.fence_attempts {
            FenceAttempts::OnceUntilReset => false,
            FenceAttempts::Within { window, .. } => {
                self.state.fences.keys().any(|host| self.view().fencings_within(then, host, window) > 0)
            }
        };
        let is_awaited = self.commands.next_maintenance_end().is_some()
            || failures.any(|failure| failure.recovery == Recovery::Soft)
            || fencings();
        drop(failures);
        if is_awaited {
            self.record_clock(now, now.wall);
        }
    }

    fn record_clock(&mut self, now: Now, expected: Wall) {
        self.leadership.clock_recorded(now);
        self.state.record(Record::Clock { at: now.wall.0, shift: now.wall.0.saturating_sub(expected.0) });
    }
}
