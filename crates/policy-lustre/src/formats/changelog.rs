//! `struct changelog_rec`, as the changelog device returns it: whole records without padding.

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{ACCESS_ACL, DEFAULT_ACL, Link};
use coordinatool_policy_core::ports::{Change, LostName, NameLoss, Position, Record};
use coordinatool_policy_core::purge::batch;
use coordinatool_policy_core::time::RecordTime;

use super::{fid_at, text, u16_at, u32_at, u64_at};

const HEADER_BYTES: usize = 64;

const CLF_RENAME: u16 = 0x2000;
const CLF_JOBID: u16 = 0x4000;
const CLF_EXTRA_FLAGS: u16 = 0x8000;
const RENAME_BYTES: usize = 32;
const JOBID_BYTES: usize = 32;
/// The bytes that each bit of `cr_extra_flags` adds: user, NID, open mode, xattr name, and the NID's format.
const EXTRA_BYTES: [usize; 5] = [16, 24, 4, XATTR_NAME_BYTES, 0];
const CLFE_XATTR: u64 = 8;
const XATTR_NAME_BYTES: usize = 256;

// The offsets of the fields in `struct changelog_rec`, and in the `struct changelog_ext_rename` that can
// follow it.
const CR_NAMELEN: usize = 0;
const CR_FLAGS: usize = 2;
const CR_TYPE: usize = 4;
const CR_INDEX: usize = 8;
const CR_TIME: usize = 24;
const CR_TFID: usize = 32;
const CR_PFID: usize = 48;
const CR_SFID: usize = HEADER_BYTES;
const CR_SPFID: usize = HEADER_BYTES + 16;

const CL_MARK: u32 = 0;
const CL_CREATE: u32 = 1;
const CL_MKDIR: u32 = 2;
const CL_HARDLINK: u32 = 3;
const CL_SOFTLINK: u32 = 4;
const CL_UNLINK: u32 = 6;
const CL_RMDIR: u32 = 7;
const CL_RENAME: u32 = 8;
const CL_OPEN: u32 = 10;
const CL_CLOSE: u32 = 11;
const CL_TRUNC: u32 = 13;
const CL_SETATTR: u32 = 14;
const CL_SETXATTR: u32 = 15;
const CL_HSM: u32 = 16;
const CL_MTIME: u32 = 17;
const CL_CTIME: u32 = 18;
const CL_MIGRATE: u32 = 20;
const CL_GETXATTR: u32 = 23;
const CL_DN_OPEN: u32 = 24;

/// The types of records that a probe causes, with their names in `changelog_mask`.
pub(crate) const PROBED_TYPES: [(u32, &str); 10] = [
    (CL_CREATE, "CREAT"),
    (CL_MKDIR, "MKDIR"),
    (CL_HARDLINK, "HLINK"),
    (CL_SOFTLINK, "SLINK"),
    (CL_UNLINK, "UNLNK"),
    (CL_RMDIR, "RMDIR"),
    (CL_RENAME, "RENME"),
    (CL_CLOSE, "CLOSE"),
    (CL_SETATTR, "SATTR"),
    (CL_HSM, "HSM"),
];

/// A rename has the same two flags for the file that it replaces.
const CLF_UNLINK_LAST: u16 = 1;
const CLF_UNLINK_HSM_EXISTS: u16 = 2;
const MDS_FMODE_WRITE: u16 = 2;
/// The flags of a SATTR record are the attributes that were set (`mdd_attr_set_changelog`, `enum la_valid`).
const LA_MODE: u16 = 1 << 4;
const LA_UID: u16 = 1 << 5;
const LA_GID: u16 = 1 << 6;
/// Bits 0 to 6 of an HSM record are an errno, and bits 7 to 9 are the event.
const HSM_EVENT_AND_ERRNO: u16 = 0x3ff;
const HSM_RESTORE_SUCCEEDED: u16 = 1 << 7;
/// `CLF_HSM_DIRTY`, shifted by `CLF_HSM_FLAG_L`.
const HSM_DIRTY: u16 = 1 << 10;

