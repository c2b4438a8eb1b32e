//! Handles the quotes, blanks and marks that editors and other programs add around a file name. All functions
//! work on bytes, because a file name need not be UTF-8.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use lustreapi_sys::Fid;
use memchr::memmem;

const BYTE_ORDER_MARK: &str = "\u{feff}";
/// ASCII white space, and the invisible characters that come with text from web pages and spreadsheets.
const BLANKS: [&str; 8] = [" ", "\t", "\r", "\x0b", "\x0c", "\u{a0}", "\u{200b}", BYTE_ORDER_MARK];

/// Tests whether a path exists.
pub(super) type Exists<'a> = &'a (dyn Fn(&Path) -> bool + Sync);

pub(super) fn as_path(name: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(name))
}

pub(super) fn as_fid(text: &[u8]) -> Option<Fid> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// Whether a line can only be a path, so that no lookup is needed to interpret it.
pub(super) fn is_plain(line: &[u8]) -> bool {
    line.iter().all(|byte| byte.is_ascii_alphanumeric() || b"/._-+=@%".contains(byte))
}

/// The line without the byte order mark and the carriage return that Windows programs add.
pub(super) fn without_windows_marks(line: &[u8]) -> &[u8] {
    let line = line.strip_prefix(BYTE_ORDER_MARK.as_bytes()).unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

pub(super) fn trimmed(mut text: &[u8]) -> &[u8] {
    while let Some(rest) = BLANKS.iter().find_map(|blank| text.strip_prefix(blank.as_bytes())) {
        text = rest;
    }
    while let Some(rest) = BLANKS.iter().find_map(|blank| text.strip_suffix(blank.as_bytes())) {
        text = rest;
    }
    text
}

/// Returns the names that `text` may stand for if a person, a spreadsheet or a shell quoted it.
pub(super) fn unquoted(text: &[u8]) -> Vec<Vec<u8>> {
    let inside = |open: &str, close: &str| text.strip_prefix(open.as_bytes())?.strip_suffix(close.as_bytes());
    let mut names = Vec::new();
    if let Some(name) = inside("\"", "\"") {
        names.push(name.to_vec());
        // RFC 4180 doubles a quote inside a field.
        let mut undoubled = Vec::new();
        let mut rest = name;
        while let [byte, tail @ ..] = rest {
            undoubled.push(*byte);
            rest = if *byte == b'"' { tail.strip_prefix(b"\"").unwrap_or(tail) } else { tail };
        }
        names.push(undoubled);
    }
    let other_quotes = [("'", "'"), ("\u{201c}", "\u{201d}"), ("\u{2018}", "\u{2019}")];
    names.extend(other_quotes.iter().find_map(|(open, close)| inside(open, close)).map(<[u8]>::to_vec));
    if (!names.is_empty() || memmem::find(text, b"\\ ").is_some())
        && let Some(words) = shlex::bytes::split(text)
        && words.len() == 1
    {
        names.extend(words);
    }
    names
}

/// The path in a line of `lfs hsm_state` (`PATH: (0x00000009) exists archived`) or `lfs path2fid` (`PATH:
/// [FID]`).
pub(super) fn lfs_path(line: &[u8]) -> Option<&[u8]> {
    let (path, rest) = line.split_at(memmem::rfind(line, b": ")?);
    let rest = trimmed(rest.strip_prefix(b": ")?);
    let flags = rest.strip_prefix(b"(0x").and_then(|rest| rest.split_at_checked(8));
    let is_state = flags
        .is_some_and(|(digits, rest)| digits.iter().all(u8::is_ascii_hexdigit) && rest.starts_with(b")"));
    if is_state || as_fid(rest).is_some() { Some(path) } else { None }
}
