//! A file descriptor that this library owns inside the copytool's process.
//!
//! Copytools close descriptors that they did not open: all of them when they daemonize, or the one from
//! `llapi_hsm_copytool_get_fd`. The number can then be reused, and a write by this library would corrupt one
//! of the copytool's files.

use std::io;
use std::mem::MaybeUninit;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};

/// A descriptor number (-1 if none) and the identity of the file that it was opened for.
#[derive(Debug)]
pub(crate) struct Descriptor {
    fd: AtomicI32,
    device: AtomicU64,
    inode: AtomicU64,
}

/// Returns the device and inode of an open descriptor.
fn identity(fd: i32) -> Option<(u64, u64)> {
    let mut stat = MaybeUninit::<libc::stat>::uninit();
    // SAFETY: `stat` is a valid output buffer, and `fstat` accepts any descriptor number.
    if unsafe { libc::fstat(fd, stat.as_mut_ptr()) } != 0 {
        return None;
    }
    // SAFETY: `fstat` succeeded, so it initialized the buffer.
    let stat = unsafe { stat.assume_init() };
    Some((stat.st_dev, stat.st_ino))
}

impl Descriptor {
    /// Creates an empty descriptor.
    pub(crate) const fn none() -> Self {
        Self { fd: AtomicI32::new(-1), device: AtomicU64::new(0), inode: AtomicU64::new(0) }
    }

    /// Stores a newly opened descriptor. The previous one is not closed.
    pub(crate) fn set(&self, fd: i32) {
        self.fd.store(-1, Ordering::Release);
        let (device, inode) = identity(fd).unwrap_or_default();
        self.device.store(device, Ordering::Release);
        self.inode.store(inode, Ordering::Release);
        self.fd.store(fd, Ordering::Release);
    }

    /// Stores the descriptor that a system call returned, or returns that call's error.
    pub(crate) fn keep(&self, result: i32) -> io::Result<i32> {
        if result < 0 {
            return Err(io::Error::last_os_error());
        }
        self.set(result);
        Ok(result)
    }

    /// Returns the descriptor number, or -1 if there is none.
    pub(crate) fn get(&self) -> i32 {
        self.fd.load(Ordering::Acquire)
    }

    /// Returns the device and inode recorded when the descriptor was opened.
    pub(crate) fn opened_as(&self) -> (u64, u64) {
        (self.device.load(Ordering::Acquire), self.inode.load(Ordering::Acquire))
    }

    /// Returns whether the number still refers to the file that was opened. It cannot distinguish eventfd,
    /// timerfd and epoll descriptors, because they all share one inode.
    pub(crate) fn is_ours(&self) -> bool {
        let fd = self.get();
        fd >= 0 && identity(fd) == Some(self.opened_as())
    }

    /// Returns whether the kernel lists the descriptor as `anon_inode:[kind]`. For anonymous inodes, this is
    /// the best available substitute for [`Self::is_ours`].
    pub(crate) fn is_anon_inode(&self, kind: &str) -> bool {
        let link = std::fs::read_link(format!("/proc/self/fd/{}", self.get()));
        link.is_ok_and(|link| link.as_os_str() == format!("anon_inode:[{kind}]").as_str())
    }

    /// Clears the descriptor without closing it, because the number may have been reused.
    pub(crate) fn release_without_closing(&self) {
        self.fd.store(-1, Ordering::Release);
    }

    /// Closes the descriptor at most once, and only if the number has not been reused. It may be called from
    /// a signal handler.
    pub(crate) fn close(&self) {
        let ours = self.is_ours();
        let fd = self.fd.swap(-1, Ordering::AcqRel);
        if ours && fd >= 0 {
            // SAFETY: this library opened the descriptor, and it still refers to the same file.
            unsafe { libc::close(fd) };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::IntoRawFd as _;

    use super::*;

    #[test]
    fn a_reused_descriptor_number_is_not_closed() {
        let mut ends = [0; 2];
        // SAFETY: the array holds two descriptors.
        assert_eq!(unsafe { libc::pipe(ends.as_mut_ptr()) }, 0);
        let ours = Descriptor::none();
        assert!(!ours.is_ours());
        ours.set(ends[0]);
        assert!(ours.is_ours());
        let file = tempfile::tempfile().unwrap().into_raw_fd();
        // SAFETY: both are open and belong to this test.
        unsafe { libc::dup2(file, ends[0]) };
        assert!(!ours.is_ours());
        ours.close();
        assert_eq!(ours.get(), -1);
        assert!(identity(ends[0]).is_some(), "a reused descriptor number must not be closed");
        ours.set(ends[1]);
        ours.close();
        assert!(identity(ends[1]).is_none());
        for fd in [file, ends[0]] {
            // SAFETY: both are open and belong to this test.
            unsafe { libc::close(fd) };
        }
    }
}
