//! An index of requests by file and cookie.
//!
//! The first request of each file is in a hash index, and any further requests are in an ordered map. A file
//! with very many requests is therefore no more expensive than others. Most files have one request, which a
//! single hash lookup finds.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use coordinatool_hsm_protocol::index::{Index, Near};
use lustreapi_sys::Fid;

use super::slab::RequestSlab;
use crate::ids::{Handle, Id};

#[derive(Debug, Default)]
pub(super) struct ByFile {
    first: Index,
    others: BTreeMap<(Fid, u64), Handle>,
}

impl ByFile {
    fn first(&self, slab: &RequestSlab, fid: Fid) -> Option<Handle> {
        self.first.find(fid.near(), |at| slab.at(Handle::new(at)).fid == fid).map(Handle::new)
    }

    /// Returns the request with this FID and cookie.
    pub(super) fn find(&self, slab: &RequestSlab, fid: Fid, cookie: u64) -> Option<Handle> {
        let first = self.first(slab, fid)?;
        if slab.at(first).cookie == cookie {
            return Some(first);
        }
        self.others.get(&(fid, cookie)).copied()
    }

    /// Adds a request that is not in the index yet.
    pub(super) fn insert(&mut self, slab: &RequestSlab, handle: Handle) {
        let request = slab.at(handle);
        if self.first(slab, request.fid).is_some() {
            self.others.insert((request.fid, request.cookie), handle);
        } else {
            self.first.insert(request.fid.near(), handle.raw());
        }
    }

    /// Removes a request that is in the index.
    pub(super) fn remove(&mut self, slab: &RequestSlab, handle: Handle) {
        let fid = slab.at(handle).fid;
        let cookie = slab.at(handle).cookie;
        if !self.first.remove(fid.near(), handle.raw()) {
            self.others.remove(&(fid, cookie));
            return;
        }
        let next = self.others.range((fid, 0)..=(fid, u64::MAX)).next().map(|(&key, &next)| (key, next));
        if let Some((key, next)) = next {
            self.others.remove(&key);
            self.first.insert(fid.near(), next.raw());
        }
    }

    /// Returns whether the file has more than one request. This needs no hash lookup.
    pub(super) fn has_several(&self, fid: Fid) -> bool {
        self.others.range((fid, 0)..=(fid, u64::MAX)).next().is_some()
    }

    /// Iterates over the requests for a file that have one of these cookies.
    pub(super) fn within(
        &self,
        slab: &RequestSlab,
        fid: Fid,
        cookies: RangeInclusive<u64>,
    ) -> impl Iterator<Item = Handle> {
        let first = self.first(slab, fid).filter(|&handle| cookies.contains(&slab.at(handle).cookie));
        let others = self.others.range((fid, *cookies.start())..=(fid, *cookies.end()));
        first.into_iter().chain(others.map(|(_, &handle)| handle))
    }

    /// Returns up to `max_count` requests for a file.
    pub(super) fn all(&self, slab: &RequestSlab, fid: Fid, max_count: usize) -> Vec<Handle> {
        self.within(slab, fid, 0..=u64::MAX).take(max_count).collect()
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_base::time::Mono;
    use coordinatool_hsm_protocol::action::{Action, ActionItem, Kind};

    use super::*;
    use crate::ids::ClassId;
    use crate::table::Table;

    fn item(oid: u32, cookie: u64) -> ActionItem {
        let fid = Fid::new(0x2_0000_0401, oid, 0);
        ActionItem { timestamp: 1, ..ActionItem::new(Action::Archive, fid, cookie, 1) }
    }

    #[test]
    fn a_file_has_all_its_requests_and_no_others() {
        let mut requests = Table::default();
        let mut known = Vec::new();
        for oid in 1..=50 {
            for cookie in 0..u64::from(oid % 4) {
                let data = requests.data.intern(b"", false);
                let handle = requests.add(&item(oid, cookie), Kind::Archive, Mono(0), ClassId::FIRST, data);
                known.push((oid, handle));
            }
        }
        while !known.is_empty() {
            for oid in 1..=50 {
                let mut want: Vec<_> = known.iter().filter(|k| k.0 == oid).map(|k| k.1).collect();
                let mut got = requests.of_file(Fid::new(0x2_0000_0401, oid, 0), 10);
                want.sort_unstable();
                got.sort_unstable();
                assert_eq!(got, want, "{oid}");
            }
            // Alternate between removing the first, the last and a middle request.
            let at = [0, known.len() - 1, known.len() / 2][known.len() % 3];
            let (_, handle) = known.remove(at);
            requests.remove(handle);
        }
        assert_eq!(requests.by_file.others.len(), 0);
    }
}
