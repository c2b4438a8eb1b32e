//! An alert of the web UI. It extends the alert type that all services use with the servers, targets and file
//! systems that the alert involves.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Deref;

use coordinatool_alert::{self as common, AlertId, Severity};
pub(crate) use coordinatool_web_api::Step;
use coordinatool_web_api::{AlertSource, AlertState, AlertingService};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Serialize, Serializer};

use super::{Fault, Silence};
use crate::auth::Role;
use crate::events::Subsystem;
use crate::planned::Planned;
use crate::url::Url;

const MILLISECONDS_PER_SECOND: u64 = 1000;

/// The common alert, with the kinds and the suggested actions of the web UI.
pub(crate) type CommonAlert = common::Alert<Fault, SuggestedAction>;

/// An alert of the web UI. It dereferences to its field `common`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Alert {
    pub common: CommonAlert,
    /// The name of the alert in `alerts.json` and in URLs. It includes the severity, so that an
    /// acknowledgement does not cover a worse state.
    pub key: String,
    /// The key that this alert had while its manager sent no `kind`. `alerts.json` may still use it.
    pub former_key: Option<String>,
    /// The name of the alert in `incidents.json`. It is like `key`, but the same for all severities.
    pub incident_key: String,
    pub subsystem: Subsystem,
    pub file_systems: BTreeSet<String>,
    /// The servers involved. The log of the first is the most relevant.
    pub servers: Vec<String>,
    /// The targets involved.
    pub targets: BTreeSet<String>,
    /// The course of the fault so far. If this is empty, an incident's timeline shows the alert's text
    /// instead.
    pub steps: Vec<Step>,
    /// The recommended next step, as a sentence.
    pub advice: String,
    /// The page with more details.
    pub page: Url,
    pub silence: Option<Silence>,
    /// The alert reports a state that an operator has set, such as a drained mover.
    pub is_deliberate: bool,
    /// [`crate::planned::mark`] sets this.
    pub planned: Option<Planned>,
    /// `None` if the web UI has raised the alert itself.
    pub source: Option<AlertSource>,
}

/// A command that fixes a problem or shows more about it. `Display` gives the command line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum SuggestedAction {
    /// An administrator runs the command in a shell.
    Shell { command: String },
    /// The web UI has an equivalent action, whose confirmation page is at `url`.
    Web {
        command: String,
        #[serde(serialize_with = "as_text")]
        #[schemars(with = "String")]
        url: Url,
        #[serde(serialize_with = "as_text")]
        #[schemars(with = "String")]
        required_role: Role,
    },
}

impl fmt::Display for SuggestedAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Shell { command } | Self::Web { command, .. }) = self;
        f.write_str(command)
    }
}

fn as_text<S: Serializer>(value: &impl fmt::Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

/// The object that a rule raises alerts about.
pub(crate) struct AlertSubject<'a> {
    subsystem: Subsystem,
    name: &'a str,
    page: Url,
}

impl<'a> AlertSubject<'a> {
    /// `path` is that of the page that shows the object.
    pub(crate) fn new(subsystem: Subsystem, name: &'a str, path: &str) -> Self {
        Self { subsystem, name, page: Url::of(path, name) }
    }

    pub(crate) fn target(name: &'a str) -> Self {
        Self::new(Subsystem::Lustre, name, "/target")
    }

    pub(crate) fn server(name: &'a str) -> Self {
        Self::new(Subsystem::Lustre, name, "/server")
    }

    /// A manager, or an object of an HA cluster. One page shows all of them.
    pub(crate) fn ha(name: &'a str) -> Self {
        Self { subsystem: Subsystem::Ha, name, page: Url::new("/ha") }
    }

    /// Creates an alert with the severity and the advice of its kind. `rule` tells apart the alerts of one
    /// subject. It is part of the stored keys, so it must not change between releases. The start time is 0 until
    /// the tracker of alerts sets it.
    pub(crate) fn alert(&self, kind: Fault, rule: &str, text: impl Into<String>) -> Alert {
        self.graded_alert(kind, kind.grade().usual_severity(), rule, text)
    }

    /// Like [`Self::alert`], for a kind whose severity depends on the evidence, or for the alert of a service.
    pub(crate) fn graded_alert(
        &self,
        kind: Fault,
        severity: Severity,
        rule: &str,
        text: impl Into<String>,
    ) -> Alert {
        let subject = self.name;
        let subsystem = self.subsystem.name();
        let common = CommonAlert {
            id: AlertId::new(kind.name(), subject).with_detail(subsystem).with_detail(rule),
            kind,
            severity,
            subject: subject.to_owned(),
            started_ms: 0,
            text: text.into(),
            suggested_action: None,
        };

        Alert {
            common,
            key: format!("{subsystem} {subject} {} {rule}", severity_name(severity)),
            former_key: None,
            incident_key: format!("{subsystem} {subject} {rule}"),
            subsystem: self.subsystem,
            file_systems: BTreeSet::new(),
            servers: Vec::new(),
            targets: BTreeSet::new(),
            steps: Vec::new(),
            advice: kind.advice().to_owned(),
            page: self.page.clone(),
            silence: None,
            is_deliberate: false,
            planned: None,
            source: None,
        }
    }
}

impl Alert {
    /// Returns when the fault began, as a Unix time. If the rule that raises the alert sets no start time,
    /// the [`AlertLedger`](super::AlertLedger) sets it to the time of detection. Until then, the result is 0.
    pub(crate) fn since(&self) -> u64 {
        u64::try_from(self.started_ms).unwrap_or(0) / MILLISECONDS_PER_SECOND
    }

