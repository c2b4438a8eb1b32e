//! API types for requests, the reasons why they wait, and their outcomes.

use coordinatool_base::time::Wall;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{Cookie, Data, FidText};
use crate::views;

/// The request data that marks an explicitly requested restore. The restore-ahead feature does not count such
/// a restore as a read of the file.
pub const EXPLICIT_HINT: &str = "ahead=0";

/// The states of requests, in the order in which they are shown.
pub const STATES: [&str; 9] =
    ["queued", "oversized", "held", "limited", "asking", "doubtful", "bound", "settling", "running"];

/// A request.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Request {
    /// The file.
    pub fid: FidText,
    /// The MDT's cookie.
    pub cookie: Cookie,
    /// `ARCHIVE`, `RESTORE`, `REMOVE`.
    pub action: String,
    /// Archive id.
    pub archive_id: u32,
    /// `hal_flags`.
    pub flags: u64,
    /// The data that the user passed with the request.
    pub data: Data,
    /// When the request was admitted, in nanoseconds since the epoch.
    pub queued: i64,
    /// The time since admission, in milliseconds.
    pub age_ms: u64,
    /// `queued`, `oversized`, `held`, `limited`, `asking`, `doubtful`, `bound`, `settling` or `running`.
    pub state: String,
    /// The mover that runs the request, or the only mover that may run it.
    pub mover: Option<String>,
}

impl Request {
    /// Converts the coordinator's view of a request. The age is computed from `now`, because the
    /// coordinator's state machine has only the time of its last event.
    pub fn new(view: &views::RequestView, now: Wall) -> Self {
        Self {
            fid: FidText(view.key.fid),
            cookie: Cookie(view.key.cookie),
            action: view.action.name().to_owned(),
            archive_id: view.archive_id,
            flags: view.flags,
            data: Data::from(&*view.data),
            queued: view.queued.0,
            age_ms: now.0.saturating_sub(view.queued.0).max(0).unsigned_abs() / 1_000_000,
            state: view.state.name().to_owned(),
            mover: view.mover.clone(),
        }
    }
}

/// A reason for the current state of a request.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Reason {
    /// A stable identifier, such as `no_mover` or `file_busy`.
    pub kind: String,
    /// The description for users.
    pub text: String,
    /// The mover that the reason refers to.
    pub mover: Option<String>,
    /// When the reason expires, if that is known, in nanoseconds since the epoch.
    pub until: Option<i64>,
}

impl Reason {
    fn new(view: &views::Reason, now: Wall) -> Self {
        Self {
            kind: view.name().to_owned(),
            text: view.text(now),
            mover: view.mover().map(str::to_owned),
            until: view.until().map(|until| until.0),
        }
    }
}

/// A failed attempt to run a request.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Attempt {
    /// The cookie that the request had in this attempt.
    pub cookie: Cookie,
    /// The mover that ran the attempt.
    pub mover: String,
    /// The reported error, as a positive errno.
    pub errno: i32,
    /// When the request was dispatched, in nanoseconds since the epoch.
    pub sent: i64,
    /// When the attempt failed, in nanoseconds since the epoch.
    pub failed: i64,
}

impl From<&views::Attempt> for Attempt {
    fn from(view: &views::Attempt) -> Self {
        Self {
            cookie: Cookie(view.cookie),
            mover: view.mover.clone(),
            errno: view.errno,
            sent: view.sent.0,
            failed: view.failed.0,
        }
    }
}

/// Explains why a request is waiting or where it runs.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Explanation {
    /// The request.
    pub request: Request,
    /// The position in its queue, if the request is queued.
    pub position: Option<Position>,
    /// The tag of the request's batch.
    pub tag: Option<Data>,
    /// The reasons for the request's state, the most important first.
    pub reasons: Vec<Reason>,
    /// The state of a cancel: `none`, `waiting` (until the mover next requests work) or `sent`.
    pub cancel: String,
    /// The request is in the store, so it survives a crash.
    pub durable: bool,
    /// The MDT delivered the request again while it was running, so it is rerun if the mover fails.
    pub redelivered: bool,
    /// Earlier attempts at the same action for this file, the oldest first.
    pub attempts: Vec<Attempt>,
}

impl Explanation {
    /// Converts the coordinator's explanation. Durations are computed relative to `now`.
    pub fn new(view: &views::Explanation, now: Wall) -> Self {
        Self {
            request: Request::new(&view.request, now),
            position: view.position,
            tag: view.tag.as_deref().map(Data::from),
            reasons: view.reasons.iter().map(|reason| Reason::new(reason, now)).collect(),
            cancel: match view.cancel {
                None => "none",
                Some(false) => "waiting",
                Some(true) => "sent",
            }
            .to_owned(),
            durable: view.durable,
            redelivered: view.redelivered,
            attempts: view.attempts.iter().map(Attempt::from).collect(),
        }
    }
}

/// A position in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Position {
    /// The number of requests ahead in the same queue.
    pub ahead: u64,
    /// The length of the queue.
    pub of: u64,
    /// Whether `ahead` is an exact count. For a request in the middle of a long queue, `ahead` is an
    /// estimate.
    pub exact: bool,
}

/// A completed request.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Ended {
    /// The file.
    pub fid: FidText,
    /// The MDT's cookie.
    pub cookie: Cookie,
    /// `ARCHIVE`, `RESTORE`, `REMOVE`.
    pub action: String,
    /// Archive id.
    pub archive_id: u32,
    /// The data that the user passed with the request, truncated if it is long.
    pub data: Data,
    /// The last mover that ran the request.
    pub mover: Option<String>,
    /// When the request was admitted, in nanoseconds since the epoch.
    pub queued: i64,
    /// When the request was dispatched to that mover.
    pub sent: Option<i64>,
    /// When the request completed.
    pub ended: i64,
    /// `done`, `cancelled` or `dropped`.
    pub outcome: String,
    /// 0 or a positive errno.
    pub status: i32,
    /// The number of earlier failures of the same action for this file.
    pub failed_before: u32,
    /// The user id of the file, if owners are looked up.
    pub user: Option<u32>,
    /// The number of bytes to transfer, if it is known.
    pub size: Option<u64>,
}

/// The current and the completed requests for a file.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FileReport {
    /// The file.
    pub fid: FidText,
    /// The daemon's clock, in nanoseconds since the epoch.
    pub now: i64,
    /// The file's current requests.
    pub requests: Vec<Explanation>,
    /// The file's completed requests that are still in the history, newest first.
    pub history: Vec<Ended>,
    /// The action that the MDT has pending for the file, if the coordinator has no request for it.
    pub at_mdt: Option<AtMdt>,
}

/// A request that the MDT has but the coordinator does not.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AtMdt {
    /// `ARCHIVE`, `RESTORE`, `REMOVE`.
    pub action: String,
    /// The MDT has sent the request to a copytool. Either that copytool is not this daemon, or this daemon
    /// has lost the request.
    pub started: bool,
    /// Known MDT settings that may prevent the delivery of the request.
    pub obstacles: Vec<String>,
}
