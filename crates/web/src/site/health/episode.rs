//! Hysteresis: turns a series of good and bad intervals into a condition with a start time.

use crate::site::interval::Period;

/// Bad intervals must span this time. With a reading every 10 s, that takes two intervals.
const RAISE_AFTER_SECONDS: u64 = 15;
/// A good interval ends a confirmed episode only this long after the last bad one.
const CLEAR_AFTER_SECONDS: u64 = 30;
/// Without any evidence, as on an idle target, a suspected episode ends after `SUSPICION_EXPIRY_SECONDS`, and
/// a confirmed one after `CONFIRMED_EXPIRY_SECONDS`. `SUSPICION_EXPIRY_SECONDS` must exceed the time between
/// two readings of an overloaded server, plus the time to deliver a reading.
const SUSPICION_EXPIRY_SECONDS: u64 = 70;
const CONFIRMED_EXPIRY_SECONDS: u64 = 120;

/// A series of bad intervals, which is first suspected and then confirmed. The `Period` spans from the start
/// of the first bad interval to the end of the last one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Episode {
    #[default]
    Healthy,
    Suspected(Period),
    Confirmed(Period),
}

impl Episode {
    /// Adds an interval. Adding the same bad interval again does not confirm an episode.
    pub(crate) fn observe(&mut self, period: Period, is_bad: bool) {
        *self = match (*self, is_bad) {
            (Self::Healthy, true) => Self::Suspected(period),
            (Self::Suspected(bad), true)
                if bad.to == period.to || period.to < bad.from + RAISE_AFTER_SECONDS =>
            {
                Self::Suspected(Period { to: period.to, ..bad })
            }
            (Self::Suspected(bad) | Self::Confirmed(bad), true) => {
                Self::Confirmed(Period { to: period.to, ..bad })
            }
            (Self::Confirmed(bad), false) if period.to.abs_diff(bad.to) < CLEAR_AFTER_SECONDS => *self,
            (_, false) => Self::Healthy,
        };
    }

    pub(crate) fn expire(&mut self, now: u64) {
        let (bad, expiry_seconds) = match *self {
            Self::Healthy => return,
            Self::Suspected(bad) => (bad, SUSPICION_EXPIRY_SECONDS),
            Self::Confirmed(bad) => (bad, CONFIRMED_EXPIRY_SECONDS),
        };
        if now.abs_diff(bad.to) > expiry_seconds {
            *self = Self::Healthy;
        }
    }

    /// Returns the onset of a confirmed episode.
    pub(crate) fn since(self) -> Option<u64> {
        self.confirmed().map(|bad| bad.from)
    }

    pub(crate) fn confirmed(self) -> Option<Period> {
        match self {
            Self::Confirmed(bad) => Some(bad),
            Self::Healthy | Self::Suspected(_) => None,
        }
    }
}

/// An [`Episode`] with the evidence from its latest bad interval.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Condition<Evidence> {
    episode: Episode,
    evidence: Option<Evidence>,
}

impl<Evidence> Default for Condition<Evidence> {
    fn default() -> Self {
        Self { episode: Episode::Healthy, evidence: None }
    }
}

impl<Evidence: Copy> Condition<Evidence> {
    /// Adds an interval. `evidence` is `Some` for a bad interval, and `None` for a good one.
    pub(crate) fn observe(&mut self, period: Period, evidence: Option<Evidence>) {
        self.episode.observe(period, evidence.is_some());
        self.evidence = evidence.or(self.evidence);
    }

    /// Confirms the condition at once, for an interval that is so bad that no second bad interval is needed.
    pub(crate) fn confirm(&mut self, period: Period, evidence: Evidence) {
        *self = Self { episode: Episode::Confirmed(period), evidence: Some(evidence) };
    }

    pub(crate) fn expire(&mut self, now: u64) {
        self.episode.expire(now);
    }

    /// Returns the latest evidence while the condition is suspected or confirmed.
    pub(crate) fn evidence(&self) -> Option<Evidence> {
        if self.episode == Episode::Healthy { None } else { self.evidence }
    }

    /// Returns the period of the bad intervals and the latest evidence, once the condition is confirmed.
    pub(crate) fn confirmed(&self) -> Option<(Period, Evidence)> {
        self.episode.confirmed().zip(self.evidence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hysteresis() {
        // One character per interval: bad (x), good (.) or idle (_). The result is the number of the interval
        // in which the episode began.
        for (intervals, expected) in [
            ("x.x.x.", "------"),
            (".xx..x...", "--111111-"),
            ("x_x", "--0"),
            ("x____x", "-----0"),
            ("x________x", "----------"),
            ("xx_____________", "-0000000000000-"),
        ] {
            let mut episode = Episode::default();
            let mut found = String::new();
            for (from, interval) in (0..).step_by(10).zip(intervals.chars()) {
                episode.expire(from + 10);
                if interval != '_' {
                    episode.observe(Period { from, to: from + 10 }, interval == 'x');
                }
                found += &episode.since().map_or("-".to_owned(), |since| (since / 10).to_string());
            }
            assert_eq!(found, expected, "{intervals}");
        }
    }
}
