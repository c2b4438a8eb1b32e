//! Time formatting and the time range that a page shows. All times in this crate are Unix times in seconds.

use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coordinatool_base::duration;
use jiff::Timestamp;
use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;

use crate::url::Url;

pub(crate) const HOUR: u64 = 3600;
pub(crate) const DAY: u64 = 24 * HOUR;
const MAX_RANGE_SECONDS: u64 = 366 * DAY;
/// The URL parameters that select a time range.
pub(crate) const RANGE_PARAMETERS: &[&str] = &["span", "from", "to"];

/// Returns the current Unix time in seconds.
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Converts an API timestamp from nanoseconds to seconds.
pub(crate) fn seconds(nanoseconds: i64) -> u64 {
    u64::try_from(nanoseconds / 1_000_000_000).unwrap_or(0)
}

/// The inverse of [`seconds`].
pub(crate) fn nanoseconds(seconds: u64) -> i64 {
    i64::try_from(seconds).unwrap_or(i64::MAX).saturating_mul(1_000_000_000)
}

/// Returns the time range that a URL selects: `from` and `to`, or else the last `span`, or else the last
/// hour. The range is between one minute and one year long and ends no later than `latest`.
pub fn range(url: &Url, latest: u64) -> Range<u64> {
    let to = parse(url.get("to"), latest).unwrap_or(latest).min(latest).max(MAX_RANGE_SECONDS);
    let span = duration::parse(url.get("span")).map_or(HOUR, |span| span.as_secs());
    let length = parse(url.get("from"), latest).map_or(span, |from| to.saturating_sub(from));
    to - length.clamp(60, MAX_RANGE_SECONDS)..to
}

/// Explains why [`range`] cannot return the range that a URL specifies.
pub(crate) fn range_problem(url: &Url, now: u64) -> Option<String> {
    let texts = ["from", "to"].map(|name| url.get(name));
    if let Some(text) = texts.iter().find(|text| !text.is_empty() && parse(text, now).is_none()) {
        return Some(format!("{text:?} is not a valid time. Use the form {}.", show(now, "%Y-%m-%d %H:%M")));
    }
    let from = parse(url.get("from"), now)?;
    let to = parse(url.get("to"), now).unwrap_or(now).min(now);
    let problem = if from > now {
        "The start is in the future."
    } else if from >= to {
        "The start must be before the end."
    } else if to - from > MAX_RANGE_SECONDS {
        "A time range can be at most one year long."
    } else {
        return None;
    };
    Some(problem.to_owned())
}

/// Returns the valid range parameters of a URL, for links to other pages. Times that the user has entered are
/// converted to Unix times, so that `03:15` keeps its meaning after midnight.
pub(crate) fn chosen_range(url: &Url, now: u64) -> Url {
    let mut chosen = Url::default();
    if range_problem(url, now).is_some() {
        return chosen;
    }
    if duration::parse(url.get("span")).is_some() {
        chosen = chosen.with("span", url.get("span"));
    }
    for name in ["from", "to"] {
        if let Some(at) = parse(url.get(name), now) {
            chosen = chosen.with(name, at);
        }
    }
    chosen
}

/// Returns whether a URL selects a range by its start or end, and not only by its length.
pub(crate) fn is_fixed(url: &Url) -> bool {
    !url.get("from").is_empty() || !url.get("to").is_empty()
}

/// Parses a Unix time, an ISO 8601 date with optional time and offset, a time of today, or the output of
/// [`format_time`]. The default time zone is this host's.
pub(crate) fn parse(text: &str, now: u64) -> Option<u64> {
    let text = text.trim();
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return text.parse().ok();
    }
    if let Ok(exact) = text.parse::<Timestamp>() {
        return exact.as_second().try_into().ok();
    }

    let with_date = text.parse().or_else(|_| DateTime::strptime("%Y-%m-%d %H:%M", text)).ok();
    match with_date.or_else(|| parse_time_of_today(text, now)) {
        Some(local) => from_local(local),
        None => parse_formatted(text, now),
    }
}

