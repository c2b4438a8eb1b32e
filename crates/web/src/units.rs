//! Formats numbers with their units for display.

use crate::site::target::round_like_df;

/// Keeps the error of an `f32` from turning exactly 7 % into 8 %.
const F32_TOLERANCE: f64 = f32::EPSILON as f64;

/// The unit of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Bytes,
    Seconds,
    BytesPerSecond,
    /// Operations per second.
    PerSecond,
    /// A fraction from 0 to 1, shown as a percentage.
    Share,
    /// Like `Share`, for used space or inodes. It is rounded up as by `lfs df`.
    FillLevel,
    Microseconds,
    /// A plain number.
    Count,
}

impl Unit {
    /// Returns an axis maximum of at least `value`, chosen so that both the maximum and half of it are round
    /// numbers.
    pub(crate) fn round_up(self, value: f32) -> f32 {
        let base: f32 = match self {
            Self::Share | Self::FillLevel => return 1.0,
            Self::Bytes | Self::BytesPerSecond => 1024.0,
            Self::Seconds if value > 3600.0 => return (value / 7200.0).ceil() * 7200.0,
            Self::Seconds => 60.0,
            _ => 1000.0,
        };
        let value = value.max(2.0);
        let scale = base.powi(value.log(base) as i32);
        let mut round =
            [1.0, 10.0, 100.0].into_iter().flat_map(|ten| [1.0, 2.0, 4.0, 6.0, 8.0].map(|digit| digit * ten));
        round.find(|round| round * scale >= value).unwrap_or(base) * scale
    }

    /// Formats a value with about three significant digits and its unit.
    pub(crate) fn show(self, value: f32) -> String {
        let value = f64::from(value);
        if !value.is_finite() {
            return "–".to_owned();
        }
        match self {
            Self::Bytes => bytes(value),
            Self::Seconds => crate::time::span(value as u64),
            Self::BytesPerSecond => format!("{}/s", bytes(value)),
            Self::PerSecond => format!("{}/s", scaled(value, 1000.0, &["", " k", " M", " G"])),
            Self::Share => format!("{:.0} %", value * 100.0),
            Self::FillLevel => Self::Share.show(round_like_df(value * (1.0 - F32_TOLERANCE)) as f32),
            Self::Microseconds if value < 1000.0 => format!("{value:.0} µs"),
            Self::Microseconds if value < 1_000_000.0 => format!("{} ms", digits(value / 1000.0)),
            Self::Microseconds => format!("{} s", digits(value / 1_000_000.0)),
            Self::Count => scaled(value, 1000.0, &["", " k", " M", " G"]),
        }
    }
}

/// Formats a byte count like `1.5 GiB`.
pub(crate) fn bytes(value: f64) -> String {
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

/// Formats a measured time, such as `2.10 ms`.
pub(crate) fn duration(seconds: f64) -> String {
    Unit::Microseconds.show((seconds * 1e6) as f32)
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
            (Unit::FillLevel, 0.871, "88 %"),
            (Unit::FillLevel, 0.07, "7 %"),
            (Unit::FillLevel, 0.0, "0 %"),
            (Unit::Microseconds, 999.0, "999 µs"),
            (Unit::Microseconds, 12_500.0, "12.5 ms"),
            (Unit::Count, 1999.0, "2.00 k"),
            (Unit::Count, f32::NAN, "–"),
        ] {
            assert_eq!(unit.show(value), shown);
        }
    }

    #[test]
    fn axes_end_at_round_values() {
        let top = |unit: Unit, value| unit.show(unit.round_up(value));
        assert_eq!(top(Unit::BytesPerSecond, 2.0e10), "20 GiB/s");
        assert_eq!(top(Unit::Bytes, 1010.0), "1 KiB");
        assert_eq!(top(Unit::Count, 412.0), "600");
        assert_eq!(top(Unit::Count, 0.0), "2");
    }
}
