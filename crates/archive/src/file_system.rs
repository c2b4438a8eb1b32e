//! What an archive needs to know about the Lustre file system whose copies it holds.

use std::fmt;
use std::str::FromStr;

use crate::reference::Xattrs;
use crate::{Expected, Fid, Result, Version};

/// Distinguishes a file system from others of the same name. All Lustre file systems use the same FIDs for
/// different files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileSystemId(pub u128);

impl FileSystemId {
    /// The attribute of Lustre's root directory that holds the id.
    pub const XATTR: &str = "trusted.coordinatool.id";
}

impl fmt::Display for FileSystemId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a file system id of 32 hexadecimal digits")]
pub struct InvalidFileSystemId;

impl FromStr for FileSystemId {
    type Err = InvalidFileSystemId;

    fn from_str(text: &str) -> std::result::Result<Self, Self::Err> {
        if text.len() != 32 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(InvalidFileSystemId);
        }
        u128::from_str_radix(text, 16).map(Self).map_err(|_| InvalidFileSystemId)
    }
}

/// What a file system stores about its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoredId {
    Known(FileSystemId),
    /// The file system is new, or a tool has deleted its id.
    Missing,
    /// A tool has copied the id from another file system, or the MDT was restored from a backup of its files.
    Copied,
    /// The caller is not permitted to read the id.
    Hidden,
}

/// What Lustre's flags say about a file's copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyState {
    /// The file was never archived, or its copy was removed.
    None,
    /// The file has changed since it was archived.
    Outdated,
    /// The file is released, or can be released at any time.
    Current,
}

/// A file that exists in Lustre.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LivingFile {
    pub copy_state: CopyState,
    pub expected: Expected,
}

/// The state of an existing file's data in Lustre.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Residence {
    pub is_released: bool,
    pub is_empty: bool,
}

pub trait FileSystem: Send + Sync {
    fn id(&self) -> Result<StoredId>;

    /// Stores `id`, or a random one for `None`, unless the file system has an id by now. Returns what is stored
    /// afterwards.
    fn store_id(&self, id: Option<FileSystemId>) -> Result<StoredId>;

    /// Returns the xattrs of the root directory, if the file system offers them.
    fn root_xattrs(&self) -> Result<Option<Box<dyn Xattrs + '_>>> {
        Ok(None)
    }

    /// Returns `None` if the file has been deleted. An implementation must read the file's HSM flags before
    /// its reference xattr.
    fn inspect(&self, fid: Fid) -> Result<Option<LivingFile>>;

    /// Returns `None` if the file is deleted.
    fn residence(&self, fid: Fid) -> Result<Option<Residence>>;

    /// Returns whether a file's data takes at most `bytes` when it is compressed, and its holes are left out.
    /// Returns `false` if the data is not in Lustre.
    fn data_fits_in(&self, _fid: Fid, _bytes: u64) -> Result<bool> {
        Ok(false)
    }

    /// Returns whether the MDT has a waiting or running request for a file. To find out, the MDT searches its
    /// whole request log.
    fn has_request(&self, fid: Fid) -> Result<bool>;

    /// Returns whether a remove request for the file has begun, so that only a new copy can make it releasable
    /// again. An implementation must read the file's request before its flags: an archive request that ends in
    /// between then shows in the flags.
    fn has_given_up_copy(&self, _fid: Fid) -> Result<bool> {
        Ok(false)
    }

    /// Stores `version` as the file's reference, or removes the reference for `None`. Also removes the stamp,
    /// which is the xattr of older movers. A rebind calls this for the file that gets another file's copy.
    fn set_reference(&self, fid: Fid, version: Option<Version>) -> Result<()>;
}
