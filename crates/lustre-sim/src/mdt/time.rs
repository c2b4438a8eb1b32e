//! The time type that callers pass to the model, which has no clock of its own.

use serde::Serialize;

/// A simultaneous reading of the monotonic clock and the wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize)]
pub struct Time {
    /// Monotonic nanoseconds since an arbitrary start. Never decreases.
    pub mono: u64,
    /// Wall-clock seconds since the epoch, which Lustre uses for its timeouts, its log and its first cookie. May jump.
    pub wall: i64,
}

/// One second in nanoseconds.
pub(super) const SECOND: u64 = 1_000_000_000;

impl Time {
    /// Returns the time `nanos` nanoseconds later. The wall clock advances whenever `mono` crosses a whole
    /// second.
    pub fn after(self, nanos: u64) -> Time {
        let mono = self.mono.saturating_add(nanos);
        let seconds = mono / SECOND - self.mono / SECOND;
        Time { mono, wall: self.wall.saturating_add_unsigned(seconds) }
    }
}
