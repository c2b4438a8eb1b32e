//! Parsers for configuration values: numbers, sizes, times, ports, switches and log levels.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::{duration, size};

/// The log level. Each `-v` raises it by one step, and each `-q` lowers it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Verbosity {
    /// No logging.
    Off,
    /// Errors that terminate the program.
    Fatal,
    /// All errors.
    Error,
    /// Errors and warnings.
    Warn,
    /// Errors, warnings and important one-time notices.
    #[default]
    Normal,
    /// Also the progress of requests.
    Info,
    /// All messages.
    Debug,
}

impl Verbosity {
    /// All levels, from the least to the most verbose.
    pub const ALL: [Self; 7] =
        [Self::Off, Self::Fatal, Self::Error, Self::Warn, Self::Normal, Self::Info, Self::Debug];

    /// Returns the name that is used in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Fatal => "fatal",
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Normal => "normal",
            Self::Info => "info",
            Self::Debug => "debug",
        }
    }

    /// Returns the level that is `steps` more verbose (less if negative), clamped to the valid range.
    pub fn moved(self, steps: i32) -> Self {
        let last = Self::ALL.len() as i32 - 1;
        let index = (self as i32).saturating_add(steps).clamp(0, last);
        Self::ALL[index as usize]
    }
}

impl fmt::Display for Verbosity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Verbosity {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(text));
        found.ok_or_else(|| {
            let hint = super::suggest::did_you_mean(text, Self::ALL.map(Self::name));
            format!("`{text}` is not a log level: use off, fatal, error, warn, normal, info or debug{hint}")
        })
    }
}

/// Parses a number like `strtol` with base 0: optional white space and sign, `0x` for hexadecimal, a leading
/// `0` for octal. Returns the number and the remaining text, or `None` if there is no digit or the number
/// exceeds 64 bits.
fn strtol(text: &str) -> Option<(i128, &str)> {
    let text = text.trim_start();
    let (negative, digits) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };
    let hexadecimal = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X"));
    let (radix, digits) = match hexadecimal {
        Some(rest) if rest.starts_with(|c: char| c.is_ascii_hexdigit()) => (16, rest),
        _ if digits.starts_with('0') => (8, digits),
        _ => (10, digits),
    };
    let end = digits.find(|c: char| !c.is_digit(radix)).unwrap_or(digits.len());
    let number = u64::from_str_radix(digits.get(..end)?, radix).ok()?;
    let number = i128::from(number);
    Some((if negative { -number } else { number }, &digits[end..]))
}

/// The reason why a value is not a number or a time in the range of its key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NumberError {
    #[error("`{text}` is not a whole number from {min} to {max}")]
    NotInRange { text: String, min: u64, max: u64 },
    #[error("`{text}` is not a whole number from {min} to {max}: unexpected `{rest}` after the number")]
    TrailingText { text: String, min: u64, max: u64, rest: String },
    /// The value is a duration with a unit, but is out of range or is not a multiple of the key's unit.
    #[error("`{text}` is not a whole number of {unit} from {min} to {max}")]
    TimeNotInRange { text: String, min: u64, max: u64, unit: &'static str },
}

/// Parses a whole number from `min` to `max`, in C notation: decimal, `0x` hexadecimal or octal.
pub fn parse_number(text: &str, min: u64, max: u64) -> Result<u64, NumberError> {
    let not_in_range = || NumberError::NotInRange { text: text.to_owned(), min, max };
    let (number, rest) = strtol(text).ok_or_else(not_in_range)?;
    let rest = rest.trim();
    if !rest.is_empty() {
        return Err(NumberError::TrailingText { text: text.to_owned(), min, max, rest: rest.to_owned() });
    }
    u64::try_from(number).ok().filter(|number| (min..=max).contains(number)).ok_or_else(not_in_range)
}

/// Like [`parse_number`], but the error is a string, as in earlier releases.
pub fn parse_int(text: &str, min: u64, max: u64) -> Result<u64, String> {
    parse_number(text, min, max).map_err(|error| error.to_string())
}

