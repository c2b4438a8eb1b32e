//! Adds, finds, starts, stops and removes requests in the table.

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{ActionItem, Kind, RequestKey};
use lustreapi_sys::Fid;
use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use super::Table;
use super::request::{
    CLAIMED_BY_MOVER, HAS_RARE_FIELDS, HandleList, MOVER_RECONNECTED, RareFields, Request, STORED, State,
    UNKNOWN_TO_MDT,
};
use crate::ids::{ClassId, DataId, Handle, MoverId};

impl Table {
    pub(crate) fn at(&self, handle: Handle) -> &Request {
        self.slab.at(handle)
    }

    /// Returns the request with this cookie and FID.
    pub(crate) fn find(&self, key: RequestKey) -> Option<Handle> {
        self.by_file.find(&self.slab, key.fid, key.cookie)
    }

    /// Returns the request that has this cookie, and that has or once had this data FID.
    pub(crate) fn find_alias(&self, cookie: u64, dfid: Fid) -> Option<Handle> {
        self.aliases.get(&(cookie, dfid)).copied()
    }

    /// Returns the request with this cookie whose file FID or, failing that, data FID is `fid`.
    pub(crate) fn find_any(&self, cookie: u64, fid: Fid) -> Option<Handle> {
        self.find(RequestKey { cookie, fid }).or_else(|| self.find_alias(cookie, fid))
    }

    /// Returns the latest request that has the cookie of `key` on the same MDT.
    pub(crate) fn find_by_cookie(&self, key: RequestKey) -> Option<Handle> {
        self.by_cookie.find(&self.slab, key)
    }

    /// Returns up to `max_count` requests for the file with this FID.
    pub(crate) fn of_file(&self, fid: Fid, max_count: usize) -> Vec<Handle> {
        self.by_file.all(&self.slab, fid, max_count)
    }

    /// Returns the request that `mover` is running, given the cookie and data FID that the mover reported.
    pub(crate) fn find_running(&self, cookie: u64, dfid: Fid, mover: MoverId) -> Option<Handle> {
        self.find_any(cookie, dfid)
            .filter(|&handle| self.runs_on(handle, mover))
            .or_else(|| self.find_alias(cookie, dfid).filter(|&handle| self.runs_on(handle, mover)))
            .or_else(|| self.find_truncated(cookie, dfid, mover))
    }

    fn runs_on(&self, handle: Handle, mover: MoverId) -> bool {
        let request = self.at(handle);
        request.state == State::Running && request.mover == mover
    }

    /// Returns the request that `mover` is running under this FID or data FID, comparing only the low 32 bits
    /// of the cookie. Movers with the C library truncate cookies.
    fn find_truncated(&self, cookie: u64, dfid: Fid, mover: MoverId) -> Option<Handle> {
        let mut running = self
            .running_by_file
            .get(&dfid)
            .into_iter()
            .chain(self.running_by_data_fid.get(&dfid))
            .flatten()
            .copied();
        running.find(|&handle| {
            let request = self.at(handle);
            request.mover == mover && request.cookie as u32 == cookie as u32
        })
    }

    /// Adds a new request and returns its handle. The request is left detached: the caller must queue or
    /// start it.
    ///
    /// No request with the same FID and cookie may be in the table. The request takes over the caller's
    /// references to `class` and `data`. `queued` is its time of admission.
    pub(crate) fn add(
        &mut self,
        item: &ActionItem,
        kind: Kind,
        queued: Mono,
        class: ClassId,
        data: DataId,
    ) -> Handle {
        // The entry keeps its generation, by which stale handles are detected.
        let handle = self.slab.allocate();
        let ActionItem { cookie, fid, timestamp, .. } = *item;
        let request = self.slab.at_mut(handle);
        *request = Request {
            cookie,
            fid,
            timestamp,
            queued,
            class,
            data,
            kind,
            state_sequence: 0,
            state: State::Detached,
            ..*request
        };

        // All requests of a class (a queue) have the same archive id and flags, so these are stored with the
        // class.
        *self.headers.at_mut(class) = (item.archive_id, item.flags);
        self.by_file.insert(&self.slab, handle);
        self.by_cookie.insert(&self.slab, handle);

        self.keep_rare_fields(handle, item);
        handle
    }

