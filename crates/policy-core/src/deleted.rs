//! The records of deleted files. A scan can rebuild the rows of living files, but not these.

use coordinatool_policy_api::time::{Timestamp, Uptime};

use crate::Fid;
use crate::file::Attributes;
use crate::ports::Position;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deleted {
    /// The record of a deleted hard link has the key [`other_name_key`] instead of a real FID.
    pub fid: Fid,
    /// The directory of `path`.
    pub parent: Fid,
    /// Relative to the root. `None` if a directory above the file is unknown.
    pub path: Option<Vec<u8>>,
    /// The last known attributes.
    pub attributes: Attributes,
    /// The time of the changelog record. Without one, the time at which the indexer noticed the deletion.
    pub time: Timestamp,
    /// When the indexer noticed the deletion. The grace period starts then.
    pub uptime: Uptime,
    pub copy: CopyState,
    /// The position of the last changelog record that removed a name of the file.
    pub logged: Option<Position>,
    pub evidence: Evidence,
    pub accuracy: Accuracy,
}

/// What the changelogs prove about a deletion.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Evidence {
    /// The changelogs have not been read far enough yet.
    Pending,
    /// The engine reads no changelogs, or they have a gap. The file may have been moved or changed unnoticed.
    Unproven,
    /// The file was deleted, but a directory above it may have had another path at that time.
    DeletionProven,
    /// The file was deleted at this path and time.
    #[default]
    PathProven,
}

/// How well the attributes of a record match those that the file had last. Changelog records show that an
/// attribute has changed, but not its new value. Ordered from the best to the worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Accuracy {
    #[default]
    Current,
    /// The mode, the group or an ACL changed after the last reading.
    AccessChanged,
    /// The owner changed after the last reading.
    OwnerChanged,
    /// The file was deleted before its first reading. The record shows only whether it was a directory.
    NeverRead,
}

/// Returns the key for the record of a hard link that was deleted while the file still had other names. The
/// key is the file's FID with a non-zero `ver`. Lustre leaves that field at zero.
pub fn other_name_key(fid: Fid, unlink: Position) -> Fid {
    let mixed = unlink.time.0 ^ (unlink.time.0 >> 32) ^ unlink.index.wrapping_mul(0x9e37_79b9);
    Fid { ver: (mixed as u32).max(1), ..fid }
}

/// The state of a deleted file's archive copy. Every change of the state uses
/// [`crate::ports::Index::swap_copy_state`], so a removal and an undelete of the same file exclude each
/// other.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CopyState {
    /// No copy is known.
    #[default]
    Absent,
    Kept,
    /// A remove request may have been submitted.
    Removing,
    /// The copy is being bound to the new file with this FID.
    Undeleting(Fid),
    /// The file was not deleted, but moved to another MDT, where it got this FID. It still needs the copy.
    Migrated(Fid),
    /// The file exists again under this FID. The record remains, so that its hard links can be undeleted too.
    Undeleted(Fid),
    /// The record stands only for one name of the file with this FID, which may exist or be deleted.
    HardLinkOf(Fid),
}