/// Parses the value of a key that ends in `_ms`: a number of milliseconds, or a duration with a unit. The
/// result, `min` and `max` are in milliseconds.
pub fn parse_millis(text: &str, min: u64, max: u64) -> Result<u64, NumberError> {
    parse_time(text, min, max, Duration::from_millis(1), "milliseconds")
}

/// Like [`parse_millis`], for a key that ends in `_sec`.
pub fn parse_seconds(text: &str, min: u64, max: u64) -> Result<u64, NumberError> {
    parse_time(text, min, max, Duration::from_secs(1), "seconds")
}

/// Like [`parse_millis`], for a key that ends in `_days`.
pub fn parse_days(text: &str, min: u64, max: u64) -> Result<u64, NumberError> {
    parse_time(text, min, max, Duration::from_secs(86_400), "days")
}

fn parse_time(
    text: &str,
    min: u64,
    max: u64,
    unit: Duration,
    unit_name: &'static str,
) -> Result<u64, NumberError> {
    // A number without a unit is in the unit of its key, not in seconds.
    let has_unit = text.contains(|c: char| c.is_ascii_alphabetic());
    let nanos = match duration::parse(text) {
        Some(time) if has_unit => time.as_nanos(),
        _ => return parse_number(text, min, max),
    };

    match u64::try_from(nanos / unit.as_nanos()) {
        Ok(count) if nanos.is_multiple_of(unit.as_nanos()) && (min..=max).contains(&count) => Ok(count),
        _ => Err(NumberError::TimeNotInRange { text: text.to_owned(), min, max, unit: unit_name }),
    }
}

/// Validates a port number or a service name, which is resolved later. Rejects numbers above 65535, because
/// the C library would truncate them to a different port.
pub fn parse_port(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Err("the port must not be empty".to_owned());
    }

    let is_too_large = text.bytes().all(|byte| byte.is_ascii_digit()) && text.parse::<u16>().is_err();
    let has_separator = text.contains([' ', '\t', '=', '"', '\'', ',']);
    if is_too_large || has_separator {
        return Err(format!("`{text}` is not a port: use 1 to 65535, or the name of a service"));
    }
    Ok(text.to_owned())
}

/// Parses a size below 4 GiB, in the grammar of [`size::parse`] or in C notation with the suffix K, M or G.
pub fn parse_size(text: &str) -> Result<u32, String> {
    let bytes = match parse_scaled(text) {
        Some(bytes) => Some(bytes),
        // The C notation reads `010K` as octal. Reject `010KiB`, which `size::parse` would read as decimal.
        None if has_octal_prefix(text) => None,
        None => size::parse(text).ok().map(i128::from),
    };
    let bytes = bytes.and_then(|bytes| u32::try_from(bytes).ok());
    bytes.ok_or_else(|| format!("`{text}` is not a size: use a number with an optional K, M or G, below 4G"))
}

fn has_octal_prefix(text: &str) -> bool {
    matches!(text.trim_start_matches('+').as_bytes(), [b'0', b'0'..=b'9', ..])
}

/// Parses `on` or `off`, or their synonyms `yes`/`no`, `true`/`false` and `1`/`0`.
pub fn parse_switch(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "on" | "yes" | "true" | "1" => Ok(true),
        "off" | "no" | "false" | "0" => Ok(false),
        _ => Err(format!("`{text}` is neither `on` nor `off`")),
    }
}

/// Parses a limit such as `max_archive`: a number in C notation with an optional K, M or G, or -1 for no
/// limit.
pub fn parse_limit(text: &str) -> Result<Option<u32>, String> {
    let wrong =
        || format!("`{text}` is not a limit: use a number with an optional K, M or G, or -1 for no limit");
    match parse_scaled(text).ok_or_else(wrong)? {
        // The C version represents -1 as an unsigned 32-bit number.
        -1 | 0xffff_ffff => Ok(None),
        number => u32::try_from(number).map(Some).map_err(|_| wrong()),
    }
}

