//! Descriptions of files and their copies.

use std::ffi::OsString;
use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::SystemTime;

use lustreapi_sys::ParseFidError;

use crate::checksum::{InvalidChecksum, parse_hex};
use crate::{Checksum, Fid, Origin, RangeHasher, Readiness};

/// A number that orders the copies of one file. It is based on the start time of the archive request, in
/// nanoseconds since 1970. If necessary, it is raised above every known generation of the file. It is written
/// as 16 hexadecimal digits, which sort like the number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(pub u64);

impl Generation {
    /// The last four hexadecimal digits of a generation. They show that it was chosen by a mover that stores
    /// references on files.
    const SUFFIX: u64 = 0xc001;
    const STEP: u64 = 1 << 16;
    /// A new generation may have to be raised above the newest known generation. This is the limit for that
    /// increase, in units of `STEP`. It equals about one second.
    const MAX_EXTRA_STEPS: u64 = 1 << 14;

    pub(crate) fn now() -> Self {
        Self::at(SystemTime::now())
    }

    pub(crate) fn at(time: SystemTime) -> Self {
        Self(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos() as u64).advance(0)
    }

    /// Returns the generation of an archive request that starts at `time`.
    ///
    /// The result differs from the generation of an earlier, failed request, even if `newest` is in the
    /// future. Otherwise both copies would have the same key in a bucket, and a delayed deletion of the first
    /// copy would destroy the second.
    pub(crate) fn of_archive(newest: Option<Self>, time: SystemTime) -> Self {
        let now = Self::at(time);
        match newest {
            Some(newest) if newest >= now => newest.advance(1 + now.0 / Self::STEP % Self::MAX_EXTRA_STEPS),
            _ => now,
        }
    }

    /// Returns the highest generation among a file's copies, its reference and its `Stamp` (the xattr that
    /// older movers set instead of a reference).
    pub(crate) fn newest(of_copies: impl IntoIterator<Item = Self>, metadata: &Metadata) -> Option<Self> {
        let referenced = metadata.reference.map(|reference| reference.generation);
        let stamped = metadata.stamp.map(|stamp| stamp.generation);
        of_copies.into_iter().chain(referenced).chain(stamped).max()
    }

    /// Returns the start of the archive request, in seconds since 1970.
    pub(crate) fn seconds(self) -> i64 {
        (self.0 / 1_000_000_000) as i64
    }

    pub(crate) fn advance(self, steps: u64) -> Self {
        Self(self.0.saturating_add(steps * Self::STEP) / Self::STEP * Self::STEP + Self::SUFFIX)
    }

    /// Returns whether the mover that chose this generation stores a reference before it reports a success.
    pub(crate) fn is_from_mover_with_references(self) -> bool {
        self.0 % Self::STEP == Self::SUFFIX
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid generation {text:?}: expected 16 hexadecimal digits")]
pub struct InvalidGeneration {
    text: String,
}

impl FromStr for Generation {
    type Err = InvalidGeneration;

    fn from_str(text: &str) -> Result<Self, InvalidGeneration> {
        parse_hex(text).map(Self).ok_or_else(|| InvalidGeneration { text: text.to_owned() })
    }
}

/// The content of a file at the time it was archived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    pub generation: Generation,
    pub size: u64,
    pub checksum: Checksum,
    /// The mtime of the Lustre file, in seconds since 1970.
    pub mtime: i64,
}

impl Version {
    /// Returns whether the file held only zeros, like a placeholder that was made with `touch` or `truncate`.
    pub fn is_only_zeros(self) -> bool {
        self.checksum == RangeHasher::new(self.size).finish()
    }
}

/// Lustre's data version of a file. Each write changes it, and so does each restore or migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DataVersion(pub u64);

impl DataVersion {
    /// Returns the text that is stored with a copy of the file `fid`.
    pub fn encode(self, fid: Fid) -> String {
        format!("1 {} {:x}", fid.file_name(), self.0)
    }

    /// Returns `None` for an unknown format, and for the data version of another file than `fid`. A copy that
    /// was rebound or imported has that of its first file.
    pub fn decode(fid: Fid, text: &str) -> Option<Self> {
        let ["1", owner, version] = text.split(' ').collect::<Vec<_>>()[..] else { return None };
        let version = u64::from_str_radix(version, 16).ok()?;
        if owner.parse() == Ok(fid) { Some(Self(version)) } else { None }
    }
}

/// Times are whole seconds since 1970, as in Lustre.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Attributes {
    pub size: u64,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub atime: i64,
    pub mtime: i64,
}

impl From<&std::fs::Metadata> for Attributes {
    fn from(stat: &std::fs::Metadata) -> Self {
        Self {
            size: stat.size(),
            mode: stat.mode(),
            uid: stat.uid(),
            gid: stat.gid(),
            atime: stat.atime(),
            mtime: stat.mtime(),
        }
    }
}

/// The properties of a Lustre file that are stored with its data.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Metadata {
    pub attributes: Attributes,
    /// Relative to the root of the file system.
    pub path: Option<PathBuf>,
    /// The content of the `.lov` file, stored unchanged.
    pub layout: Option<Vec<u8>>,
    pub xattrs: Vec<(OsString, Vec<u8>)>,
    pub data_version: Option<DataVersion>,
    /// Lustre's flag `archived`. Like the following fields, it is not stored with the copy.
    pub was_archived: bool,
    pub stamp: Option<Stamp>,
    pub reference: Option<Version>,
}

