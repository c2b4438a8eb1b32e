//! The space that a file occupies on the OSTs, and how far the MDT's number for it can be trusted.
//!
//! The MDT's *lazy* block count is the one that a client had cached when it closed the file, and a later
//! close only raises it (`mdt_lsom_update`, lustre/mdt/mdt_som.c). A writer closes a file before its data has
//! reached the OSTs, so that count is often far too low. After a truncation it is 1.

use std::time::Duration;

use coordinatool_policy_api::time::Timestamp;
use lustreapi_sys::abi::HS_RELEASED;

use crate::file::Attributes;

/// If the MDT's lazy block count is at most this many bytes below the file's size, the file is assumed to
/// have no holes. This saves a query to the OSTs for each small file.
const MAX_ASSUMED_BYTES: u64 = 256 << 10;
/// The time after a write until the OSTs count the new blocks. Clients write dirty pages back after about 30
/// s, and ZFS includes them in the block count within another 5 s.
const WRITEBACK_TIME: Duration = Duration::from_secs(60);

/// The bytes in the blocks of a file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Allocation {
    /// The file was indexed by an earlier version of the engine, which stored no block counts.
    #[default]
    Unknown,
    /// The file was read so soon after a change that the OSTs may have lacked some of its data.
    Provisional(u64),
    Final(u64),
}

impl Allocation {
    /// Derives the allocation from the MDT's lazy block count. Returns `None` if the count is far below the
    /// size: only the OSTs can then show whether the file is sparse or compressed, or the count is outdated.
    pub fn from_lazy_blocks(lazy_bytes: u64, size: u64) -> Option<Self> {
        if size.saturating_sub(lazy_bytes) > MAX_ASSUMED_BYTES {
            return None;
        }
        Some(Self::Final(lazy_bytes.max(size)))
    }

    /// Derives the allocation from the number of bytes that the OSTs have just reported for `file`.
    pub fn from_osts(bytes: u64, file: &Attributes, now: Timestamp) -> Self {
        if bytes < file.size && file.may_await_writeback(now) {
            Self::Provisional(bytes)
        } else {
            Self::Final(bytes)
        }
    }
}

impl Attributes {
    /// Returns the bytes that the file's data occupies in Lustre, or `None` if they are unknown.
    pub fn allocated_bytes(&self) -> Option<u64> {
        // The MDT reports one block for a released file, so that `tar` does not take it for a hole
        // (`mdt_pack_attr2body`).
        if self.size == 0 || self.hsm.has(HS_RELEASED) {
            return Some(0);
        }
        match self.allocation {
            Allocation::Unknown => None,
            Allocation::Provisional(bytes) | Allocation::Final(bytes) => Some(bytes),
        }
    }

    /// Returns whether reading the file again would replace a provisional allocation by a final one.
    pub fn is_due_for_final_allocation(&self, now: Timestamp) -> bool {
        matches!(self.allocation, Allocation::Provisional(_)) && !self.may_await_writeback(now)
    }

    fn may_await_writeback(&self, now: Timestamp) -> bool {
        now.since(self.ctime) < WRITEBACK_TIME
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::Hsm;

    #[test]
    fn lazy_blocks_are_trusted_only_near_the_size() {
        assert_eq!(Allocation::from_lazy_blocks(4096, 10), Some(Allocation::Final(4096)));
        assert_eq!(Allocation::from_lazy_blocks(0, 9000), Some(Allocation::Final(9000)));
        assert_eq!(Allocation::from_lazy_blocks(4096, 500 << 30), None);
    }

    #[test]
    fn a_short_count_just_after_a_write_is_read_again_later() {
        let mut file = Attributes { size: 1 << 30, ctime: Timestamp(1000), ..Attributes::default() };
        assert_eq!(Allocation::from_osts(1 << 30, &file, Timestamp(1001)), Allocation::Final(1 << 30));
        assert_eq!(Allocation::from_osts(512, &file, Timestamp(1060)), Allocation::Final(512));

        file.allocation = Allocation::from_osts(512, &file, Timestamp(1001));
        assert_eq!(file.allocated_bytes(), Some(512));
        assert!(!file.is_due_for_final_allocation(Timestamp(1059)));
        assert!(file.is_due_for_final_allocation(Timestamp(1060)));
    }

    #[test]
    fn only_empty_and_released_files_are_known_without_a_count() {
        let file = Attributes { size: 1, ..Attributes::default() };
        let released = Attributes { hsm: Hsm { flags: HS_RELEASED, ..Hsm::default() }, ..file.clone() };
        let files = [file, released, Attributes::default()];
        assert_eq!(files.map(|file| file.allocated_bytes()), [None, Some(0), Some(0)]);
    }
}
