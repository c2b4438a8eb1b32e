//! Processes of a start, stop or job step that were moved out of its cgroup. The operation is not finished
//! while any of them is alive.

use coordinatool_ha_api::ids::OperationId;
use nix::unistd::getsid;
use rustix::process::Pid;

use super::scan::Scan;
use crate::isolation::scan;
use crate::main_processes;
use crate::main_processes::{MainProcess, MainProcesses};

/// Finds processes outside the cgroup by the operation id in their environment.
///
/// Only likely candidates are examined, because reading the environment of an unrelated process can block,
/// for example while it waits for a page of a hung file system.
#[derive(Debug, Clone)]
pub(crate) struct Strays {
    pub scan: Scan,
    pub main_processes: MainProcesses,
    /// With cgroup v2, a process leaves its cgroup only on request, as when a daemon moves to a systemd
    /// scope, so only the operation's own session is examined. With v1, every process started after the
    /// operation is examined.
    pub own_session_only: bool,
}

impl Strays {
    /// Returns whether the agent searches outside the cgroup for the processes of an operation. Probes and
    /// monitors change nothing, so they are not tracked.
    pub(crate) fn tracks(&self, operation_id: OperationId) -> bool {
        self.main_processes.path(operation_id).exists()
    }

    /// Returns whether an operation has stray processes. Scans twice, like [`Scan::has_processes`].
    pub(crate) fn exist(&self, operation_id: OperationId) -> bool {
        !self.processes(operation_id).is_empty() || !self.processes(operation_id).is_empty()
    }

    /// Sends SIGKILL to the operation's stray processes.
    pub(crate) fn kill(&self, operation_id: OperationId) {
        self.scan.kill_each(operation_id, self.processes(operation_id));
    }

    fn processes(&self, operation_id: OperationId) -> Vec<Pid> {
        let Some(main) = self.main_processes.read(operation_id) else { return Vec::new() };
        let candidates = scan::all_processes().into_iter().filter(|pid| self.is_candidate(*pid, main));
        candidates.filter(|pid| self.scan.operation_of(*pid) == Some(operation_id)).collect()
    }

    fn is_candidate(&self, pid: Pid, main: MainProcess) -> bool {
        let pid = pid.as_raw_nonzero().get();
        if self.own_session_only {
            // `exec-in` makes the main process a session leader.
            getsid(Some(nix::unistd::Pid::from_raw(pid))).is_ok_and(|session| session.as_raw() == main.pid)
        } else {
            main_processes::start_ticks(pid).is_some_and(|start| start >= main.start_ticks)
        }
    }
}
