//! Parses and formats times, sizes and host names.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use coordinatool_base::config::nodeset::NodeSet;
pub use coordinatool_base::duration::{ago, span};
pub use coordinatool_base::text::{count, one_line, size};

pub use crate::table::Table;
pub use crate::wall_clock::{moment, now};

/// Parses the value of an option with [`coordinatool_base::duration::parse`].
///
/// # Errors
/// A message with examples, if the text is not a duration.
pub fn duration(text: &str) -> Result<Duration, String> {
    coordinatool_base::duration::parse(text)
        .ok_or_else(|| format!("{text:?} is not a duration; use a form such as 90s, 30m, 1h30m or 2d"))
}

/// Expands nodesets (`oss1`, `oss[1-4]`) to host names, in order and without duplicates.
///
/// # Errors
/// Names the invalid nodeset. The message starts like HALO's.
pub fn hosts(sets: &[String]) -> Result<Vec<String>, String> {
    let mut hosts = Vec::new();
    let mut seen = BTreeSet::new();
    for text in sets {
        let set: NodeSet = text.parse().map_err(|cause: String| nodeset_error(text, &cause))?;
        if set.is_empty() {
            return Err(nodeset_error(text, "the nodeset is empty"));
        }
        for host in set.names() {
            if seen.insert(host.clone()) {
                hosts.push(host);
            }
        }
    }
    Ok(hosts)
}

fn nodeset_error(text: &str, cause: &str) -> String {
    format!("nodeset syntax error: unable to parse '{text}': {cause}")
}

/// Folds host names into a nodeset. If a name is not valid in a nodeset, the names are only joined with
/// commas.
pub fn fold(names: &[&str]) -> String {
    let is_one = |name: &&str| name.parse::<NodeSet>().is_ok_and(|set| set.len() == 1);
    let joined = names.join(",");
    match joined.parse::<NodeSet>() {
        Ok(set) if names.iter().all(is_one) => set.to_string(),
        _ => joined,
    }
}

/// Returns a suffix such as ` for 3 min`, or an empty string if `since` is 0 (unknown).
pub fn lasting(now: i64, since: i64) -> String {
    if since <= 0 { String::new() } else { format!(" for {}", ago(now, since)) }
}

/// A path for a message: in quotes and with escapes if it has characters that would be invisible.
pub fn shown(path: &Path) -> String {
    match path.to_str() {
        Some(text) if text.trim() == text && !text.contains(controls_terminal) => text.to_owned(),
        _ => format!("{path:?}"),
    }
}

/// Formats JSON on one line. Also escapes the control characters that JSON allows, because some terminals
/// interpret them.
pub fn json(value: &impl serde::Serialize) -> String {
    let text = serde_json::to_string(value).unwrap_or_default();
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if controls_terminal(character) {
            escaped += &format!("\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// The marks for the direction of text are included, because they can make one name look like another.
pub(crate) fn controls_terminal(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_of_a_path_are_shown() {
        assert_eq!(shown(Path::new("a\u{202e}b")), r#""a\u{202e}b""#);
        assert_eq!(shown(Path::new("run 7/\u{e4}")), "run 7/\u{e4}");
        assert_eq!(shown(Path::new("a ")), r#""a ""#);
        assert_eq!(shown(Path::new("a\rb")), r#""a\rb""#);
    }

    #[test]
    fn durations_are_parsed() {
        for (text, seconds) in [
            ("90", 90),
            ("30s", 30),
            ("5m", 300),
            ("5min", 300),
            ("1h30m", 5400),
            ("1h 30m", 5400),
            ("1.5h", 5400),
            ("2000ms", 2),
            ("2d", 172_800),
            ("30days", 30 * 86_400),
            ("2weeks", 14 * 86_400),
            ("0", 0),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for text in ["", "h", "6months", "-1s", "5 5", "1h30", "18446744073709551615d"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_are_short() {
        let cases =
            [(0, "0 B"), (1023, "1023 B"), (1536, "1.5 KiB"), (20 << 30, "20 GiB"), (u64::MAX, "16384 PiB")];
        for (bytes, want) in cases {
            assert_eq!(size(bytes), want);
        }
    }

    #[test]
    fn nodesets_are_unfolded_and_folded() {
        let sets = |texts: &[&str]| hosts(&texts.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(sets(&["oss[1-3]"]).unwrap(), ["oss1", "oss2", "oss3"]);
        assert_eq!(sets(&["oss2", "oss[1-2]", "mds1"]).unwrap(), ["oss2", "oss1", "mds1"]);
        for wrong in ["oss[1-", "oss]1", "oss[a-b]", "oss[1-3", "", "oss[1-999999999]"] {
            let error = sets(&[wrong]).unwrap_err();
            assert!(error.starts_with("nodeset syntax error: "), "{wrong}: {error}");
        }
        assert_eq!(fold(&["h0", "h1", "mds"]), "h[0-1],mds");
        assert_eq!(fold(&["[::1]", "h1"]), "[::1],h1");
        assert_eq!(fold(&[]), "");
    }

    proptest::proptest! {
        #![proptest_config(proptest::prelude::ProptestConfig::with_cases(3000))]

        /// The parsers never panic, and every expanded nodeset can be folded again.
        #[test]
        fn arbitrary_input_does_not_panic(text in "[a-c0-9\\[\\],/!^&@*{}: -]{0,16}", any in ".{0,40}") {
            for text in [text, any] {
                let _ = duration(&text);
                if let Ok(names) = hosts(std::slice::from_ref(&text)) {
                    let names: Vec<&str> = names.iter().map(String::as_str).collect();
                    let _ = fold(&names);
                }
            }
        }
    }
}
