//! Explains why a line of a file list matches no existing file.

use std::ops::RangeInclusive;

use super::parse::Exists;
use super::spelling::{as_path, trimmed};

/// Limits the lookups for one line.
const MAX_WORDS: usize = 32;
/// The Unicode block "Combining Diacritical Marks".
const COMBINING_ACCENTS: RangeInclusive<char> = '\u{300}'..='\u{36f}';

/// Returns a likely formatting mistake in `name`, or `None` if the file is simply missing.
pub(super) fn cause(name: &[u8], exists: Exists<'_>) -> Option<String> {
    let cause = if name.contains(&0x1b) {
        "the line contains terminal color codes; produce the list with --color=never"
    } else if name.starts_with(b"[0x") && !name.contains(&b'/')
        || name.starts_with(b"0x") && name.contains(&b':')
    {
        "a FID must be alone on its line and have the form [0x200000401:0x1:0x0]"
    } else if let Some(word) = existing_word(name, exists) {
        return Some(format!(
            "the line contains the name {:?} and other text; write one name per line, or a table with a `path` column",
            as_path(word)
        ));
    } else if name.starts_with(b"~") || name.contains(&b'$') {
        "`~` and variables are not expanded in a list"
    } else if name.iter().any(|byte| b"*?".contains(byte)) {
        "wildcards are not expanded in a list"
    } else if name.starts_with(b"file:/") {
        "write a path, not a URL"
    } else if name.contains(&b'\\') {
        "a backslash is neither a separator nor an escape in a list"
    } else if [name.first(), name.last()].iter().any(|end| matches!(end, Some(b'"' | b'\''))) {
        "a quote is not closed"
    } else if str::from_utf8(name).is_err() {
        "the line is not UTF-8; the list may be saved in another encoding than the file names"
    } else if String::from_utf8_lossy(name).contains(|letter| COMBINING_ACCENTS.contains(&letter)) {
        "the name has combining accents (Unicode NFD, as macOS writes it), and names are compared byte by byte"
    } else {
        return None;
    };
    Some(cause.to_owned())
}

/// Returns the longest word of a line that is an existing path, as in the output of `ls -l` or `du`.
fn existing_word<'a>(line: &'a [u8], exists: Exists<'_>) -> Option<&'a [u8]> {
    let words = line.split(|byte| b" \t,;:|\"'".contains(byte)).map(trimmed);
    let words = words.filter(|word| !word.is_empty() && word.len() < line.len()).take(MAX_WORDS);
    words.filter(|word| exists(as_path(word))).max_by_key(|word| word.len())
}