    pub(crate) fn set_since(&mut self, at: u64) {
        self.common.started_ms = at.saturating_mul(MILLISECONDS_PER_SECOND).try_into().unwrap_or(i64::MAX);
    }

    /// Returns the command line of the suggested action.
    pub(crate) fn command(&self) -> Option<String> {
        self.suggested_action.as_ref().map(ToString::to_string)
    }

    pub(crate) fn headline(&self) -> String {
        format!("{}: {}", self.subject, self.text)
    }

    pub(crate) fn is_muted(&self) -> bool {
        self.silence.as_ref().is_some_and(|silence| silence.muted_until.is_some())
    }

    pub(crate) fn state(&self) -> AlertState {
        match self.silence {
            _ if self.is_muted() => AlertState::Muted,
            _ if self.is_planned() => AlertState::Planned,
            Some(_) => AlertState::Acknowledged,
            None => AlertState::Open,
        }
    }

    /// `name` is that of the service's file system or cluster, and `id` is the alert's id there.
    pub(crate) fn reported_by(self, service: AlertingService, name: &str, id: &AlertId) -> Self {
        Self { source: Some(AlertSource { service, name: name.to_owned(), id: id.clone() }), ..self }
    }

    /// `address` is the service's first one in `web.conf`.
    pub(crate) fn about_outage_of(self, service: AlertingService, address: &str) -> Self {
        self.reported_by(service, address, &AlertSource::id_of_outage())
    }

    pub(crate) fn with_since(mut self, at: u64) -> Self {
        self.set_since(at);
        self
    }

    pub(crate) fn with_advice(self, advice: impl Into<String>) -> Self {
        Self { advice: advice.into(), ..self }
    }

    /// Suggests a command that the web UI cannot run itself.
    pub(crate) fn with_command(self, command: impl Into<String>) -> Self {
        self.with_action(Some(SuggestedAction::Shell { command: command.into() }))
    }

    pub(crate) fn with_action(mut self, action: Option<SuggestedAction>) -> Self {
        self.common.suggested_action = action;
        self
    }

    pub(crate) fn with_file_systems<'a>(self, names: impl IntoIterator<Item = &'a str>) -> Self {
        Self { file_systems: names.into_iter().map(str::to_owned).collect(), ..self }
    }

    pub(crate) fn with_targets<'a>(self, names: impl IntoIterator<Item = &'a str>) -> Self {
        Self { targets: names.into_iter().map(str::to_owned).collect(), ..self }
    }
}

impl Deref for Alert {
    type Target = CommonAlert;

    fn deref(&self) -> &CommonAlert {
        &self.common
    }
}

/// An alert in `/api/v1/site`: the common fields, and those of earlier releases.
#[derive(Serialize, JsonSchema)]
struct ApiAlert<'a> {
    #[serde(flatten)]
    common: &'a CommonAlert,
    key: &'a str,
    fault: Fault,
    severity: Severity,
    #[serde(rename = "part")]
    subsystem: Subsystem,
    file_systems: &'a BTreeSet<String>,
    advice: &'a str,
    command: Option<String>,
    page: String,
    since: u64,
    silence: &'a Option<Silence>,
    planned: &'a Option<Planned>,
    state: AlertState,
    /// Null if the web UI has raised the alert itself.
    source: &'a Option<AlertSource>,
}

impl JsonSchema for Alert {
    fn schema_name() -> Cow<'static, str> {
        "Alert".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        ApiAlert::json_schema(generator)
    }
}

impl Serialize for Alert {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let alert = ApiAlert {
            common: &self.common,
            key: &self.key,
            fault: self.kind,
            severity: self.severity,
            subsystem: self.subsystem,
            file_systems: &self.file_systems,
            advice: &self.advice,
            command: self.command(),
            page: self.page.to_string(),
            since: self.since(),
            silence: &self.silence,
            planned: &self.planned,
            state: self.state(),
            source: &self.source,
        };
        alert.serialize(serializer)
    }
}

/// Returns `critical` or `warning`. The web UI raises no alert that is only informational.
pub(crate) fn severity_name(severity: Severity) -> &'static str {
    if severity == Severity::Critical { "critical" } else { "warning" }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::{Value, json};

    use super::*;

    fn full(severity: Severity, text: &str) -> Alert {
        AlertSubject::target("a-OST0000")
            .graded_alert(Fault::TargetFull, severity, "space is", text)
            .with_since(100)
            .with_advice("Delete files.")
            .with_command("lfs df")
            .with_file_systems(["a"])
    }

    #[test]
    fn json_has_the_common_and_the_released_fields() {
        let json = json!(full(Severity::Warning, "nearly full"));
        let expected = json!({
            "id": "target_full/a-OST0000/Lustre/space is", "kind": "target_full", "level": "warning",
            "subject": "a-OST0000", "started_ms": 100_000, "text": "nearly full",
            "suggested_action": {"kind": "shell", "command": "lfs df"},

            "key": "Lustre a-OST0000 warning space is", "fault": "target_full", "severity": "warning",
            "part": "lustre", "file_systems": ["a"], "advice": "Delete files.", "command": "lfs df",
            "page": "/target?name=a-OST0000", "since": 100, "silence": null, "planned": null,

            "state": "open", "source": null,
        });

        assert_eq!(json, expected);
        assert!(common::Alert::<String, Value>::deserialize(&json).is_ok());
    }

    #[test]
    fn only_the_key_changes_with_the_severity() {
        let warning = full(Severity::Warning, "nearly full");
        let critical = full(Severity::Critical, "full");
        assert_eq!((&warning.id, &warning.incident_key), (&critical.id, &critical.incident_key));
        assert_eq!(warning.incident_key, "Lustre a-OST0000 space is");
        assert_ne!(warning.key, critical.key);
    }
}
