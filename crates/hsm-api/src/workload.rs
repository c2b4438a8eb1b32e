//! API types for programs that submit requests, such as the policy engine.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Cookie, Counts, FidText};

/// The maximum number of FIDs in one query for [`FileActivities`]. That many FIDs still fit into a URL.
pub const MAX_QUERIED_FILES: usize = 1000;

/// Whether the daemon can use more requests.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Workload {
    pub fsname: String,
    /// Dispatch is not locked, and a connected mover accepts requests.
    pub dispatching: bool,
    /// The archives that are paused or unavailable on all their movers.
    pub paused_archives: Vec<u32>,
    /// Those of `paused_archives` that would try an archive request now. Only such a request ends a pause.
    pub archives_awaiting_trial: Vec<u32>,
    pub queued: Counts,
    pub running: Counts,
    /// The lowest `hsm.max_requests` of the MDTs whose settings the daemon has read.
    pub max_requests: Option<u64>,
    /// The setting `history_size`: how many completed requests the daemon remembers. A file's last request is
    /// known only while it is among them.
    pub history_size: u64,
}

/// The archive and remove requests of several files, at one instant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileActivities {
    pub fsname: String,
    /// When this daemon became active, in nanoseconds since the epoch. Its history has no earlier results.
    pub started: i64,
    /// In the order of the query.
    pub files: Vec<FileActivity>,
}

/// The archive and remove requests of one file.
///
/// The boolean fields have no serde defaults. A missing field would otherwise read as `false`, and the file
/// would appear safe to release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileActivity {
    pub fid: FidText,
    /// An archive request is queued or running.
    pub archiving: bool,
    /// A remove request is queued or running, or will be retried.
    pub removing: bool,
    /// A remove request may have deleted the copy without the MDT's knowledge.
    pub copy_in_doubt: bool,
    pub last: Option<LastRequest>,
}

/// A file's latest archive or remove request in the history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LastRequest {
    /// `ARCHIVE` or `REMOVE`.
    pub action: String,
    pub cookie: Cookie,
    /// `done`, `cancelled` or `dropped`.
    pub outcome: String,
    /// Zero or an errno.
    pub status: i32,
}
