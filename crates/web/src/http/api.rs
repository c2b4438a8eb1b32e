//! The JSON API for scripts, and its OpenAPI document.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use coordinatool_alert::AlertId;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::prometheus::{self, Kind, Page};
use coordinatool_http::document::{self, Operation, read};
use coordinatool_web_api::{
    AlertingService, FileSystemHealth, MonitoredService, SITE_PATH, SUMMARY_PATH, ServerStatus, Summary,
    TargetStatus,
};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};

use super::guard::UserRequest;
use super::{App, ErrorPage, HandlerResult};
use crate::alerts::recurring_errors::{self, RecurringErrors};
use crate::alerts::{Alert, Severity, Step, severity_name};
use crate::collect::Snapshot;
use crate::incidents::{Incident, IncidentId, Incidents};
use crate::planned::ScheduledWork;
use crate::site::checks::Check;
use crate::site::slowdowns::Slowdown;
use crate::site::target::{MountState, Target};
use crate::site::{ConnectionState, Server, Site};
use crate::time::now;
use crate::{pages, verdict};

const OPERATIONS: &[Operation] = &[
    read(SITE_PATH, "Get the alerts, incidents, checks, planned work, targets and servers of the site", &[])
        .returns::<SiteStatus<'static>>(),
    read(SUMMARY_PATH, "Get the numbers of alerts without a token, unless the site has certificates", &[])
        .returns::<Summary>(),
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
    summary: Summary,
    /// The open alerts, most urgent first.
    alerts: &'a [Alert],
    /// The open incidents, with the highest impact first.
    incidents: Vec<IncidentStatus<'a>>,
    file_systems: Vec<FileSystemStatus<'a>>,
    /// The scheduled work that has not ended yet.
    planned_work: Vec<&'a ScheduledWork>,
    targets: Vec<TargetStatus>,
    servers: Vec<ServerStatus>,
    services: Vec<MonitoredService>,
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
    health: FileSystemHealth,
    /// Null unless `health` is `unknown`.
    unknown_because: Option<String>,
    checks: Vec<Check>,
    /// The targets that are much slower than usual, but raise no alert. The worst comes first.
    slowdowns: Vec<Slowdown>,
    /// The hosts on which Lustre keeps logging messages that are no known fault. The earliest comes first.
    recurring_errors: Vec<RecurringErrors>,
}

impl<'a> SiteStatus<'a> {
    fn new(Snapshot { site, alerts, incidents, schedule, .. }: &'a Snapshot) -> Self {
        let file_systems = site.file_systems().into_keys();
        Self {
            summary: verdict::summary(site, alerts, incidents),
            alerts,
            incidents: incidents.open.iter().map(IncidentStatus::new).collect(),
            file_systems: file_systems.map(|name| FileSystemStatus::new(name, site, incidents)).collect(),
            planned_work: schedule.not_ended(now()).collect(),
            targets: site.targets.values().map(|target| target_status(site, target)).collect(),
            servers: site.servers.iter().map(|(name, server)| server_status(name, server)).collect(),
            services: monitored_services(site),
        }
    }
}

