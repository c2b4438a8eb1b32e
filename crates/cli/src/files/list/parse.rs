//! Interprets the content of a file list.
//!
//! A file name may contain any byte but NUL, so every line could be a name exactly as written. A line is
//! therefore cleaned up step by step, and the first spelling that exists wins. NUL-terminated names are never
//! changed.
//!
//! A *spelling* is the name that a line has after some of these steps, such as removing quotes or padding.

use std::path::{Path, PathBuf};

use coordinatool_base::config::decode;
use coordinatool_cli_common::parallel::parallel_map;
use lustreapi_sys::Fid;

use super::hints;
use super::spelling::{
    Exists, as_fid, as_path, is_plain, lfs_path, trimmed, unquoted, without_windows_marks,
};
use super::table::{Table, is_column_title, is_robinhood_remark, robinhood_path, starts_with_cell_error};

/// The first bytes of gzip, xz, zstd, zip (also xlsx and ods) and xls files.
const BINARY_MAGICS: [&[u8]; 5] =
    [b"\x1f\x8b", b"\xfd7zXZ", b"\x28\xb5\x2f\xfd", b"PK\x03\x04", b"\xd0\xcf\x11\xe0"];

/// A non-blank line of a file list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// A path. The file may be missing.
    Path(PathBuf),
    Fid(Fid),
    /// A comment, or the header or summary of a table.
    Comment,
    /// A line that names no file, for a reason that the user can correct.
    Refused {
        /// The line number, counted from 1.
        line: usize,
        text: PathBuf,
        cause: String,
    },
}

/// The reason why the input is not a file list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    /// The input starts with the magic number of a binary format.
    #[error("the file is compressed or a spreadsheet; unpack it, or save it as text or CSV")]
    Binary,
    /// Most characters of the input are followed by a NUL.
    #[error(
        "the file looks like UTF-16 without a byte order mark, or UTF-32; save it as UTF-8, or use \
             -0 if NULs separate its names"
    )]
    WideCharacters,
}

struct Line<'a> {
    number: usize,
    text: &'a [u8],
    role: Role,
}

#[derive(Clone, Copy)]
enum Role {
    Name,
    /// The line precedes the first header, so it is either a file name or the title of a table.
    AboveTable,
    Header,
    Row(Table),
}

/// Parses a list. The names are NUL-terminated if `null` is set or the list contains a NUL; otherwise each
/// line is an entry.
///
/// # Errors
/// See [`ListError`].
pub fn parse(
    content: &[u8],
    null: bool,
    exists: &(dyn Fn(&Path) -> bool + Sync),
) -> Result<Vec<Entry>, ListError> {
    let exact = |content| nul_separated(content).map(path_entry).collect();
    if null {
        return Ok(exact(content));
    }
    if BINARY_MAGICS.iter().any(|magic| content.starts_with(magic)) {
        return Err(ListError::Binary);
    }
    let content = decode(content);
    if !content.contains(&0) {
        let lines = lines(&content, exists);
        return Ok(parallel_map(&lines, |line| line.entry(exists)).into_iter().flatten().collect());
    }
    if has_wide_characters(&content) { Err(ListError::WideCharacters) } else { Ok(exact(&content)) }
}

fn nul_separated(content: &[u8]) -> impl Iterator<Item = &[u8]> {
    content.split(|byte| *byte == 0).filter(|name| !name.is_empty())
}

/// Detects UTF-16 and UTF-32. Such text contains NUL bytes. If it were split at them, `/` and `.` would
/// appear as names, and `-r` would search these directories.
fn has_wide_characters(content: &[u8]) -> bool {
    let names = nul_separated(content).count();
    let single_bytes = nul_separated(content).filter(|name| name.len() == 1).count();
    let has_punctuation = nul_separated(content).any(|name| matches!(name, b"/" | b"." | b"\n"));
    has_punctuation && single_bytes > 2 && single_bytes * 2 > names
}

