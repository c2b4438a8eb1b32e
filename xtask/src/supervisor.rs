//! Runs a test or a CI step under a time limit, measures it, and leaves none of its processes behind.
//!
//! Tests start daemons that leave their process group and clear their environment. The only reliable way to find
//! them all is to be their *subreaper* (prctl(2)), so each job gets a supervisor process: `xtask supervise`.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::process::{self, Pid, Signal, WaitId, WaitIdOptions, WaitOptions, WaitStatus};

use crate::process::command;
use crate::{Result, workspace};

/// The internal command of xtask that runs [`supervise`].
pub const COMMAND: &str = "supervise";
/// The supervisor's exit code after the time limit, as in timeout(1).
const TIMED_OUT: u8 = 124;
/// A process that waits in the kernel may not die. It must not block the whole run.
const KILL_TIME_LIMIT: Duration = Duration::from_secs(10);
const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const KILL_INTERVAL: Duration = Duration::from_millis(5);
/// The unit of the times in /proc/PID/stat (USER_HZ).
const CLOCK_TICK: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Exit {
    Success,
    Failure,
    TimedOut,
}

/// The time that a job took. The CPU times include all processes that it started.
#[derive(Debug, Clone, Copy, Default)]
pub struct Times {
    pub wall: Duration,
    pub user: Duration,
    pub kernel: Duration,
}

impl Times {
    pub fn cpu(&self) -> Duration {
        self.user + self.kernel
    }
}

/// Returns the command of a supervisor. Add the job's program and arguments, and pass it to [`run`].
pub fn supervised(time_limit: Duration) -> Command {
    // This path stays valid when a build replaces the file of the running xtask.
    let mut supervisor = command("/proc/self/exe");
    supervisor.arg(COMMAND).arg(time_limit.as_secs().to_string());

    // Ctrl-C must not reach the supervisor. It notices that its parent is gone, and then kills the job.
    supervisor.process_group(0);
    supervisor
}

/// Runs a command from [`supervised`] to its end.
pub fn run(supervisor: &mut Command) -> Result<(Exit, Times)> {
    let start = Instant::now();
    let mut child = supervisor.spawn()?;

    // The CPU times can be read only until the process is reaped.
    let pid = Pid::from_child(&child);
    process::waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT)?;
    let stat = Stat::read(pid).ok_or("cannot read the CPU time from /proc")?;
    let times = Times { wall: start.elapsed(), user: stat.user, kernel: stat.kernel };

    let exit = match child.wait()?.code() {
        Some(0) => Exit::Success,
        Some(code) if code == i32::from(TIMED_OUT) => Exit::TimedOut,
        _ => Exit::Failure,
    };
    Ok((exit, times))
}

/// The main function of the supervisor process. Its arguments are `SECONDS PROGRAM [ARGUMENT...]`.
pub fn supervise(mut arguments: impl Iterator<Item = String>) -> Result<ExitCode> {
    let (Some(seconds), Some(program)) = (arguments.next(), arguments.next()) else {
        return Err(format!("{COMMAND} needs a time limit and a program").into());
    };
    let time_limit = Duration::from_secs(seconds.parse()?);

    let parent = process::getppid();
    process::set_child_subreaper(Some(process::getpid()))?;
    let job = Command::new(&program).args(arguments).spawn();
    let job = job.map_err(|error| format!("cannot run {program}: {error}"))?;
    let job_status = reap_children(Pid::from_child(&job));

    let deadline = Instant::now() + time_limit;
    let exit_code = loop {
        if let Ok(status) = job_status.recv_timeout(PARENT_CHECK_INTERVAL) {
            break exit_code_for(&program, status);
        }
        if process::getppid() != parent {
            break ExitCode::FAILURE;
        }
        if Instant::now() > deadline {
            eprintln!("\nThe time limit of {seconds} s has expired. These processes were running:");
            print_process_tree(process::getpid(), 1);
            break ExitCode::from(TIMED_OUT);
        }
    };

    kill_descendants(&job_status)?;
    Ok(exit_code)
}

/// Prints why a job has failed, and returns the exit code of its supervisor.
fn exit_code_for(program: &str, status: WaitStatus) -> ExitCode {
    match (status.exit_status(), status.terminating_signal()) {
        (Some(0), _) => return ExitCode::SUCCESS,
        (Some(code), _) => eprintln!("{program} exited with code {code}"),
        (None, signal) => eprintln!("{program} was killed by signal {}", signal.unwrap_or_default()),
    }
    ExitCode::FAILURE
}

/// Reaps children in a thread, and sends the status of `job`. The channel closes when no child is left.
fn reap_children(job: Pid) -> Receiver<WaitStatus> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        loop {
            match process::wait(WaitOptions::empty()) {
                Ok(Some((pid, status))) if pid == job => drop(sender.send(status)),
                Ok(_) | Err(Errno::INTR) => {}
                Err(_) => return,
            }
        }
    });
    receiver
}

/// Kills children until none is left. The children of a killed process become children of the supervisor.
fn kill_descendants(job_status: &Receiver<WaitStatus>) -> Result {
    let deadline = Instant::now() + KILL_TIME_LIMIT;
    while !matches!(job_status.recv_timeout(KILL_INTERVAL), Err(RecvTimeoutError::Disconnected)) {
        if Instant::now() > deadline {
            print_process_tree(process::getpid(), 1);
            return Err("these processes cannot be killed".into());
        }
        for child in children_of(process::getpid()) {
            // The process may have exited in the meantime.
            let _ = process::kill_process(child, Signal::KILL);
        }
    }
    Ok(())
}

fn print_process_tree(parent: Pid, depth: usize) {
    for child in children_of(parent) {
        let command_line = workspace::read(format!("/proc/{child}/cmdline")).unwrap_or_default();
        eprintln!("{}{child} {}", "  ".repeat(depth), command_line.replace('\0', " "));
        print_process_tree(child, depth + 1);
    }
}

fn children_of(parent: Pid) -> Vec<Pid> {
    // Processes come and go during the scan, so errors are expected.
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?))
        .filter(|pid| Stat::read(*pid).is_some_and(|stat| stat.parent == Some(parent)))
        .collect()
}

/// Fields of /proc/PID/stat. The times include the reaped descendants of the process.
struct Stat {
    parent: Option<Pid>,
    user: Duration,
    kernel: Duration,
}

impl Stat {
    fn read(pid: Pid) -> Option<Self> {
        let text = workspace::read(format!("/proc/{pid}/stat")).ok()?;

        // proc_pid_stat(5) numbers the fields from 1. The second is the name, which may contain any character.
        let after_name: Vec<&str> = text.rsplit_once(')')?.1.split_whitespace().collect();
        let field = |number: usize| after_name.get(number - 3)?.parse::<u32>().ok();

        Some(Self {
            parent: Pid::from_raw(field(4)?.try_into().ok()?),
            user: CLOCK_TICK * (field(14)? + field(16)?),
            kernel: CLOCK_TICK * (field(15)? + field(17)?),
        })
    }
}
