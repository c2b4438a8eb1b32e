//! The changelog of one MDT.

use std::num::NonZeroU64;

use coordinatool_policy_api::index::MdtIndex;
use serde::{Deserialize, Serialize};

use super::Result;
use crate::Fid;
use crate::file::Link;
use crate::time::RecordTime;

pub trait Changelog {
    /// Starts reading at the first record whose index is at least `from`.
    fn open(&mut self, from: u64) -> Result<()>;

    /// Returns the next records, of all types. An empty result is the end of the log; later records need
    /// another [`Self::open`].
    fn read(&mut self) -> Result<Vec<Record>>;

    /// Lets the MDT discard the records up to and including `index`. To Lustre, zero would mean all records.
    fn clear(&mut self, user: &str, index: NonZeroU64) -> Result<Clearing>;
}

/// The changelogs of all MDTs, for a command that runs beside their readers.
pub trait ChangelogPositions {
    /// Returns the MDTs whose changelogs the engine reads.
    fn mdts(&self) -> Result<Vec<MdtIndex>>;

    /// Returns the position of the first record whose index is at least `from`.
    fn first_position(&self, mdt: MdtIndex, from: u64) -> Result<Option<Position>>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clearing {
    Done,
    /// ENOENT or EINVAL: the user is not registered, or the index is outside its range of records.
    Rejected,
}

/// Identifies a record. An MDT that has lost its last records reuses their indexes, but not their times.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub index: u64,
    pub time: RecordTime,
}

impl Position {
    /// Orders the records of all MDTs. Between MDTs, the order is only as good as their clocks.
    pub fn order(self) -> (RecordTime, u64) {
        (self.time, self.index)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub position: Position,
    /// A rename that replaces a file concerns two files. A mark or an open concerns none.
    pub changes: [Option<Change>; 2],
    pub lost_names: Vec<LostName>,
}

/// A name that a file or directory had until a changelog record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostName {
    pub fid: Fid,
    /// Before Lustre 2.16, the parent can be a stripe of a directory (LU-10283).
    pub link: Link,
    pub cause: NameLoss,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameLoss {
    Renamed,
    /// The file had further names, or a process had it open (LU-18860).
    Unlinked,
    LastLinkRemoved,
    DirectoryRemoved,
    /// The name now leads to a new FID on another MDT.
    Migrated,
    /// Recorded for the new FID of a file that has moved to another MDT. That FID did not exist before, and
    /// the link's `parent` field holds the file's earlier FID.
    Predecessor,
}

impl NameLoss {
    /// Returns whether the FID can have ceased to exist with this record.
    pub fn may_be_deletion(self) -> bool {
        !matches!(self, Self::Renamed | Self::Predecessor)
    }
}

/// A [`LostName`] with the record that reported it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormerName {
    pub lost: LostName,
    pub mdt: MdtIndex,
    pub until: Position,
}

/// A reason to read a file again. The order of changes does not matter, and repeating one is harmless.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// A changelog event that has no variant of its own. This variant is also used to queue a file without
    /// any changelog event.
    ReadAgain(Fid),
    Restored(Fid),
    /// The file has changed since it was archived.
    Dirtied(Fid),
    /// The file's data may have changed.
    Written(Fid),
    /// The mode, the group or an ACL has changed.
    AccessChanged(Fid),
    OwnerChanged(Fid),
    /// An unlink without the last-link flag. Lustre before 2.17 also omits the flag for an open file
    /// (LU-18860).
    Unlinked(Fid),
    LastLinkRemoved {
        fid: Fid,
        had_copy: bool,
    },
    /// The file moved to another MDT.
    Migrated {
        old: Fid,
        new: Fid,
    },
}

impl Change {
    pub fn fid(self) -> Fid {
        match self {
            Self::ReadAgain(fid)
            | Self::Restored(fid)
            | Self::Dirtied(fid)
            | Self::Written(fid)
            | Self::AccessChanged(fid)
            | Self::OwnerChanged(fid)
            | Self::Unlinked(fid)
            | Self::LastLinkRemoved { fid, .. }
            | Self::Migrated { old: fid, .. } => fid,
        }
    }
}
