//! Warnings that a peer can cause at any rate, logged at a bounded rate.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// The length of the window to which the rate limit applies.
const WINDOW: Duration = Duration::from_secs(10);

/// Logs warnings up to a rate limit, and counts the suppressed ones.
#[derive(Debug)]
pub struct RateLimitedLog {
    /// The maximum number of lines in each [`WINDOW`].
    max_lines: u32,
    logged: Cell<u32>,
    window_start: Cell<Option<Instant>>,
    suppressed: Cell<u64>,
}

impl Default for RateLimitedLog {
    fn default() -> Self {
        Self::up_to(1)
    }
}

impl RateLimitedLog {
    /// Creates a log that writes at most `max_lines` lines in ten seconds.
    pub fn up_to(max_lines: u32) -> Self {
        Self { max_lines, logged: Cell::new(0), window_start: Cell::new(None), suppressed: Cell::new(0) }
    }

    /// Logs a warning, or only counts it if the rate limit is reached.
    pub fn log(&self, text: std::fmt::Arguments<'_>) {
        self.log_within_limit(None, text);
    }

    /// Like [`Self::log`], with the field `event`, by which programs recognize the line.
    pub fn log_event(&self, event: &str, text: std::fmt::Arguments<'_>) {
        self.log_within_limit(Some(event), text);
    }

    fn log_within_limit(&self, event: Option<&str>, text: std::fmt::Arguments<'_>) {
        if self.window_start.get().is_none_or(|window_start| window_start.elapsed() >= WINDOW) {
            self.window_start.set(Some(Instant::now()));
            self.logged.set(0);
        }
        if self.logged.get() >= self.max_lines {
            self.suppressed.set(self.suppressed.get() + 1);
            return;
        }
        self.logged.set(self.logged.get() + 1);
        match self.suppressed.take() {
            0 => tracing::warn!(event, "{text}"),
            suppressed => tracing::warn!(event, "{text} ({suppressed} similar messages were suppressed)"),
        }
    }
}
