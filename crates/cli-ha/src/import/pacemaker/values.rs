//! Scores, booleans, durations and patterns in Pacemaker's syntax.

use std::time::Duration;

use regex_lite::Regex;

use super::error::Rejection;

/// A score of this size makes a constraint mandatory.
pub(super) const INFINITY: i64 = 1_000_000;

/// Parses `100`, `INFINITY` or `-INFINITY`.
pub(super) fn score(text: &str) -> Option<i64> {
    match text.trim().to_ascii_uppercase().as_str() {
        "INFINITY" | "+INFINITY" => Some(INFINITY),
        "-INFINITY" => Some(-INFINITY),
        number => number.parse::<i64>().ok().map(|score| score.clamp(-INFINITY, INFINITY)),
    }
}

/// Adds scores. `-INFINITY` wins over any other score, including `INFINITY`.
pub(super) fn add_scores(left: i64, right: i64) -> i64 {
    if left.min(right) <= -INFINITY {
        -INFINITY
    } else if left.max(right) >= INFINITY {
        INFINITY
    } else {
        (left + right).clamp(-INFINITY, INFINITY)
    }
}

pub(super) fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "on" | "yes" | "y" | "1" => Some(true),
        "false" | "off" | "no" | "n" | "0" => Some(false),
        _ => None,
    }
}

/// Parses `20` (seconds), `20s`, `500ms`, `5min` or `1h`.
///
/// Rejects fractions, sums and days. They are not valid in Pacemaker, so the cluster may have used a
/// different duration than the text suggests.
pub(super) fn duration(text: &str) -> Option<Duration> {
    let unit = text.trim().trim_start_matches(|c: char| c.is_ascii_digit()).trim_start();
    if !unit.bytes().all(|byte| byte.is_ascii_alphabetic()) || unit.eq_ignore_ascii_case("d") {
        return None;
    }
    coordinatool_base::duration::parse_ocf(text)
}

/// Formats a duration for the HA configuration.
pub(super) fn format_duration(time: Duration) -> String {
    if time.subsec_millis() == 0 { format!("{}s", time.as_secs()) } else { format!("{}ms", time.as_millis()) }
}

/// Compiles a POSIX extended regular expression. Rejects syntax that has another meaning in the regex crate.
pub(super) fn pattern(text: &str) -> Result<Regex, Rejection> {
    let has_class_escape = text
        .split('\\')
        .skip(1)
        .any(|rest| rest.starts_with(|next: char| next.is_ascii_alphanumeric() || "<>`'".contains(next)));
    let has_escape_in_brackets =
        text.split('[').skip(1).any(|rest| rest.split(']').next().is_some_and(|set| set.contains('\\')));
    let has_extension = ["(?", "+?", "}?", "[=", "[."].iter().any(|syntax| text.contains(syntax));
    if has_class_escape || has_escape_in_brackets || has_extension {
        return Err(Rejection::AmbiguousPattern(text.to_owned()));
    }
    Regex::new(text).map_err(|source| Rejection::InvalidPattern { pattern: text.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_converted() {
        for (text, expected) in [
            ("20", Some("20s")),
            ("2min", Some("120s")),
            ("500ms", Some("500ms")),
            ("2 HR", Some("7200s")),
            ("1.5s", None),
            ("1h30m", None),
            ("1d", None),
            ("PT5M", None),
            ("", None),
        ] {
            assert_eq!(duration(text).map(format_duration).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn patterns_are_unanchored_and_posix_only() {
        assert!(pattern("ss[[:digit:]]+\\.(a|b)$").unwrap().is_match("oss12.a"));
        for text in ["oss\\d", "[\\.]", "(?i)oss", "a+?", "(", "\\<oss"] {
            assert!(pattern(text).is_err(), "{text}");
        }
    }
}
