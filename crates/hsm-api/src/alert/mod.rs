//! Alerts: conditions that block or endanger requests and need an operator's attention.

mod action;
mod kind;

use std::collections::BTreeMap;

pub use action::{AdoptOption, SuggestedAction};
use coordinatool_alert::{Alert, AlertId, Severity};
pub use kind::AlertKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::released;

/// An alert of the HSM daemon.
pub type HsmAlert = Alert<AlertKind, SuggestedAction>;

/// The value of `started_ms` if an alert's start time is unknown. Either [`StartTimes`] has not seen the
/// alert yet, or the alert comes from an older daemon, which sends no start times.
pub const UNKNOWN_START: i64 = 0;

/// Creates an alert without a start time. Its kind and its subject identify it.
pub fn new(
    severity: Severity,
    kind: AlertKind,
    subject: &str,
    text: String,
    suggested_action: Option<SuggestedAction>,
) -> HsmAlert {
    Alert {
        id: AlertId::new(kind.name(), subject),
        kind,
        severity,
        subject: subject.to_owned(),
        started_ms: UNKNOWN_START,
        text,
        suggested_action,
    }
}

/// Remembers when each current alert began. Alerts are derived anew for each status, and most conditions do
/// not record their own start.
#[derive(Debug, Default)]
pub struct StartTimes(BTreeMap<AlertId, i64>);

impl StartTimes {
    /// Sets the start time of each alert. `alerts` must be all current alerts: a missing one counts as
    /// cleared, and gets a new start time if it returns.
    pub fn assign(&mut self, alerts: &mut [HsmAlert], now_ms: i64) {
        let earlier = std::mem::take(&mut self.0);

        for alert in alerts {
            if let Some(&started_ms) = earlier.get(&alert.id) {
                alert.started_ms = started_ms;
            } else if alert.started_ms == UNKNOWN_START {
                alert.started_ms = now_ms;
            }
            self.0.insert(alert.id.clone(), alert.started_ms);
        }
    }
}

/// An alert as the API sends it. The JSON object combines two sets of fields: those that the alerts of all
/// programs share, and those of the alert format of earlier releases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "ReceivedAlert")]
#[schemars(rename = "HsmAlert", !from)]
pub struct ApiAlert {
    #[serde(flatten)]
    pub common: HsmAlert,
    /// The field `level`, converted to the older alert format.
    pub severity: released::Severity,
    /// A copy of `subject`. The older alert format calls this field `about`.
    pub about: String,
    /// The suggested action as a command line. It is also present if the action's type is unknown.
    pub command: Option<String>,
}

impl From<HsmAlert> for ApiAlert {
    fn from(common: HsmAlert) -> Self {
        Self {
            severity: common.severity.into(),
            about: common.subject.clone(),
            command: common.suggested_action.as_ref().map(ToString::to_string),
            common,
        }
    }
}

/// An alert from a daemon of any version. An older daemon sends only the fields of the format in
/// [`released`], and a newer daemon can suggest an unknown action.
#[derive(Deserialize)]
struct ReceivedAlert {
    #[serde(flatten)]
    released: released::Alert,
    id: Option<AlertId>,
    level: Option<Severity>,
    started_ms: Option<i64>,
    suggested_action: Option<Value>,
}

impl From<ReceivedAlert> for ApiAlert {
    fn from(received: ReceivedAlert) -> Self {
        let released::Alert { severity, kind, about, text, command } = received.released;

        let common = Alert {
            id: received.id.unwrap_or_else(|| AlertId::new(&kind, &about)),
            kind: AlertKind::from_name(&kind),
            severity: received.level.unwrap_or(severity.into()),
            subject: about.clone(),
            started_ms: received.started_ms.unwrap_or(UNKNOWN_START),
            text,
            suggested_action: received
                .suggested_action
                .and_then(|action| serde_json::from_value(action).ok()),
        };
        Self { common, severity, about, command }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn drained(mover: &str) -> HsmAlert {
        let action = SuggestedAction::UndrainMover { mover: mover.to_owned() };
        new(Severity::Warning, AlertKind::Drained, mover, "the text".to_owned(), Some(action))
    }

    #[test]
    fn json_has_the_released_and_the_common_fields() {
        let alert = ApiAlert::from(HsmAlert { started_ms: 5, ..drained("m1") });
        let expected = json!({
            "severity": "warning", "kind": "drained", "about": "m1", "text": "the text",
            "command": "ctool mover undrain m1",
            "id": "drained/m1", "level": "warning", "subject": "m1", "started_ms": 5,
            "suggested_action": {"kind": "undrain_mover", "mover": "m1"},
        });
        assert_eq!(json!(alert), expected);

        assert_eq!(ApiAlert::deserialize(&expected).unwrap(), alert);
        assert_eq!(released::Alert::deserialize(&expected).unwrap(), released::Alert::from(&alert.common));
        assert!(Alert::<String, Value>::deserialize(&expected).is_ok());
    }

    #[test]
    fn alerts_of_older_and_newer_daemons_are_read() {
        let older = json!(released::Alert::from(&drained("m1")));
        let alert = ApiAlert::deserialize(&older).unwrap();
        assert_eq!(alert.common, HsmAlert { suggested_action: None, ..drained("m1") });
        assert_eq!(alert.command.as_deref(), Some("ctool mover undrain m1"));

        let newer = json!({"kind": "novel", "suggested_action": {"kind": "novel"}, "command": "ctool novel"});
        let alert = ApiAlert::deserialize(&newer).unwrap();
        assert_eq!(alert.common.kind, AlertKind::Other("novel".to_owned()));
        assert_eq!((alert.common.suggested_action, alert.command.as_deref()), (None, Some("ctool novel")));
    }

    #[test]
    fn an_alert_keeps_its_start_time_until_it_clears() {
        let mut times = StartTimes::default();
        let mut starts = |mut alerts: Vec<HsmAlert>, now_ms| -> Vec<i64> {
            times.assign(&mut alerts, now_ms);
            alerts.iter().map(|alert| alert.started_ms).collect()
        };

        assert_eq!(starts(vec![drained("m1")], 10), [10]);
        assert_eq!(starts(vec![drained("m1"), HsmAlert { started_ms: 15, ..drained("m2") }], 20), [10, 15]);
        assert_eq!(starts(vec![HsmAlert { started_ms: 16, ..drained("m2") }], 30), [15]);
        assert_eq!(starts(vec![drained("m1")], 40), [40]);
    }
}
