//! Explains why a line of a file list matches no existing file.

use std::ops::RangeInclusive;

use super::spelling::{Exists, as_path, trimmed};

/// Limits the lookups for one line.
const MAX_WORDS: usize = 32;
/// The Unicode block "Combining Diacritical Marks".
const COMBINING_ACCENTS: RangeInclusive<char> = '\u{300}'..='\u{36f}';

/// Returns a likely formatting mistake in `name`, or `None` if the file is simply missing.
pub(super) fn cause(name: &[u8], exists: Exists<'_>) -> Option<String> {
    // Color codes and a mistyped FID also consist of several words, so they are tested first.
    if name.contains(&0x1b) {
        return Some(
            "the line contains terminal color codes; produce the list with --color=never".to_owned(),
        );
    }
    if resembles_fid(name) {
        return Some("a FID must be alone on its line and have the form [0x200000401:0x1:0x0]".to_owned());
    }

    if let Some(word) = existing_word(name, exists) {
        return Some(format!(
            "the line contains the name {:?} and other text; write one name per line, or a table with a \
             `path` column",
            as_path(word)
        ));
    }

    unsupported_syntax(name).or_else(|| other_encoding(name)).map(str::to_owned)
}

fn resembles_fid(name: &[u8]) -> bool {
    (name.starts_with(b"[0x") && !name.contains(&b'/')) || (name.starts_with(b"0x") && name.contains(&b':'))
}

/// Detects the syntax of a shell, a browser or Windows.
fn unsupported_syntax(name: &[u8]) -> Option<&'static str> {
    if name.starts_with(b"~") || name.contains(&b'$') {
        Some("`~` and variables are not expanded in a list")
    } else if name.iter().any(|byte| b"*?".contains(byte)) {
        Some("wildcards are not expanded in a list")
    } else if name.starts_with(b"file:/") {
        Some("write a path, not a URL")
    } else if name.contains(&b'\\') {
        Some("a backslash is neither a separator nor an escape in a list")
    } else if [name.first(), name.last()].iter().any(|end| matches!(end, Some(b'"' | b'\''))) {
        Some("a quote is not closed")
    } else {
        None
    }
}

/// Detects a name that can look like an existing one, but has other bytes.
fn other_encoding(name: &[u8]) -> Option<&'static str> {
    let Ok(name) = str::from_utf8(name) else {
        return Some(
            "the line is not UTF-8; the list and the file names in Lustre may use different encodings",
        );
    };
    if name.contains(|letter| COMBINING_ACCENTS.contains(&letter)) {
        return Some(
            "the name has combining accents (Unicode NFD, as macOS writes it), and names are compared byte \
             by byte",
        );
    }
    None
}

/// Returns the longest word of a line that is an existing path, as in the output of `ls -l` or `du`.
fn existing_word<'a>(line: &'a [u8], exists: Exists<'_>) -> Option<&'a [u8]> {
    let words = line.split(|byte| b" \t,;:|\"'".contains(byte)).map(trimmed);
    let words = words.filter(|word| !word.is_empty() && word.len() < line.len()).take(MAX_WORDS);
    words.filter(|word| exists(as_path(word))).max_by_key(|word| word.len())
}
