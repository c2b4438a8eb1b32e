//! The grammar of durations in all options and configuration files, and the formats in which they are shown.
//!
//! A duration is a sum of numbers with units: `500ms`, `1.5h`, `1h30m`, `1 h 30 min`, `30days`. Units are
//! case-insensitive. The parsers differ only in what they reject. Callers check their own range.

use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);
/// The number of digits allowed after the decimal point.
const MAX_FRACTION_DIGITS: usize = 9;

/// The names of each unit, and its length. A month is not a unit, because it has no fixed length.
const UNITS: [(&[&str], Duration); 7] = [
    (&["ms", "msec", "millisecond", "milliseconds"], Duration::from_millis(1)),
    (&["s", "sec", "secs", "second", "seconds"], SECOND),
    (&["m", "min", "mins", "minute", "minutes"], MINUTE),
    (&["h", "hr", "hrs", "hour", "hours"], HOUR),
    (&["d", "day", "days"], DAY),
    (&["w", "week", "weeks"], DAY.saturating_mul(7)),
    (&["y", "year", "years"], DAY.saturating_mul(365)),
];
/// The units that [`parse_ocf`] accepts.
const OCF_UNITS: [&str; 9] = ["ms", "msec", "s", "sec", "m", "min", "h", "hr", "d"];

/// The reason why a text is not a duration. Each variant contains the rejected text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    #[error("`{0}` is not a duration; use a number with the unit s, min, h, d, w or y")]
    Invalid(String),
    #[error("the duration `{0}` has no unit; write {0}d for days or {0}s for seconds")]
    NoUnit(String),
    /// The unit is months, or the user may have meant months by it.
    #[error("`{0}` is ambiguous; write minutes like 6min, and months in days, like 180d")]
    Months(String),
    #[error("the duration `{0}` is too long")]
    TooLong(String),
}

/// One number of a sum, with its unit. Neither has been checked yet.
struct Term<'a> {
    number: &'a str,
    unit: &'a str,
}

/// Parses a duration. A number without a unit means seconds, and `M` means minutes.
pub fn try_parse(text: &str) -> Result<Duration, DurationError> {
    let text = text.trim();
    let invalid = || DurationError::Invalid(text.to_owned());
    let terms = split_terms(text).ok_or_else(invalid)?;

    let mut total_nanos: u128 = 0;
    for term in &terms {
        if is_month(term.unit) {
            return Err(DurationError::Months(text.to_owned()));
        }
        // In a sum such as `1h30`, the missing unit could be minutes or seconds.
        let unit =
            if term.unit.is_empty() && terms.len() == 1 { Some(SECOND) } else { unit_length(term.unit) };
        let nanos = unit.and_then(|unit| multiply(term.number, unit)).ok_or_else(invalid)?;
        total_nanos = total_nanos.saturating_add(nanos);
    }

    from_nanos(total_nanos).ok_or_else(|| DurationError::TooLong(text.to_owned()))
}

/// Like [`try_parse`], but returns `None` instead of an error, for a caller that writes its own message.
pub fn parse(text: &str) -> Option<Duration> {
    try_parse(text).ok()
}

/// Like [`try_parse`], but rejects ambiguous forms: the unit `M`, and a number other than `0` without a
/// unit. Use it for durations that decide when data is released or removed.
pub fn parse_strict(text: &str) -> Result<Duration, DurationError> {
    let text = text.trim();
    let terms = split_terms(text).unwrap_or_default();
    if matches!(terms[..], [Term { unit: "", .. }]) && text != "0" {
        return Err(DurationError::NoUnit(text.to_owned()));
    }
    if terms.iter().any(|term| term.unit == "M") {
        return Err(DurationError::Months(text.to_owned()));
    }
    try_parse(text)
}

/// Parses a duration in the metadata of a resource agent or in a Pacemaker configuration. Other software
/// defines these files, so weeks, years and spelled-out units are not accepted in them.
pub fn parse_ocf(text: &str) -> Option<Duration> {
    let terms = split_terms(text.trim())?;
    if !terms.iter().all(|term| term.unit.is_empty() || is_one_of(term.unit, &OCF_UNITS)) {
        return None;
    }
    parse(text)
}

/// Returns whether the text has the form `6m` or `6M`. The parser reads that as minutes, but a user who
/// writes the age of a file often means months.
pub fn may_mean_months(text: &str) -> bool {
    let terms = split_terms(text.trim()).unwrap_or_default();
    matches!(terms[..], [Term { unit: "m" | "M", .. }])
}

