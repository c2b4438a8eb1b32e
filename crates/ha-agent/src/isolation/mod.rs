//! Tracks all processes of an operation, including those that detach from their parent. It uses one cgroup
//! per operation ([`cgroup`]), or else variables in the processes' environments ([`scan`]).

mod cgroup;
mod scan;
mod strays;

use std::ffi::OsString;
use std::io;
use std::path::Path;

use coordinatool_ha_api::ids::OperationId;
use coordinatool_ha_api::status;

use self::scan::Scan;
use self::strays::Strays;
use super::main_processes::MainProcesses;

/// Environment variable with the id of the operation that a process belongs to.
pub(crate) const OPERATION_VARIABLE: &str = "COORDINATOOL_ORDER";
/// Environment variable that identifies the agent that started a process.
pub(crate) const AGENT_VARIABLE: &str = "COORDINATOOL_AGENT";

/// The method by which processes are assigned to operations.
#[derive(Debug, Clone)]
pub(crate) enum Isolation {
    /// A cgroup for each operation, and a search for processes that were moved out of it.
    Cgroups(cgroup::Cgroups, Strays),
    /// A search of the environments of all processes.
    Scan(Scan),
}

impl Isolation {
    /// Uses cgroups if they are available, and an environment scan otherwise. `agent` distinguishes agents on
    /// the same machine.
    pub(crate) fn new(agent: &str, root: Option<&Path>, main_processes: MainProcesses) -> Self {
        match cgroup::Cgroups::open(agent, root) {
            Ok(cgroups) => {
                tracing::info!(
                    cgroup = %cgroups.directory().display(),
                    "each operation runs in its own cgroup under {}",
                    cgroups.describe()
                );
                let scan = Scan { agent: agent.to_owned() };
                let strays = Strays { scan, main_processes, own_session_only: cgroups.is_unified() };
                Self::Cgroups(cgroups, strays)
            }
            Err(error) => {
                tracing::warn!(
                    "cannot use cgroups: {error}; tracking the processes of operations by their \
                         environment instead, which misses a process that changes its environment"
                );
                Self::scan(agent)
            }
        }
    }

    /// Uses only the environment scan.
    pub(crate) fn scan(agent: &str) -> Self {
        Self::Scan(Scan { agent: agent.to_owned() })
    }

    /// Returns the method as it is reported to managers.
    pub(crate) fn kind(&self) -> status::Isolation {
        match self {
            Self::Cgroups(..) => status::Isolation::Cgroup,
            Self::Scan(_) => status::Isolation::Scan,
        }
    }

    /// Creates the operation's cgroup, if cgroups are in use, and returns the first argument for `exec-in`.
    ///
    /// # Errors
    /// Fails if the cgroup cannot be created.
    pub(crate) fn create_cgroup(&self, operation_id: OperationId) -> io::Result<OsString> {
        match self {
            Self::Cgroups(cgroups, _) => cgroups.create(operation_id).map(OsString::from),
            Self::Scan(_) => Ok(format!("-{}", std::process::id()).into()),
        }
    }

    /// Returns the environment variables that mark the operation's processes.
    pub(crate) fn variables(&self, operation_id: OperationId) -> [(&'static str, String); 2] {
        let agent = match self {
            Self::Cgroups(_, Strays { scan, .. }) | Self::Scan(scan) => &scan.agent,
        };
        [(OPERATION_VARIABLE, operation_id.to_string()), (AGENT_VARIABLE, agent.to_owned())]
    }

    /// Returns whether the operation has any process left. Returns true if the check fails.
    pub(crate) async fn has_processes(&self, operation_id: OperationId) -> bool {
        match self {
            Self::Cgroups(cgroups, strays) => {
                cgroups.has_processes(operation_id)
                    || (strays.tracks(operation_id)
                        && run_blocking(strays, operation_id, Strays::exist).await.unwrap_or(true))
            }
            Self::Scan(scan) => run_blocking(scan, operation_id, Scan::has_processes).await.unwrap_or(true),
        }
    }

    /// Sends SIGKILL to every process of an operation. Processes may take time to exit or may have forked, so
    /// repeat the call while [`Isolation::has_processes`] returns true.
    pub(crate) async fn kill(&self, operation_id: OperationId) {
        match self {
            Self::Cgroups(cgroups, strays) => {
                cgroups.kill(operation_id);
                if strays.tracks(operation_id) {
                    run_blocking(strays, operation_id, Strays::kill).await.unwrap_or_default();
                }
            }
            Self::Scan(scan) => run_blocking(scan, operation_id, Scan::kill).await.unwrap_or_default(),
        }
    }

    /// Removes the cgroup of an operation without processes, after which no process can join it. Returns
    /// false if a process has joined since the last check.
    #[must_use]
    pub(crate) fn try_remove_cgroup(&self, operation_id: OperationId) -> bool {
        match self {
            Self::Cgroups(cgroups, _) => cgroups.remove(operation_id),
            Self::Scan(_) => true,
        }
    }

    /// Returns all operations that have processes, and removes the empty cgroups of other operations.
    pub(crate) fn populated(&self) -> Vec<OperationId> {
        match self {
            Self::Cgroups(cgroups, strays) => {
                let mut found = cgroups.populated();
                for operation_id in strays.main_processes.operations() {
                    if !found.contains(&operation_id) && strays.exist(operation_id) {
                        found.push(operation_id);
                    }
                }
                found
            }
            Self::Scan(scan) => scan.populated(),
        }
    }
}

/// Runs a process scan in a blocking thread. A scan is slow with many processes, and blocks indefinitely on a
/// process whose memory map is locked in the kernel.
async fn run_blocking<F: Clone + Send + 'static, T: Send + 'static>(
    finder: &F,
    operation_id: OperationId,
    search: fn(&F, OperationId) -> T,
) -> Option<T> {
    let finder = finder.clone();
    tokio::task::spawn_blocking(move || search(&finder, operation_id)).await.ok()
}
