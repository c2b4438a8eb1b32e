//! Finds out whether the file of a request still exists.
//!
//! The lookup waits for as long as the file's MDT is away, and Lustre has no call that would not. Meanwhile, recv must
//! go on to renew the lease and to receive the requests of the other MDTs. It therefore leaves the lookup to a
//! short-lived thread, which takes no lock of the library and receives no signal.

use std::ffi::{CString, c_int};
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;
use std::{io, mem, ptr};

use lustreapi_sys::Fid;

use crate::clock;
use crate::handle::Handle;

/// How long recv waits for a lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The pid of the process in which a lookup is running, or 0. A forked child does not inherit that thread.
static LOOKUP_PID: AtomicI32 = AtomicI32::new(0);

/// Returns whether the file with this FID no longer exists. `by_fid` is the directory `.lustre/fid`.
pub(crate) fn is_gone(by_fid: c_int, fid: Fid) -> bool {
    let Ok(name) = CString::new(fid.file_name()) else { return false };
    // SAFETY: a zeroed `stat` is a valid output buffer.
    let mut stat: libc::stat = unsafe { mem::zeroed() };
    // SAFETY: the name is NUL-terminated and the buffer valid.
    let rc = unsafe { libc::fstatat(by_fid, name.as_ptr(), &mut stat, libc::AT_SYMLINK_NOFOLLOW) };
    rc < 0 && io::Error::last_os_error().raw_os_error() == Some(libc::ENOENT)
}

/// Like [`is_gone`], but returns `None` if the lookup takes too long, or if an earlier one is still blocked.
pub(crate) fn is_gone_unless_blocked(handle: &Handle, fid: Fid) -> Option<bool> {
    let pid = clock::pid();
    if LOOKUP_PID.swap(pid, Ordering::AcqRel) == pid {
        return None;
    }

    let by_fid = handle.by_fid_fd();
    let (sender, receiver) = std::sync::mpsc::channel();
    let lookup = move || {
        let gone = is_gone(by_fid, fid);
        LOOKUP_PID.store(0, Ordering::Release);
        // The receiver is gone after its timeout.
        let _ = sender.send(gone);
    };
    if spawn_without_signals(lookup).is_err() {
        LOOKUP_PID.store(0, Ordering::Release);
        return None;
    }
    receiver.recv_timeout(LOOKUP_TIMEOUT).ok()
}

/// Starts a detached thread in which the copytool's signal handlers never run.
fn spawn_without_signals(work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    // SAFETY: a zeroed `sigset_t` is a valid output buffer.
    let [mut all, mut previous]: [libc::sigset_t; 2] = unsafe { mem::zeroed() };
    // SAFETY: both sets are valid. These calls fail only for invalid arguments.
    unsafe {
        libc::sigfillset(&mut all);
        libc::pthread_sigmask(libc::SIG_SETMASK, &all, &mut previous);
    }

    // A thread inherits the signal mask of its creator.
    let spawned = std::thread::Builder::new().spawn(work);
    // SAFETY: `previous` is valid, and the output pointer may be null.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &previous, ptr::null_mut()) };
    spawned.map(drop)
}
