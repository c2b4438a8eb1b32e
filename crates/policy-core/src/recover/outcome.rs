//! The result of a recovery for one file or directory.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::Fid;
use crate::file::FileType;
use crate::ports::Error;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The FID in the file system that is recovered.
    pub fid: Fid,
    /// The file's first path in the file system that receives it.
    pub path: Vec<u8>,
    pub file_type: FileType,
    pub size: u64,
    pub outcome: Outcome,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The entry was created, or would be created if this were not a dry run.
    Created(BTreeSet<Shortcoming>),
    /// The file is there already, usually from an earlier run.
    Present(BTreeSet<Shortcoming>),
    /// The directory was created, but its default layouts were rejected. This is the second finding for that
    /// directory.
    LayoutRejected,
    Skipped(Obstacle),
    Failed(Error),
}

/// Why a file does not come back. Repeating the recovery does not change that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    #[error("the archive has no usable copy")]
    NoCopy,
    #[error("the file has changed since it was archived")]
    OutdatedCopy,
    #[error("another file has this name")]
    NameInUse,
    #[error("the name is reserved for the temporary files of undelete")]
    ReservedName,
    #[error("a directory of this name exists, and belongs to another user")]
    OtherOwner,
    #[error("its directory was not recovered")]
    NoDirectory,
    #[error("the path is too long")]
    PathTooLong,
    #[error("devices are not recreated")]
    Device,
    #[error("another mirror has the data; delete the lost one with `lfs mirror split -d`")]
    HasMirror,
    #[error("Lustre cannot list all names of the file")]
    UnknownNames,
}

/// A way in which a recovered file differs from the one in the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Shortcoming {
    #[error("comes back from an outdated copy")]
    OlderVersion,
    #[error("comes back from a copy that was written after the catalog")]
    NewerVersion,
    #[error("comes back from a copy that cannot be verified, and that may be damaged or hold other data")]
    UnverifiedCopy,
    #[error("has no known place in the tree")]
    Orphan,
    #[error("loses its setuid or setgid bit")]
    SetIdCleared,
    #[error("lacks some of its hard links")]
    NamesMissing,
    #[error("may lack extended attributes or a layout")]
    AttributesMissing,
    #[error("lacks its default layout, which this file system rejects; check its pool")]
    LayoutRejected,
    #[error("is accessible only to root, because its owner is unknown")]
    OwnerUnknown,
    #[error(
        "existed already, and keeps its present owner, group, mode and ACL, which differ from the recorded \
         ones"
    )]
    OtherAccess,
    #[error("is from a rehearsal, and has no copy of its own; delete it, and repeat the command")]
    NoOwnCopy,
}
