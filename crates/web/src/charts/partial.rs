//! Marks the times at which a sum lacks the data of some targets, so that a dip is not mistaken for less
//! load.

use std::ops::Range;

use maud::{Html, html};

use super::percent;
use crate::history::Grid;
use crate::time::format_time;
use crate::widget::{Chart, Group};

/// Renders a note and, for a line chart, a bar above the affected times.
pub(crate) fn marker(chart: Chart, groups: &[Group], grid: &Grid) -> Html {
    let mut spans = spans(groups, grid.points);
    if chart == Chart::Number {
        spans.retain(|span| span.end == grid.points);
    }
    let Some(last) = spans.last() else { return html! {} };
    let share = |points: usize| percent(points as f32 / grid.points as f32);
    html! {
        p.note {
            span.badge.warning { "partial" } " Some targets sent no metrics "
            @if spans.len() > 1 { "in " (spans.len()) " periods, last " }
            "from " (format_time(grid.time(last.start)))
            @if last.end < grid.points { " to " (format_time(grid.time(last.end))) } "."
        }
        @if matches!(chart, Chart::Line | Chart::Area) {
            svg.partial height="4" aria-hidden="true" {
                @for span in &spans { rect x=(share(span.start)) width=(share(span.len())) height="4" {} }
            }
        }
    }
}

/// Returns the runs of grid points at which any group is partial.
fn spans(groups: &[Group], points: usize) -> Vec<Range<usize>> {
    let mut is_partial = vec![false; points];
    for point in groups.iter().flat_map(|group| &group.partial_points) {
        is_partial[*point] = true;
    }
    let mut spans: Vec<Range<usize>> = Vec::new();
    for point in (0..points).filter(|point| is_partial[*point]) {
        match spans.last_mut() {
            Some(span) if span.end == point => span.end += 1,
            _ => spans.push(point..point + 1),
        }
    }
    spans
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_points_of_all_groups_are_merged() {
        let groups =
            [vec![1, 2, 6], vec![2, 3]].map(|partial_points| Group { partial_points, ..Group::default() });
        assert_eq!(spans(&groups, 7), [1..4, 6..7]);
    }
}