    /// Keeps the fields of a new request that differ from their usual values. Most requests concern a whole
    /// file under its own FID, and need no entry in the side table.
    fn keep_rare_fields(&mut self, handle: Handle, item: &ActionItem) {
        let is_usual = item.dfid == item.fid
            && item.extent_offset == 0
            && item.extent_length == u64::MAX
            && item.gid == 0
            && item.extra.is_empty();
        if is_usual {
            return;
        }

        self.rare.insert(handle, RareFields::of(item));
        self.slab.at_mut(handle).set(HAS_RARE_FIELDS, true);
        // A mover may report the request under its data FID.
        if item.dfid != item.fid {
            self.aliases.entry((item.cookie, item.dfid)).or_insert(handle);
        }
    }

    /// Records an additional data FID of a request.
    pub(crate) fn add_alias(&mut self, handle: Handle, dfid: Fid) {
        const MAX_ALIASES: usize = 8;
        let request = self.slab.at_mut(handle);
        let Request { cookie, fid, kind, state, .. } = *request;
        if dfid == fid {
            return;
        }

        request.set(HAS_RARE_FIELDS, true);
        let usual = || RareFields::of(&ActionItem::new(kind.action(), fid, cookie, 0));
        let rare = self.rare.entry(handle).or_insert_with(usual);
        if rare.dfid == dfid || rare.aliases.contains(&dfid) || rare.aliases.len() >= MAX_ALIASES {
            return;
        }

        rare.aliases.push(dfid);
        self.aliases.entry((cookie, dfid)).or_insert(handle);
        if state == State::Running {
            self.running_by_data_fid.entry(dfid).or_default().push(handle);
        }
    }

    pub(crate) fn rare(&self, handle: Handle) -> Option<&RareFields> {
        if !self.at(handle).has(HAS_RARE_FIELDS) {
            return None;
        }
        self.rare.get(&handle).map(|rare| &**rare)
    }

    pub(crate) fn dfid(&self, handle: Handle) -> Fid {
        self.rare(handle).map_or(self.at(handle).fid, |rare| rare.dfid)
    }

    /// Returns the request's data FIDs that differ from its file's FID.
    fn other_fids(&self, handle: Handle) -> SmallVec<[Fid; 2]> {
        let Some(rare) = self.rare(handle) else {
            return SmallVec::new();
        };
        let first = (rare.dfid != self.at(handle).fid).then_some(rare.dfid);
        first.into_iter().chain(rare.aliases.iter().copied()).collect()
    }

    /// Marks a request as running on `mover`.
    pub(crate) fn start(&mut self, handle: Handle, mover: MoverId, now: Mono) {
        self.give_up_file_turn(handle);
        self.enter(handle, State::Running);
        for fid in self.other_fids(handle) {
            self.running_by_data_fid.entry(fid).or_default().push(handle);
        }
        let request = self.slab.at_mut(handle);
        request.mover = mover;
        request.waited_ms =
            u32::try_from(now.0.saturating_sub(request.queued.0) / 1_000_000).unwrap_or(u32::MAX);
        self.running_by_file.entry(request.fid).or_default().push(handle);
    }

    /// Marks a running request as stalled, until it stops. Returns `false` if it was marked already.
    pub(crate) fn stall(&mut self, handle: Handle) -> bool {
        assert_eq!(self.at(handle).state, State::Running, "only a running request can stall");
        self.stalled.insert(handle)
    }

    pub(crate) fn is_stalled(&self, handle: Handle) -> bool {
        self.stalled.contains(&handle)
    }

    /// Takes a request from its mover. The request is then detached: neither waiting nor running.
    pub(crate) fn stop(&mut self, handle: Handle) {
        self.stalled.remove(&handle);
        for fid in self.other_fids(handle) {
            remove_from(&mut self.running_by_data_fid, fid, handle);
        }
        let request = self.slab.at_mut(handle);
        request.mover = MoverId::NONE;
        request.state = State::Detached;
        request.set(CLAIMED_BY_MOVER | MOVER_RECONNECTED | UNKNOWN_TO_MDT, false);
        remove_from(&mut self.running_by_file, request.fid, handle);
    }

    /// Removes a request, which must be in `State::Detached`.
    pub(crate) fn remove(&mut self, handle: Handle) {
        assert_eq!(self.at(handle).state, State::Detached, "only a detached request can be removed");
        let cookie = self.at(handle).cookie;
        if self.at(handle).has(HAS_RARE_FIELDS) {
            for dfid in self.other_fids(handle) {
                if self.aliases.get(&(cookie, dfid)) == Some(&handle) {
                    self.aliases.remove(&(cookie, dfid));
                }
            }
            self.rare.remove(&handle);
        }
        self.by_file.remove(&self.slab, handle);
        self.by_cookie.remove(&self.slab, handle);
        if !self.at(handle).has(STORED) {
            self.unpersisted.remove(&handle);
        }
        self.data.release(self.at(handle).data);
        self.slab.release(handle);
    }
}

