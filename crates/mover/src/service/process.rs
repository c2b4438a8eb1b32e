//! `--daemon`, `--pid-file`, and the readiness notification.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use coordinatool_base::error::{Context, Result};
use coordinatool_system::service::Failure;
use coordinatool_system::supervisor;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;

/// Set for the process that `--daemon` starts. A process with threads cannot simply fork.
const BACKGROUND_VARIABLE: &str = "COORDINATOOL_MOVER_BACKGROUND";

pub(super) fn is_background_process() -> bool {
    std::env::var_os(BACKGROUND_VARIABLE).is_some()
}

/// Runs this program again, and waits until the new process calls [`announce_ready`]. The new process
/// inherits standard error.
pub(super) fn start_in_background() -> Result<(), Failure> {
    spawn_and_wait().context("cannot start in the background").map_err(crate::system_failure)
}

fn spawn_and_wait() -> io::Result<()> {
    let (mut reader, writer) = io::pipe()?;
    Command::new(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .env(BACKGROUND_VARIABLE, "1")
        .stdin(Stdio::null())
        .stdout(writer)
        .spawn()?;
    reader.read_exact(&mut [0]).map_err(|_| io::Error::other("the process has exited"))
}

pub(super) fn announce_ready(status: &str) {
    supervisor::ready(status);
    if is_background_process() {
        // Ignore the errors of both calls, because the mover can run without them.
        let _ = rustix::process::setsid();
        let _ = writeln!(io::stdout());
    }
}

/// Takes the same lock as `lhsmtool_posix` (pid_file.c). It lasts until the file is closed.
pub(super) fn lock_pid_file(path: &Path) -> Result<File> {
    write_locked_pid(path).with_context(|| format!("cannot write the pid file {}", path.display()))
}

fn write_locked_pid(path: &Path) -> io::Result<File> {
    // The file is truncated only after the lock, because it may hold the pid of a running mover.
    let mut file =
        File::options().write(true).create(true).truncate(false).custom_flags(libc::O_NOFOLLOW).open(path)?;
    match fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
        Err(Errno::AGAIN | Errno::ACCESS) => return Err(io::Error::other("another process has locked it")),
        result => result?,
    }

    file.set_len(0)?;
    writeln!(file, "{}", std::process::id())?;
    Ok(file)
}
