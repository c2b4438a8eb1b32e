//! The current time, and times in the local zone.

use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Formats nanoseconds since the epoch as local time, to the second.
pub fn moment(wall: i64) -> String {
    match Timestamp::from_nanosecond(wall.into()) {
        Ok(at) => at.to_zoned_datetime(TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S").to_string(),
        Err(_) => wall.to_string(),
    }
}

/// Returns the wall-clock time in nanoseconds since the epoch.
pub fn now() -> i64 {
    i64::try_from(Timestamp::now().as_nanosecond()).unwrap_or(i64::MAX)
}
