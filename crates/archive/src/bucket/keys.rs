//! The names of objects, relative to the destination's prefix.

use std::fmt;

use rustix::io::Errno;

use crate::{Checksum, Error, Fid, Generation, Result};

/// Distinguishes an archive from a mistyped prefix or a recreated bucket.
pub const MARKER: &str = "coordinatool-archive";
/// Holds the id of the Lustre file system.
pub const OWNER: &str = "coordinatool-file-system-id";
/// The key prefix of the empty objects whose key ends with a [`DirectoryId`](crate::DirectoryId).
pub const DIRECTORY_ID: &str = "coordinatool-id-";
/// Exists if the owner has given the archive to a successor.
pub const HANDED_OVER: &str = "coordinatool-handed-over";
/// The key prefix of trash entries. The key of the copy follows the prefix.
pub const TRASH: &str = "trash/";
/// The key prefix of the policy engine's catalog files.
pub const CATALOG: &str = "catalog/";
/// The prefix that the key of every copy has.
pub const COPIES: &str = "0x";
/// The key prefix of the objects that record unfinished uploads. The key of the copy follows the prefix.
pub const UPLOADS: &str = "uploads/";
/// The name of the side object that marks a copy as displaced.
pub const DISPLACED: &str = "displaced";

/// `FID/GENERATION-CHECKSUM-NONCE`. The copies of a file sort by generation.
///
/// The checksum is part of the key so that it survives tools that copy a bucket without its metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    pub fid: Fid,
    pub generation: Generation,
    pub checksum: Checksum,
    /// Distinguishes keys that are otherwise equal. An archive request sets it to zero, so that the whole key
    /// can be derived from the file's reference. Rebinds, and older movers that store no references, use a
    /// random number.
    nonce: u32,
}

impl Key {
    pub fn new(fid: Fid, generation: Generation, checksum: Checksum) -> Self {
        Self { fid, generation, checksum, nonce: 0 }
    }

    /// Returns a new key for a duplicate of this copy. The nonce is random, because a delayed request to
    /// delete an earlier object would destroy a duplicate with the same key. The generation is kept, because
    /// it shows whether this copy is newer than the copy in the other destination.
    pub fn for_duplicate(self, fid: Fid, random: u32) -> Self {
        Self { fid, nonce: random.max(1), ..self }
    }

    /// Returns the key of the empty object that marks this copy as being in the trash.
    pub fn trash_mark(self) -> String {
        format!("{TRASH}{self}")
    }

    /// Returns the key of the empty object that marks this copy as that of an earlier file with the same FID.
    pub fn displaced_mark(self) -> String {
        self.side_object(DISPLACED)
    }

    /// Returns the key of the copy at `location`. `prefix` is the URL with which all locations of the bucket start.
    pub fn at(location: &str, prefix: &str) -> Result<Self> {
        location.strip_prefix(prefix).and_then(Self::parse).ok_or_else(|| {
            Error::other(Errno::INVAL, format!("{location} is not in {}", prefix.trim_end_matches('/')))
        })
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
    pub fn side_object(&self, field: &str) -> String {
        format!("{self}.{field}")
    }

    /// Parses the key of a copy or of one of its side objects.
    pub fn owner_of(text: &str) -> Option<Self> {
        Self::parse(text.split('.').next()?)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}-{:016x}-{:08x}", directory(self.fid), self.generation, self.checksum.0, self.nonce)
    }
}

/// Returns the start of all keys of a file.
pub fn directory(fid: Fid) -> String {
    format!("{:#x}:{:#x}:{:#x}/", fid.seq, fid.oid, fid.ver)
}
