//! The state and flags of one request.

use coordinatool_base::time::Mono;
use coordinatool_hsm_api::views::RequestState;
use coordinatool_hsm_protocol::action::{ActionItem, Kind, RequestKey};
use lustreapi_sys::Fid;
use smallvec::SmallVec;

use crate::ids::{ClassId, DataId, Handle, MoverId};

/// A list of requests that usually has a single element.
pub type HandleList = SmallVec<[Handle; 4]>;

/// The state of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum State {
    /// This entry of the slab is unused.
    Free,
    /// Neither waiting nor running. A request is in this state only temporarily, within one step.
    Detached,
    /// In its class's queue.
    Queued,
    /// Too large for the receive buffer of a mover; waiting for a mover with a larger one.
    Oversized,
    /// Waiting for another request for the same file to complete.
    WaitsForFile,
    /// Recovered without an assigned mover, and held back so that a mover can claim it.
    Settling,
    /// Waiting for the result of its pre-dispatch check.
    Checking,
    /// A restore that is bound to a mover that is gone. It is being failed at its MDT and resubmitted.
    Bound,
    /// The MDT may have forgotten the request, so it is being investigated.
    Lost,
    /// Waiting because a hint or user limit is reached.
    Limited,
    /// Running on a mover.
    Running,
}

/// The MDT delivered the request again while it was running.
pub const REDELIVERED: u16 = 1;
/// A bookmark points to the request.
pub const BOOKMARKED: u16 = 2;
/// The request has a [`RareFields`] entry in the side table.
pub(super) const RARE: u16 = 4;
/// The request is in the store.
pub const STORED: u16 = 8;
/// The request's mover assignment is in the store.
pub const ASSIGNED: u16 = 16;
/// The request is being cancelled.
pub const CANCELLING: u16 = 32;
/// The request was requeued after waiting for its file, and is the next of its class to run for that file.
pub const RELEASED: u16 = 64;
/// A mover claimed the request, so the dispatch rules were not applied.
pub const CLAIMED: u16 = 128;
/// The request's mover reconnected while it ran. The next `done` may therefore be a repetition from an
/// earlier attempt.
pub const REJOINED: u16 = 0x400;
/// The request is counted in its reporting file.
pub const REPORTED: u16 = 256;
/// The request has completed before and was delivered again, or it is an ARCHIVE whose file's copy has since
/// been removed.
pub const ENDED_BEFORE: u16 = 0x4000;
/// The request came from a saved list, or is a REMOVE that only a mover has reported. Its MDT has not confirmed it yet.
pub const LISTED: u16 = 0x8000;
/// The request may predate the daemon's start, so earlier changes to its file are unknown.
pub const RECOVERED: u16 = 0x2000;
/// The request has run on another mover before.
pub const MOVED: u16 = 0x1000;
/// A mover failed this restore, and it was rerun because its MDT still had it.
pub const UNACKNOWLEDGED: u16 = 0x800;
/// The request is running, but the MDT has reported it as unknown.
pub const LOST_AT_MDT: u16 = 512;

/// The fields that every request has.
#[derive(Debug, Clone)]
pub struct Request {
    pub cookie: u64,
    pub fid: Fid,
    /// The time of admission, in nanoseconds since the epoch.
    pub timestamp: i64,
    /// The time of admission on the monotonic clock, for ageing.
    pub queued: Mono,
    /// The sequence number at which the request entered its current state.
    pub linked: u64,
    pub class: ClassId,
    pub next: Handle,
    pub prev: Handle,
    /// For a running request, the time from admission to dispatch in milliseconds.
    pub waited_ms: u32,
    /// Interned data.
    pub data: DataId,
    /// The mover that runs the request, or `NONE`.
    pub owner: MoverId,
    /// Incremented each time this slab entry is freed, so that stale handles can be detected.
    pub generation: u32,
    pub state: State,
    pub kind: Kind,
    pub bits: u16,
}

impl Request {
    pub fn key(&self) -> RequestKey {
        RequestKey { cookie: self.cookie, fid: self.fid }
    }

    pub fn has(&self, bit: u16) -> bool {
        self.bits & bit != 0
    }

    pub(super) fn set(&mut self, bit: u16, on: bool) {
        if on {
            self.bits |= bit;
        } else {
            self.bits &= !bit;
        }
    }
}

/// Fields that few requests need. They are kept in a side table to save memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RareFields {
    pub dfid: Fid,
    pub extent_offset: u64,
    pub extent_length: u64,
    pub gid: u64,
    pub extra: Box<str>,
    /// Additional data FIDs under which the request was delivered again or claimed.
    pub(super) aliases: Vec<Fid>,
}

impl RareFields {
    pub(super) fn of(item: &ActionItem) -> Box<Self> {
        let ActionItem { dfid, extent_offset, extent_length, gid, .. } = *item;
        Box::new(Self {
            dfid,
            extent_offset,
            extent_length,
            gid,
            extra: item.extra.clone(),
            aliases: Vec::new(),
        })
    }
}

impl State {
    /// Returns the state as shown to operators.
    pub fn view(self) -> RequestState {
        match self {
            Self::Oversized => RequestState::Oversized,
            Self::WaitsForFile => RequestState::Held,
            Self::Settling => RequestState::Settling,
            Self::Limited => RequestState::Limited,
            Self::Lost => RequestState::Doubtful,
            Self::Checking => RequestState::Asking,
            Self::Bound => RequestState::Bound,
            Self::Running => RequestState::Running,
            Self::Queued | Self::Detached | Self::Free => RequestState::Queued,
        }
    }
}
