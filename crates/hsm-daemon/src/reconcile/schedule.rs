//! Decides when the next listing is read. This module does no I/O.

use std::time::Duration;

use coordinatool_hsm_core::adoption::DEPARTURE_DELAY;
use coordinatool_hsm_core::forgotten::CONFIRMATION_DELAY;

use super::predecessors::Watch;

/// The pause between listings while new requests may be going to a predecessor.
const FAST_PAUSE: Duration = Duration::from_secs(2);
/// The pause between listings while it is unknown whether a predecessor is registered. This value is also the
/// upper limit of the pause while new requests may be going to a predecessor.
const SLOW_PAUSE: Duration = Duration::from_secs(60);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(300);
/// A pause is at least this many times as long as the listing took, because an MDT holds a lock while it
/// prints a list.
const PAUSE_FACTOR: u32 = 3;
/// The limits of the pause between routine searches for forgotten requests.
pub(super) const MIN_SEARCH_PAUSE: Duration = Duration::from_secs(30);
const MAX_SEARCH_PAUSE: Duration = Duration::from_secs(900);
/// Within those limits, routine searches read this many records per second on average. Their duration would
/// be a poor measure of their cost: a server is also slow after an outage, when requests are most often forgotten.
const SEARCHED_RECORDS_PER_SECOND: u64 = 1000;

/// The result of the previous listing.
#[derive(Debug, Clone, Copy)]
pub(super) struct Previous {
    pub reading_time: Duration,
    /// The number of listings in a row that failed or left work to the next one.
    pub unfinished_rounds: u32,
}

/// Returns the pause before the next listing, or `None` if there is no next one. `interval` is
/// `reconcile_interval_sec`.
pub(super) fn pause(previous: Previous, watch: Watch, interval: Duration) -> Option<Duration> {
    let least = previous.reading_time.saturating_mul(PAUSE_FACTOR);
    let retry = match previous.unfinished_rounds {
        0 => None,
        unfinished_rounds => {
            let doublings = (unfinished_rounds - 1).min(16);
            Some((DEPARTURE_DELAY * (1 << doublings)).min(MAX_RETRY_PAUSE).max(least))
        }
    };
    let watching = match watch {
        Watch::Fast => Some(least.clamp(FAST_PAUSE, SLOW_PAUSE)),
        Watch::Slow => Some(least.max(SLOW_PAUSE)),
        Watch::None => None,
    };
    let regular = if interval.is_zero() { None } else { Some(interval) };
    [retry, watching, regular].into_iter().flatten().min()
}

/// Why the MDTs' logs are searched for forgotten requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SearchReason {
    Routine,
    /// The previous search has found new suspects.
    Confirmation,
    /// The previous search has failed.
    Retry,
}

/// Returns the pause before the next search. `records` and `reading_time` are those of the previous listing.
pub(super) fn search_pause(reason: SearchReason, records: u64, reading_time: Duration) -> Duration {
    let pause = match reason {
        SearchReason::Routine => Duration::from_secs(records / SEARCHED_RECORDS_PER_SECOND)
            .clamp(MIN_SEARCH_PAUSE, MAX_SEARCH_PAUSE),
        SearchReason::Confirmation => CONFIRMATION_DELAY,
        SearchReason::Retry => MIN_SEARCH_PAUSE,
    };
    pause.max(reading_time.saturating_mul(PAUSE_FACTOR))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listings_follow_a_predecessor_closely_and_back_off() {
        // Columns, in seconds: duration, unfinished listings, watch, interval, expected pause.
        for (reading_time, unfinished_rounds, watch, interval, expected) in [
            (0, 0, Watch::None, 3600, Some(3600)),
            (0, 0, Watch::None, 0, None),
            (0, 0, Watch::Fast, 0, Some(2)),
            (4, 0, Watch::Fast, 3600, Some(12)),
            (100, 0, Watch::Fast, 3600, Some(60)),
            (0, 0, Watch::Slow, 3600, Some(60)),
            (0, 1, Watch::None, 0, Some(5)),
            (0, 3, Watch::None, 3600, Some(20)),
            (0, 1000, Watch::None, 3600, Some(300)),
            (300, 1, Watch::None, 3600, Some(900)),
        ] {
            let previous = Previous { reading_time: Duration::from_secs(reading_time), unfinished_rounds };
            let pause = pause(previous, watch, Duration::from_secs(interval));
            assert_eq!(pause, expected.map(Duration::from_secs), "{previous:?} {watch:?}");
        }
    }

    #[test]
    fn searches_are_rarer_if_the_log_is_long() {
        use SearchReason::{Confirmation, Retry, Routine};

        // Columns: reason, records, and in seconds the duration and the expected pause.
        for (reason, records, reading_time, expected) in [
            (Routine, 0, 2, 30),
            (Routine, 100_000, 2, 100),
            (Routine, 3_000_000, 60, 900),
            (Routine, 3_000_000, 600, 1800),
            (Confirmation, 100_000, 0, 5),
            (Confirmation, 3_000_000, 60, 180),
            (Retry, 0, 2, 30),
        ] {
            let pause = search_pause(reason, records, Duration::from_secs(reading_time));
            assert_eq!(pause.as_secs(), expected, "{reason:?} after {records} records in {reading_time} s");
        }
    }
}
