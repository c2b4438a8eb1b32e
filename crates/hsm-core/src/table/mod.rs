//! The requests, their data, and the rule that one request runs per file.
//!
//! Other parts may read a [`Request`]; only the table changes it. Classes and movers are only ids here.

mod by_cookie;
mod by_file;
mod data;
mod file_order;
mod hints;
mod invariants;
mod request;
mod requests;
mod slab;
mod walks;

use std::collections::BTreeSet;

use by_cookie::ByCookie;
use by_file::ByFile;
use coordinatool_hsm_protocol::action::{ActionItem, Target};
use data::DataTable;
pub(super) use data::{HostFilter, NO_REPORT};
pub(super) use file_order::{FileWait, MAX_REQUESTS_PER_FILE};
pub(super) use hints::{MappedHosts, find_tag, has_hint, hint_value, map_hosts, report_name, without_nuls};
use lustreapi_sys::Fid;
pub(super) use request::{
    ASSIGNMENT_STORED, CANCELLING, CLAIMED_BY_MOVER, FAILED_ONCE, HAS_REPORT_FILE, MAY_BE_DUPLICATE,
    MAY_PREDATE_DAEMON, MOVER_RECONNECTED, NO_FLAGS, RAN_ON_OTHER_MOVER, REDELIVERED, Request, STORED, State,
    UNCONFIRMED_BY_MDT, UNKNOWN_TO_MDT,
};
use request::{HandleList, RareFields};
use rustc_hash::FxHashMap;
pub(super) use slab::List;
use slab::RequestSlab;
pub(super) use walks::{Bookmark, Cursor};

use crate::collections::SideTable;
use crate::counters::Counters;
use crate::ids::{ClassId, Handle};

/// The space that one item needs in a mover's buffer in addition to its data. The C coordinatool 0.4 counts
/// `struct hsm_action_item` twice.
pub(crate) const ITEM_BYTES: u64 = 144;

/// All requests.
#[derive(Debug, Default)]
pub(super) struct Table {
    slab: RequestSlab,
    by_file: ByFile,
    by_cookie: ByCookie,
    /// Requests whose data FID differs from the file's FID, by (cookie, data FID).
    aliases: FxHashMap<(u64, Fid), Handle>,
    /// Running requests whose data FIDs differ from the file's FID, by data FID.
    running_by_data_fid: FxHashMap<Fid, HandleList>,
    rare: FxHashMap<Handle, Box<RareFields>>,
    /// The archive id and `hal_flags` of each class, which all its requests share.
    headers: SideTable<ClassId, (u32, u64)>,
    pub data: DataTable,
    /// The running requests of each file.
    running_by_file: FxHashMap<Fid, HandleList>,
    /// The running requests that have stayed with a mover whose lease had expired. No restore waits for them. See
    /// `dispatch/movers/late_writes.rs`.
    stalled: BTreeSet<Handle>,
    file_waits: BTreeSet<FileWait>,
    /// For each file and class, the request that was requeued after waiting for the file. The file's other
    /// requests in that class wait behind this request.
    next_for_file: FxHashMap<(Fid, ClassId), Handle>,
    /// The recovered requests that are held back, because a mover may still report that it is running them.
    awaiting_claim: List,
    /// Requests that are not stored because the store was full.
    unpersisted: BTreeSet<Handle>,
    /// The positions of suspended list scans; `None` for an unused entry.
    bookmarks: Vec<Option<Handle>>,
    sequence: u64,
}

impl Table {
    pub(crate) fn len(&self) -> u64 {
        self.slab.len()
    }

    /// Returns an exclusive upper bound of all handles allocated so far.
    pub(crate) fn capacity(&self) -> u32 {
        self.slab.capacity()
    }

    pub(crate) fn archive_id(&self, handle: Handle) -> u32 {
        self.headers.at(self.at(handle).class).0
    }

    /// Returns the request's `hal_flags`.
    pub(crate) fn flags(&self, handle: Handle) -> u64 {
        self.headers.at(self.at(handle).class).1
    }

    pub(crate) fn target(&self, handle: Handle) -> Target {
        let request = self.at(handle);
        (request.fid, request.kind, self.archive_id(handle))
    }

    /// Returns when the request was admitted, in nanoseconds on the monotonic clock. Requests of one priority
    /// class are ordered by this time.
    pub(crate) fn waiting_since(&self, handle: Handle) -> u64 {
        self.at(handle).queued.0
    }

    /// Returns the number of bytes that the request needs in a mover's buffer.
    pub(crate) fn buffer_bytes(&self, handle: Handle) -> u64 {
        ITEM_BYTES + self.sent_data(handle).len() as u64
    }

