//! `ctool status incidents`, `targets` and `servers`: what the web UI knows about them.

use std::collections::HashMap;

use coordinatool_alert::Severity;
use coordinatool_cli_common::services::DEFAULT_PATH as SERVICES_FILE;
use coordinatool_cli_common::table::{Table, columns};
use coordinatool_cli_common::text::{lasting, now, one_line, size};
use coordinatool_web_api::{AlertState, ServerStatus, SiteAlert, SiteReport, Step, TargetStatus};
use serde::Serialize;
use serde_json::{Value, json};

use super::alerts::{Alert, label, labeled_line};
use crate::options::tree::{OverviewOptions, SiteList};
use crate::outcome::CommandError;
use crate::site;
use crate::site::instance::Instance;
use crate::site::web_ui::WebVerdict;

const NANOSECONDS_PER_SECOND: i64 = 1_000_000_000;

/// An incident with its alerts, the cause first.
#[derive(Serialize)]
struct Incident<'a> {
    id: u64,
    severity: Severity,
    began: u64,
    planned: bool,
    alerts: Vec<&'a SiteAlert>,
    timeline: &'a [Step],
}

pub(super) async fn query(options: &OverviewOptions) -> Result<Box<SiteReport>, CommandError> {
    let certificate = options.daemon.remote.certificate.as_deref();
    let queried =
        site::query_web_uis(certificate).await.map_err(|error| CommandError::Failed(error.to_string()))?;
    Err(CommandError::Failed(match queried {
        Some((_, Some(WebVerdict::Full(report)))) => return Ok(report),
        Some((_, Some(WebVerdict::Numbers { url, .. }))) => {
            format!("at a site without certificates, this list needs a login; open {url}")
        }
        Some((_, Some(WebVerdict::Withheld(cause)))) => cause,
        Some((instances, None)) => {
            let causes: Vec<_> = instances.iter().map(Instance::describe).collect();
            format!("cannot query the web UI: {}", causes.join("; "))
        }
        None => format!(
            "this list comes from the web UI; add the line `web: HOST` to {SERVICES_FILE}. Without a web UI, run \
             `ctool ha status`"
        ),
    }))
}

pub(super) fn as_json(list: SiteList, report: &SiteReport) -> Value {
    match list {
        SiteList::Incidents => json!(incidents(report)),
        SiteList::Targets => json!(report.targets),
        SiteList::Servers => json!(report.servers),
    }
}

pub(super) fn render(list: SiteList, report: &SiteReport) -> String {
    match list {
        SiteList::Incidents if report.incidents.is_empty() => "No incident is open.\n".to_owned(),
        SiteList::Incidents => incidents(report).iter().map(render_incident).collect::<Vec<_>>().join("\n"),
        SiteList::Targets => {
            let header = ["TARGET", "SERVER", "SPACE", "INODES", "READ/S", "WRITE/S", "OPS/S", "STATE"];
            table(&header, report.targets.iter().map(target_row))
        }
        SiteList::Servers => table(
            &["SERVER", "STATE", "LUSTRE", "CPU", "MEMORY", "TARGETS"],
            report.servers.iter().map(server_row),
        ),
    }
}

fn incidents(report: &SiteReport) -> Vec<Incident<'_>> {
    let by_key: HashMap<_, _> = report.alerts.iter().map(|alert| (&alert.key, alert)).collect();
    let incidents = report.incidents.iter().map(|incident| Incident {
        id: incident.id,
        severity: incident.severity,
        began: incident.began,
        planned: incident.planned,
        alerts: incident.alerts.iter().filter_map(|key| by_key.get(key).copied()).collect(),
        timeline: &incident.timeline,
    });
    incidents.collect()
}

fn render_incident(incident: &Incident<'_>) -> String {
    let alerts: Vec<_> = incident.alerts.iter().map(|alert| Alert::from(*alert)).collect();
    let Some((cause, effects)) = alerts.split_first() else { return String::new() };

    let state = match alerts.iter().find(|alert| alert.state.counts()) {
        Some(alert) => alert.state,
        None if incident.planned => AlertState::Planned,
        None => AlertState::Muted,
    };
    let began = i64::try_from(incident.began).unwrap_or(0).saturating_mul(NANOSECONDS_PER_SECOND);
    let headline = format!("{} (incident {}{})", cause.text, incident.id, lasting(now(), began));

    let mut text = labeled_line(&label(incident.severity, state), &headline);
    text.extend(effects.iter().map(|effect| labeled_line("", &format!("also {}", effect.text))));
    text.extend(cause.fix.iter().map(|fix| labeled_line("", &format!("-> {fix}"))));
    text
}

fn table(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut table = Table::new(header);
    for row in rows {
        table.row(row.iter().map(|cell| one_line(cell)).collect());
    }
    let mut text = String::new();
    table.print(columns(), &mut text);
    text
}

fn target_row(target: &TargetStatus) -> Vec<String> {
    // An OST and an MDT have different figures.
    let figure = |names: &[&str]| names.iter().find_map(|name| *target.figures.get(*name)?).map(f64::from);
    let rate = |name| or_dash(figure(&[name]).map(|bytes| size(bytes as u64)));
    vec![
        target.name.clone(),
        or_dash(target.server.clone()),
        percent(figure(&["space", "mdt_space"])),
        percent(figure(&["objects", "inodes"])),
        rate("read"),
        rate("write"),
        or_dash(figure(&["requests", "operations"]).map(|rate| format!("{rate:.0}"))),
        target.states.join(", "),
    ]
}

fn server_row(server: &ServerStatus) -> Vec<String> {
    if !server.responding {
        let unknown = ["not responding", "-", "-", "-", "-"].map(str::to_owned);
        return [server.name.clone()].into_iter().chain(unknown).collect();
    }

    let targets: Vec<_> = server.targets.iter().map(String::as_str).collect();
    vec![
        server.name.clone(),
        server.lustre_health.clone().unwrap_or_else(|| "no Lustre".to_owned()),
        or_dash(server.lustre_version.clone()),
        percent(server.cpu),
        percent(server.memory),
        targets.join(" "),
    ]
}

fn percent(share: Option<f64>) -> String {
    or_dash(share.map(|share| format!("{:.0}%", share * 100.0)))
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}
