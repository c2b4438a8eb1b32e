//! Streaming parser for a request listing: the output of `lctl get_param mdt.*.hsm.actions` or
//! `active_requests`, from one or more MDTs, optionally mixed with their HSM settings.
//!
//! Only an incomplete line is buffered, so a listing can have any length.

use std::time::Duration;

use coordinatool_hsm_protocol::copytools::Copytools;

use super::active_requests::{Line, Lines, Record};
use super::copytools::CopytoolParser;
use super::lctl_prefix;
use super::tunables::{Tunables, is_mdt_of};

/// Maximum line length in bytes. A record has about 400 bytes regardless of its user data.
pub const MAX_LINE: usize = 64 << 10;
/// Maximum number of invalid lines whose errors are kept.
const MAX_REPORTED_ERRORS: usize = 5;

/// Parses a listing from chunks of any size.
#[derive(Debug)]
pub struct Reader {
    fsname: String,
    lines: Lines,
    copytool_parser: CopytoolParser,
    incomplete_line: Vec<u8>,
    /// The current line is too long and is being skipped.
    skipping: bool,
    summary: Summary,
    contents: Contents,
}

/// The information in a listing that decides which requests the daemon may adopt.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contents {
    pub copytools: Copytools,
    /// Whether the listing has a request list of this file system, even an empty one.
    pub has_request_list: bool,
    /// The longest `hsm.loop_period` of this file system's MDTs.
    pub loop_period: Option<Duration>,
}

impl Contents {
    /// Reads a line that is not a record. It may begin with the name of a parameter.
    fn read_heading(&mut self, line: &str, fsname: &str) {
        let line = lctl_prefix::Line::split(line);
        let Some(parameter) = line.parameter.filter(|parameter| is_mdt_of(parameter.mdt, fsname)) else {
            return;
        };
        self.has_request_list |= parameter.is_list();
        if matches!(parameter.name, "hsm.loop_period" | "hsm/loop_period") {
            self.loop_period = self.loop_period.max(line.text.trim().parse().ok().map(Duration::from_secs));
        }
    }

    /// Returns whether the listing shows which requests the MDTs have, if any.
    ///
    /// Up to Lustre 2.16, `lctl get_param` prints nothing for an empty list, not even its name
    /// (utils/lustre_cfg.c `read_param`). In that case, only the list of copytools shows that the MDTs were
    /// queried.
    #[doc(hidden)]
    pub fn shows_requests(&self) -> bool {
        self.has_request_list || !self.copytools.mdts().is_empty()
    }
}

/// Statistics about a parsed listing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// Number of lines, including blank ones.
    pub lines: u64,
    /// Number of requests of this file system.
    pub records: u64,
    /// Number of requests of other file systems. They are skipped because their FIDs and cookies can collide
    /// with ours.
    pub elsewhere: u64,
    /// Number of invalid lines.
    pub bad: u64,
    /// Line number and error of the first few invalid lines.
    pub complaints: Vec<(u64, String)>,
    /// MDT settings found in the listing.
    pub tunables: Tunables,
}

impl Reader {
    /// Creates a parser that keeps the requests of the file system `fsname`.
    pub fn new(fsname: &str) -> Self {
        let summary = Summary::default();
        let lines = Lines::default();
        let contents = Contents::default();
        Self {
            fsname: fsname.to_owned(),
            lines,
            copytool_parser: CopytoolParser::default(),
            incomplete_line: Vec::new(),
            skipping: false,
            summary,
            contents,
        }
    }

    /// Returns the contents of the lines that have been parsed so far.
    pub(super) fn contents(&self) -> &Contents {
        &self.contents
    }

    /// Parses the next bytes and appends the requests of all completed lines to `records`.
    pub fn push(&mut self, bytes: &[u8], records: &mut Vec<Record>) {
        let mut rest = bytes;
        while let Some(newline) = memchr::memchr(b'\n', rest) {
            self.complete_line(&rest[..newline], records);
            rest = &rest[newline + 1..];
        }
        self.buffer_incomplete_line(rest);
    }