/// Returns the warning for an age that [may mean months](may_mean_months).
pub fn age_warning(text: &str) -> Option<String> {
    if !may_mean_months(text) {
        return None;
    }
    let text = text.trim();
    let number = text.trim_end_matches(['m', 'M']).trim_end();
    Some(format!(
        "`{text}` means minutes, not months; write minutes like {number}min, and months in days, like 180d"
    ))
}

/// Splits a sum into its terms. Returns `None` if a term does not start with a number.
fn split_terms(mut rest: &str) -> Option<Vec<Term<'_>>> {
    let mut terms = Vec::new();
    loop {
        let (number, after_number) = split_while(rest, |c| c.is_ascii_digit() || c == '.');
        if number.is_empty() {
            return None;
        }
        let (unit, after_unit) = split_while(after_number.trim_start(), |c| c.is_ascii_alphabetic());
        terms.push(Term { number, unit });

        rest = after_unit.trim_start();
        if rest.is_empty() {
            return Some(terms);
        }
    }
}

fn split_while(text: &str, belongs: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

fn is_one_of(unit: &str, names: &[&str]) -> bool {
    names.iter().any(|name| name.eq_ignore_ascii_case(unit))
}

fn is_month(unit: &str) -> bool {
    is_one_of(unit, &["mo", "mon", "month", "months"])
}

fn unit_length(unit: &str) -> Option<Duration> {
    UNITS.iter().find(|(names, _)| is_one_of(unit, names)).map(|(_, length)| *length)
}

/// Multiplies a decimal number by a unit, rounding down to nanoseconds.
fn multiply(number: &str, unit: Duration) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if fraction.len() > MAX_FRACTION_DIGITS {
        return None;
    }
    let denominator = 10_u128.pow(fraction.len() as u32);

    // The limit of 64 bits keeps the products from overflowing.
    let whole: u64 = whole.parse().ok()?;
    let fraction: u64 = fraction.parse().ok()?;
    Some(u128::from(whole) * unit.as_nanos() + u128::from(fraction) * unit.as_nanos() / denominator)
}

fn from_nanos(nanos: u128) -> Option<Duration> {
    let seconds = u64::try_from(nanos / SECOND.as_nanos()).ok()?;
    Some(Duration::new(seconds, (nanos % SECOND.as_nanos()) as u32))
}

/// Formats a duration in the largest unit that is exact: `500ms`, `90min`, `14d`. The policy engine stores
/// this text as part of a condition, so it must not change.
pub fn exact(time: Duration) -> String {
    exact_with_minutes_as("min", time)
}

/// Like [`exact`], but with `m` for minutes, as the HA configuration is usually written.
pub fn exact_short(time: Duration) -> String {
    exact_with_minutes_as("m", time)
}

fn exact_with_minutes_as(minutes: &str, time: Duration) -> String {
    let millis = time.as_millis();
    if millis == 0 {
        return "0s".to_owned();
    }
    for (unit, name) in [(DAY, "d"), (HOUR, "h"), (MINUTE, minutes), (SECOND, "s")] {
        if millis.is_multiple_of(unit.as_millis()) {
            return format!("{}{name}", millis / unit.as_millis());
        }
    }
    format!("{millis}ms")
}

/// Formats a duration in the largest unit in which the number is at least 2, rounding down: `119 s`, `5
/// min`, `47 h`.
pub fn rough(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds @ 7200..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} d", seconds / 86_400),
    }
}

/// Formats a duration in its one or two largest units, rounding down: `45 s`, `1 h 30 min`.
pub fn span(time: Duration) -> String {
    let seconds = time.as_secs();
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3600 => two_units(seconds / 60, "min", seconds % 60, "s"),
        3600..86_400 => two_units(seconds / 3600, "h", seconds % 3600 / 60, "min"),
        _ => two_units(seconds / 86_400, "d", seconds % 86_400 / 3600, "h"),
    }
}

fn two_units(large: u64, large_unit: &str, small: u64, small_unit: &str) -> String {
    match small {
        0 => format!("{large} {large_unit}"),
        _ => format!("{large} {large_unit} {small} {small_unit}"),
    }
}

