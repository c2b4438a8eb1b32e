//! The JSON API for scripts, and its OpenAPI document.

use std::collections::BTreeMap;
use std::fmt::Display;

use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::prometheus::{self, Kind, Page};
use coordinatool_http::document::{self, Operation, read};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};

use super::HandlerResult;
use super::guard::UserRequest;
use crate::alerts::recurring_errors::{self, RecurringErrors};
use crate::alerts::{Alert, Severity, Step};
use crate::collect::Snapshot;
use crate::incidents::{Incident, IncidentId};
use crate::planned::ScheduledWork;
use crate::site::checks::Check;
use crate::site::slowdowns::Slowdown;
use crate::site::target::{MountState, Target};
use crate::time::now;

const OPERATIONS: &[Operation] = &[
    read("/api/v1/site", "Get the alerts, incidents, checks, planned work and targets of the site", &[])
        .returns::<SiteStatus<'static>>(),
    read("/api/v1/openapi.json", "Get this OpenAPI document", &[]),
    read("/metrics", "Get metrics in the Prometheus text format", &[]),
];

/// Wraps a result in the same JSON envelope that the manager and daemon APIs use.
pub(crate) fn envelope(result: Result<impl Serialize, impl Display>) -> Response {
    match result {
        Ok(response) => success(response),
        Err(error) => {
            let why = error.to_string();
            let kind = ErrorKind::Conflict.name();
            let body = json!({"errors": [why], "kind": kind, "response": null, "success": false});
            (StatusCode::CONFLICT, Json(body)).into_response()
        }
    }
}

/// Wraps a response in the JSON envelope.
fn success(response: impl Serialize) -> Response {
    Json(json!({"errors": [], "response": response, "success": true})).into_response()
}

/// The state of the whole site.
#[derive(Serialize, JsonSchema)]
struct SiteStatus<'a> {
    /// The open alerts, most urgent first.
    alerts: &'a [Alert],
    /// The open incidents, with the highest impact first.
    incidents: Vec<IncidentStatus<'a>>,
    file_systems: Vec<FileSystemStatus<'a>>,
    /// The scheduled work that has not ended yet.
    planned_work: Vec<&'a ScheduledWork>,
    targets: Vec<TargetStatus<'a>>,
}

/// Alerts that have a common cause.
#[derive(Serialize, JsonSchema)]
struct IncidentStatus<'a> {
    id: IncidentId,
    severity: Severity,
    /// A Unix time.
    began: u64,
    /// Planned work explains the incident, and that work has not taken longer than expected.
    planned: bool,
    /// The `key` of each alert, with the cause first.
    alerts: Vec<&'a str>,
    timeline: &'a [Step],
}

/// The state of a file system. The absence of alerts shows good health only for what `checks` reports as
/// checked.
#[derive(Serialize, JsonSchema)]
struct FileSystemStatus<'a> {
    name: &'a str,
    checks: Vec<Check>,
    /// The targets that are much slower than usual, but raise no alert. The worst comes first.
    slowdowns: Vec<Slowdown>,
    /// The hosts on which Lustre keeps logging errors that raise no alert. The earliest comes first.
    recurring_errors: Vec<RecurringErrors>,
}

/// An MDT or OST.
#[derive(Serialize, JsonSchema)]
struct TargetStatus<'a> {
    name: &'a str,
    file_system: &'a str,
    /// Null unless the target is known to be mounted.
    server: Option<&'a str>,
    recovering: bool,
    /// The current value of each metric, or null if it is unknown. The names are those of widgets.
    figures: BTreeMap<&'static str, Option<f32>>,
}

impl<'a> SiteStatus<'a> {
    fn new(Snapshot { site, alerts, incidents, schedule, .. }: &'a Snapshot) -> Self {
        let file_systems = site.file_systems().into_keys();
        Self {
            alerts,
            incidents: incidents.open.iter().map(IncidentStatus::new).collect(),
            file_systems: file_systems
                .map(|name| FileSystemStatus {
                    name,
                    checks: site.checks(name),
                    slowdowns: site.slowdowns(name),
                    recurring_errors: recurring_errors::find(site, name),
                })
                .collect(),
            planned_work: schedule.not_ended(now()).collect(),
            targets: site.targets.values().map(|target| TargetStatus::new(target)).collect(),
        }
    }
}

impl<'a> IncidentStatus<'a> {
    fn new(Incident { record, alerts }: &'a Incident) -> Self {
        Self {
            id: record.id,
            severity: alerts.severity(),
            began: record.began,
            planned: alerts.is_planned(),
            alerts: alerts.iter().map(|alert| alert.key.as_str()).collect(),
            timeline: &record.timeline,
        }
    }
}

