//! Durations as text, for options, configuration files and resource agent metadata.

use std::time::Duration;

const NANOS_PER_SECOND: u128 = 1_000_000_000;
/// The number of digits allowed after the decimal point.
const MAX_FRACTION_DIGITS: usize = 9;

/// The names of each unit, and its length in nanoseconds. The long names are those of Pacemaker and OCF metadata.
const UNITS: [(&[&str], u128); 5] = [
    (&["ms", "msec"], NANOS_PER_SECOND / 1000),
    (&["s", "sec"], NANOS_PER_SECOND),
    (&["m", "min"], 60 * NANOS_PER_SECOND),
    (&["h", "hr"], 3600 * NANOS_PER_SECOND),
    (&["d"], 86_400 * NANOS_PER_SECOND),
];

/// Parses a number of seconds (`90`, `1.5`) or a sum of numbers with units (`500ms`, `1.5h`, `1h30m`, `1 h 30 min`).
///
/// Units are case-insensitive. Returns `None` for any other text and on overflow. Callers check their own range.
pub fn parse(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    if let Some(nanos) = scale(rest, NANOS_PER_SECOND) {
        return from_nanos(nanos);
    }
    let mut total = Duration::ZERO;
    loop {
        let (number, after_number) = split_while(rest, |c| c.is_ascii_digit() || c == '.');
        let (unit, after_unit) = split_while(after_number.trim_start(), |c| c.is_ascii_alphabetic());
        total = total.checked_add(from_nanos(scale(number, unit_nanos(unit)?)?)?)?;
        rest = after_unit.trim_start();
        if rest.is_empty() {
            return Some(total);
        }
    }
}

fn split_while(text: &str, belongs: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

fn unit_nanos(unit: &str) -> Option<u128> {
    let found = UNITS.iter().find(|(names, _)| names.iter().any(|name| name.eq_ignore_ascii_case(unit)));
    found.map(|(_, nanos)| *nanos)
}

/// Multiplies a decimal number by a unit, rounding down to nanoseconds.
fn scale(number: &str, unit_nanos: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if fraction.len() > MAX_FRACTION_DIGITS {
        return None;
    }
    let denominator = 10_u128.pow(fraction.len() as u32);
    Some(parse_digits(whole)? * unit_nanos + parse_digits(fraction)? * unit_nanos / denominator)
}

/// Accepts digits only; `str::parse` also accepts a sign. The 64-bit limit keeps [`scale`] from overflowing.
fn parse_digits(text: &str) -> Option<u128> {
    let number: u64 = text.parse().ok()?;
    text.bytes().all(|byte| byte.is_ascii_digit()).then_some(number.into())
}

fn from_nanos(nanos: u128) -> Option<Duration> {
    let seconds = u64::try_from(nanos / NANOS_PER_SECOND).ok()?;
    Some(Duration::new(seconds, (nanos % NANOS_PER_SECOND) as u32))
}

/// Formats a duration in its one or two largest units, rounding down: `45 s`, `1 h 30 min`.
pub fn span(time: Duration) -> String {
    let seconds = time.as_secs();
    let two = |big: u64, unit: &str, small: u64, small_unit: &str| match small {
        0 => format!("{big} {unit}"),
        _ => format!("{big} {unit} {small} {small_unit}"),
    };
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3600 => two(seconds / 60, "min", seconds % 60, "s"),
        3600..86_400 => two(seconds / 3600, "h", seconds % 3600 / 60, "min"),
        _ => two(seconds / 86_400, "d", seconds % 86_400 / 3600, "h"),
    }
}

/// Formats the time from `wall` to `now`, both in nanoseconds since the epoch. A time in the future gives `0 s`.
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
        let units = ["h", "1y", "5 weeks", "1us", "5é", "PT5M", "5 5", "1h30", "1h,30m", "1m s"];
        let overflows = ["18446744073709551616", "18446744073709551615d", "18446744073709551615s1s"];
        for text in numbers.into_iter().chain(units).chain(overflows) {
            assert_eq!(parse(text), None, "{text:?}");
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
