//! The copies in the archives.

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::deleted::Deleted;
use coordinatool_policy_core::file::{ArchiveId, Attributes, CopyReference, Details};
use coordinatool_policy_core::ports::{Archives, CopyCheck, CopyRecord, Error, Result, StoredCopy};
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_LOST};

use super::site::Site;
use super::thread::Thread;

/// A flag in the number that stands for a file's data. With this flag, the number stands for another version
/// of the data, which exists only in a backup of the archive.
const FROM_BACKUP: u32 = 1 << 31;
const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

#[derive(Debug, Clone, Copy)]
pub struct ArchiveCopy {
    pub stored: StoredCopy,
    pub content: u32,
    /// When the file was archived, in nanoseconds.
    pub generation: u64,
}

impl ArchiveCopy {
    pub fn reference(&self) -> CopyReference {
        let StoredCopy { size, mtime, .. } = self.stored;
        CopyReference { generation: self.generation, size, checksum: self.content.into(), mtime }
    }
}

/// Returns the record of a copy. The content number serves as its checksum.
fn record_of(content: u32, generation: u64) -> CopyRecord {
    CopyRecord::Present { generation, checksum: content.into() }
}

impl Site {
    pub fn store_copy(&mut self, fid: Fid, archive: ArchiveId) {
        let inode = &self.namespace.inodes[&fid];
        let Attributes { size, mtime, uid, gid, .. } = inode.attributes;
        let content = inode.content;
        let now = self.time();

        // Two versions can be archived in one second, and must still have different generations.
        let generation = now.0.cast_unsigned() * NANOSECONDS_PER_SECOND + u64::from(content);
        let stored = StoredCopy { archive, size, record: record_of(content, generation), mtime, uid, gid };
        let copy = ArchiveCopy { stored, content, generation };
        self.copies.insert(fid, copy);

        // The mover stores a reference in an xattr, which changes the ctime. That change must not make a
        // rule act on the file again.
        self.update(fid, |inode| {
            inode.attributes.ctime = now;
            inode.attributes.reference = Some(copy.reference());
        });

        self.update(fid, |inode| {
            let hsm = &mut inode.attributes.hsm;
            hsm.flags = (hsm.flags | HS_EXISTS | HS_ARCHIVED) & !(HS_DIRTY | HS_LOST);
            hsm.archive = archive;
            inode.has_new_version = false;
            inode.archived_as = None;
        });
    }

    /// Gives some deleted files the copy of an earlier version with the same size and mtime.
    pub fn revert_copy_to_backup(&mut self, record: &Deleted) {
        let fid = record.fid;
        let is_deleted = !self.namespace.inodes.contains_key(&fid) && !self.has_successor(fid);

        // Skip files that had no reference to their copy when the engine last read them. Such a file can have
        // only one archived version, unless it was written after that read.
        if is_deleted
            && record.attributes.reference.is_some()
            && fid.oid.is_multiple_of(3)
            && let Some(copy) = self.copies.get_mut(&fid)
            && copy.stored.size > 0
        {
            copy.content |= FROM_BACKUP;
            copy.generation -= NANOSECONDS_PER_SECOND;
            copy.stored.record = record_of(copy.content, copy.generation);
            self.report.reverted_copies += 1;
            self.note(format_args!("the copy of {fid} is replaced from a backup"));
        }
    }

    pub fn lose_copy(&mut self, fid: Fid) {
        self.copies.remove(&fid);
        self.ledger.lost_copies.insert(fid);
    }
}

impl Archives for Thread<'_> {
    fn check(&self, files: &[&Details]) -> Vec<Result<CopyCheck>> {
        let check = |file: &&Details| {
            self.call("check", Error::Archive, |site, watch| {
                if !site.scenario.can_check_copies {
                    return Ok(CopyCheck::NotSupported);
                }
                if site.strikes(30) {
                    // The archive is slow. No release may rely on an inspection from before this wait.
                    site.now_ms += 60_000;
                    watch.step.inspected.clear();
                }
                site.file_error(file.fid)?;
                let pair = site.copies.get(&file.fid).zip(site.namespace.inodes.get(&file.fid));
                if pair.is_none_or(|(copy, inode)| copy.content != inode.content) {
                    return Ok(CopyCheck::Bad("the copy is missing or outdated".to_owned()));
                }
                watch.step.with_good_copy.push(file.fid);
                Ok(CopyCheck::Good)
            })
        };
        files.iter().map(check).collect()
    }

    fn has_destination(&self, _: ArchiveId) -> bool {
        true
    }

    fn find(&self, fid: Fid, archive: ArchiveId, _file: &Attributes) -> Result<Option<StoredCopy>> {
        self.call("find", Error::Archive, |site, _| {
            let copy = site.copies.get(&fid).map(|copy| copy.stored);
            Ok(copy.filter(|copy| archive == ArchiveId::UNSPECIFIED || archive == copy.archive))
        })
    }

    fn rebind(&self, _archive: ArchiveId, old: Fid, new: Fid, _file: &Attributes) -> Result<()> {
        self.call("rebind", Error::Archive, |site, _| {
            site.note(format_args!("rebinding {old} to {new}"));
            if let Some(copy) = site.copies.remove(&old) {
                site.check_rebind(old, new, copy.content);
                site.copies.insert(new, copy);
            }
            if site.copies.contains_key(&new) {
                Ok(())
            } else {
                Err(Error::Archive("no such copy".to_owned()))
            }
        })
    }
}
