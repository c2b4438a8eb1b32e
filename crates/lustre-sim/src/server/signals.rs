//! Catches the signals that stop a program.

use std::io;
use std::os::fd::{IntoRawFd, OwnedFd};
use std::sync::atomic::{AtomicI32, Ordering};

use rustix::pipe::{PipeFlags, pipe_with};

/// The write end of the pipe through which the handler reports a signal.
static SIGNAL_PIPE_FD: AtomicI32 = AtomicI32::new(-1);

/// Receives SIGINT, SIGTERM and SIGHUP, which no longer terminate this process. Programs that it starts get
/// the default behavior.
#[derive(Debug)]
pub struct StopSignals(OwnedFd);

/// Installs the handler for SIGINT, SIGTERM and SIGHUP.
pub fn catch_stop_signals() -> io::Result<StopSignals> {
    let (read_end, write_end) = pipe_with(PipeFlags::CLOEXEC)?;
    SIGNAL_PIPE_FD.store(write_end.into_raw_fd(), Ordering::Release);
    let handler: extern "C" fn(libc::c_int) = handle_signal;
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP] {
        // SAFETY: the handler makes only async-signal-safe calls.
        if unsafe { libc::signal(signal, handler as libc::sighandler_t) } == libc::SIG_ERR {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(StopSignals(read_end))
}

extern "C" fn handle_signal(_: libc::c_int) {
    // SAFETY: `errno` is thread-local, the byte outlives the call, and the descriptor is never closed.
    unsafe {
        let errno = *libc::__errno_location();
        libc::write(SIGNAL_PIPE_FD.load(Ordering::Acquire), b"!".as_ptr().cast(), 1);
        *libc::__errno_location() = errno;
    }
}

impl StopSignals {
    /// Blocks until one of the signals arrives.
    pub fn wait(&self) {
        while rustix::io::read(&self.0, &mut [0; 1]) == Err(rustix::io::Errno::INTR) {}
    }
}
