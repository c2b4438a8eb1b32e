//! The latest log lines, and the cursor with which a client continues reading them.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use coordinatool_observer_api::logs::{Line, MAX_PAGE_LINES};

use super::entry::Stream;
use super::limiter::Limiter;

const MAX_LINES: usize = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cursor {
    /// The start time of the observer. Positions from before a restart are meaningless.
    started_us: u64,
    position: u64,
}

impl Cursor {
    pub fn parse(text: &str) -> Option<Self> {
        let (started_us, position) = text.split_once('-')?;
        Some(Self { started_us: started_us.parse().ok()?, position: position.parse().ok()? })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.started_us, self.position)
    }
}

pub(crate) struct Batch<'a> {
    pub lines: Vec<&'a Line>,
    pub cursor: Cursor,
    /// The number of lines after the client's cursor that have already left the buffer.
    pub missed: u64,
}

#[derive(Debug)]
pub(crate) struct Buffer {
    lines: VecDeque<Line>,
    end: Cursor,
    limiters: BTreeMap<Stream, Limiter>,
}

impl Buffer {
    pub(crate) fn new(started_us: u64) -> Self {
        Self { lines: VecDeque::new(), end: Cursor { started_us, position: 0 }, limiters: BTreeMap::new() }
    }

    pub(crate) fn end(&self) -> Cursor {
        self.end
    }

    /// Adds a line, subject to the rate limit. Returns whether the buffer changed.
    pub(crate) fn add(&mut self, stream: Stream, line: Line) -> bool {
        let limiter = self.limiters.entry(stream).or_default();
        let lines = [limiter.take_summary(line.time_us), limiter.admit(line)];
        self.extend(lines.into_iter().flatten())
    }

    /// Adds a line that counts the dropped lines, if the log has gone quiet after a burst that exceeded the
    /// rate limit. Returns whether the buffer changed.
    pub(crate) fn report_dropped(&mut self, now_us: u64) -> bool {
        let lines: Vec<_> = self.limiters.values_mut().filter_map(|one| one.take_summary(now_us)).collect();
        self.extend(lines)
    }

    fn extend(&mut self, lines: impl IntoIterator<Item = Line>) -> bool {
        let before = self.end;
        for line in lines {
            if self.lines.len() == MAX_LINES {
                self.lines.pop_front();
            }
            self.lines.push_back(line);
            self.end.position += 1;
        }
        self.end != before
    }

    /// Returns the lines after `cursor`. Starts at the oldest line if there is no cursor, or if the cursor is
    /// from an earlier run of the observer.
    pub(crate) fn after(&self, cursor: Option<Cursor>) -> Batch<'_> {
        let oldest = self.end.position - self.lines.len() as u64;
        let cursor = cursor.filter(|cursor| cursor.started_us == self.end.started_us);
        let wanted = cursor.map_or(oldest, |cursor| cursor.position);
        let start = wanted.clamp(oldest, self.end.position);
        let lines: Vec<_> = self.lines.range((start - oldest) as usize..).take(MAX_PAGE_LINES).collect();
        let cursor = Cursor { position: start + lines.len() as u64, ..self.end };
        Batch { lines, cursor, missed: oldest.saturating_sub(wanted) }
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_observer_api::logs::Severity;

    use super::*;

    #[test]
    fn a_cursor_continues_and_reports_missed_lines() {
        let mut buffer = Buffer::new(7);
        for second in 0..10_020 {
            let text = second.to_string();
            let line =
                Line { time_us: second * 1_000_000, source: "lnet".into(), severity: Severity::Info, text };
            assert!(buffer.add(Stream::Kernel, line));
        }
        for (cursor, first, next, missed) in [
            ("", Some("20"), "7-520", 0),
            ("7-5", Some("20"), "7-520", 15),
            ("6-900", Some("20"), "7-520", 0),
            ("7-10019", Some("10019"), "7-10020", 0),
            ("7-99999", None, "7-10020", 0),
        ] {
            let batch = buffer.after(Cursor::parse(cursor));
            assert_eq!(batch.lines.first().map(|line| &*line.text), first, "{cursor}");
            assert_eq!((&*batch.cursor.to_string(), batch.missed), (next, missed), "{cursor}");
        }
    }
}
