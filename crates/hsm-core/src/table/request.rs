//! The state and flags of one request.

use coordinatool_base::time::Mono;
use coordinatool_hsm_api::views::RequestState;
use coordinatool_hsm_protocol::action::{ActionItem, Kind, RequestKey};
use lustreapi_sys::Fid;
use smallvec::SmallVec;

use crate::ids::{ClassId, DataId, Handle, MoverId};

/// A list of requests that usually has a single element.
pub(crate) type HandleList = SmallVec<[Handle; 4]>;

/// The state of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum State {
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
    AwaitingClaim,
    /// Waiting for the result of its pre-dispatch check.
    Checking,
    /// Only the mover that began this restore may finish it, and that mover is gone. The coordinator reports
    /// the restore to the MDT as failed, and resubmits it.
    BoundToLostMover,
    /// The MDT may have forgotten the request, so it is being investigated.
    Investigating,
    /// Waiting because a hint or user limit is reached, or for the recall of a cold copy.
    Limited,
    /// Running on a mover.
    Running,
}

/// The flags of a request that the MDT has just delivered.
pub(crate) const NO_FLAGS: u16 = 0;
/// The MDT delivered the request again while it was running.
pub(crate) const REDELIVERED: u16 = 1;
/// A bookmark points to the request.
pub(crate) const BOOKMARKED: u16 = 2;
/// The request has a [`RareFields`] entry in the side table.
pub(super) const HAS_RARE_FIELDS: u16 = 4;
/// The request is in the store.
pub(crate) const STORED: u16 = 8;
/// The request's mover assignment is in the store.
pub(crate) const ASSIGNMENT_STORED: u16 = 16;
/// The request is being cancelled.
pub(crate) const CANCELLING: u16 = 32;
/// The request was requeued after waiting for its file, and is the next of its class to run for that file.
pub(crate) const NEXT_FOR_FILE: u16 = 64;
/// A mover claimed the request, so the dispatch rules were not applied.
pub(crate) const CLAIMED_BY_MOVER: u16 = 128;
/// The mover reconnected while this request was running. The next `done` may therefore repeat the result of
/// an earlier attempt.
pub(crate) const MOVER_RECONNECTED: u16 = 0x400;
/// The request is counted in its reporting file.
pub(crate) const HAS_REPORT_FILE: u16 = 256;
/// The request may be a second delivery of work that is done: its key has completed before, or it is an
/// ARCHIVE that is older than a successful REMOVE of its file.
pub(crate) const MAY_BE_DUPLICATE: u16 = 0x4000;
/// The request came from a saved list, or is a REMOVE that only a mover has reported. Its MDT has not
/// confirmed it yet.
pub(crate) const UNCONFIRMED_BY_MDT: u16 = 0x8000;
/// The request may predate the daemon's start, so earlier changes to its file are unknown.
pub(crate) const MAY_PREDATE_DAEMON: u16 = 0x2000;
/// The request has run on another mover before.
pub(crate) const RAN_ON_OTHER_MOVER: u16 = 0x1000;
/// This restore has failed once on a mover. The restore was run again, because the MDT still had the request.
pub(crate) const FAILED_ONCE: u16 = 0x800;
/// The request is running, but the MDT has reported it as unknown.
pub(crate) const UNKNOWN_TO_MDT: u16 = 512;

/// The fields that every request has.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub cookie: u64,
    pub fid: Fid,
    /// The time of admission, in nanoseconds since the epoch.
    pub timestamp: i64,
    /// The time of admission on the monotonic clock, for ageing.
    pub queued: Mono,
    /// The sequence number at which the request entered its current state.
    pub state_sequence: u64,
    pub class: ClassId,
    pub next: Handle,
    pub prev: Handle,
    /// For a running request, the time from admission to dispatch in milliseconds.
    pub waited_ms: u32,
    /// The id of the request's user data in the `DataTable`.
    pub data: DataId,
    /// The mover that runs the request, or `NONE`.
    pub mover: MoverId,
    /// Incremented each time this slab entry is freed, so that stale handles can be detected.
    pub generation: u32,
    pub state: State,
    pub kind: Kind,
    pub bits: u16,
}

impl Request {
    pub(crate) fn key(&self) -> RequestKey {
        RequestKey { cookie: self.cookie, fid: self.fid }
    }

    pub(crate) fn has(&self, bit: u16) -> bool {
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
pub(crate) struct RareFields {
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
    pub(crate) fn view(self) -> RequestState {
        match self {
            Self::Oversized => RequestState::Oversized,
            Self::WaitsForFile => RequestState::Held,
            Self::AwaitingClaim => RequestState::Settling,
            Self::Limited => RequestState::Limited,
            Self::Investigating => RequestState::Doubtful,
            Self::Checking => RequestState::Asking,
            Self::BoundToLostMover => RequestState::Bound,
            Self::Running => RequestState::Running,
            Self::Queued | Self::Detached | Self::Free => RequestState::Queued,
        }
    }
}
