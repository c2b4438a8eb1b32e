//! Uses kernel leases and locks to detect whether other processes have a file open.

use std::os::fd::{AsRawFd, BorrowedFd};

/// Returns whether `fd` is the file's only open file description. `fd` must be open for reading and writing.
///
/// Returns true on a file system without leases, where this cannot be determined.
pub fn is_sole_opener(fd: BorrowedFd<'_>) -> bool {
    can_lease(fd, libc::F_WRLCK)
}

/// Returns whether the file is open for writing. `fd` must be open for reading only.
pub fn has_writer(fd: BorrowedFd<'_>) -> bool {
    !can_lease(fd, libc::F_RDLCK)
}

fn can_lease(fd: BorrowedFd<'_>, kind: libc::c_int) -> bool {
    // SAFETY: F_SETLEASE takes an integer.
    let rc = unsafe { libc::fcntl(fd.as_raw_fd(), libc::F_SETLEASE, kind) };
    if rc == 0 {
        // SAFETY: F_SETLEASE takes an integer.
        unsafe { libc::fcntl(fd.as_raw_fd(), libc::F_SETLEASE, libc::F_UNLCK) };
        return true;
    }
    std::io::Error::last_os_error().raw_os_error() != Some(libc::EAGAIN)
}

fn byte_lock(kind: libc::c_int, number: u32) -> libc::flock {
    // SAFETY: all-zero is a valid `flock`. OFD locks require `l_pid` to be 0.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    lock.l_type = kind as i16;
    lock.l_whence = libc::SEEK_SET as i16;
    lock.l_start = i64::from(number);
    lock.l_len = 1;
    lock
}

/// Marks the open file description of a registered copytool's mount root with a lock on byte `number`. The
/// lock (`F_OFD_SETLK`) is released when the description's last descriptor is closed in any process, which
/// lets the server detect that close.
pub fn mark(fd: BorrowedFd<'_>, number: u32) -> std::io::Result<()> {
    let lock = byte_lock(libc::F_RDLCK, number);
    // SAFETY: F_OFD_SETLK takes a flock.
    match unsafe { libc::fcntl(fd.as_raw_fd(), libc::F_OFD_SETLK, &raw const lock) } {
        0 => Ok(()),
        _ => Err(std::io::Error::last_os_error()),
    }
}

/// Removes all locks that [`mark`] has placed on an open file description.
pub fn unmark(fd: BorrowedFd<'_>) {
    let mut lock = byte_lock(libc::F_UNLCK, 0);
    // A length of 0 means up to the end of the file.
    lock.l_len = 0;
    // SAFETY: F_OFD_SETLK takes a flock.
    unsafe { libc::fcntl(fd.as_raw_fd(), libc::F_OFD_SETLK, &raw const lock) };
}

/// Returns whether the lock that [`mark`] has placed on byte `number` still exists. Only the other open file
/// descriptions of the same directory count, not the description of `fd`.
pub fn is_marked(fd: BorrowedFd<'_>, number: u32) -> bool {
    let mut lock = byte_lock(libc::F_WRLCK, number);
    // SAFETY: F_OFD_GETLK fills a flock.
    let rc = unsafe { libc::fcntl(fd.as_raw_fd(), libc::F_OFD_GETLK, &raw mut lock) };
    rc != 0 || i32::from(lock.l_type) != libc::F_UNLCK
}

/// Returns the bytes of the kernel's `struct statx`.
pub fn bytes_of_statx(statx: &rustix::fs::Statx) -> &[u8] {
    // SAFETY: the structure contains only integers, and the kernel initializes its padding.
    unsafe {
        std::slice::from_raw_parts(std::ptr::from_ref(statx).cast::<u8>(), size_of::<rustix::fs::Statx>())
    }
}

/// Ignores SIGIO, which the kernel sends when a lease that [`is_sole_opener`] briefly holds is broken.
pub fn ignore_sigio() {
    // SAFETY: only changes a signal disposition, and installs no handler.
    unsafe { libc::signal(libc::SIGIO, libc::SIG_IGN) };
}
