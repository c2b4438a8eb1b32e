//! The result of `ctool status`, as text, as JSON and for a monitoring system.

use std::time::SystemTime;

use coordinatool_cli_common::api::ApiError;
use coordinatool_cli_common::table::{columns, folded};
use coordinatool_cli_common::text::{count, one_line};
use coordinatool_policy_api::alerts::Severity as PolicySeverity;
use coordinatool_policy_api::status::Status as PolicyStatus;
use coordinatool_web_api::{MonitoredService, SiteAlert, SiteReport};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::alerts::{self, Alert, INDENT, label, labeled_line};
use crate::nagios::State;
use crate::output::status::render_status;
use crate::site::instance::Kind;
use crate::site::problems::Problem;
use crate::site::table::{self, Row};
use crate::site::web_ui::WebVerdict;
use crate::site::{Group, Site};

/// The combined status. Each service's part is the API's response, unchanged, unless only a standby
/// responded.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    /// The alerts of the site and of all services, most urgent first.
    alerts: Vec<Alert>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    services: Vec<Row>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hsm: Vec<Value>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policy: Vec<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ha: Option<Value>,
    /// The statuses of all clusters except the first, which is in the field `ha`. That field cannot become a
    /// list, because earlier releases print it as a single object.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    other_ha: Vec<Value>,
    pub errors: Vec<Error>,
    /// What the web UI cannot check, although no alert explains that.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unknown: Vec<String>,
    #[serde(skip)]
    web_alerts: Vec<SiteAlert>,
    #[serde(skip)]
    monitored_by_web_ui: Vec<MonitoredService>,
    #[serde(skip)]
    site_problems: Vec<Problem>,
    #[serde(skip)]
    first_expiry: Option<String>,
}

/// The reason why the status of a service is missing.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Error {
    Down(String),
    /// The status cannot be queried, but the service may well be running.
    CannotQuery(String),
    /// The service is down, and the web UI has an alert about that. Only the alert counts, because it may be muted.
    KnownToWebUi(String),
}

impl Error {
    pub(super) fn new(is_denied: bool, text: String) -> Self {
        if is_denied { Self::CannotQuery(text) } else { Self::Down(text) }
    }

    pub(super) fn text(&self) -> &str {
        let (Self::Down(text) | Self::CannotQuery(text) | Self::KnownToWebUi(text)) = self;
        text
    }
}

impl Report {
    pub(super) fn is_empty(&self) -> bool {
        self.statuses().next().is_none() && self.errors.is_empty()
    }

    pub(super) fn add_cluster(&mut self, status: Value) {
        match self.ha {
            None => self.ha = Some(status),
            Some(_) => self.other_ha.push(status),
        }
    }

    pub(super) fn add_site(&mut self, site: &Site, now: SystemTime) {
        self.hsm.extend(statuses_of(&site.hsm));
        self.policy.extend(statuses_of(&site.policy));
        statuses_of(&site.ha).for_each(|status| self.add_cluster(status));
        for group in site.groups() {
            let Err(cause) = group.status.clone() else { continue };
            let is_known = site.web_verdict.as_ref().is_some_and(|web_ui| web_ui.knows_outage_of(group));
            self.errors.push(if is_known { Error::KnownToWebUi(cause) } else { Error::Down(cause) });
        }

        self.services = site.rows();
        self.site_problems = site.problems(site.web_verdict.as_ref(), now);
        self.first_expiry = site.certificates.describe_first_expiry();
        match &site.web_verdict {
            Some(WebVerdict::Full(report)) => {
                self.web_alerts.clone_from(&report.alerts);
                self.monitored_by_web_ui.clone_from(&report.services);
                self.unknown = unknown_parts(report);
            }
            Some(WebVerdict::Numbers { summary, url }) if summary.is_partly_unknown => {
                self.unknown.push(format!("the web UI lacks current data; open {url}"));
            }
            Some(WebVerdict::Withheld(cause)) => self.unknown.push(cause.clone()),
            _ => {}
        }
    }

    fn statuses(&self) -> impl Iterator<Item = (Kind, &Value)> {
        let daemons = self.hsm.iter().map(|status| (Kind::HsmDaemon, status));
        let engines = self.policy.iter().map(|status| (Kind::PolicyEngine, status));
        let managers = self.ha.iter().chain(&self.other_ha).map(|status| (Kind::HaManager, status));
        daemons.chain(engines).chain(managers)
    }

    /// Fills in `alerts`, after all services have been added.
    pub(super) fn collect_alerts(&mut self) {
        let mut alerts: Vec<Alert> = self.site_problems.iter().map(Alert::from).collect();
        let mut errors = Vec::new();
        for (service, status) in self.statuses() {
            match alerts::of_service(service, status) {
                Ok(received) => alerts.extend(received),
                Err(error) => {
                    let text = format!("cannot read the alerts of the {}: {error}", service.label());
                    errors.push(Error::CannotQuery(text));
                }
            }
        }

        alerts::merge(&mut alerts, &self.web_alerts, &self.monitored_by_web_ui);
        alerts.sort_by_key(|alert| (!alert.state.counts(), alert.level));
        self.alerts = alerts;
        self.errors.extend(errors);
    }

