//! Times, which are seconds since 1970 throughout, and the range of them that a page shows.

use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coordinatool_base::duration;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::address::Address;

pub(crate) const HOUR: u64 = 3600;
pub(crate) const DAY: u64 = 24 * HOUR;
/// The parameters of an address that choose a range.
pub(crate) const RANGE: &[&str] = &["span", "from", "to"];

/// The present.
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Of a time of the APIs, in nanoseconds.
pub(crate) fn seconds(nanoseconds: i64) -> u64 {
    u64::try_from(nanoseconds / 1_000_000_000).unwrap_or(0)
}

/// `from` and `to`, or else the last `span`, or else the last hour. From a minute to a year, and never beyond `latest`.
pub fn range(address: &Address, latest: u64) -> Range<u64> {
    let to = address.number("to").unwrap_or(latest).min(latest).max(366 * DAY);
    let span = duration::parse(address.get("span")).map_or(HOUR, |span| span.as_secs());
    let length = address.number("from").map_or(span, |from| to.saturating_sub(from));
    to - length.clamp(60, 366 * DAY)..to
}

fn timestamp(at: u64) -> Timestamp {
    i64::try_from(at).ok().and_then(|at| Timestamp::from_second(at).ok()).unwrap_or_default()
}

/// In the zone of this host, as the command line and the logs have it. `format` is strftime's.
pub(crate) fn show(at: u64, format: &str) -> String {
    timestamp(at).to_zoned_datetime(TimeZone::system()).strftime(format).to_string()
}

/// `Dec 24 03:15:09`
pub(crate) fn moment(at: u64) -> String {
    show(at, "%b %d %H:%M:%S")
}

/// Seconds by which this host's zone is ahead of UTC.
pub(crate) fn offset(at: u64) -> i64 {
    TimeZone::system().to_offset(timestamp(at)).seconds().into()
}

/// `3 min 20 s`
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
