//! Combines the alerts of the services with those of the web UI.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_alert::{AlertId, Severity};
use coordinatool_cli_common::table::{columns, folded};
use coordinatool_cli_common::text::one_line;
use coordinatool_web_api::{AlertSource, AlertState, AlertingService, MonitoredService, SiteAlert};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::site::instance::Kind;
use crate::site::problems::Problem;

/// The column at which the text after a label begins.
pub(super) const INDENT: usize = 10;

/// An alert in a format that is common to all services. The services themselves report alerts with different
/// field names and units of time.
#[derive(Debug, Serialize)]
pub(super) struct Alert {
    /// `None` for a certificate.
    pub service: Option<Kind>,
    pub level: Severity,
    pub text: String,
    pub fix: Option<String>,
    started_ms: Option<i64>,
    pub state: AlertState,
    #[serde(skip)]
    source: Option<AlertSource>,
    /// The status of its service shows it too.
    #[serde(skip)]
    pub is_in_section: bool,
}

/// The alerts in a service's status. This type can parse the status of every service, from every release.
#[derive(Deserialize)]
struct ReceivedAlerts {
    #[serde(default)]
    alerts: Vec<ReceivedAlert>,
}

#[derive(Deserialize)]
struct ReceivedAlert {
    id: Option<AlertId>,
    severity: ReceivedSeverity,
    text: Option<String>,
    /// Policy engines of earlier releases send the alert's text in this field.
    message: Option<String>,
    /// The host or group of an HA alert, which its text does not repeat.
    object: Option<String>,
    command: Option<String>,
    started_ms: Option<i64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum ReceivedSeverity {
    #[serde(alias = "error")]
    Critical,
    Warning,
}

impl ReceivedAlert {
    fn of(self, service: Kind) -> Alert {
        let text = self.text.or(self.message).unwrap_or_default();
        Alert {
            service: Some(service),
            level: match self.severity {
                ReceivedSeverity::Critical => Severity::Critical,
                ReceivedSeverity::Warning => Severity::Warning,
            },
            text: match self.object {
                Some(object) => format!("{object}: {text}"),
                None => text,
            },
            fix: self.command.map(|command| format!("run `{command}`")),
            started_ms: self.started_ms,
            state: AlertState::Open,
            source: None,
            is_in_section: true,
        }
    }
}

impl From<&Problem> for Alert {
    fn from(problem: &Problem) -> Self {
        Self {
            service: problem.service,
            level: problem.severity,
            text: problem.describe(),
            fix: Some(problem.fix.clone()),
            started_ms: None,
            state: AlertState::Open,
            source: None,
            is_in_section: false,
        }
    }
}

impl From<&SiteAlert> for Alert {
    fn from(alert: &SiteAlert) -> Self {
        let SiteAlert { common, advice, command, state, .. } = alert;
        let fix = [Some(advice.clone()), command.as_ref().map(|command| format!("`{command}`"))];
        let fix = fix.into_iter().flatten().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ");
        Self {
            service: Some(Kind::WebUi),
            level: common.severity,
            text: format!("{}: {}", common.subject, common.text),
            fix: if fix.is_empty() { None } else { Some(fix) },
            started_ms: Some(common.started_ms),
            state: *state,
            source: None,
            is_in_section: false,
        }
    }
}

/// Returns the word before an alert or an incident.
pub(super) fn label(severity: Severity, state: AlertState) -> String {
    match severity {
        _ if !state.counts() => state.name().to_owned(),
        Severity::Critical => "CRITICAL".to_owned(),
        Severity::Warning => "WARNING".to_owned(),
    }
}

/// Renders a line that begins with a [`label`], or with spaces in its place.
pub(super) fn labeled_line(label: &str, text: &str) -> String {
    folded(&format!("{label:INDENT$}{}", one_line(text)), INDENT, columns()) + "\n"
}

/// Returns the alerts in the status of a service.
pub(super) fn of_service(service: Kind, status: &Value) -> serde_json::Result<Vec<Alert>> {
    let (alerting, name) = match service {
        Kind::HsmDaemon => (AlertingService::HsmDaemon, &status["fsname"]),
        Kind::PolicyEngine => (AlertingService::PolicyEngine, &status["engine"]["fsname"]),
        _ => (AlertingService::HaManager, &status["cluster"]),
    };
    let source =
        |id| AlertSource { service: alerting, name: name.as_str().unwrap_or_default().to_owned(), id };
    let received = ReceivedAlerts::deserialize(status)?.alerts.into_iter();
    Ok(received.map(|alert| Alert { source: alert.id.clone().map(source), ..alert.of(service) }).collect())
}

/// Adds the alerts of the web UI. If it repeats the alert of a service, it only adds its state, so that a muted or
/// planned alert counts nowhere.
///
/// The warnings of the `monitored` services count only once the web UI has them, a few seconds later. Planned work may
/// explain them.
pub(super) fn merge(alerts: &mut Vec<Alert>, of_web_ui: &[SiteAlert], monitored: &[MonitoredService]) {
    let assessed: BTreeSet<_> = of_web_ui.iter().filter_map(|alert| alert.source.as_ref()).collect();
    let is_pending = |source: &AlertSource| {
        let mut monitored = monitored.iter();
        !assessed.contains(source)
            && monitored.any(|one| one.service == source.service && one.name == source.name)
    };
    alerts
        .retain(|alert| alert.level == Severity::Critical || !alert.source.as_ref().is_some_and(is_pending));

    let sources =
        alerts.iter().enumerate().filter_map(|(position, alert)| Some((alert.source.clone()?, position)));
    let mut positions: BTreeMap<_, _> = sources.collect();
    for alert in of_web_ui {
        match alert.source.as_ref().and_then(|source| positions.remove(source)) {
            Some(position) => alerts[position].state = alert.state,
            None => alerts.push(alert.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_warning_of_a_monitored_service_waits_for_the_web_ui() {
        let monitored = [MonitoredService { service: AlertingService::HaManager, name: "a".to_owned() }];
        for (cluster, severity, is_kept) in
            [("a", "warning", false), ("b", "warning", true), ("a", "critical", true)]
        {
            let status = json!({"cluster": cluster, "alerts": [{"id": "x", "severity": severity}]});
            let mut alerts = of_service(Kind::HaManager, &status).unwrap();
            merge(&mut alerts, &[], &monitored);
            assert_eq!(!alerts.is_empty(), is_kept, "{cluster} {severity}");
        }
    }

    #[test]
    fn the_web_ui_mutes_only_the_alert_of_the_same_file_system() {
        let status = |fsname| json!({"fsname": fsname, "alerts": [{"id": "no_mover/1", "severity": "critical", "text": ""}]});
        let mut alerts: Vec<_> = ["a", "b"]
            .into_iter()
            .flat_map(|name| of_service(Kind::HsmDaemon, &status(name)).unwrap())
            .collect();

        let in_web_ui = |state, source| {
            let alert = json!({"id": "", "kind": "", "level": "critical", "subject": "", "started_ms": 0, "text": "",
                "key": "", "advice": "", "state": state, "source": source});
            SiteAlert::deserialize(alert).unwrap()
        };
        let source = json!({"service": "hsm_daemon", "name": "b", "id": "no_mover/1"});
        merge(&mut alerts, &[in_web_ui("muted", source), in_web_ui("from the future", Value::Null)], &[]);

        let found: Vec<_> = alerts.iter().map(|alert| (alert.service.unwrap(), alert.state)).collect();
        let expected = [
            (Kind::HsmDaemon, AlertState::Open),
            (Kind::HsmDaemon, AlertState::Muted),
            (Kind::WebUi, AlertState::Open),
        ];
        assert_eq!(found, expected);
    }
}
