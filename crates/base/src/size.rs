//! The grammar of sizes in all options and configuration files.
//!
//! A size is a decimal number with an optional unit: `4096`, `10M`, `2GB`, `1.5 TiB`. Units are
//! case-insensitive. As in `lfs`, `G`, `GB` and `GiB` are all the same power of 1024. [`crate::text::size`]
//! formats a size for people.

/// The prefixes of the powers of 1024, from the first power.
const PREFIXES: [&str; 6] = ["K", "M", "G", "T", "P", "E"];

/// The reason why a text is not a size. Each variant contains the rejected text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SizeError {
    #[error("`{0}` is not a size; write it like 4096, 10MiB or 1.5TiB")]
    Invalid(String),
    #[error("`{0}` is not a size: the number is too large")]
    TooLarge(String),
}

/// Parses a size, rounding down to whole bytes. A number without a unit means bytes.
pub fn parse(text: &str) -> Result<u64, SizeError> {
    let invalid = || SizeError::Invalid(text.to_owned());
    let (number, unit) = split_unit(text);
    if unit.is_empty() || unit == "B" {
        return number.parse().map_err(|_| invalid());
    }
    let unit_bytes = unit_bytes(&unit).ok_or_else(invalid)?;

    // Calculate with integers, because a float cannot hold every large size.
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u64 = format!("{whole}{fraction}").parse().map_err(|_| invalid())?;
    let decimal_places = u32::try_from(fraction.len()).map_err(|_| invalid())?;
    let denominator = 10_u128.checked_pow(decimal_places).ok_or_else(invalid)?;
    let bytes = u128::from(digits) * u128::from(unit_bytes) / denominator;
    u64::try_from(bytes).map_err(|_| SizeError::TooLarge(text.to_owned()))
}

/// Parses a size in an option of the mover. Like `lhsmtool_posix` (`llapi_parse_size`), it takes a number
/// without a unit as MiB, `b` as blocks of 512 bytes, and `c` as bytes.
pub fn parse_copytool_option(text: &str) -> Result<u64, SizeError> {
    let invalid = || SizeError::Invalid(text.to_owned());
    let (number, unit) = split_unit(text);
    let unit_bytes = match unit.trim_end_matches("IB") {
        "" => 1 << 20,
        "B" => 512,
        "C" => 1,
        unit => unit_bytes(unit).ok_or_else(invalid)?,
    };

    // Allow only digits and a point, because Rust's float parser would also accept a sign or an exponent.
    if !number.chars().all(|c| c.is_ascii_digit() || c == '.') {
        return Err(invalid());
    }
    let number: f64 = number.parse().map_err(|_| invalid())?;

    // Round up, so that a tiny limit does not become 0, which means "no limit".
    let bytes = (number * unit_bytes as f64).ceil();
    if bytes < i64::MAX as f64 { Ok(bytes as u64) } else { Err(SizeError::TooLarge(text.to_owned())) }
}

/// Returns the number, and the unit in upper case.
fn split_unit(text: &str) -> (&str, String) {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    (number.trim_end(), text[number.len()..].to_ascii_uppercase())
}

fn unit_bytes(unit: &str) -> Option<u64> {
    let index =
        PREFIXES.iter().position(|prefix| matches!(unit.strip_prefix(prefix), Some("" | "B" | "IB")))?;
    Some(1024 << (10 * index))
}

/// Formats a size in the largest unit that is exact: `1000`, `1536MiB`. The policy engine stores this text as
/// part of a condition, so it must not change.
pub fn exact(bytes: u64) -> String {
    let power = bytes.trailing_zeros() as usize / 10;
    if bytes == 0 || power == 0 {
        return bytes.to_string();
    }
    format!("{}{}iB", bytes >> (10 * power), PREFIXES[power - 1])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_and_formatted() {
        let sizes =
            [("0", 0), ("010", 10), ("5B", 5), ("1k", 1024), ("1.5 GiB", 3 << 29), ("15EB", 15 << 60)];
        for (text, bytes) in sizes {
            assert_eq!(parse(text), Ok(bytes), "{text}");
            assert_eq!(parse(&exact(bytes)), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn invalid_sizes_are_rejected() {
        for text in ["", "G", "1.5", "-1K", "1iB", "1,5G", "1.2.3G", "1d", "1é"] {
            assert_eq!(parse(text), Err(SizeError::Invalid(text.to_owned())));
        }
        assert_eq!(parse("16E"), Err(SizeError::TooLarge("16E".to_owned())));
    }

    #[test]
    fn copytool_options_differ_only_below_a_kibibyte_and_without_a_unit() {
        for text in ["1.5k", "2GB", "8GiB", "1 T", "1P"] {
            assert_eq!(parse_copytool_option(text), parse(text), "{text}");
        }
        for (text, bytes) in [("0", 0), ("2", 2 << 20), ("2b", 1024), ("0.1c", 1)] {
            assert_eq!(parse_copytool_option(text), Ok(bytes), "{text}");
        }
        for text in ["", "-1", "1e3", "M", "1..2", "inf", "99999999T"] {
            assert!(parse_copytool_option(text).is_err(), "{text}");
        }
    }
}
