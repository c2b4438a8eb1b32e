//! Rate limiting that spreads requests evenly over time.

use std::time::Duration;

use coordinatool_base::time::Mono;

/// A rate limit: `count` requests in each period of length `per`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// Requests per period; at least 1.
    pub count: u32,
    /// Length of the period; greater than zero.
    pub per: Duration,
}

impl Rate {
    /// Returns the time between two requests, in nanoseconds.
    fn interval(self) -> u64 {
        let per = u64::try_from(self.per.as_nanos()).unwrap_or(u64::MAX);
        (per / u64::from(self.count.max(1))).max(1)
    }

    /// Returns how many requests may start together after an idle period: one second's worth, and at least
    /// one.
    fn burst(self) -> u64 {
        (1_000_000_000 / self.interval()).max(1)
    }
}

/// The state of a rate limiter. It stores only the time at which the next request would start if all requests
/// were evenly spaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Bucket {
    next: Mono,
}

impl Bucket {
    /// Returns how many requests may start now.
    pub(super) fn room(self, rate: Rate, now: Mono) -> u32 {
        let whole = rate.interval().saturating_mul(rate.burst());
        let used = self.next.0.saturating_sub(now.0);
        u32::try_from(whole.saturating_sub(used) / rate.interval()).unwrap_or(u32::MAX)
    }

    /// Returns when the next request may start. Only meaningful while the limit is exhausted.
    pub(super) fn next_allowed_at(self, rate: Rate) -> Mono {
        Mono(self.next.0.saturating_sub(rate.interval().saturating_mul(rate.burst() - 1)))
    }

    /// Returns the time from which the limit again allows as many requests at once as after an idle period.
    pub(super) fn full_at(self) -> Mono {
        self.next
    }

    /// Accounts for one started request.
    pub(super) fn take(&mut self, rate: Rate, now: Mono) {
        self.next = Mono(self.next.0.max(now.0).saturating_add(rate.interval()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limiter never exceeds its rate, and reaches that rate under constant demand.
    #[test]
    fn the_rate_is_reached_but_not_exceeded() {
        let cases =
            [(10, 1, 10), (1, 1, 1), (3, 60, 1), (1000, 1, 1000), (7, 2, 3), (100, 3600, 1), (1, 86_400, 1)];
        for (count, seconds, burst) in cases {
            let rate = Rate { count, per: Duration::from_secs(seconds) };
            let start = Mono(1_000_000_000_000);
            let mut bucket = Bucket::default();
            assert_eq!(bucket.room(rate, start), burst, "{rate:?}");
            let mut now = start;
            let mut gone = 0u64;
            while gone < 2000 {
                while bucket.room(rate, now) > 0 {
                    bucket.take(rate, now);
                    gone += 1;
                }
                let open = bucket.next_allowed_at(rate);
                assert!(open > now, "{rate:?}");
                assert_eq!(bucket.room(rate, Mono(open.0 - 1)), 0, "{rate:?}");
                now = open;
            }
            let passed = (now.0 - start.0) as f64 / 1e9;
            let want = (gone - u64::from(burst)) as f64 * seconds as f64 / f64::from(count);
            assert!((passed - want).abs() <= want / 100.0 + 1.0, "{rate:?}: {passed} {want}");
            // A long idle period does not accumulate more than one burst.
            assert_eq!(bucket.room(rate, Mono(now.0 + 1_000_000_000_000_000)), burst);
        }
    }
}
