//! How far it is, in a line.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use coordinatool_cli_common::table::columns;
use coordinatool_cli_common::text::{count, size, span};

use super::operation::Aim;

/// What is done of what was asked for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Amount {
    /// Files.
    pub files: u64,
    /// Their bytes.
    pub bytes: u64,
}

impl Amount {
    /// Adds a file.
    pub fn add(&mut self, bytes: u64) {
        self.files += 1;
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

/// How long the rest takes at the pace so far; `None` before there is one.
fn left(done: Amount, all: Amount, moved: u64, took: Duration) -> Option<Duration> {
    let part = match all.bytes {
        0 => done.files as f64 / all.files as f64,
        bytes => done.bytes.saturating_add(moved) as f64 / bytes as f64,
    };
    if !(part > 0.0 && part <= 1.0) {
        return None;
    }
    Duration::try_from_secs_f64(took.as_secs_f64() * (1.0 - part) / part).ok()
}

/// Says now and then how far it is.
#[derive(Debug)]
pub struct Progress {
    aim: Aim,
    all: Amount,
    begun: Instant,
    terminal: bool,
    interval: Duration,
    next: Instant,
}

impl Progress {
    /// Of so many files.
    pub fn new(aim: Aim, all: Amount, interval: Duration) -> Self {
        let begun = Instant::now();
        let terminal = io::stderr().is_terminal();
        Self { aim, all, begun, terminal, interval, next: begun }
    }

    /// Whether it is time to say something.
    pub fn is_due(&self) -> bool {
        Instant::now() >= self.next
    }

    /// Says how far it is: on a terminal in place of what was there. `moved` are bytes of files that are under way.
    pub fn say(&mut self, done: Amount, moved: u64, failed: usize, reason: Option<&str>) {
        self.next = Instant::now() + if self.terminal { Duration::from_secs(1) } else { self.interval };
        let line = self.line(done, moved, failed, reason);
        let text = match self.terminal {
            true => format!("\r\x1b[K{}", line.chars().take(columns().min(200) - 1).collect::<String>()),
            false => format!("{line}\n"),
        };
        // It is no more than news.
        let _ = io::stderr().write_all(text.as_bytes());
    }

    fn line(&self, done: Amount, moved: u64, failed: usize, reason: Option<&str>) -> String {
        let mut line = format!("{} of {} {}", done.files, count(self.all.files, "file"), self.aim.words().1);
        if self.all.bytes > 0 {
            line += &format!(", {} of {}", size(done.bytes.saturating_add(moved)), size(self.all.bytes));
        }
        if failed > 0 {
            line += &format!(", {failed} failed");
        }
        if done.files + (failed as u64) < self.all.files {
            match left(done, self.all, moved, self.begun.elapsed()) {
                Some(left) => line += &format!(", about {} left", span(left)),
                None => line += &format!(", waiting for {}", span(self.begun.elapsed())),
            }
        }
        if let Some(reason) = reason {
            line += &format!("; waits: {reason}");
        }
        line
    }

    /// Clears the line of a terminal.
    pub fn end(&self) {
        if self.terminal {
            let _ = io::stderr().write_all(b"\r\x1b[K");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_goes_at_the_pace_so_far() {
        let amount = |files, bytes| Amount { files, bytes };
        let left =
            |done, all, moved| left(done, all, moved, Duration::from_secs(60)).map(|left| left.as_secs());
        assert_eq!(left(amount(0, 0), amount(4, 400), 0), None);
        assert_eq!(left(amount(1, 100), amount(4, 400), 0), Some(180));
        assert_eq!(left(amount(0, 0), amount(4, 400), 200), Some(60), "of one large file");
        assert_eq!(left(amount(2, 0), amount(4, 0), 0), Some(60), "empty files");
        assert_eq!(left(amount(4, 500), amount(4, 400), 0), None, "they grew");
    }

    #[test]
    fn a_line_says_how_far_it_is() {
        let all = Amount { files: 3, bytes: 3072 };
        let progress = Progress::new(Aim::Restore, all, Duration::ZERO);
        let done = Amount { files: 1, bytes: 1024 };
        let line = progress.line(done, 512, 1, Some("no mover"));
        assert_eq!(
            line,
            "1 of 3 files restored, 1.5 KiB of 3.0 KiB, 1 failed, about 0 s left; waits: no mover"
        );
        assert_eq!(progress.line(all, 0, 0, None), "3 of 3 files restored, 3.0 KiB of 3.0 KiB");
    }
}
