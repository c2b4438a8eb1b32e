//! What one file adds to a report: its totals, its classes, and its place among the largest files.

use std::collections::BTreeSet;

use coordinatool_policy_api::file::{Amount, HsmState};
use coordinatool_policy_api::survey::totals::{AGE_DAYS, LargeFile, SECONDS_PER_DAY, SIZE_BYTES, Totals};
use coordinatool_policy_api::time::Timestamp;
use lustreapi_sys::abi::HS_RELEASED;

use crate::Fid;
use crate::file::Attributes;

/// Returns the position of a file's class in [`AGE_DAYS`].
pub fn age_class(file: &Attributes, now: Timestamp) -> usize {
    let days = now.since(file.last_access()).as_secs() / SECONDS_PER_DAY;
    AGE_DAYS.partition_point(|min_days| u64::from(*min_days) <= days) - 1
}

/// Returns the position of a file's class in [`SIZE_BYTES`].
pub fn size_class(file: &Attributes) -> usize {
    SIZE_BYTES.partition_point(|min_bytes| *min_bytes <= file.size) - 1
}

pub fn of_file(file: &Attributes) -> Totals {
    let all = Amount { files: 1, bytes: file.size };
    let allocated_bytes = file.allocated_bytes();
    Totals {
        all,
        in_lustre: if file.hsm.has(HS_RELEASED) { Amount::default() } else { all },
        without_copy: if file.lacks_copy() { all } else { Amount::default() },
        released_bytes: if file.hsm.state() == HsmState::Released { file.size } else { 0 },
        known_allocated_bytes: allocated_bytes.unwrap_or(0),
        files_without_blocks: allocated_bytes.is_none().into(),
    }
}

pub fn of_deleted_file(file: &Attributes) -> Totals {
    Totals {
        in_lustre: Amount::default(),
        known_allocated_bytes: 0,
        files_without_blocks: 0,
        ..of_file(file)
    }
}

pub fn large_file(fid: Fid, file: &Attributes, path: Option<&[u8]>) -> LargeFile {
    LargeFile {
        size: file.size,
        fid,
        allocated_bytes: file.allocated_bytes(),
        uid: file.uid,
        last_access: file.last_access(),
        path: path.map(<[u8]>::to_vec),
    }
}

/// Keeps a limited number of the largest files.
#[derive(Debug)]
pub struct LargestFiles {
    files: BTreeSet<LargeFile>,
    limit: usize,
}

impl LargestFiles {
    pub fn new(limit: usize) -> Self {
        Self { files: BTreeSet::new(), limit }
    }

    /// Returns whether [`Self::add`] would keep this file. Call this first, to avoid building a path that is
    /// not needed.
    pub fn has_room_for(&self, fid: Fid, size: u64) -> bool {
        self.files.len() < self.limit
            || self.files.first().is_some_and(|smallest| (size, fid) > (smallest.size, smallest.fid))
    }

    pub fn add(&mut self, file: LargeFile) {
        self.files.insert(file);
        if self.files.len() > self.limit {
            self.files.pop_first();
        }
    }

    pub fn into_largest_first(self) -> Vec<LargeFile> {
        self.files.into_iter().rev().collect()
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_policy_api::survey::totals::size_class_name;

    use super::*;

    #[test]
    fn a_size_class_includes_its_lower_bound() {
        for (size, expected) in [
            (0, "empty"),
            (4095, "1 B to 4 KiB"),
            (4096, "4 KiB to 64 KiB"),
            (1 << 29, "32 MiB to 1 GiB"),
            (u64::MAX, "1 TiB or more"),
        ] {
            assert_eq!(size_class_name(size_class(&Attributes { size, ..Attributes::default() })), expected);
        }
    }
}
