//! The interface of a place that holds copies.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use crate::{
    CatalogFiles, Checksum, Control, CopyInfo, DirectoryId, Error, Fid, FileSystemId, Generation, Metadata,
    Readiness, Result, Version,
};

/// Whether reading a copy recalls it from tape or cold storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecallNeed {
    No,
    Yes,
    /// The copy takes little space. It is sparse or compressed if the file's data can be packed into this many
    /// bytes. Otherwise only its start is still on disk.
    UnlessDataFitsIn(u64),
}

/// When to create the marker in a destination that has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Adopt {
    /// Writes nothing. A destination that holds copies counts as available.
    Never,
    IfItHoldsCopies,
    EvenIfEmpty,
}

#[derive(Clone, Copy)]
pub struct NewCopy<'a> {
    pub fid: Fid,
    pub file: &'a File,
    pub metadata: &'a Metadata,
    pub generation: Generation,
    /// The file's checksum, if the file has already been read for another destination.
    pub checksum: Option<Checksum>,
    /// Must be called with the checksum of the written bytes, after the last read of `file` and before the
    /// copy becomes visible. If it fails, the copy must be discarded.
    pub approve: &'a (dyn Fn(Checksum) -> Result<()> + Sync),
}

/// What the caller of [`Destination::find`] does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Inspect,
    /// [`Destination::layout`] and [`Destination::read`] will follow, so their data may be fetched early.
    Read,
}

/// A copy that was removed or replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trashed {
    pub copy: CopyInfo,
    pub since: SystemTime,
}

/// The free space of a destination. A quota can allow less.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    pub bytes: u64,
    /// `None` if there is no fixed number of inodes.
    pub inodes: Option<u64>,
}

/// An unreachable destination fails every call with [`crate::Error::Unavailable`]. It never appears empty.
///
/// Only [`Self::delete`] destroys a copy. All other calls are harmless, however late they take effect.
pub trait Destination: Send + Sync {
    /// A path or URL without secrets.
    fn name(&self) -> &str;

    /// Checks that the destination is available.
    fn probe(&self, adopt: Adopt) -> Result<()>;

    /// Makes a tiny write durable, so that the caller can see whether writes hang. A destination whose calls
    /// have time limits need not do anything.
    fn test_write(&self) -> Result<()> {
        Ok(())
    }

    /// Returns `None` if the destination does not tell.
    fn space(&self) -> Result<Option<Space>> {
        Ok(None)
    }

    /// Returns the user that owns all copies, if the storage keeps root from giving them their files' owners.
    fn squashed_uid(&self) -> Result<Option<u32>> {
        Ok(None)
    }

    /// Returns the file system whose copies the destination holds, if that is recorded.
    fn owner(&self) -> Result<Option<FileSystemId>>;

    /// Records the owner of a destination that has none.
    fn set_owner(&self, owner: FileSystemId) -> Result<()>;

    /// The path or URL of the record of the owner, for messages.
    fn owner_location(&self) -> String;

    /// Returns whether [`Self::add_directory_id`] has returned `id` here, or in a destination that was copied here.
    fn has_directory_id(&self, id: DirectoryId) -> Result<bool>;

    /// Stores a further random id durably.
    fn add_directory_id(&self) -> Result<DirectoryId>;

    /// Returns whether the owner has given the destination to a successor. The result is never cached.
    fn is_handed_over(&self) -> Result<bool>;

    /// Stores the mark that [`Self::is_handed_over`] reads. Only an administrator removes it.
    fn mark_handed_over(&self) -> Result<()>;

    /// Returns the place for the policy engine's catalogs, if the destination has one.
    fn catalog_files(&self) -> Option<&dyn CatalogFiles> {
        None
    }

