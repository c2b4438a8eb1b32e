//! Creates released files for data that already exists in an archive.

use std::ffi::CStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use lustreapi_sys::Fid;
use lustreapi_sys::abi::hsm_user_import;
use rustix::fs::{AtFlags, FileType, Mode, XattrFlags, fsetxattr, statat, unlinkat};
use rustix::io::Errno;

use super::sys;
use super::transfer::{DELAY_LAYOUT, create_new};

/// The xattr that holds the size of an imported file, in decimal. The file's own size is not enough, because
/// Lustre does not record whether the import or a later `truncate` has set it.
const SIZE_XATTR: &CStr = c"trusted.coordinatool.import-size";

/// The mode bit that marks a file or directory whose import has not finished. It is the sticky bit, which
/// has no effect on a file or a private directory.
pub const UNFINISHED: Mode = Mode::SVTX;
/// The mode of a file until its import has finished.
pub const UNFINISHED_FILE_MODE: Mode = UNFINISHED.union(Mode::RUSR).union(Mode::WUSR);

/// Returns the size that a file had when [`import`] or [`import_into`] created it.
pub fn size_at_import(file: impl AsFd) -> io::Result<Option<u64>> {
    let Some(value) = sys::get_attribute(file.as_fd(), SIZE_XATTR)? else { return Ok(None) };
    match String::from_utf8_lossy(&value).parse() {
        Ok(size) => Ok(Some(size)),
        Err(_) => {
            let message =
                format!("the xattr {} is not a number; delete the xattr", SIZE_XATTR.to_string_lossy());
            Err(io::Error::new(io::ErrorKind::InvalidData, message))
        }
    }
}

/// Turns an empty file that was created with [`DELAY_LAYOUT`] into a released one. The last step sets the
/// size, owner, mode and times together. If the call is interrupted before that step, it can be repeated.
pub fn import_into(file: impl AsFd, attributes: hsm_user_import) -> io::Result<()> {
    let size = attributes.hui_size.to_string();
    match fsetxattr(&file, SIZE_XATTR, size.as_bytes(), XattrFlags::empty()) {
        // If the caller may not set trusted xattrs, continue without recording the size. The file is later
        // restored like a file that another tool has imported.
        Ok(()) | Err(Errno::PERM) => {}
        Err(errno) => return Err(errno.into()),
    }

    import_without_recording_size(file, attributes)
}

/// Like [`import_into`], but does not record the size, which saves one request to the MDT. Use it if another
/// xattr already holds the size of the file's copy.
pub fn import_without_recording_size(file: impl AsFd, mut attributes: hsm_user_import) -> io::Result<()> {
    sys::import(file.as_fd(), &mut attributes)
}

/// Like [`import_without_recording_size`], for a file that has inherited a
/// [released layout](crate::released_layout).
pub fn import_with_layout(file: impl AsFd, mut attributes: hsm_user_import) -> io::Result<()> {
    sys::import_with_layout(file.as_fd(), &mut attributes)
}

/// Creates a released file with the attributes of `copy`. `attach_copy` must attach the copy to the new FID.
/// It runs before the file becomes released, so that a crash cannot leave a released file without a copy.
/// After an error, the file is deleted.
pub fn import(
    directory: impl AsFd,
    name: &Path,
    copy: &Metadata,
    archive_id: u32,
    attach_copy: impl FnOnce(Fid) -> io::Result<()>,
) -> io::Result<()> {
    let attributes = hsm_user_import {
        hui_size: copy.len(),
        hui_atime: copy.atime().cast_unsigned(),
        hui_mtime: copy.mtime().cast_unsigned(),
        hui_atime_ns: copy.atime_nsec() as u32,
        hui_mtime_ns: copy.mtime_nsec() as u32,
        hui_uid: copy.uid(),
        hui_gid: copy.gid(),
        hui_mode: copy.mode(),
        hui_archive_id: archive_id,
    };

    // Until the last step, the file's mode marks it as unfinished. If this import is interrupted, the next
    // import can therefore replace the file.
    let file = create_unfinished(directory.as_fd(), name)?;
    let result =
        sys::fid_of(file.as_fd()).and_then(attach_copy).and_then(|()| import_into(&file, attributes));
    if result.is_err() {
        let _ = unlinkat(&directory, name, AtFlags::empty());
    }
    result
}

/// Creates an empty file. An existing file is replaced only if an interrupted import has left it behind.
fn create_unfinished(directory: BorrowedFd<'_>, name: &Path) -> io::Result<File> {
    match create_new(directory, name, DELAY_LAYOUT, UNFINISHED_FILE_MODE) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        result => return result,
    }

    let stat = statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let is_unfinished = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile
        && Mode::from_raw_mode(stat.st_mode) == UNFINISHED_FILE_MODE
        && stat.st_size == 0
        && stat.st_uid == rustix::process::geteuid().as_raw();
    if !is_unfinished {
        return Err(Errno::EXIST.into());
    }

    unlinkat(directory, name, AtFlags::empty())?;
    create_new(directory, name, DELAY_LAYOUT, UNFINISHED_FILE_MODE)
}
