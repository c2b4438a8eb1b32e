//! A year of daily usage by user, group or project, as a chart and a table.

use coordinatool_policy_api::survey::history::{DailySum, DailyUsage};
use maud::{Html, html};

use super::{back_button, unix_time};
use crate::charts;
use crate::data_reports::{HistoryQuery, date, owner_label};
use crate::history::Grid;
use crate::pages::cell::Cell;
use crate::pages::parts::{get_form, selector_links};
use crate::pages::{Page, View};
use crate::time::{self, DAY, RANGE_PARAMETERS};
use crate::units::Unit;

const KINDS: [(&str, &str); 3] = [("user", "Users"), ("group", "Groups"), ("project", "Projects")];
const MEASURES: [(&str, &str); 3] = [("", "Size"), ("allocated", "Allocated"), ("files", "Files")];
/// The chart shows at least this many days, even if the history is shorter.
const MIN_CHART_DAYS: u64 = 7;

pub(crate) fn page(view: &View<'_>, query: HistoryQuery, all_days: &[DailyUsage]) -> Page {
    // Dragging in the chart selects a fixed range.
    let range = if time::is_fixed(view.url) { Some(time::range(view.url, time::now())) } else { None };
    let mut days = all_days.to_vec();
    if let Some(range) = &range {
        days.retain(|day| (range.start / DAY..range.end.div_ceil(DAY)).contains(&day_number(day)));
    }

    let content = html! {
        div.row {
            (selector_links(&view.url.without(&["id"]), "by", query.kind.name(), KINDS))
            (selector_links(view.url, "measure", view.url.get("measure"), MEASURES))
            (owner_form(view, query))
            div.end {
                @if range.is_some() {
                    a.button href=(view.url.without(RANGE_PARAMETERS)) data-range="own" { "Whole year" } " "
                }
                a.button href=(view.url.at("/data/history.csv")) { "Export as CSV" } " "
                (back_button(view))
            }
        }
        section.card.widget #chart {
            h2 { "Daily usage by " (query.kind.name()) }
            (chart(view, query, &days))
            p.note { "The value for each day (UTC) comes from the last complete count of the files that the \
                      policy engine made on that day." }
        }
        (table(view, query, &days))
    };
    Page::new(format!("Usage history of {}", view.url.get("name")), content)
}

/// Returns one row per day and owner. Each day ends with a row for the sum of all other owners, whose id is
/// `None`. That row is left out if it has no files, or if `query` selects a single owner.
pub(crate) fn rows(
    query: HistoryQuery,
    days: &[DailyUsage],
) -> impl Iterator<Item = (&DailyUsage, Option<u32>, DailySum)> {
    let mut rows = Vec::new();
    for day in days {
        rows.extend(day.owners.iter().map(|owner| (day, Some(owner.id), owner.sum)));
        if query.id.is_none() && day.others.files > 0 {
            rows.push((day, None, day.others));
        }
    }
    rows.into_iter()
}

fn day_number(day: &DailyUsage) -> u64 {
    unix_time(day.time) / DAY
}

fn label(view: &View<'_>, query: HistoryQuery, id: Option<u32>) -> String {
    id.map_or_else(|| "all others".to_owned(), |id| owner_label(view.site, query.kind, id))
}

fn owner_form(view: &View<'_>, query: HistoryQuery) -> Html {
    let fields = html! {
        label {
            "Only the id "
            input name="id" size="8" inputmode="numeric" pattern="[0-9]*" value=[query.id];
        }
        button { "Show" }
    };
    get_form(&view.url.without(&["id"]), fields)
}

/// Renders the chart. It has a gap for a day on which the policy engine did not sum up the usage, and for a
/// day whose allocated space is unknown.
fn chart(view: &View<'_>, query: HistoryQuery, days: &[DailyUsage]) -> Html {
    let last_day = days.last().map_or(0, day_number);
    let first_day = days.first().map_or(0, day_number).min(last_day.saturating_sub(MIN_CHART_DAYS - 1));
    let grid = Grid::of_days(first_day..last_day + 1);
    let (unit, measure): (_, fn(DailySum) -> Option<u64>) = match view.url.get("measure") {
        "allocated" => (Unit::Bytes, |sum| sum.allocated_bytes),
        "files" => (Unit::Count, |sum| Some(sum.files)),
        _ => (Unit::Bytes, |sum| Some(sum.bytes)),
    };
    let point_of = |day: &DailyUsage| day_number(day).wrapping_sub(first_day) as usize;

    // Each series starts with 0 on the days that have data. An owner who is missing on such a day has no
    // files, or is included in the sum of the other owners.
    let mut empty_series = vec![f32::NAN; grid.points];
    for day in days {
        if let Some(value) = empty_series.get_mut(point_of(day)) {
            *value = 0.0;
        }
    }

    // Visit the newest day first, so that the series have the same order as the rows of that day.
    let mut series: Vec<(Option<u32>, Vec<f32>)> = Vec::new();
    for day in days.chunks(1).rev() {
        for (day, id, sum) in rows(query, day) {
            let position = series.iter().position(|(known, _)| *known == id).unwrap_or(series.len());
            if position == series.len() {
                series.push((id, empty_series.clone()));
            }
            if let Some(value) = series[position].1.get_mut(point_of(day)) {
                *value = measure(sum).map_or(f32::NAN, |number| number as f32);
            }
        }
    }

    let named: Vec<_> = series.into_iter().map(|(id, values)| (label(view, query, id), values)).collect();
    charts::stacked(&named, unit, &grid)
}

fn table(view: &View<'_>, query: HistoryQuery, days: &[DailyUsage]) -> Html {
    let newest_first = days.chunks(1).rev().flat_map(|day| rows(query, day));
    view.table("days", "Days", &["Date", "Owner", "#Files", "#Size", "#Allocated"]).render(
        newest_first,
        |(day, id, _)| format!("{} {}", date(day.time), label(view, query, *id)),
        |(day, id, sum)| {
            vec![
                Cell::header(date(day.time)),
                Cell::plain(label(view, query, *id)),
                Cell::count(sum.files),
                Cell::size(sum.bytes as f64),
                Cell::size(sum.allocated_bytes.map(|bytes| bytes as f64)),
            ]
        },
    )
}