    /// Writes a durable copy, makes it the current one, and moves the file's earlier copy to the trash.
    ///
    /// A copy that exists before the file's first archive belongs to an earlier file with the same FID, as
    /// after the restore of an MDT from a backup. It is *displaced*: it stays outside the trash, whatever
    /// later happens to the FID.
    fn store(&self, new: &NewCopy<'_>, control: &Control) -> Result<()>;

    /// Deletes what interrupted requests have left to be continued. Returns whether there was anything.
    fn delete_partial_copies(&self) -> Result<bool> {
        Ok(false)
    }

    /// Returns the current copy.
    fn stat(&self, fid: Fid) -> Result<Option<CopyInfo>>;

    /// Like [`Self::stat`], but may return the copy that `reference` names without looking for others.
    fn find(&self, fid: Fid, _reference: Option<Version>, _purpose: Purpose) -> Result<Option<CopyInfo>> {
        self.stat(fid)
    }

    /// Returns the generations of a file's copies, including those in the trash. A copy of our mover that has lost
    /// its record has the generation 0.
    fn generations(&self, fid: Fid) -> Result<Vec<Generation>> {
        let current = match self.stat(fid) {
            Err(Error::Damaged(_)) => None,
            result => result?,
        };
        let copies = current.into_iter().chain(self.trashed(fid)?.into_iter().map(|entry| entry.copy));
        let own = copies.filter(|copy| copy.version.is_some() || copy.has_lost_record());
        Ok(own.map(|copy| copy.version.map_or(Generation(0), |record| record.generation)).collect())
    }

    /// Returns the copies outside the trash that are not current, such as the displaced ones.
    fn other_copies(&self, fid: Fid) -> Result<Vec<CopyInfo>>;

    fn layout(&self, copy: &CopyInfo) -> Result<Option<Vec<u8>>>;

    /// Returns the extended attributes that the file had when it was archived, if they are stored.
    fn xattrs(&self, _copy: &CopyInfo) -> Result<Vec<(OsString, Vec<u8>)>> {
        Ok(Vec::new())
    }

    /// Searches the whole destination for the paths that the files had when they were last archived. The
    /// paths are not validated, and a FID may have no copy any more.
    fn archived_paths(&self) -> Result<BTreeMap<Fid, PathBuf>> {
        Ok(BTreeMap::new())
    }

    /// Reads the whole copy, writes it to `target` if there is one, and returns the checksum of the bytes
    /// read. `target` is empty, so zeros need not be written. The caller sets the length of `target`, and
    /// compares the checksum.
    fn read(&self, copy: &CopyInfo, target: Option<&File>, control: &Control) -> Result<Checksum>;

    /// Fails with [`crate::Error::Cold`] if [`Self::read`] would, but does not read the whole copy.
    fn check_readable(&self, _copy: &CopyInfo) -> Result<()> {
        Ok(())
    }

    /// Returns a text that changes whenever the data of a copy is written, or `None` if the storage has none.
    fn revision(&self, _copy: &CopyInfo) -> Result<Option<String>> {
        Ok(None)
    }

    /// Returns whether [`Self::read`] has to fetch the copy from tape or cold storage.
    fn recall_need(&self, copy: &CopyInfo) -> Result<RecallNeed> {
        Ok(if copy.readiness == Readiness::Online { RecallNeed::No } else { RecallNeed::Yes })
    }

    /// Moves all copies of a file to the trash, except for displaced ones. Returns whether there was one.
    fn remove(&self, fid: Fid) -> Result<bool>;

    /// Returns up to `limit` FIDs that follow `after` in a fixed order of the destination's choice. An empty
    /// result ends the list. The trash is not listed.
    fn list(&self, after: Option<Fid>, limit: usize) -> Result<Vec<Fid>>;

    /// Duplicates `copy` as the current copy of the FID `new`. The earlier copies of `new` go to the trash.
    fn duplicate(&self, copy: &CopyInfo, new: Fid, control: &Control) -> Result<()>;

    /// Passes each FID that has copies in the trash to `visit`, and stops at its first error. May leave out a FID
    /// whose copies have all entered the trash after `until`.
    fn visit_trash(&self, until: Option<SystemTime>, visit: &mut dyn FnMut(Fid) -> Result<()>) -> Result<()>;

    /// Returns the copies of a file that are in the trash.
    fn trashed(&self, fid: Fid) -> Result<Vec<Trashed>>;

    /// Returns whether a copy has been in the trash for `period` by the storage's own clock too. A bucket need not
    /// check that, because it rejects the requests of a mover whose clock is more than 15 minutes off.
    fn confirms_age(&self, _trashed: &Trashed, _period: Duration) -> Result<bool> {
        Ok(true)
    }

    /// Takes a copy out of the trash. It never replaces another copy.
    fn reinstate(&self, trashed: &Trashed) -> Result<()>;

    /// Deletes a copy for good. It is in the trash, unless it is being removed and the trash has no room.
    fn delete(&self, trashed: &Trashed) -> Result<()>;

    /// Returns whether a file's next copy gets the location of its current one. A late [`Self::delete`] of the
    /// current copy could then destroy the next one.
    fn reuses_locations(&self) -> bool {
        true
    }

    /// Deletes the leftovers of crashes that are older than `min_age`, and returns their number.
    fn clean(&self, min_age: Duration) -> Result<u64>;
}
