//! The values of `--since` and `--until`.

use std::ffi::OsString;

use coordinatool_base::duration;
use coordinatool_cli_common::text::now;
use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;

/// The options, of all nouns, whose value can be an age.
const AGE_OPTIONS: [&str; 2] = ["--since", "--until"];

/// Parses a point in time (`2026-10-01`, `2026-10-01 12:30`) or an age (`3d`, `12h`) to nanoseconds since the
/// epoch.
///
/// # Errors
/// The message shows the accepted forms.
pub fn parse_time(text: &str) -> Result<i64, String> {
    if let Some(age) = duration::parse(text) {
        return Ok(now().saturating_sub(i64::try_from(age.as_nanos()).unwrap_or(i64::MAX)));
    }

    // A time with a UTC offset does not depend on the local time zone.
    let time = text.parse::<Timestamp>().or_else(|_| parse_local_time(text)).map_err(|_| {
        format!(
            "{text:?} is not a time; use a form such as 2026-10-01, \"2026-10-01 12:30\", or 3d for \
             three days ago"
        )
    })?;
    i64::try_from(time.as_nanosecond()).map_err(|error| error.to_string())
}

fn parse_local_time(text: &str) -> Result<Timestamp, jiff::Error> {
    let local = text.parse::<DateTime>().or_else(|_| text.parse::<Date>().map(DateTime::from))?;
    TimeZone::system().to_timestamp(local)
}

/// Returns a warning for each age such as `6m`, which means minutes although the user may mean months. `args`
/// is a valid command line. The raw arguments are needed because the parsed options no longer show the unit
/// that was typed.
pub(crate) fn age_warnings(args: &[OsString]) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut words =
        args.iter().map(|word| word.to_str().unwrap_or_default()).take_while(|word| *word != "--");
    while let Some(word) = words.next() {
        let (option, value) = match word.split_once('=') {
            Some((option, value)) if AGE_OPTIONS.contains(&option) => (option, value),
            None if AGE_OPTIONS.contains(&word) => (word, words.next().unwrap_or_default()),
            _ => continue,
        };
        if let Some(warning) = duration::age_warning(value) {
            warnings.push(format!("warning: {option}: {warning}"));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    #[test]
    fn an_age_that_may_mean_months_gets_a_warning() {
        for (line, count) in [
            ("request history --since 6M", 1),
            ("request history --since=6m --until 1m", 2),
            ("undelete --since 6min run7", 0),
            ("file wait --timeout 6m", 0),
            ("undelete -- --since=6m", 0),
        ] {
            let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            assert_eq!(age_warnings(&args).len(), count, "{line}");
        }
    }

    #[test]
    fn times_are_parsed() {
        let hour = 3600 * SECOND;
        assert!((parse_time("2h").unwrap() - (now() - 2 * hour)).abs() < hour);
        assert_eq!(parse_time("2026-12-23T00:21:00Z"), Ok(1_797_985_260 * SECOND));
        assert_eq!(parse_time("2026-12-23T01:21:00+01:00"), Ok(1_797_985_260 * SECOND));
        let day = parse_time("2026-12-23").unwrap();
        assert_eq!(parse_time("2026-12-23 12:30"), Ok(day + 12 * hour + hour / 2));
        for text in ["", "yesterday", "2026-13-01", "23.12.2026"] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }
}
