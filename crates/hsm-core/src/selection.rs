//! Which requests an order or a question is about, and what its answer shows of each.

use std::time::Duration;

use coordinatool_base::time::Wall;
use coordinatool_hsm_protocol::action::{Action, RequestKey};
use lustreapi_sys::Fid;

/// Which requests an order or a question is about: everything that is given must fit. Nothing given fits everything.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Select {
    /// Of one of these files; empty for any.
    pub fids: Vec<Fid>,
    /// With this cookie.
    pub cookie: Option<u64>,
    /// With this hint in the data: a whole one (`tag=n0`), or one up to its `=` (`tag=`) for any value.
    pub hint: Option<String>,
    /// Of files of this user.
    pub user: Option<u32>,
    /// That this mover runs, or that wait for it alone. For failed requests: on which they failed.
    pub mover: Option<String>,
    /// Of this archive.
    pub archive_id: Option<u32>,
    /// Of this action.
    pub action: Option<Action>,
    /// Only those that wait (`false`) or run (`true`).
    pub running: Option<bool>,
}

/// What an answer shows of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestView {
    /// Its identity.
    pub key: RequestKey,
    /// What is to be done.
    pub action: Action,
    /// Archive id.
    pub archive_id: u32,
    /// `hal_flags`.
    pub flags: u64,
    /// What the user passed with it.
    pub data: Box<[u8]>,
    /// When it was admitted.
    pub queued: Wall,
    /// How long ago that was.
    pub age: Duration,
    /// Where it is.
    pub state: RequestState,
    /// The mover that runs it, or that it waits for because no other may have it.
    pub mover: Option<String>,
}

/// Where a request is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RequestState {
    /// In a queue.
    Queued,
    /// Set aside: larger than the buffer of a mover that met it.
    Oversized,
    /// Set aside until another request of its file has ended.
    Held,
    /// Set aside until a limit has room.
    Limited,
    /// Set aside until the MDT says whether it still knows it.
    Doubtful,
    /// Set aside until the MDT says whether it may still be done.
    Asking,
    /// A restore bound to a mover that is gone: it is ended at its MDT and requested again.
    Bound,
    /// Recovered; waits until movers have had time to claim it.
    Settling,
    /// With a mover.
    Running,
}

impl RequestState {
    /// One word for it.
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
