//! Renders charts on the server, so that they are visible without JavaScript. Coordinates are percentages, so
//! text keeps its size at any width.

mod colors;
pub(crate) mod heat;
mod line;
pub(crate) mod marks;
mod partial;

use maud::{Html, html};

use self::line::Style;
use crate::history::Grid;
use crate::metrics::{Aggregation, Metric};
use crate::time::{self, DAY, HOUR};
use crate::units::Unit;
use crate::url::Url;
use crate::widget::{Chart, Group, WHOLE_SITE, Widget};

/// Maximum number of series in one chart, which is the number of colors in the style sheet.
const MAX_SERIES: usize = 10;
/// The color of the series that combines all others.
const GRAY: usize = 9;
/// The possible distances between the labels of a time axis.
#[rustfmt::skip]
const LABEL_STEPS_SECONDS: [u64; 14] = [
    60, 120, 300, 900, 1800,
    HOUR, 2 * HOUR, 6 * HOUR, 12 * HOUR,
    DAY, 2 * DAY, 7 * DAY, 14 * DAY, 30 * DAY,
];

/// The values of one metric for one group.
#[derive(Debug)]
struct Series<'a> {
    name: String,
    group: &'a str,
    /// A color of the style sheet.
    color: usize,
    values: &'a [f32],
    /// The value by which series are ranked, and which a bar shows.
    rank_value: f32,
}

impl Series<'_> {
    /// Returns the last value. Falls back to the previous one if the last step has just started and has no
    /// data yet.
    fn last(&self) -> f32 {
        self.values.iter().rev().take(2).copied().find(|value| !value.is_nan()).unwrap_or(f32::NAN)
    }
}

/// Renders a widget. Each group links to `page`, with the group's name as the `name` parameter.
pub(crate) fn draw(widget: &Widget, groups: &[Group], grid: &Grid, page: &Url) -> Html {
    if groups.iter().flat_map(|group| &group.values).flatten().all(|value| value.is_nan()) {
        return html! { p.empty { "No data for this time range." } };
    }

    let metrics = widget.metrics.members();
    let unit = metrics[0].unit;
    let chart = match widget.chart {
        Chart::Heat => heat::over_time(groups, unit, grid, page),
        Chart::Matrix => heat::of_means(groups, metrics, page),
        Chart::Area => areas(ranked_series(widget, groups), unit, grid),
        Chart::Line => top_series(widget, groups, |top| line::chart(top, unit, grid, Style::Lines)),
        Chart::Bars => top_series(widget, groups, |top| bars(top, unit, page)),
        Chart::Number => top_series(widget, groups, |top| latest_values(top, unit)),
    };
    html! { (partial::marker(widget.chart, groups, grid)) (chart) }
}

/// Returns the series of a widget. For a bar chart, or if there are more than `MAX_SERIES`, they are sorted:
/// the series of the group `widget.include` come first, followed by the others with the highest values first.
fn ranked_series<'a>(widget: &Widget, groups: &'a [Group]) -> Vec<Series<'a>> {
    let mut all = series(widget, groups);
    if all.len() > MAX_SERIES || widget.chart == Chart::Bars {
        all.sort_by(|one, other| other.rank_value.total_cmp(&one.rank_value));
        all.sort_by_key(|series| series.group != widget.include);
    }
    all
}

