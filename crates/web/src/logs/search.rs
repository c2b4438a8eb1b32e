//! Filters the servers' logs, merges them by time and collapses repeats.

use std::collections::{BinaryHeap, HashMap};
use std::ops::Range;

use coordinatool_base::host_name::is_same_host;
use coordinatool_observer_api::logs::{Line, MICROS_PER_SECOND, Severity};

use super::store::Store;

const MAX_ROWS: usize = 100;
/// Bounds the work for one page when nearly all lines are repeats.
const MAX_LINES: usize = 10_000;
/// Two repeats of a message share a row if at most this time lies between them. Lustre suppresses repeats of
/// a message for up to ten minutes (`CDEBUG_DEFAULT_MAX_DELAY`).
const MAX_REPEAT_GAP_US: u64 = 15 * 60 * MICROS_PER_SECOND;
/// The longest word with digits that counts as a host or device name. A longer word is taken to be an address
/// or a request id.
const MAX_NAME_BYTES: usize = 15;

/// Selects log lines. A text field that is empty matches every line.
#[derive(Debug, Default)]
pub(crate) struct Filter<'a> {
    pub server: &'a str,
    pub target: &'a str,
    /// The server of `target`. A kernel warning of this server also matches if it names no target at all,
    /// because the messages about disks, LNet and slow threads never name a target.
    pub target_server: &'a str,
    pub min_severity: Severity,
    /// Words in lower case, which must all occur in the text or the source.
    pub words: String,
    pub time_us: Range<u64>,
    pub include_daemons: bool,
    pub collapse_repeats: bool,
}

impl Filter<'_> {
    pub(crate) fn matches_server(&self, server: &str) -> bool {
        self.server.is_empty() || is_same_host(self.server, server)
    }

    fn matches(&self, server: &str, line: &Line) -> bool {
        line.severity >= self.min_severity
            && (self.include_daemons || line.is_from_kernel())
            && (has_name(&line.text, self.target) || self.is_warning_of_target_server(server, line))
            && (self.words.is_empty() || self.has_all_words(line))
    }

    fn is_warning_of_target_server(&self, server: &str, line: &Line) -> bool {
        line.severity >= Severity::Warning
            && line.is_from_kernel()
            && is_same_host(self.target_server, server)
            && !names_a_target(&line.text)
    }

    fn has_all_words(&self, line: &Line) -> bool {
        let text = line.text.to_lowercase();
        self.words.split_whitespace().all(|word| text.contains(word) || line.source.contains(word))
    }
}

/// `fs-OST0000` occurs in `filter-fs-OST0000_UUID`, but not in `testfs-OST0000`.
fn has_name(text: &str, name: &str) -> bool {
    text.match_indices(name).any(|(start, _)| !text[..start].ends_with(char::is_alphanumeric))
}

fn names_a_target(text: &str) -> bool {
    text.contains("-OST") || text.contains("-MDT")
}

/// A line and its earlier repeats.
#[derive(Debug)]
pub(crate) struct Row<'a> {
    pub server: &'a str,
    pub latest: &'a Line,
    pub first: &'a Line,
    pub count: usize,
}

#[derive(Debug)]
pub(crate) struct Found<'a> {
    /// Newest first.
    pub rows: Vec<Row<'a>>,
    /// The end of the time range of the next page, if there are older lines.
    pub older_than_us: Option<u64>,
}

/// Returns one page of the matching lines.
///
/// The page ends after about `MAX_ROWS` rows or after `MAX_LINES` matching lines, so a row's count covers
/// only the repeats on this page.
pub(crate) fn search<'a>(store: &'a Store, filter: &Filter<'_>) -> Found<'a> {
    let mut rows: Vec<Row<'_>> = Vec::new();
    let mut row_of_pattern = HashMap::new();
    let mut previous_us = u64::MAX;
    for (lines_read, (server, line)) in newest_first(store, filter).enumerate() {
        // Lines with the same time stay on one page, because pages are addressed by time.
        let is_page_full = rows.len() >= MAX_ROWS && line.time_us < previous_us;
        if is_page_full || lines_read >= MAX_LINES {
            return Found { rows, older_than_us: Some(previous_us) };
        }
        previous_us = line.time_us;

        // The lines are read newest first. If this line repeats the message of an existing row, count it in
        // that row. Otherwise start a new row.
        let key = (server, &line.source, line.severity, pattern(&line.text));
        let index = row_of_pattern.entry(key).or_insert(rows.len());
        if filter.collapse_repeats
            && let Some(row) = rows.get_mut(*index)
            && row.first.time_us - line.time_us <= MAX_REPEAT_GAP_US
        {
            row.first = line;
            row.count += 1;
        } else {
            *index = rows.len();
            rows.push(Row { server, latest: line, first: line, count: 1 });
        }
    }
    Found { rows, older_than_us: None }
}

