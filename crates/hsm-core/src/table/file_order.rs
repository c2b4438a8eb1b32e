//! Serializes the requests for one file: while one runs, the others wait and then run one after another.
//!
//! Archives and removes also keep the order in which their MDT accepted them, which is that of their cookies.
//!
//! A *class* is a FIFO queue of requests that every scheduling decision treats alike. A request is *detached*
//! while it is neither waiting nor running, which never outlasts one event.

use std::ops::{Bound, RangeInclusive};

use coordinatool_hsm_protocol::action::{Kind, RequestKey};
use lustreapi_sys::Fid;

use super::Table;
use super::request::{NEXT_FOR_FILE, Request, State, UNCONFIRMED_BY_MDT};
use crate::ids::{ClassId, Handle, Id};

/// The maximum number of requests for one file that are examined.
pub(crate) const MAX_REQUESTS_PER_FILE: usize = 64;

/// A request that waits for its file, as (file, class, timestamp, handle).
pub(crate) type FileWait = (Fid, ClassId, i64, Handle);

impl Table {
    /// Returns the running requests for a file.
    pub(crate) fn running_for(&self, fid: Fid) -> impl Iterator<Item = &Request> {
        self.running_by_file.get(&fid).into_iter().flatten().map(|&handle| self.at(handle))
    }

    /// Returns whether a running request for the file blocks a request of this kind. A restore never waits
    /// for an archive, because the archive may itself be blocked reading the released file. Nor does it wait for a
    /// stalled remove, which cannot begin while the file is released.
    pub(crate) fn is_blocked_by_file(&self, fid: Fid, kind: Kind) -> bool {
        let Some(running) = self.running_by_file.get(&fid) else {
            return false;
        };
        let blocks_restore = |other: Handle| self.at(other).kind != Kind::Archive && !self.is_stalled(other);
        running.iter().any(|&other| kind != Kind::Restore || blocks_restore(other))
    }

    /// Returns whether a request must wait for a running or an older request for its file.
    pub(crate) fn must_wait_for_file(&self, handle: Handle) -> bool {
        let request = self.at(handle);
        self.by_file.has_several(request.fid)
            && (self.is_blocked_by_file(request.fid, request.kind)
                || self.predecessors(handle).next().is_some())
    }

    /// Iterates over the older removes of an ARCHIVE's file, or the older archives of a REMOVE's file.
    pub(crate) fn predecessors(&self, handle: Handle) -> impl Iterator<Item = Handle> {
        let request = self.at(handle);
        let opposite = match request.kind {
            Kind::Archive => Some(Kind::Remove),
            Kind::Remove => Some(Kind::Archive),
            Kind::Restore => None,
        };
        opposite.into_iter().flat_map(|kind| self.requests_of(request.fid, kind, 0..=request.cookie))
    }

    /// Iterates over the requests of this kind that the MDT has accepted for the file after the request
    /// `key`. A request from a saved list does not count until its MDT has confirmed it.
    pub(crate) fn newer_requests(&self, key: RequestKey, kind: Kind) -> impl Iterator<Item = Handle> {
        let newer = self.requests_of(key.fid, kind, key.cookie.saturating_add(1)..=u64::MAX);
        newer.filter(|&handle| !self.at(handle).has(UNCONFIRMED_BY_MDT))
    }

    /// Returns whether a mover may be running an ARCHIVE of the request's file. Any other ARCHIVE of the file
    /// counts even while it is waiting, because a mover that has not reconnected yet may be running it.
    pub(crate) fn may_have_running_archive(&self, handle: Handle) -> bool {
        let fid = self.at(handle).fid;
        self.running_for(fid).any(|request| request.kind == Kind::Archive)
            || self.requests_of(fid, Kind::Archive, 0..=u64::MAX).any(|archive| archive != handle)
    }

    pub(crate) fn has_several_restores(&self, fid: Fid) -> bool {
        self.by_file.has_several(fid) && self.requests_of(fid, Kind::Restore, 0..=u64::MAX).nth(1).is_some()
    }

    /// Returns the running ARCHIVEs of the file if the file also has a RESTORE. These ARCHIVEs block when
    /// they read the released file.
    pub(crate) fn archives_awaiting_restore(&self, fid: Fid) -> Vec<Handle> {
        if !self.by_file.has_several(fid)
            || self.requests_of(fid, Kind::Restore, 0..=u64::MAX).next().is_none()
        {
            return Vec::new();
        }
        let running = self.running_by_file.get(&fid).into_iter().flatten().copied();
        running.filter(|&handle| self.at(handle).kind == Kind::Archive).collect()
    }

    fn requests_of(
        &self,
        fid: Fid,
        kind: Kind,
        cookies: RangeInclusive<u64>,
    ) -> impl Iterator<Item = Handle> {
        let examined = self.by_file.within(&self.slab, fid, cookies).take(MAX_REQUESTS_PER_FILE);
        examined.filter(move |&handle| self.at(handle).kind == kind)
    }

    /// Sets a detached request aside to wait for its file.
    pub(crate) fn wait_for_file(&mut self, handle: Handle) {
        self.enter(handle, State::WaitsForFile);
        let request = self.at(handle);
        self.file_waits.insert((request.fid, request.class, request.timestamp, handle));
    }

    /// Iterates over the requests that wait for their files, starting at `from`.
    pub(crate) fn file_waits_from(&self, from: Bound<FileWait>) -> impl Iterator<Item = FileWait> {
        self.file_waits.range((from, Bound::Unbounded)).copied()
    }

    /// Detaches and returns a request that has waited for the file and is no longer blocked. The caller must
    /// queue it. Classes are searched in the order of their ids, starting at `from`.
    ///
    /// Only one request per file and class returns to its queue at a time. The others would only be set aside
    /// again as soon as it runs.
    pub(crate) fn take_next_file_waiter(&mut self, fid: Fid, mut from: ClassId) -> Option<Handle> {
        loop {
            let waiting = self
                .file_waits
                .range((fid, from, i64::MIN, Handle::FIRST)..=(fid, ClassId::NONE, i64::MAX, Handle::NONE));
            let &(_, class, _, _) = waiting.clone().next()?;

            // Requests can arrive in a different order from that of their cookies, so the first waiting
            // request may be blocked by one that arrived later.
            let unblocked = waiting
                .take_while(|&&(_, other_class, _, _)| other_class == class)
                .take(MAX_REQUESTS_PER_FILE)
                .map(|&(_, _, _, handle)| handle)
                .find(|&handle| !self.must_wait_for_file(handle));

            if let Some(handle) = unblocked
                && self.next_of_file(fid, class).is_none()
            {
                self.leave(handle);
                self.next_for_file.insert((fid, class), handle);
                self.set_flags(handle, NEXT_FOR_FILE);
                return Some(handle);
            }
            from = class.advanced(1);
        }
    }

    /// Returns the request that runs next for this file and class. The file's other requests of that class
    /// wait behind it.
    pub(crate) fn next_of_file(&self, fid: Fid, class: ClassId) -> Option<Handle> {
        self.next_for_file.get(&(fid, class)).copied()
    }

    /// Clears the [`NEXT_FOR_FILE`] flag of a request that leaves its queue, so that it no longer blocks the
    /// next request for its file. Returns whether the flag was set.
    pub(crate) fn give_up_file_turn(&mut self, handle: Handle) -> bool {
        let request = self.slab.at_mut(handle);
        if !request.has(NEXT_FOR_FILE) {
            return false;
        }
        request.set(NEXT_FOR_FILE, false);
        let fid = request.fid;
        let class = request.class;
        self.next_for_file.remove(&(fid, class));
        true
    }
}
