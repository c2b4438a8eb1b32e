//! Logging to standard error at the configured verbosity.

use std::sync::atomic::{AtomicU8, Ordering};

use coordinatool_base::config::Verbosity;
use coordinatool_hsm_protocol::shim::Level;

/// The most verbose enabled level, as an `LLAPI_MSG_*` value.
static MAX_LEVEL: AtomicU8 = AtomicU8::new(4);

/// Returns Lustre's `LLAPI_MSG_*` value for a level.
fn number(level: Level) -> u8 {
    match level {
        Level::Error => 2,
        Level::Warn => 3,
        Level::Normal => 4,
        Level::Info => 5,
        Level::Debug => 6,
    }
}

pub(crate) fn set_verbosity(verbosity: Verbosity) {
    let shown = match verbosity {
        Verbosity::Off => 0,
        Verbosity::Fatal => 1,
        Verbosity::Error => 2,
        Verbosity::Warn => 3,
        Verbosity::Normal => 4,
        Verbosity::Info => 5,
        Verbosity::Debug => 6,
    };
    MAX_LEVEL.store(shown, Ordering::Relaxed);
}

pub(crate) fn enabled(level: Level) -> bool {
    number(level) <= MAX_LEVEL.load(Ordering::Relaxed)
}

/// Logs one line. The line is dropped if standard error is full or has no reader, so that logging neither
/// blocks the copytool nor kills it with SIGPIPE.
pub(crate) fn line(level: Level, text: &str) {
    if !enabled(level) {
        return;
    }
    let name = match level {
        Level::Error => "ERROR",
        Level::Warn => "WARN",
        Level::Normal => "NORMAL",
        Level::Info => "INFO",
        Level::Debug => "DEBUG",
    };
    // The text may contain arbitrary server data, so replace control characters to keep it on one line.
    let text: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    let line = format!("coordinatool_client: {name}: {text}\n");
    let mut poll = libc::pollfd { fd: libc::STDERR_FILENO, events: libc::POLLOUT, revents: 0 };
    // SAFETY: the pointer refers to one `pollfd`, and the count is 1.
    if unsafe { libc::poll(&mut poll, 1, 0) } != 1 || poll.revents != libc::POLLOUT {
        return;
    }
    // SAFETY: the pointer and length are those of `line`. A write error cannot be reported anywhere.
    unsafe { libc::write(libc::STDERR_FILENO, line.as_ptr().cast(), line.len()) };
}
