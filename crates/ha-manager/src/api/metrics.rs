//! `GET /metrics` of the HA role.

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

/// `GET /metrics` of a standby: the leader's would be counted twice.
pub async fn of_standby() -> Response {
    let mut page = Page::default();
    leads(&mut page, false);
    ([(header::CONTENT_TYPE, prometheus::CONTENT_TYPE)], page.finish()).into_response()
}

fn leads(page: &mut Page, leads: bool) {
    page.single(
        "lustre_ha_leader",
        Kind::Gauge,
        "Whether this manager leads: 0 for a standby.",
        f64::from(leads),
    );
}

fn render(snapshot: &Snapshot) -> String {
    let status = &snapshot.status;
    let mut page = Page::default();
    page.family("lustre_ha_manager_info", Kind::Gauge, "The manager and its cluster.");
    page.value(&[("cluster", &status.cluster), ("version", env!("CARGO_PKG_VERSION"))], 1.0);
    let help = "Whether anything is started, stopped or fenced: 0 if it only observes.";
    page.single("lustre_ha_managed", Kind::Gauge, help, f64::from(status.managed && !status.superseded));
    page.family("lustre_ha_alerts", Kind::Gauge, "What needs an operator.");
    for (name, severity) in [("critical", Severity::Critical), ("warning", Severity::Warning)] {
        let count = status.alerts.iter().filter(|alert| alert.severity == severity).count();
        page.value(&[("severity", name)], count as f64);
    }
    leads(&mut page, true);
    let standbys = status.managers.iter().filter(|manager| !manager.leads).count();
    page.single("lustre_ha_standbys", Kind::Gauge, "Other managers that could take over.", standbys as f64);
    hosts(&mut page, status);
    groups(&mut page, status);
    page.family("lustre_ha_events_total", Kind::Counter, "What happened since the manager began, by kind.");
    for (event, count) in &snapshot.happened {
        page.value(&[("event", event)], *count as f64);
    }
    page.finish()
}

fn hosts(page: &mut Page, status: &Status) {
    type What = fn(&coordinatool_ha_model::status::HostStatus) -> bool;
    let families: [(&'static str, &str, What); 3] = [
        ("lustre_ha_host_connected", "Whether the agent of a host is heard.", |host| {
            host.state == HostState::Connected
        }),
        ("lustre_ha_host_active", "Whether a host may run groups.", |host| host.active),
        ("lustre_ha_host_fenced", "Whether a host was fenced and not reset since.", |host| host.fenced),
    ];
    for (name, help, what) in families {
        page.family(name, Kind::Gauge, help);
        for host in &status.hosts {
            page.value(&[("host", host.id.as_str())], f64::from(what(host)));
        }
    }
}

fn groups(page: &mut Page, status: &Status) {
    page.family(
        "lustre_ha_group_running",
        Kind::Gauge,
        "Whether all of a group runs; the host is where it does.",
    );
    for group in &status.groups {
        let host = group.location.as_ref().map(|host| host.as_str()).unwrap_or_default();
        page.value(&[("group", group.id.as_str()), ("host", host)], f64::from(group.phase == Phase::Running));
    }
    page.family("lustre_ha_group_at_home", Kind::Gauge, "Whether a group is on its home host.");
    for group in &status.groups {
        page.value(&[("group", group.id.as_str())], f64::from(group.location.as_ref() == Some(&group.home)));
    }
    page.family("lustre_ha_group_managed", Kind::Gauge, "Whether a group is managed.");
    for group in &status.groups {
        page.value(&[("group", group.id.as_str())], f64::from(group.managed));
    }
    page.family("lustre_ha_resource_failures", Kind::Gauge, "Failures of a resource that still count.");
    for resource in status.groups.iter().flat_map(|group| &group.resources) {
        page.value(&[("resource", resource.id.as_str())], resource.failures.len() as f64);
    }
}
