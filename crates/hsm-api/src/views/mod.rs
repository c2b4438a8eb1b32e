//! The results of the coordinator's queries, and the filter that these queries take. The API's types are
//! built from these results. The types here use the coordinator's own types for times, actions and data, and
//! have no JSON form.

mod reason;
mod selection;

use coordinatool_base::time::Wall;
pub use reason::Reason;
pub use selection::{RequestState, RequestView, Select};

use crate::Position;

/// Explains why a request is waiting or where it runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// The request.
    pub request: RequestView,
    /// The position in its queue, if the request is queued.
    pub position: Option<Position>,
    /// The tag of the request's batch.
    pub tag: Option<Box<[u8]>>,
    /// The reasons for the request's state, the most important first; never empty. For a running request,
    /// this names its mover.
    pub reasons: Vec<Reason>,
    /// `Some` if the request is being cancelled. The boolean is `true` once the cancel has been sent to the
    /// mover.
    pub cancel: Option<bool>,
    /// The request is in the store, so it survives a crash.
    pub durable: bool,
    /// The MDT delivered the request again while it was running, so it is rerun if the mover fails.
    pub redelivered: bool,
    /// Earlier failed attempts at the same action for this file, oldest first.
    pub attempts: Vec<Attempt>,
}

/// A failed attempt to run a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt {
    /// The cookie that the request had in this attempt.
    pub cookie: u64,
    /// The mover that ran the attempt; empty if the request failed before it was dispatched.
    pub mover: String,
    /// The reported error, as a positive errno.
    pub errno: i32,
    /// When the request was dispatched.
    pub sent: Wall,
    /// When the attempt failed.
    pub failed: Wall,
}

/// The requests that an operator's cancel command affects.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CancelReport {
    /// Whether this was only a preview, in which nothing was cancelled.
    pub preview: bool,
    /// Requests that matched the selection.
    pub selected: u64,
    /// Selected requests that were waiting. They are completed at the MDT immediately.
    pub waiting: u64,
    /// Selected requests that were running. Their movers get a cancel; a mover that cannot cancel finishes
    /// them.
    pub running: u64,
    /// Selected running requests that were already being cancelled.
    pub cancelling: u64,
    /// The scanned fraction of all requests in thousandths; 1000 when the command has finished.
    pub progress: u32,
    /// A sample of the selected requests: the first ones that the command found.
    pub examples: Vec<RequestView>,
}

/// An archive to which movers cannot write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PausedArchive {
    /// The archive id.
    pub archive_id: u32,
    /// The last error, as a positive errno.
    pub errno: i32,
    /// When the pause started.
    pub since: Wall,
    /// When the next trial request is allowed. `None` means that the next available request is tried.
    pub until: Option<Wall>,
    /// The movers that cannot write to the archive.
    pub movers: Vec<String>,
    /// Whether no mover can write, so that archiving has stopped completely.
    pub whole: bool,
}
