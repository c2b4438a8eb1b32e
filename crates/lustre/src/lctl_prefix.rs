//! Parses the prefixes that tools add in front of Lustre's text in a saved listing.
//!
//! `lctl get_param` prints `mdt.NAME.hsm.PARAMETER=` before a value, or the path with `-p`. `grep` and `tail`
//! add a path, `clush` and `pdsh` add the host name, and mail programs add `>`. Only these prefixes show
//! which file system a request belongs to, because two file systems can have the same FIDs and cookies.

use std::borrow::Cow;
use std::collections::BTreeMap;

/// Maximum number of sources (hosts or files) tracked per listing, to bound memory use.
const MAX_SOURCES: usize = 4096;
const BOM: &[u8] = "\u{feff}".as_bytes();

/// A line split into its prefixes and content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Line<'a> {
    /// The host or file that the line came from, such as `mds1:`, if the listing mixes several.
    source: &'a str,
    /// The parameter, if the line names one.
    pub(super) parameter: Option<Parameter<'a>>,
    /// Lustre's own text.
    pub(super) text: &'a str,
}

/// The name of an MDT parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Parameter<'a> {
    /// For example `testfs0-MDT0000`.
    pub(super) mdt: &'a str,
    /// For example `hsm.actions`, or `hsm/actions` if it comes from a path.
    pub(super) name: &'a str,
}

impl<'a> Parameter<'a> {
    /// Finds `mdt.NAME.PARAMETER` or `mdt/NAME/PARAMETER`. Returns the text before it, the parameter and the
    /// text after it.
    fn find(line: &'a str) -> Option<(&'a str, Self, &'a str)> {
        let is_name = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
        line.match_indices("mdt").find_map(|(at, _)| {
            let before = &line[..at];
            let rest = line[at + 3..].strip_prefix(['.', '/'])?;
            let (mdt, rest) = rest.split_once(['.', '/'])?;
            if before.ends_with(char::is_alphanumeric) || mdt.is_empty() || !mdt.chars().all(is_name) {
                return None;
            }
            let end = rest.find(|c| !is_name(c) && !"./".contains(c)).unwrap_or(rest.len());
            let text = rest[end..].trim_start_matches(['=', ':']);
            Some((before, Self { mdt, name: &rest[..end] }, text))
        })
    }

    /// Returns whether the parameter's value is a list of requests.
    pub(super) fn is_list(self) -> bool {
        matches!(self.name.split_once(['.', '/']), Some(("hsm", "actions" | "active_requests")))
    }

    /// Returns the name of the MDT's file system, which may itself contain dashes.
    fn fsname(self) -> Option<&'a str> {
        self.mdt.rsplit_once("-MDT").map(|(fsname, _)| fsname)
    }
}

/// Returns the offset at which a request record starts in the line.
fn record(line: &str) -> Option<usize> {
    let fid = line.match_indices("fid=[").map(|(at, _)| at).find(|&at| !line[..at].ends_with('d'));
    line.find("lrh=[").into_iter().chain(fid).min()
}

/// Removes the line number that `grep -n` appends to the source.
fn unnumbered(source: &str) -> &str {
    let source = source.trim();
    let Some(numbered) = source.strip_suffix(':') else { return source };
    let (name, number) = numbered.rsplit_once(':').unwrap_or(("", numbered));
    if number.bytes().all(|byte| byte.is_ascii_digit()) { name } else { source }
}

impl<'a> Line<'a> {
    /// Splits a line into source, parameter and text.
    pub(super) fn split(line: &'a str) -> Self {
        let line = line.trim();
        if line.starts_with("fid=[") || line.starts_with("lrh=[") {
            return Self { source: "", parameter: None, text: line };
        }
        // `tail` prints `==> PATH <==` above the lines of each file.
        let line = line.strip_prefix("==> ").and_then(|line| line.strip_suffix(" <==")).unwrap_or(line);
        let begin = record(line).unwrap_or(line.len());
        if let Some((before, parameter, text)) = Parameter::find(&line[..begin]) {
            // Skip the line number that `grep -n` prints after a path.
            let text = if begin < line.len() { &line[begin..] } else { text };
            // Do not mistake the start of a path for a host name.
            let host = if before.ends_with('/') {
                before.rsplit_once(' ').map_or("", |(host, _)| host)
            } else {
                before
            };
            return Self { source: unnumbered(host), parameter: Some(parameter), text: text.trim() };
        }
        let is_source = !line[..begin].contains('=')
            && (begin < line.len() || line.ends_with(':') && !line.contains([' ', '\t']));
        let (source, text) = line.split_at(if is_source { begin } else { 0 });
        Self { source: unnumbered(source), parameter: None, text }
    }
}

/// Tracks the headings of a listing, which name the MDT and parameter of the lines below them.
#[derive(Debug, Default)]
pub(super) struct Headings {
    /// The latest heading of each source: its file system, and whether the parameter in the heading is a list
    /// of requests.
    last: BTreeMap<Box<str>, (Option<Box<str>>, bool)>,
    /// The listing is UTF-16, as saved by PowerShell and some editors.
    is_utf16: bool,
}

