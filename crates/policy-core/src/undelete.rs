//! Recreates one deleted file. Only one undelete may run at a time.
//!
//! A file with data is built under a hidden name, and gets its real name only when the copy has been moved to
//! its new FID (a *rebind*). Until it is imported as a released file, it is an empty *placeholder*. Repeating
//! an interrupted undelete completes it.

use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY};

use crate::deleted::{Accuracy, CopyState, Deleted, Evidence};
use crate::file::{Attributes, Entry, FileType, Hsm, ROOT_UID, Row};
use crate::ports::{
    Archives, ChangelogPositions, CopyRecord, Creation, FileSystem, Index, Lookup, Rebuilder, Result,
    StoredCopy,
};
use crate::{Fid, lost_deletion, paths};

const HIDDEN_PREFIX: &str = ".coordinatool-undelete.";
/// The maximum number of FID changes that are followed from a deleted hard link to its file. A file gets a
/// new FID from each undelete, and from each move to another MDT.
const MAX_SUCCESSORS: usize = 64;

/// Returns the name under which a new file is built for the file `fid`.
pub(crate) fn hidden_name(fid: Fid) -> String {
    format!("{HIDDEN_PREFIX}{}", fid.file_name())
}

pub fn is_hidden_name(name: &[u8]) -> bool {
    name.starts_with(HIDDEN_PREFIX.as_bytes())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Undeleted {
    Current,
    /// The file had changed since it was archived, or the copy is not the one that was archived last.
    OlderVersion,
    /// The file comes back empty, because it was empty when the indexer last read it. It may have received
    /// data after that.
    Empty,
    Refused(Refusal),
}

impl Undeleted {
    /// Returns the result of recreating a file from this copy.
    pub fn from_copy(file: &Deleted, copy: StoredCopy) -> Self {
        // If Lustre had no record of the copy, the copy may be left over from any earlier version. If the
        // indexer never read the file, the file may have been dirty.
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
            || matches!(file.evidence, Evidence::Pending | Evidence::Unproven)
        {
            Self::Empty
        } else {
            Self::Current
        }
    }
}

/// Returns whether a copy under the FID of a file that was never archived is older than that file's last change. It
/// can then belong to an earlier file with the same FID.
pub(crate) fn predates(copy: StoredCopy, file: &Deleted) -> bool {
    let attributes = &file.attributes;
    let was_archived =
        attributes.hsm.has(HS_ARCHIVED) || attributes.reference.is_some() || attributes.origin().is_some();
    let is_equal = (copy.size, copy.mtime) == (attributes.size, attributes.mtime);
    // An old mtime proves nothing if Lustre had a copy of the file: `rsync -a` may have set it after the last read.
    let is_undated = matches!(copy.record, CopyRecord::Missing { .. })
        && file.copy != CopyState::Absent
        && may_have_owned(copy, file);
    !was_archived
        && !is_undated
        && file.accuracy != Accuracy::NeverRead
        && !is_equal
        && !copy.was_written_since(attributes.ctime)
}

/// Returns whether the owner of a copy may have been the last owner of the file. Without a changelog, a scan can have
/// seen a file that root was still copying.
fn may_have_owned(copy: StoredCopy, file: &Deleted) -> bool {
    let owner = file.attributes.uid;
    copy.uid == owner
        || file.accuracy >= Accuracy::OwnerChanged
        || (owner == ROOT_UID && matches!(file.evidence, Evidence::Pending | Evidence::Unproven))
}

/// Returns whether undelete may give this copy to the file. A copy of the same owner gets the benefit of the doubt if
/// it has no date, or if Lustre had a copy of the file: the mover's clock may be behind.
pub fn may_belong_to(copy: StoredCopy, file: &Deleted) -> bool {
    let is_doubtful = file.copy != CopyState::Absent || matches!(copy.record, CopyRecord::Missing { .. });
    (is_doubtful && may_have_owned(copy, file)) || !predates(copy, file)
}

/// Returns whether a copy appears to hold another version than the file's reference names, for example
/// because the archive was restored from a backup.
fn contradicts_reference(copy: StoredCopy, file: &Attributes) -> bool {
    let Some(reference) = file.reference else { return false };
    match copy.record {
        // Each archive request gives its copy a new generation. If the generation equals that of the
        // reference but the checksum differs, the checksum record is damaged, and the version is the same.
        CopyRecord::Present { generation, checksum } => {
            return checksum != reference.checksum && generation != reference.generation;
        }
        // The file was a placeholder when the indexer last read it. Since then, `--rebind` may have moved
        // this copy to the file's FID.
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

/// Returns the attributes for the new file. If the last owner or permissions of the deleted file are unknown,
/// the new file is private.
///
/// With a `copy`, the size, the mtime and the archive id are those of the copy. A file whose owner changed
/// after the indexer last read it belongs to root. So does one that was never read, unless a copy shows its
/// owner.
pub fn safe_attributes(file: &Deleted, copy: Option<StoredCopy>) -> Attributes {
    // The changelog shows that the permissions or the owner changed after the indexer last read the file. It
    // does not show the new values.
    let mut attributes = file.attributes.clone();
    match file.accuracy {
        Accuracy::Current => {}
        Accuracy::AccessChanged => attributes.make_private(),
        Accuracy::OwnerChanged | Accuracy::NeverRead => {
            attributes.make_private();
            attributes.uid = ROOT_UID;
        }
    }

    // A file that the indexer never read has no attributes at all. `file.time` is that of its deletion.
    if file.accuracy == Accuracy::NeverRead {
        attributes.permissions = if attributes.file_type == FileType::Directory { 0o700 } else { 0o600 };
        attributes.atime = file.time;
        attributes.mtime = file.time;
    }

    if let Some(copy) = copy {
        // The reference is the xattr with the checksum of the last archived version, and a restore rejects
        // any other data. If the copy is an older version, the reference would therefore make the file
        // unreadable.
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
    #[error(
        "changelog records are missing, and `migrate_hsm_allowed` is set; the file may have moved to another \
         MDT and still need its copy; try again when the engine has finished its scan"
    )]
    ChangelogGap,
    #[error("the file has already been undeleted")]
    AlreadyUndeleted,
    #[error("the file still exists, or a process has it open")]
    StillExists,
    #[error("devices, FIFOs and sockets are not recreated")]
    Special,
    #[error("the quarantine period has ended, and the file is being deleted")]
    QuarantineEnded,
    #[error("the state of the file changed during the undelete; try again")]
    Changed,
}

#[derive(Clone, Copy)]
pub struct Undeleter<'a> {
    pub index: &'a dyn Index,
    pub file_system: &'a dyn FileSystem,
    pub rebuilder: &'a dyn Rebuilder,
    pub archives: &'a dyn Archives,
    pub changelogs: &'a dyn ChangelogPositions,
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
            CopyState::HardLinkOf(fid) => self.undelete_hard_link(file, fid, path),
            CopyState::Undeleting(placeholder) => self.resume_undelete(file, placeholder, path),
            CopyState::Absent | CopyState::Kept => self.start_undelete(file, path),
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
                CopyState::Undeleted(next) | CopyState::HardLinkOf(next) | CopyState::Migrated(next) => {
                    fid = next
                }
                _ => return Ok(LinkedFile::Deleted(Box::new(record))),
            }
        }
        Ok(LinkedFile::Lost)
    }

    /// Recreates `link_record`, which stands for a deleted hard link of the file `fid`.
    ///
    /// If that file exists, it gets a new link at `path`. If it is deleted too, it is undeleted at `path`.
    fn undelete_hard_link(&self, link_record: &Deleted, fid: Fid, path: &[u8]) -> Result<Undeleted> {
        let (linked_fid, result) = match self.linked_file(fid)? {
            LinkedFile::Lost => return Ok(Undeleted::Refused(Refusal::NoCopy)),
            LinkedFile::Living(living_fid) => match self.rebuilder.link(living_fid, path)? {
                Creation::NameInUse => return Ok(Undeleted::Refused(Refusal::NameInUse)),
                Creation::Created => (living_fid, Undeleted::Current),
            },
            LinkedFile::Deleted(file) => {
                // The file has no name left to link to, so undelete the file itself at `path`.
                let result = self.undelete(&file, path)?;
                if matches!(result, Undeleted::Refused(_)) {
                    return Ok(result);
                }
                let Some(new_fid) = self.turn_record_into_hard_link(file.fid)? else { return Ok(result) };
                (new_fid, result)
            }
        };

        self.index.compare_and_set_copy_state(
            link_record.fid,
            link_record.copy,
            CopyState::Undeleted(linked_fid),
        )?;
        Ok(result)
    }

    /// Turns the record of an undeleted file into the record of a deleted hard link. The file came back under
    /// the name of one of its hard links, so the name in its own record is still missing. After this call,
    /// that name can be undeleted too.
    ///
    /// Returns the file's new FID, or `None` if the record does not show it as undeleted.
    fn turn_record_into_hard_link(&self, old_fid: Fid) -> Result<Option<Fid>> {
        let state = self.index.deleted_file(old_fid)?.map(|record| record.copy);
        let Some(state @ CopyState::Undeleted(new_fid)) = state else { return Ok(None) };
        self.index.compare_and_set_copy_state(old_fid, state, CopyState::HardLinkOf(new_fid))?;
        Ok(Some(new_fid))
    }

    /// Begins the undelete of a file. A directory, a symbolic link or an empty file without a copy is created
    /// directly. A file with a copy comes back as a released file.
    fn start_undelete(&self, file: &Deleted, path: &[u8]) -> Result<Undeleted> {
        if self.file_system.entry_at(path)?.is_some() {
            return Ok(Undeleted::Refused(Refusal::NameInUse));
        }
        match file.attributes.file_type {
            FileType::Special => return Ok(Undeleted::Refused(Refusal::Special)),
            FileType::Directory | FileType::Symlink => return self.create_without_copy(file, path),
            FileType::File => {}
        }

        // The file may still be open, or the MDT may have lost its deletion. Such a file still needs its
        // copy.
        if self.file_system.look_up(&[file.fid]).pop().transpose()? != Some(Lookup::Gone) {
            return Ok(Undeleted::Refused(Refusal::StillExists));
        }

        // This must precede the search for a row, which the scan after a gap may be adding. An interrupted undelete
        // has already passed the test.
        let needs_test = self.migrate_hsm_allowed && !matches!(file.copy, CopyState::Undeleting(_));
        let may_have_lost_deletion =
            needs_test && !lost_deletion::is_ruled_out(file, self.index, self.changelogs)?;

        // If the index has a row, the indexer has seen the file exist after the recorded deletion. So the MDT
        // lost that deletion in a crash. The FID may now be gone only because the file has moved to another
        // MDT.
        if self.index.row(file.fid)?.is_some() {
            return Ok(Undeleted::Refused(Refusal::Changed));
        }

        // Always search for a copy, because the file may have been archived after the indexer last read it.
        let copy = self.archives.find(file.fid, file.attributes.hsm.archive, &file.attributes)?;
        let Some(copy) = copy.filter(|copy| may_belong_to(*copy, file)) else {
            return self.create_without_copy(file, path);
        };
        // Without proof of the deletion, the file may only have moved to another MDT, and still need its
        // copy.
        if self.migrate_hsm_allowed && matches!(file.evidence, Evidence::Pending | Evidence::Unproven) {
            return Ok(Undeleted::Refused(Refusal::PossiblyMigrated));
        }
        if may_have_lost_deletion {
            return Ok(Undeleted::Refused(Refusal::ChangelogGap));
        }

        self.create_from_copy(file, copy, path)
    }

    /// Creates an empty placeholder under a hidden name, moves the copy to the placeholder's FID, turns the
    /// placeholder into a released file, and then gives it the name `path`.
    fn create_from_copy(&self, file: &Deleted, copy: StoredCopy, path: &[u8]) -> Result<Undeleted> {
        let (directory, _) = paths::split(path);
        let mut hidden_path = directory.to_vec();
        paths::push(&mut hidden_path, hidden_name(file.fid).as_bytes());
        let placeholder = self.rebuilder.create_placeholder(&hidden_path)?;

        // A remove rule changes the same state atomically, so only one of the two gets the copy.
        if !self.index.compare_and_set_copy_state(file.fid, file.copy, CopyState::Undeleting(placeholder))? {
            self.rebuilder.discard_placeholder(placeholder, &hidden_path)?;
            return Ok(Undeleted::Refused(Refusal::Changed));
        }

        // Move the copy before the file gets its real name, so that no user can open a file that has no data.
        if let Err(error) = self.archives.rebind(copy.archive, file.fid, placeholder, &file.attributes) {
            self.undo_unless_copy_has_moved(file, copy, placeholder, &hidden_path)?;
            return Err(error);
        }
        self.import_and_publish(file, copy, placeholder, &hidden_path, path)
    }

    /// Cancels an undelete whose copy has not moved to the placeholder's FID. An unfinished undelete is
    /// always continued first, so a damaged copy would otherwise block all other versions of the path.
    fn undo_unless_copy_has_moved(
        &self,
        file: &Deleted,
        copy: StoredCopy,
        placeholder: Fid,
        hidden_path: &[u8],
    ) -> Result<()> {
        if self.archives.find(placeholder, copy.archive, &file.attributes) == Ok(None)
            && self.index.compare_and_set_copy_state(
                file.fid,
                CopyState::Undeleting(placeholder),
                file.copy,
            )?
        {
            self.rebuilder.discard_placeholder(placeholder, hidden_path)?;
        }
        Ok(())
    }

    /// Completes an undelete that was interrupted after it had created its empty `placeholder`.
    ///
    /// The steps are: move the copy to the placeholder's FID, import the placeholder as a released file, and
    /// replace its hidden name with the real one. The FID that has the copy, and the placeholder's names,
    /// show how far it got.
    fn resume_undelete(&self, file: &Deleted, placeholder: Fid, path: &[u8]) -> Result<Undeleted> {
        let archive = file.attributes.hsm.archive;
        let moved_copy = self.archives.find(placeholder, archive, &file.attributes)?;

        let names = match self.file_system.inspect(&[placeholder], &[]).pop().transpose()? {
            Some(Lookup::Found(details)) => details.paths,
            Some(Lookup::Gone) => {
                // The unfinished file was deleted. Move its copy back to the old FID, and start again.
                if let Some(copy) = moved_copy {
                    self.archives.rebind(copy.archive, placeholder, file.fid, &file.attributes)?;
                }
                return self.start_undelete(file, path);
            }
            // The placeholder is deleted but still open, or lies in an internal directory.
            _ => None,
        };
        // Without the placeholder's names, it is unknown which steps are left.
        let Some(names) = names else { return Ok(Undeleted::Refused(Refusal::StillExists)) };

        let unmoved_copy = self.archives.find(file.fid, archive, &file.attributes)?;
        let Some(copy) = unmoved_copy.or(moved_copy) else { return Ok(Undeleted::Refused(Refusal::NoCopy)) };

        // The origin xattr of a recovered file names a copy. That copy is never moved, so a search finds it
        // under both the old and the new FID.
        let uses_origin = file.attributes.origin().is_some() && unmoved_copy == moved_copy;

        match names.iter().find(|name| is_hidden_name(paths::split(name).1)) {
            // The placeholder is still hidden. Both steps can be repeated.
            Some(hidden_path) => {
                self.archives.rebind(copy.archive, file.fid, placeholder, &file.attributes)?;
                self.import_and_publish(file, copy, placeholder, hidden_path, path)
            }
            // A user renamed the placeholder before the copy was moved to it. Leave the renamed file alone,
            // and create a new placeholder.
            None if unmoved_copy.is_some() && !uses_origin => self.start_undelete(file, path),
            // The placeholder no longer has its hidden name. Either the undelete has given it the real name,
            // or a user has renamed it. A user may have done so before the import.
            None => {
                self.import_as_released(file, copy, placeholder)?;
                self.record_as_undeleted(file, copy, placeholder)
            }
        }
    }

    fn create_without_copy(&self, file: &Deleted, path: &[u8]) -> Result<Undeleted> {
        let result = Undeleted::without_copy(file);
        if matches!(result, Undeleted::Refused(_)) {
            return Ok(result);
        }
        if self.rebuilder.create(path, &safe_attributes(file, None))? == Creation::NameInUse {
            return Ok(Undeleted::Refused(Refusal::NameInUse));
        }
        self.record_creation(file, path)
    }

    /// Records that a file without a copy has been created at `path`.
    pub fn record_creation(&self, file: &Deleted, path: &[u8]) -> Result<Undeleted> {
        let Some(entry) = self.file_system.entry_at(path)? else {
            return Ok(Undeleted::Refused(Refusal::Changed));
        };
        let new_fid = entry.fid;
        add_to_index(entry, self.index)?;
        self.index.compare_and_set_copy_state(file.fid, file.copy, CopyState::Undeleted(new_fid))?;
        Ok(Undeleted::without_copy(file))
    }

    fn import_and_publish(
        &self,
        file: &Deleted,
        copy: StoredCopy,
        placeholder: Fid,
        hidden_path: &[u8],
        path: &[u8],
    ) -> Result<Undeleted> {
        self.import_as_released(file, copy, placeholder)?;
        match self.rebuilder.publish(placeholder, hidden_path, path)? {
            Creation::NameInUse => Ok(Undeleted::Refused(Refusal::NameInUse)),
            Creation::Created => self.record_as_undeleted(file, copy, placeholder),
        }
    }

    fn import_as_released(&self, file: &Deleted, copy: StoredCopy, placeholder: Fid) -> Result<()> {
        self.rebuilder.import(placeholder, &safe_attributes(file, Some(copy)))
    }

    fn record_as_undeleted(&self, file: &Deleted, copy: StoredCopy, placeholder: Fid) -> Result<Undeleted> {
        // If the new file is already deleted, the record stays, and the next undelete moves the copy back to
        // the old FID.
        let Some(Lookup::Found(entry)) = self.file_system.look_up(&[placeholder]).pop().transpose()? else {
            return Ok(Undeleted::Refused(Refusal::Changed));
        };
        add_to_index(entry, self.index)?;
        self.index.compare_and_set_copy_state(
            file.fid,
            CopyState::Undeleting(placeholder),
            CopyState::Undeleted(placeholder),
        )?;
        Ok(Undeleted::from_copy(file, copy))
    }
}

