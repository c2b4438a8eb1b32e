//! The parsers that the table of keys names. Each takes the value's text, followed by the table's arguments.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use coordinatool_base::config::address::{InvalidListenAddress, parse_listen_address};
use coordinatool_base::config::{
    NumberError, parse_days, parse_limit, parse_millis, parse_number, parse_port, parse_seconds, parse_size,
    parse_switch,
};
use coordinatool_base::duration::age_warning;
use coordinatool_base::size::{self, SizeError};
use lustreapi_sys::hal::ItemLength;

/// The reason why a text is not a value of its key. The message names neither the key nor the line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidValue {
    /// The message of a parser that returns text, because its released interface cannot change.
    #[error("{0}")]
    Message(String),
    #[error("must not be empty")]
    Empty,
    #[error("`{0}` is not an absolute path")]
    RelativePath(String),
    #[error("`{0}` is neither an absolute path nor `off`")]
    NeitherPathNorOff(String),
    #[error("`{text}` is less than the minimum of {minimum} bytes")]
    TooSmall { text: String, minimum: u64 },
    #[error("invalid value `{0}`; expected `exact`, `padded` or `auto`")]
    ItemLength(String),
    #[error("percent: {0}")]
    Percent(#[source] NumberError),
    #[error(transparent)]
    Number(#[from] NumberError),
    #[error(transparent)]
    Size(#[from] SizeError),
    #[error(transparent)]
    ListenAddress(#[from] InvalidListenAddress),
}

type Parsed<T> = Result<T, InvalidValue>;

/// Accepts any text. The program that reads the key interprets it.
pub(crate) fn text(text: &str) -> Parsed<String> {
    Ok(text.to_owned())
}

pub(crate) fn not_empty(text: &str) -> Parsed<String> {
    optional_text(text)?.ok_or(InvalidValue::Empty)
}

/// An empty value gives `None`, so that an environment variable can unset a value from the file.
pub(crate) fn optional_text(text: &str) -> Parsed<Option<String>> {
    Ok(if text.is_empty() { None } else { Some(text.to_owned()) })
}

/// Parses the name of a variant, such as a log level.
pub(crate) fn word<T: FromStr<Err = String>>(text: &str) -> Parsed<T> {
    text.parse().map_err(InvalidValue::Message)
}

pub(crate) fn switch(text: &str) -> Parsed<bool> {
    parse_switch(text).map_err(InvalidValue::Message)
}

pub(crate) fn absolute_path(text: &str) -> Parsed<PathBuf> {
    if text.starts_with('/') { Ok(text.into()) } else { Err(InvalidValue::RelativePath(text.to_owned())) }
}

/// Like [`optional_text`], for an absolute path.
pub(crate) fn optional_path(text: &str) -> Parsed<Option<PathBuf>> {
    if text.is_empty() { Ok(None) } else { absolute_path(text).map(Some) }
}

/// Returns `None` for `off`.
pub(crate) fn path_or_off(text: &str) -> Parsed<Option<PathBuf>> {
    if text.eq_ignore_ascii_case("off") {
        return Ok(None);
    }
    absolute_path(text).map(Some).map_err(|_| InvalidValue::NeitherPathNorOff(text.to_owned()))
}

pub(crate) fn port(text: &str) -> Parsed<String> {
    parse_port(text).map_err(InvalidValue::Message)
}

/// Returns `None` for `none`.
pub(crate) fn listen_address(text: &str) -> Parsed<Option<String>> {
    Ok(parse_listen_address(text)?)
}

pub(crate) fn number<T: TryFrom<u64>>(text: &str, min: u64, max: u64) -> Parsed<T> {
    let number = parse_number(text, min, max)?;
    T::try_from(number).map_err(|_| NumberError::NotInRange { text: text.to_owned(), min, max }.into())
}

/// Parses 1 to 100, with an optional `%`.
pub(crate) fn percent(text: &str) -> Parsed<u8> {
    Ok(parse_number(text.trim_end_matches('%'), 1, 100).map_err(InvalidValue::Percent)? as u8)
}

/// Returns `None` for -1, which means no limit.
pub(crate) fn limit(text: &str) -> Parsed<Option<u32>> {
    parse_limit(text).map_err(InvalidValue::Message)
}

/// Parses a size below 4 GiB. It accepts C notation, as the C version does.
pub(crate) fn buffer_size(text: &str, minimum: u64) -> Parsed<u32> {
    let bytes = parse_size(text).map_err(InvalidValue::Message)?;
    check_minimum(text, bytes.into(), minimum)?;
    Ok(bytes)
}

/// Parses a size of any magnitude. It is always decimal.
pub(crate) fn size(text: &str, minimum: u64) -> Parsed<u64> {
    let bytes = size::parse(text)?;
    check_minimum(text, bytes, minimum)?;
    Ok(bytes)
}

fn check_minimum(text: &str, bytes: u64, minimum: u64) -> Parsed<()> {
    if bytes < minimum { Err(InvalidValue::TooSmall { text: text.to_owned(), minimum }) } else { Ok(()) }
}

/// Parses a number of milliseconds, or a duration with a unit. `min` and `max` are in milliseconds.
pub(crate) fn millis(text: &str, min: u64, max: u64) -> Parsed<Duration> {
    Ok(Duration::from_millis(parse_millis(text, min, max)?))
}

/// Like [`millis`], in seconds.
pub(crate) fn seconds(text: &str, min: u64, max: u64) -> Parsed<Duration> {
    Ok(Duration::from_secs(parse_seconds(text, min, max)?))
}

/// Like [`millis`], in days.
pub(crate) fn days(text: &str, min: u64, max: u64) -> Parsed<Duration> {
    Ok(Duration::from_secs(parse_days(text, min, max)? * 86_400))
}

/// Rejects `6m`: if it was meant as months, copies would be deleted for good after minutes.
pub(crate) fn trash_period(text: &str) -> Parsed<Duration> {
    if let Some(ambiguity) = age_warning(text) {
        return Err(InvalidValue::Message(ambiguity));
    }
    seconds(text, 0, u32::MAX.into())
}

/// Returns `None` for `auto`.
pub(crate) fn item_length(text: &str) -> Parsed<Option<ItemLength>> {
    match text.to_ascii_lowercase().as_str() {
        "exact" => Ok(Some(ItemLength::Exact)),
        "padded" => Ok(Some(ItemLength::Padded)),
        "auto" => Ok(None),
        _ => Err(InvalidValue::ItemLength(text.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trash_period_that_may_mean_months_is_rejected() {
        assert!(trash_period("6M").is_err());
        assert!(trash_period("6m").is_err());
        assert_eq!(trash_period("6min").unwrap(), Duration::from_secs(360));
    }
}
