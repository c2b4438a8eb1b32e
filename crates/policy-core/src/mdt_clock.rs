//! Compares the engine's clock with that of an MDT. This finds a wrong clock even if it jumped while no
//! engine ran.

use coordinatool_base::time::{Mono, Now};
use coordinatool_policy_api::time::Timestamp;

use crate::time::MAX_CLOCK_STEP;

/// What a reader knows about the clock of its MDT.
#[derive(Debug, Default)]
pub(crate) struct MdtClock {
    /// The start of the current pass over the changelog.
    pass_started: Mono,
    /// The start of the last pass that reached the end of the log. All unread records were written after this
    /// time.
    read_until: Option<Mono>,
    /// A moment on the engine's monotonic clock, and the latest time that the MDT's clock can have shown at
    /// that moment.
    upper_bound: Option<(Mono, Timestamp)>,
}

impl MdtClock {
    pub(crate) fn start_pass(&mut self, now: Mono) {
        self.pass_started = now;
    }

    pub(crate) fn reach_end(&mut self) {
        self.read_until = Some(self.pass_started);
    }

    /// Forgets that the log was read to its end. After a gap, the log can repeat old records, which must not
    /// count as fresh.
    pub(crate) fn forget_position(&mut self) {
        self.read_until = None;
    }

    pub(crate) fn note_record(&mut self, time: Timestamp) {
        if let Some(earlier) = self.read_until {
            self.upper_bound = Some((earlier, time));
        }
    }

    pub(crate) fn is_engine_ahead(&self, now: Now) -> bool {
        let Some((moment, time)) = self.upper_bound else { return false };
        let latest_possible = time.plus(now.mono.since(moment));
        Timestamp::from(now).since(latest_possible) > MAX_CLOCK_STEP
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use coordinatool_base::time::Wall;

    use super::*;

    fn at(mono_seconds: u64, wall_seconds: i64) -> Now {
        Now {
            mono: Mono::default() + Duration::from_secs(mono_seconds),
            wall: Wall(wall_seconds * 1_000_000_000),
        }
    }

    #[test]
    fn only_a_fresh_record_shows_that_the_engine_is_ahead() {
        let mut clock = MdtClock::default();
        clock.start_pass(at(0, 0).mono);
        clock.note_record(Timestamp(1000));
        assert!(!clock.is_engine_ahead(at(1, 90_000)), "the record may be old");

        clock.reach_end();
        clock.start_pass(at(2, 0).mono);
        clock.note_record(Timestamp(5000));
        assert!(clock.is_engine_ahead(at(2, 90_000)));
        assert!(!clock.is_engine_ahead(at(3000, 8000)), "the clock has been corrected");
    }
}
