//! API types for movers, load statistics and failed requests.

use coordinatool_base::time::Wall;
use coordinatool_hsm_protocol::action::Action;
use coordinatool_hsm_protocol::action::KINDS;
use coordinatool_hsm_protocol::report::MoverReport;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Counts;
use super::request::{Attempt, Request};
use super::text::{Cookie, Data, FidText};
use crate::views;

/// The number of occurrences of one error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ErrorCount {
    /// A positive errno.
    pub errno: i32,
    /// The number of occurrences.
    pub count: u64,
}

/// The bytes transferred for one action and archive id.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ByteCount {
    /// `ARCHIVE`, `RESTORE`.
    pub action: String,
    /// Archive id.
    pub archive_id: u32,
    /// The number of bytes.
    pub bytes: u64,
}

impl From<&(Action, u32, u64)> for ByteCount {
    fn from(&(action, archive_id, bytes): &(Action, u32, u64)) -> Self {
        Self { action: action.name().to_owned(), archive_id, bytes }
    }
}

/// A mover, which may be connected or disconnected.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Mover {
    /// The id that the mover sent, or `host:port` if it sent none.
    pub id: String,
    /// The mover sent no id, so it loses its requests when it disconnects.
    pub anonymous: bool,
    /// The peer has sent an id or requested work. A peer that has done neither is a client, not a mover.
    pub is_mover: bool,
    /// Whether the mover is connected.
    pub connected: bool,
    /// When the mover disconnected, in nanoseconds since the epoch.
    pub away_since: Option<i64>,
    /// The end of the grace period, until which the mover keeps its requests.
    pub away_until: Option<i64>,
    /// The mover is waiting for work.
    pub waiting: bool,
    /// The archive ids that the mover serves; empty for all.
    pub archive_ids: Vec<u32>,
    /// The requests that the mover is running.
    pub running: Counts,
    /// The mover's own limits for restores, removes and archives. An element is `null` if there is no limit,
    /// or if the mover has not requested work yet.
    pub most: [Option<u32>; 3],
    /// The requests that the mover has completed since it first connected.
    pub done: Counts,
    /// The number of completed requests that failed.
    pub failed: u64,
    /// The errors that the mover reported, by errno.
    pub errors: Vec<ErrorCount>,
    /// The bytes of successful requests whose size is known.
    pub bytes: Vec<ByteCount>,
    /// Errors within `quarantine_window_ms`.
    pub recent_errors: u32,
    /// Successes within `quarantine_window_ms`.
    pub recent_successes: u32,
    /// The number of queued requests that only this mover may take.
    pub own_queue: u64,
    /// The number of cancels that have not been sent to the mover yet.
    pub cancels: u64,
    /// The tag in each batch slot; `null` for a free slot.
    pub slots: Vec<Option<Data>>,
    /// An operator has drained the mover, so it gets no new requests.
    pub drained: bool,
    /// The end of the mover's quarantine, in nanoseconds since the epoch.
    pub quarantined: Option<i64>,
    /// The quarantine has expired, and the mover gets one trial request.
    pub on_probation: bool,
    /// A limit currently prevents the mover from getting more requests.
    pub limited: bool,
    /// The operator's limit on the mover's concurrent requests.
    pub limit: Option<u32>,
    /// When the mover's lease expires, if it has one.
    pub lease_until: Option<i64>,
    /// The statistics of a connected `coordinatool-mover`. Other copytools report none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub report: Option<MoverReport>,
}

impl Mover {
    /// Returns whether the mover may get requests for the action with this name, if it has none running.
    pub fn accepts(&self, action: &str) -> bool {
        let kind = KINDS.iter().find(|kind| kind.action().name() == action);
        let is_limited_to_zero =
            self.limit == Some(0) || kind.is_some_and(|kind| self.most[kind.array_index()] == Some(0));
        self.connected && !self.drained && self.quarantined.is_none() && !is_limited_to_zero
    }

    /// Returns the mover's state as one word. Conditions that block work take precedence.
    pub fn state(&self) -> &'static str {
        if !self.connected {
            "away"
        } else if self.quarantined.is_some() {
            "quarantined"
        } else if self.drained {
            "drained"
        } else if self.on_probation {
            "probation"
        } else if self.limited {
            "limited"
        } else if self.waiting {
            "waiting"
        } else {
            "ready"
        }
    }
}

/// A failed request that is waiting for a retry or for an operator.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DeadLetter {
    /// The file.
    pub fid: FidText,
    /// The cookie of the most recently failed request.
    pub cookie: Cookie,
    /// `ARCHIVE`, `RESTORE`, `REMOVE`.
    pub action: String,
    /// Archive id.
    pub archive_id: u32,
    /// The data that the user passed with the request.
    pub data: Data,
    /// The time of the last failure, in nanoseconds since the epoch.
    pub failed: i64,
    /// The number of failures.
    pub failures: u32,
    /// The last error, as a positive errno.
    pub errno: i32,
    /// The mover of the last failure.
    pub mover: String,
    /// When the request will be resubmitted; `null` if no retry is scheduled.
    pub retry: Option<i64>,
    /// A resubmission is waiting for the MDT's reply.
    pub asking: bool,
    /// A new request for this file and action exists or is about to arrive.
    pub trying: bool,
    /// The positive errno with which the MDT rejected the last resubmission.
    pub refused: Option<i32>,
    /// Set if the file is released and the archive has no copy of it. The value is either the file's path
    /// below the mount point, or the file's FID.
    pub missing: Option<String>,
    /// The most recent attempts, oldest first.
    pub attempts: Vec<Attempt>,
}

