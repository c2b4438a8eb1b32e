//! The true content of a destination.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, SystemTime};

use coordinatool_archive::{Attributes, CopyInfo, DataVersion, Fid, FileSystemId, Readiness, Version};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Directory,
    Bucket,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredCopy {
    pub fid: Fid,
    pub bytes: Vec<u8>,
    pub mtime: i64,
    pub has_mover_mtime_mark: bool,
    pub record: Option<Version>,
    /// The stored text, which also names the file.
    pub data_version: Option<String>,
    pub copied_reference: Option<Version>,
    /// Whether the file's first archive request wrote the copy. Only a bucket stores this flag.
    pub is_first_archive: bool,
    pub has_damaged_record: bool,
}

impl StoredCopy {
    pub fn new(fid: Fid, bytes: Vec<u8>, record: Version) -> Self {
        Self {
            fid,
            bytes,
            mtime: record.mtime,
            has_mover_mtime_mark: true,
            record: Some(record),
            data_version: None,
            copied_reference: None,
            is_first_archive: false,
            has_damaged_record: false,
        }
    }
}

/// The part of a destination that a backup covers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contents {
    /// By path or key, including the copies in the trash.
    pub copies: BTreeMap<String, StoredCopy>,
    /// The names that are in the trash. In a bucket, such an entry can outlive its copy.
    pub trash: BTreeMap<String, (Fid, SystemTime)>,
    /// The names of the displaced copies. Such a copy belongs to an earlier file with the same FID, and is
    /// kept out of the trash.
    pub displaced: BTreeSet<String>,
}

#[derive(Debug)]
pub struct Storage {
    pub kind: Kind,
    pub contents: Contents,
    pub owner: Option<FileSystemId>,
    pub backup: Option<Contents>,
    /// The destination is full until a copy is deleted.
    pub is_full: bool,
    /// The staged copies of a directory, each with the number of its attempt.
    pub staged: Vec<(Fid, u64)>,
    /// The last deleted copy. A directory destination does not sync its deletions, so a power loss can bring
    /// that copy back.
    pub last_deleted: Contents,
    /// Set for a bucket with cold objects. The value determines which objects are cold.
    pub cold_salt: Option<usize>,
    pub recalled: BTreeSet<String>,
}

impl Storage {
    pub fn new(kind: Kind, cold_salt: Option<usize>) -> Self {
        Self {
            cold_salt,
            recalled: BTreeSet::new(),
            kind,
            contents: Contents::default(),
            owner: None,
            backup: None,
            is_full: false,
            staged: Vec::new(),
            last_deleted: Contents::default(),
        }
    }

    pub fn copies_of(&self, fid: Fid) -> impl Iterator<Item = (&String, &StoredCopy)> {
        self.contents.copies.iter().filter(move |(_, copy)| copy.fid == fid)
    }

    /// Returns the copies of a file that are neither in the trash nor displaced, the oldest first.
    pub fn visible_copies(&self, fid: Fid) -> impl Iterator<Item = (&String, &StoredCopy)> {
        self.copies_of(fid).filter(|(name, _)| self.is_visible(name))
    }

    pub fn newest_visible_copy(&self, fid: Fid) -> Option<&StoredCopy> {
        self.visible_copies(fid).last().map(|(_, copy)| copy)
    }

    pub fn is_in_trash(&self, name: &str) -> bool {
        self.contents.trash.contains_key(name)
    }

    pub fn is_displaced(&self, name: &str) -> bool {
        self.contents.displaced.contains(name)
    }

    pub fn is_visible(&self, name: &str) -> bool {
        !self.is_in_trash(name) && !self.is_displaced(name)
    }

    /// Returns the copies of a file that a rebind can find.
    pub fn copies_outside_trash(&self, fid: Fid) -> impl Iterator<Item = (&String, &StoredCopy)> {
        self.copies_of(fid).filter(|(name, _)| !self.is_in_trash(name))
    }

    pub fn add_to_trash(&mut self, name: String, fid: Fid, time: SystemTime) {
        // Both kinds of destination record whole seconds.
        let seconds = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        self.contents.trash.insert(name, (fid, SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)));
    }

    pub fn describe(&self, name: &str) -> Option<CopyInfo> {
        let copy = self.contents.copies.get(name)?;
        Some(CopyInfo {
            fid: copy.fid,
            location: name.to_owned(),
            attributes: Attributes {
                size: copy.bytes.len() as u64,
                mtime: copy.mtime,
                ..Attributes::default()
            },
            version: copy.record,
            data_version: copy.data_version.as_ref().and_then(|text| DataVersion::decode(copy.fid, text)),
            mtime_was_reset: false,
            has_mover_mtime_mark: self.kind == Kind::Directory && copy.has_mover_mtime_mark,
            copied_reference: copy.copied_reference,
            readiness: if self.is_cold(name) { Readiness::Cold } else { Readiness::Online },
        })
    }

    pub fn delete(&mut self, name: &str) {
        let copy = self.contents.copies.remove_entry(name);
        let entry = self.contents.trash.remove_entry(name);
        self.contents.displaced.remove(name);
        self.is_full &= copy.is_none();
        self.last_deleted = Contents {
            copies: copy.into_iter().collect(),
            trash: entry.into_iter().collect(),
            ..Contents::default()
        };
    }
}

impl fmt::Display for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, copy) in &self.copies {
            let place = if self.trash.contains_key(name) { ", in the trash" } else { "" };
            let displaced = if self.displaced.contains(name) { ", displaced" } else { "" };
            let record = if copy.record.is_some() { "" } else { ", no record" };
            write!(
                f,
                " {name} ({}, mtime {}{record}{place}{displaced})",
                copy.bytes.escape_ascii(),
                copy.mtime
            )?;
        }
        Ok(())
    }
}