fn remove_from(running: &mut FxHashMap<Fid, HandleList>, fid: Fid, handle: Handle) {
    if let Some(of_file) = running.get_mut(&fid) {
        of_file.retain(|other| *other != handle);
        if of_file.is_empty() {
            running.remove(&fid);
        }
    }
}

#[cfg(test)]
mod tests {

    use coordinatool_hsm_protocol::action::Action;

    use super::*;
    use crate::ids::Id;
    use crate::table::slab::List;

    fn item(cookie: u64, oid: u32, dfid: u32) -> ActionItem {
        let fid = |oid| Fid::new(0x2_0000_0401, oid, 0);
        ActionItem { dfid: fid(dfid), timestamp: 1, ..ActionItem::new(Action::Restore, fid(oid), cookie, 1) }
    }

    #[test]
    fn requests_are_found_by_key_alias_and_truncated_cookie() {
        let fid = |oid| Fid::new(0x2_0000_0401, oid, 0);
        let mut requests = Table::default();
        let add = |requests: &mut Table, item: &ActionItem| {
            let data = requests.data.intern(b"", false);
            requests.add(item, Kind::Restore, Mono(0), ClassId::FIRST, data)
        };
        let plain = add(&mut requests, &item(0xf_692f_08f6, 1, 1));
        let moved = add(&mut requests, &item(7, 2, 20));
        assert_eq!(requests.find(RequestKey { cookie: 7, fid: fid(2) }), Some(moved));
        assert_eq!(requests.find(RequestKey { cookie: 7, fid: fid(20) }), None);
        assert_eq!(requests.find_any(7, fid(20)), Some(moved));
        requests.start(plain, MoverId::new(3), Mono(0));
        assert_eq!(requests.find_truncated(0x692f_08f6, fid(1), MoverId::new(3)), Some(plain));
        assert_eq!(requests.find_truncated(0x692f_08f6, fid(1), MoverId::new(4)), None);
        assert_eq!(requests.find_truncated(0x692f_08f7, fid(1), MoverId::new(3)), None);
        assert_eq!(requests.find_truncated(0x692f_08f6, fid(10), MoverId::new(3)), None);
        requests.add_alias(plain, fid(10));
        assert_eq!(requests.find_truncated(0xffff_ffff_692f_08f6, fid(10), MoverId::new(3)), Some(plain));
        requests.stop(plain);
        assert_eq!(requests.find_truncated(0x692f_08f6, fid(10), MoverId::new(3)), None);
        requests.start(moved, MoverId::new(3), Mono(0));
        assert_eq!(requests.find_truncated(7, fid(20), MoverId::new(3)), Some(moved));
        requests.stop(moved);
        requests.remove(plain);
        requests.remove(moved);
        assert_eq!(requests.find_any(7, fid(20)), None);
        assert_eq!(requests.find_any(0xf_692f_08f6, fid(10)), None);
        assert_eq!(requests.slab.len(), 0);
        assert!(
            requests.aliases.is_empty()
                && requests.running_by_data_fid.is_empty()
                && requests.rare.is_empty()
        );
    }

    #[test]
    fn lists_keep_order_and_length() {
        let mut requests = Table::default();
        let handles: Vec<_> = (1..=4)
            .map(|n| {
                requests.add(
                    &item(n, n as u32, n as u32),
                    Kind::Restore,
                    Mono(0),
                    ClassId::FIRST,
                    DataId::FIRST,
                )
            })
            .collect();
        let mut list = List::default();
        requests.link(&mut list, Handle::NONE, handles[1]);
        requests.link(&mut list, Handle::NONE, handles[2]);
        requests.link(&mut list, handles[1], handles[0]);
        requests.link(&mut list, Handle::NONE, handles[3]);
        requests.slab.unlink(&mut list, handles[2]);
        requests.slab.insert_before(&mut list, handles[3], handles[2]);
        requests.slab.unlink(&mut list, handles[0]);
        requests.slab.insert_before(&mut list, handles[1], handles[0]);
        requests.slab.unlink(&mut list, handles[3]);
        requests.slab.insert_before(&mut list, Handle::NONE, handles[3]);
        let seen: Vec<_> = requests.list_from(list.head).collect();
        assert_eq!(seen, handles);
        assert_eq!((list.head, list.tail, list.len), (handles[0], handles[3], 4));
        for handle in seen {
            requests.slab.unlink(&mut list, handle);
        }
        assert_eq!(list, List::default());
    }
}
