//! One request: where it is, and what is remembered of it.

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{ActionItem, Kind, RequestKey};
use lustreapi_sys::Fid;
use smallvec::SmallVec;

use crate::ids::{ClassId, DataId, Handle, MoverId};
use crate::selection::RequestState;

/// Requests of which there is one as a rule.
pub type Few = SmallVec<[Handle; 4]>;

/// Where a request is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum State {
    /// This entry of the slab is unused.
    Free,
    /// Between two places, inside one step.
    Loose,
    /// In its class's queue.
    Queued,
    /// Too large for a mover that met it: set aside for one with a larger buffer.
    Oversized,
    /// Waits until another request for the same file has ended.
    WaitsForFile,
    /// Recovered without a mover, waits for one to claim it.
    Settling,
    /// Set aside until the MDT has said whether it may be sent.
    Checking,
    /// Bound to a mover that is gone: ended at its MDT, and requested again.
    Bound,
    /// The MDT may have forgotten it: handed out only once that is known.
    Lost,
    /// Waits until a limit has room.
    Limited,
    /// With a mover.
    Running,
}

/// The MDT delivered it again while it was running.
pub const REDELIVERED: u16 = 1;
/// Some cursor stands on it.
pub const BOOKMARKED: u16 = 2;
/// It has an entry in the side table.
pub(super) const RARE: u16 = 4;
/// The store has it.
pub const STORED: u16 = 8;
/// The store has its mover.
pub const ASSIGNED: u16 = 16;
/// A cancel for it exists.
pub const CANCELLING: u16 = 32;
/// Let go by its file; it is the next of its kind for that file.
pub const RELEASED: u16 = 64;
/// A mover brought it, so that rules of dispatch did not apply.
pub const CLAIMED: u16 = 128;
/// Its mover came back while it ran: the `done` that it sends next may be one that we have had already, of an earlier attempt.
pub const REJOINED: u16 = 0x400;
/// Its reporting file counts it.
pub const REPORTED: u16 = 256;
/// It has ended here before and was delivered again, or an archive whose file's copy was removed since.
pub const ENDED_BEFORE: u16 = 0x4000;
/// It was handed in from a list, and its MDT has not said yet that it still has it.
pub const LISTED: u16 = 0x8000;
/// It waited already when we started, or may have: what happened to its file before that is not known here.
pub const RECOVERED: u16 = 0x2000;
/// It was with another mover before.
pub const MOVED: u16 = 0x1000;
/// A restore that a mover has failed, and that was run again since its MDT still had it.
pub const UNACKNOWLEDGED: u16 = 0x800;
/// It runs, and the MDT has said that it knows nothing of it.
pub const LOST_AT_MDT: u16 = 512;

/// What is known of every request.
#[derive(Debug, Clone)]
pub struct Request {
    pub cookie: u64,
    pub fid: Fid,
    /// Wall-clock nanoseconds of admission.
    pub timestamp: i64,
    /// When it was admitted, for ageing.
    pub queued: Mono,
    /// Sequence number of its entry into the list it is in.
    pub linked: u64,
    pub class: ClassId,
    pub next: Handle,
    pub prev: Handle,
    /// From admission until it was sent to its mover, in milliseconds; for what runs.
    pub waited_ms: u32,
    /// Interned data.
    pub data: DataId,
    /// The mover that runs it.
    pub owner: MoverId,
    /// Counts the uses of this entry.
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

/// What few requests have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rare {
    pub dfid: Fid,
    pub extent_offset: u64,
    pub extent_length: u64,
    pub gid: u64,
    pub extra: Box<str>,
    /// Data FIDs other than `dfid` under which it was delivered again.
    pub(super) aliases: Vec<Fid>,
}

impl Rare {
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
    /// As operators see it.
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
            Self::Queued | Self::Loose | Self::Free => RequestState::Queued,
        }
    }
}
