//! The calls of a recovery: the copies of a lost file system, and the file system that receives its files.

use coordinatool_policy_api::index::MdtIndex;

use super::{Creation, Result, StoredCopy};
use crate::Fid;
use crate::catalog::CatalogEntry;
use crate::file::{Attributes, Details, Entry};

/// The copies of the file system that is recovered. `file` is the last known state of the file `fid` in it. A
/// damaged copy counts as missing, whereas an unreachable destination is an error.
pub trait OldCopies {
    /// Returns the copy that was written last under this FID in each archive, starting with the file's own. The file
    /// may have moved to another archive id since.
    fn latest(&self, fid: Fid, file: &Attributes) -> Result<Vec<OldCopy>>;

    /// Returns the copy that a restore of the file would have used. It can be in the trash.
    fn restorable(&self, fid: Fid, file: &Attributes) -> Result<Option<OldCopy>>;

    /// Reads a copy in the file system's own archive, and returns false if its data is damaged in every destination.
    fn is_intact(&self, fid: Fid, file: &Attributes, copy: &OldCopy) -> Result<bool>;

    /// Prepares the archive for a new file that is about to become a released file with this copy.
    fn attach(&self, copy: &OldCopy, placeholder: Fid) -> Result<()>;

    /// Returns whether a file from an earlier run has what [`Self::attach`] would give it. The result is
    /// false for a file from a rehearsal of the recovery, because such a file shares the copy of the original
    /// file.
    fn is_attached(&self, _copy: &OldCopy, _file: Fid) -> Result<bool> {
        Ok(true)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OldCopy {
    /// The copy belongs to root, or to the user that the storage maps root to. It may lack its file's owner.
    pub has_squashed_owner: bool,
    /// The copy is in the archive of another copytool, which records no file system. Any file system can have
    /// written it, because they all use the same FIDs.
    pub is_of_unknown_file_system: bool,
    /// The copy's checksum is that of zeros, so it may be of a placeholder for a rebind.
    pub holds_only_zeros: bool,
    /// The copy was changed after its checksum was recorded, and nothing shows that a copytool has done that.
    pub has_unexplained_change: bool,
    pub stored: StoredCopy,
    /// The value of [`crate::file::ORIGIN`] for a file that uses this copy.
    pub origin: Vec<u8>,
}

/// The file system that receives the files.
pub trait Target {
    /// Returns `None` unless `path` is a directory that can be reached without following a symbolic link.
    fn open_path(&self, path: &[u8]) -> Result<Option<Box<dyn TargetDirectory + '_>>>;
}

/// An open directory, which stays the same one if a user renames it. No call replaces an existing name.
///
/// A new directory is *unfinished* until [`Self::finish`]: it belongs to root, and no user can enter it.
pub trait TargetDirectory {
    fn info(&self) -> DirectoryInfo;

    fn entry(&self, name: &[u8]) -> Result<Option<Entry>>;

    /// Returns `None` if the name is missing or is not a directory.
    fn find_directory(&self, name: &[u8]) -> Result<Option<DirectoryInfo>>;

    /// Creates an unfinished directory. Returns `None` if the name exists.
    fn create_directory(&self, name: &[u8], directory: &CatalogEntry) -> Result<Option<DirectoryInfo>>;

    /// Creates an empty file, a symbolic link, a FIFO or a socket.
    fn create(&self, name: &[u8], file: &CatalogEntry) -> Result<Creation>;

    /// Completes the file that an interrupted [`Self::create`] has left. Returns whether there was one.
    fn resume_creation(&self, name: &[u8], file: &CatalogEntry) -> Result<bool>;

    /// Returns whether a file is released, and has never had data in this file system.
    fn was_never_restored(&self, fid: Fid) -> Result<bool>;

    /// Stores the origin xattr of a file that has none.
    fn set_origin(&self, fid: Fid, origin: &[u8]) -> Result<()>;

    /// Announces that many files will be created in this directory. The directory may then be prepared in a
    /// way that makes [`Self::create_released`] faster until the directory is closed.
    fn expect_many_files(&self) {}

    /// Creates a placeholder, passes its FID to `attach`, and turns it into a released file. An interrupted
    /// call can leave the placeholder behind. Only root can open such a placeholder, which may already be
    /// marked as released.
    fn create_released(
        &self,
        name: &[u8],
        attributes: &Attributes,
        attach: &dyn Fn(Fid) -> Result<()>,
    ) -> Result<Creation>;

    /// Deletes the placeholders in the directory, except for those of undelete, and undoes an interrupted
    /// [`Self::expect_many_files`].
    fn discard_placeholders(&self) -> Result<()>;

    /// Gives a file a further name. Succeeds if the file already has this name.
    fn link(&self, fid: Fid, name: &[u8]) -> Result<Creation>;

    /// Marks the directory as unfinished if it is empty, apart from entries of Lustre and of coordinatool.
    /// Returns whether the directory was marked.
    fn make_unfinished_if_empty(&self) -> Result<bool>;

    /// Returns whether the directory has the owner, group, mode and ACL that [`Self::finish`] would give it.
    fn has_access_of(&self, directory: &Attributes) -> Result<bool>;

    /// Gives the directory its attributes. The mode comes last, so an interrupted call leaves it unfinished.
    fn finish(&self, directory: &CatalogEntry) -> Result<DefaultLayouts>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DirectoryInfo {
    pub fid: Fid,
    pub mdt: MdtIndex,
    pub owner: u32,
    pub has_unfinished_mode: bool,
}

/// The result of setting the default layouts of a directory, which its new entries inherit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DefaultLayouts {
    Applied,
    /// The file system has rejected a layout, for example because it names a pool that this file system
    /// lacks.
    Rejected,
}

/// The calls for files whose data was on an OST that is lost. None of them contacts an OST.
pub trait DamagedFiles {
    /// The size can be the MDT's estimate, or zero if it has none. Returns `None` if the file is deleted.
    fn inspect_on_mdt(&self, fid: Fid) -> Result<Option<Details>>;

    /// Renames `hidden` to `path`, which is in the same directory. Does nothing and returns `false` unless
    /// `hidden` refers to the file `new`, and `path` refers to the file `damaged`.
    fn replace(&self, damaged: Fid, path: &[u8], new: Fid, hidden: &[u8]) -> Result<bool>;
}
