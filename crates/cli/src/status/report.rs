//! The result of `ctool status`, as text, as JSON and for a monitoring system.

use std::time::SystemTime;

use coordinatool_alert::Severity;
use coordinatool_cli_common::api::ApiError;
use coordinatool_cli_common::table::{columns, folded};
use coordinatool_cli_common::text::{count, one_line};
use coordinatool_policy_api::alerts::Severity as PolicySeverity;
use coordinatool_policy_api::status::Status as PolicyStatus;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::nagios::State;
use crate::output::status::render_status;
use crate::site::instance::Kind;
use crate::site::problems::Problem;
use crate::site::table::{self, Row};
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
}

impl Error {
    pub(super) fn new(is_denied: bool, text: String) -> Self {
        if is_denied { Self::CannotQuery(text) } else { Self::Down(text) }
    }

    pub(super) fn text(&self) -> &str {
        let (Self::Down(text) | Self::CannotQuery(text)) = self;
        text
    }
}

/// An alert in a format that is common to all services. The services themselves report alerts with different
/// field names and units of time.
#[derive(Debug, Serialize)]
struct Alert {
    /// `None` for a certificate.
    service: Option<Kind>,
    level: Severity,
    text: String,
    fix: Option<String>,
    started_ms: Option<i64>,
}

/// The alerts in a service's status. This type can parse the status of every service, from every release.
#[derive(Deserialize)]
struct ReceivedAlerts {
    #[serde(default)]
    alerts: Vec<ReceivedAlert>,
}

#[derive(Deserialize)]
struct ReceivedAlert {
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
        }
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
        self.errors.extend(site.groups().filter_map(|group| group.status.clone().err()).map(Error::Down));

        self.services = site.rows();
        self.site_problems = site.problems(now);
        self.first_expiry = site.certificates.describe_first_expiry();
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
            match ReceivedAlerts::deserialize(status) {
                Ok(received) => alerts.extend(received.alerts.into_iter().map(|alert| alert.of(service))),
                Err(error) => {
                    let text = format!("cannot read the alerts of the {}: {error}", service.label());
                    errors.push(Error::CannotQuery(text));
                }
            }
        }

        alerts.sort_by_key(|alert| alert.level);
        self.alerts = alerts;
        self.errors.extend(errors);
    }

    /// Returns the errors and alerts for a monitoring system.
    pub(super) fn problems(&self) -> Vec<(State, String)> {
        let errors = self.errors.iter().map(|error| match error {
            Error::Down(text) => (State::Critical, text.clone()),
            Error::CannotQuery(text) => (State::Unknown, text.clone()),
        });
        errors.chain(self.alerts.iter().map(|alert| (alert.level.into(), alert.text.clone()))).collect()
    }

    /// Describes a report without problems.
    pub(super) fn describe_health(&self) -> String {
        let services = self.services.len().max(self.statuses().count());
        format!("no alerts in {}", count(services as u64, "service"))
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
        const INDENT: usize = 10;
        let mut text = String::new();
        for problem in &self.site_problems {
            let severity = if problem.severity == Severity::Critical { "CRITICAL" } else { "WARNING" };
            let problem_line = format!("{severity:INDENT$}{}", one_line(&problem.describe()));
            let fix_line = format!("{:INDENT$}-> {}", "", problem.fix);
            for line in [problem_line, fix_line] {
                text += &(folded(&line, INDENT, columns()) + "\n");
            }
        }

        text += &table::render(&self.services, columns());
        if let Some(line) = &self.first_expiry {
            text += &(folded(&one_line(line), INDENT, columns()) + "\n");
        }
        text
    }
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
