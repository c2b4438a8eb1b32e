//! Child processes that never outlive their test.

use std::fs::{self, File, OpenOptions};
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::wait::{poll, wait_limit};

/// An environment variable that holds the test's directory. Every process of a test has it, so that even
/// reparented processes can be found.
pub const TEST_VARIABLE: &str = "COORDINATOOL_TEST_DIRECTORY";

/// A child process, killed on drop.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
    ended: Option<ExitStatus>,
}

impl Process {
    /// Starts a command whose output is appended to the file `log`.
    pub fn spawn(name: &str, command: Command, log: &Path) -> Self {
        Self::spawn_into(name, command, append(log).into(), log)
    }

    fn spawn_into(name: &str, mut command: Command, output: OwnedFd, log: &Path) -> Self {
        let errors = output.try_clone().expect("cannot duplicate the log descriptor");
        let child = command
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors)
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {name} ({command:?}): {error}"));
        Self { name: name.to_owned(), child, log: log.to_owned(), ended: None }
    }

    /// Like [`Self::spawn`], but starts a new log and writes it from this process, so that the child's file
    /// size limit does not truncate it.
    pub fn spawn_piped(name: &str, command: Command, log: &Path) -> Self {
        let _ = fs::remove_file(log);
        let (mut pipe, output) = std::io::pipe().expect("cannot create a pipe");
        let mut file = append(log);
        std::thread::spawn(move || {
            let mut part = [0; 8192];
            while let Ok(len @ 1..) = pipe.read(&mut part) {
                let _ = file.write_all(&part[..len]);
            }
        });
        Self::spawn_into(name, command, output.into(), log)
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    /// Returns the name that the test gave the process.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    pub fn is_running(&mut self) -> bool {
        self.status().is_none()
    }

    /// Returns the exit status, or `None` while the process runs.
    pub fn status(&mut self) -> Option<ExitStatus> {
        if self.ended.is_none() {
            self.ended = self.child.try_wait().expect("cannot wait for the child process");
        }
        self.ended
    }

    /// Sends a signal if the process is still running.
    pub fn signal(&mut self, signal: Signal) {
        if self.is_running() {
            // The process may exit in the meantime.
            let _ = kill_process(Pid::from_child(&self.child), signal);
        }
    }

    /// Sends SIGSTOP and waits until all threads have stopped.
    pub fn freeze(&mut self) {
        let pid = Pid::from_child(&self.child);
        freeze(|| vec![pid]);
    }

    /// Waits for the process to exit. Returns `None` on timeout.
    pub fn wait(&mut self, wait_limit: Duration) -> Option<ExitStatus> {
        poll(wait_limit, || self.status())
    }

    /// Sends SIGTERM and waits for the process to exit.
    ///
    /// # Panics
    /// If it does not exit in time.
    pub fn terminate(&mut self, wait_limit: Duration) -> ExitStatus {
        self.signal(Signal::TERM);
        match self.wait(wait_limit) {
            Some(status) => status,
            None => panic!("{} did not exit after SIGTERM; see {}", self.name, self.log.display()),
        }
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) {
        if self.is_running() {
            let _ = self.child.kill();
            self.ended = self.child.wait().ok();
        }
    }

    /// Returns the output of the process so far.
    pub fn log(&self) -> String {
        read_log(&self.log)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns the content of a log file, or an empty string if it does not exist.
pub fn read_log(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

fn append(path: &Path) -> File {
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .unwrap_or_else(|error| panic!("cannot write {}: {error}", path.display()))
}

/// Returns all live processes of the test with this directory, including reparented ones.
pub fn processes_of(directory: &Path) -> Vec<Pid> {
    processes_with(&format!("{TEST_VARIABLE}={}", directory.display()))
}

/// Returns all other live processes whose environment contains `mark` (`NAME=VALUE`).
pub fn processes_with(mark: &str) -> Vec<Pid> {
    let own = std::process::id();
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(id) = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        let environment = fs::read(entry.path().join("environ")).unwrap_or_default();
        let marked = environment.split(|&byte| byte == 0).any(|variable| variable == mark.as_bytes());
        if marked
            && id != own
            && let Some(pid) = i32::try_from(id).ok().and_then(Pid::from_raw)
        {
            found.push(pid);
        }
    }
    found
}

/// Sends a signal to a child that was not started as a [`Process`].
pub fn send(child: &Child, signal: Signal) {
    // The process may already have exited.
    let _ = kill_process(Pid::from_child(child), signal);
}

/// Sends SIGSTOP to processes and waits until they have stopped. Calls `list` until it returns no new
/// process, because a process may fork before it stops.
///
/// # Panics
/// If a process does not stop.
pub fn freeze(list: impl Fn() -> Vec<Pid>) {
    let mut stopped = Vec::new();
    loop {
        let new: Vec<Pid> = list().into_iter().filter(|pid| !stopped.contains(pid)).collect();
        if new.is_empty() {
            return;
        }
        for &pid in &new {
            // The process may exit in the meantime, which is as good as stopping.
            let _ = kill_process(pid, Signal::STOP);
        }
        for &pid in &new {
            poll(wait_limit(), || is_stopped(pid).then_some(()))
                .expect("a process did not stop after SIGSTOP");
        }
        stopped.extend(new);
    }
}

/// Returns whether all threads of a process have stopped or exited.
fn is_stopped(pid: Pid) -> bool {
    let tasks = fs::read_dir(format!("/proc/{}/task", pid.as_raw_nonzero())).into_iter().flatten().flatten();
    tasks.into_iter().all(|task| {
        let stat = fs::read_to_string(task.path().join("stat")).unwrap_or_default();
        let state = stat.rsplit_once(") ").map_or("", |(_, rest)| rest).chars().next();
        matches!(state, None | Some('T' | 'Z' | 'X'))
    })
}

/// Kills all remaining processes of a test.
pub fn kill_processes_of(directory: &Path) {
    for pid in processes_of(directory) {
        let _ = kill_process(pid, Signal::KILL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::TestDirectory;

    #[test]
    fn a_process_that_left_its_parent_is_found_and_killed() {
        let directory = TestDirectory::new("stray");
        let log = directory.join("log");
        let mut command = Command::new("setsid");
        command.args(["--fork", "sleep", "1000"]).env(TEST_VARIABLE, directory.path());
        let mut process = Process::spawn("setsid", command, &log);
        assert!(process.wait(wait_limit()).is_some_and(|status| status.success()));
        let left =
            poll(wait_limit(), || Some(processes_of(directory.path())).filter(|left| !left.is_empty()));
        assert_eq!(left.map(|left| left.len()), Some(1));
        kill_processes_of(directory.path());
        assert_eq!(poll(wait_limit(), || processes_of(directory.path()).is_empty().then_some(())), Some(()));
    }
}
