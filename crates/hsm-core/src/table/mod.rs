//! The requests, their data, and the rule that one request runs per file.
//!
//! Other parts may read a [`Request`]; only the table changes it. Classes and movers are only ids here.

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

use by_file::ByFile;
use coordinatool_hsm_protocol::action::{ActionItem, Target};
use data::DataTable;
pub(super) use data::{NO_REPORT, Place};
pub(super) use file_order::FileWait;
pub(super) use hints::{Mapped, find_tag, fits_data, hint_value, map_hosts, report_name, without_nuls};
use lustreapi_sys::Fid;
pub(super) use request::{
    ASSIGNED, CANCELLING, CLAIMED, ENDED_BEFORE, LISTED, LOST_AT_MDT, MOVED, RECOVERED, REDELIVERED,
    REJOINED, REPORTED, Request, STORED, State, UNACKNOWLEDGED,
};
use request::{Few, Rare};
use rustc_hash::FxHashMap;
pub(super) use slab::List;
use slab::RequestSlab;
pub(super) use walks::{Bookmark, Cursor};

use crate::collections::SideTable;
use crate::counters::Counters;
use crate::ids::{ClassId, Handle};

/// What a mover's buffer must hold for one item besides its data (C 0.4: `struct hsm_action_item` twice).
pub const ITEM_BYTES: u64 = 144;

/// All requests.
#[derive(Debug, Default)]
pub(super) struct Table {
    slab: RequestSlab,
    by_file: ByFile,
    /// (cookie, data FID) of requests whose data FID is not the file's own.
    aliases: FxHashMap<(u64, Fid), Handle>,
    /// What runs and has data FIDs other than the file's own, by these.
    running: FxHashMap<Fid, Few>,
    rare: FxHashMap<Handle, Box<Rare>>,
    /// Archive id and `hal_flags`, which the requests of a class have in common.
    headers: SideTable<ClassId, (u32, u64)>,
    pub data: DataTable,
    /// What runs for each file.
    busy: FxHashMap<Fid, Few>,
    file_waits: BTreeSet<FileWait>,
    /// The request of each file and class that may go next.
    released: FxHashMap<(Fid, ClassId), Handle>,
    settling: List,
    /// Requests that the store could not take.
    unpersisted: BTreeSet<Handle>,
    /// Where walks along lists go on; `None` for an unused entry.
    bookmarks: Vec<Option<Handle>>,
    sequence: u64,
}

impl Table {
    pub fn len(&self) -> u64 {
        self.slab.len()
    }

    /// Handles below this were given out at some time.
    pub fn capacity(&self) -> u32 {
        self.slab.capacity()
    }

    pub fn archive_id(&self, handle: Handle) -> u32 {
        self.headers.at(self.at(handle).class).0
    }

    /// `hal_flags`.
    pub fn flags(&self, handle: Handle) -> u64 {
        self.headers.at(self.at(handle).class).1
    }

    pub fn target(&self, handle: Handle) -> Target {
        let request = self.at(handle);
        (request.fid, request.kind, self.archive_id(handle))
    }

    /// By what time requests of one priority class are ordered.
    pub fn due(&self, handle: Handle) -> u64 {
        self.at(handle).queued.0
    }

    /// Bytes that the request needs in a mover's buffer.
    pub fn cost(&self, handle: Handle) -> u64 {
        ITEM_BYTES + self.sent_data(handle).len() as u64
    }

    /// The request as a mover or the store is to see it.
    pub fn item(&self, handle: Handle, original: bool) -> ActionItem {
        let request = self.at(handle);
        let (archive_id, flags) = *self.headers.at(request.class);
        let rare = self.rare(handle);
        let data = if original { &*self.data.at(request.data).bytes } else { self.sent_data(handle) };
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

    /// Sets or clears marks of a request, such as [`STORED`].
    pub fn set(&mut self, handle: Handle, bits: u16, on: bool) {
        self.slab.at_mut(handle).set(bits, on);
    }

    /// Moves a request that is in no queue to another class. Returns the old one.
    pub fn set_class(&mut self, handle: Handle, class: ClassId) -> ClassId {
        let old = std::mem::replace(&mut self.slab.at_mut(handle).class, class);
        *self.headers.at_mut(class) = *self.headers.at(old);
        old
    }

    /// A number that tells what happened later from what happened earlier: moves of requests, questions, connections.
    pub fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    /// The last sequence number given out.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// A request is in this state from now on.
    pub fn enter(&mut self, handle: Handle, state: State) {
        let linked = self.next_sequence();
        let request = self.slab.at_mut(handle);
        request.state = state;
        request.linked = linked;
    }

    /// A request waits no more; it is loose. Whoever has it in a queue of its own takes it out of that.
    pub fn leave(&mut self, handle: Handle) {
        let request = self.slab.at_mut(handle);
        match std::mem::replace(&mut request.state, State::Loose) {
            State::WaitsForFile => {
                self.file_waits.remove(&(request.fid, request.class, request.timestamp, handle));
            }
            State::Settling => {
                self.move_bookmarks(handle);
                self.slab.unlink(&mut self.settling, handle);
            }
            State::Loose | State::Running | State::Free => {
                unreachable!("a request that does not wait leaves no queue")
            }
            _ => {}
        }
    }

    /// A loose request waits until movers have had time to claim it.
    pub fn let_settle(&mut self, handle: Handle) {
        self.enter(handle, State::Settling);
        self.slab.insert_before(&mut self.settling, Handle::NONE, handle);
    }

    pub fn settling(&self) -> List {
        self.settling
    }

    /// The store is full: it is to get this request when it has room.
    pub fn persist_later(&mut self, handle: Handle) {
        self.unpersisted.insert(handle);
    }

    pub fn has_unpersisted(&self) -> bool {
        !self.unpersisted.is_empty()
    }

    pub fn take_unpersisted(&mut self) -> Option<Handle> {
        self.unpersisted.pop_first()
    }

    /// Fills in the gauges of the table.
    pub fn count(&self, counts: &mut Counters) {
        counts.waiting_for_file = self.file_waits.len() as u64;
        counts.different_data = self.data.len() as u64;
        counts.unpersisted = self.unpersisted.len() as u64;
    }
}