/// Returns the first record, and the bytes that follow it.
pub fn split_record(bytes: &[u8]) -> Option<(Record, &[u8])> {
    let (raw, rest) = RawRecord::split(bytes)?;
    let record = Record { position: raw.position, changes: raw.changes()?, lost_names: raw.lost_names() };
    Some((record, rest))
}

/// The part of a record that a probe needs.
pub(crate) struct RecordHeader {
    pub index: u64,
    pub kind: u32,
    /// In a rename, this is the renamed file.
    pub file: Fid,
}

/// Like [`split_record`].
pub(crate) fn split_header(bytes: &[u8]) -> Option<(RecordHeader, &[u8])> {
    let (raw, rest) = RawRecord::split(bytes)?;
    let file = raw.source.map_or(raw.target, |(fid, _)| fid);
    Some((RecordHeader { index: raw.position.index, kind: raw.kind, file }, rest))
}

struct RawRecord<'a> {
    kind: u32,
    flags: u16,
    position: Position,
    /// In a rename, this is the file that was replaced, or zero.
    target: Fid,
    parent: Fid,
    name: &'a [u8],
    /// The file that was renamed or migrated, with its old name.
    source: Option<(Fid, Link)>,
    xattr: Option<&'a str>,
}

impl<'a> RawRecord<'a> {
    /// Parses the first record, and returns it with the bytes that follow it. Returns `None` if the record is
    /// truncated or has an unknown extension.
    fn split(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let flags = u16_at(bytes, CR_FLAGS)?;

        // The flags show which extensions lie between the header and the names.
        let mut names_offset = HEADER_BYTES;
        if flags & CLF_RENAME != 0 {
            names_offset += RENAME_BYTES;
        }
        if flags & CLF_JOBID != 0 {
            names_offset += JOBID_BYTES;
        }

        let mut xattr = None;
        if flags & CLF_EXTRA_FLAGS != 0 {
            // Each bit adds a further extension. If a bit is unknown, so is the length of its extension, and
            // the file names after the extensions cannot be found.
            let extra_flags = u64_at(bytes, names_offset)?;
            let has_unknown_extension = extra_flags >> EXTRA_BYTES.len() != 0;
            if has_unknown_extension {
                return None;
            }
            let present = EXTRA_BYTES.iter().enumerate().filter(|(bit, _)| extra_flags & (1 << bit) != 0);
            names_offset += size_of::<u64>() + present.map(|(_, bytes)| bytes).sum::<usize>();
            // The name of the xattr is the last extension that has any bytes.
            if extra_flags & CLFE_XATTR != 0 {
                xattr = text(bytes.get(names_offset - XATTR_NAME_BYTES..names_offset)?);
            }
        }

        // In a rename, a NUL and the old name follow the new name.
        let (record, rest) =
            bytes.split_at_checked(names_offset + usize::from(u16_at(bytes, CR_NAMELEN)?))?;
        let mut names = record[names_offset..].split(|byte| *byte == 0);
        let name = names.next().unwrap_or_default();
        let mut source = None;
        if flags & CLF_RENAME != 0 {
            let parent = fid_at(record, CR_SPFID)?;
            let old_name = names.next().unwrap_or_default().to_vec();
            source = Some((fid_at(record, CR_SFID)?, Link { parent, name: old_name }));
        }

        let raw = Self {
            kind: u32_at(record, CR_TYPE)?,
            flags,
            position: Position {
                index: u64_at(record, CR_INDEX)?,
                time: RecordTime(u64_at(record, CR_TIME)?),
            },
            target: fid_at(record, CR_TFID)?,
            parent: fid_at(record, CR_PFID)?,
            name,
            source,
            xattr,
        };
        Some((raw, rest))
    }

