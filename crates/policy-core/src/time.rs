//! The kinds of time that the index stores.

use std::time::Duration;

use coordinatool_base::time::Now;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// If two clocks differ by more than this, one of them is wrong.
pub(crate) const MAX_CLOCK_STEP: Duration = Duration::from_secs(300);

/// Seconds since the Unix epoch. Lustre keeps file times in whole seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Timestamp(pub i64);

impl Timestamp {
    #[must_use]
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add_unsigned(duration.as_secs()))
    }

    /// Returns zero if `earlier` is later than `self`.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_secs(self.0.saturating_sub(earlier.0).max(0).unsigned_abs())
    }
}

impl From<Now> for Timestamp {
    fn from(now: Now) -> Self {
        Self(now.wall.seconds())
    }
}

/// The time of a changelog record by the clock of its MDT: the seconds shifted left by 30 bits, plus the
/// nanoseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RecordTime(pub u64);

impl RecordTime {
    const FRACTION_BITS: u32 = 30;

    /// Returns the earliest time that is later than this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl From<RecordTime> for Timestamp {
    fn from(time: RecordTime) -> Self {
        Self((time.0 >> RecordTime::FRACTION_BITS).cast_signed())
    }
}

impl From<Timestamp> for RecordTime {
    fn from(time: Timestamp) -> Self {
        Self(time.0.max(0).cast_unsigned().saturating_mul(1 << Self::FRACTION_BITS))
    }
}

/// The seconds for which an engine has run on this index. Grace periods are measured in uptime, so that a
/// wrong system clock cannot shorten them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Uptime(pub u64);

impl Uptime {
    #[must_use]
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration.as_secs()))
    }

    /// Returns zero if `earlier` is later than `self`.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_secs(self.0.saturating_sub(earlier.0))
    }
}
