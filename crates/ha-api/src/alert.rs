//! The manager's alerts in the form that all services have in common.

use std::ops::Deref;

use coordinatool_alert::notices::{NotifiedAlert, OpenAlert};
use coordinatool_alert::{self as common, AlertId, Severity};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::status::{Alert, AlertKind};
use crate::suggestion::SuggestedCommand;

const NANOSECONDS_PER_MILLISECOND: i64 = 1_000_000;

/// The alert type that all services share, with the alert kinds and the suggested commands of the HA manager.
pub type CommonAlert = common::Alert<AlertKind, SuggestedCommand>;

/// An alert as the API sends it. It has the fields that the alerts of all services share, and the fields of
/// the older type [`Alert`]. It dereferences to `common`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "ReceivedAlert")]
#[schemars(rename = "Alert", !from)]
pub struct DetailedAlert {
    #[serde(flatten)]
    pub common: CommonAlert,
    /// The severity of the alert, in the form that older clients read.
    #[schemars(with = "ReleasedSeverity")]
    pub severity: Severity,
    /// The affected host, group or resource, or `cluster`.
    pub object: String,
    /// The suggested action as a command line.
    pub command: Option<String>,
    /// When the problem began, in nanoseconds since the Unix epoch.
    pub since: i64,
}

// The field `severity` has the same values as `level`, but a schema of its own in the OpenAPI document.
/// How urgent an alert is.
#[derive(JsonSchema)]
#[serde(rename_all = "snake_case")]
#[expect(dead_code, reason = "only its schema is used")]
enum ReleasedSeverity {
    /// A service is down, or its state is unknown.
    Critical,
    /// A problem that may cause an outage later.
    Warning,
}

impl DetailedAlert {
    /// The `object` of an alert that concerns the whole cluster. In such an alert, `common.subject` is empty.
    pub const CLUSTER: &str = "cluster";

    /// Creates an alert with the severity of its kind and no suggested command. Its kind and its object
    /// identify it.
    pub fn new(kind: AlertKind, object: &str, text: impl Into<String>, since: i64) -> Self {
        Alert::new(kind, object, text, since).into()
    }

    /// Adds `detail` to the alert's id. This is needed if one object can have several alerts of the same kind
    /// at a time. `detail` must not change while the alert lasts.
    #[must_use]
    pub fn with_detail(mut self, detail: &str) -> Self {
        self.common.id = self.common.id.with_detail(detail);
        self
    }

    /// Sets the command that fixes the problem.
    #[must_use]
    pub fn with_suggestion(mut self, command: impl Into<Option<SuggestedCommand>>) -> Self {
        self.common.suggested_action = command.into();
        self.command = self.common.suggested_action.as_ref().map(ToString::to_string);
        self
    }

    /// Converts alerts of the older type [`Alert`], which has no id. [`Self::make_ids_unique`] keeps their
    /// new ids apart.
    pub fn from_released(alerts: impl IntoIterator<Item = Alert>) -> Vec<Self> {
        let mut alerts: Vec<Self> = alerts.into_iter().map(Self::from).collect();
        Self::make_ids_unique(&mut alerts);
        alerts
    }

    /// Adds a number to the id of each alert that has the same id as an earlier alert, so that no alert hides
    /// another.
    pub fn make_ids_unique(alerts: &mut [Self]) {
        AlertId::make_unique(alerts.iter_mut().map(|alert| &mut alert.common.id));
    }

    /// Sorts alerts in the same order as values of [`Alert`]: the most urgent first, then by object and text.
    pub fn sort(alerts: &mut [Self]) {
        alerts.sort_by(|one, other| one.sort_key().cmp(&other.sort_key()));
    }

    fn sort_key(&self) -> impl Ord {
        (self.severity, &self.object, &self.text, &self.command, self.since, self.kind)
    }
}

impl Deref for DetailedAlert {
    type Target = CommonAlert;

