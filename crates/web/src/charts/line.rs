//! Renders line charts and stacked area charts.

use std::fmt::Write;

use maud::{Html, html};

use super::{Series, grid_for_script, time_axis};
use crate::history::Grid;
use crate::metrics::Aggregation;
use crate::units::Unit;

/// The chart height in SVG user units. Each time step is one unit wide.
const HEIGHT: f32 = 500.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    Lines,
    StackedAreas,
}

/// Renders all series with their axes and a legend. The value axis runs from 0 to the rounded-up maximum,
/// which is that of the sum for stacked areas. A NaN leaves a gap.
pub(crate) fn chart(all: &[Series<'_>], unit: Unit, grid: &Grid, style: Style) -> Html {
    let mut heights: Vec<Vec<f32>> = all.iter().map(|series| series.values.to_vec()).collect();
    if style == Style::StackedAreas {
        stack(&mut heights);
    }

    // For shares, `round_up` always returns 100 %. Stacked shares can exceed that, so the axis must reach at
    // least `max`.
    let max = Aggregation::Max.of(heights.iter().flatten().copied());
    let axis_max = unit.round_up(max).max(max);

    html! {
        div.lines {
            svg width="100%" height="150" aria-hidden="true" data-times=(grid_for_script(grid)) {
                @for y in ["0", "50%", "100%"] { line x2="100%" y1=(y) y2=(y) {} }
                // Each point is one unit wide, and is drawn in the middle of its step.
                svg viewBox={ "-.5 0 " (grid.points) " " (HEIGHT) } preserveAspectRatio="none" {
                    // The first series is drawn last, so that no other covers it.
                    @for (index, heights) in heights.iter().enumerate().rev() {
                        @let classes = css_classes(all, index);
                        @if style == Style::StackedAreas {
                            path class={ "area " (classes) } d=(path(heights, axis_max, Shape::Area)) {}
                        }
                        path class=(classes) d=(path(heights, axis_max, Shape::Line)) {}
                    }
                }
                (value_axis(unit, axis_max))
            }
            (time_axis(grid))
            (legend(all, unit))
        }
    }
}

fn value_axis(unit: Unit, axis_max: f32) -> Html {
    html! {
        text.value x="-5" y="0" dy="4" { (unit.show(axis_max)) " " }
        text.value x="-5" y="50%" dy="4" { (unit.show(axis_max / 2.0)) " " }
        text.value x="-5" y="100%" dy="4" { "0 " }
    }
}

/// `live.js` reads `data-values` to show the values under the pointer.
fn legend(all: &[Series<'_>], unit: Unit) -> Html {
    html! {
        ul.legend {
            @for (index, series) in all.iter().enumerate() {
                @let values: Vec<_> = series.values.iter().map(|value| unit.show(*value)).collect();
                li data-values=(values.join("|")) {
                    svg width="18" height="8" aria-hidden="true" {
                        path class=(css_classes(all, index)) d="M1 4h16" {}
                    }
                    span { (series.name) } " " b { (unit.show(series.last())) }
                }
            }
        }
    }
}

/// Returns the CSS classes of a series. If an earlier series has the same color, this series keeps the color
/// and gets a different dash pattern.
fn css_classes(all: &[Series<'_>], number: usize) -> String {
    let color = all[number].color;
    let repeats = all[..number].iter().filter(|earlier| earlier.color == color).count();
    format!("c{color} repeat{repeats}")
}

/// Converts the series to cumulative values, so that each is drawn on top of the previous ones.
fn stack(all: &mut [Vec<f32>]) {
    let mut sums = vec![0.0; all.first().map_or(0, Vec::len)];
    for values in all {
        for (sum, value) in sums.iter_mut().zip(values).filter(|(_, value)| !value.is_nan()) {
            *sum += *value;
            *value = *sum;
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shape {
    Line,
    /// The area between the line and the time axis.
    Area,
}

/// Returns the SVG path through `values`. The path is interrupted at each NaN, and an isolated value becomes
/// a dot.
fn path(values: &[f32], axis_max: f32, shape: Shape) -> String {
    let mut path = String::new();
    let mut start = 0;
    for run in values.split(|value| value.is_nan()) {
        for (x, value) in (start..).zip(run) {
            let command = if x == start { 'M' } else { 'L' };
            let y = (HEIGHT * (1.0 - value / axis_max)) as i32;
            // Writing to a `String` cannot fail.
            let _ = write!(path, "{command}{x} {y}");
        }

        match run.len() {
            1 => path += "h0",
            2.. if shape == Shape::Area => path += &format!("V{HEIGHT}H{start}Z"),
            _ => {}
        }
        start += run.len() + 1;
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_values_interrupt_the_line() {
        let mut all = [vec![1.0, 1.0, f32::NAN, 0.0], vec![1.0; 4]];
        stack(&mut all);
        assert_eq!(path(&all[0], 2.0, Shape::Line), "M0 250L1 250M3 500h0");
        assert_eq!(path(&all[1], 2.0, Shape::Area), "M0 0L1 0L2 250L3 250V500H0Z");
    }
}
