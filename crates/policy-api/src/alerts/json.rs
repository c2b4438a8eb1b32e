//! An alert in the status. Its JSON object has the fields of the common alert type, and also the fields that
//! older engines sent.

use coordinatool_alert::{AlertId, Severity as Level};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{AlertKind, PolicyAlert, SuggestedAction};

/// A condition that needs an administrator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "AlertJson", into = "AlertJson")]
pub struct StatusAlert {
    /// `common.started_ms` is 0 if the engine's version is too old to report a start time.
    pub common: PolicyAlert,
}

/// The values of the JSON field `severity` and of the metrics' label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "PolicyAlertSeverity")]
pub enum Severity {
    Warning,
    Error,
}

impl Severity {
    pub fn label(self) -> &'static str {
        match self {
            Self::Warning => "WARNING",
            Self::Error => "ERROR",
        }
    }
}

impl From<Level> for Severity {
    fn from(level: Level) -> Self {
        match level {
            Level::Critical => Self::Error,
            Level::Warning => Self::Warning,
        }
    }
}

impl From<Severity> for Level {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Error => Self::Critical,
            Severity::Warning => Self::Warning,
        }
    }
}

impl From<PolicyAlert> for StatusAlert {
    fn from(common: PolicyAlert) -> Self {
        Self { common }
    }
}

/// An older engine sends only `kind`, `severity`, `subject` and `message`.
#[derive(Serialize, Deserialize, JsonSchema)]
struct AlertJson {
    kind: AlertKind,
    /// The older form of `level`.
    severity: Severity,
    /// The rule, MDT or worker. Empty if the alert concerns the whole engine.
    subject: String,
    /// The older name of `text`.
    message: String,
    #[schemars(with = "AlertId")]
    id: Option<AlertId>,
    #[schemars(with = "Level")]
    level: Option<Level>,
    /// When the engine first saw the condition, in milliseconds since the Unix epoch.
    #[schemars(with = "i64")]
    started_ms: Option<i64>,
    /// The condition and its fix, for people.
    #[schemars(with = "String")]
    text: Option<String>,
    suggested_action: Option<SuggestedAction>,
}

impl From<StatusAlert> for AlertJson {
    fn from(StatusAlert { common }: StatusAlert) -> Self {
        Self {
            kind: common.kind,
            severity: common.severity.into(),
            subject: common.subject,
            message: common.text.clone(),
            id: Some(common.id),
            level: Some(common.severity),
            started_ms: Some(common.started_ms),
            text: Some(common.text),
            suggested_action: common.suggested_action,
        }
    }
}

impl From<AlertJson> for StatusAlert {
    fn from(json: AlertJson) -> Self {
        let common = PolicyAlert {
            id: json.id.unwrap_or_else(|| json.kind.id(&json.subject)),
            kind: json.kind,
            severity: json.level.unwrap_or(json.severity.into()),
            subject: json.subject,
            started_ms: json.started_ms.unwrap_or(0),
            text: json.text.unwrap_or(json.message),
            suggested_action: json.suggested_action,
        };
        Self { common }
    }
}