fn newest_first<'a>(store: &'a Store, filter: &Filter<'_>) -> impl Iterator<Item = (&'a str, &'a Line)> {
    let mut logs = Vec::new();
    let mut heads = BinaryHeap::new();
    for (server, log) in store.servers().filter(|(server, _)| filter.matches_server(server)) {
        let mut lines = log
            .lines
            .range(..Line { time_us: filter.time_us.end, ..Line::default() })
            .rev()
            .take_while(move |line| line.time_us >= filter.time_us.start)
            .filter(move |line| filter.matches(server, line));
        heads.extend(lines.next().map(|line| (line, logs.len())));
        logs.push((server, lines));
    }
    std::iter::from_fn(move || {
        let (line, index) = heads.pop()?;
        let (server, lines) = &mut logs[index];
        heads.extend(lines.next().map(|line| (line, index)));
        Some((*server, line))
    })
}

/// Returns the words that repeats have in common. Counters, process ids and addresses may differ. Targets,
/// NIDs, client UUIDs, error numbers and the names of hosts and devices may not.
fn pattern(text: &str) -> Vec<&str> {
    let words = text.split([' ', ',', ':', '(', ')', '/']).filter(|word| is_significant(word));
    let device_numbers = text.split(' ').filter(|word| is_device_number(word));
    words.chain(device_numbers).collect()
}

fn is_significant(word: &str) -> bool {
    let is_name = word.len() <= MAX_NAME_BYTES
        && word.starts_with(|c: char| c.is_alphabetic() || c == '-')
        && word.chars().all(|c| c.is_alphanumeric() || c == '-');
    let is_nid = word.contains('@') && !word.starts_with("req@");
    let is_uuid = word.matches('-').count() == 4;
    is_name || is_nid || is_uuid || names_a_target(word) || !word.contains(|c: char| c.is_ascii_digit())
}

/// Matches `8:48`, or the SCSI address `1:0:0:3`.
fn is_device_number(word: &str) -> bool {
    let word = word.trim_end_matches([':', '.']);
    word.contains(':') && word.chars().all(|c| c.is_ascii_digit() || c == ':')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn everything() -> Filter<'static> {
        Filter { time_us: 0..u64::MAX, include_daemons: true, collapse_repeats: true, ..Filter::default() }
    }

    #[test]
    fn lines_are_filtered_merged_and_collapsed() {
        let mut store = Store::new(usize::MAX);
        for (time_us, server, source, severity, text) in [
            (1, "oss1", "storage", Severity::Error, "I/O error, dev dm-1, sector 8"),
            (2, "mds1", "lustre", Severity::Info, "fs-OST0000-osc-MDT0000: Connection restored"),
            (3, "oss1", "storage", Severity::Error, "I/O error, dev dm-1, sector 4096"),
            (4, "oss1", "lustre", Severity::Warning, "testfs-OST0000: Client reconnecting"),
            (5, "oss2", "coordinatool-agent", Severity::Info, "started"),
        ] {
            store.insert(server, Line { time_us, source: source.into(), severity, text: text.into() });
        }
        for (filter, wanted) in [
            (everything(), "5x1 4x1 3x2 2x1"),
            (Filter { collapse_repeats: false, server: "oss1", ..everything() }, "4x1 3x1 1x1"),
            (Filter { include_daemons: false, ..everything() }, "4x1 3x2 2x1"),
            (Filter { target: "fs-OST0000", target_server: "oss1", ..everything() }, "3x2 2x1"),
            (Filter { min_severity: Severity::Warning, ..everything() }, "4x1 3x2"),
            (Filter { words: "client lustre".into(), ..everything() }, "4x1"),
            (Filter { time_us: 2..4, ..everything() }, "3x1 2x1"),
        ] {
            let rows = search(&store, &filter).rows;
            let rows: Vec<_> =
                rows.iter().map(|row| format!("{}x{}", row.latest.time_us, row.count)).collect();
            assert_eq!(rows.join(" "), wanted, "{filter:?}");
        }
    }

    #[test]
    fn different_objects_are_not_repeats() {
        for text in
            ["a-OST000#: full", "at 10.0.0.#@tcp", "rc = -#", "(dm-#): error", "fenced oss#", "path 8:#."]
        {
            assert_ne!(pattern(&text.replace('#', "1")), pattern(&text.replace('#', "2")));
        }
        let text = "12#:0:(client.c:9:f()) req@ffff# x178000000000000#/t0(0) after #s";
        assert_eq!(pattern(&text.replace('#', "1")), pattern(&text.replace('#', "2")));
    }

    #[test]
    fn paging_shows_every_line_once() {
        let mut store = Store::new(usize::MAX);
        for number in 0..700 {
            store.insert(&format!("oss{}", number % 7), Line { time_us: number / 7, ..Line::default() });
        }
        let mut pages = Vec::new();
        let mut next = Some(u64::MAX);
        while let Some(end) = next {
            let found = search(&store, &Filter { time_us: 0..end, collapse_repeats: false, ..everything() });
            pages.push(found.rows.len());
            next = found.older_than_us;
        }
        assert_eq!((pages.len(), pages.iter().sum()), (7, 700));
    }
}
