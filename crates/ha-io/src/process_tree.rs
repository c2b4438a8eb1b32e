//! Runs a program so that none of its processes survive, even if a child leaves the process group or the
//! caller is killed.

use std::ffi::OsString;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coordinatool_system::program;
use coordinatool_system::program::{Keep, Output, Run, Running};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::process::Command;

/// This environment variable marks the program and its descendants, so that those that left the process group
/// can be found.
const CALL_VARIABLE: &str = "COORDINATOOL_FENCE_CALL";
/// The time for which the pipes are still read after the program exits. An escaped child process may keep
/// them open.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(200);
/// The paths of coreutils' `timeout`, which kills the program if the caller is killed first.
const TIMEOUT_PROGRAMS: [&str; 2] = ["/usr/bin/timeout", "/bin/timeout"];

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
/// `limit` matters only if the caller is killed: the program is then killed at most two seconds after the
/// limit. Fails if the program cannot be run.
pub async fn run(program: Program<'_>, limit: Duration) -> Result<Run, String> {
    let Program { path, arguments, environment, input, max_output_bytes, changes_state } = program;
    let call = next_call();
    let mut command = command(path, limit);
    command
        .args(arguments)
        .current_dir("/")
        .envs(environment.iter().map(|(name, value)| (name, value)))
        .env("LANG", "C")
        .env("LC_ALL", "C")
        .env(CALL_VARIABLE, &call)
        .process_group(0);
    // These variables from systemd are meant for the caller only.
    for ours in
        ["NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC", "LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"]
    {
        command.env_remove(ours);
    }
    let mut child = Running::start(&mut command, &input)
        .map_err(|error| format!("cannot run {}: {error}", path.display()))?;
    let mut tree = ProcessTree { group: child.id(), call: Some(call) };
    let mut output = Output::new(Keep::Last(max_output_bytes));
    let mut errors = Output::new(Keep::Last(max_output_bytes));
    let status = {
        let pump = child.communicate(&mut output, &mut errors);
        tokio::pin!(pump);
        let (status, closed) = tokio::select! {
            status = child.wait() => {
                tree.kill_group();
                (status, tokio::time::timeout(DRAIN_TIMEOUT, &mut pump).await.is_ok())
            }
            _ = &mut pump => (child.wait().await, true),
        };
        if closed && !changes_state {
            // No process holds the pipes open, so skip the search for escaped children.
            tree.call = None;
        }
        status.map_err(|error| format!("cannot wait for {}: {error}", path.display()))?
    };
    Ok(Run { status, output, errors })
}

fn command(path: &Path, limit: Duration) -> Command {
    match TIMEOUT_PROGRAMS.into_iter().find(|backstop| Path::new(backstop).exists()) {
        Some(backstop) => {
            let mut command = program::command(backstop);
            let seconds = (limit.as_secs() + 1 + u64::from(limit.subsec_nanos() > 0)).to_string();
            command.args(["-s", "KILL", &seconds]).arg(path);
            command
        }
        None => program::command(path),
    }
}

fn next_call() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
}

/// A process with all its descendants, killed when this is dropped.
struct ProcessTree {
    group: Option<Pid>,
    /// The value of `CALL_VARIABLE`, to find descendants that left the process group. `None` skips that
    /// search.
    call: Option<String>,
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
        if let Some(call) = self.call.take() {
            // Use a thread, because scanning `/proc` is slow on a machine with many processes.
            let marked = call.clone();
            if coordinatool_system::threads::spawn_detached("fence-kill", move || kill_marked(&marked))
                .is_err()
            {
                kill_marked(&call);
            }
        }
    }
}

/// Kills every process whose environment contains this call id.
fn kill_marked(call: &str) {
    let mark = format!("{CALL_VARIABLE}={call}");
    for process in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
        let id = process.file_name().to_str().and_then(|name| name.parse().ok());
        let Some(id) = id.and_then(Pid::from_raw) else { continue };
        let environment = std::fs::read(process.path().join("environ")).unwrap_or_default();
        if environment.split(|&byte| byte == 0).any(|variable| variable == mark.as_bytes()) {
            let _ = kill_process(id, Signal::KILL);
        }
    }
}