impl Metadata {
    /// Returns whether the file was never archived. If so, any existing copy with its FID belongs to another
    /// file.
    pub fn is_first_archive(&self) -> bool {
        !self.was_archived && self.stamp.is_none() && self.reference.is_none()
    }

    /// Returns the data version to store with a copy that has this checksum.
    ///
    /// A file that has only ever held zeros gets none, because it may be a placeholder. Lustre does not learn of
    /// a rebind, so the data version would still identify the zeros afterwards.
    pub fn data_version_for(&self, checksum: Checksum) -> Option<DataVersion> {
        let had_data = self.reference.map_or(self.was_archived, |reference| !reference.is_only_zeros());
        let has_data = checksum != RangeHasher::new(self.attributes.size).finish();
        if had_data || has_data { self.data_version } else { None }
    }
}

/// Describes the present state of a copy in a destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyInfo {
    pub fid: Fid,
    /// A path or URL, for messages.
    pub location: String,
    /// The size is the actual length of the copy.
    pub attributes: Attributes,
    /// `None` if another tool wrote the copy, or if its record is lost.
    pub version: Option<Version>,
    /// The data version that the file had when it was archived. Not every copy has it.
    pub data_version: Option<DataVersion>,
    /// The copy's mtime was set to another whole second after `version` was recorded. `lhsmtool_posix` does
    /// that when it rewrites a copy in place.
    pub mtime_was_reset: bool,
    /// The copy's mtime has the fraction of a second with which our mover marks its copies. Older movers,
    /// which store no references, do not set it.
    pub has_mover_mtime_mark: bool,
    /// The reference xattr that is stored on the copy. Another tool that copies all xattrs of the Lustre file
    /// also copies the reference that the file has at that time.
    pub copied_reference: Option<Version>,
    pub readiness: Readiness,
}

impl CopyInfo {
    /// Returns the record, if a mover that stores references has written it and no other tool has rewritten the copy.
    pub(crate) fn own_record(&self) -> Option<Version> {
        let version = self.version?;
        let is_own = version.generation.is_from_mover_with_references() && !self.mtime_was_reset;
        if is_own { Some(version) } else { None }
    }

    /// Returns whether our mover has written the copy, although it has no record. A backup tool can drop it.
    pub(crate) fn has_lost_record(&self) -> bool {
        self.version.is_none() && self.has_mover_mtime_mark
    }
}

/// The properties of the Lustre file that its copy must match. Use the default value for a deleted or dirty
/// file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Expected {
    pub size: Option<u64>,
    /// The file's mtime. Users can change the mtime of a released file, so it is used only to choose between
    /// conflicting copies.
    pub mtime: Option<i64>,
    pub stamp: Option<Stamp>,
    pub reference: Option<Version>,
    /// Present if the file was recovered from the archive of another file system.
    pub origin: Option<Origin>,
    /// `None` if the other fields come from a catalog or an index. The reference is then not checked.
    pub inode: Option<InodeState>,
}

/// The properties of a Lustre file that no tool can set back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InodeState {
    /// In seconds since 1970. Each change of an xattr advances it.
    pub ctime: i64,
    /// The data version that the file had at its last archive or restore. It can be outdated in the client's
    /// cache, unless the file is released.
    pub archived_version: Option<DataVersion>,
    pub is_released: bool,
}

impl InodeState {
    /// Returns the data version that the file had at its release, or `None` if it is not released.
    pub fn released_version(self) -> Option<DataVersion> {
        if self.is_released { self.archived_version } else { None }
    }
}

impl Expected {
    /// Returns the file's reference, unless it is outdated. Another size or a later `stamp` shows that the
    /// file was archived again by a tool that did not update the reference.
    pub fn reference_unless_outdated(&self) -> Option<Version> {
        let reference = self.reference?;
        let has_other_size = self.size.is_some_and(|size| size != reference.size);
        let has_later_stamp = self.stamp.is_some_and(|stamp| stamp.generation > reference.generation);
        if has_other_size || has_later_stamp { None } else { Some(reference) }
    }
}

/// The xattr that older movers use in place of the reference. They set it on the Lustre file when they
/// archive a file that was archived before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    pub generation: Generation,
    pub checksum: Checksum,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidStamp {
    #[error("{} of {fid} has an unknown format", Stamp::XATTR)]
    UnknownFormat { fid: Fid },
    #[error(transparent)]
    Fid(#[from] ParseFidError),
    #[error(transparent)]
    Generation(#[from] InvalidGeneration),
    #[error(transparent)]
    Checksum(#[from] InvalidChecksum),
}

impl Stamp {
    pub const XATTR: &str = "trusted.coordinatool.stamp";

    pub fn encode(&self, fid: Fid) -> String {
        format!("1 {fid} {} {}", self.generation, self.checksum)
    }

    /// Parses the value of the xattr. Returns `None` if the value contains another FID than `fid`. That
    /// happens after `cp -a`, which copies all xattrs of the source file.
    pub fn decode(fid: Fid, value: &[u8]) -> Result<Option<Self>, InvalidStamp> {
        let text = String::from_utf8_lossy(value);
        let ["1", owner, generation, checksum] = text.split(' ').collect::<Vec<_>>()[..] else {
            return Err(InvalidStamp::UnknownFormat { fid });
        };

        let owner: Fid = owner.parse()?;
        let stamp = Self { generation: generation.parse()?, checksum: checksum.parse()? };
        if owner == fid { Ok(Some(stamp)) } else { Ok(None) }
    }
}