    /// Builds the request's item with the user's data, as the store and the MDT need it.
    pub(crate) fn item(&self, handle: Handle) -> ActionItem {
        self.item_with_data(handle, &self.data.at(self.at(handle).data).bytes)
    }

    /// Builds the request's item with the data that movers receive, which a host mapping may have rewritten.
    pub(crate) fn item_for_mover(&self, handle: Handle) -> ActionItem {
        self.item_with_data(handle, self.sent_data(handle))
    }

    fn item_with_data(&self, handle: Handle, data: &[u8]) -> ActionItem {
        let request = self.at(handle);
        let (archive_id, flags) = *self.headers.at(request.class);
        let rare = self.rare(handle);

        ActionItem {
            action: request.kind.action(),
            fid: request.fid,
            dfid: rare.map_or(request.fid, |rare| rare.dfid),
            extent_offset: rare.map_or(0, |rare| rare.extent_offset),
            extent_length: rare.map_or(u64::MAX, |rare| rare.extent_length),
            cookie: request.cookie,
            gid: rare.map_or(0, |rare| rare.gid),
            archive_id,
            flags,
            data: data.into(),
            timestamp: request.timestamp,
            extra: rare.map_or_else(Box::default, |rare| rare.extra.clone()),
        }
    }

    /// Sets flags of a request, such as [`STORED`].
    pub(crate) fn set_flags(&mut self, handle: Handle, bits: u16) {
        self.assign_flags(handle, bits, true);
    }

    pub(crate) fn clear_flags(&mut self, handle: Handle, bits: u16) {
        self.assign_flags(handle, bits, false);
    }

    /// Sets the flags if `on` is true, and clears them otherwise.
    pub(crate) fn assign_flags(&mut self, handle: Handle, bits: u16, on: bool) {
        self.slab.at_mut(handle).set(bits, on);
    }

    /// Moves a request to another class, and returns its old class. The request must not be in a queue.
    pub(crate) fn set_class(&mut self, handle: Handle, class: ClassId) -> ClassId {
        let old = std::mem::replace(&mut self.slab.at_mut(handle).class, class);
        *self.headers.at_mut(class) = *self.headers.at(old);
        old
    }

    /// Returns the next sequence number. Sequence numbers order state changes of requests, queries to the
    /// MDTs, and connections.
    pub(crate) fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    /// Returns the most recently issued sequence number.
    pub(crate) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Sets the state of a request and gives it a new sequence number.
    pub(crate) fn enter(&mut self, handle: Handle, state: State) {
        let state_sequence = self.next_sequence();
        let request = self.slab.at_mut(handle);
        request.state = state;
        request.state_sequence = state_sequence;
    }

    /// Marks a waiting request as detached (neither waiting nor running). If another component has the
    /// request in a queue, that component must remove it from the queue.
    pub(crate) fn leave(&mut self, handle: Handle) {
        let request = self.slab.at_mut(handle);
        match std::mem::replace(&mut request.state, State::Detached) {
            State::WaitsForFile => {
                self.file_waits.remove(&(request.fid, request.class, request.timestamp, handle));
            }
            State::AwaitingClaim => {
                self.move_bookmarks(handle);
                self.slab.unlink(&mut self.awaiting_claim, handle);
            }
            State::Detached | State::Running | State::Free => {
                unreachable!("only a waiting request can be detached")
            }
            _ => {}
        }
    }

    /// Holds a request back until movers have had time to claim it. The request must be in `State::Detached`.
    pub(crate) fn hold_for_claims(&mut self, handle: Handle) {
        self.enter(handle, State::AwaitingClaim);
        self.slab.insert_before(&mut self.awaiting_claim, Handle::NONE, handle);
    }

    pub(crate) fn awaiting_claim(&self) -> List {
        self.awaiting_claim
    }

    /// Remembers a request that must be stored when the store has free space again.
    pub(crate) fn persist_later(&mut self, handle: Handle) {
        self.unpersisted.insert(handle);
    }

    pub(crate) fn has_unpersisted(&self) -> bool {
        !self.unpersisted.is_empty()
    }

    pub(crate) fn take_unpersisted(&mut self) -> Option<Handle> {
        self.unpersisted.pop_first()
    }

    /// Fills in the gauges of the table.
    pub(crate) fn count(&self, counts: &mut Counters) {
        counts.waiting_for_file = self.file_waits.len() as u64;
        counts.different_data = self.data.len() as u64;
        counts.unpersisted = self.unpersisted.len() as u64;
    }
}
