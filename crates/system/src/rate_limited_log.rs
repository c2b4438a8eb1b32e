//! Warnings that a peer can cause at any rate, logged at a bounded rate.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// How often the same warning is logged.
const COMPLAIN_EVERY: Duration = Duration::from_secs(10);

/// Warns, but not each time.
#[derive(Debug)]
pub struct RateLimitedLog {
    /// Lines in each [`COMPLAIN_EVERY`].
    most: u32,
    said: Cell<u32>,
    since: Cell<Option<Instant>>,
    silent: Cell<u64>,
}

impl Default for RateLimitedLog {
    fn default() -> Self {
        Self::up_to(1)
    }
}

impl RateLimitedLog {
    /// At most so many lines in ten seconds.
    pub fn up_to(most: u32) -> Self {
        Self { most, said: Cell::new(0), since: Cell::new(None), silent: Cell::new(0) }
    }

    /// Logs a line, or counts it.
    pub fn log(&self, text: std::fmt::Arguments<'_>) {
        if self.since.get().is_none_or(|since| since.elapsed() >= COMPLAIN_EVERY) {
            self.since.set(Some(Instant::now()));
            self.said.set(0);
        }
        if self.said.get() >= self.most {
            self.silent.set(self.silent.get() + 1);
            return;
        }
        self.said.set(self.said.get() + 1);
        match self.silent.take() {
            0 => tracing::warn!("{text}"),
            silent => tracing::warn!("{text} ({silent} more since the last time)"),
        }
    }
}
