//! Views of individual requests for operators. They are plain data, built on demand from the coordinator's
//! state.

use coordinatool_base::time::Wall;
use coordinatool_hsm_protocol::action::{Action, RequestKey};
use lustreapi_sys::Fid;
use smallvec::SmallVec;

use crate::outcome::Outcome;

/// The requests to explain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Find {
    /// All requests for the file with this FID.
    File(Fid),
    /// One request.
    Request(RequestKey),
}

/// A completed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ended {
    /// The request's cookie and FID.
    pub key: RequestKey,
    /// The HSM action.
    pub action: Action,
    /// Archive id.
    pub archive_id: u32,
    /// The data that the user passed with the request, truncated if it is long.
    pub data: SmallVec<[u8; 16]>,
    /// The last mover that ran the request.
    pub mover: Option<std::sync::Arc<str>>,
    /// When the request was admitted.
    pub queued: Wall,
    /// When the request was dispatched to `mover`.
    pub sent: Option<Wall>,
    /// When the request completed.
    pub ended: Wall,
    /// How the request completed.
    pub outcome: Outcome,
    /// 0 or a positive errno.
    pub status: i32,
    /// The number of recorded failures of the same action for this file.
    pub failed_before: u32,
    /// The user id of the file, if it was looked up.
    pub user: Option<u32>,
    /// The number of bytes to transfer, if it is known.
    pub size: Option<u64>,
}

/// A filter for the history of completed requests.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HistoryQuery {
    /// Matches requests for this file.
    pub fid: Option<Fid>,
    /// Matches requests that last ran on this mover.
    pub mover: Option<String>,
    /// Matches requests that a mover completed with this status; 0 for success.
    pub status: Option<i32>,
    /// Matches only requests that did not succeed.
    pub failed: bool,
    /// The maximum number of results; 0 for no limit.
    pub most: usize,
}
