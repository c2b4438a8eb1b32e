//! Numbers, sizes and durations as a policy file writes them.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

pub(crate) const MINUTE: Duration = Duration::from_secs(60);
pub(crate) const HOUR: Duration = Duration::from_secs(3600);
pub(crate) const DAY: Duration = Duration::from_secs(86_400);
/// Keeps sums of times far from overflowing.
const MAX_DURATION: Duration = DAY.saturating_mul(100 * 365);
/// The prefixes of the powers of 1024, from the first power.
const SIZE_PREFIXES: [&str; 6] = ["K", "M", "G", "T", "P", "E"];

/// Each variant holds the rejected text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidQuantity {
    #[error("`{text}` is not a whole number from {min} to {max}")]
    Number { text: String, min: String, max: String },
    #[error("`{0}` is not a size; write it like 4096, 10MiB or 1.5TiB")]
    Size(String),
    #[error("`{0}` is not a percentage from 0% to 100%; write it like 85%")]
    Percent(String),
    #[error("`{0}` is not a duration; use a number with the unit s, min, h, d, w or y")]
    Duration(String),
    #[error("the duration `{0}` has no unit; write {0}d for days or {0}s for seconds")]
    DurationWithoutUnit(String),
    #[error("`{0}` is ambiguous; write minutes like 6min, and months in days, like 180d")]
    AmbiguousDuration(String),
    #[error("`{0}` is longer than 100 years")]
    DurationTooLong(String),
    #[error("`{0}` is not a whole number of seconds")]
    FractionOfSecond(String),
}

/// Parses a decimal number. Unlike in `coordinatool.conf`, a leading zero does not mean octal.
pub(crate) fn parse_number<T>(text: &str, range: RangeInclusive<T>) -> Result<T, InvalidQuantity>
where
    T: FromStr + PartialOrd + Display,
{
    let number = text.parse().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| InvalidQuantity::Number {
        text: text.to_owned(),
        min: range.start().to_string(),
        max: range.end().to_string(),
    })
}

/// Parses a number of bytes, such as `4096` or `1.5GiB`. As in `lfs`, `G` and `GB` are powers of 1024 too.
pub fn parse_size(text: &str) -> Result<u64, InvalidQuantity> {
    size_in_bytes(text).ok_or_else(|| InvalidQuantity::Size(text.to_owned()))
}

fn size_in_bytes(text: &str) -> Option<u64> {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = text[number.len()..].to_ascii_uppercase();
    let number = number.trim_end();
    if unit.is_empty() || unit == "B" {
        return number.parse().ok();
    }
    let is_unit = |prefix: &&str| matches!(unit.strip_prefix(prefix), Some("" | "B" | "IB"));
    let unit_bytes = 1024_u128 << (10 * SIZE_PREFIXES.iter().position(is_unit)?);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u64 = format!("{whole}{fraction}").parse().ok()?;
    let denominator = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (u128::from(digits) * unit_bytes / denominator).try_into().ok()
}

/// Parses a duration of whole seconds, such as `30d` or `1h30m`. Only `0` needs no unit.
pub fn parse_duration(text: &str) -> Result<Duration, InvalidQuantity> {
    use coordinatool_base::duration::parse;

    let text = text.trim();
    let is_number = |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_digit() || c == '.');
    if is_number(text) && text != "0" {
        return Err(InvalidQuantity::DurationWithoutUnit(text.to_owned()));
    }
    if text.contains('M') || text.contains("mo") {
        return Err(InvalidQuantity::AmbiguousDuration(text.to_owned()));
    }
    let in_unit = |unit: char, days: u32| {
        let number = text.strip_suffix(unit).filter(|number| is_number(number.trim_end()))?;
        parse(&format!("{number}d"))?.checked_mul(days)
    };
    match parse(text).or_else(|| in_unit('w', 7)).or_else(|| in_unit('y', 365)) {
        None => Err(InvalidQuantity::Duration(text.to_owned())),
        Some(time) if time > MAX_DURATION => Err(InvalidQuantity::DurationTooLong(text.to_owned())),
        Some(time) if time.subsec_nanos() != 0 => Err(InvalidQuantity::FractionOfSecond(text.to_owned())),
        Some(time) => Ok(time),
    }
}

/// Requires the percent sign, because `0.85` could mean 85%.
pub(crate) fn parse_percent(text: &str) -> Result<f64, InvalidQuantity> {
    let number = text.strip_suffix('%').and_then(|number| number.trim_end().parse().ok());
    number
        .filter(|number| (0.0..=100.0).contains(number))
        .ok_or_else(|| InvalidQuantity::Percent(text.to_owned()))
}

/// Uses the largest unit that is exact. The result is part of the canonical text of a condition.
pub(crate) fn format_size(bytes: u64) -> String {
    let power = bytes.trailing_zeros() as usize / 10;
    if bytes == 0 || power == 0 {
        return bytes.to_string();
    }
    format!("{}{}iB", bytes >> (10 * power), SIZE_PREFIXES[power - 1])
}

/// Uses the largest unit that is exact. The result is part of the canonical text of a condition.
pub(crate) fn format_duration(time: Duration) -> String {
    let seconds = time.as_secs();
    for (unit, name) in [(DAY, "d"), (HOUR, "h"), (MINUTE, "min")] {
        if seconds > 0 && seconds.is_multiple_of(unit.as_secs()) {
            return format!("{}{name}", seconds / unit.as_secs());
        }
    }
    format!("{seconds}s")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes() {
        let valid =
            [("0", 0), ("010", 10), ("5B", 5), ("1k", 1024), ("1.5 GiB", 3 << 29), ("15EB", 15 << 60)];
        for (text, bytes) in valid {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
            assert_eq!(parse_size(&format_size(bytes)), Ok(bytes), "{text}");
        }
        for text in ["", "G", "1.5", "-1K", "16E", "1iB", "1,5G", "1.2.3G", "1d", "1é"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn durations() {
        for (text, canonical) in [("0", "0s"), ("1h30m", "90min"), ("2w", "14d"), ("0.5y", "4380h")] {
            assert_eq!(parse_duration(text).map(format_duration).as_deref(), Ok(canonical));
        }
        for text in ["", "30", "30 ", "1.5", "6M", "6months", "500ms", "1d2w", "101y", "-1d"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
