//! CSV exports and the JSON API for scripts.

use std::io;

use axum::Json;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use coordinatool_base::api_error::ErrorKind;
use serde::Serialize;
use serde_json::{Map, json};

use super::guard::Call;
use super::{ErrorPage, HandlerResult};
use crate::alerts::severity_name;
use crate::incidents::Incident;
use crate::pages::layout::printable;
use crate::pages::{self};
use crate::site::target::{State, Target};
use crate::widget::Widget;

/// Wraps a result in the same JSON envelope that the manager and daemon APIs use.
pub fn envelope(result: Result<impl Serialize, String>) -> Response {
    match result {
        Ok(response) => Json(json!({"errors": [], "response": response, "success": true})).into_response(),
        Err(why) => {
            let kind = ErrorKind::Conflict.name();
            let body = json!({"errors": [why], "kind": kind, "response": null, "success": false});
            (StatusCode::CONFLICT, Json(body)).into_response()
        }
    }
}

/// Handles `GET /api/v1/site`, which returns all alerts, open incidents and targets.
pub async fn site(call: Call) -> HandlerResult {
    call.work(|_, view| {
        let target = |target: &Target| {
            let metrics = target.kind.metrics().iter().zip(&target.values);
            json!({
                "name": target.name(),
                "file_system": target.file_system,
                "server": (target.state == State::Mounted).then_some(&target.server),
                "recovering": target.recovery().is_some(),
                "figures": metrics.map(|(metric, value)| (metric.name.to_owned(), json!(value))).collect::<Map<_, _>>(),
            })
        };
        let targets: Vec<_> = view.site.targets.values().map(|one| target(one)).collect();
        let incidents = view.incidents.open.iter().map(|Incident { record, alerts }| {
            json!({
                "id": record.id,
                "severity": alerts.severity(),
                "began": record.began,
                "alerts": alerts.iter().map(|alert| &alert.key).collect::<Vec<_>>(),
                "timeline": record.timeline,
            })
        });
        let incidents: Vec<_> = incidents.collect();
        Ok(envelope(Ok(json!({"alerts": view.alerts, "incidents": incidents, "targets": targets}))))
    })
    .await
}

pub async fn events(call: Call) -> HandlerResult {
    call.work(|_, view| {
        let rows = pages::events::filtered(view).into_iter().map(|event| {
            [&time(event.at), event.part.name(), &event.subject, &event.what, &event.text, &event.by]
                .map(cell)
        });
        csv(["time", "part", "subject", "event", "text", "by"].map(cell), rows)
    })
    .await
}

pub async fn alerts(call: Call) -> HandlerResult {
    call.work(|_, view| {
        let rows = pages::alerts::filtered(view).map(|alert| {
            let by = alert.silence.as_ref().map_or("", |silence| &silence.by);
            let command = alert.command.as_deref().unwrap_or("");
            [
                &time(alert.since),
                severity_name(alert.severity),
                alert.part.name(),
                &alert.subject,
                &alert.text,
                command,
                by,
            ]
            .map(cell)
        });
        csv(["since", "severity", "part", "subject", "text", "command", "seen by"].map(cell), rows)
    })
    .await
}

/// Exports a widget's data with one row per time step and one column per group and metric.
pub async fn widget(call: Call) -> HandlerResult {
    call.work(|_, view| {
        let widget = Widget::of(view.address).map_err(ErrorPage::invalid)?;
        let grid = view.grid(&widget);
        let groups = widget.groups(view.site, view.history, &grid);
        let names = groups.iter().flat_map(|group| {
            widget.metrics.each().iter().map(|metric| cell(&format!("{} {}", group.name, metric.name)))
        });
        let row = |point| {
            let values = groups.iter().flat_map(|group| &group.values).map(|values: &Vec<f32>| values[point]);
            let values =
                values.map(|value: f32| if value.is_nan() { String::new() } else { value.to_string() });
            [time(grid.time(point))].into_iter().chain(values).collect::<Vec<_>>()
        };
        csv([cell("time")].into_iter().chain(names).collect(), (0..grid.points).map(row))
    })
    .await
}

fn time(at: u64) -> String {
    crate::time::show(at, "%Y-%m-%dT%H:%M:%S%:z")
}

/// Escapes a CSV cell so that a spreadsheet does not evaluate it as a formula, even if it splits cells at `;`
/// (OWASP, CSV Injection).
fn cell(text: &str) -> String {
    let is_formula = |part: &str| {
        part.trim_start_matches(|c: char| c.is_whitespace() || c == '"').starts_with(['=', '+', '-', '@'])
    };
    let parts = text.split(';').map(|part| format!("{}{part}", if is_formula(part) { "'" } else { "" }));
    printable(parts.collect::<Vec<_>>().join(";"))
}

fn csv<Row: IntoIterator<Item = String>>(head: Row, rows: impl Iterator<Item = Row>) -> HandlerResult {
    let mut text = csv::Writer::from_writer(Vec::new());
    std::iter::once(head).chain(rows).try_for_each(|row| text.write_record(row)).map_err(io::Error::from)?;
    let text = text.into_inner().map_err(|error| error.into_error())?;
    Ok(([(CONTENT_TYPE, "text/csv; charset=utf-8"), (CONTENT_DISPOSITION, "attachment")], text)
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
