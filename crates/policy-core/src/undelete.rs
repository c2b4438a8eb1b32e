//! Recreates one deleted file. Only one undelete may run at a time.
//!
//! A file with data is built under a hidden name, and gets its real name only when its copy is bound to it.
//! Repeating an interrupted undelete completes it.

use lustreapi_sys::abi::HS_DIRTY;

use crate::deleted::{Accuracy, CopyState, Deleted, Evidence};
use crate::file::{Attributes, Entry, FileType, Hsm, Row};
use crate::ports::{
    Archives, CopyRecord, Creation, FileSystem, Index, Lookup, Rebuilder, Result, StoredCopy,
};
use crate::{Fid, paths};

const HIDDEN_PREFIX: &str = ".coordinatool-undelete.";
/// How often the file of a hard link may have got a new FID, by an undelete or a move to another MDT.
const MAX_SUCCESSORS: usize = 64;
const ROOT_UID: u32 = 0;

pub fn is_hidden_name(name: &[u8]) -> bool {
    name.starts_with(HIDDEN_PREFIX.as_bytes())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Undeleted {
    Current,
    /// The file had changed since it was archived, or the copy is not the one that was archived last.
    OlderVersion,
    /// The file comes back empty, as it was last read. It may have received data after that.
    Empty,
    Refused(Refusal),
}

impl Undeleted {
    /// Returns the result of recreating a file from this copy.
    pub fn from_copy(file: &Deleted, copy: StoredCopy) -> Self {
        // A copy that Lustre did not know of may be left over from any earlier version. A file that was never
        // read may have been dirty.
        let is_doubtful = file.copy == CopyState::Absent || file.accuracy == Accuracy::NeverRead;
        let has_changed = file.attributes.hsm.has(HS_DIRTY) || copy.size != file.attributes.size;
        if is_doubtful || has_changed || contradicts_reference(copy, &file.attributes) {
            Self::OlderVersion
        } else {
            Self::Current
        }
    }

    /// Returns the result for a file that has no copy.
    pub fn without_copy(file: &Deleted) -> Self {
        let attributes = &file.attributes;
        if attributes.file_type != FileType::File {
            Self::Current
        } else if attributes.size > 0 || file.accuracy == Accuracy::NeverRead {
            Self::Refused(Refusal::NoCopy)
        } else if attributes.hsm.has(HS_DIRTY)
            || matches!(file.evidence, Evidence::Pending | Evidence::Missing)
        {
            Self::Empty
        } else {
            Self::Current
        }
    }
}

/// Returns whether a copy appears to hold another version than the file's reference names, for example
/// because the archive was restored from a backup.
fn contradicts_reference(copy: StoredCopy, file: &Attributes) -> bool {
    let Some(reference) = file.reference else { return false };
    match copy.record {
        // Each archive has its own generation. With that of the reference, another checksum is a damaged
        // record.
        CopyRecord::Present { generation, checksum } => {
            return checksum != reference.checksum && generation != reference.generation;
        }
        // The file was a placeholder when it was last read. `--rebind` can have given it this copy since.
        CopyRecord::Missing { checksum_of_zeros }
            if reference.size == 0 || reference.checksum == checksum_of_zeros =>
        {
            return true;
        }
        CopyRecord::Missing { .. } => {}
    }

    // Reading the copy could recall it from tape. Compare only the mtime, and leave the checksum to the
    // restore. Another copytool may have archived the file last, without updating the reference.
    let has_mtime_of_file = copy.mtime == file.mtime && !file.hsm.has(HS_DIRTY);
    copy.mtime != reference.mtime && !has_mtime_of_file
}

/// Returns the attributes for the new file. Where the last ones are unknown, it gets less access rather than
/// more.
///
/// With a `copy`, the size, the mtime and the archive id are those of the copy. A file whose owner had
/// changed unread belongs to root. So does one that was never read, unless a copy shows its owner.
pub fn safe_attributes(file: &Deleted, copy: Option<StoredCopy>) -> Attributes {
    let mut attributes = file.attributes.clone();
    match file.accuracy {
        Accuracy::Current => {}
        Accuracy::AccessChanged => attributes.make_private(),
        Accuracy::OwnerChanged | Accuracy::NeverRead => {
            attributes.make_private();
            attributes.uid = ROOT_UID;
        }
    }
    if file.accuracy == Accuracy::NeverRead {
        attributes.permissions = if attributes.file_type == FileType::Directory { 0o700 } else { 0o600 };
        attributes.atime = file.time;
        attributes.mtime = file.time;
    }

    if let Some(copy) = copy {
        // The new file keeps the reference, so that a restore rejects a damaged copy. An older version, which
        // undelete reports, must be readable.
        if contradicts_reference(copy, &file.attributes) {
            attributes.reference = None;
        }

        attributes.size = copy.size;
        attributes.mtime = copy.mtime;
        attributes.hsm = Hsm { archive: copy.archive, ..attributes.hsm };
        if file.accuracy == Accuracy::NeverRead {
            attributes.uid = copy.uid;
            attributes.gid = copy.gid;
        }
    }
    attributes
}

/// The file that a deleted hard link belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkedFile {
    Living(Fid),
    Deleted(Box<Deleted>),
    /// The file is deleted and has no record, for example because its copy has been removed.
    Lost,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the name exists")]
    NameInUse,
    #[error("the name is reserved for the temporary files of undelete")]
    ReservedName,
    #[error("the file has no archive copy")]
    NoCopy,
    #[error("the grace period has ended, and the copy is being removed")]
    Removing,
    #[error("the file was not deleted, but moved to another MDT")]
    Migrated,
    #[error(
        "no changelog record shows that the file was deleted, and `migrate_hsm_allowed` is set; it may have \
         moved to another MDT and still need its copy"
    )]
    PossiblyMigrated,
    #[error("the file has already been undeleted")]
    AlreadyUndeleted,
    #[error("the file still exists, or a process has it open")]
    StillExists,
    #[error("devices, FIFOs and sockets are not recreated")]
    Special,
    #[error("the record of the file changed meanwhile; try again")]
    Changed,
}

