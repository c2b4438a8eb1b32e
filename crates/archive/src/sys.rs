//! Details of Linux file systems.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl, fstatfs};

/// `EXT4_SUPER_MAGIC` and `XFS_SUPER_MAGIC` of linux/magic.h.
const LOCAL_DISK_MAGICS: [u32; 2] = [0xef53, 0x5846_5342];

/// Returns whether direct I/O is known to be fast, and `syncfs` to be as strong as `fsync`. FUSE, for
/// example, does not pass `syncfs` to its server.
pub fn is_on_local_disk(file: &File) -> bool {
    fstatfs(file).is_ok_and(|stat| LOCAL_DISK_MAGICS.contains(&(stat.f_type as u32)))
}

pub fn set_direct_io(file: &File, enabled: bool) -> io::Result<()> {
    let mut flags = fcntl_getfl(file)?;
    flags.set(OFlags::DIRECT, enabled);
    Ok(fcntl_setfl(file, flags)?)
}

/// Reports write-back errors since `file` was opened. `syncfs` reports none before Linux 5.8.
pub fn check_write_back(file: &File) -> io::Result<()> {
    // SAFETY: the call takes no pointers, and the descriptor stays open while `file` is borrowed.
    let result = unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WAIT_AFTER) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