/// Renders as many series as fit into a chart, with a note if there are more.
fn top_series(widget: &Widget, groups: &[Group], render: impl FnOnce(&[Series<'_>]) -> Html) -> Html {
    let all = ranked_series(widget, groups);
    let shown = &all[..all.len().min(MAX_SERIES)];
    let included = shown.iter().filter(|series| series.group == widget.include).count();
    html! {
        (render(shown))
        @if all.len() > MAX_SERIES {
            p.note {
                "Showing " @if included > 0 { (widget.include) " and " }
                "the top " (MAX_SERIES - included) " of " (all.len()) "."
            }
        }
    }
}

/// Renders stacked areas. The series that do not fit are combined into one, so that the stack still shows
/// the true total.
fn areas(mut ranked: Vec<Series<'_>>, unit: Unit, grid: &Grid) -> Html {
    if ranked.len() <= MAX_SERIES {
        return line::chart(&ranked, unit, grid, Style::StackedAreas);
    }

    let rest = ranked.split_off(MAX_SERIES - 1);
    let sums: Vec<f32> = (0..grid.points)
        .map(|point| Aggregation::Sum.of(rest.iter().map(|series| series.values[point])))
        .collect();
    let others = Series {
        name: format!("{} others", rest.len()),
        group: "",
        color: GRAY,
        values: &sums,
        rank_value: 0.0,
    };
    let shown: Vec<_> = ranked.into_iter().chain([others]).collect();
    line::chart(&shown, unit, grid, Style::StackedAreas)
}

fn latest_values(all: &[Series<'_>], unit: Unit) -> Html {
    html! {
        dl.numbers { @for series in all { div { dt { (series.name) } dd { (unit.show(series.last())) } } } }
    }
}

/// Returns the series that have at least one value.
fn series<'a>(widget: &Widget, groups: &'a [Group]) -> Vec<Series<'a>> {
    let metrics = widget.metrics.members();
    // With up to two metrics per object, such as read and write, the color can show the object and the dash
    // pattern the metric. With more metrics, the color must show the metric.
    let is_colored_by_group = metrics.len() == 1 || (metrics.len() == 2 && groups.len() > 1);

    let mut all = Vec::new();
    for group in groups {
        for (index, (metric, values)) in metrics.iter().zip(&group.values).enumerate() {
            let name = series_name(group, metric, groups.len(), metrics.len());
            // There are `MAX_SERIES` colors. The color depends on the position of the group in the site, or
            // on the position of the metric in its list. A series therefore has the same color in every
            // chart.
            let position = match group.position_in_site {
                Some(position) if is_colored_by_group => position,
                _ => widget.metrics.columns.start + index,
            };
            let color = position % MAX_SERIES;
            all.push(Series {
                name,
                group: &group.name,
                color,
                values,
                rank_value: rank_value(metric, values),
            });
        }
    }

    all.retain(|series| !series.rank_value.is_nan());
    all
}

/// The name mentions only what differs between the series of a chart.
fn series_name(group: &Group, metric: &Metric, group_count: usize, metric_count: usize) -> String {
    match (group_count, metric_count) {
        (1, 1) if group.name == WHOLE_SITE => String::new(),
        (_, 1) => group.name.clone(),
        (1, _) => metric.title.to_lowercase(),
        _ => format!("{} {}", group.name, metric.title.to_lowercase()),
    }
}

/// Returns the latest value of a fill level, so that a target that has just filled up ranks first. Returns
/// the mean of other metrics.
fn rank_value(metric: &Metric, values: &[f32]) -> f32 {
    if metric.is_fill_level {
        values.iter().copied().rfind(|value| !value.is_nan()).unwrap_or(f32::NAN)
    } else {
        Aggregation::Mean.of(values.iter().copied())
    }
}

/// Renders named series as stacked areas.
pub(crate) fn stacked(named: &[(String, Vec<f32>)], unit: Unit, grid: &Grid) -> Html {
    if named.iter().flat_map(|(_, values)| values).all(|value| value.is_nan()) {
        return html! { p.empty { "No data for this time range." } };
    }
    let names: Vec<_> = named.iter().take(MAX_SERIES).map(|(name, _)| name.as_str()).collect();
    let all = colors::by_name(&names).into_iter().zip(named).map(|(color, (name, values))| Series {
        color,
        name: name.clone(),
        group: "",
        values,
        rank_value: 0.0,
    });
    line::chart(&all.collect::<Vec<_>>(), unit, grid, Style::StackedAreas)
}

fn bars(all: &[Series<'_>], unit: Unit, page: &Url) -> Html {
    let top = unit.round_up(Aggregation::Max.of(all.iter().map(|series| series.rank_value)));
    html! {
        table.bars {
            @for series in all {
                tr {
                    th { a href=(page.with("name", series.group)) { (series.name) } }
                    td { progress value=(series.rank_value) max=(top) aria-hidden="true" {} }
                    td.number { (unit.show(series.rank_value)) }
                }
            }
        }
    }
}

pub(crate) fn percent(part: f32) -> String {
    format!("{:.2}%", part * 100.0)
}

/// Encodes a grid for `live.js`: start time, step length in seconds, number of steps, and this host's UTC
/// offset.
fn grid_for_script(grid: &Grid) -> String {
    format!("{} {} {} {}", grid.from, grid.step, grid.points, time::offset(grid.to()))
}

/// Renders the time axis of a chart, with labels at round times.
fn time_axis(grid: &Grid) -> Html {
    let length = grid.to() - grid.from;
    let step = LABEL_STEPS_SECONDS.into_iter().find(|step| length / step <= 4).unwrap_or(90 * DAY);

    // The labels are at round times of the local time zone.
    let utc_offset = time::offset(grid.to());
    let first_local = grid.from.saturating_add_signed(utc_offset).next_multiple_of(step);
    let first = first_local.saturating_add_signed(-utc_offset);

    html! {
        svg.axis width="100%" height="18" aria-hidden="true" {
            @for at in (first..grid.to()).step_by(step as usize) {
                @let position = (at - grid.from) as f32 / length as f32;
                @let is_midnight = at.saturating_add_signed(utc_offset).is_multiple_of(DAY);
                @let format = if is_midnight { "%b %d " } else { "%H:%M " };
                // A label at the very edge would be cut off.
                @if (0.04..0.96).contains(&position) {
                    text x=(percent(position)) y="14" { (time::show(at, format)) }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_included_target_is_shown_although_it_has_the_lowest_values() {
        let group = |index: u8| Group {
            name: format!("a-OST{index:04x}"),
            values: vec![vec![f32::from(index)]],
            ..Group::default()
        };
        let groups: Vec<_> = (0..16).map(group).collect();
        let grid = Grid::new(&(100..110), 1, 110);

        for chart in ["line", "area", "bars"] {
            for (include, is_shown) in [("", false), ("a-OST0000", true)] {
                let url =
                    Url::new("?figure=requests&by=target").with("chart", chart).with("include", include);
                let html =
                    draw(&Widget::from_url(&url).unwrap(), &groups, &grid, &Url::default()).into_string();
                assert_eq!(html.contains(">a-OST0000<"), is_shown, "{url}");
                assert!(html.contains(">a-OST000f<"), "{url}");
            }
        }
    }
}
