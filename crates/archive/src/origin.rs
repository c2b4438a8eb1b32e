//! The *origin* is an xattr of a recovered file. It identifies the file's copy in the archive of an earlier
//! file system.
//!
//! That copy is stored under another FID, and usually in another destination. Requests for the recovered file
//! never change that copy. Archive and remove requests use the file's own FID, as for any other file.

use std::fmt;

use crate::reference::Xattrs;
use crate::{Checksum, CopyInfo, Error, Expected, Fid, FileSystemId, Generation, Result, Version};

/// Stands for the id of a file system whose archive has no recorded owner.
const NO_ID: &str = "-";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    /// The owner of the destinations that hold the copy. The archive of another copytool has none.
    pub file_system: Option<FileSystemId>,
    /// The FID under which the copy is stored.
    pub fid: Fid,
    pub size: u64,
    /// The mtime of the file when it was archived.
    pub mtime: i64,
    /// `None` for the copy of another copytool.
    record: Option<(Checksum, Generation)>,
}

impl Origin {
    pub const XATTR: &str = "trusted.coordinatool.origin";
    /// The xattr that ties an origin to the file that was given it. It is separate, because older movers
    /// reject an origin with further fields.
    pub const OWNER_XATTR: &str = "trusted.coordinatool.origin.owner";

    /// Returns the value of the owner xattr for the file `fid`, whose origin xattr has the value `origin`.
    pub fn owner_value(fid: Fid, origin: &[u8]) -> String {
        format!("{fid} {}", Checksum::of(origin))
    }

    /// Returns whether a tool has copied an origin from another file, given the values of both xattrs. Files
    /// that an older version has recovered have no owner xattr.
    pub fn belongs_to_other_file(fid: Fid, origin: &[u8], owner: Option<&[u8]>) -> bool {
        owner.is_some_and(|owner| owner != Self::owner_value(fid, origin).as_bytes())
    }

    pub fn of_copy(file_system: Option<FileSystemId>, copy: &CopyInfo) -> Self {
        let (size, mtime, record) = match copy.version {
            Some(own) => (own.size, own.mtime, Some((own.checksum, own.generation))),
            None => (copy.attributes.size, copy.attributes.mtime, None),
        };
        Self { file_system, fid: copy.fid, size, mtime, record }
    }

    /// Ignores the origin of another file. Fails if the file has an origin that cannot be parsed.
    pub fn read(file: &(impl Xattrs + ?Sized), fid: Fid) -> Result<Option<Self>> {
        let value = match file.get(Self::XATTR) {
            Err(error) if error.kind() == std::io::ErrorKind::Unsupported => None,
            result => result.map_err(|error| Error::lustre("read the file's origin", error))?,
        };
        let Some(value) = value else { return Ok(None) };

        let owner =
            file.get(Self::OWNER_XATTR).map_err(|error| Error::lustre("read the file's origin", error))?;
        if Self::belongs_to_other_file(fid, &value, owner.as_deref()) {
            tracing::info!("ignoring the origin xattr of {fid}, because it was copied from another file");
            return Ok(None);
        }

        Self::parse(&value).map(Some).ok_or_else(|| Error::Lustre {
            errno: libc::EPROTO,
            message: format!(
                "the xattr {} of {fid} is damaged, or needs a newer coordinatool; if it is damaged, delete it with \
                 `setfattr -x`, and repeat `ctool recover`",
                Self::XATTR
            ),
        })
    }

    pub fn parse(value: &[u8]) -> Option<Self> {
        let fields: Vec<&str> = str::from_utf8(value).ok()?.split(' ').collect();
        let ["1", file_system, fid, size, mtime, ref rest @ ..] = fields[..] else { return None };
        let record = match rest {
            [] => None,
            [checksum, generation] => Some((checksum.parse().ok()?, generation.parse().ok()?)),
            _ => return None,
        };

        Some(Self {
            file_system: if file_system == NO_ID { None } else { Some(file_system.parse().ok()?) },
            fid: fid.parse().ok()?,
            size: size.parse().ok()?,
            mtime: mtime.parse().ok()?,
            record,
        })
    }

    pub fn version(&self) -> Option<Version> {
        let (checksum, generation) = self.record?;
        Some(Version { generation, size: self.size, checksum, mtime: self.mtime })
    }

    /// Returns the properties that the copy must have. They do not depend on the recovered file, whose mtime
    /// users can change.
    pub(crate) fn expected(&self) -> Expected {
        Expected {
            size: Some(self.size),
            mtime: Some(self.mtime),
            reference: self.version(),
            ..Expected::default()
        }
    }

    /// Prepares a copy that is stored under the origin's FID for `judge_copies`. That function would accept a
    /// copy that another copytool wrote after the recovery. Such a copy holds data that the recovered file
    /// never had, so this function rejects it.
    pub(crate) fn reject_later_copy(&self, copy: CopyInfo) -> Result<CopyInfo> {
        if self.record.is_none() && copy.attributes.mtime != self.mtime {
            return Err(Error::Missing(format!(
                "the copy {} has changed since the file was recovered: the copy's mtime is {}, expected {}",
                copy.location, copy.attributes.mtime, self.mtime
            )));
        }
        Ok(CopyInfo { copied_reference: None, ..copy })
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.file_system {
            Some(id) => write!(f, "1 {id}")?,
            None => write!(f, "1 {NO_ID}")?,
        }
        write!(f, " {} {} {}", self.fid, self.size, self.mtime)?;
        if let Some((checksum, generation)) = self.record {
            write!(f, " {checksum} {generation}")?;
        }
        Ok(())
    }
}

impl Expected {
    /// Returns the origin, unless the file shows that it was archived with other content since its recovery.
    pub fn origin_unless_superseded(&self) -> Option<Origin> {
        let origin = self.origin?;
        let has_other_size = self.size.is_some_and(|size| size != origin.size);
        let has_other_reference = self.reference.is_some_and(|reference| {
            origin
                .version()
                .is_none_or(|own| (own.size, own.checksum) != (reference.size, reference.checksum))
        });
        if has_other_size || has_other_reference || self.stamp.is_some() { None } else { Some(origin) }
    }
}
