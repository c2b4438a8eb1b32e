//! Details of Linux file systems and memory.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use rustix::fs::{NFS_SUPER_MAGIC, OFlags, SeekFrom, fcntl_getfl, fcntl_setfl, fstatfs, seek, statfs};
use rustix::io::Errno;
use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous, munmap};

pub(crate) const HUGE_PAGE_BYTES: usize = 2 << 20;

/// `EXT4_SUPER_MAGIC` and `XFS_SUPER_MAGIC` of linux/magic.h.
const LOCAL_DISK_MAGICS: [u32; 2] = [0xef53, 0x5846_5342];
/// `LL_SUPER_MAGIC` of lustre_user.h.
const LUSTRE_MAGIC: u32 = 0x0bd0_0bd0;

/// The kind of a file system. It determines which sync calls are needed to make data durable, and how much
/// they cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum FileSystemKind {
    /// A local disk. Direct I/O is fast here, and `syncfs` makes data as durable as `fsync` does. Not all
    /// file systems guarantee that: FUSE, for example, does not pass `syncfs` to its server.
    LocalDisk,
    /// The server makes each change of a directory durable before it replies, so Linux does nothing for the
    /// `fsync` of a directory (`nfs_fsync_dir` in fs/nfs/dir.c).
    Nfs,
    #[default]
    Other,
}

impl FileSystemKind {
    pub(crate) fn at(path: &Path) -> io::Result<Self> {
        match statfs(path) {
            Ok(stat) if LOCAL_DISK_MAGICS.contains(&(stat.f_type as u32)) => Ok(Self::LocalDisk),
            Ok(stat) if stat.f_type == NFS_SUPER_MAGIC => Ok(Self::Nfs),
            Ok(_) | Err(Errno::NOSYS) => Ok(Self::Other),
            Err(errno) => Err(errno.into()),
        }
    }
}

/// See [`FileSystemKind::LocalDisk`].
pub(crate) fn is_on_local_disk(file: &File) -> bool {
    fstatfs(file).is_ok_and(|stat| LOCAL_DISK_MAGICS.contains(&(stat.f_type as u32)))
}

pub(crate) fn is_on_lustre(file: &File) -> bool {
    fstatfs(file).is_ok_and(|stat| stat.f_type as u32 == LUSTRE_MAGIC)
}

/// Returns the first offset from `offset` on that the file system does not report as a hole.
pub(crate) fn seek_data(file: &File, offset: u64) -> rustix::io::Result<u64> {
    #[cfg(test)]
    if crate::tests::offline::hides_data_at(offset) {
        return Err(Errno::NXIO);
    }
    seek(file, SeekFrom::Data(offset))
}

pub(crate) fn enable_direct_io(file: &File) -> io::Result<()> {
    set_direct_io(file, true)
}

pub(crate) fn disable_direct_io(file: &File) -> io::Result<()> {
    set_direct_io(file, false)
}

fn set_direct_io(file: &File, enabled: bool) -> io::Result<()> {
    let mut flags = fcntl_getfl(file)?;
    flags.set(OFlags::DIRECT, enabled);
    Ok(fcntl_setfl(file, flags)?)
}

/// Reports write-back errors since `file` was opened. `syncfs` reports none before Linux 5.8.
pub(crate) fn check_write_back(file: &File) -> io::Result<()> {
    // SAFETY: the call takes no pointers, and the descriptor stays open while `file` is borrowed.
    let result = unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WAIT_AFTER) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Aligned memory that returns to the kernel when it is dropped. Uses huge pages where they fit: direct I/O
/// from scattered small pages was measured at half the speed.
pub(crate) struct Buffer {
    mapping: *mut u8,
    bytes: usize,
}

impl Buffer {
    pub(crate) fn new(bytes: usize) -> io::Result<Self> {
        let access = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: the kernel chooses an unused address. The padding for alignment is never touched.
        let mapping = unsafe {
            mmap_anonymous(std::ptr::null_mut(), bytes + HUGE_PAGE_BYTES, access, MapFlags::PRIVATE)
        }?;
        let mut buffer = Self { mapping: mapping.cast(), bytes };
        // The advice splits the mapping at the buffer's ends, so that no huge page can extend beyond them.
        // SAFETY: the range is ours, and this advice leaves its content alone. A failure only costs speed.
        let _ = unsafe { madvise(buffer.as_mut_slice().as_mut_ptr().cast(), bytes, Advice::LinuxHugepage) };
        Ok(buffer)
    }

    pub(crate) fn as_mut_slice(&mut self) -> &mut [u8] {
        let padding = self.mapping.addr().next_multiple_of(HUGE_PAGE_BYTES) - self.mapping.addr();
        // SAFETY: the range lies within the zero-initialized mapping, and `self` is borrowed exclusively.
        unsafe { std::slice::from_raw_parts_mut(self.mapping.add(padding), self.bytes) }
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        // SAFETY: this is the whole mapping, and no slice outlives `self`.
        let _ = unsafe { munmap(self.mapping.cast(), self.bytes + HUGE_PAGE_BYTES) };
    }
}