impl Headings {
    /// Removes byte order marks and converts UTF-16 to single bytes. The conversion is correct only for
    /// ASCII, which covers all of Lustre's output.
    pub(super) fn decode<'a>(&mut self, line: &'a [u8]) -> Cow<'a, [u8]> {
        self.is_utf16 |= line.starts_with(b"\xff\xfe") || line.starts_with(b"\xfe\xff");
        if self.is_utf16 {
            return line.iter().copied().filter(|byte| ![0, 0xfe, 0xff].contains(byte)).collect();
        }
        Cow::Borrowed(line.strip_prefix(BOM).unwrap_or(line))
    }

    /// Records the line's heading, if it has one. Returns the file system that the line belongs to, if known,
    /// and whether the line can be a request.
    pub(super) fn note(&mut self, line: &Line<'_>) -> (Option<&str>, bool) {
        if let Some(parameter) = line.parameter {
            let is_known = self.last.contains_key(line.source);
            if is_known || self.last.len() < MAX_SOURCES {
                let now = (parameter.fsname().map(Into::into), parameter.is_list());
                self.last.insert(line.source.into(), now);
            }
        }
        self.last.get(line.source).map_or((None, true), |(fsname, list)| (fsname.as_deref(), *list))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: &str = "fid=[0x200000500:0x1:0x0] dfid=[0x200000500:0x1:0x0] x=0";

    #[test]
    fn tool_prefixes_are_removed_from_records() {
        let of = |mdt, name| Some(Parameter { mdt, name });
        for (before, source, parameter) in [
            ("", "", None),
            ("mdt.lus-MDT0000.hsm.active_requests=", "", of("lus-MDT0000", "hsm.active_requests")),
            ("mdt.x.hsm.actions= ", "", of("x", "hsm.actions")),
            ("mds1: ", "mds1:", None),
            ("> ", ">", None),
            ("saved.txt:12:", "saved.txt", None),
            ("12:", "", None),
            ("mds1: mdt.my-fs-MDT001a.hsm.actions=", "mds1:", of("my-fs-MDT001a", "hsm.actions")),
            ("/sys/fs/lustre/mdt/lus-MDT0001/hsm/actions:", "", of("lus-MDT0001", "hsm/actions")),
            ("/proc/fs/lustre/mdt/lus-MDT0001/hsm/actions:7:", "", of("lus-MDT0001", "hsm/actions")),
            (
                "mds1: /sys/kernel/debug/lustre/mdt/l-MDT0001/hsm/actions=",
                "mds1:",
                of("l-MDT0001", "hsm/actions"),
            ),
        ] {
            for record in [RECORD, &format!("lrh=[type=1 len=1 idx=1/1] {RECORD}")] {
                let line = format!("{before}{record}");
                assert_eq!(Line::split(&line), Line { source, parameter, text: record }, "{line}");
            }
        }
    }

    #[test]
    fn lines_without_a_record_keep_their_text() {
        for (line, parameter, text) in [
            ("mds1:", None, ""),
            ("ssh: connect to host mds1: no route", None, "ssh: connect to host mds1: no route"),
            ("uuid=5d0c done=0", None, "uuid=5d0c done=0"),
            ("a=1 fid=[0x1:0x1:0x0]", None, "a=1 fid=[0x1:0x1:0x0]"),
            ("mds1: mdt.lus-MDT0000.hsm_control=enabled", Some("hsm_control"), "enabled"),
            ("==> /sys/fs/lustre/mdt/lus-MDT0000/hsm/actions <==", Some("hsm/actions"), ""),
            ("the mdt. is away", None, "the mdt. is away"),
            ("mdt.site: mdt.lus-MDT0000.hsm.actions=", Some("hsm.actions"), ""),
        ] {
            let split = Line::split(line);
            assert_eq!((split.parameter.map(|p| p.name), split.text), (parameter, text), "{line}");
        }
    }

    #[test]
    fn a_heading_applies_to_the_lines_of_its_source() {
        let mut headings = Headings::default();
        let mut note = |line: &str| {
            let (fsname, list) = headings.note(&Line::split(line));
            (fsname.map(str::to_owned), list)
        };
        assert_eq!(note(RECORD), (None, true));
        note("mds1: mdt.lus-MDT0000.hsm.actions=");
        note("mds2: mdt.old-fs-MDT0000.hsm.actions=");
        for (line, fsname) in [("mds1: ", Some("lus")), ("mds2: ", Some("old-fs")), ("", None)] {
            assert_eq!(note(&format!("{line}{RECORD}")), (fsname.map(str::to_owned), true));
        }
        assert_eq!(note("mdt.lus-MDT0000.hsm.agents="), (Some("lus".into()), false));
        assert!(!note("uuid=5d0c archive_id=1 requests=[current:5 ok:1 errors:0]").1);
    }

    #[test]
    fn byte_order_marks_and_utf16_are_decoded() {
        let utf16 = |text: &str, big| {
            let bytes = |unit: u16| if big { unit.to_be_bytes() } else { unit.to_le_bytes() };
            text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>()
        };
        for text in [
            format!("{RECORD}\r\n{RECORD}\r\n").into_bytes(),
            format!("\u{feff}{RECORD}\r\n{RECORD}\r\n").into_bytes(),
            utf16(&format!("\u{feff}{RECORD}\r\n{RECORD}\r\n"), false),
            utf16(&format!("\u{feff}{RECORD}\r\n{RECORD}\r\n"), true),
        ] {
            let mut headings = Headings::default();
            let lines = text.split(|byte| *byte == b'\n').map(|line| headings.decode(line).into_owned());
            let lines: Vec<String> = lines.map(|line| String::from_utf8(line).unwrap()).collect();
            assert_eq!(lines.iter().map(|line| line.trim()).collect::<Vec<_>>(), [RECORD, RECORD, ""]);
        }
        assert_eq!(
            *Headings::default().decode(b"\0"),
            *b"\0",
            "NUL bytes in a damaged file must be preserved"
        );
    }
}
