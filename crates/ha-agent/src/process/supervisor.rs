//! The supervisor is the parent of a background process, and runs in the same cgroup. It needs neither the
//! agent nor a manager to respawn the process.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use coordinatool_ha_model::process::{GRACE, Mode, RespawnLimit};
use coordinatool_system::clock::Clock;
use coordinatool_system::service;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, set_child_subreaper, waitpgid,
};

use super::{Process, SUBCOMMAND};

pub(super) const ACTION: &str = "supervise";
/// How often to check whether signaled processes have exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Spawns the supervisor and waits until it has started the process.
pub(super) fn start(process: &Process<'_>) -> io::Result<()> {
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("coordinatool-agent")
        .arg(SUBCOMMAND)
        .arg(&process.directory)
        .arg(ACTION)
        .stdout(Stdio::piped());
    let mut ready = command.spawn()?.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    ready
        .read_exact(&mut [0])
        .map_err(|_| io::Error::other("the supervisor exited before it started the process"))
}

/// Returns the pid file if a running supervisor holds its lock.
pub(super) fn find(process: &Process<'_>) -> io::Result<Option<File>> {
    match File::open(process.file("pid")) {
        Ok(file) => {
            let is_locked = flock(&file, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK);
            Ok(if is_locked { Some(file) } else { None })
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Signals the supervisor and waits until it has exited.
pub(super) fn stop(process: &Process<'_>) -> io::Result<()> {
    let Some(file) = find(process)? else { return Ok(()) };
    let id =
        io::read_to_string(&file)?.parse().ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::InvalidData)?;
    // Ignore the error: the supervisor may have just exited.
    let _ = kill_process(id, Signal::TERM);
    Ok(flock(&file, FlockOperation::LockShared)?)
}

/// Runs the supervisor in this process.
pub(super) fn run(process: &Process<'_>, mode: Mode, line: &str) -> io::Result<()> {
    let mut pid_file = File::create(process.file("pid"))?;
    flock(&pid_file, FlockOperation::LockExclusive)?;
    write!(pid_file, "{}", std::process::id())?;
    coordinatool_system::runtime()?.block_on(supervise(process, mode, line))
}

/// Runs the shell command `line` until a stop signal arrives, and then terminates the command's process
/// group. In the mode `Respawn`, the command is started again whenever it exits. In any other mode, the
/// function returns when the command exits.
async fn supervise(process: &Process<'_>, mode: Mode, line: &str) -> io::Result<()> {
    let stop = service::stop()?;
    tokio::pin!(stop);
    let clock = Clock::new();
    let mut respawn_limit = RespawnLimit::default();

    // The process that has launched this supervisor waits for an empty line, which reports the first start.
    let mut child = mark_started_and_spawn(process, line)?;
    writeln!(io::stdout())?;

    loop {
        // The command leads its own process group, so the group's id is its pid.
        let group =
            child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)).ok_or(io::ErrorKind::NotFound)?;
        let status = tokio::select! {
            status = child.wait() => status?,
            _ = &mut stop => return terminate(group).await,
        };

        if mode != Mode::Respawn {
            if !status.success() {
                process.mark_degraded(&format!("the command failed ({status})"))?;
            }
            return Ok(());
        }

        // Kill the children of the exited process, so that they do not run at the same time as the respawned
        // process.
        let _ = kill_process_group(group, Signal::KILL);

        // Count this exit. After too many in a short time, the next start is delayed.
        let pause = respawn_limit.pause(clock.now().mono);
        if !pause.is_zero() {
            let reason = format!("respawning too rapidly ({status}): sleeping {} seconds", pause.as_secs());
            // Ignore the error: a full disk must not stop the respawning.
            let _ = process.mark_degraded(&reason);
        }
        let is_stopping = tokio::time::timeout(pause, &mut stop).await.is_ok();
        if is_stopping {
            return Ok(());
        }

        child = mark_started_and_spawn(process, line)?;
    }
}

/// Marks the process as started without an error, and runs it in its own process group.
fn mark_started_and_spawn(process: &Process<'_>, line: &str) -> io::Result<tokio::process::Child> {
    fs::write(process.file("started"), "")?;
    tokio::process::Command::from(process.command(line)?).process_group(0).spawn()
}

async fn terminate(group: Pid) -> io::Result<()> {
    // The shell may exit before its child does. As a subreaper, this process can still wait for that child.
    set_child_subreaper(Some(getpid()))?;

    for (signal, grace) in [Signal::INT, Signal::TERM].into_iter().zip(GRACE) {
        let _ = kill_process_group(group, signal);
        let all_exited = async {
            while let Ok(reaped) = waitpgid(group, WaitOptions::NOHANG) {
                if reaped.is_none() {
                    tokio::time::sleep(EXIT_POLL_INTERVAL).await;
                }
            }
        };
        if tokio::time::timeout(grace, all_exited).await.is_ok() {
            return Ok(());
        }
    }

    Ok(kill_process_group(group, Signal::KILL)?)
}
