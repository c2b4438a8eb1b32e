//! Derives the sort key of a table cell from its content, so that every column is sortable.
//!
//! Quantities, durations and times are compared by their displayed value, and other text in natural order. A
//! cell can set its value with the attribute `data-sort`.

use std::cmp::Ordering;

use maud::Markup;

use super::markup::tags;
use crate::natural_order::NaturalKey;
use crate::time::{self, DAY, HOUR};

/// Words that can precede a quantity.
const QUALIFIERS: [&str; 6] = ["in", "about", "at", "least", "≥", "≈"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Ascending,
    Descending,
}

#[derive(Debug)]
pub enum SortKey {
    Number(f64),
    Text(NaturalKey),
    Missing,
}

impl SortKey {
    /// Returns the key of one cell of a rendered row. `now` supplies the year, which times are shown without.
    pub fn of_cell(row: &Markup, column: usize, now: u64) -> Self {
        let mut tags = tags(&row.0);
        let Some(cell) = tags.by_ref().filter(|tag| matches!(tag.name(), "td" | "th")).nth(column) else {
            return Self::Missing;
        };
        if let Some(value) = cell.attribute("data-sort") {
            return Self::of_words(&[value], now);
        }
        let content =
            std::iter::once(cell).chain(tags.take_while(|tag| !matches!(tag.name(), "/td" | "/th")));
        let words: Vec<_> = content.flat_map(|tag| tag.text.split_whitespace()).collect();
        Self::of_words(&words, now)
    }

    fn of_words(words: &[&str], now: u64) -> Self {
        if matches!(words, [] | ["–"]) {
            return Self::Missing;
        }
        let time = || Some(time::parse_formatted(&words.get(..3)?.join(" "), now)? as f64);
        quantity(words)
            .or_else(time)
            .map_or_else(|| Self::Text(NaturalKey::of(&words.join(" "))), Self::Number)
    }

    /// In both directions, numbers come first and empty cells last, so that "unknown" never tops a ranking.
    pub fn compare(&self, other: &Self, direction: Direction) -> Ordering {
        let ascending = match (self, other) {
            (Self::Number(one), Self::Number(other)) => one.total_cmp(other),
            (Self::Text(one), Self::Text(other)) => one.cmp(other),
            (Self::Missing, Self::Missing) => Ordering::Equal,
            (Self::Number(_), _) | (_, Self::Missing) => return Ordering::Less,
            (_, Self::Number(_)) | (Self::Missing, _) => return Ordering::Greater,
        };
        if direction == Direction::Ascending { ascending } else { ascending.reverse() }
    }
}

/// Returns the value of the quantity that the words start with, such as `1.5 GiB/s` or `3 min 20 s`.
fn quantity(words: &[&str]) -> Option<f64> {
    let start = words.iter().position(|word| !QUALIFIERS.contains(word))?;
    let mut words = words[start..].iter().map(|word| word.trim_end_matches("/s").trim_matches('×'));
    let number = |word: &str| word.parse::<f64>().ok().filter(|number| number.is_finite());
    let first = number(words.next()?)?;
    let Some(factor) = words.next().and_then(unit_factor) else { return Some(first) };
    let second = words.next().and_then(number).zip(words.next().and_then(seconds_per_unit));
    Some(first * factor + second.map_or(0.0, |(number, factor)| number * factor))
}

fn unit_factor(unit: &str) -> Option<f64> {
    let power = |base: f64, units: &[&str]| {
        (1..).zip(units).find(|(_, known)| **known == unit).map(|(exponent, _)| base.powi(exponent))
    };
    power(1024.0, &["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"])
        .or_else(|| power(1000.0, &["k", "M", "G"]))
        .or_else(|| seconds_per_unit(unit))
}

fn seconds_per_unit(unit: &str) -> Option<f64> {
    match unit {
        "µs" => Some(1e-6),
        "ms" => Some(1e-3),
        "s" => Some(1.0),
        "min" => Some(60.0),
        "h" => Some(HOUR as f64),
        "d" => Some(DAY as f64),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use maud::html;

    use super::*;
    use crate::units::Unit;

    /// 15 January 2027.
    const NOW: u64 = 1_800_000_000;

    #[track_caller]
    fn assert_order(direction: Direction, cells: &[impl AsRef<str>]) {
        let key = |text| SortKey::of_cell(&html! { th { "<td>7" } td { b { (text) } } td { "1 h" } }, 1, NOW);
        for pair in cells.windows(2) {
            let one = pair[0].as_ref();
            let next = pair[1].as_ref();
            assert!(key(one).compare(&key(next), direction).is_lt(), "{one} must precede {next}");
            assert!(key(next).compare(&key(one), direction).is_gt(), "{next} must follow {one}");
        }
    }

    #[test]
    fn every_unit_is_sorted_by_value() {
        use Unit::*;
        for unit in [Bytes, Seconds, BytesPerSecond, PerSecond, Share, Microseconds, Count] {
            let cells: Vec<_> = (5..165).map(|exponent| unit.show(1.3_f32.powi(exponent))).collect();
            assert_order(Direction::Ascending, &cells);
        }
    }

    #[test]
    fn times_are_sorted_across_the_turn_of_the_year() {
        let times = [NOW - 300 * DAY, NOW - 20 * DAY, NOW - 1, NOW, NOW + 7 * DAY];
        assert_order(Direction::Ascending, &times.map(time::format_time));
    }

    #[test]
    fn cells_without_a_value_come_last() {
        assert_order(Direction::Ascending, &["in 9 days", "in 10 days", "2.9.0", "2.15.5", "nan", "–"]);
        assert_order(Direction::Descending, &["≥ 1 GiB", "900 MiB", "unknown", ""]);
    }

    #[test]
    fn a_cell_can_set_its_value() {
        let key = SortKey::of_cell(&html! { td.name data-sort="2" { "soon" } }, 0, NOW);
        assert!(matches!(key, SortKey::Number(2.0)), "{key:?}");
    }
}
