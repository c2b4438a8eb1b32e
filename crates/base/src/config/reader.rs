//! Splits a configuration file into `key value` lines.
//!
//! Blank lines and lines that begin with `#` are skipped. Keys may be indented, and lines may end in CRLF
//! (the C version 0.4 loses the value of an indented line). The value is the rest of the line, without
//! surrounding white space.
//!
//! Some forms that have no useful meaning in the C version are also accepted: `key = value`, `key=value`,
//! `key: value`, and a trailing comment. A trailing comment starts at a `#` that follows white space and is
//! outside quotes.

use std::borrow::Cow;

/// A line that is neither blank nor a comment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line<'a> {
    /// The line number, starting at 1.
    pub number: usize,
    pub kind: LineKind<'a>,
}

/// The content of a line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LineKind<'a> {
    /// A key and its value, which is not empty.
    Pair {
        /// The key in its original case.
        key: &'a str,
        /// The rest of the line.
        value: &'a str,
    },
    /// A key without a value.
    Bare {
        /// The key in its original case.
        key: &'a str,
    },
    /// The line contains invalid UTF-8 or a NUL byte.
    NotText,
}

/// White space, including the no-break space that text copied from a web page can contain.
const SPACES: &[char] = &[' ', '\t', '\n', '\r', '\x0b', '\x0c', '\u{a0}'];

/// Prepares a file's content for [`lines`]. Converts UTF-16 with a byte order mark, which some Windows
/// editors save as "Unicode", to UTF-8.
pub fn decode(content: &[u8]) -> Cow<'_, [u8]> {
    let unit = match content {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return Cow::Borrowed(content),
    };
    let units = content[2..].chunks(2).map(|pair| unit([pair[0], pair.get(1).copied().unwrap_or(0)]));
    let text: String = char::decode_utf16(units).map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect();
    Cow::Owned(text.into_bytes())
}

/// Returns the lines of a file in order, without blank lines and comments.
pub fn lines(text: &[u8]) -> impl Iterator<Item = Line<'_>> {
    // Some editors write a UTF-8 byte order mark.
    let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text);
    let line_end = if text.contains(&b'\n') { b'\n' } else { b'\r' };
    text.split(move |byte| *byte == line_end)
        .enumerate()
        .filter_map(|(index, bytes)| Some(Line { number: index + 1, kind: parse_line(bytes)? }))
}

/// Returns `None` for a blank line or a comment.
fn parse_line(bytes: &[u8]) -> Option<LineKind<'_>> {
    let line = match std::str::from_utf8(bytes) {
        Ok(line) if !line.contains('\0') => line.trim_matches(SPACES),
        // A comment may have any encoding.
        _ if bytes.trim_ascii_start().starts_with(b"#") => return None,
        _ => return Some(LineKind::NotText),
    };
    if line.is_empty() || line.starts_with('#') {
        return None;
    }

    let (key, rest) = split(line);
    let value = without_comment(rest.trim_matches(SPACES));
    Some(if value.is_empty() { LineKind::Bare { key } } else { LineKind::Pair { key, value } })
}

/// Splits a line into the key and the rest, dropping an `=` or `:` between them.
fn split(line: &str) -> (&str, &str) {
    let end = line.find(|c| c == '=' || SPACES.contains(&c)).unwrap_or(line.len());
    let (key, rest) = line.split_at(end);
    if let Some(value) = rest.strip_prefix('=') {
        return (key, value);
    }
    let rest = rest.trim_start_matches(SPACES);
    match rest.strip_prefix('=') {
        // The C version reads `archive_on_hosts =n0` as the tag `=n0`, so this `=` is not a separator.
        Some(tag) if is_tagged(key) && !tag.is_empty() && !tag.starts_with(SPACES) => (key, rest),
        Some(value) => (key, value),
        None => (key.strip_suffix(':').unwrap_or(key), rest),
    }
}

/// Returns whether the key's value starts with a tag, which can be any text from the data of a request.
fn is_tagged(key: &str) -> bool {
    key.to_ascii_lowercase().starts_with("archive_on_hosts")
}

