//! Detects that an error counter rises quickly.

use std::collections::VecDeque;

pub(crate) const WINDOW_SECONDS: u64 = 300;

#[derive(Debug, Clone, Default)]
pub(crate) struct Burst {
    counter: Option<u64>,
    /// The time and size of each increase within the window.
    increases: VecDeque<(u64, u64)>,
    since: Option<u64>,
}

impl Burst {
    /// Adds a reading. A burst starts when the increase within the window reaches `threshold`, and ends when
    /// it falls below half of that.
    pub(crate) fn observe(&mut self, counter: Option<u64>, threshold: u64, now: u64) {
        if let Some((new, old)) = counter.zip(self.counter).filter(|(new, old)| new > old) {
            self.increases.push_back((now, new - old));
        }
        self.counter = counter;
        self.increases.retain(|(at, _)| now.abs_diff(*at) < WINDOW_SECONDS);
        if self.count() >= threshold {
            self.since = self.since.or(self.increases.front().map(|(at, _)| *at));
        } else if self.count() < threshold / 2 {
            self.since = None;
        }
    }

    /// Returns how much the counter has increased within the time window.
    pub(crate) fn count(&self) -> u64 {
        self.increases.iter().map(|(_, increase)| *increase).fold(0, u64::saturating_add)
    }

    /// Returns the onset of the current burst.
    pub(crate) fn since(&self) -> Option<u64> {
        self.since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_increases_count() {
        let mut burst = Burst::default();
        for (now, counter, since, why) in [
            (0, Some(900), None, "errors from before the first reading"),
            (10, Some(904), None, "below the threshold"),
            (50, Some(910), Some(10), "at the threshold"),
            (320, Some(0), Some(10), "six errors remain in the window"),
            (350, None, None, "the window is empty"),
            (900, Some(70), None, "errors at an unknown time"),
        ] {
            burst.observe(counter, 10, now);
            assert_eq!(burst.since(), since, "{why}");
        }
    }
}