fn parse_time_of_today(text: &str, now: u64) -> Option<DateTime> {
    let time = ["%H:%M:%S", "%H:%M"].iter().find_map(|format| Time::strptime(format, text).ok())?;
    Some(DateTime::from_parts(TimeZone::system().to_datetime(timestamp(now)).date(), time))
}

/// Parses the output of [`format_time`], which has no year. Chooses the latest year that puts the time no
/// more than 30 days into the future.
fn parse_formatted(text: &str, now: u64) -> Option<u64> {
    let limit = now + 30 * DAY;
    let year = TimeZone::system().to_datetime(timestamp(limit)).year();
    [year, year - 1]
        .into_iter()
        .filter_map(|year| {
            from_local(DateTime::strptime("%Y %b %d %H:%M:%S", format!("{year} {text}")).ok()?)
        })
        .find(|at| *at <= limit)
}

fn from_local(local: DateTime) -> Option<u64> {
    TimeZone::system().to_timestamp(local).ok()?.as_second().try_into().ok()
}

fn timestamp(at: u64) -> Timestamp {
    i64::try_from(at).ok().and_then(|at| Timestamp::from_second(at).ok()).unwrap_or_default()
}

/// Formats a time with a strftime `format`. Uses this host's time zone, as the command line and the logs do.
pub(crate) fn show(at: u64, format: &str) -> String {
    timestamp(at).to_zoned_datetime(TimeZone::system()).strftime(format).to_string()
}

/// Formats a time like `Dec 24 03:15:09`.
pub(crate) fn format_time(at: u64) -> String {
    show(at, "%b %d %H:%M:%S")
}

/// Formats a time like `03:15:09`, with the date if it is more than 12 hours from `now`.
pub(crate) fn time_of_day(at: u64, now: u64) -> String {
    if at.abs_diff(now) > 12 * HOUR { format_time(at) } else { show(at, "%H:%M:%S") }
}

/// Returns this host's offset from UTC at the time `at`, in seconds.
pub(crate) fn offset(at: u64) -> i64 {
    TimeZone::system().to_offset(timestamp(at)).seconds().into()
}

/// Formats a duration like `3 min 20 s`.
pub(crate) fn span(seconds: u64) -> String {
    duration::span(Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_can_be_typed() {
        let now = parse("2027-01-15 12:00", 0).unwrap();
        for (text, wanted) in [
            (" 2026-12-24 ", "2026-12-24 00:00:00"),
            ("2026-12-24 3:15", "2026-12-24 03:15:00"),
            ("2026-07-24T03:15:09", "2026-07-24 03:15:09"),
            ("Dec 24 03:15:09", "2026-12-24 03:15:09"),
            ("3:15", "2027-01-15 03:15:00"),
        ] {
            assert_eq!(show(parse(text, now).expect(text), "%Y-%m-%d %H:%M:%S"), wanted);
        }
        assert_eq!(parse("1970-01-01 03:00+02:00", now), Some(HOUR));
    }

    #[test]
    fn invalid_ranges_are_explained_and_not_passed_on() {
        const NOW: u64 = 1_800_000_000;
        for (query, wanted) in [
            ("?from=2026-02-30", "not a valid time"),
            ("?to=25:00", "not a valid time"),
            ("?from=2026-12-24&to=2026-12-23", "before the end"),
            ("?from=2030-01-01", "in the future"),
            ("?from=2026", "at most one year"),
        ] {
            assert!(range_problem(&Url::new(query), NOW).unwrap().contains(wanted), "{query}");
            assert_eq!(chosen_range(&Url::new(query), NOW), Url::default());
        }
    }

    #[test]
    fn ranges() {
        const NOW: u64 = 2_000_000_000;
        for (query, wanted) in [
            ("", NOW - HOUR..NOW),
            ("span=2d", NOW - 2 * DAY..NOW),
            ("from=1900000000&to=1900000600", 1_900_000_000..1_900_000_600),
            ("from=0&to=18446744073709551615", NOW - 366 * DAY..NOW),
            ("from=3000000000", NOW - 60..NOW),
        ] {
            assert_eq!(range(&Url::new(&format!("/?{query}")), NOW), wanted, "{query}");
        }
    }
}
