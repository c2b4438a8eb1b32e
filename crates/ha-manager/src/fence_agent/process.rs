//! One run of a program of which nothing may be left: not children that leave its process group, nor when we are killed.

use std::ffi::OsString;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coordinatool_system::program;
use coordinatool_system::program::{Keep, Output, Run, Running};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::process::Command;

/// In the environment of every program that is run here and of its children: finds those that left their process group.
const CALL_VARIABLE: &str = "COORDINATOOL_FENCE_CALL";
/// What is left in the pipes is read for this long once the program has ended; a child that escaped may hold them open.
const DRAIN: Duration = Duration::from_millis(200);
/// Kills the program should we be killed first. It is part of coreutils.
const BACKSTOP: [&str; 2] = ["/usr/bin/timeout", "/bin/timeout"];

/// What to run.
pub struct Program<'a> {
    pub path: &'a Path,
    pub arguments: &'a [OsString],
    /// Added to our own environment.
    pub environment: &'a [(&'static str, OsString)],
    /// Given on standard input.
    pub input: Vec<u8>,
    /// How many bytes of each output are kept.
    pub kept: usize,
    /// It changes something, so that nothing of it may be left: children that left its process group are looked for even
    /// if there is no sign of any.
    pub acts: bool,
}

/// Runs a program to its end, and kills what it leaves behind. Dropping the future kills everything at once. `limit` is for
/// the case that this process is killed: the program follows at most two seconds after it. The error says why it cannot be
/// run.
pub async fn run(program: Program<'_>, limit: Duration) -> Result<Run, String> {
    let Program { path, arguments, environment, input, kept, acts } = program;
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
    // These are between us and the service manager.
    for ours in
        ["NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC", "LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"]
    {
        command.env_remove(ours);
    }
    let mut child = Running::start(&mut command, &input)
        .map_err(|error| format!("cannot run {}: {error}", path.display()))?;
    let mut family = Family { group: child.id(), call: Some(call) };
    let mut output = Output::new(Keep::Last(kept));
    let mut errors = Output::new(Keep::Last(kept));
    let status = {
        let pump = child.communicate(&mut output, &mut errors);
        tokio::pin!(pump);
        let (status, closed) = tokio::select! {
            status = child.wait() => {
                family.kill_group();
                (status, tokio::time::timeout(DRAIN, &mut pump).await.is_ok())
            }
            _ = &mut pump => (child.wait().await, true),
        };
        if closed && !acts {
            // Nobody is left who holds the pipes.
            family.call = None;
        }
        status.map_err(|error| format!("cannot wait for {}: {error}", path.display()))?
    };
    Ok(Run { status, output, errors })
}

fn command(path: &Path, limit: Duration) -> Command {
    match BACKSTOP.into_iter().find(|backstop| Path::new(backstop).exists()) {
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
struct Family {
    group: Option<Pid>,
    /// To look for members that left the group.
    call: Option<String>,
}

impl Family {
    fn kill_group(&self) {
        if let Some(group) = self.group {
            // Mostly nobody is left.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

impl Drop for Family {
    fn drop(&mut self) {
        self.kill_group();
        if let Some(call) = self.call.take() {
            // On a machine with many processes this takes a while.
            let marked = call.clone();
            let thread = std::thread::Builder::new().name("fence-kill".to_owned());
            if thread.spawn(move || kill_marked(&marked)).is_err() {
                kill_marked(&call);
            }
        }
    }
}

/// Kills every process that has this call in its environment.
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
