//! Time types. The pure state machines receive the time as an argument and never read a clock.

use std::ops::{Add, AddAssign, Sub};
use std::time::Duration;

/// Monotonic time in nanoseconds since an arbitrary start. Deadlines use it, so that changing the system
/// clock does not affect them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Mono(pub u64);

/// Wall-clock time in nanoseconds since the Unix epoch. It is only displayed and stored, never compared with
/// a deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Wall(pub i64);

/// Both clocks, read at the same moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Now {
    /// Used for deadlines.
    pub mono: Mono,
    /// Used for display and in stored records.
    pub wall: Wall,
}

impl Now {
    /// Converts the monotonic time `at` to wall-clock time, assuming that the system clock is not changed in
    /// between.
    pub fn wall_at(&self, at: Mono) -> Wall {
        let ahead = i128::from(at.0) - i128::from(self.mono.0);
        let wall = i128::from(self.wall.0) + ahead;
        Wall(i64::try_from(wall).unwrap_or(if ahead < 0 { i64::MIN } else { i64::MAX }))
    }
}

impl Mono {
    /// The largest time, used as a deadline that never expires.
    pub const MAX: Mono = Mono(u64::MAX);

    /// Returns the time since `earlier`, or zero if `earlier` is later than `self`.
    #[inline]
    pub fn since(self, earlier: Mono) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// Returns the earlier of two optional deadlines.
#[inline]
pub fn earlier(one: Option<Mono>, other: Option<Mono>) -> Option<Mono> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        _ => one.or(other),
    }
}

#[inline]
fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

impl Add<Duration> for Mono {
    type Output = Mono;

    #[inline]
    fn add(self, duration: Duration) -> Mono {
        Mono(self.0.saturating_add(nanos(duration)))
    }
}

impl AddAssign<Duration> for Mono {
    #[inline]
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for Mono {
    type Output = Mono;

    #[inline]
    fn sub(self, duration: Duration) -> Mono {
        Mono(self.0.saturating_sub(nanos(duration)))
    }
}

impl Wall {
    /// Returns the whole seconds since the Unix epoch.
    #[inline]
    pub fn seconds(self) -> i64 {
        self.0.div_euclid(1_000_000_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_show_as_wall_time_and_never_wrap() {
        let now = Now { mono: Mono(5_000), wall: Wall(1_000_000) };
        assert_eq!(now.wall_at(Mono(6_000)), Wall(1_001_000));
        assert_eq!(now.wall_at(Mono(4_000)), Wall(999_000));
        assert_eq!(now.wall_at(Mono::MAX), Wall(i64::MAX));
        assert_eq!(Mono(1) - Duration::from_secs(1), Mono(0));
        assert_eq!(Mono::MAX + Duration::from_secs(1), Mono::MAX);
        assert_eq!(Wall(-1).seconds(), -1);
    }
}