impl<'a> TargetStatus<'a> {
    fn new(target: &'a Target) -> Self {
        let mut figures = BTreeMap::new();
        for (metric, value) in target.kind.metrics().iter().zip(&target.values) {
            figures.insert(metric.name, if value.is_nan() { None } else { Some(*value) });
        }

        Self {
            name: target.name(),
            file_system: &target.file_system,
            server: if target.state == MountState::Mounted { Some(&target.server) } else { None },
            recovering: target.recovery().is_some(),
            figures,
        }
    }
}

/// Handles `GET /api/v1/site`.
pub(crate) async fn site(request: UserRequest) -> HandlerResult {
    request.respond_blocking(|request, _| Ok(success(SiteStatus::new(&request.snapshot)))).await
}

/// Handles `GET /metrics`.
pub(crate) async fn metrics(request: UserRequest) -> Response {
    ([(header::CONTENT_TYPE, prometheus::CONTENT_TYPE)], render_metrics(&request.snapshot)).into_response()
}

fn render_metrics(snapshot: &Snapshot) -> String {
    let needs_attention = |incident: &&Incident| {
        !incident.alerts.is_planned() && incident.alerts.iter().any(|alert| alert.silence.is_none())
    };

    let mut page = Page::default();
    let help = "Open incidents that are neither planned, acknowledged nor muted, by severity.";
    page.family("coordinatool_web_incidents", Kind::Gauge, help);
    for (severity, label) in [(Severity::Critical, "critical"), (Severity::Warning, "warning")] {
        let incidents = snapshot.incidents.open.iter().filter(needs_attention);
        let count = incidents.filter(|incident| incident.alerts.severity() == severity).count();
        page.value(&[("severity", label)], count);
    }
    page.finish()
}

/// Handles `GET /api/v1/openapi.json`.
pub(crate) async fn document(_: UserRequest) -> Json<Value> {
    Json(openapi_document())
}

/// Returns the OpenAPI document of the web UI. It differs from the documents of the other services in two
/// ways: the web UI requires a token, and its errors are not JSON.
fn openapi_document() -> Value {
    let Json(mut document) = document::document("coordinatool web UI", OPERATIONS);
    document["info"]["description"] =
        "Served over HTTPS. To create a token, run `coordinatool-web user add NAME --token`.".into();
    document["components"]["securitySchemes"] = json!({"token": {"type": "http", "scheme": "bearer"}});
    document["security"] = json!([{"token": []}]);

    for path in document["paths"].as_object_mut().into_iter().flat_map(|paths| paths.values_mut()) {
        path["get"]["responses"]["default"] = json!({"description": "401 without a valid token"});
    }
    document
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::alerts::rules;
    use crate::incidents::{IncidentJournal, group};
    use crate::site::tests::{ost, receive_targets};

    #[test]
    fn the_metrics_count_the_open_incidents() {
        let count = |snapshot: &Snapshot| -> usize {
            let text = render_metrics(snapshot);
            text.lines().filter_map(|line| line.split_once("} ")?.1.parse::<usize>().ok()).sum()
        };
        let mut snapshot = Snapshot::default();
        assert_eq!(count(&snapshot), 0);

        receive_targets(&mut snapshot.site, "x", 100, 100, ost(0));
        snapshot.incidents = IncidentJournal::default().update(group(rules::find(&snapshot.site)), true, 100);
        assert_eq!(count(&snapshot), 1);
    }

    #[test]
    fn the_document_describes_all_fields_of_the_response() {
        let mut snapshot = Snapshot::default();
        receive_targets(&mut snapshot.site, "x", 100, 100, ost(0));
        snapshot.alerts = rules::find(&snapshot.site);
        snapshot.incidents = IncidentJournal::default().update(group(snapshot.alerts.clone()), true, 100);

        let status = json!(SiteStatus::new(&snapshot));
        let document = openapi_document();

        let fields = |object: &Value| object.as_object().unwrap().keys().cloned().collect::<BTreeSet<_>>();
        for (schema, sample) in [
            ("SiteStatus", &status),
            ("Alert", &status["alerts"][0]),
            ("IncidentStatus", &status["incidents"][0]),
            ("FileSystemStatus", &status["file_systems"][0]),
            ("TargetStatus", &status["targets"][0]),
        ] {
            assert_eq!(
                fields(&document["components"]["schemas"][schema]["properties"]),
                fields(sample),
                "{schema}"
            );
        }
    }
}
