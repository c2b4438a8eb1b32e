//! Progress bars for long waits. They appear on standard error, and only if that is a terminal.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use crate::text::count;

const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

/// The bar that is currently displayed. Other output must hide it while printing.
static ACTIVE: Mutex<Option<ProgressBar>> = Mutex::new(None);

fn active() -> MutexGuard<'static, Option<ProgressBar>> {
    ACTIVE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs `print` with the progress bar hidden, so that the output appears above the bar.
pub(crate) fn suspend<T>(print: impl FnOnce() -> T) -> T {
    let bar = active().clone();
    match bar {
        Some(bar) => bar.suspend(print),
        None => print(),
    }
}

fn style(template: &str) -> ProgressStyle {
    // ASCII only, because serial consoles and the consoles of BMCs often lack UTF-8.
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    style.progress_chars("=> ").tick_chars("|/-\\ ")
}

/// A progress bar with a message below it. It shows a spinner until the total is known, and disappears when
/// dropped. Only one may exist at a time.
#[derive(Debug)]
pub struct Bar(ProgressBar);

impl Bar {
    /// Displays a new bar. Returns `None` if standard error is not a terminal that can show one.
    pub fn start() -> Option<Self> {
        let bar = ProgressBar::no_length().with_style(style("{spinner} {elapsed_precise} {msg}"));
        if bar.is_hidden() {
            return None;
        }
        bar.enable_steady_tick(REDRAW_INTERVAL);
        *active() = Some(bar.clone());
        Some(Self(bar))
    }

    pub fn set_progress(&self, done: u64, total: u64) {
        if self.0.length().is_none() {
            self.0.set_style(style("[{wide_bar}] {percent:>3}% {elapsed_precise}\n{msg}"));
        }
        self.0.set_length(total);
        self.0.set_position(done);
    }

    pub fn set_message(&self, message: &str) {
        self.0.set_message(message.to_owned());
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        *active() = None;
        self.0.finish_and_clear();
    }
}

/// A progress bar for waiting until a number of HSM requests reaches zero.
#[derive(Debug)]
pub struct Countdown {
    bar: Option<Bar>,
    label: &'static str,
    /// The highest number seen so far, which serves as the total.
    peak: u64,
}

impl Countdown {
    /// Displays the bar. `label` follows the number in the message, as in "3 requests still running".
    pub fn start(label: &'static str) -> Self {
        Self { bar: Bar::start(), label, peak: 0 }
    }

    pub fn update(&mut self, remaining: u64) {
        self.peak = self.peak.max(remaining);
        if let Some(bar) = &self.bar {
            bar.set_progress(self.peak - remaining, self.peak);
            bar.set_message(&format!("{} {}", count(remaining, "request"), self.label));
        }
    }
}