    /// Parses a line whose end has arrived. `end` is the last part of the line, which is not buffered yet.
    fn complete_line(&mut self, end: &[u8], records: &mut Vec<Record>) {
        if self.skipping {
            self.skipping = false;
        } else if self.incomplete_line.is_empty() {
            self.line(end, records);
        } else {
            let mut whole = std::mem::take(&mut self.incomplete_line);
            whole.extend_from_slice(end);
            self.line(&whole, records);

            // Reuse the allocation.
            whole.clear();
            self.incomplete_line = whole;
        }
    }

    fn buffer_incomplete_line(&mut self, part: &[u8]) {
        if self.skipping {
            return;
        }

        self.incomplete_line.extend_from_slice(part);
        if self.incomplete_line.len() > MAX_LINE {
            self.incomplete_line = Vec::new();
            self.skipping = true;
            self.summary.lines += 1;
            self.record_error(format!("the line is longer than {MAX_LINE} bytes"));
        }
    }

    /// Ends the input. Returns the summary and whether the listing is complete, which requires that an
    /// unterminated last line is valid.
    pub fn finish(mut self, records: &mut Vec<Record>) -> (Summary, bool) {
        self.end(records)
    }

    /// Like [`Self::finish`], but [`Self::contents`] stays available.
    pub(super) fn end(&mut self, records: &mut Vec<Record>) -> (Summary, bool) {
        let last = std::mem::take(&mut self.incomplete_line);
        let before = self.summary.bad;
        if !last.is_empty() {
            self.line(&last, records);
        }
        let whole = !self.skipping && self.summary.bad == before;
        (std::mem::take(&mut self.summary), whole)
    }

    fn line(&mut self, line: &[u8], records: &mut Vec<Record>) {
        self.summary.lines += 1;
        if line.len() > MAX_LINE {
            return self.record_error(format!("the line is longer than {MAX_LINE} bytes"));
        }
        match self.lines.read(line) {
            Ok((Line::Empty, _)) => {
                if let Ok(text) = std::str::from_utf8(line) {
                    self.summary.tunables.line(text, &self.fsname);
                    self.copytool_parser.line(text, &self.fsname, &mut self.contents.copytools);
                    self.contents.read_heading(text, &self.fsname);
                }
            }
            Ok((Line::Record(_), Some(fsname))) if fsname != self.fsname => self.summary.elsewhere += 1,
            Ok((Line::Record(record), _)) => {
                self.summary.records += 1;
                self.contents.has_request_list = true;
                records.push(*record);
            }
            Err(error) => self.record_error(error.to_string()),
        }
    }