fn without_comment(value: &str) -> &str {
    let mut quote = None;
    let mut after_space = false;
    for (at, c) in value.char_indices() {
        let rest = &value[at + c.len_utf8()..];
        match quote {
            Some(begun) if begun == c => quote = None,
            Some(_) => {}
            // A quote character starts a quotation only if a closing quote follows. Otherwise it is an
            // ordinary character.
            None if matches!(c, '"' | '\'') && rest.contains(c) => quote = Some(c),
            // A value may itself begin with `#`, like the tag in `archive_on_hosts #a`.
            None if c == '#' && (after_space || at == 0 && (rest.is_empty() || rest.starts_with(SPACES))) => {
                return value[..at].trim_end_matches(SPACES);
            }
            None => {}
        }
        after_space = SPACES.contains(&c);
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair<'a>(number: usize, key: &'a str, value: &'a str) -> Line<'a> {
        Line { number, kind: LineKind::Pair { key, value } }
    }

    /// The C version 0.4 fails on indented lines, because it reads their value from the wrong offset.
    #[test]
    fn indented_lines_crlf_and_a_missing_last_newline_are_read() {
        let text = b"\xef\xbb\xbfhost a\r\n\r\n  # no\n\t port\t 5124  \n\n\
            Archive_On_Hosts tag=n0  m0 m1\nbare\n\xff x\n#\xff\nlast 1";
        let got: Vec<_> = lines(text).collect();
        let want = [
            pair(1, "host", "a"),
            pair(4, "port", "5124"),
            pair(6, "Archive_On_Hosts", "tag=n0  m0 m1"),
            Line { number: 7, kind: LineKind::Bare { key: "bare" } },
            Line { number: 8, kind: LineKind::NotText },
            pair(10, "last", "1"),
        ];
        assert_eq!(got, want);
        assert_eq!(lines(b"").count(), 0);
    }

    #[test]
    fn separators_and_trailing_comments_are_accepted() {
        for (line, key, value) in [
            ("host = hsm1", "host", "hsm1"),
            ("host=hsm1", "host", "hsm1"),
            ("host =hsm1", "host", "hsm1"),
            ("host: hsm1", "host", "hsm1"),
            ("host\u{a0}hsm1\u{a0}", "host", "hsm1"),
            ("redis_host ::1", "redis_host", "::1"),
            ("port 5123 # the usual one", "port", "5123"),
            ("port 5123\t#the usual one", "port", "5123"),
            ("archive_on_hosts=tag=n0 m0", "archive_on_hosts", "tag=n0 m0"),
            ("archive_on_hosts = tag=n0 m0 # it's tape", "archive_on_hosts", "tag=n0 m0"),
            // Lines that are valid in the C version keep their meaning.
            ("archive_on_hosts tag=#1 m0", "archive_on_hosts", "tag=#1 m0"),
            ("archive_on_hosts #a m0", "archive_on_hosts", "#a m0"),
            ("archive_on_hosts =n0 m0", "archive_on_hosts", "=n0 m0"),
            ("reporting_dir a#b", "reporting_dir", "a#b"),
            ("reconcile_command sh -c 'a # b' # c", "reconcile_command", "sh -c 'a # b'"),
        ] {
            assert_eq!(lines(line.as_bytes()).collect::<Vec<_>>(), [pair(1, key, value)], "{line}");
        }
        for line in ["redis_host", "redis_host=", "redis_host =", "redis_host:", "redis_host # none"] {
            let bare = Line { number: 1, kind: LineKind::Bare { key: "redis_host" } };
            assert_eq!(lines(line.as_bytes()).collect::<Vec<_>>(), [bare], "{line}");
        }
    }

    #[test]
    fn utf16_and_other_line_endings_are_read() {
        let text = "\u{feff}host hsm\u{fc}\r\nport 1\r\n";
        let want = [pair(1, "host", "hsm\u{fc}"), pair(2, "port", "1")];
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for content in [text.as_bytes(), &little, &big, b"host hsm\xc3\xbc\rport 1\r"] {
            assert_eq!(lines(&decode(content)).collect::<Vec<_>>(), want);
        }
        // UTF-16 cannot be detected without a byte order mark.
        assert_eq!(lines(&decode(&little[2..])).next().map(|line| line.kind), Some(LineKind::NotText));
    }
}
