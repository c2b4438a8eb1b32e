//! Numbers, sizes and durations as a policy file writes them.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

pub(crate) use coordinatool_base::duration::exact as format_duration;
use coordinatool_base::duration::{self, DurationError};
pub(crate) use coordinatool_base::size::exact as format_size;
use coordinatool_base::size::{self, SizeError};

pub(crate) const MINUTE: Duration = Duration::from_secs(60);
pub(crate) const HOUR: Duration = Duration::from_secs(3600);
pub(crate) const DAY: Duration = Duration::from_secs(86_400);
/// Keeps sums of times far from overflowing.
const MAX_DURATION: Duration = DAY.saturating_mul(100 * 365);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidQuantity {
    #[error("`{text}` is not a whole number from {min} to {max}")]
    Number { text: String, min: String, max: String },
    #[error(transparent)]
    Size(#[from] SizeError),
    #[error("`{0}` is not a percentage from 0% to 100%; write it like 85%")]
    Percent(String),
    #[error(transparent)]
    Duration(#[from] DurationError),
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
    Ok(size::parse(text)?)
}

/// Parses a duration of whole seconds, such as `30d` or `1h30m`. Only `0` needs no unit.
pub fn parse_duration(text: &str) -> Result<Duration, InvalidQuantity> {
    let time = duration::parse_strict(text)?;
    if time > MAX_DURATION {
        return Err(InvalidQuantity::DurationTooLong(text.trim().to_owned()));
    }
    if time.subsec_nanos() != 0 {
        return Err(InvalidQuantity::FractionOfSecond(text.trim().to_owned()));
    }
    Ok(time)
}

/// Requires the percent sign, because `0.85` could mean 85%.
pub(crate) fn parse_percent(text: &str) -> Result<f64, InvalidQuantity> {
    let number = text.strip_suffix('%').and_then(|number| number.trim_end().parse().ok());
    number
        .filter(|number| (0.0..=100.0).contains(number))
        .ok_or_else(|| InvalidQuantity::Percent(text.to_owned()))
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
        for (text, canonical) in [
            ("0", "0s"),
            ("1h30m", "90min"),
            ("1d2w", "15d"),
            ("30days", "30d"),
            ("2w", "14d"),
            ("0.5y", "4380h"),
        ] {
            assert_eq!(parse_duration(text).map(format_duration).as_deref(), Ok(canonical));
        }
        for text in ["", "30", "30 ", "1.5", "6M", "6months", "500ms", "101y", "-1d"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
