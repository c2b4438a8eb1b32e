//! The events of the API's event stream.

use serde::{Deserialize, Serialize};

use super::alerts::Alert;
use super::text::{Cookie, FidText};
use crate::feed::{Happening, MoverChange, RequestChange, Subject};

/// The subject of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A request.
    #[default]
    Request,
    /// A mover.
    Mover,
    /// An alert.
    Alert,
    /// The end of the stream.
    End,
}

impl Kind {
    /// The kinds that a client can subscribe to, with their names.
    pub const ALL: [(&'static str, Self); 3] =
        [("request", Self::Request), ("mover", Self::Mover), ("alert", Self::Alert)];
}

/// One event of the stream. Fields that do not apply are omitted.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Event {
    /// The time of the event, in nanoseconds since the epoch.
    pub at: i64,
    /// The subject of the event.
    pub kind: Kind,
    /// The type of change. Requests: `admitted`, `sent`, `claimed`, `requeued`, `done`, `cancelled`,
    /// `dropped`. Movers: `connected`, `away`, `gone`, `drained`, `undrained`, `limited`, `quarantined`,
    /// `trial`, `released`. Alerts: `raised`, `cleared`. End of the stream: `slow`, `stopping`.
    pub what: String,
    /// The request's file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fid: Option<FidText>,
    /// The MDT's cookie of the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cookie: Option<Cookie>,
    /// `ARCHIVE`, `RESTORE`, `REMOVE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    /// Archive id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive_id: Option<u32>,
    /// The affected mover, or the mover that runs or ran the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mover: Option<String>,
    /// The status of a completed request: 0 or a positive errno.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<i32>,
    /// The end of the mover's quarantine, in nanoseconds since the epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<i64>,
    /// The operator's limit on the mover's concurrent requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
    /// The alert that was raised or cleared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alert: Option<Alert>,
    /// The reason why the stream ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

impl Event {
    /// Creates the event for an alert that was raised (`true`) or cleared (`false`).
    pub fn of_alert(at: i64, alert: &Alert, raised: bool) -> Self {
        let what = if raised { "raised" } else { "cleared" };
        Self { at, kind: Kind::Alert, what: what.to_owned(), alert: Some(alert.clone()), ..Self::default() }
    }

    /// Creates the last event of a stream.
    pub fn of_end(at: i64, what: &str, text: String) -> Self {
        Self { at, kind: Kind::End, what: what.to_owned(), text: Some(text), ..Self::default() }
    }
}

impl From<&Happening> for Event {
    fn from(of: &Happening) -> Self {
        let at = of.at.0;
        match &of.subject {
            Subject::Request { key, action, archive_id, mover, change } => {
                let (what, status) = match change {
                    RequestChange::Admitted => ("admitted", None),
                    RequestChange::Sent => ("sent", None),
                    RequestChange::Claimed => ("claimed", None),
                    RequestChange::Requeued => ("requeued", None),
                    RequestChange::Ended { outcome, status } => (outcome.name(), Some(*status)),
                };
                Self {
                    at,
                    kind: Kind::Request,
                    what: what.to_owned(),
                    fid: Some(FidText(key.fid)),
                    cookie: Some(Cookie(key.cookie)),
                    action: Some(action.name().to_owned()),
                    archive_id: Some(*archive_id),
                    mover: mover.as_deref().map(str::to_owned),
                    status,
                    ..Self::default()
                }
            }
            Subject::Mover { id, change } => {
                let mut event =
                    Self { at, kind: Kind::Mover, mover: Some(id.to_string()), ..Self::default() };
                let what = match change {
                    MoverChange::Connected => "connected",
                    MoverChange::Away => "away",
                    MoverChange::Gone => "gone",
                    MoverChange::Drained(true) => "drained",
                    MoverChange::Drained(false) => "undrained",
                    MoverChange::Limited(most) => {
                        event.limit = *most;
                        "limited"
                    }
                    MoverChange::Quarantined(until) => {
                        event.until = Some(until.0);
                        "quarantined"
                    }
                    MoverChange::Trial => "trial",
                    MoverChange::Released => "released",
                };
                event.what = what.to_owned();
                event
            }
        }
    }
}
