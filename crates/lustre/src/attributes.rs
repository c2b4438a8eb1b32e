//! The HSM attributes and the layout of an open file. None of these calls restores a released file.

use std::ffi::{CStr, CString};
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;

use coordinatool_hsm_protocol::lustre_call::FileState;
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{HS_DIRTY, HS_NOARCHIVE, HS_NORELEASE, LOV_MAGIC_V1, LOV_MAGIC_V3};
use lustreapi_sys::xattr::{self, ArchivedVersion};
use rustix::fs::{AtFlags, Statx, StatxFlags, statx};

use super::sys;

pub(super) const LAYOUT: &CStr = c"lustre.lov";

pub fn state(file: impl AsFd) -> io::Result<FileState> {
    let state = sys::state_get(file.as_fd())?;
    Ok(FileState { states: state.hus_states, archive_id: state.hus_archive_id })
}

/// Marks the copy as outdated. The MDT rejects this for a released file.
pub fn mark_dirty(file: impl AsFd) -> io::Result<()> {
    sys::set_flags(file.as_fd(), HS_DIRTY)
}

pub fn mark_no_archive(file: impl AsFd) -> io::Result<()> {
    sys::set_flags(file.as_fd(), HS_NOARCHIVE)
}

pub fn mark_no_release(file: impl AsFd) -> io::Result<()> {
    sys::set_flags(file.as_fd(), HS_NORELEASE)
}

pub fn fid(file: impl AsFd) -> io::Result<Fid> {
    sys::fid_of(file.as_fd())
}

pub fn project(file: impl AsFd) -> io::Result<u32> {
    sys::project_of(file.as_fd())
}

/// Returns whether new entries of a directory get its project id.
pub fn passes_on_project(directory: impl AsFd) -> io::Result<bool> {
    sys::passes_on_project(directory.as_fd())
}

/// With `inherit`, new entries of a directory get the same project id.
pub fn set_project(file: impl AsFd, project: u32, inherit: bool) -> io::Result<()> {
    sys::set_project(file.as_fd(), project, inherit)
}

/// Returns the layout as `lhsmtool_posix` stores it, or `None` for a file that was never opened for writing.
pub fn layout(file: impl AsFd) -> io::Result<Option<Vec<u8>>> {
    const PLAIN_MAGICS: [u32; 2] = [LOV_MAGIC_V1, LOV_MAGIC_V3];
    const STRIPE_OFFSET: Range<usize> = 30..32;
    let Some(mut layout) = sys::get_attribute(file.as_fd(), LAYOUT)? else { return Ok(None) };
    // When a layout is read, this field holds the layout generation. When a layout is set, Lustre takes the
    // same field as the index of the first OST.
    if PLAIN_MAGICS.iter().any(|magic| layout.starts_with(&magic.to_ne_bytes()))
        && let Some(offset) = layout.get_mut(STRIPE_OFFSET)
    {
        offset.fill(0xff);
    }
    Ok(Some(layout))
}

/// Sets the layout that the new files of a directory get. Lustre replaces an earlier one (`ll_xattr_set`).
pub fn set_default_layout(directory: impl AsFd, layout: &[u8]) -> io::Result<()> {
    sys::create_attribute(directory.as_fd(), LAYOUT, layout)
}

/// Returns whether a result of [`layout`] has a Data-on-MDT component.
pub fn has_data_on_mdt(layout: &[u8]) -> bool {
    crate::restore_layout::bytes_on_mdt(layout).is_some()
}

/// Returns a number that changes with the file's data.
pub fn data_version(file: impl AsFd) -> io::Result<u64> {
    sys::data_version(file.as_fd())
}

/// Returns `None` if the file has no HSM state, or if the caller is not root.
///
/// The client caches `trusted.hsm`, and the end of a request does not invalidate that cache. A release does
/// (`mdt_hsm_release` takes the xattr lock), so only the value of a released file is reliable.
pub fn archived_version(file: impl AsFd) -> io::Result<Option<ArchivedVersion>> {
    Ok(sys::get_attribute(file.as_fd(), c"trusted.hsm")?.as_deref().and_then(xattr::archived_version))
}

/// Returns an extended attribute, or `None` if the file does not have it.
pub fn extended(file: impl AsFd, name: impl Into<Vec<u8>>) -> io::Result<Option<Vec<u8>>> {
    sys::get_attribute(file.as_fd(), &CString::new(name)?)
}

/// Returns the cached attributes, which the client fetched from the MDT when it opened the file. An ordinary
/// `stat` could block during a restore, because the MDT holds the layout lock until the restore ends
/// (`ll_getattr_dentry`, llite/file.c).
pub fn cached_stat(file: impl AsFd) -> io::Result<Statx> {
    Ok(statx(file, "", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC, StatxFlags::BASIC_STATS)?)
}

/// Returns the size that a released file had when it was released. That size is unknown after an import. It
/// is also unknown after a `truncate`, which changes the size on the MDT before the restore (llite_lib.c
/// `ll_setattr_raw`).
pub fn size_at_release(file: impl AsFd) -> io::Result<Option<u64>> {
    Ok(sys::get_attribute(file.as_fd(), c"trusted.som")?.as_deref().and_then(xattr::strict_size))
}
