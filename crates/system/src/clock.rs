//! Reads the system's clocks as the time types that the state machines use.

use std::time::{Duration, Instant, SystemTime};

use coordinatool_base::time::{Mono, Now, Wall};
use rustix::time::{ClockId, clock_gettime};

/// The monotonic clock and the wall clock. Monotonic time starts when this value is created. It keeps
/// counting while the machine is suspended, so that observations from before a suspend have their true age.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    start: Duration,
}

fn since_boot() -> Duration {
    let time = clock_gettime(ClockId::Boottime);
    Duration::new(u64::try_from(time.tv_sec).unwrap_or(0), u32::try_from(time.tv_nsec).unwrap_or(0))
}

impl Clock {
    /// Creates a clock whose monotonic time starts now.
    pub fn new() -> Self {
        Self { start: since_boot() }
    }

    /// Creates a clock whose monotonic time started `ago` in the past, for tests.
    pub fn starting(ago: Duration) -> Self {
        Self { start: since_boot().saturating_sub(ago) }
    }

    /// Reads both clocks.
    pub fn now(&self) -> Now {
        let passed = since_boot().saturating_sub(self.start);
        let mono = u64::try_from(passed.as_nanos()).unwrap_or(u64::MAX);
        let wall = match SystemTime::now().duration_since(SystemTime::UNIX_EPOCH) {
            Ok(since) => i64::try_from(since.as_nanos()).unwrap_or(i64::MAX),
            Err(error) => i64::try_from(error.duration().as_nanos()).map_or(i64::MIN, |nanos| -nanos),
        };
        Now { mono: Mono(mono), wall: Wall(wall) }
    }

    /// Converts `at` to an [`Instant`]. Returns `None` if it is too far in the future to represent.
    pub fn instant(&self, at: Mono) -> Option<Instant> {
        let wait = (self.start + Duration::from_nanos(at.0)).saturating_sub(since_boot());
        Instant::now().checked_add(wait)
    }

    /// Waits until `at`, or forever if `at` is [`Mono::MAX`].
    pub async fn sleep_until(self, at: Mono) {
        match self.instant(at) {
            Some(instant) if at != Mono::MAX => tokio::time::sleep_until(instant.into()).await,
            _ => std::future::pending().await,
        }
    }
}

impl Default for Clock {
    fn default() -> Self {
        Self::new()
    }
}
