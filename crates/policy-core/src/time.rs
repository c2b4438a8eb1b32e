//! The time of changelog records, and the limit for a step of the clock.

use std::time::Duration;

use coordinatool_policy_api::time::Timestamp;
use serde::{Deserialize, Serialize};

/// If two clocks differ by more than this, one of them is wrong.
pub(crate) const MAX_CLOCK_STEP: Duration = Duration::from_secs(300);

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