    fn deref(&self) -> &CommonAlert {
        &self.common
    }
}

impl From<Alert> for DetailedAlert {
    fn from(alert: Alert) -> Self {
        let Alert { severity, object, text, command, since, kind } = alert;
        let subject = if object == Self::CLUSTER { String::new() } else { object.clone() };

        let common = CommonAlert {
            id: AlertId::new(kind.name(), &subject),
            kind,
            severity,
            subject,
            started_ms: since / NANOSECONDS_PER_MILLISECOND,
            text,
            suggested_action: command.as_deref().and_then(SuggestedCommand::decode_released_command_line),
        };
        Self { common, severity, object, command, since }
    }
}

impl From<DetailedAlert> for Alert {
    fn from(alert: DetailedAlert) -> Self {
        let DetailedAlert { common, severity, object, command, since } = alert;
        Self { severity, object, text: common.text, command, since, kind: common.kind }
    }
}

impl From<&DetailedAlert> for OpenAlert {
    fn from(alert: &DetailedAlert) -> Self {
        let content = NotifiedAlert {
            severity: alert.severity,
            object: alert.object.clone(),
            text: alert.text.clone(),
            command: alert.command.clone(),
            since: alert.since,
            kind: if alert.kind == AlertKind::Unknown { None } else { Some(alert.kind.name()) },
        };
        Self { id: alert.id.clone(), content }
    }
}

impl From<NotifiedAlert> for Alert {
    fn from(alert: NotifiedAlert) -> Self {
        let NotifiedAlert { severity, object, text, command, since, kind } = alert;
        Self {
            severity,
            object,
            text,
            command,
            since,
            kind: kind.map(AlertKind::from_name).unwrap_or_default(),
        }
    }
}

/// An alert from a manager of any version. Older managers send only the fields of [`Alert`].
#[derive(Deserialize)]
struct ReceivedAlert {
    #[serde(flatten)]
    released: Alert,
    id: Option<AlertId>,
    suggested_action: Option<SuggestedCommand>,
}

impl From<ReceivedAlert> for DetailedAlert {
    fn from(received: ReceivedAlert) -> Self {
        let mut alert = Self::from(received.released);
        if let Some(id) = received.id {
            alert.common.id = id;
            alert.common.suggested_action = received.suggested_action;
        }
        alert
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn lost(text: &str) -> DetailedAlert {
        DetailedAlert::new(AlertKind::HostLost, "oss1", text, 5_000_001)
            .with_suggestion(SuggestedCommand::ConfirmOff { host: "oss1".into() })
    }

    #[test]
    fn json_has_the_common_and_the_released_fields() {
        let alert = lost("silent");
        let json = json!(alert);
        let expected = json!({
            "id": "host_lost/oss1", "kind": "host_lost", "level": "critical", "subject": "oss1",
            "started_ms": 5, "text": "silent", "suggested_action": {"kind": "confirm_off", "host": "oss1"},
            "severity": "critical", "object": "oss1", "command": "ctool ha confirm-off oss1",
            "since": 5_000_001,
        });

        assert_eq!(json, expected);
        assert_eq!(DetailedAlert::deserialize(&json).unwrap(), alert);
        assert_eq!(CommonAlert::deserialize(&json).unwrap(), alert.common);
        assert_eq!(Alert::deserialize(&json).unwrap(), Alert::from(alert));
    }

    #[test]
    fn an_alert_of_an_older_manager_gets_the_common_fields() {
        let released = json!(Alert::from(lost("silent")));
        assert_eq!(DetailedAlert::deserialize(&released).unwrap(), lost("silent"));
    }

    #[test]
    fn alerts_with_the_same_kind_and_object_get_different_ids() {
        let alerts = DetailedAlert::from_released([lost("one").into(), lost("other").into()]);
        assert_eq!(alerts[0].id, lost("any text").id);
        assert_ne!(alerts[0].id, alerts[1].id);
    }
}