    /// Returns the errors and alerts for a monitoring system.
    pub(super) fn problems(&self) -> Vec<(State, String)> {
        let errors = self.errors.iter().filter_map(|error| match error {
            Error::Down(text) => Some((State::Critical, text.clone())),
            Error::CannotQuery(text) => Some((State::Unknown, text.clone())),
            Error::KnownToWebUi(_) => None,
        });
        let unknown = self.unknown.iter().map(|text| (State::Unknown, text.clone()));
        let alerts = self.alerts.iter().filter(|alert| alert.state.counts());
        errors.chain(unknown).chain(alerts.map(|alert| (alert.level.into(), alert.text.clone()))).collect()
    }

    /// Describes a report without problems.
    pub(super) fn describe_health(&self) -> String {
        let services = self.services.len().max(self.statuses().count());
        let silent = if self.alerts.is_empty() {
            String::new()
        } else {
            format!(", apart from {} muted or planned", self.alerts.len())
        };
        format!("no alerts in {}{silent}", count(services as u64, "service"))
    }

    /// Renders one section for each service. A status that cannot be parsed is added to the errors instead.
    pub(super) fn render(&mut self) -> String {
        let mut sections = Vec::new();
        if !self.services.is_empty() {
            sections.push(format!("== Site ==\n{}", self.render_site()));
        }

        let mut errors = Vec::new();
        for (service, status) in self.statuses() {
            match render_service(service, status) {
                Ok(section) => sections.push(section),
                Err(text) => errors.push(Error::CannotQuery(text)),
            }
        }
        self.errors.extend(errors);
        sections.join("\n")
    }

    fn render_site(&self) -> String {
        let mut text = String::new();

        // The section of a service has its own alerts, but not their states in the web UI.
        for alert in self.alerts.iter().filter(|alert| !alert.is_in_section || !alert.state.counts()) {
            text += &labeled_line(&label(alert.level, alert.state), &alert.text);
            if alert.state.counts()
                && let Some(fix) = &alert.fix
            {
                text += &labeled_line("", &format!("-> {fix}"));
            }
        }
        for reason in &self.unknown {
            text += &labeled_line("UNKNOWN", reason);
        }

        text += &table::render(&self.services, columns());
        if let Some(line) = &self.first_expiry {
            text += &(folded(&one_line(line), INDENT, columns()) + "\n");
        }
        text
    }
}

fn unknown_parts(report: &SiteReport) -> Vec<String> {
    let file_systems = report.file_systems.iter();
    let mut parts: Vec<_> = file_systems
        .filter_map(|one| Some(format!("{}: {}", one.name, one.unknown_because.as_ref()?)))
        .collect();
    if parts.is_empty() && report.summary.is_partly_unknown {
        parts.push("the web UI lacks current data; open its dashboard".to_owned());
    }
    parts
}

fn statuses_of(groups: &[Group]) -> impl Iterator<Item = Value> {
    groups.iter().filter_map(|group| group.status.clone().ok())
}

fn render_service(service: Kind, status: &Value) -> Result<String, String> {
    match service {
        Kind::PolicyEngine => match PolicyStatus::deserialize(status) {
            Ok(status) => Ok(format!("== Policies ==\n{}", render_policy(&status))),
            Err(error) => Err(ApiError::Strange(error.to_string()).about_policy_engine()),
        },
        #[cfg(feature = "ha")]
        Kind::HaManager => match coordinatool_cli_ha::commands::status::render_json(status) {
            Ok(text) => Ok(format!("== HA ==\n{text}")),
            Err(error) => Err(error.to_string()),
        },
        #[cfg(not(feature = "ha"))]
        Kind::HaManager => Err("this build of ctool cannot show the status of the HA manager".to_owned()),
        _ => match render_status(status, columns()) {
            Ok(text) => Ok(format!("== HSM ==\n{text}")),
            Err(error) => Err(error.message().to_owned()),
        },
    }
}

fn render_policy(status: &PolicyStatus) -> String {
    const INDENT: usize = 4;
    let mut lines = vec![format!("{}: {}", status.engine.fsname, status.describe_headline())];
    for alert in &status.alerts {
        let severity = PolicySeverity::from(alert.common.severity);
        lines.push(format!("{} {}", severity.label(), alert.common.text));
    }
    lines.extend(status.describe_catalogs().map(|text| format!("Catalog: {text}")));
    lines.push(format!(
        "The engine is {}. For the rules, run `ctool policy status`.",
        status.describe_engine()
    ));
    lines.iter().map(|line| folded(&one_line(line), INDENT, columns()) + "\n").collect()
}
