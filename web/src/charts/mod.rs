//! Pictures of figures, drawn here: no script is needed to see them.

pub mod heat;
pub mod line;

use crate::units::clock;

/// A span of time that can be chosen: its name in addresses, what it is called, and how long it is in seconds.
pub type Span = (&'static str, &'static str, u64);

/// All of them.
pub const SPANS: [Span; 7] = [
    ("1h", "hour", 3600),
    ("6h", "6 hours", 6 * 3600),
    ("1d", "day", 86_400),
    ("2d", "2 days", 2 * 86_400),
    ("1w", "week", 7 * 86_400),
    ("2m", "2 months", 60 * 86_400),
    ("1y", "year", 365 * 86_400),
];

/// The span of this name, or the first.
pub fn span(name: &str) -> Span {
    SPANS.into_iter().find(|(known, ..)| *known == name).unwrap_or(SPANS[0])
}

/// Times for the axis of a picture: some four, at full minutes, hours or days, each with its text.
pub fn ticks(from: u64, to: u64) -> Vec<(u64, String)> {
    let steps = [900, 3600, 4 * 3600, 12 * 3600, 86_400, 7 * 86_400, 30 * 86_400, 90 * 86_400];
    let length = to.saturating_sub(from);
    let step = steps.into_iter().find(|step| length / step <= 5).unwrap_or(steps[steps.len() - 1]);
    let times = (from.div_ceil(step)..=to / step).map(|number| number * step);
    times
        .map(|at| {
            let (date, time) = clock(at);
            (at, if step < 86_400 { time } else { date })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_round() {
        let texts = |from, to| ticks(from, to).into_iter().map(|(_, text)| text).collect::<Vec<_>>();
        assert_eq!(texts(100, 3700), ["00:15", "00:30", "00:45", "01:00"]);
        assert_eq!(texts(0, 4 * 86_400), ["01-01", "01-02", "01-03", "01-04", "01-05"]);
        assert!((2..8).contains(&texts(0, 365 * 86_400).len()));
    }
}
