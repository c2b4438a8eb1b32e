//! What operators are shown: plain data, made on demand from the coordinator's state.

use coordinatool_base::time::Wall;
use coordinatool_hsm_protocol::action::{Action, RequestKey};
use lustreapi_sys::Fid;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::reason::Reason;
use crate::outcome::{Attempt, Outcome};
use crate::selection::RequestView;

/// What an explanation is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Find {
    /// All requests of a file, by its own FID.
    File(Fid),
    /// One request.
    Request(RequestKey),
}

/// Why a request is where it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// The request.
    pub request: RequestView,
    /// Its place in its queue, for what is queued.
    pub position: Option<Position>,
    /// The tag of its batch.
    pub tag: Option<Box<[u8]>>,
    /// What it waits for, what matters most first; never empty. What runs says with whom.
    pub reasons: Vec<Reason>,
    /// A cancel for it is on its way: to its mover (`false`), or it was handed over (`true`).
    pub cancel: Option<bool>,
    /// The store has it, so that it survives a crash.
    pub durable: bool,
    /// The MDT sent it again while it ran: if the mover fails, it is run again.
    pub redelivered: bool,
    /// What came of earlier attempts at the same action for this file, the oldest first.
    pub attempts: Vec<Attempt>,
}

/// A place in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Position {
    /// Requests of the same queue that are before it.
    pub ahead: u64,
    /// Requests in that queue.
    pub of: u64,
    /// Whether `ahead` was counted; it is estimated in the middle of long queues.
    pub exact: bool,
}

/// A request that has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ended {
    /// Its identity.
    pub key: RequestKey,
    /// What was to be done.
    pub action: Action,
    /// Archive id.
    pub archive_id: u32,
    /// What the user passed with it; its beginning if it was long.
    pub data: SmallVec<[u8; 16]>,
    /// The mover that had it last.
    pub mover: Option<std::sync::Arc<str>>,
    /// When it was admitted.
    pub queued: Wall,
    /// When it was sent to that mover.
    pub sent: Option<Wall>,
    /// When it ended.
    pub ended: Wall,
    /// How it ended.
    pub outcome: Outcome,
    /// 0 or a positive errno.
    pub status: i32,
    /// How many attempts at the same action failed before for this file, as far as is known.
    pub failed_before: u32,
    /// The file's user, if that was looked up.
    pub user: Option<u32>,
    /// Bytes that were to be moved, if they are known.
    pub size: Option<u64>,
}

/// Which ended requests to show.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HistoryQuery {
    /// Of this file.
    pub fid: Option<Fid>,
    /// Last with this mover.
    pub mover: Option<String>,
    /// With this status; 0 for success.
    pub status: Option<i32>,
    /// Only those that did not succeed.
    pub failed: bool,
    /// The most to show; 0 for all.
    pub most: usize,
}
