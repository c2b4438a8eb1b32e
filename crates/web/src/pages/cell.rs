//! The cells of tables. Each has its content, and the value by which its column is sorted.

use maud::{Html, Output, ToHtml, html};

use super::markup::tags;
use super::parts::{DASH, or_dash, usage_bar};
use super::sort_key::SortKey;
use crate::natural_order::NaturalKey;
use crate::time::{format_time, span};
use crate::units::{Unit, bytes};

pub(crate) struct Cell {
    style: Style,
    content: Html,
    order: Order,
}

#[derive(Debug, Clone, Copy)]
enum Style {
    Header,
    Plain,
    Unbroken,
    Text,
    IndentedText,
    Number,
    Actions,
    Spanning { columns: usize },
}

#[derive(Debug, Clone, Copy)]
enum Order {
    /// The natural order of the visible text.
    Alphabetical,
    /// `None` if the value is unknown.
    ByValue(Option<f64>),
}

impl Cell {
    fn new(style: Style, content: impl ToHtml) -> Self {
        Self { style, content: content.to_html(), order: Order::Alphabetical }
    }

    /// The cell that identifies its row.
    pub(crate) fn header(content: impl ToHtml) -> Self {
        Self::new(Style::Header, content)
    }

    pub(crate) fn plain(content: impl ToHtml) -> Self {
        Self::new(Style::Plain, content)
    }

    /// A cell without line breaks.
    pub(crate) fn unbroken(content: impl ToHtml) -> Self {
        Self::new(Style::Unbroken, content)
    }

    /// A wide cell for sentences.
    pub(crate) fn text(content: impl ToHtml) -> Self {
        Self::new(Style::Text, content)
    }

    /// Like [`Self::text`], in a row that belongs to a row above it.
    pub(crate) fn indented_text(content: impl ToHtml) -> Self {
        Self::new(Style::IndentedText, content)
    }

    /// A cell with buttons.
    pub(crate) fn actions(content: impl ToHtml) -> Self {
        Self::new(Style::Actions, content)
    }

    pub(crate) fn spanning(columns: usize, content: impl ToHtml) -> Self {
        Self::new(Style::Spanning { columns }, content)
    }

    /// A right-aligned cell whose `content` shows `value`.
    pub(crate) fn number(value: Option<f64>, content: impl ToHtml) -> Self {
        Self::new(Style::Number, content).sorted_by(value)
    }

    /// A whole number with all its digits.
    pub(crate) fn count(value: impl TryInto<u64>) -> Self {
        Self::optional_count(Some(value))
    }

    pub(crate) fn optional_count(value: Option<impl TryInto<u64>>) -> Self {
        let value: Option<u64> = value.and_then(|value| value.try_into().ok());
        Self::number(value.map(|value| value as f64), or_dash(value))
    }

    /// A rounded value with its unit. NaN stands for an unknown value.
    pub(crate) fn quantity(unit: Unit, value: f32) -> Self {
        Self::number(Some(value.into()), unit.show(value))
    }

    pub(crate) fn optional_quantity(unit: Unit, value: Option<f64>) -> Self {
        Self::quantity(unit, value.map_or(f32::NAN, |value| value as f32))
    }

    /// A number of bytes.
    pub(crate) fn size(value: impl Into<Option<f64>>) -> Self {
        let value = value.into();
        Self::number(value, or_dash(value.map(bytes)))
    }

    pub(crate) fn duration(seconds: impl Into<Option<u64>>) -> Self {
        let seconds = seconds.into();
        Self::number(seconds.map(|seconds| seconds as f64), or_dash(seconds.map(span)))
    }

    /// A Unix time.
    pub(crate) fn time(at: impl Into<Option<u64>>) -> Self {
        let at = at.into();
        Self::unbroken(or_dash(at.map(format_time))).sorted_by(at.map(|at| at as f64))
    }

