//! Signals that end a program.

use std::io;
use std::os::fd::{IntoRawFd, OwnedFd};
use std::sync::atomic::{AtomicI32, Ordering};

use rustix::pipe::{PipeFlags, pipe_with};

/// Where the handler tells of a signal.
static TOLD: AtomicI32 = AtomicI32::new(-1);

/// SIGINT, SIGTERM and SIGHUP, which no longer end this program by themselves. Programs that it starts get them as usual.
#[derive(Debug)]
pub struct StopSignals(OwnedFd);

/// Catches the signals that end a program.
pub fn catch_stop_signals() -> io::Result<StopSignals> {
    let (told, tell) = pipe_with(PipeFlags::CLOEXEC)?;
    TOLD.store(tell.into_raw_fd(), Ordering::Release);
    let handler: extern "C" fn(libc::c_int) = tell_of_signal;
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP] {
        // SAFETY: the handler does only what is allowed in one.
        if unsafe { libc::signal(signal, handler as libc::sighandler_t) } == libc::SIG_ERR {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(StopSignals(told))
}

extern "C" fn tell_of_signal(_: libc::c_int) {
    // SAFETY: errno belongs to this thread, the byte outlives the call, and the descriptor is never closed.
    unsafe {
        let errno = *libc::__errno_location();
        libc::write(TOLD.load(Ordering::Acquire), b"!".as_ptr().cast(), 1);
        *libc::__errno_location() = errno;
    }
}

impl StopSignals {
    /// Waits for one of them.
    pub fn wait(&self) {
        while rustix::io::read(&self.0, &mut [0; 1]) == Err(rustix::io::Errno::INTR) {}
    }
}
