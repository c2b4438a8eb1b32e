//! The Prometheus metrics of the HA manager.

use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use coordinatool_base::prometheus::{self, Kind, Page};
use coordinatool_ha_model::status::{HostState, Phase, Severity, Status};
use coordinatool_http::envelope::Problem;

use super::Context;
use crate::handle::Snapshot;

/// `GET /metrics`
pub async fn metrics(State(context): State<Context>) -> Result<Response, Problem> {
    let snapshot = context.manager.status().await?;
    Ok(([(header::CONTENT_TYPE, prometheus::CONTENT_TYPE)], render(&snapshot)).into_response())
}

/// `GET /metrics` on a standby. It omits the cluster's metrics, which would duplicate the leader's.
pub async fn of_standby() -> Response {
    let mut page = Page::default();
    leads(&mut page, false);
    ([(header::CONTENT_TYPE, prometheus::CONTENT_TYPE)], page.finish()).into_response()
}

fn leads(page: &mut Page, leads: bool) {
    page.single(
        "lustre_ha_leader",
        Kind::Gauge,
        "1 if this manager is the leader, 0 if it is a standby.",
        f64::from(leads),
    );
}

fn render(snapshot: &Snapshot) -> String {
    let status = &snapshot.status;
    let mut page = Page::default();
    page.family(
        "lustre_ha_manager_info",
        Kind::Gauge,
        "Always 1. The labels give the cluster name and the manager's version.",
    );
    page.value(&[("cluster", &status.cluster), ("version", env!("CARGO_PKG_VERSION"))], 1.0);
    let help = "1 if the manager starts and stops resources and fences hosts, 0 if it only monitors them.";
    page.single("lustre_ha_managed", Kind::Gauge, help, f64::from(status.managed && !status.superseded));
    page.family("lustre_ha_alerts", Kind::Gauge, "Number of active alerts, by severity.");
    for (name, severity) in [("critical", Severity::Critical), ("warning", Severity::Warning)] {
        let count = status.alerts.iter().filter(|alert| alert.severity == severity).count();
        page.value(&[("severity", name)], count as f64);
    }
    leads(&mut page, true);
    let standbys = status.managers.iter().filter(|manager| !manager.leads).count();
    page.single(
        "lustre_ha_standbys",
        Kind::Gauge,
        "Number of standby managers that can take over.",
        standbys as f64,
    );
    let unready = status.managers.iter().filter(|manager| manager.is_unready_standby(&status.alerts)).count();
    page.single(
        "lustre_ha_standbys_not_ready",
        Kind::Gauge,
        "Number of standby managers that lack a fence agent or a secret, or cannot reach a connected host.",
        unready as f64,
    );
    hosts(&mut page, status);
    groups(&mut page, status);
    page.family(
        "lustre_ha_events_total",
        Kind::Counter,
        "Events recorded since the manager started, by kind.",
    );
    for (event, count) in &snapshot.happened {
        page.value(&[("event", event)], *count as f64);
    }
    page.finish()
}

fn hosts(page: &mut Page, status: &Status) {
    type HostPredicate = fn(&coordinatool_ha_model::status::HostStatus) -> bool;
    let families: [(&'static str, &str, HostPredicate); 3] = [
        (
            "lustre_ha_host_connected",
            "1 if the manager is connected to the host's agent and receives its heartbeats.",
            |host| host.state == HostState::Connected,
        ),
        (
            "lustre_ha_host_active",
            "1 if the host is allowed to run resource groups, 0 if it is deactivated.",
            |host| host.active,
        ),
        ("lustre_ha_host_fenced", "1 if the host was fenced and has not been reset since.", |host| {
            host.fenced
        }),
    ];
    for (name, help, predicate) in families {
        page.family(name, Kind::Gauge, help);
        for host in &status.hosts {
            page.value(&[("host", host.id.as_str())], f64::from(predicate(host)));
        }
    }
}

fn groups(page: &mut Page, status: &Status) {
    page.family(
        "lustre_ha_group_running",
        Kind::Gauge,
        "1 if all resources of the group are running. The host label gives the group's location.",
    );
    for group in &status.groups {
        let host = group.location.as_ref().map(|host| host.as_str()).unwrap_or_default();
        page.value(&[("group", group.id.as_str()), ("host", host)], f64::from(group.phase == Phase::Running));
    }
    page.family("lustre_ha_group_at_home", Kind::Gauge, "1 if the resource group is on its home host.");
    for group in &status.groups {
        page.value(&[("group", group.id.as_str())], f64::from(group.location.as_ref() == Some(&group.home)));
    }
    page.family(
        "lustre_ha_group_managed",
        Kind::Gauge,
        "1 if the resource group is managed, 0 if it is unmanaged.",
    );
    for group in &status.groups {
        page.value(&[("group", group.id.as_str())], f64::from(group.managed));
    }
    page.family(
        "lustre_ha_resource_failures",
        Kind::Gauge,
        "Recent failures of the resource that count towards its failure limits.",
    );
    for resource in status.groups.iter().flat_map(|group| &group.resources) {
        page.value(&[("resource", resource.id.as_str())], resource.failures.len() as f64);
    }
}
