//! Describes a copy without opening it, which could recall it from tape.
//!
//! Our movers store a *record* with each copy, in an xattr or a separate file. It has the length, checksum
//! and mtime of the archived version.

use std::io;
use std::path::Path;

use rustix::io::Errno;

use super::record::{self, Identity, Record, RecordError};
use super::tree::{self, RECORD, if_exists, with_suffix};
use super::{Stat, Volume};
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
pub(super) fn inspect(
    volume: &impl Volume,
    fid: Fid,
    path: &Path,
    damaged_record: DamagedRecord,
) -> Result<Option<CopyInfo>> {
    let location = path.display();
    let failed = |error| Error::destination(format_args!("inspect {location}"), error);
    let Some(stat) = if_exists(volume.lstat(path)).map_err(failed)? else { return Ok(None) };
    if !stat.is_file() {
        return Err(Error::Damaged(format!("the copy {location} is not a regular file")));
    }

    // If the read is denied, this tries to give the copy's owner the permission to read it.
    let bytes = tree::with_read_permission(volume, path, || read_record(volume, path)).map_err(failed)?;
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
        stat.mtime_nanos == 0 && version.is_some_and(|version| version.mtime != stat.attributes.mtime);

    // Other tools copy all xattrs of the Lustre file, including its reference, and our mover never copies a
    // reference. A reference on a copy therefore shows that another tool archived the file after our mover
    // did. An unreadable reference is ignored.
    let copied_reference = if version.is_none() || mtime_was_reset {
        References::read(&volume.xattrs(path), fid).ok().and_then(|references| references.current())
    } else {
        None
    };

    let has_record_in_xattr = record.is_some_and(|record| record.identity.is_none());
    let data_version =
        if has_record_in_xattr { read_data_version(volume, fid, path).map_err(failed)? } else { None };
    let copy = without_record(fid, path, &stat);
    Ok(Some(CopyInfo { version, data_version, mtime_was_reset, copied_reference, ..copy }))
}

pub(super) fn without_record(fid: Fid, path: &Path, stat: &Stat) -> CopyInfo {
    CopyInfo {
        fid,
        location: path.display().to_string(),
        attributes: stat.attributes,
        version: None,
        data_version: None,
        mtime_was_reset: false,
        has_mover_mtime_mark: record::is_marked_fraction(stat.mtime_nanos),
        copied_reference: None,
        readiness: crate::Readiness::Online,
    }
}

fn read_record(volume: &impl Volume, copy: &Path) -> io::Result<Option<Vec<u8>>> {
    match read_xattr(volume, copy, record::XATTR)? {
        Some(record) => Ok(Some(record)),
        None => read_part(volume, copy, RECORD, record::MAX_BYTES),
    }
}

fn read_data_version(volume: &impl Volume, fid: Fid, copy: &Path) -> io::Result<Option<DataVersion>> {
    let value = read_xattr(volume, copy, record::DATA_VERSION_XATTR)?;
    Ok(value.and_then(|value| DataVersion::decode(fid, str::from_utf8(&value).ok()?)))
}

fn read_xattr(volume: &impl Volume, copy: &Path, name: &str) -> io::Result<Option<Vec<u8>>> {
    match volume.xattrs(copy).get(name) {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::OPNOTSUPP) => Ok(None),
        result => result,
    }
}

/// Reads one of the small files beside a copy.
pub(super) fn read_part(
    volume: &impl Volume,
    copy: &Path,
    part: &str,
    max_bytes: usize,
) -> io::Result<Option<Vec<u8>>> {
    if_exists(volume.read(&with_suffix(copy, part), max_bytes))
}