impl<'a> FileSystemStatus<'a> {
    fn new(name: &'a str, site: &Site, incidents: &Incidents) -> Self {
        let checks = site.checks(name);
        let health = verdict::health_of(name, &checks, site, incidents);
        let unknown_because = match health {
            FileSystemHealth::Unknown => verdict::unexplained_gap(name, site, incidents),
            _ => None,
        };
        Self {
            name,
            health,
            unknown_because,
            checks,
            slowdowns: site.slowdowns(name),
            recurring_errors: recurring_errors::find(site, name),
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

fn target_status(site: &Site, target: &Target) -> TargetStatus {
    let mut figures = BTreeMap::new();
    for (metric, value) in target.kind.metrics().iter().zip(&target.values) {
        figures.insert(metric.name.to_owned(), if value.is_nan() { None } else { Some(*value) });
    }

    TargetStatus {
        name: target.name().to_owned(),
        file_system: target.file_system.clone(),
        server: if target.state == MountState::Mounted { Some(target.server.clone()) } else { None },
        recovering: target.recovery().is_some(),
        states: pages::target::state_labels(site, target),
        figures,
    }
}

fn monitored_services(site: &Site) -> Vec<MonitoredService> {
    let daemons = site.daemons.values().filter(|daemon| daemon.connection == ConnectionState::Responding);
    let daemons = daemons
        .filter_map(|daemon| Some((AlertingService::HsmDaemon, daemon.status.as_ref()?.fsname.as_str())));
    let managers = site.managers.values().filter(|manager| manager.connection == ConnectionState::Responding);
    let managers = managers
        .filter_map(|manager| Some((AlertingService::HaManager, manager.status.as_ref()?.cluster.as_str())));
    let engines = site.engines.values().filter(|engine| engine.is_active());
    let engines = engines.filter_map(|engine| Some((AlertingService::PolicyEngine, engine.fsname()?)));

    let all = daemons.chain(managers).chain(engines);
    all.map(|(service, name)| MonitoredService { service, name: name.to_owned() }).collect()
}

fn server_status(name: &str, server: &Server) -> ServerStatus {
    ServerStatus {
        name: name.to_owned(),
        responding: server.connection == ConnectionState::Responding,
        lustre_version: server.host.version.clone(),
        lustre_health: server.host.health.as_ref().map(|health| health.state.clone()),
        targets: server.targets.keys().cloned().collect(),
        cpu: server.cpu,
        memory: server.host.memory_used,
    }
}

/// Handles `GET /api/v1/site`.
pub(crate) async fn site(request: UserRequest) -> HandlerResult {
    site_for_certificate(State(request.app)).await
}

/// Like [`site`], for a client whose certificate the TLS handshake has accepted.
pub(crate) async fn site_for_certificate(State(app): State<Arc<App>>) -> HandlerResult {
    let snapshot = app.state.snapshot();
    super::run_blocking(app.rendering_permits.clone(), move || Ok(success(SiteStatus::new(&snapshot)))).await
}

/// Handles `GET /api/v1/summary`, which needs no login. A site with certificates has a better way for `ctool status`. At
/// any other site, the observers are open to the network anyway.
pub(crate) async fn summary(State(app): State<Arc<App>>) -> HandlerResult {
    if app.apis.certificate().is_some() {
        return Err(ErrorPage::forbidden(
            "This site has certificates. Use one, or send a token to /api/v1/site.",
        ));
    }

    let snapshot = app.state.snapshot();
    let respond =
        move || Ok(success(verdict::summary(&snapshot.site, &snapshot.alerts, &snapshot.incidents)));
    super::run_blocking(app.summary_permits.clone(), respond).await
}

/// Handles `GET /metrics`.
pub(crate) async fn metrics(request: UserRequest) -> HandlerResult {
    let content_type = [(header::CONTENT_TYPE, prometheus::CONTENT_TYPE)];
    request
        .respond_blocking(move |request, _| {
            Ok((content_type, render_metrics(&request.snapshot)).into_response())
        })
        .await
}

fn render_metrics(Snapshot { site, alerts, incidents, .. }: &Snapshot) -> String {
    let needs_attention = |incident: &&Incident| {
        !incident.alerts.is_planned() && incident.alerts.iter().any(|alert| alert.silence.is_none())
    };

    let mut page = Page::default();
    let help = "Open incidents that are neither planned, acknowledged nor muted, by severity.";
    page.family("coordinatool_web_incidents", Kind::Gauge, help);
    for severity in [Severity::Critical, Severity::Warning] {
        let incidents = incidents.open.iter().filter(needs_attention);
        let count = incidents.filter(|incident| incident.alerts.severity() == severity).count();
        page.value(&[("severity", severity_name(severity))], count);
    }

    // Prometheus rejects a page on which two series have the same labels.
    let mut ids: Vec<_> = alerts.iter().map(|alert| alert.id.clone()).collect();
    AlertId::make_unique(ids.iter_mut());
    let help = "1 for each alert. Its state is open, acknowledged, muted or planned.";
    page.family("coordinatool_web_alert", Kind::Gauge, help);
    for (alert, id) in alerts.iter().zip(&ids) {
        let labels = [
            ("id", id.as_str()),
            ("kind", alert.kind.name()),
            ("subject", &alert.subject),
            ("severity", severity_name(alert.severity)),
            ("state", alert.state().name()),
        ];
        page.value(&labels, 1);
    }

    let help = "1 if data is missing that the web UI needs to judge the site, and no alert explains that.";
    let is_unknown = verdict::summary(site, alerts, incidents).is_partly_unknown;
    page.single("coordinatool_web_unknown", Kind::Gauge, help, f64::from(is_unknown));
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

    let summary = &mut document["paths"][SUMMARY_PATH]["get"];
    summary["security"] = json!([]);
    summary["responses"]["default"] = json!({"description": "403 if the site has certificates"});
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
        let report: coordinatool_web_api::SiteReport = serde_json::from_value(status.clone()).unwrap();
        assert_eq!(
            (report.summary.warning, report.incidents[0].alerts[0].as_str()),
            (1, &*report.alerts[0].key)
        );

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
