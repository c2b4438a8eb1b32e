//! Counts successes and errors over a sliding time window.

use std::time::Duration;

use coordinatool_base::time::Mono;

const BUCKET_COUNT: usize = 10;

/// A sliding window made of ten buckets. A count expires after 90 to 100 % of the window's length.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Window {
    buckets: [(u32, u32); BUCKET_COUNT],
    /// The number of the current bucket, counted from time zero.
    current: u64,
}

impl Window {
    fn advance(&mut self, length: Duration, now: Mono) {
        let nanos = (u64::try_from(length.as_nanos()).unwrap_or(u64::MAX) / BUCKET_COUNT as u64).max(1);
        // Fast path: `now` is usually still in the current time bucket. This check needs no division.
        let begun = self.current.saturating_mul(nanos);
        if now.0 >= begun && now.0 - begun < nanos {
            return;
        }
        let bucket = now.0 / nanos;
        if bucket < self.current || bucket - self.current >= BUCKET_COUNT as u64 {
            self.buckets = [(0, 0); BUCKET_COUNT];
        } else {
            for old in self.current + 1..=bucket {
                self.buckets[(old % BUCKET_COUNT as u64) as usize] = (0, 0);
            }
        }
        self.current = bucket;
    }

    /// Counts one success or error in a window of the given length.
    pub(crate) fn add(&mut self, length: Duration, now: Mono, good: bool) {
        self.advance(length, now);
        let (errors, successes) = &mut self.buckets[(self.current % BUCKET_COUNT as u64) as usize];
        if good {
            *successes = successes.saturating_add(1);
        } else {
            *errors = errors.saturating_add(1);
        }
    }

    pub(crate) fn add_error(&mut self, length: Duration, now: Mono) {
        self.add(length, now, false);
    }

    /// Returns the numbers of errors and successes in the window.
    pub(crate) fn counts(mut self, length: Duration, now: Mono) -> (u32, u32) {
        self.advance(length, now);
        self.buckets.iter().fold((0, 0), |(errors, successes): (u32, u32), bucket| {
            (errors.saturating_add(bucket.0), successes.saturating_add(bucket.1))
        })
    }
}

/// The period over which completions per second are averaged.
pub(crate) const RATE_WINDOW: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_counts_expire_and_recent_ones_remain() {
        let length = Duration::from_secs(100);
        let at = |seconds: u64| Mono(seconds * 1_000_000_000);
        let mut window = Window::default();
        for second in [1000, 1005, 1050, 1095] {
            window.add(length, at(second), second == 1050);
        }
        let cases = [
            (1095, (3, 1)),
            (1099, (3, 1)),
            // The whole bucket from 1000 to 1009 expires together.
            (1100, (1, 1)),
            (1149, (1, 1)),
            (1150, (1, 0)),
            (1200, (0, 0)),
            (9_000_000, (0, 0)),
        ];
        for (second, want) in cases {
            assert_eq!(window.counts(length, at(second)), want, "{second}");
        }
        // Changing the window's length, as a configuration reload can, resets the counts.
        assert_eq!(window.counts(Duration::from_secs(1000), at(1099)), (0, 0));
    }
}
