//! The Prometheus metrics of the HA manager.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use coordinatool_alert::Severity;
use coordinatool_base::prometheus::{self, Kind, Page};
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::status::{Alert, HostState, Phase};
use coordinatool_http::envelope::Problem;

use super::Context;
use crate::handle::Snapshot;

/// `GET /metrics`
pub(super) async fn metrics(State(context): State<Context>) -> Result<Response, Problem> {
    let snapshot = context.manager.detailed_status().await?;
    Ok(([(header::CONTENT_TYPE, prometheus::CONTENT_TYPE)], render(&snapshot)).into_response())
}

/// `GET /metrics` on a standby. It omits the cluster's metrics, which would duplicate the leader's.
pub(super) async fn of_standby() -> Response {
    let mut page = Page::default();
    add_leader(&mut page, false);
    ([(header::CONTENT_TYPE, prometheus::CONTENT_TYPE)], page.finish()).into_response()
}

fn add_leader(page: &mut Page, is_leader: bool) {
    page.single(
        "lustre_ha_leader",
        Kind::Gauge,
        "1 if this manager is the leader, 0 if it is a standby.",
        f64::from(is_leader),
    );
}

fn render(snapshot: &Snapshot<DetailedStatus>) -> String {
    let status = &snapshot.status;
    let mut page = Page::default();
    add_manager(&mut page, status);
    add_alerts(&mut page, status);
    add_leader(&mut page, true);
    add_standbys(&mut page, status);
    add_hosts(&mut page, status);
    add_groups(&mut page, status);
    add_events(&mut page, &snapshot.happened);
    page.finish()
}

fn add_manager(page: &mut Page, status: &DetailedStatus) {
    let help = "Always 1. The labels give the cluster name and the manager's version.";
    page.family("lustre_ha_manager_info", Kind::Gauge, help);
    page.value(&[("cluster", &status.cluster), ("version", env!("CARGO_PKG_VERSION"))], 1.0);

    let help = "1 if the manager starts and stops resources and fences hosts, 0 if it only monitors them.";
    page.single("lustre_ha_managed", Kind::Gauge, help, f64::from(status.managed && !status.superseded));
}

fn add_alerts(page: &mut Page, status: &DetailedStatus) {
    page.family("lustre_ha_alerts", Kind::Gauge, "Number of active alerts, by severity.");
    for severity in [Severity::Critical, Severity::Warning] {
        let count = status.alerts.iter().filter(|alert| alert.severity == severity).count();
        page.value(&[("severity", severity_label(severity))], count as f64);
    }

    let mut counts: BTreeMap<_, u32> = BTreeMap::new();
    for alert in &status.alerts {
        *counts.entry((alert.kind.name(), alert.subject.as_str(), alert.severity)).or_default() += 1;
    }
    let help = "Number of active alerts of one kind about one subject. The subject label is empty for \
         alerts about the whole cluster.";
    page.family("lustre_ha_active_alerts", Kind::Gauge, help);
    for ((kind, subject, severity), count) in counts {
        page.value(
            &[("kind", kind), ("subject", subject), ("severity", severity_label(severity))],
            f64::from(count),
        );
    }
}

fn severity_label(severity: Severity) -> &'static str {
    match severity {
        Severity::Critical => "critical",
        Severity::Warning => "warning",
    }
}

fn add_standbys(page: &mut Page, status: &DetailedStatus) {
    let standbys = status.managers.iter().filter(|manager| !manager.leads).count();
    let help = "Number of standby managers that can take over.";
    page.single("lustre_ha_standbys", Kind::Gauge, help, standbys as f64);

    let alerts: Vec<Alert> = status.alerts.iter().cloned().map(Alert::from).collect();
    let unready = status.managers.iter().filter(|manager| manager.is_unready_standby(&alerts)).count();
    let help =
        "Number of standby managers that lack a fence agent or a secret, or cannot reach a connected host.";
    page.single("lustre_ha_standbys_not_ready", Kind::Gauge, help, unready as f64);
}

fn add_events(page: &mut Page, counts: &BTreeMap<String, u64>) {
    let help = "Events recorded since the manager started, by kind.";
    page.family("lustre_ha_events_total", Kind::Counter, help);
    for (event, count) in counts {
        page.value(&[("event", event)], *count as f64);
    }
}

fn add_hosts(page: &mut Page, status: &DetailedStatus) {
    let help = "1 if the manager is connected to the host's agent and receives its heartbeats.";
    page.family("lustre_ha_host_connected", Kind::Gauge, help);
    for host in &status.hosts {
        page.value(&[("host", host.id.as_str())], f64::from(host.state == HostState::Connected));
    }

    let help = "1 if the host is allowed to run resource groups, 0 if it is deactivated.";
    page.family("lustre_ha_host_active", Kind::Gauge, help);
    for host in &status.hosts {
        page.value(&[("host", host.id.as_str())], f64::from(host.active));
    }

    let help = "1 if the host was fenced, or automatic fencing was attempted, since the last \
         `ctool ha reset` of the host.";
    page.family("lustre_ha_host_fenced", Kind::Gauge, help);
    for host in &status.hosts {
        page.value(&[("host", host.id.as_str())], f64::from(host.fenced));
    }
}

/// Adds the metrics of each group, and the failure count of each resource. The `host` label is empty unless
/// the group is on exactly one host.
fn add_groups(page: &mut Page, status: &DetailedStatus) {
    let help = "1 if all resources of the group are running. The host label gives the group's location.";
    page.family("lustre_ha_group_running", Kind::Gauge, help);
    for group in &status.groups {
        let host = group.location.as_ref().map(|host| host.as_str()).unwrap_or_default();
        page.value(&[("group", group.id.as_str()), ("host", host)], f64::from(group.phase == Phase::Running));
    }

    page.family("lustre_ha_group_at_home", Kind::Gauge, "1 if the resource group is on its home host.");
    for group in &status.groups {
        page.value(&[("group", group.id.as_str())], f64::from(group.location.as_ref() == Some(&group.home)));
    }

    let help = "1 if the resource group is managed, 0 if it is unmanaged.";
    page.family("lustre_ha_group_managed", Kind::Gauge, help);
    for group in &status.groups {
        page.value(&[("group", group.id.as_str())], f64::from(group.managed));
    }

    let help = "1 if an operator has stopped the resource's group.";
    page.family("lustre_ha_resource_stopped", Kind::Gauge, help);
    for group in &status.groups {
        for resource in &group.resources {
            let labels = [("group", group.id.as_str()), ("resource", resource.id.as_str())];
            page.value(&labels, f64::from(group.stopped_by_operator));
        }
    }

    let help = "Recent failures of the resource that count towards its failure limits.";
    page.family("lustre_ha_resource_failures", Kind::Gauge, help);
    for resource in status.groups.iter().flat_map(|group| &group.resources) {
        page.value(&[("resource", resource.id.as_str())], resource.failures.len() as f64);
    }
}
