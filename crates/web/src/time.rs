//! Time formatting and the time range that a page shows. All times in this crate are Unix times in seconds.

use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coordinatool_base::duration;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::address::Address;

pub(crate) const HOUR: u64 = 3600;
pub(crate) const DAY: u64 = 24 * HOUR;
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
pub fn range(address: &Address, latest: u64) -> Range<u64> {
    let to = address.number("to").unwrap_or(latest).min(latest).max(366 * DAY);
    let span = duration::parse(address.get("span")).map_or(HOUR, |span| span.as_secs());
    let length = address.number("from").map_or(span, |from| to.saturating_sub(from));
    to - length.clamp(60, 366 * DAY)..to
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
    fn ranges() {
        const NOW: u64 = 2_000_000_000;
        for (query, wanted) in [
            ("", NOW - HOUR..NOW),
            ("span=2d", NOW - 2 * DAY..NOW),
            ("from=1900000000&to=1900000600", 1_900_000_000..1_900_000_600),
            ("from=0&to=18446744073709551615", NOW - 366 * DAY..NOW),
            ("from=3000000000", NOW - 60..NOW),
        ] {
            assert_eq!(range(&Address::new(&format!("/?{query}")), NOW), wanted, "{query}");
        }
    }
}
