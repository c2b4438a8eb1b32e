//! The alert format of earlier releases, and the types that contain it. These types ignore the fields that
//! [`crate::ApiAlert`] adds.

use coordinatool_alert as common;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ApiAlert, EventWith, HsmAlert, StatusWith};

/// A snapshot of the daemon's state, with alerts in the format of earlier releases.
pub type Status = StatusWith<Alert>;

/// One event of the stream, with an alert in the format of earlier releases.
pub type Event = EventWith<Alert>;

/// The severity of an alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "HsmSeverity")]
pub enum Severity {
    /// Requests are blocked or at risk of being lost.
    #[default]
    Critical,
    /// The coordinator is degraded or needs attention.
    Warning,
}

/// A condition that needs an operator's attention.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Alert {
    /// The severity.
    pub severity: Severity,
    /// A stable identifier, such as `locked`, `no_mover` or `store_full`.
    pub kind: String,
    /// The affected object, such as a mover or an action and archive id; empty for the whole daemon. `kind`
    /// and `about` identify an alert while it lasts, whereas `text` may change.
    pub about: String,
    /// The description for operators.
    pub text: String,
    /// A command that shows details or fixes the problem.
    pub command: Option<String>,
}

impl From<Severity> for common::Severity {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Critical => Self::Critical,
            Severity::Warning => Self::Warning,
        }
    }
}

impl From<common::Severity> for Severity {
    fn from(severity: common::Severity) -> Self {
        match severity {
            common::Severity::Critical => Self::Critical,
            common::Severity::Warning => Self::Warning,
        }
    }
}

impl From<&HsmAlert> for Alert {
    fn from(alert: &HsmAlert) -> Self {
        Self::from(ApiAlert::from(alert.clone()))
    }
}

impl From<ApiAlert> for Alert {
    fn from(ApiAlert { common, severity, about, command }: ApiAlert) -> Self {
        Self { severity, kind: common.kind.name().to_owned(), about, text: common.text, command }
    }
}
