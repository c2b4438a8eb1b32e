//! Reaches a file by its FID with requests to its own MDT only.
//!
//! A name in `.lustre/fid` is looked up on MDT0000, wherever the file is (`obf_lookup`, mdd/mdd_device.c). A file
//! handle goes straight to the file's MDT (`search_inode_for_lustre`, llite/llite_nfs.c). It has three limits:
//!
//! - It proves nothing about the file's existence. The client returns a cached inode without a request, and Linux
//!   reports every failure as ESTALE (`exportfs_decode_fh`).
//! - It is not for directories. Linux lists each directory above them to find their names (`reconnect_path`), and
//!   the handle of a stripe makes the MDT start an OI scrub.
//! - It needs `CAP_DAC_READ_SEARCH`.
//!
//! So each caller uses `.lustre/fid` if a handle fails.

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use lustreapi_sys::Fid;
use rustix::fs::{AtFlags, CWD, OFlags, linkat};

use super::mount::Mount;
use super::sys;

/// Refers to an inode without opening it. No call follows a symbolic link, restores a file or breaks a lease.
#[derive(Debug)]
pub struct Handle(OwnedFd);

impl Handle {
    /// `fid` must not be that of a directory.
    pub fn of(mount: &Mount, fid: Fid) -> Option<Self> {
        sys::open_by_handle(mount.root(), fid, OFlags::PATH | OFlags::CLOEXEC).ok().map(Self)
    }

    /// Like [`crate::entry::xattr`].
    pub fn xattr(&self, attribute: &CStr) -> io::Result<Option<Vec<u8>>> {
        sys::get_attribute_of_target(&self.path()?, attribute)
    }

    /// Like [`crate::entry::xattr_names`].
    pub fn xattr_names(&self) -> io::Result<Vec<u8>> {
        sys::list_attributes_of_target(&self.path()?)
    }

    /// Gives the file a further name.
    pub fn link(&self, directory: BorrowedFd<'_>, name: &CStr) -> io::Result<()> {
        Ok(linkat(CWD, self.path()?, directory, name, AtFlags::SYMLINK_FOLLOW)?)
    }

    /// This link leads to the inode itself, even if that is a symbolic link.
    fn path(&self) -> io::Result<CString> {
        Ok(CString::new(format!("/proc/self/fd/{}", self.0.as_raw_fd()))?)
    }
}

impl AsFd for Handle {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Opens a regular file, unless it is on MDT0000. There a handle saves nothing, and it makes the client delay the
/// close (`lld_nfs_dentry`).
pub(crate) fn open_on_other_mdt(mount: &Mount, fid: Fid, flags: OFlags) -> Option<OwnedFd> {
    if mount.mdt_of(fid).ok()? == 0 {
        return None;
    }
    sys::open_by_handle(mount.root(), fid, flags).ok()
}
