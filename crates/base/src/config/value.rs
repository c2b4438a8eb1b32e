//! Parsers for configuration values: numbers, sizes, ports, switches and log levels.

use std::fmt;
use std::str::FromStr;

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
    /// Also important one-time notices.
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

/// Parses a whole number from `min` to `max`, in C notation: decimal, `0x` hexadecimal or octal.
pub fn parse_int(text: &str, min: u64, max: u64) -> Result<u64, String> {
    let range = || format!("`{text}` is not a whole number from {min} to {max}");
    let (number, rest) = strtol(text).ok_or_else(range)?;
    if !rest.trim().is_empty() {
        return Err(format!("{}: unexpected `{}` after the number", range(), rest.trim()));
    }
    let number = u64::try_from(number).map_err(|_| range())?;
    if (min..=max).contains(&number) { Ok(number) } else { Err(range()) }
}

/// Validates a port number or a service name, which is resolved later. Rejects numbers above 65535, because
/// the C library would truncate them to a different port.
pub fn parse_port(text: &str) -> Result<String, String> {
    let number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if text.is_empty() {
        Err("the port must not be empty".to_owned())
    } else if number && text.parse::<u16>().is_err() || text.contains([' ', '\t', '=', '"', '\'', ',']) {
        Err(format!("`{text}` is not a port: use 1 to 65535, or the name of a service"))
    } else {
        Ok(text.to_owned())
    }
}

/// Parses a size below 4 GiB: a number with an optional suffix K, M or G (powers of 1024).
pub fn parse_size(text: &str) -> Result<u32, String> {
    let size = parse_scaled(text).and_then(|bytes| u32::try_from(bytes).ok());
    size.ok_or_else(|| format!("`{text}` is not a size: use a number with an optional K, M or G, below 4G"))
}

/// Parses `on` or `off`, or their synonyms `yes`/`no`, `true`/`false` and `1`/`0`.
pub fn parse_switch(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "on" | "yes" | "true" | "1" => Ok(true),
        "off" | "no" | "false" | "0" => Ok(false),
        _ => Err(format!("`{text}` is neither `on` nor `off`")),
    }
}

/// Parses a limit such as `max_archive`: a number in the format of [`parse_size`], or -1 for no limit.
pub fn parse_limit(text: &str) -> Result<Option<u32>, String> {
    let wrong =
        || format!("`{text}` is not a limit: use a number with an optional K, M or G, or -1 for no limit");
    match parse_scaled(text).ok_or_else(wrong)? {
        // The C version represents -1 as an unsigned 32-bit number.
        -1 | 0xffff_ffff => Ok(None),
        number => u32::try_from(number).map(Some).map_err(|_| wrong()),
    }
}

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
        assert!(parse_size("10kB").is_err());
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
