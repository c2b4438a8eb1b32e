//! The destinations of `coordinatool-mover`. An unreachable destination is an error, never a missing copy.

use std::time::Duration;

use coordinatool_policy_api::time::Timestamp;

use super::Result;
use crate::Fid;
use crate::file::{ArchiveId, Attributes, Details};

pub trait Archives {
    /// Checks in parallel that each file has a current copy of the right size, in each of its destinations.
    fn check(&self, files: &[&Details]) -> Vec<Result<CopyCheck>>;

    /// Returns the hint that makes a mover verify its new copy of a file with `size` bytes, if [`Self::check`]
    /// would otherwise read that copy.
    fn verification_hint(&self, _archive: ArchiveId, _size: u64) -> Option<&'static str> {
        None
    }

    /// Returns whether [`Self::find`] can search the archive. Another copytool's archive has no destination.
    fn has_destination(&self, archive: ArchiveId) -> bool;

    /// Searches for the copy of a deleted file in `archive`, or in all archives if that is unspecified.
    /// `file` is the last state of the file. If the search fails because a copy does not fit its own record
    /// or because the copies differ, the file's reference xattr selects the copy.
    fn find(&self, fid: Fid, archive: ArchiveId, file: &Attributes) -> Result<Option<StoredCopy>>;

    /// Moves a copy to another FID. Repeating an interrupted or completed call succeeds.
    fn rebind(&self, archive: ArchiveId, old: Fid, new: Fid, file: &Attributes) -> Result<()>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CopyCheck {
    Good,
    /// The copy is missing, outdated or damaged, as the text describes.
    Bad(String),
    /// No destination is configured for the archive, because another copytool serves it.
    NotSupported,
}

/// What is known about the content of a copy without reading it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyRecord {
    Present {
        generation: u64,
        checksum: u64,
    },
    /// Another tool wrote the copy, or its checksum record is lost.
    Missing {
        /// The checksum of a file that has the length of the copy, and holds only zeros.
        checksum_of_zeros: u64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredCopy {
    pub archive: ArchiveId,
    pub size: u64,
    pub record: CopyRecord,
    /// The file's mtime when it was archived.
    pub mtime: Timestamp,
    /// The file's owner and group when it was archived.
    pub uid: u32,
    pub gid: u32,
}

impl StoredCopy {
    /// A copy's generation is the start of its archive request. Without one, the archived mtime is the only evidence.
    pub fn written_at(&self) -> Timestamp {
        match self.record {
            CopyRecord::Present { generation, .. } => {
                Timestamp(Duration::from_nanos(generation).as_secs().cast_signed())
            }
            CopyRecord::Missing { .. } => self.mtime,
        }
    }

    pub fn was_written_since(&self, time: Timestamp) -> bool {
        self.written_at() >= time
    }
}
