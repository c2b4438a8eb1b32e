//! Reports the progress of a wait for files: as a bar on a terminal, and otherwise as periodic lines.

use std::fmt;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use coordinatool_cli_common::progress::Bar;
use coordinatool_cli_common::text::{count, size, span};

use crate::options::files::FileAction;

const BAR_INTERVAL: Duration = Duration::from_secs(1);

/// A number of files and their total size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub(super) struct Amount {
    pub files: u64,
    pub bytes: u64,
}

impl Amount {
    /// Adds a file.
    pub(super) fn add(&mut self, bytes: u64) {
        self.files += 1;
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", count(self.files, "file"), size(self.bytes))
    }
}

/// Estimates the remaining time from the average rate so far. Returns `None` if nothing has been done yet.
fn time_left(done: Amount, all: Amount, copied_bytes: u64, took: Duration) -> Option<Duration> {
    let part = match all.bytes {
        0 => done.files as f64 / all.files as f64,
        bytes => done.bytes.saturating_add(copied_bytes) as f64 / bytes as f64,
    };
    if !(part > 0.0 && part <= 1.0) {
        return None;
    }
    Duration::try_from_secs_f64(took.as_secs_f64() * (1.0 - part) / part).ok()
}

/// The progress display on standard error.
#[derive(Debug)]
pub(super) struct Progress {
    action: FileAction,
    all: Amount,
    started: Instant,
    bar: Option<Bar>,
    interval: Duration,
    next: Instant,
}

impl Progress {
    /// Starts the display for the files in `all`. `interval` applies only if there is no terminal.
    pub(super) fn new(action: FileAction, all: Amount, interval: Duration) -> Self {
        let started = Instant::now();
        Self { action, all, started, bar: Bar::start(), interval, next: started }
    }

    /// Returns whether the next update is due.
    pub(super) fn is_due(&self) -> bool {
        Instant::now() >= self.next
    }

    /// Updates the display. `copied_bytes` is the number of bytes copied so far for the files in progress.
    pub(super) fn report(&mut self, done: Amount, copied_bytes: u64, failed: usize, reason: Option<&str>) {
        let Some(bar) = &self.bar else {
            // The wait continues even if its progress cannot be printed.
            let _ = writeln!(io::stderr(), "{}", self.line(done, copied_bytes, failed, reason));
            self.next = Instant::now() + self.interval;
            return;
        };
        match self.all.bytes {
            0 => bar.set_progress(done.files, self.all.files),
            total => bar.set_progress(done.bytes.saturating_add(copied_bytes), total),
        }
        // The reason gets its own line, where the terminal's width does not cut it off.
        let reason = reason.map(|reason| format!("\nblocked: {reason}")).unwrap_or_default();
        bar.set_message(&(self.line(done, copied_bytes, failed, None) + &reason));
        self.next = Instant::now() + BAR_INTERVAL;
    }

    fn line(&self, done: Amount, copied_bytes: u64, failed: usize, reason: Option<&str>) -> String {
        let mut line =
            format!("{} of {} {}", done.files, count(self.all.files, "file"), self.action.past_participle());
        if self.all.bytes > 0 {
            line +=
                &format!(", {} of {}", size(done.bytes.saturating_add(copied_bytes)), size(self.all.bytes));
        }
        if failed > 0 {
            line += &format!(", {failed} failed");
        }
        if done.files + (failed as u64) < self.all.files {
            match time_left(done, self.all, copied_bytes, self.started.elapsed()) {
                Some(time_left) => line += &format!(", about {} left", span(time_left)),
                None => line += &format!(", waiting for {}", span(self.started.elapsed())),
            }
        }
        if let Some(reason) = reason {
            line += &format!("; blocked: {reason}");
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_uses_the_average_rate() {
        let amount = |files, bytes| Amount { files, bytes };
        let time_left = |done, all, copied_bytes| {
            time_left(done, all, copied_bytes, Duration::from_secs(60)).map(|time_left| time_left.as_secs())
        };
        assert_eq!(time_left(amount(0, 0), amount(4, 400), 0), None);
        assert_eq!(time_left(amount(1, 100), amount(4, 400), 0), Some(180));
        assert_eq!(time_left(amount(0, 0), amount(4, 400), 200), Some(60), "half of one large file");
        assert_eq!(time_left(amount(2, 0), amount(4, 0), 0), Some(60), "empty files");
        assert_eq!(time_left(amount(4, 500), amount(4, 400), 0), None, "the files grew");
    }

    #[test]
    fn the_line_shows_counts_sizes_and_the_estimate() {
        let all = Amount { files: 3, bytes: 3072 };
        let progress = Progress::new(FileAction::Restore, all, Duration::ZERO);
        let done = Amount { files: 1, bytes: 1024 };
        let line = progress.line(done, 512, 1, Some("no mover"));
        assert_eq!(
            line,
            "1 of 3 files restored, 1.5 KiB of 3.0 KiB, 1 failed, about 0 s left; blocked: no mover"
        );
        assert_eq!(progress.line(all, 0, 0, None), "3 of 3 files restored, 3.0 KiB of 3.0 KiB");
    }
}
