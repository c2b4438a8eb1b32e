//! The fallback without cgroups: finds an operation's processes by the operation id in their environment.

use std::collections::BTreeSet;
use std::fs;
use std::os::fd::OwnedFd;

use coordinatool_ha_api::ids::OperationId;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};

use super::{AGENT_VARIABLE, OPERATION_VARIABLE};

/// Finds processes by their environment.
#[derive(Debug, Clone)]
pub(crate) struct Scan {
    /// Only processes started by this agent are matched.
    pub agent: String,
}

impl Scan {
    /// Returns whether the operation has any process. A process has no environment for a moment during
    /// `exec`, so an empty result is confirmed by a second scan.
    pub(crate) fn has_processes(&self, operation_id: OperationId) -> bool {
        !self.processes(operation_id).is_empty() || !self.processes(operation_id).is_empty()
    }

    fn processes(&self, operation_id: OperationId) -> Vec<Pid> {
        all_processes().into_iter().filter(|pid| self.operation_of(*pid) == Some(operation_id)).collect()
    }

    /// Kills all processes of an operation.
    pub(crate) fn kill(&self, operation_id: OperationId) {
        self.kill_each(operation_id, self.processes(operation_id));
    }

    /// Kills these processes if they still belong to the operation.
    pub(super) fn kill_each(&self, operation_id: OperationId, processes: Vec<Pid>) {
        for pid in processes {
            self.kill_one(operation_id, pid, pidfd_open(pid, PidfdFlags::empty()).ok());
        }
    }

    /// Kills one process if it still belongs to the operation. `pidfd` is `None` if `pidfd_open` has failed,
    /// because the kernel lacks it (RHEL 8.9) or no descriptor is free. The signal then goes to the pid. The
    /// risk that the pid is reused between the check and the signal is small, and is accepted.
    fn kill_one(&self, operation_id: OperationId, pid: Pid, pidfd: Option<OwnedFd>) {
        // Check again, because the pid may have been reused since the scan.
        if self.operation_of(pid) != Some(operation_id) {
            return;
        }

        // Ignore the error: the caller scans again until no process is left.
        let _ = match pidfd {
            Some(pidfd) => pidfd_send_signal(&pidfd, Signal::KILL),
            None => kill_process(pid, Signal::KILL),
        };
    }

    /// Returns all operations that have processes.
    pub(crate) fn populated(&self) -> Vec<OperationId> {
        // Scan twice, because a process has no environment for a moment during `exec`.
        let orders: BTreeSet<OperationId> = all_processes()
            .into_iter()
            .chain(all_processes())
            .filter_map(|pid| self.operation_of(pid))
            .collect();
        orders.into_iter().collect()
    }

    pub(super) fn operation_of(&self, pid: Pid) -> Option<OperationId> {
        let environment = fs::read(format!("/proc/{}/environ", pid.as_raw_nonzero())).ok()?;
        operation_in(&environment, &self.agent)
    }
}

pub(super) fn all_processes() -> Vec<Pid> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    entries.flatten().filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)).collect()
}

fn operation_in(environment: &[u8], agent: &str) -> Option<OperationId> {
    if variable(environment, AGENT_VARIABLE)? != agent {
        return None;
    }
    variable(environment, OPERATION_VARIABLE)?.parse().ok()
}

/// Looks up a variable in the content of `/proc/PID/environ`.
fn variable<'a>(environment: &'a [u8], name: &str) -> Option<&'a str> {
    let mut variables = environment.split(|byte| *byte == 0);
    let value = variables.find_map(|variable| variable.strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
    std::str::from_utf8(value).ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn without_a_pidfd_only_a_process_of_the_operation_is_killed() {
        let [own, other] = ["7-00000000000000ff-3", "7-00000000000000ff-4"];
        let scan = Scan { agent: format!("test-{}", std::process::id()) };

        for (operation_id, signal) in [(own, Some(libc::SIGKILL)), (other, None)] {
            let mut command = Command::new("cat");
            let mut child = command
                .env(AGENT_VARIABLE, &scan.agent)
                .env(OPERATION_VARIABLE, operation_id)
                .stdin(Stdio::piped())
                .spawn()
                .unwrap();
            let pid = Pid::from_child(&child);
            while scan.operation_of(pid).is_none() {
                std::thread::yield_now();
            }

            scan.kill_one(own.parse().unwrap(), pid, None);

            // `wait` closes the pipe, so a process that was not killed exits by itself.
            assert_eq!(child.wait().unwrap().signal(), signal);
        }
    }

    #[test]
    fn operation_id_is_read_from_the_environment() {
        let environment = b"PATH=/bin\0COORDINATOOL_ORDER=7-00000000000000ff-3\0COORDINATOOL_AGENT=a\0";
        assert_eq!(operation_in(environment, "a").unwrap().to_string(), "7-00000000000000ff-3");
        assert_eq!(operation_in(environment, "b"), None);
        assert_eq!(operation_in(b"COORDINATOOL_AGENT=a\0", "a"), None);
        assert_eq!(operation_in(b"", "a"), None);
    }
}