    fn record_error(&mut self, error: String) {
        self.summary.bad += 1;
        self.contents.copytools.note_invalid_line();
        if self.summary.complaints.len() < MAX_REPORTED_ERRORS {
            self.summary.complaints.push((self.summary.lines, error));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::active_requests::tests::{ACTIVE, LOGGED as RECORD};
    use super::*;

    fn read(text: &str, part: usize) -> (Vec<Record>, Summary, bool) {
        let mut listing = Reader::new("lus");
        let mut records = Vec::new();
        for bytes in text.as_bytes().chunks(part) {
            listing.push(bytes, &mut records);
        }
        let (summary, whole) = listing.finish(&mut records);
        (records, summary, whole)
    }

    #[test]
    fn a_listing_is_parsed_for_any_chunk_size() {
        let text = format!(
            "mdt.lus-MDT0000.hsm.actions=\n{RECORD}\nmdt.lus-MDT0000.hsm.active_request_timeout=60\n\n\
             mdt.lus-MDT0001.hsm.actions={RECORD}\n{RECORD}"
        );
        for part in [1, 7, 4096] {
            let (records, summary, whole) = read(&text, part);
            assert_eq!((records.len(), summary.records, summary.lines), (3, 3, 6), "chunk size {part}");
            assert_eq!((summary.bad, whole), (0, true));
            assert_eq!(summary.tunables.shortest_timeout(), Some(Duration::from_secs(60)));
        }
    }

    #[test]
    fn requests_of_other_file_systems_are_left_out() {
        let text = format!(
            "mdt.lus-MDT0000.hsm.actions=\n{RECORD}\nmdt.old-MDT0000.hsm.actions=\n{RECORD}\n{RECORD}\n\
             mds1: mdt.lus-MDT0001.hsm.actions={RECORD}\n"
        );
        let (records, summary, whole) = read(&text, 4096);
        assert_eq!((records.len(), summary.elsewhere, summary.bad, whole), (2, 2, 0, true));
    }

    /// The input is that of `lctl get_param NAMES && lctl list_param NAMES` on Lustre 2.15, where MDT 1 has
    /// no copytool.
    #[test]
    fn names_without_values_show_which_lists_are_empty() {
        let text = "mdt.lus-MDT0000.hsm.agents=\nuuid=a archive_id=ANY requests=[current:0 ok:0 errors:0]\n\
            mdt.lus-MDT0000.hsm.agents\nmdt.lus-MDT0001.hsm.agents\n\
            mdt.lus-MDT0000.hsm.actions\nmdt.lus-MDT0001.hsm.actions\n";
        let mut listing = Reader::new("lus");
        listing.push(text.as_bytes(), &mut Vec::new());
        let (summary, whole) = listing.end(&mut Vec::new());

        let agents: Vec<_> = summary.tunables.mdts().values().map(|mdt| mdt.agents).collect();
        assert_eq!((agents, summary.bad, whole), (vec![Some(1), Some(0)], 0, true));
        let Contents { copytools, has_request_list, .. } = listing.contents();
        assert_eq!(
            (copytools.mdts(), copytools.is_absent("a"), *has_request_list),
            (&[0, 1].into(), false, true)
        );
    }

    #[test]
    fn a_truncated_listing_is_incomplete() {
        let text = format!("{RECORD}\n{}", &RECORD[..100]);
        let (records, summary, whole) = read(&text, 4096);
        assert_eq!((records.len(), summary.bad, whole), (1, 1, false));
        assert_eq!(summary.complaints.len(), 1);
        assert_eq!(summary.complaints[0].0, 2);
    }

    /// A truncated UUID still looks valid, so only the `done=` field after it proves that the line is
    /// complete.
    #[test]
    fn an_active_request_is_complete_only_with_its_done_field() {
        for (end, whole) in [(ACTIVE.len(), true), (ACTIVE.len() - 7, false), (ACTIVE.len() - 20, false)] {
            assert_eq!(read(&ACTIVE[..end], 4096).2, whole, "{}", &ACTIVE[..end]);
        }
    }

    #[test]
    fn invalid_lines_do_not_affect_other_lines() {
        let mut text = format!("ssh: hello\n{RECORD}\n");
        text.push_str(&"x".repeat(3 * MAX_LINE));
        text.push_str("\nWarning\n");
        text.push_str(RECORD);
        text.push('\n');
        for part in [1000, MAX_LINE, 1 << 20] {
            let (records, summary, whole) = read(&text, part);
            assert_eq!((records.len(), summary.bad, summary.lines, whole), (2, 3, 5, true), "{summary:?}");
            let lines: Vec<u64> = summary.complaints.iter().map(|(line, _)| *line).collect();
            assert_eq!(lines, [1, 3, 4]);
        }
        let long = "x".repeat(2 * MAX_LINE);
        assert!(!read(&long, 1000).2, "an overlong unterminated line must make the listing incomplete");
    }

    #[test]
    fn the_longest_loop_period_of_the_file_system_is_kept() {
        let mut listing = Reader::new("lus");
        let text = "mdt.lus-MDT0000.hsm.loop_period=7\nmdt.old-MDT0000.hsm.loop_period=60\n\
            mdt.lus-MDT0001.hsm.loop_period=1\nmdt.lus-MDT0002.hsm.loop_period=soon\n";
        listing.push(text.as_bytes(), &mut Vec::new());
        assert_eq!(listing.contents().loop_period, Some(Duration::from_secs(7)));
    }
}