/// Parses a number in C notation with an optional suffix K, M or G (powers of 1024).
fn parse_scaled(text: &str) -> Option<i128> {
    let (number, rest) = strtol(text)?;
    let scale = match rest.trim() {
        "" => 1,
        "k" | "K" => 1 << 10,
        "m" | "M" => 1 << 20,
        "g" | "G" => 1 << 30,
        _ => return None,
    };
    Some(if number == -1 { -1 } else { number * scale })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_as_strtol_does() {
        let cases = [
            ("0", Some(0)),
            ("5123", Some(5123)),
            (" 12 ", Some(12)),
            ("0x10", Some(16)),
            ("010", Some(8)),
            ("+7", Some(7)),
            ("65535", Some(65535)),
            ("65536", None),
            ("-1", None),
            ("09", None),
            ("0x", None),
            ("12x", None),
            ("", None),
            ("x", None),
            ("99999999999999999999", None),
        ];
        for (text, want) in cases {
            assert_eq!(parse_int(text, 0, 65535).ok(), want, "{text}");
        }
        assert_eq!(
            parse_int("600 000", 0, 10).unwrap_err(),
            "`600 000` is not a whole number from 0 to 10: unexpected `000` after the number"
        );
    }

    #[test]
    fn sizes_and_limits_have_suffixes() {
        let sizes =
            [("1M", Some(1 << 20)), ("4k", Some(4096)), ("1 G", Some(1 << 30)), ("4G", None), ("-1", None)];
        for (text, want) in sizes {
            assert_eq!(parse_size(text).ok(), want, "{text}");
        }
        let limits = [("-1", Some(None)), ("4294967295", Some(None)), ("2k", Some(Some(2048))), ("-2", None)];
        for (text, want) in limits {
            assert_eq!(parse_limit(text).ok(), want, "{text}");
        }
    }

    #[test]
    fn sizes_have_the_common_grammar_and_keep_c_notation() {
        for (text, bytes) in
            [("10kB", 10 << 10), ("1.5GiB", 3 << 29), ("0.5M", 1 << 19), ("010K", 8 << 10), ("0x1B", 27)]
        {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
        for text in ["4GiB", "010KiB", "09", "10kb/s"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_time_without_a_unit_has_the_unit_of_its_key() {
        for (text, millis) in [("1500", 1500), ("010", 8), ("0x1d", 29), ("1.5s", 1500), ("10min", 600_000)] {
            assert_eq!(parse_millis(text, 1, 600_000), Ok(millis), "{text}");
        }
        for text in ["1.5", "0s", "11min", "0.5ms", "1 parsec"] {
            assert!(parse_millis(text, 1, 600_000).is_err(), "{text}");
        }
        assert_eq!(parse_seconds("1h", 0, 3600), Ok(3600));
        assert_eq!(parse_days("2weeks", 1, 400), Ok(14));
        assert!(matches!(parse_days("6m", 0, 400), Err(NumberError::TimeNotInRange { .. })));
    }

    #[test]
    fn invalid_ports_are_rejected() {
        for (text, good) in
            [("5123", true), ("65535", true), ("0", true), ("http", true), ("http2", true)].into_iter().chain(
                [("65536", false), ("99999999", false), ("", false), ("= 5123", false), ("5123,5124", false)],
            )
        {
            assert_eq!(parse_port(text).is_ok(), good, "{text}");
        }
    }

    #[test]
    fn verbosity_is_parsed_and_clamped() {
        assert_eq!("INFO".parse(), Ok(Verbosity::Info));
        assert_eq!(Verbosity::Normal.moved(2), Verbosity::Debug);
        assert_eq!(Verbosity::Normal.moved(9), Verbosity::Debug);
        assert_eq!(Verbosity::Normal.moved(-9), Verbosity::Off);
        assert!("inof".parse::<Verbosity>().unwrap_err().contains("did you mean `info`?"));
    }
}