/// Splits a list into its non-empty lines, and finds the tables among them.
fn lines<'a>(content: &'a [u8], exists: Exists<'_>) -> Vec<Line<'a>> {
    let texts = content.split(|byte| *byte == b'\n').flat_map(|text| split_at_carriage_returns(text, exists));

    let mut lines: Vec<Line<'a>> = Vec::new();
    let mut current_table = None;
    for (number, text) in (1..).zip(texts).filter(|(_, text)| !text.is_empty()) {
        // A header names the columns of the rows below it. A list with one column may start with just that
        // column's title, and has no `Table`. An existing file is never a header, whatever its name.
        let table_of_header = Table::of_header(without_windows_marks(text));
        let looks_like_header = table_of_header.is_some() || (lines.is_empty() && is_column_title(text));
        if !looks_like_header || names_file(text, exists) {
            lines.push(Line { number, text, role: current_table.map_or(Role::Name, Role::Row) });
            continue;
        }

        // The lines before the first header may be the title of the table.
        if current_table.is_none() {
            for line in lines.iter_mut().rev().take_while(|line| matches!(line.role, Role::Name)) {
                line.role = Role::AboveTable;
            }
        }
        current_table = table_of_header;
        lines.push(Line { number, text, role: Role::Header });
    }
    lines
}

/// A lone carriage return ends a line too, unless it is part of a name.
fn split_at_carriage_returns<'a>(text: &'a [u8], exists: Exists<'_>) -> Vec<&'a [u8]> {
    if !trimmed(text).contains(&b'\r') || names_file(text, exists) {
        return vec![text];
    }
    text.strip_suffix(b"\r").unwrap_or(text).split(|byte| *byte == b'\r').collect()
}

/// Returns whether a line is the name of an existing file, apart from blanks.
fn names_file(text: &[u8], exists: Exists<'_>) -> bool {
    [text, without_windows_marks(text), trimmed(text)].into_iter().any(|name| exists(as_path(name)))
}

fn path_entry(name: &[u8]) -> Entry {
    Entry::Path(as_path(name).to_owned())
}

