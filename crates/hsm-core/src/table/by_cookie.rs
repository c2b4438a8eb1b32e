//! An index of the requests by MDT and cookie.
//!
//! A cookie is unique only on its MDT, and only until that MDT restarts. If two requests have the same one,
//! the index keeps the later request.

use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_hsm_protocol::index::{Index, near};

use super::slab::RequestSlab;
use crate::ids::{Handle, Id};

/// `FID_SEQ_NORMAL`, the first sequence that Lustre gives to a server.
const FIRST_SEQUENCE: u64 = 0x2_0000_0400;
/// `LUSTRE_SEQ_SUPER_WIDTH`. A server gets its sequences in ranges of this size (`__seq_server_alloc_super`),
/// and needs a second range only after a billion client mounts.
const SEQUENCES_PER_RANGE: u64 = 1 << 30;

/// A cookie and its MDT. The MDT is identified by its range of FID sequences.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct MdtCookie {
    range: u64,
    cookie: u64,
}

impl MdtCookie {
    fn of(key: RequestKey) -> Self {
        Self { range: key.fid.seq.wrapping_sub(FIRST_SEQUENCE) / SEQUENCES_PER_RANGE, cookie: key.cookie }
    }

    fn hash(self) -> u64 {
        near((self.range, self.cookie >> 4), self.cookie as u8)
    }
}

#[derive(Debug, Default)]
pub(super) struct ByCookie(Index);

impl ByCookie {
    /// Returns the request that has the cookie of `key` on the same MDT.
    pub(super) fn find(&self, slab: &RequestSlab, key: RequestKey) -> Option<Handle> {
        let wanted = MdtCookie::of(key);
        let is_match = |handle| MdtCookie::of(slab.at(Handle::new(handle)).key()) == wanted;
        self.0.find(wanted.hash(), is_match).map(Handle::new)
    }

    pub(super) fn insert(&mut self, slab: &RequestSlab, handle: Handle) {
        let key = slab.at(handle).key();
        if let Some(earlier) = self.find(slab, key) {
            self.remove(slab, earlier);
        }
        self.0.insert(MdtCookie::of(key).hash(), handle.raw());
    }

    /// Does nothing if the request is not in the index.
    pub(super) fn remove(&mut self, slab: &RequestSlab, handle: Handle) {
        self.0.remove(MdtCookie::of(slab.at(handle).key()).hash(), handle.raw());
    }
}
