//! Exports events, alerts and the data of widgets as CSV.

use std::io;

use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::IntoResponse;
use coordinatool_policy_api::spreadsheet::without_formulas;

use super::guard::UserRequest;
use super::{ErrorPage, HandlerResult};
use crate::alerts::severity_name;
use crate::history::Grid;
use crate::pages::layout::printable;
use crate::pages::{self};
use crate::widget::{Group, Widget};

pub(crate) async fn events(request: UserRequest) -> HandlerResult {
    request
        .respond_blocking(|_, view| {
            let rows = pages::events::filtered(view).into_iter().map(|event| {
                [&time(event.at), event.subsystem.name(), &event.subject, &event.what, &event.text, &event.by]
                    .map(cell)
            });
            csv(&["events"], ["time", "part", "subject", "event", "text", "by"].map(cell), rows)
        })
        .await
}

pub(crate) async fn alerts(request: UserRequest) -> HandlerResult {
    request
        .respond_blocking(|_, view| {
            let rows = pages::alerts::filtered(view).map(|alert| {
                let by = alert.silence.as_ref().map_or("", |silence| &silence.by);
                let command = alert.command().unwrap_or_default();
                [
                    &time(alert.since()),
                    severity_name(alert.severity),
                    alert.subsystem.name(),
                    &alert.subject,
                    &alert.text,
                    &command,
                    by,
                ]
                .map(cell)
            });
            csv(
                &["alerts"],
                ["since", "severity", "part", "subject", "text", "command", "seen by"].map(cell),
                rows,
            )
        })
        .await
}

/// Exports a widget's data with one row per time step and one column per group and metric.
pub(crate) async fn widget(request: UserRequest) -> HandlerResult {
    request
        .respond_blocking(|_, view| {
            let widget = Widget::from_url(view.url).map_err(ErrorPage::invalid)?;
            let grid = view.grid(&widget);
            let groups = widget.groups(view.site, view.history, &grid);

            let mut titles = vec![cell("time")];
            for group in &groups {
                for metric in widget.metrics.members() {
                    titles.push(cell(&format!("{} {}", group.name, metric.name)));
                }
            }
            csv(
                &["chart", view.url.get("figure")],
                titles,
                (0..grid.points).map(|point| widget_row(&groups, &grid, point)),
            )
        })
        .await
}

fn widget_row(groups: &[Group], grid: &Grid, point: usize) -> Vec<String> {
    let mut row = vec![time(grid.time(point))];
    for series in groups.iter().flat_map(|group| &group.values) {
        let value = series[point];
        row.push(if value.is_nan() { String::new() } else { value.to_string() });
    }
    row
}

pub(super) fn time(at: u64) -> String {
    crate::time::show(at, "%Y-%m-%dT%H:%M:%S%:z")
}

pub(super) fn cell(text: &str) -> String {
    printable(without_formulas(text))
}

/// The name of the download consists of `words` and the date.
pub(super) fn csv<Row: IntoIterator<Item = String>>(
    words: &[&str],
    head: Row,
    rows: impl Iterator<Item = Row>,
) -> HandlerResult {
    let mut text = csv::Writer::from_writer(Vec::new());
    std::iter::once(head).chain(rows).try_for_each(|row| text.write_record(row)).map_err(io::Error::from)?;
    let text = text.into_inner().map_err(|error| error.into_error())?;

    // The words come from the URL, and must not end the header's value.
    let mut name = format!("{}-{}", words.join("-"), crate::time::show(crate::time::now(), "%Y-%m-%d"));
    name.retain(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter));
    let disposition = format!("attachment; filename=\"{name}.csv\"");
    Ok(([(CONTENT_TYPE, "text/csv; charset=utf-8"), (CONTENT_DISPOSITION, &disposition)], text)
        .into_response())
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_cell_is_a_formula() {
        let cells = ["a-b", "=1+1", " @x", "a;-1", "a\n=1", "\t=1"].map(super::cell);
        assert_eq!(cells, ["a-b", "'=1+1", "' @x", "a;'-1", "a␊=1", "'␉=1"]);
    }
}
