//! The events of the API's event stream.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::alert::ApiAlert;
use super::text::{Cookie, FidText};

/// The subject of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "EventKind")]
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
pub type ApiEvent = EventWith<ApiAlert>;

/// [`ApiEvent`] for any alert format `A`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, bound(deserialize = "A: Deserialize<'de>"))]
#[schemars(rename = "Event", bound = "A: JsonSchema")]
#[schemars(description = "One event of the stream. Fields that do not apply are omitted.")]
pub struct EventWith<A> {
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
    pub alert: Option<A>,
    /// The reason why the stream ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

// Not derived, because `#[derive(Default)]` would require `A: Default`.
impl<A> Default for EventWith<A> {
    fn default() -> Self {
        Self {
            at: 0,
            kind: Kind::default(),
            what: String::new(),
            fid: None,
            cookie: None,
            action: None,
            archive_id: None,
            mover: None,
            status: None,
            until: None,
            limit: None,
            alert: None,
            text: None,
        }
    }
}

impl<A: Clone> EventWith<A> {
    /// Creates the event for an alert that was raised (`true`) or cleared (`false`).
    pub fn of_alert(at: i64, alert: &A, raised: bool) -> Self {
        let what = if raised { "raised" } else { "cleared" };
        Self { at, kind: Kind::Alert, what: what.to_owned(), alert: Some(alert.clone()), ..Self::default() }
    }

    /// Creates the last event of a stream.
    pub fn of_end(at: i64, what: &str, text: String) -> Self {
        Self { at, kind: Kind::End, what: what.to_owned(), text: Some(text), ..Self::default() }
    }
}