    /// A fraction from 0 to 1, as a bar and a percentage.
    pub(crate) fn usage(fraction: Option<f64>) -> Self {
        Self::plain(usage_bar(fraction)).sorted_by(fraction)
    }

    /// Sorts the cell by `value` instead of its text.
    pub(crate) fn sorted_by(self, value: Option<f64>) -> Self {
        Self { order: Order::ByValue(value), ..self }
    }

    pub(crate) fn sort_key(&self) -> SortKey {
        match self.order {
            Order::ByValue(Some(value)) if value.is_finite() => SortKey::Number(value),
            Order::ByValue(_) => SortKey::Missing,
            Order::Alphabetical => match self.visible_text().as_str() {
                "" | DASH => SortKey::Missing,
                text => SortKey::Text(NaturalKey::of(text)),
            },
        }
    }

    fn visible_text(&self) -> String {
        let html = self.to_html().into_string();
        tags(&html).flat_map(|tag| tag.text.split_whitespace()).collect::<Vec<_>>().join(" ")
    }
}

impl ToHtml for Cell {
    fn append_html_to(&self, output: &mut Output) {
        let content = &self.content;
        output.push(match self.style {
            Style::Header => html! { th { (content) } },
            Style::Plain => html! { td { (content) } },
            Style::Unbroken => html! { td.name { (content) } },
            Style::Text => html! { td.text { (content) } },
            Style::IndentedText => html! { td.text.step { (content) } },
            Style::Number => html! { td.number { (content) } },
            Style::Actions => html! { td.actions { (content) } },
            Style::Spanning { columns } => html! { td colspan=(columns) { (content) } },
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::sort_key::Direction::{self, Ascending, Descending};
    use crate::time::DAY;

    #[track_caller]
    fn assert_order(direction: Direction, cells: &[Cell]) {
        for pair in cells.windows(2) {
            let one = pair[0].sort_key();
            let next = pair[1].sort_key();
            assert!(one.compare(&next, direction).is_lt(), "{one:?} must precede {next:?}");
            assert!(next.compare(&one, direction).is_gt(), "{next:?} must follow {one:?}");
        }
    }

    #[test]
    fn every_unit_is_sorted_by_value() {
        use Unit::*;
        for unit in [Bytes, Seconds, BytesPerSecond, PerSecond, Share, Microseconds, Count] {
            let cells: Vec<_> =
                (5..165).map(|exponent| Cell::quantity(unit, 1.3_f32.powi(exponent))).collect();
            assert_order(Ascending, &cells);
        }
    }

    #[test]
    fn values_that_look_the_same_are_still_sorted() {
        let sizes = [Cell::size(1e9), Cell::size(1e9 + 1.0)];
        assert_eq!(sizes[0].to_html().into_string(), sizes[1].to_html().into_string());
        assert_order(Ascending, &sizes);
    }

    #[test]
    fn times_are_sorted_across_years() {
        /// 15 January 2027.
        const NOW: u64 = 1_800_000_000;
        let times = [NOW - 400 * DAY, NOW - 300 * DAY, NOW - 20 * DAY, NOW - 1, NOW, NOW + 7 * DAY];
        assert_order(Ascending, &times.map(Cell::time));
    }

    #[test]
    fn text_is_sorted_without_its_markup() {
        let cells = [Cell::plain(html! { span { "2.9.0" } }), Cell::header(html! { b { "2.15.5" } })];
        assert_order(Ascending, &cells);
    }

    #[test]
    fn cells_without_a_value_come_last() {
        for missing in [Cell::plain(""), Cell::plain(DASH), Cell::size(None), Cell::size(f64::NAN)] {
            assert!(matches!(missing.sort_key(), SortKey::Missing));
        }
        assert_order(
            Ascending,
            &[Cell::count(9), Cell::count(10), Cell::plain("unknown"), Cell::plain(DASH)],
        );
        assert_order(Descending, &[Cell::count(10), Cell::count(9), Cell::plain("unknown"), Cell::plain("")]);
    }
}