/// The statistics in one line of `top`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Load {
    /// Requests that are waiting for any reason.
    pub waiting: u64,
    /// Requests that are running on movers.
    pub running: u64,
    /// The age of the oldest request at the head of a queue, in milliseconds.
    pub oldest_ms: Option<u64>,
    /// Requests that have succeeded since the daemon started.
    pub done: u64,
    /// Requests that failed.
    pub failed: u64,
    /// Completions per second, averaged over about the last minute.
    pub rate: f64,
}

/// The load of an action and archive.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClassLoad {
    /// `ARCHIVE`, `RESTORE`, `REMOVE`.
    pub action: String,
    /// Archive id.
    pub archive_id: u32,
    /// The positive errno of the last write error, if the archive is paused for all movers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<i32>,
    /// The statistics.
    #[serde(flatten)]
    pub load: Load,
}

/// The load of one mover.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NamedLoad {
    /// The mover's id.
    pub name: String,
    /// The statistics.
    #[serde(flatten)]
    pub load: Load,
}

/// The load of one fair-share owner.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OwnerLoad {
    /// `user`, `group`, `project`, `job`, `hint` or `unknown`.
    pub kind: String,
    /// A numeric id, a job name or a hint value.
    pub name: String,
    /// The statistics.
    #[serde(flatten)]
    pub load: Load,
}

/// A batch with queued or running requests.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TagLoad {
    /// The data that the batch's requests share.
    pub tag: Data,
    /// Archive id.
    pub archive_id: u32,
    /// Queued requests.
    pub waiting: u64,
    /// Requests that are running on movers.
    pub running: u64,
    /// The age of the request at the head of the batch's queue, in milliseconds.
    pub oldest_ms: Option<u64>,
    /// The movers on which the batch holds a slot.
    pub movers: Vec<String>,
}

/// The current load, grouped in several ways.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Top {
    /// By action and archive id.
    pub classes: Vec<ClassLoad>,
    /// By mover.
    pub movers: Vec<NamedLoad>,
    /// By batch, busiest first.
    pub tags: Vec<TagLoad>,
    /// The number of batches omitted from `tags`.
    pub more_tags: usize,
    /// By owner if `fair_share` is set, busiest first.
    pub owners: Vec<OwnerLoad>,
    /// The number of owners with requests that are omitted from `owners`.
    pub more_owners: usize,
    /// By MDT and action.
    pub mdts: Vec<MdtLoad>,
    /// Known MDT settings that may prevent the delivery of requests.
    pub obstacles: Vec<String>,
}

/// Requests of one action for files of one MDT.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MdtLoad {
    /// The index of the MDT; `null` if it could not be determined.
    pub mdt: Option<u32>,
    /// `ARCHIVE`, `RESTORE`, `REMOVE`.
    pub action: String,
    /// The number of requests in the coordinator by state, such as `queued`, `held` or `running`.
    pub states: std::collections::BTreeMap<String, u64>,
    /// The number of requests that the MDT had not delivered at the last reconciliation.
    pub at_mdt: u64,
}

impl Top {
    /// Sets `paused` in the ARCHIVE entries of `classes` whose archive is paused for all movers.
    #[must_use]
    pub fn with_paused(mut self, paused: &[views::PausedArchive]) -> Self {
        for class in self.classes.iter_mut().filter(|class| class.action == "ARCHIVE") {
            let pause = paused.iter().find(|pause| pause.whole && pause.archive_id == class.archive_id);
            class.paused = pause.map(|pause| pause.errno);
        }
        self
    }
}

/// The requests that an operator's cancel command affects.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CancelReport {
    /// Whether this was only a preview, in which nothing was cancelled.
    pub preview: bool,
    /// Requests that matched the selection.
    pub selected: u64,
    /// Selected requests that were waiting. They are completed at the MDT immediately.
    pub waiting: u64,
    /// Selected requests that were running. Their movers get a cancel.
    pub running: u64,
    /// Selected running requests that were already being cancelled.
    pub cancelling: u64,
    /// The scanned fraction of all requests, in thousandths.
    pub progress: u32,
    /// The first selected requests.
    pub examples: Vec<Request>,
}

impl CancelReport {
    /// Converts the coordinator's report. The ages of the requests are computed relative to `now`.
    pub fn new(view: &views::CancelReport, now: Wall) -> Self {
        Self {
            preview: view.preview,
            selected: view.selected,
            waiting: view.waiting,
            running: view.running,
            cancelling: view.cancelling,
            progress: view.progress,
            examples: view.examples.iter().map(|request| Request::new(request, now)).collect(),
        }
    }
}

/// Queued requests that have no eligible mover.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Stranded {
    /// `ARCHIVE`, `RESTORE`, `REMOVE`.
    pub action: String,
    /// Archive id.
    pub archive_id: u32,
    /// The movers that may run the requests; empty if any mover that serves the archive may.
    pub movers: Vec<String>,
    /// The number of queued requests.
    pub requests: u64,
    /// How long the requests have had no eligible mover, in milliseconds.
    pub lasted_ms: u64,
}

/// An archive to which movers cannot write.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PausedArchive {
    /// The archive id.
    pub archive_id: u32,
    /// The last error, as a positive errno.
    pub errno: i32,
    /// When the pause started, in nanoseconds since the epoch.
    pub since: i64,
    /// When the next trial request is allowed. `null` means that the next available request is tried.
    pub until: Option<i64>,
    /// The movers that cannot write to the archive.
    pub movers: Vec<String>,
    /// Whether no mover can write, so that archiving has stopped completely.
    pub whole: bool,
}

impl From<&views::PausedArchive> for PausedArchive {
    fn from(view: &views::PausedArchive) -> Self {
        Self {
            archive_id: view.archive_id,
            errno: view.errno,
            since: view.since.0,
            until: view.until.map(|until| until.0),
            movers: view.movers.clone(),
            whole: view.whole,
        }
    }
}
