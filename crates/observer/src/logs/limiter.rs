//! Limits the rate of log lines. Similar lines have a lower limit of their own, so that a rare message still
//! passes during a flood of other messages. Rates are computed from the lines' timestamps, so reading many
//! old lines at once does not count as a flood.

use std::collections::HashMap;

use coordinatool_observer_api::logs::Line;

use super::entry::cut;

const WINDOW_US: u64 = 10_000_000;
const MAX_LINES_PER_WINDOW: usize = 500;
const MAX_SIMILAR_PER_WINDOW: usize = 50;

#[derive(Debug, Default)]
pub(crate) struct Limiter {
    window: u64,
    passed: usize,
    /// For each group of similar lines, the number that have passed in this window. The key consists of those
    /// words of a line that contain no digit.
    similar: HashMap<String, usize>,
    dropped: u64,
    last_dropped: Option<Line>,
    last_time_us: u64,
}

impl Limiter {
    /// Returns the line unless it exceeds a limit.
    pub(crate) fn admit(&mut self, line: Line) -> Option<Line> {
        if line.time_us / WINDOW_US != self.window {
            self.window = line.time_us / WINDOW_US;
            self.passed = 0;
            self.similar.clear();
        }
        if self.passed < MAX_LINES_PER_WINDOW {
            let words = line.text.split(' ').filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
            let similar = self.similar.entry(words.collect()).or_default();
            if *similar < MAX_SIMILAR_PER_WINDOW {
                *similar += 1;
                self.passed += 1;
                return Some(self.with_unique_time(line));
            }
        }
        self.dropped += 1;
        self.last_dropped = Some(line);
        None
    }

    /// Returns a line that counts the dropped lines, once their window has ended.
    pub(crate) fn take_summary(&mut self, now_us: u64) -> Option<Line> {
        if now_us / WINDOW_US == self.window {
            return None;
        }
        let last = self.last_dropped.take()?;
        let count = std::mem::take(&mut self.dropped);
        let text =
            cut(format!("Lines dropped by the observer's rate limit: {count}. The last one: {}", last.text));
        Some(self.with_unique_time(Line { text, ..last }))
    }

    /// Gives the line a later time than the previous line. journald gives the same time to lines that it
    /// reads together, but clients order and identify lines by their time. If the line is older than the
    /// previous line by `WINDOW_US` or more, the clock was set back, and the line keeps its time.
    fn with_unique_time(&mut self, mut line: Line) -> Line {
        if self.last_time_us.checked_sub(line.time_us).is_some_and(|behind| behind < WINDOW_US) {
            line.time_us = self.last_time_us.saturating_add(1);
        }
        self.last_time_us = line.time_us;
        line
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_observer_api::logs::Severity;

    use super::*;

    fn line(text: String) -> Line {
        Line { time_us: 5, source: "lustre".into(), severity: Severity::Error, text }
    }

    #[test]
    fn a_rare_line_passes_a_storm_and_dropped_lines_are_counted() {
        let mut limiter = Limiter::default();
        let passed = (0..1000).filter_map(|number| limiter.admit(line(format!("timeout of x{number}"))));
        assert!(passed.map(|line| line.time_us).eq(5..55));
        assert!(limiter.admit(line("evicting".into())).is_some());
        assert_eq!(limiter.take_summary(WINDOW_US - 1), None);
        assert!(
            limiter.take_summary(WINDOW_US).unwrap().text.ends_with("950. The last one: timeout of x999")
        );
        assert!(limiter.admit(Line { time_us: WINDOW_US, ..line("timeout of x1".into()) }).is_some());
    }

    #[test]
    fn different_lines_are_limited_too() {
        let mut limiter = Limiter::default();
        let passed = (0..1000).filter_map(|length| limiter.admit(line("a".repeat(length)))).count();
        assert_eq!((passed, limiter.similar.len()), (MAX_LINES_PER_WINDOW, MAX_LINES_PER_WINDOW));
    }
}
