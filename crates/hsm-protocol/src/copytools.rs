//! The copytools that are registered at the MDTs, by the UUID of their client mount.
//!
//! The daemon adopts the requests of a copytool that is not listed, so a listing that is not fully understood
//! must never make a copytool look absent.

use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of copytools per listing, to bound memory use.
const MAX_COPYTOOLS: usize = 16_384;
/// `UUID_MAX` in lustre_user.h, without the NUL.
pub const MAX_UUID_BYTES: usize = 39;

/// The registered copytools that a listing shows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Copytools {
    mdts: BTreeSet<u32>,
    /// The number of requests that the MDTs have sent to each copytool since it registered.
    sent: BTreeMap<Box<str>, u64>,
    /// Whether a line was invalid or a limit was reached, so that a copytool may be missing from `sent`.
    is_incomplete: bool,
}

impl Copytools {
    /// Records that the listing has the `hsm/agents` of the MDT with this index.
    pub fn add_mdt(&mut self, index: u32) {
        self.mdts.insert(index);
    }

    /// Records that a line of the listing was invalid. It may have named a copytool.
    pub fn note_invalid_line(&mut self) {
        self.is_incomplete = true;
    }

    /// Adds a copytool, with the number of requests that one MDT has sent to it.
    pub fn add(&mut self, uuid: &str, sent: u64) {
        if self.sent.len() >= MAX_COPYTOOLS && !self.sent.contains_key(uuid) {
            self.is_incomplete = true;
            return;
        }
        let total = self.sent.entry(uuid.into()).or_insert(0);
        *total = total.wrapping_add(sent);
    }

    /// Adds the copytools from `other`, which was parsed from the listing of other MDTs.
    pub fn merge(&mut self, other: &Self) {
        self.mdts.extend(&other.mdts);
        self.is_incomplete |= other.is_incomplete;
        other.sent.iter().for_each(|(uuid, sent)| self.add(uuid, *sent));
    }

    /// Returns the indexes of the MDTs whose `hsm/agents` is in the listing.
    pub fn mdts(&self) -> &BTreeSet<u32> {
        &self.mdts
    }

    /// Returns the UUIDs of the registered copytools.
    pub fn uuids(&self) -> impl Iterator<Item = &str> {
        self.sent.keys().map(|uuid| &**uuid)
    }

    /// Returns how many requests the MDTs have sent to a copytool, or `None` if it is not listed.
    pub fn request_count_of(&self, uuid: &str) -> Option<u64> {
        self.sent.get(uuid).copied()
    }

    /// Returns whether the listing proves that [`Self::mdts`] have a copytool on this client, and no other.
    pub fn has_only(&self, uuid: &str) -> bool {
        !self.is_incomplete && self.uuids().eq([uuid])
    }

    /// Returns whether the listing proves that this client has no copytool on any of [`Self::mdts`].
    pub fn is_absent(&self, uuid: &str) -> bool {
        !self.mdts.is_empty() && !self.is_incomplete && !self.sent.contains_key(uuid)
    }
}
