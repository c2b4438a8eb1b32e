//! Request filters for commands and queries, and the view of a request that replies contain.

use std::time::Duration;

use coordinatool_base::time::Wall;
use coordinatool_hsm_protocol::action::{Action, RequestKey};
use lustreapi_sys::Fid;

/// A filter for requests. A request matches if it meets every criterion that is set, so the default matches
/// all requests.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Select {
    /// Matches requests for any of these files; empty matches all files.
    pub fids: Vec<Fid>,
    /// Matches this cookie.
    pub cookie: Option<u64>,
    /// Matches a hint in the data: either a whole hint (`tag=n0`), or a name with any value (`tag=`).
    pub hint: Option<String>,
    /// Matches files owned by this user id.
    pub user: Option<u32>,
    /// Matches requests that run on this mover or that only it may run. For failed requests, matches the
    /// mover on which they last failed.
    pub mover: Option<String>,
    /// Matches this archive id.
    pub archive_id: Option<u32>,
    /// Matches this action.
    pub action: Option<Action>,
    /// Matches only waiting (`false`) or only running (`true`) requests.
    pub running: Option<bool>,
}

/// A request as shown to operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestView {
    /// The request's cookie and FID.
    pub key: RequestKey,
    /// The HSM action.
    pub action: Action,
    /// Archive id.
    pub archive_id: u32,
    /// `hal_flags`.
    pub flags: u64,
    /// The data that the user passed with the request.
    pub data: Box<[u8]>,
    /// When the request was admitted.
    pub queued: Wall,
    /// The time since admission.
    pub age: Duration,
    /// The current state.
    pub state: RequestState,
    /// The mover that runs the request, or the only mover that may run it.
    pub mover: Option<String>,
}

/// The state of a request as shown to operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RequestState {
    /// In a queue.
    Queued,
    /// Too large for the receive buffer of a mover; waiting for a mover with a larger one.
    Oversized,
    /// Waiting for another request for the same file to complete.
    Held,
    /// Waiting because a configured limit is reached, or for the recall of a copy from cold storage.
    Limited,
    /// Waiting for the MDT to confirm that it still knows the request.
    Doubtful,
    /// Waiting for the result of the pre-dispatch check with the MDT.
    Asking,
    /// Only one mover can finish this restore, and that mover is gone. The coordinator fails the restore at
    /// its MDT and resubmits it.
    Bound,
    /// Recovered from the store, and held back until movers have had time to claim it.
    Settling,
    /// Running on a mover.
    Running,
}

impl RequestState {
    /// Returns the name that the API uses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Queued => "queued",
            Self::Oversized => "oversized",
            Self::Held => "held",
            Self::Limited => "limited",
            Self::Doubtful => "doubtful",
            Self::Asking => "asking",
            Self::Bound => "bound",
            Self::Settling => "settling",
            Self::Running => "running",
        }
    }
}
