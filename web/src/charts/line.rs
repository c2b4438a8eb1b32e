//! Lines over time, as SVG.

use std::fmt::Write;

use maud::{Markup, PreEscaped, html};

use super::ticks;
use crate::units::Unit;

/// A line: what it is called, and its values from the first to the last moment.
#[derive(Debug, Clone, PartialEq)]
pub struct Line<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its values; a gap where one is no number.
    pub values: Vec<f32>,
}

/// The size of the picture in its own units, and the room for numbers on the left and times beneath.
const SIZE: (f32, f32) = (640.0, 170.0);
const LEFT: f32 = 8.0;
const BELOW: f32 = 18.0;
const ABOVE: f32 = 16.0;

/// Draws lines between two times, in seconds since 1970.
pub fn chart(title: &str, unit: Unit, from: u64, to: u64, lines: &[Line<'_>]) -> Markup {
    let all = lines.iter().flat_map(|line| &line.values).copied().filter(|value| value.is_finite());
    let most = if unit == Unit::Share { 1.0 } else { all.fold(0.0, f32::max) };
    let top = if most > 0.0 { most } else { 1.0 };
    let last = |line: &Line<'_>| {
        line.values.iter().rev().copied().find(|value| value.is_finite()).unwrap_or(f32::NAN)
    };
    let x = |at: u64| LEFT + (SIZE.0 - LEFT) * (at - from) as f32 / (to - from).max(1) as f32;
    let floor = SIZE.1 - BELOW;
    html! {
        figure.chart data-from=(from) data-to=(to) {
            figcaption {
                (title)
                @for (number, line) in lines.iter().enumerate() {
                    " " span class={ "line" (number) } data-values=(values(&line.values, unit)) {
                        @if lines.len() > 1 { (line.name) " " }
                        b { (unit.show(last(line))) }
                    }
                }
            }
            svg viewBox={ "0 0 " (SIZE.0) " " (SIZE.1) } role="img" aria-label=(title) {
                @for part in [0.0, 0.5, 1.0] {
                    @let y = floor - (floor - ABOVE) * part;
                    line.grid x1=(LEFT) x2=(SIZE.0) y1=(y) y2=(y) {}
                    @if part > 0.0 { text x=(LEFT) y=(y - 3.0) { (unit.show(top * part)) } }
                }
                @for (at, text) in ticks(from, to) {
                    text.time x=(x(at)) y=(SIZE.1 - 4.0) data-at=(at) { (text) }
                }
                @for (number, line) in lines.iter().enumerate() {
                    path class={ "line" (number) } d=(path(&line.values, top)) {}
                }
            }
        }
    }
}

/// Values as people read them, for the pointer.
fn values(values: &[f32], unit: Unit) -> PreEscaped<String> {
    // Numbers and units only: nothing to escape.
    PreEscaped(values.iter().map(|value| unit.show(*value)).collect::<Vec<_>>().join("|"))
}

/// A path through all values, that begins anew behind a gap.
fn path(values: &[f32], top: f32) -> String {
    let step = (SIZE.0 - LEFT) / values.len().max(1) as f32;
    let floor = SIZE.1 - BELOW;
    let mut path = String::new();
    let mut drawing = false;
    for (number, value) in values.iter().enumerate() {
        if !value.is_finite() {
            drawing = false;
            continue;
        }
        let x = LEFT + step * (number as f32 + 0.5);
        let y = floor - (floor - ABOVE) * value / top;
        let command = if drawing { 'L' } else { 'M' };
        // Writing into a text cannot fail. A single value is a dot.
        let _ = write!(path, "{command}{x:.1} {y:.1}");
        if !drawing {
            path.push_str("h.1");
        }
        drawing = true;
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_a_gap() {
        let path = path(&[1.0, 1.0, f32::NAN, 0.0], 1.0);
        assert_eq!(path, "M87.0 16.0h.1L245.0 16.0M561.0 152.0h.1");
    }

    #[test]
    fn names_stay_text() {
        let line = Line { name: "<script>\"&", values: vec![1.0] };
        let other = Line { name: "b", values: vec![f32::NAN] };
        let drawn = chart("<b>", Unit::Count, 0, 3600, &[line, other]).into_string();
        assert!(!drawn.contains("<script>") && !drawn.contains("<b>\""), "{drawn}");
        assert!(drawn.contains("&lt;script&gt;"), "{drawn}");
    }
}
