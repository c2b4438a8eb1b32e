//! The record of a copy's length and checksum. Pure: no I/O.

use std::ffi::OsStr;
use std::fmt;

use super::Stat;
use crate::{Generation, Version};

/// The name of the record's xattr. It is short, so that the record fits into an inode of 256 bytes and needs
/// no block of its own.
pub const XATTR: &str = "user.ctool";
/// The xattr with the file's data version. It is not part of the record, because older movers reject a record
/// with further fields.
pub const DATA_VERSION_XATTR: &str = "user.ctool.data";
pub const MAX_BYTES: usize = 1024;

const NANOS_PER_MILLISECOND: i64 = 1_000_000;
/// The fraction of the mtime that marks a copy as ours. It is one microsecond, because some protocols drop
/// nanoseconds.
const MARK_NANOS: i64 = 1000;

/// Returns the nanoseconds for the mtime of a new copy. They mark the copy as ours, even if its checksum
/// record is lost. The milliseconds depend on the generation, so that [`Identity::describes`] can distinguish
/// the copies of one file.
pub fn marked_fraction(generation: Generation) -> i64 {
    (generation.0 % 997) as i64 * NANOS_PER_MILLISECOND + MARK_NANOS
}

/// Returns whether an xattr of a copy describes that copy, and does not come from the Lustre file.
pub fn is_xattr_of_archive(name: &OsStr) -> bool {
    name == XATTR || name == DATA_VERSION_XATTR
}

pub fn is_marked_fraction(nanos: i64) -> bool {
    nanos % NANOS_PER_MILLISECOND == MARK_NANOS
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record {
    pub version: Version,
    /// Identifies the data file. It is stored only in `.sum` files, which stay behind when another tool
    /// replaces the copy. A record in an xattr disappears with its copy.
    pub identity: Option<Identity>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordError {
    NewerFormat,
    Malformed,
}

impl Record {
    pub fn parse(bytes: &[u8]) -> Result<Self, RecordError> {
        let text = String::from_utf8_lossy(bytes);
        match &text.split_ascii_whitespace().collect::<Vec<_>>()[..] {
            ["1", fields @ ..] => Self::from_fields(fields).ok_or(RecordError::Malformed),
            [format, ..] if format.parse::<u8>().is_ok_and(|format| format > 1) => {
                Err(RecordError::NewerFormat)
            }
            _ => Err(RecordError::Malformed),
        }
    }

    /// Returns whether the record was written for this very file. [`Identity::describes`] is too lenient to choose
    /// among the records of several copies, which can have the same mtime.
    pub(super) fn names_inode_of(&self, data: &Stat) -> bool {
        self.identity == Some(Identity::of(data))
    }

    fn from_fields(fields: &[&str]) -> Option<Self> {
        let [size, checksum, generation, mtime, rest @ ..] = fields else { return None };
        let version = Version {
            size: size.parse().ok()?,
            checksum: checksum.parse().ok()?,
            generation: generation.parse().ok()?,
            mtime: mtime.parse().ok()?,
        };
        let identity = match rest {
            [] => None,
            [inode, birth_nanos, mtime, mtime_nanos] => Some(Identity {
                inode: inode.parse().ok()?,
                birth_nanos: birth_nanos.parse().ok()?,
                mtime: mtime.parse().ok()?,
                mtime_nanos: mtime_nanos.parse().ok()?,
            }),
            _ => return None,
        };
        Some(Self { version, identity })
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Version { size, checksum, generation, mtime } = self.version;
        write!(f, "1 {size} {checksum} {generation} {mtime}")?;
        if let Some(Identity { inode, birth_nanos, mtime, mtime_nanos }) = self.identity {
            writeln!(f, " {inode} {birth_nanos} {mtime} {mtime_nanos}")?;
        }
        Ok(())
    }
}

/// Identifies the data file of a copy. The identity still matches after the file was damaged or moved, but
/// not after another file has replaced it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    inode: u64,
    /// Guards against reused inode numbers. Zero if the file system has no birth times.
    birth_nanos: u128,
    mtime: i64,
    mtime_nanos: i64,
}

impl Identity {
    pub fn of(stat: &Stat) -> Self {
        let Stat { inode, birth_nanos, mtime_nanos, attributes, .. } = *stat;
        Self { inode, birth_nanos, mtime: attributes.mtime, mtime_nanos }
    }

    /// Returns whether `current` is still the data file for which the record was written.
    ///
    /// The same mtime is usually enough: our mtimes have a fraction of a second, which `rsync -a` keeps. The
    /// same inode is enough too, unless the mtime has become a whole second. `lhsmtool_posix` sets such an
    /// mtime when it rewrites a copy (`ct_copy_attr`). A damaged copy still matches, because it keeps its
    /// inode or its mtime.
    pub fn describes(&self, current: &Self) -> bool {
        let same_inode = (self.inode, self.birth_nanos) == (current.inode, current.birth_nanos);
        let same_mtime = (self.mtime, self.mtime_nanos) == (current.mtime, current.mtime_nanos);
        if self.mtime_nanos == 0 {
            // The file system does not store fractions of a second in the mtime, so compare only the inode.
            return same_inode;
        }
        same_mtime || (same_inode && current.mtime_nanos != 0)
    }
}
