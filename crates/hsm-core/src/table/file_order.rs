//! One running request for a file: the others wait for it, and go one after the other.

use std::ops::Bound;

use coordinatool_hsm_protocol::action::Kind;
use lustreapi_sys::Fid;

use super::Table;
use super::request::{RELEASED, Request, State};
use crate::ids::{ClassId, Handle, Id};

/// A request that waits for its file: (file, class, timestamp, request).
pub type FileWait = (Fid, ClassId, i64, Handle);

impl Table {
    /// What runs for a file.
    pub fn running_for(&self, fid: Fid) -> impl Iterator<Item = &Request> {
        self.busy.get(&fid).into_iter().flatten().map(|&handle| self.at(handle))
    }

    /// Whether something that runs for the file keeps a request of this kind waiting. A restore never waits for an
    /// archive: that may be blocked itself, reading the released file.
    pub fn is_kept_by_file(&self, fid: Fid, kind: Kind) -> bool {
        let Some(running) = self.busy.get(&fid) else {
            return false;
        };
        running.iter().any(|&other| !(kind == Kind::Restore && self.at(other).kind == Kind::Archive))
    }

    /// A loose request waits for its file.
    pub fn wait_for_file(&mut self, handle: Handle) {
        self.enter(handle, State::WaitsForFile);
        let request = self.at(handle);
        self.file_waits.insert((request.fid, request.class, request.timestamp, handle));
    }

    /// What waits for its file, from here on.
    pub fn file_waits_from(&self, from: Bound<FileWait>) -> impl Iterator<Item = FileWait> {
        self.file_waits.range((from, Bound::Unbounded)).copied()
    }

    /// Lets the first request go that waits for a file and may, of this class or a later one. It is loose then.
    pub fn release_next(&mut self, fid: Fid, mut class: ClassId) -> Option<Handle> {
        loop {
            let &(_, of, _, handle) = self
                .file_waits
                .range((fid, class, i64::MIN, Handle::FIRST)..=(fid, ClassId::NONE, i64::MAX, Handle::NONE))
                .next()?;
            if self.next_of_file(fid, of).is_none() && !self.is_kept_by_file(fid, self.at(handle).kind) {
                self.leave(handle);
                self.released.insert((fid, of), handle);
                self.set(handle, RELEASED, true);
                return Some(handle);
            }
            class = of.advanced(1);
        }
    }

    /// The request of a file and class that was let go, and keeps the others waiting.
    pub fn next_of_file(&self, fid: Fid, class: ClassId) -> Option<Handle> {
        self.released.get(&(fid, class)).copied()
    }

    /// The request was let go for its file and leaves the queue: whatever comes of it, it no longer keeps the next one.
    /// Returns whether it did.
    pub fn clear_released(&mut self, handle: Handle) -> bool {
        let request = self.slab.at_mut(handle);
        if !request.has(RELEASED) {
            return false;
        }
        request.set(RELEASED, false);
        let fid = request.fid;
        let class = request.class;
        self.released.remove(&(fid, class));
        true
    }
}
