//! The sums of which all reports consist, and the classes by which they are grouped.

use lustreapi_sys::Fid;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::file::Amount;
use crate::time::Timestamp;

pub const SECONDS_PER_DAY: u64 = 86_400;
/// The lower bounds of the classes of the time since the last access.
pub const AGE_DAYS: [u32; 7] = [0, 1, 7, 30, 90, 365, 1095];

/// The lower bounds of the classes of sizes. The first class has only empty files.
pub const SIZE_BYTES: [u64; 9] = [0, 1, 4 << 10, 64 << 10, 1 << 20, 32 << 20, 1 << 30, 32 << 30, 1 << 40];

/// Returns a text such as `7 to 30 days` for a position in [`AGE_DAYS`].
pub fn age_class_name(class: usize) -> String {
    match AGE_DAYS.get(class..) {
        Some([min, max, ..]) => format!("{min} to {max} days"),
        Some([min]) => format!("{min} or more days"),
        _ => "(unknown)".to_owned(),
    }
}

/// Returns a text such as `4 KiB to 64 KiB` for a position in [`SIZE_BYTES`].
pub fn size_class_name(class: usize) -> String {
    match SIZE_BYTES.get(class..) {
        Some([0, ..]) => "empty".to_owned(),
        Some([min, max, ..]) => format!("{} to {}", round_size(*min), round_size(*max)),
        Some([min]) => format!("{} or more", round_size(*min)),
        _ => "(unknown)".to_owned(),
    }
}

/// Formats a power of two without decimals.
fn round_size(bytes: u64) -> String {
    let unit = bytes.ilog2() / 10;
    format!("{} {}", bytes >> (10 * unit), ["B", "KiB", "MiB", "GiB", "TiB"][unit as usize])
}

/// The sums over some regular files. They saturate, because any user can create sparse files of several EiB.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Totals {
    pub all: Amount,
    /// The files that are neither released nor deleted.
    pub in_lustre: Amount,
    pub without_copy: Amount,
    /// The size of the released files whose copy is not lost.
    pub released_bytes: u64,
    /// The space on the OSTs, without that of the `files_without_blocks`.
    pub known_allocated_bytes: u64,
    /// The files whose block count is unknown, because an older version of the engine has indexed them.
    pub files_without_blocks: u64,
}

impl Totals {
    #[inline]
    pub fn add(&mut self, other: &Self) {
        self.all.add(other.all);
        self.in_lustre.add(other.in_lustre);
        self.without_copy.add(other.without_copy);
        self.released_bytes = self.released_bytes.saturating_add(other.released_bytes);
        self.known_allocated_bytes = self.known_allocated_bytes.saturating_add(other.known_allocated_bytes);
        self.files_without_blocks += other.files_without_blocks;
    }

    /// Returns `None` unless the blocks of all files are known.
    #[inline]
    pub fn allocated_bytes(&self) -> Option<u64> {
        if self.files_without_blocks == 0 { Some(self.known_allocated_bytes) } else { None }
    }
}

/// One of the largest files. Files compare by their size first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct LargeFile {
    pub size: u64,
    pub fid: Fid,
    pub allocated_bytes: Option<u64>,
    pub uid: u32,
    pub last_access: Timestamp,
    /// The bytes of the path, relative to the root of the file system.
    pub path: Option<Vec<u8>>,
}
