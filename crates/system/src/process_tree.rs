//! Runs a program so that none of its processes survive, even if a child leaves the process group or the
//! caller is killed.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::program;
use crate::program::{Keep, Output, Run, RunError, Running};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::process::Command;

/// This environment variable marks the program and its descendants, so that those that left the process group
/// can be found.
const MARKER_VARIABLE: &str = "COORDINATOOL_FENCE_CALL";
/// The time for which the pipes are still read after the program exits. An escaped child process may keep
/// them open.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(200);
/// The paths of coreutils' `timeout`, which kills the program if the caller is killed first.
const TIMEOUT_PROGRAMS: [&str; 2] = ["/usr/bin/timeout", "/bin/timeout"];
/// The variables that systemd sets for the calling daemon. The program must not inherit them.
const SYSTEMD_VARIABLES: [&str; 6] =
    ["NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC", "LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"];

/// The reason why a program has no exit status.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    #[error("cannot run {}: {source}", path.display())]
    Start { path: PathBuf, source: RunError },
    #[error("cannot wait for {}: {source}", path.display())]
    Wait { path: PathBuf, source: RunError },
}

/// The program to run, with its inputs.
pub struct Program<'a> {
    pub path: &'a Path,
    pub arguments: &'a [OsString],
    /// Variables that are added to the caller's environment.
    pub environment: &'a [(&'static str, OsString)],
    /// The data for standard input.
    pub input: Vec<u8>,
    /// The number of bytes that are kept from the end of standard output, and of standard error.
    pub max_output_bytes: usize,
    /// Whether the program changes state, such as a host's power. If so, `/proc` is always searched for
    /// children that left the process group, even without any sign of them.
    pub changes_state: bool,
}

/// Runs a program to completion, and then kills its remaining processes. Dropping the future kills all of
/// them immediately.
///
/// The caller must enforce its own timeout. `orphan_timeout` matters only if the caller is killed: the
/// program is then killed at most two seconds after that timeout. Fails if the program cannot be run. An
/// unsuccessful exit status is not an error.
pub async fn run(program: Program<'_>, orphan_timeout: Duration) -> Result<Run, ProcessError> {
    // The marker is a unique value in the program's environment. All descendants inherit it, so dropping
    // `tree` can find and kill them.
    let marker = new_marker();
    let mut child = Running::start(&mut command(&program, orphan_timeout, &marker), &program.input)
        .map_err(|source| ProcessError::Start { path: program.path.to_owned(), source })?;
    let mut tree = ProcessTree { group: child.id(), marker: Some(marker) };

    let mut output = Output::new(Keep::Last(program.max_output_bytes));
    let mut errors = Output::new(Keep::Last(program.max_output_bytes));
    let (status, are_pipes_closed) = {
        let communication = child.communicate(&mut output, &mut errors);
        tokio::pin!(communication);
        tokio::select! {
            status = child.wait() => {
                // Children that outlive the program would keep the pipes open.
                tree.kill_group();
                (status, tokio::time::timeout(DRAIN_TIMEOUT, &mut communication).await.is_ok())
            }
            _ = &mut communication => (child.wait().await, true),
        }
    };

    // Searching /proc for the marker is slow. Skip it if no child is holding the pipes open, unless an
    // overlooked child could still change something, such as a host's power.
    if are_pipes_closed && !program.changes_state {
        tree.marker = None;
    }

    let status = status.map_err(|source| ProcessError::Wait { path: program.path.to_owned(), source })?;
    Ok(Run { status, output, errors })
}

/// Builds the command, in its own process group and marked with `marker`.
fn command(program: &Program<'_>, orphan_timeout: Duration, marker: &str) -> Command {
    let mut command = command_under_timeout(program.path, orphan_timeout);
    command
        .args(program.arguments)
        .current_dir("/")
        .envs(program.environment.iter().map(|(name, value)| (name, value)))
        .env("LANG", "C")
        .env("LC_ALL", "C")
        .env(MARKER_VARIABLE, marker)
        .process_group(0);
    for name in SYSTEMD_VARIABLES {
        command.env_remove(name);
    }
    command
}

fn command_under_timeout(path: &Path, orphan_timeout: Duration) -> Command {
    match TIMEOUT_PROGRAMS.into_iter().find(|backstop| Path::new(backstop).exists()) {
        Some(backstop) => {
            let mut command = program::command(backstop);
            let seconds =
                (orphan_timeout.as_secs() + 1 + u64::from(orphan_timeout.subsec_nanos() > 0)).to_string();
            command.args(["-s", "KILL", &seconds]).arg(path);
            command
        }
        None => program::command(path),
    }
}

fn new_marker() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
}

/// A process with all its descendants, killed when this is dropped.
struct ProcessTree {
    group: Option<Pid>,
    /// The value of `MARKER_VARIABLE`, to find descendants that left the process group. `None` skips that
    /// search.
    marker: Option<String>,
}

impl ProcessTree {
    fn kill_group(&self) {
        if let Some(group) = self.group {
            // This usually fails because the group is already empty.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

impl Drop for ProcessTree {
    fn drop(&mut self) {
        self.kill_group();
        if let Some(marker) = self.marker.take() {
            // Kill the marked processes on another thread, because scanning `/proc` is slow on a machine
            // with many processes.
            let copy = marker.clone();
            if crate::threads::spawn_detached("fence-kill", move || kill_marked(&copy)).is_err() {
                kill_marked(&marker);
            }
        }
    }
}

/// Kills every process whose environment contains this marker.
fn kill_marked(marker: &str) {
    let mark = format!("{MARKER_VARIABLE}={marker}");
    for process in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
        let id = process.file_name().to_str().and_then(|name| name.parse().ok());
        let Some(id) = id.and_then(Pid::from_raw) else { continue };
        let environment = std::fs::read(process.path().join("environ")).unwrap_or_default();
        if environment.split(|&byte| byte == 0).any(|variable| variable == mark.as_bytes()) {
            let _ = kill_process(id, Signal::KILL);
        }
    }
}
