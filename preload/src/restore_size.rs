//! Detects a restore from a truncated copy before Lustre replaces the released file with it.
//!
//! Lustre accepts restored data of any size. The size that `stat` shows for a released file is no reference
//! either: `truncate` changes it at the MDT before it triggers the restore (llite_lib.c `ll_setattr_raw`),
//! and `lhsm import` accepts any size. The reference is the extended attribute `trusted.som`. A release
//! stores the size there as STRICT (mdt_open.c `mdt_hsm_release`), and every later change of the size makes
//! it LAZY (mdt_som.c `mdt_lsom_update`; the same in Lustre 2.12.9, 2.15.8 and 2.17). Without a STRICT size
//! nothing is checked.
//!
//! A longer copy is accepted: a file in a read-write PCC grows while Lustre regards it as released.

use std::fs::File;
use std::os::fd::{AsRawFd, FromRawFd};

use lustreapi_sys::Fid;
use lustreapi_sys::xattr::{SOM_BYTES, strict_size};

use crate::handle::Handle;
use crate::real::{self, Hcp};

/// The sizes of a restore that wrote too little.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shortfall {
    /// The size of the file at its release.
    pub released_bytes: u64,
    /// The size of the restored data.
    pub restored_bytes: u64,
}

/// Returns the sizes if the restored data is shorter than the file was at its release. Returns `None`
/// otherwise, or if a size is unknown.
///
/// # Safety
///
/// `hcp` must be a live restore action from the real begin.
pub(crate) unsafe fn shortfall(handle: &Handle, fid: Fid, hcp: *const Hcp) -> Option<Shortfall> {
    let action_fd = real::action_fd()?;
    // SAFETY: the caller passes a live action.
    let fd = unsafe { action_fd(hcp) };
    if fd < 0 {
        return None;
    }
    // SAFETY: liblustreapi returns a duplicate, which its caller has to close.
    let volatile = unsafe { File::from_raw_fd(fd) };
    let restored_bytes = volatile.metadata().ok()?.len();
    let released_bytes = size_at_release(handle, fid)?;
    (restored_bytes < released_bytes).then_some(Shortfall { released_bytes, restored_bytes })
}

fn size_at_release(handle: &Handle, fid: Fid) -> Option<u64> {
    let file = handle.open_file(fid).ok()?;
    let mut som = [0u8; SOM_BYTES];
    // SAFETY: the name is NUL-terminated, and the buffer has the given length.
    let len = unsafe {
        libc::fgetxattr(file.as_raw_fd(), c"trusted.som".as_ptr(), som.as_mut_ptr().cast(), som.len())
    };
    strict_size(som.get(..usize::try_from(len).ok()?)?)
}
