//! `coordinatool-agent exec-in FILE PIDFILE PROGRAM ARGUMENT...`: prepares a child process and then executes
//! a resource agent in it.
//!
//! FILE is the `cgroup.procs` of the operation's cgroup. The child joins the cgroup first, so that no part of
//! the operation runs outside it. Without cgroups, FILE is `-PID`, where PID is the agent that must be the
//! child's parent. The child records its pid and start time in PIDFILE, unless PIDFILE is `-`.

use std::ffi::{CString, OsStr, OsString};
use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use std::process::ExitCode;

use coordinatool_base::error::{Context, Result};
use rustix::fs::Mode;

/// The value of the argument PIDFILE that means "write no pid file".
pub(crate) const NO_PID_FILE: &str = "-";
/// Exit code when the program could not be executed. The cause is on standard error, after [`ERROR_PREFIX`].
pub(crate) const FAILED_CODE: u8 = 125;
/// Prefix of the error line that goes with [`FAILED_CODE`].
pub(crate) const ERROR_PREFIX: &str = "coordinatool-agent exec-in: ";

/// Replaces this process with the program. Returns only on failure.
pub(crate) fn main(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    match exec_program(arguments) {
        Ok(never) => match never {},
        Err(error) => {
            eprintln!("{ERROR_PREFIX}{error}");
            ExitCode::from(FAILED_CODE)
        }
    }
}

fn exec_program(mut arguments: impl Iterator<Item = OsString>) -> Result<!> {
    ensure_tracked(&arguments.next().ok_or("missing cgroup argument")?)?;

    let pid_file = arguments.next().ok_or("missing pid file argument")?;
    if pid_file != NO_PID_FILE {
        super::main_processes::write_pid_file(Path::new(&pid_file));
    }

    // Start a new session, so that the operation has its own process group to signal.
    rustix::process::setsid().context("cannot create a session (setsid)")?;
    rustix::process::umask(Mode::from_raw_mode(0o022));

    // The agent is exempt from the OOM killer, but its children must not be.
    let _ = std::fs::write("/proc/self/oom_score_adj", "0");

    // The standard library's `exec` would reset SIGPIPE, which Rust ignores at startup. It must stay ignored,
    // so that a resource survives a write to the agent's pipe after the agent has restarted.
    let arguments: Vec<CString> =
        arguments.map(|argument| CString::new(argument.into_vec())).collect::<Result<_, _>>()?;
    let program = arguments.first().ok_or("missing program argument")?;
    nix::unistd::execv(program, &arguments)
        .with_context(|| format!("cannot execute {}", program.to_string_lossy()))
}

/// Makes sure that the agent, even a restarted one, can find this process. `file` is the argument FILE.
fn ensure_tracked(file: &OsStr) -> Result {
    let Some(agent_pid) = file.to_str().and_then(|file| file.strip_prefix('-')) else {
        // Writing 0 to `cgroup.procs` moves this process into the cgroup. The write fails if a restarted
        // agent found the cgroup empty and removed it.
        return std::fs::write(file, "0")
            .with_context(|| format!("cannot join the cgroup {}", Path::new(file).display()));
    };

    // Fail if the agent is no longer the parent. A restarted agent scans for leftover processes, and may have
    // missed this process.
    let parent_pid = rustix::process::getppid().map(|parent| parent.as_raw_nonzero().to_string());
    if parent_pid.as_deref() != Some(agent_pid) {
        return Err("the agent exited before the operation started".into());
    }
    Ok(())
}
