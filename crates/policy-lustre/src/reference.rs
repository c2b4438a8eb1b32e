//! Reads the reference with which a file names its archived version, and passes it on to an undeleted file.

use std::ffi::CString;
use std::fs::File;
use std::io;

use coordinatool_archive::reference::{References, Replacement, XATTR_NAMESPACE, current_among};
use coordinatool_archive::{Checksum, Expected, Generation, Origin, Version};
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::CopyReference;

use crate::client::DirectoryEntry;

/// `xattr_names` is the file's list of names, separated by NULs.
pub(crate) fn read(
    dir_entry: &DirectoryEntry<'_>,
    fid: Fid,
    xattr_names: &[u8],
) -> io::Result<Option<CopyReference>> {
    let mut xattrs = Vec::new();
    for name in xattr_names.split(|byte| *byte == 0) {
        if let Ok(name) = str::from_utf8(name)
            && name.starts_with(XATTR_NAMESPACE)
            && let Some(value) = dir_entry.xattr(&CString::new(name)?)?
        {
            xattrs.push((name, value));
        }
    }

    Ok(current_among(&xattrs, fid).map(|version| CopyReference {
        generation: version.generation.0,
        size: version.size,
        checksum: version.checksum.0,
        mtime: Timestamp(version.mtime),
    }))
}

/// Converts a reference from the index into the form that archives use.
pub fn version_of(reference: CopyReference) -> Version {
    Version {
        generation: Generation(reference.generation),
        size: reference.size,
        checksum: Checksum(reference.checksum),
        mtime: reference.mtime.0,
    }
}

/// Returns whether the reference of a file shows that it was archived with other content than that of its origin.
pub(crate) fn supersedes(file: &File, fid: Fid, origin: &[u8]) -> io::Result<bool> {
    let reference = References::read(file, fid).map_err(io::Error::other)?.current();
    let expected = Expected { reference, origin: Origin::parse(origin), ..Expected::default() };
    Ok(expected.origin.is_some() && expected.origin_unless_superseded().is_none())
}

pub(crate) fn restore(file: &File, fid: Fid, reference: CopyReference) -> io::Result<()> {
    let version = version_of(reference);

    // The rebind has already stored a reference, unless the copy's checksum record is lost or damaged.
    let references = References::read(file, fid).map_err(io::Error::other)?;
    if references.current().is_some_and(|current| current.checksum == version.checksum) {
        return Ok(());
    }

    match references.replace(file, fid, version).map_err(io::Error::other)? {
        Replacement::Done => Ok(()),
        Replacement::Overtaken => Err(io::Error::other(
            "another process has changed the xattr that names the file's archived version",
        )),
        Replacement::NotPermitted => Err(io::ErrorKind::PermissionDenied.into()),
        Replacement::NoRoom => Err(io::ErrorKind::StorageFull.into()),
    }
}
