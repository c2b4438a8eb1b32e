//! Serializes the requests for one file: while one runs, the others wait and then run one after another.

use std::ops::Bound;

use coordinatool_hsm_protocol::action::Kind;
use lustreapi_sys::Fid;

use super::Table;
use super::request::{RELEASED, Request, State};
use crate::ids::{ClassId, Handle, Id};

/// A request that waits for its file, as (file, class, timestamp, handle).
pub type FileWait = (Fid, ClassId, i64, Handle);

impl Table {
    /// Returns the running requests for a file.
    pub fn running_for(&self, fid: Fid) -> impl Iterator<Item = &Request> {
        self.busy.get(&fid).into_iter().flatten().map(|&handle| self.at(handle))
    }

    /// Returns whether a running request for the file blocks a request of this kind. A restore never waits
    /// for an archive, because the archive may itself be blocked reading the released file.
    pub fn is_blocked_by_file(&self, fid: Fid, kind: Kind) -> bool {
        let Some(running) = self.busy.get(&fid) else {
            return false;
        };
        running.iter().any(|&other| !(kind == Kind::Restore && self.at(other).kind == Kind::Archive))
    }

    /// Sets a detached request aside to wait for its file.
    pub fn wait_for_file(&mut self, handle: Handle) {
        self.enter(handle, State::WaitsForFile);
        let request = self.at(handle);
        self.file_waits.insert((request.fid, request.class, request.timestamp, handle));
    }

    /// Iterates over the requests that wait for their files, starting at `from`.
    pub fn file_waits_from(&self, from: Bound<FileWait>) -> impl Iterator<Item = FileWait> {
        self.file_waits.range((from, Bound::Unbounded)).copied()
    }

    /// Detaches and returns the first request that waits for the file and is no longer blocked, from `class`
    /// or a later class.
    pub fn release_next(&mut self, fid: Fid, mut class: ClassId) -> Option<Handle> {
        loop {
            let &(_, of, _, handle) = self
                .file_waits
                .range((fid, class, i64::MIN, Handle::FIRST)..=(fid, ClassId::NONE, i64::MAX, Handle::NONE))
                .next()?;
            if self.next_of_file(fid, of).is_none() && !self.is_blocked_by_file(fid, self.at(handle).kind) {
                self.leave(handle);
                self.released.insert((fid, of), handle);
                self.set(handle, RELEASED, true);
                return Some(handle);
            }
            class = of.advanced(1);
        }
    }

    /// Returns the request that was released for this file and class. The other requests of the class wait
    /// behind it.
    pub fn next_of_file(&self, fid: Fid, class: ClassId) -> Option<Handle> {
        self.released.get(&(fid, class)).copied()
    }

    /// Clears the [`RELEASED`] flag of a request that leaves its queue, so that it no longer blocks the next
    /// request for its file. Returns whether the flag was set.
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