#[derive(Clone, Copy)]
pub struct Undeleter<'a> {
    pub index: &'a dyn Index,
    pub file_system: &'a dyn FileSystem,
    pub rebuilder: &'a dyn Rebuilder,
    pub archives: &'a dyn Archives,
    /// See [`crate::policy::Policy::migrate_hsm_allowed`].
    pub migrate_hsm_allowed: bool,
}

impl Undeleter<'_> {
    /// Recreates `file` at `path`, whose directory must exist.
    pub fn undelete(&self, file: &Deleted, path: &[u8]) -> Result<Undeleted> {
        match file.copy {
            // A recreated placeholder would block the undelete of the file that it was made for.
            _ if is_hidden_name(paths::split(path).1) => Ok(Undeleted::Refused(Refusal::ReservedName)),
            CopyState::Removing => Ok(Undeleted::Refused(Refusal::Removing)),
            CopyState::Migrated(_) => Ok(Undeleted::Refused(Refusal::Migrated)),
            CopyState::Undeleted(_) => Ok(Undeleted::Refused(Refusal::AlreadyUndeleted)),
            CopyState::OtherName(fid) => self.restore_link(file, fid, path),
            CopyState::Undeleting(new) => self.resume(file, new, path),
            CopyState::Absent | CopyState::Kept => self.start(file, path),
        }
    }

    /// Follows a file through its undeletes and its moves to other MDTs.
    pub fn linked_file(&self, mut fid: Fid) -> Result<LinkedFile> {
        for _ in 0..MAX_SUCCESSORS {
            if let Some(Lookup::Found(_)) = self.file_system.look_up(&[fid]).pop().transpose()? {
                return Ok(LinkedFile::Living(fid));
            }
            let Some(record) = self.index.deleted_file(fid)? else { break };
            match record.copy {
                CopyState::Undeleted(next) | CopyState::OtherName(next) | CopyState::Migrated(next) => {
                    fid = next
                }
                _ => return Ok(LinkedFile::Deleted(Box::new(record))),
            }
        }
        Ok(LinkedFile::Lost)
    }

    /// Recreates `name`, which was a hard link of the file `fid`.
    ///
    /// If that file exists, it gets a new link at `path`. If it is deleted too, it is undeleted at `path`.
    fn restore_link(&self, name: &Deleted, fid: Fid, path: &[u8]) -> Result<Undeleted> {
        let (linked_fid, result) = match self.linked_file(fid)? {
            LinkedFile::Lost => return Ok(Undeleted::Refused(Refusal::NoCopy)),
            LinkedFile::Living(living_fid) => match self.rebuilder.link(living_fid, path)? {
                Creation::NameInUse => return Ok(Undeleted::Refused(Refusal::NameInUse)),
                Creation::Created => (living_fid, Undeleted::Current),
            },
            LinkedFile::Deleted(file) => {
                // All names of the file are deleted, so the file itself comes back under this name.
                let result = self.undelete(&file, path)?;
                if matches!(result, Undeleted::Refused(_)) {
                    return Ok(result);
                }

                // The name that it had last is still missing. Its record now stands for that hard link.
                let state = self.index.deleted_file(file.fid)?.map(|record| record.copy);
                let Some(state @ CopyState::Undeleted(new)) = state else { return Ok(result) };
                self.index.swap_copy_state(file.fid, state, Some(CopyState::OtherName(new)))?;
                (new, result)
            }
        };

        self.index.swap_copy_state(name.fid, name.copy, Some(CopyState::Undeleted(linked_fid)))?;
        Ok(result)
    }

    /// Begins the undelete of a file. A directory, a symbolic link or an empty file without a copy is created
    /// directly. For a file with a copy, this creates an empty placeholder under a hidden name, moves the
    /// copy to the placeholder's FID, turns it into a released file, and then gives it the name `path`.
    fn start(&self, file: &Deleted, path: &[u8]) -> Result<Undeleted> {
        if self.file_system.entry_at(path)?.is_some() {
            return Ok(Undeleted::Refused(Refusal::NameInUse));
        }
        match file.attributes.file_type {
            FileType::Special => return Ok(Undeleted::Refused(Refusal::Special)),
            FileType::Directory | FileType::Symlink => return self.create(file, path),
            FileType::File => {}
        }
        if self.file_system.look_up(&[file.fid]).pop().transpose()? != Some(Lookup::Gone) {
            return Ok(Undeleted::Refused(Refusal::StillExists));
        }

        // The record is from a deletion that the MDT lost in a crash. The file may have moved to another MDT
        // since.
        if self.index.row(file.fid)?.is_some() {
            return Ok(Undeleted::Refused(Refusal::Changed));
        }

        // The index may have missed the file's last archive, so the archives are searched in any case.
        let copy = match self.archives.find(file.fid, file.attributes.hsm.archive, &file.attributes)? {
            Some(copy) => copy,
            None => return self.create(file, path),
        };
        // Without proof of the deletion, the file may only have moved to another MDT, and still need its
        // copy.
        if self.migrate_hsm_allowed && matches!(file.evidence, Evidence::Pending | Evidence::Missing) {
            return Ok(Undeleted::Refused(Refusal::PossiblyMigrated));
        }

        let mut hidden = paths::split(path).0.to_vec();
        paths::push(&mut hidden, format!("{HIDDEN_PREFIX}{}", file.fid.file_name()).as_bytes());
        let new = self.rebuilder.create_placeholder(&hidden)?;

        // A remove rule swaps the same state, so only one of the two gets the copy.
        if !self.index.swap_copy_state(file.fid, file.copy, Some(CopyState::Undeleting(new)))? {
            self.rebuilder.discard_placeholder(new, &hidden)?;
            return Ok(Undeleted::Refused(Refusal::Changed));
        }

        // The file gets its real name only after its copy, so that no user can open it without its data.
        if let Err(error) = self.archives.rebind(copy.archive, file.fid, new, &file.attributes) {
            self.abandon(file, copy, new, &hidden)?;
            return Err(error);
        }
        self.publish(file, copy, new, &hidden, path)
    }

    /// Undoes a start whose copy has not moved. Otherwise a damaged copy would hide all other versions of the
    /// path.
    fn abandon(&self, file: &Deleted, copy: StoredCopy, new: Fid, hidden: &[u8]) -> Result<()> {
        if self.archives.find(new, copy.archive, &file.attributes) == Ok(None)
            && self.index.swap_copy_state(file.fid, CopyState::Undeleting(new), Some(file.copy))?
        {
            self.rebuilder.discard_placeholder(new, hidden)?;
        }
        Ok(())
    }

    /// Completes an undelete that was interrupted after it had created the placeholder `new`. The place of
    /// the copy and the placeholder's names show how far it got.
    fn resume(&self, file: &Deleted, new: Fid, path: &[u8]) -> Result<Undeleted> {
        let archive = file.attributes.hsm.archive;
        let moved_copy = self.archives.find(new, archive, &file.attributes)?;

        let names = match self.file_system.inspect(&[new], &[]).pop().transpose()? {
            Some(Lookup::Found(details)) => details.paths,
            Some(Lookup::Gone) => {
                // The unfinished file was deleted. Return its copy, and start again.
                if let Some(copy) = moved_copy {
                    self.archives.rebind(copy.archive, new, file.fid, &file.attributes)?;
                }
                return self.start(file, path);
            }
            // The placeholder is deleted but still open, or lies in an internal directory.
            _ => None,
        };
        let Some(names) = names else { return Ok(Undeleted::Refused(Refusal::StillExists)) };

        let unmoved_copy = self.archives.find(file.fid, archive, &file.attributes)?;
        let Some(copy) = unmoved_copy.or(moved_copy) else { return Ok(Undeleted::Refused(Refusal::NoCopy)) };

        match names.iter().find(|name| is_hidden_name(paths::split(name).1)) {
            // The placeholder is still hidden. Both steps can be repeated.
            Some(hidden) => {
                self.archives.rebind(copy.archive, file.fid, new, &file.attributes)?;
                self.publish(file, copy, new, hidden, path)
            }
            // A user has renamed the placeholder before the copy was bound to it.
            None if unmoved_copy.is_some() => self.start(file, path),
            // The file was published, or a user has renamed it, possibly before the import.
            None => {
                self.import(file, copy, new)?;
                self.finish(file, copy, new)
            }
        }
    }

    fn create(&self, file: &Deleted, path: &[u8]) -> Result<Undeleted> {
        let result = Undeleted::without_copy(file);
        if matches!(result, Undeleted::Refused(_)) {
            return Ok(result);
        }
        if self.rebuilder.create(path, &safe_attributes(file, None))? == Creation::NameInUse {
            return Ok(Undeleted::Refused(Refusal::NameInUse));
        }
        self.finish_creation(file, path)
    }

    /// Records that a file without a copy has been created at `path`.
    pub fn finish_creation(&self, file: &Deleted, path: &[u8]) -> Result<Undeleted> {
        let Some(entry) = self.file_system.entry_at(path)? else {
            return Ok(Undeleted::Refused(Refusal::Changed));
        };
        let new = entry.fid;
        add_to_index(entry, self.index)?;
        self.index.swap_copy_state(file.fid, file.copy, Some(CopyState::Undeleted(new)))?;
        Ok(Undeleted::without_copy(file))
    }

    fn publish(
        &self,
        file: &Deleted,
        copy: StoredCopy,
        new: Fid,
        hidden: &[u8],
        path: &[u8],
    ) -> Result<Undeleted> {
        self.import(file, copy, new)?;
        match self.rebuilder.publish(new, hidden, path)? {
            Creation::NameInUse => Ok(Undeleted::Refused(Refusal::NameInUse)),
            Creation::Created => self.finish(file, copy, new),
        }
    }

    fn import(&self, file: &Deleted, copy: StoredCopy, new: Fid) -> Result<()> {
        self.rebuilder.import(new, &safe_attributes(file, Some(copy)))
    }

    fn finish(&self, file: &Deleted, copy: StoredCopy, new: Fid) -> Result<Undeleted> {
        // If the new file is already deleted, the record stays, and the next undelete takes the copy back.
        let Some(Lookup::Found(entry)) = self.file_system.look_up(&[new]).pop().transpose()? else {
            return Ok(Undeleted::Refused(Refusal::Changed));
        };
        add_to_index(entry, self.index)?;
        self.index.swap_copy_state(file.fid, CopyState::Undeleting(new), Some(CopyState::Undeleted(new)))?;
        Ok(Undeleted::from_copy(file, copy))
    }
}

/// Gives a recreated file its row at once. It can then be undeleted again, even if it is deleted before the
/// indexer has read it.
pub fn add_to_index(entry: Entry, index: &dyn Index) -> Result<()> {
    index.add_undeleted(&Row { entry, ..Row::default() })
}
