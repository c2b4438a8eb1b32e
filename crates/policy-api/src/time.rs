//! The times in the API and in the index.

use std::time::Duration;

use coordinatool_base::time::Now;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Seconds since the Unix epoch. Lustre keeps file times in whole seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Timestamp(pub i64);

impl Timestamp {
    #[must_use]
    #[inline]
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add_unsigned(duration.as_secs()))
    }

    /// Returns zero if `earlier` is later than `self`.
    #[inline]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_secs(self.0.saturating_sub(earlier.0).max(0).unsigned_abs())
    }
}

impl From<Now> for Timestamp {
    fn from(now: Now) -> Self {
        Self(now.wall.seconds())
    }
}

/// The seconds for which an engine has run on this index. Grace periods are measured in uptime, so that a
/// wrong system clock cannot shorten them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Uptime(pub u64);

impl Uptime {
    #[must_use]
    #[inline]
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration.as_secs()))
    }

    /// Returns zero if `earlier` is later than `self`.
    #[inline]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_secs(self.0.saturating_sub(earlier.0))
    }
}