/// Adds a recreated file to the index at once. If the file is deleted again before the indexer has read it,
/// it can then still be undeleted.
pub fn add_to_index(entry: Entry, index: &dyn Index) -> Result<()> {
    index.add_undeleted(&Row { entry, ..Row::default() })
}

#[cfg(test)]
mod tests {
    use coordinatool_policy_api::time::Timestamp;

    use super::*;

    #[test]
    fn a_copy_that_is_older_than_its_file_is_not_removed_and_needs_a_witness_to_be_used() {
        const OWNER: u32 = 1000;
        let written = |seconds: u64| CopyRecord::Present { generation: seconds * 1_000_000_000, checksum: 0 };
        let undated = CopyRecord::Missing { checksum_of_zeros: 0 };
        let attributes = Attributes { uid: OWNER, size: 5, ctime: Timestamp(100), ..Attributes::default() };

        // The columns: the copy's record and owner, what Lustre knew of a copy, and the two results.
        for (record, uid, state, is_older, is_usable) in [
            (written(200), 7, CopyState::Absent, false, true),
            (written(50), OWNER, CopyState::Absent, true, false),
            (written(50), OWNER, CopyState::Kept, true, true),
            (written(50), 7, CopyState::Kept, true, false),
            (undated, OWNER, CopyState::Kept, false, true),
            (undated, OWNER, CopyState::Absent, true, true),
            (undated, 7, CopyState::Kept, true, false),
        ] {
            let copy = StoredCopy {
                archive: Default::default(),
                size: 9,
                record,
                mtime: Timestamp(10),
                uid,
                gid: 0,
            };
            let file = Deleted { attributes: attributes.clone(), copy: state, ..Deleted::default() };
            let results = (predates(copy, &file), may_belong_to(copy, &file));
            assert_eq!(results, (is_older, is_usable), "{record:?} of {uid}, {state:?}");
        }
    }
}
