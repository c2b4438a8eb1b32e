//! Describes a copy without opening it, which could recall it from tape.
//!
//! Our movers store a *record* with each copy, in an xattr or a separate file. It has the length, checksum
//! and mtime of the archived version.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::io::Errno;

use super::record::{self, Identity, Record, RecordError};
use super::tree::{self, RECORD, if_exists, with_suffix};
use crate::reference::{References, Xattrs};
use crate::{CopyInfo, DataVersion, Error, Fid, Result};

/// What to do with a copy whose checksum record cannot be parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DamagedRecord {
    Fail,
    /// Treat the copy as if it had no record. The file's reference can still be used to verify the data.
    Ignore,
}

/// Describes the copy at `path` from its attributes and its checksum record. Returns `None` if nothing is
/// there. The result has no `version` if the record is missing, describes another data file, or is damaged
/// and `damaged_record` is `Ignore`.
pub(super) fn inspect(fid: Fid, path: &Path, damaged_record: DamagedRecord) -> Result<Option<CopyInfo>> {
    let location = path.display();
    let failed = |error| Error::destination(format_args!("inspect {location}"), error);
    let Some(stat) = if_exists(path.symlink_metadata()).map_err(failed)? else { return Ok(None) };
    if !stat.is_file() {
        return Err(Error::Damaged(format!("the copy {location} is not a regular file")));
    }

    // If the read is denied, this tries to give the copy's owner the permission to read it.
    let bytes = tree::with_read_permission(path, || read_record(path)).map_err(failed)?;
    let record = match bytes.as_deref().map(Record::parse).transpose() {
        Ok(record) => record,
        Err(RecordError::Malformed) if damaged_record == DamagedRecord::Ignore => None,
        Err(RecordError::Malformed) => {
            return Err(Error::Damaged(format!("the checksum record of {location} is damaged")));
        }
        Err(RecordError::NewerFormat) => {
            let message = format!("the checksum record of {location} needs a newer coordinatool");
            return Err(Error::other(Errno::PROTO, message));
        }
    };

    // A record in a separate file stays behind when another tool replaces the data. Such a record therefore
    // names the data file that it was written for. Ignore the record if the data file has been replaced.
    let version = record
        .filter(|record| record.identity.is_none_or(|identity| identity.describes(&Identity::of(&stat))))
        .map(|record| record.version);

    // Another tool can also rewrite the data in place and leave our record behind. `lhsmtool_posix` then sets
    // a new mtime with a whole second, whereas our copies get a fraction of a second.
    let mtime_was_reset =
        stat.mtime_nsec() == 0 && version.is_some_and(|version| version.mtime != stat.mtime());

    // Other tools copy all xattrs of the Lustre file, including its reference, and our mover never copies a
    // reference. A reference on a copy therefore shows that another tool archived the file after our mover
    // did. An unreadable reference is ignored.
    let copied_reference = if version.is_none() || mtime_was_reset {
        References::read(path, fid).ok().and_then(|references| references.current())
    } else {
        None
    };

    let has_record_in_xattr = record.is_some_and(|record| record.identity.is_none());
    let data_version = if has_record_in_xattr { read_data_version(fid, path).map_err(failed)? } else { None };
    let copy = without_record(fid, path, &stat);
    Ok(Some(CopyInfo { version, data_version, mtime_was_reset, copied_reference, ..copy }))
}

pub(super) fn without_record(fid: Fid, path: &Path, stat: &fs::Metadata) -> CopyInfo {
    CopyInfo {
        fid,
        location: path.display().to_string(),
        attributes: stat.into(),
        version: None,
        data_version: None,
        mtime_was_reset: false,
        has_mover_mtime_mark: record::is_marked_fraction(stat.mtime_nsec()),
        copied_reference: None,
        readiness: crate::Readiness::Online,
    }
}

fn read_record(copy: &Path) -> io::Result<Option<Vec<u8>>> {
    let mut buffer = [0; record::MAX_BYTES];
    match rustix::fs::lgetxattr(copy, record::XATTR, &mut buffer) {
        Ok(length) => Ok(Some(buffer[..length].to_vec())),
        Err(Errno::NODATA | Errno::OPNOTSUPP) => read_part(copy, RECORD, record::MAX_BYTES),
        Err(errno) => Err(errno.into()),
    }
}

fn read_data_version(fid: Fid, copy: &Path) -> io::Result<Option<DataVersion>> {
    let value = match copy.get(record::DATA_VERSION_XATTR) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => None,
        result => result?,
    };
    Ok(value.and_then(|value| DataVersion::decode(fid, str::from_utf8(&value).ok()?)))
}

/// Reads one of the small files beside a copy.
pub(super) fn read_part(copy: &Path, part: &str, max_bytes: usize) -> io::Result<Option<Vec<u8>>> {
    let Some(file) = if_exists(File::open(with_suffix(copy, part)))? else { return Ok(None) };
    let mut bytes = Vec::with_capacity(record::MAX_BYTES);
    file.take(max_bytes as u64).read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}