    /// Returns the change of the record's own file and, for a rename, that of the file that it has replaced.
    /// Both are `None` for a record that changes nothing. The whole result is `None` if the record is
    /// invalid: a rename or a migration without its source.
    fn changes(&self) -> Option<[Option<Change>; 2]> {
        let Self { flags, target, .. } = *self;
        let source = self.source.as_ref().map(|(fid, _)| *fid);

        // This applies only to an unlink, and to the file that a rename replaces. Other types use these bits
        // differently.
        let unlinked = if flags & CLF_UNLINK_LAST == 0 {
            Change::Unlinked(target)
        } else {
            Change::LastLinkRemoved { fid: target, had_copy: flags & CLF_UNLINK_HSM_EXISTS != 0 }
        };

        let change = match self.kind {
            // With an auditing mask, the indexer's own reads leave records. Reacting to them would never end.
            CL_MARK | CL_OPEN | CL_GETXATTR | CL_DN_OPEN => None,
            // The file was open only for reading.
            CL_CLOSE if flags & MDS_FMODE_WRITE == 0 => None,
            CL_CLOSE | CL_TRUNC | CL_MTIME => Some(Change::Written(target)),
            // A hard link into the quarantine changes no row of the index, and an unlink always follows it.
            CL_HARDLINK if batch::is_file_name(self.name, target) => None,
            CL_UNLINK | CL_RMDIR => Some(unlinked),
            CL_RENAME => Some(Change::ReadAgain(source?)),
            CL_SETATTR if flags & LA_UID != 0 => Some(Change::OwnerChanged(target)),
            CL_SETATTR if flags & (LA_MODE | LA_GID) != 0 => Some(Change::AccessChanged(target)),
            CL_SETXATTR if matches!(self.xattr, Some(ACCESS_ACL | DEFAULT_ACL)) => {
                Some(Change::AccessChanged(target))
            }
            // Setting an access ACL causes only a CTIME record (`mdd_acl_set`, `mdt_reint_setxattr`).
            CL_CTIME => Some(Change::AccessChanged(target)),
            CL_HSM if flags & HSM_EVENT_AND_ERRNO == HSM_RESTORE_SUCCEEDED => Some(Change::Restored(target)),
            CL_HSM if flags & HSM_DIRTY != 0 => Some(Change::Dirtied(target)),
            // The FID stays the same if only the name moves to another MDT.
            CL_MIGRATE if source? != target => Some(Change::Migrated { old: source?, new: target }),
            _ => Some(Change::ReadAgain(target)),
        };

        // In a rename, `target` is the replaced file, or zero if there was none.
        let replaced = if self.kind == CL_RENAME { Some(unlinked) } else { None };
        Some([change, replaced].map(|change| change.filter(|change| !change.fid().is_zero())))
    }

    fn lost_names(&self) -> Vec<LostName> {
        let unlink =
            if self.flags & CLF_UNLINK_LAST == 0 { NameLoss::Unlinked } else { NameLoss::LastLinkRemoved };
        let mut lost = match (self.kind, &self.source) {
            (CL_UNLINK, _) => vec![self.lost_name(self.target, unlink)],
            (CL_RMDIR, _) => vec![self.lost_name(self.target, NameLoss::DirectoryRemoved)],
            (CL_RENAME, Some((fid, link))) => vec![
                LostName { fid: *fid, link: link.clone(), cause: NameLoss::Renamed },
                self.lost_name(self.target, unlink),
            ],
            // Unlike a rename, a migration has the old parent in the header (`mdd_migrate_object`).
            (CL_MIGRATE, Some((fid, _))) if *fid != self.target => {
                let predecessor = Link { parent: *fid, name: self.name.to_vec() };
                vec![
                    self.lost_name(*fid, NameLoss::Migrated),
                    LostName { fid: self.target, link: predecessor, cause: NameLoss::Predecessor },
                ]
            }
            _ => Vec::new(),
        };
        lost.retain(|lost| !lost.fid.is_zero() && !lost.link.parent.is_zero() && !lost.link.name.is_empty());
        lost
    }

    fn lost_name(&self, fid: Fid, cause: NameLoss) -> LostName {
        LostName { fid, link: Link { parent: self.parent, name: self.name.to_vec() }, cause }
    }
}