/// Formats the time from `wall` to `now`, both in nanoseconds since the epoch. A time in the future gives `0
/// s`.
pub fn ago(now: i64, wall: i64) -> String {
    span(Duration::from_nanos(now.saturating_sub(wall).max(0).unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_durations_are_parsed() {
        for (text, millis) in [
            ("0", 0),
            ("90", 90_000),
            ("010", 10_000),
            ("1.5", 1500),
            ("500ms", 500),
            ("500msec", 500),
            ("30s", 30_000),
            ("30sec", 30_000),
            ("0.25s", 250),
            ("5m", 300_000),
            ("5min", 300_000),
            ("5M", 300_000),
            ("5MIN", 300_000),
            ("1h", 3_600_000),
            ("1hr", 3_600_000),
            (" 1 h ", 3_600_000),
            ("1.5h", 5_400_000),
            ("2d", 172_800_000),
            ("30days", 30 * 86_400_000),
            ("1 day 2 hours", 93_600_000),
            ("1w", 7 * 86_400_000),
            ("2weeks", 14 * 86_400_000),
            ("0.5y", 4380 * 3_600_000),
            ("1h30m", 5_400_000),
            ("1h 30m", 5_400_000),
            ("1 h 30 min", 5_400_000),
            ("30m1h", 5_400_000),
            ("1s1s", 2000),
            ("1m500ms", 60_500),
            ("18446744073709551615ms", u64::MAX),
        ] {
            assert_eq!(parse(text), Some(Duration::from_millis(millis)), "{text:?}");
        }
        assert_eq!(parse("0.000000001"), Some(Duration::from_nanos(1)));
        assert_eq!(parse("18446744073709551615"), Some(Duration::from_secs(u64::MAX)));
    }

    #[test]
    fn invalid_durations_are_rejected() {
        let numbers =
            ["", " ", ".5", "5.", "1.2.3", "-1", "-1s", "+1", "1.+5", "0x10", "1e3", "0.0000000001"];
        let units = ["h", "6months", "5 fortnights", "1us", "5é", "PT5M", "5 5", "1h30", "1h,30m", "1m s"];
        let overflows = ["18446744073709551616", "18446744073709551615d", "18446744073709551615s1s"];
        for text in numbers.into_iter().chain(units).chain(overflows) {
            assert_eq!(parse(text), None, "{text:?}");
        }
    }

    #[test]
    fn strict_durations_need_a_clear_unit() {
        for (text, seconds) in [("0", 0), ("6m", 360), ("6MIN", 360), ("2w", 14 * 86_400)] {
            assert_eq!(parse_strict(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for text in ["30", "1.5", "00"] {
            assert_eq!(parse_strict(text), Err(DurationError::NoUnit(text.to_owned())));
        }
        for text in ["6M", "1y6M", "6mo", "6 Months"] {
            assert_eq!(parse_strict(text), Err(DurationError::Months(text.to_owned())));
        }
    }

    #[test]
    fn ocf_durations_have_only_short_units() {
        assert_eq!(parse_ocf(" 20"), Some(Duration::from_secs(20)));
        assert_eq!(parse_ocf("2MIN"), Some(Duration::from_secs(120)));
        assert_eq!(["1w", "1y", "2days", "5seconds"].map(parse_ocf), [None; 4]);
    }

    #[test]
    fn only_a_lone_m_may_mean_months() {
        assert!(["6m", "6M", " 1.5 m "].into_iter().all(may_mean_months));
        assert!(!["6min", "6ms", "1h30m", "6", "m", ""].into_iter().any(may_mean_months));
        assert_eq!(
            age_warning("6M").unwrap(),
            "`6M` means minutes, not months; write minutes like 6min, and months in days, like 180d"
        );
    }

    #[test]
    fn exact_durations_are_parsed_to_the_same_value() {
        for text in ["0s", "1500ms", "90s", "90min", "25h", "14d"] {
            let time = parse(text).unwrap();
            assert_eq!(exact(time), text);
            assert_eq!(parse(&exact_short(time)), Some(time));
        }
    }

    #[test]
    fn spans_have_two_units_and_can_be_parsed() {
        for (seconds, text) in [
            (0, "0 s"),
            (59, "59 s"),
            (60, "1 min"),
            (61, "1 min 1 s"),
            (3600, "1 h"),
            (5400, "1 h 30 min"),
            (90_000, "1 d 1 h"),
        ] {
            assert_eq!(span(Duration::from_secs(seconds)), text);
            assert_eq!(parse(text), Some(Duration::from_secs(seconds)));
        }
    }
}
