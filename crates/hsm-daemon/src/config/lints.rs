//! Warnings about lines that are valid, but probably mean something other than their author intended.
//!
//! Such lines keep the meaning that they have in the C coordinatool. Mover keys are checked too, because
//! movers read the same file.

use std::collections::BTreeMap;

use coordinatool_config::Property;
use coordinatool_config::keys::properties;

const QUOTES: [char; 6] = ['"', '\'', '\u{201c}', '\u{201d}', '\u{2018}', '\u{2019}'];

/// The line number and value of each setting seen so far in the file.
#[derive(Debug, Default)]
pub(super) struct EarlierLines(BTreeMap<(&'static str, String), (usize, String)>);

impl EarlierLines {
    /// Records a line. Returns a warning if it overrides a different value from an earlier line.
    pub(super) fn record(&mut self, line: usize, key: &'static str, value: &str) -> Option<String> {
        if properties(key).contains(&Property::Cumulative) {
            return None;
        }

        let first_word = if properties(key).contains(&Property::OnePerFirstWord) {
            value.split_whitespace().next()
        } else {
            None
        };
        let setting = (key, first_word.unwrap_or_default().to_owned());
        let (earlier_line, earlier) = self.0.insert(setting, (line, value.to_owned()))?;
        if earlier == value {
            return None;
        }

        let advice = match key {
            "host" => format!("; for several hosts write `host {earlier},{value}`"),
            "archive_on_hosts" | "archive_on_hosts_ch" => "; list all movers of a tag on one line".to_owned(),
            _ => String::new(),
        };
        Some(format!("this line replaces `{earlier}` of line {earlier_line}{advice}"))
    }
}

/// Returns a warning if the value uses syntax that other configuration formats interpret but this one takes
/// literally.
///
/// Also warns about numbers that are read as octal. Only the first finding is returned.
pub(super) fn value_warning(key: &str, value: &str) -> Option<String> {
    if value.ends_with('\\') {
        return Some("the `\\` is part of the value: a line cannot be continued".to_owned());
    }
    // Quotes do have a meaning in a shell command, and `redis_host ""` turns redis off.
    if properties(key).contains(&Property::ShellQuoted) || (key, value) == ("redis_host", "\"\"") {
        return None;
    }

    let words: Vec<&str> = value.split_whitespace().collect();
    if let Some(word) = words.iter().find(|word| word.starts_with(QUOTES) || word.ends_with(QUOTES)) {
        return Some(format!("the quotes in `{word}` are part of the value; remove them"));
    }

    let has_foreign_comment =
        words.iter().skip(1).any(|word| word.starts_with(';') || word.starts_with("//"));
    if value.ends_with(';') || has_foreign_comment {
        return Some(format!(
            "the whole text `{value}` is used as the value: only a `#` after a space starts a comment"
        ));
    }

    if value.contains('$') || value.starts_with('~') {
        return Some(format!("`{value}` is used literally: variables and `~` are not expanded"));
    }
    if properties(key).contains(&Property::OneWord) && words.len() > 1 {
        return Some(format!("`{value}` is used as one name, including the spaces"));
    }

    pattern_warning(key, &words).or_else(|| octal_warning(key, &words))
}

/// Warns about wildcards and trailing colons, because tags and mover names are compared literally.
fn pattern_warning(key: &str, words: &[&str]) -> Option<String> {
    let names = match key {
        "archive_on_hosts" | "archive_on_hosts_ch" => words,
        "limit_mover" | "role" | "share_weight" => words.get(..1)?,
        _ => return None,
    };
    if let Some(name) = names.iter().find(|name| name.contains(['*', '?', '{'])) {
        return Some(format!(
            "`{name}` is used literally, not as a pattern; a range of movers is written mover[0-3]"
        ));
    }
    let name = names.iter().find(|name| name.ends_with(':'))?;
    Some(format!("the `:` is part of `{name}`; remove it"))
}

/// Warns about numbers with a leading zero. As in C, `010` means 8.
fn octal_warning(key: &str, words: &[&str]) -> Option<String> {
    let numbers = match key {
        "archive_on_hosts" | "role" | "locator" => return None,
        "archive_on_hosts_ch" => words.get(1..2)?,
        "limit_mover" | "limit_hint" | "share_weight" => words.get(1..)?,
        // Each of this key's two durations can have a unit.
        "batch_archives_slices_sec" => {
            let mut plain_numbers = words.iter().filter(|word| !is_duration_with_unit(key, &[word]));
            return plain_numbers.find_map(|word| octal_word_warning(word));
        }
        _ if properties(key).contains(&Property::NeverOctal) || is_duration_with_unit(key, words) => {
            return None;
        }
        _ => words,
    };
    numbers.iter().flat_map(|word| word.split(',')).find_map(octal_word_warning)
}

/// A duration with a unit is always decimal.
fn is_duration_with_unit(key: &str, words: &[&str]) -> bool {
    let is_time_key = ["_ms", "_sec", "_days"].iter().any(|suffix| key.ends_with(suffix));
    is_time_key
        && words.iter().all(|word| !word.starts_with("0x"))
        && words.iter().any(|word| word.ends_with(char::is_alphabetic))
}

/// Returns a warning if the number in `word` has another value than it would have as a decimal number.
fn octal_word_warning(word: &str) -> Option<String> {
    let number = word.strip_prefix("max=").or_else(|| word.strip_prefix("rate=")).unwrap_or(word);
    let digits = &number[..number.bytes().take_while(u8::is_ascii_digit).count()];
    let octal = u64::from_str_radix(digits.strip_prefix('0')?, 8).ok()?;
    if digits.parse() == Ok(octal) {
        return None;
    }
    Some(format!("`{digits}` begins with 0, so it is octal and means {octal}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_on_one_time_does_not_hide_that_the_other_is_octal() {
        assert!(octal_warning("batch_archives_slices_sec", &["0300", "1h"]).is_some());
        assert!(octal_warning("batch_archives_slices_sec", &["010s", "3600"]).is_none());
    }
}
