//! Decides when the next listing is read. This module does no I/O.

use std::time::Duration;

use coordinatool_hsm_core::adoption::DEPARTURE_DELAY;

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
}
