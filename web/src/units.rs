//! Numbers for people.

/// What a figure counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// Bytes in a second.
    BytesPerSecond,
    /// Operations in a second.
    PerSecond,
    /// From 0 to 1.
    Share,
    /// Microseconds.
    Microseconds,
    /// Of something.
    Count,
}

impl Unit {
    /// A value with its unit, in three digits or so.
    pub fn show(self, value: f32) -> String {
        let value = f64::from(value);
        if !value.is_finite() {
            return "–".to_owned();
        }
        match self {
            Self::BytesPerSecond => format!("{}/s", bytes(value)),
            Self::PerSecond => format!("{}/s", scaled(value, 1000.0, &["", " k", " M", " G"])),
            Self::Share => format!("{:.0} %", value * 100.0),
            Self::Microseconds if value < 1000.0 => format!("{value:.0} µs"),
            Self::Microseconds if value < 1_000_000.0 => format!("{} ms", digits(value / 1000.0)),
            Self::Microseconds => format!("{} s", digits(value / 1_000_000.0)),
            Self::Count => scaled(value, 1000.0, &["", " k", " M", " G"]),
        }
    }
}

/// A number of bytes: `1.5 GiB`.
pub fn bytes(value: f64) -> String {
    scaled(value, 1024.0, &[" B", " KiB", " MiB", " GiB", " TiB", " PiB", " EiB"])
}

fn scaled(mut value: f64, step: f64, units: &[&str]) -> String {
    let mut units = units.iter().peekable();
    while let Some(unit) = units.next() {
        if value < step || units.peek().is_none() {
            return format!("{}{unit}", digits(value));
        }
        value /= step;
    }
    digits(value)
}

fn digits(value: f64) -> String {
    if value >= 100.0 || value.fract() == 0.0 {
        format!("{value:.0}")
    } else if value >= 10.0 {
        format!("{value:.1}")
    } else {
        format!("{value:.2}")
    }
}

/// A time in seconds, in its largest unit: `3 h`.
pub fn span(seconds: u64) -> String {
    let units = [(86_400, "d"), (3600, "h"), (60, "min")];
    let unit = units.into_iter().find(|(length, _)| seconds >= 2 * length);
    unit.map_or_else(|| format!("{seconds} s"), |(length, name)| format!("{} {name}", seconds / length))
}

/// A time in seconds since 1970, in UTC: its date `12-23`, and its time `14:05`.
pub fn clock(at: u64) -> (String, String) {
    // Days since March of the year 0, so that the day that some years lack or have is their last one
    // (howardhinnant.github.io/date_algorithms.html, civil_from_days).
    let day = (at / 86_400 + 719_468) % 146_097;
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let date = format!("{:02}-{:02}", (month + 2) % 12 + 1, day - (153 * month + 2) / 5 + 1);
    (date, format!("{:02}:{:02}", at / 3600 % 24, at / 60 % 60))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values() {
        for (unit, value, shown) in [
            (Unit::BytesPerSecond, 0.0, "0 B/s"),
            (Unit::BytesPerSecond, 1536.0, "1.50 KiB/s"),
            (Unit::BytesPerSecond, 2.0e10, "18.6 GiB/s"),
            (Unit::PerSecond, 12_345.0, "12.3 k/s"),
            (Unit::Share, 0.876, "88 %"),
            (Unit::Microseconds, 999.0, "999 µs"),
            (Unit::Microseconds, 12_500.0, "12.5 ms"),
            (Unit::Count, 1999.0, "2.00 k"),
            (Unit::Count, f32::NAN, "–"),
        ] {
            assert_eq!(unit.show(value), shown);
        }
        assert_eq!([span(59), span(7200), span(200_000)], ["59 s", "2 h", "2 d"]);
    }

    #[test]
    fn times() {
        for (at, date, time) in [
            (0, "01-01", "00:00"),
            (1_709_164_800, "02-29", "00:00"),
            (1_709_251_199, "02-29", "23:59"),
            (1_798_070_700, "12-24", "00:05"),
        ] {
            assert_eq!(clock(at), (date.to_owned(), time.to_owned()), "{at}");
        }
    }
}
