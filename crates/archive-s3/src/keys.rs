//! The names of objects, relative to the destination's prefix.

use std::fmt;
use std::hash::{BuildHasher, RandomState};

use coordinatool_archive::{Checksum, Fid, Generation};

/// Distinguishes an archive from a mistyped prefix or a recreated bucket.
pub(crate) const MARKER: &str = "coordinatool-archive";
/// Holds the id of the Lustre file system.
pub(crate) const OWNER: &str = "coordinatool-file-system-id";
/// Exists if the owner has given the archive to a successor.
pub(crate) const HANDED_OVER: &str = "coordinatool-handed-over";
/// The start of the entries of the trash. The key of the copy follows.
pub(crate) const TRASH: &str = "trash/";
/// The start of the files of the policy engine's catalogs.
pub(crate) const CATALOG: &str = "catalog/";
/// The start of all keys of copies.
pub(crate) const COPIES: &str = "0x";
/// The start of the records of unfinished uploads. The key of the copy follows.
pub(crate) const UPLOADS: &str = "uploads/";

/// `FID/GENERATION-CHECKSUM-NONCE`. The copies of a file sort by generation.
///
/// The checksum is part of the key so that it survives tools that copy a bucket without its metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    pub fid: Fid,
    pub generation: Generation,
    pub checksum: Checksum,
    /// Zero after an archive, so that the file's reference gives the whole key. Rebinds and movers without
    /// references choose it at random.
    nonce: u32,
}

impl Key {
    pub(crate) fn new(fid: Fid, generation: Generation, checksum: Checksum) -> Self {
        Self { fid, generation, checksum, nonce: 0 }
    }

    /// Returns the key for a duplicate of this copy. It has never been used, because the deletion of an
    /// earlier object with the same key could still be on its way. The generation stays, because it orders
    /// the copy against the other destination's.
    pub(crate) fn for_duplicate(self, fid: Fid) -> Self {
        Self { fid, nonce: random().max(1), ..self }
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (fid, name) = text.split_once('/')?;
        let mut fields = name.split('-');
        let key = Self {
            fid: fid.parse().ok()?,
            generation: fields.next()?.parse().ok()?,
            checksum: Checksum(u64::from_str_radix(fields.next()?, 16).ok()?),
            nonce: u32::from_str_radix(fields.next()?, 16).ok()?,
        };
        if key.to_string() == text { Some(key) } else { None }
    }

    /// Returns the key of the side object that holds a metadata field which is too long for a header.
    pub(crate) fn side_object(&self, field: &str) -> String {
        format!("{self}.{field}")
    }

    /// Parses the key of a copy or of one of its side objects.
    pub(crate) fn owner_of(text: &str) -> Option<Self> {
        Self::parse(text.split('.').next()?)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}-{:016x}-{:08x}", directory(self.fid), self.generation, self.checksum.0, self.nonce)
    }
}

/// Returns the start of all keys of a file.
pub(crate) fn directory(fid: Fid) -> String {
    format!("{:#x}:{:#x}:{:#x}/", fid.seq, fid.oid, fid.ver)
}

pub(crate) fn random() -> u32 {
    RandomState::new().hash_one(()) as u32
}