impl Line<'_> {
    /// Interprets the line. Returns `None` if it is blank.
    ///
    /// A list may come from a spreadsheet, or from `lfs` or Robinhood, so the name may be quoted, padded or
    /// surrounded by other text. The first spelling that names an existing file is used.
    fn entry(&self, exists: Exists<'_>) -> Option<Entry> {
        let current_table = match self.role {
            Role::Header => return Some(Entry::Comment),
            // Most lines need no cleaning up, and so no lookup in the file system.
            Role::Name if is_plain(self.text) => return Some(path_entry(self.text)),
            Role::Name | Role::AboveTable => None,
            Role::Row(current_table) => Some(current_table),
        };

        // The name may be only a part of the line: a cell of a table, or the path in another program's
        // output.
        let unmarked = without_windows_marks(self.text);
        let trimmed_line = trimmed(unmarked);
        // A spreadsheet error such as `#N/A` also starts with `#`. It is not a comment: it marks a missing
        // file name.
        let is_comment = (trimmed_line.starts_with(b"#") && !starts_with_cell_error(trimmed_line))
            || is_robinhood_remark(trimmed_line);
        let name_part = match current_table {
            Some(current_table) if !is_comment => current_table.file_cell(unmarked),
            _ => lfs_path(unmarked).or_else(|| robinhood_path(unmarked)),
        };

        // If the line names an existing file, use that file, even if the name looks like a comment, a blank
        // line or a FID.
        let spellings = self.spellings(name_part);
        if let Some(name) = spellings.iter().find(|name| exists(as_path(name))) {
            return Some(path_entry(name));
        }

        // No spelling names a file, so the form of the line decides what it is.
        if trimmed_line.is_empty()
            || current_table.is_some_and(|current_table| current_table.is_empty_row(trimmed_line))
        {
            return None;
        }
        if is_comment {
            return Some(Entry::Comment);
        }
        let cleanest_spelling = spellings.last()?;
        if let Some(fid) = as_fid(cleanest_spelling) {
            return Some(Entry::Fid(fid));
        }

        // Without a visible mistake in the line, the file is simply missing, which the caller reports.
        Some(match self.likely_mistake(name_part, cleanest_spelling, exists) {
            Some(cause) => Entry::Refused {
                line: self.number,
                text: as_path(trimmed_line).to_owned(),
                cause: format!("no such file: {cause}"),
            },
            None => path_entry(cleanest_spelling),
        })
    }

    /// Returns the names that the line may stand for, from the most literal to the most cleaned up.
    /// `name_part` is the part of the line that should be the name.
    fn spellings(&self, name_part: Option<&[u8]>) -> Vec<Vec<u8>> {
        let mut spellings = vec![self.text.to_vec()];
        for name in std::iter::once(without_windows_marks(self.text)).chain(name_part) {
            // Remove only the leading blanks first. Tables pad a cell on the left, so trailing blanks are
            // more likely to be part of the name.
            spellings.extend([name, name.trim_ascii_start(), trimmed(name)].map(<[u8]>::to_vec));
            spellings.extend(unquoted(trimmed(name)));
        }
        spellings.dedup();
        spellings.retain(|name| !name.is_empty());
        spellings
    }

    /// Returns the likely reason why the line names no existing file.
    fn likely_mistake(
        &self,
        name_part: Option<&[u8]>,
        cleanest_spelling: &[u8],
        exists: Exists<'_>,
    ) -> Option<String> {
        match self.role {
            Role::Row(_) if name_part.is_none_or(|cell| trimmed(cell).is_empty()) => {
                Some("the row has no path in the column that the table's header names".to_owned())
            }
            Role::AboveTable => Some(
                "the list is a table, and this line is above the header row; remove the line, or begin \
                     it with `#`"
                    .to_owned(),
            ),
            _ => hints::cause(cleanest_spelling, exists),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: [&str; 13] = [
        "a",
        "b",
        "c d",
        "it's",
        "say \"x\"",
        "twin",
        "twin ",
        "twin\r",
        "\"twin\"",
        "#e",
        "/l/a",
        "/l/a, b",
        "0x1:0x2:0x0",
    ];

    fn entries(content: &[u8], null: bool) -> Result<Vec<Entry>, ListError> {
        parse(content, null, &|path| FILES.iter().any(|name| path.as_os_str() == *name))
    }

    /// Parses a list and describes each entry: a path as itself, a FID as `fid FID`, a comment as `#`, and a
    /// rejected line as `LINE: CAUSE`.
    fn read(content: impl AsRef<[u8]>) -> Vec<String> {
        let describe = |entry| match entry {
            Entry::Path(path) => path.display().to_string(),
            Entry::Fid(fid) => format!("fid {fid}"),
            Entry::Comment => "#".to_owned(),
            Entry::Refused { line, cause, .. } => format!("{line}: {cause}"),
        };
        entries(content.as_ref(), false).unwrap().into_iter().map(describe).collect()
    }

    #[test]
    fn blanks_and_line_ends_are_ignored() {
        for list in [
            "a\nb",
            "a \n\tb\n",
            "a\n \t\n\nb\n",
            "a\r\nb\n",
            "a\rb\r",
            "a\rb\r\n",
            "\u{feff}a\r\nb\r\n\r\n",
            "a\u{a0}\n\u{200b}b\n",
        ] {
            assert_eq!(read(list), ["a", "b"], "{list:?}");
        }
        let wide: Vec<u8> = "\u{feff}a\r\nc d\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(wide), ["a", "c d"]);
        assert_eq!(read(""), [""; 0]);
    }

    #[test]
    fn the_exact_name_wins() {
        for name in ["twin ", "twin\r", "\"twin\"", "#e", "0x1:0x2:0x0"] {
            assert_eq!(read(format!("{name}\n")), [name]);
        }
        assert_eq!(read("twin \r\ntwin : (0x00000000)\n"), ["twin ", "twin "]);
    }

    #[test]
    fn nul_separated_names_are_never_changed() {
        let names = ["\u{feff}a", " b ", "\"a\"", "a\r", "\r", "# x", "a\nb", "[0x1:0x1:0x0]", "size,path"];
        let want = Ok(names.map(|name| Entry::Path(name.into())).to_vec());
        assert_eq!(entries(names.join("\0").as_bytes(), false), want);
        assert_eq!(entries(b"a \nb", true), Ok(vec![Entry::Path("a \nb".into())]));
    }

    #[test]
    fn quotes_are_removed() {
        let list = "\"c d\"\n'c d'\nc\\ d\n\u{201c}c d\u{201d}\n'it'\\''s'\n\"say \"\"x\"\"\"\n";
        assert_eq!(read(list), ["c d", "c d", "c d", "c d", "it's", "say \"x\""]);
    }

    #[test]
    fn fids_and_the_output_of_lfs_are_read() {
        let list = "[0x200000401:0x1:0x0]\n 0x200000401:0x2:0x0\r\n\
            c d: (0x0000000d) released exists archived, archive_id:1\n#e: (0x00000000)\n#a: (0x00000000)\n\
            b: [0x200000401:0x3:0x0]\ngone: (0x00000000)\n";
        let want = ["fid [0x200000401:0x1:0x0]", "fid [0x200000401:0x2:0x0]", "c d", "#e", "#", "b", "gone"];
        assert_eq!(read(list), want);
    }

    #[test]
    fn reports_of_robinhood_are_read() {
        let rows =
            "    file,    1.00 MB,  alice,   released,       /l/a\n    file,  2,  bob,     ,    /l/a, b\n";
        assert_eq!(read(rows), ["/l/a", "/l/a, b"]);
        let report = format!(
            "filter path: /l\n    type, size, user, lhsm.status,   path\n{rows}\n\
             Total: 2 entries, 9 bytes (9)\n"
        );
        assert_eq!(read(report), ["#", "#", "/l/a", "/l/a, b", "#"]);
        let by_ost = "type, size, path, stripe_cnt, stripe_size, pool, stripes, data_on_ost1\n\
            file, 2, /l/a, b, 2, 1.00 MB, , ost#0: 5, ost#1: 7, yes\n";
        assert_eq!(read(by_ost), ["#", "/l/a, b"]);
    }

    #[test]
    fn a_deleted_file_with_a_comma_is_not_taken_for_another() {
        for list in ["size, path\n1, /l/a, c\n", "path, size\n/l/a, c, 1\n", "#\nfile, 1, /l/a, c\n"] {
            let entries = entries(list.as_bytes(), false).unwrap();
            assert!(matches!(entries[..], [Entry::Comment, Entry::Refused { line: 2, .. }]), "{entries:?}");
        }
    }

    #[test]
    fn spreadsheets_are_read() {
        for list in [
            "Path\r\na\r\n/l/a, b\r\n",
            "\u{feff}\"File name\",\"size\"\r\n\"a\",1\r\n,\r\n\"/l/a, b\",\"1,5\"\r\n",
            "owner;full_path\nx;a\ny;/l/a, b\n",
            "fid\tpath\tsize\n\ta\t\n\t/l/a, b\t2\n",
        ] {
            assert_eq!(read(list), ["#", "a", "/l/a, b"], "{list:?}");
        }
        assert_eq!(read("size,path\n#N/A,a\n#1,b\n"), ["#", "a", "#"]);
        assert!(read("Input of run 7,\nsize,path\n")[0].contains("above the header"));
        assert_eq!(read("size,fid\n1,[0x1:0x1:0x0]\n"), ["#", "fid [0x1:0x1:0x0]"]);
    }

    #[test]
    fn other_lines_are_refused_with_the_cause() {
        for (line, cause) in [
            (
                &b"-rw-r--r-- 1 alice users 2 Jan  1 12:00 /l/a"[..],
                "contains the name \"/l/a\" and other text",
            ),
            (b"4\t/l/a", "other text"),
            (b"~/run7/mesh", "not expanded"),
            (b"run7/*.h5", "wildcards"),
            (b"run7\\mesh", "backslash"),
            (b"\x1b[0ma\x1b[0m", "color codes"),
            (b"[0x200000401:0x1]", "a FID must"),
            (b"\"run7", "quote"),
            (b"m\xe4sh", "not UTF-8"),
            ("me\u{308}sh".as_bytes(), "combining accents"),
        ] {
            let found = read([b"\n", line].concat());
            assert!(found[0].starts_with("2: no such file: ") && found[0].contains(cause), "{found:?}");
        }
        assert!(read("size,path\n7\n")[1].contains("has no path"));
        assert_eq!(read("gone\ngone too \n # comment\n"), ["gone", "gone too", "#"]);
    }

    #[test]
    fn binary_content_is_refused() {
        let wide: Vec<u8> = "/l/a\n".encode_utf16().flat_map(u16::to_be_bytes).collect();
        assert_eq!(entries(&wide, false), Err(ListError::WideCharacters));
        assert_eq!(entries(b"\x1f\x8b\x08\0.\0", false), Err(ListError::Binary));
        assert_eq!(read("a\0b\0c\0"), ["a", "b", "c"]);
        assert_eq!(read(".\0./a\0./b\0"), [".", "./a", "./b"]);
    }
}
