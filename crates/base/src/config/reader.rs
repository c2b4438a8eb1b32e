//! Lines of `key value`.
//!
//! Blank lines and lines that begin with `#` are skipped; keys may be indented and lines may end in CRLF (C 0.4 loses the
//! value of an indented line). The value is the rest of the line without the white space around it. What the C version reads
//! and never means anything there is read as people mean it: `key = value`, `key=value`, `key: value`, and a comment behind a
//! value, which begins with a `#` that has white space before it and is not in quotes.

use std::borrow::Cow;

/// One line that says something.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line<'a> {
    /// Counted from 1.
    pub number: usize,
    /// What it says.
    pub kind: LineKind<'a>,
}

/// What a line says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LineKind<'a> {
    /// A key and its value, which is not empty.
    Pair {
        /// As written; compare with [`super::keys::find`].
        key: &'a str,
        /// The rest of the line.
        value: &'a str,
    },
    /// A key alone.
    Bare {
        /// As written.
        key: &'a str,
    },
    /// Bytes that are not UTF-8, or a NUL.
    NotText,
}

/// White space, and the blank that comes with what is copied from a web page.
const SPACES: &[char] = &[' ', '\t', '\n', '\r', '\x0b', '\x0c', '\u{a0}'];

/// A file's content for [`lines`]: what some editors of Windows save as "Unicode" (UTF-16 with its mark) is made UTF-8.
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

/// The lines of a file that say something, in order.
pub fn lines(text: &[u8]) -> impl Iterator<Item = Line<'_>> {
    // A mark that some editors put in front.
    let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text);
    let end = if text.contains(&b'\n') { b'\n' } else { b'\r' };
    text.split(move |byte| *byte == end).enumerate().filter_map(|(index, bytes)| {
        let number = index + 1;
        let Some(line) = std::str::from_utf8(bytes).ok().filter(|line| !line.contains('\0')) else {
            let comment = bytes.iter().find(|byte| !byte.is_ascii_whitespace()) == Some(&b'#');
            return (!comment).then_some(Line { number, kind: LineKind::NotText });
        };
        let line = line.trim_matches(SPACES);
        if line.is_empty() || line.starts_with('#') {
            return None;
        }
        let (key, rest) = split(line);
        let value = without_comment(rest.trim_matches(SPACES));
        let kind = if value.is_empty() { LineKind::Bare { key } } else { LineKind::Pair { key, value } };
        Some(Line { number, kind })
    })
}

/// The key, and what follows it and the sign between them, if there is one.
fn split(line: &str) -> (&str, &str) {
    let end = line.find(|c| c == '=' || SPACES.contains(&c)).unwrap_or(line.len());
    let (key, rest) = line.split_at(end);
    if let Some(value) = rest.strip_prefix('=') {
        return (key, value);
    }
    let rest = rest.trim_start_matches(SPACES);
    match rest.strip_prefix('=') {
        // For C this is a tag that begins with the sign.
        Some(tag) if is_tagged(key) && !tag.is_empty() && !tag.starts_with(SPACES) => (key, rest),
        Some(value) => (key, value),
        None => (key.strip_suffix(':').unwrap_or(key), rest),
    }
}

/// Whether the value of a key begins with any text that may be in the data of a request.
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
            // One that is never closed is an apostrophe.
            None if matches!(c, '"' | '\'') && rest.contains(c) => quote = Some(c),
            // A value may begin with the sign itself, as the tag `#a` of `archive_on_hosts` does.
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

    /// C 0.4 fails on indented lines: their value is read from before the key.
    #[test]
    fn indented_lines_crlf_and_a_missing_last_newline_are_read() {
        let text = b"\xef\xbb\xbfhost a\r\n\r\n  # no\n\t port\t 5124  \n\nArchive_On_Hosts tag=n0  m0 m1\nbare\n\xff x\n#\xff\nlast 1";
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
    fn lines_are_read_as_people_mean_them() {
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
            // What the C version reads stays.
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
    fn files_of_other_systems_are_read() {
        let text = "\u{feff}host hsm\u{fc}\r\nport 1\r\n";
        let want = [pair(1, "host", "hsm\u{fc}"), pair(2, "port", "1")];
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for content in [text.as_bytes(), &little, &big, b"host hsm\xc3\xbc\rport 1\r"] {
            assert_eq!(lines(&decode(content)).collect::<Vec<_>>(), want);
        }
        // Without the mark nobody knows.
        assert_eq!(lines(&decode(&little[2..])).next().map(|line| line.kind), Some(LineKind::NotText));
    }
}
