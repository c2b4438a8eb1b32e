//! Runs each operation as a child process with a timeout. [`super::orphans`] handles the processes that it
//! leaves behind.

use std::cell::RefCell;
use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant};

use coordinatool_ha_api::ids::{HostId, OperationId};
use coordinatool_ha_api::ocf::Outcome;
use coordinatool_ha_core::agent::Event;
use coordinatool_ha_model::config::Resource;
use coordinatool_ha_model::multi_mount::Disk;
use coordinatool_ha_model::ocf::environment as ocf;
use coordinatool_ha_model::protocol::{Action, Operation, ProbeFact, ResourceSpec};
use coordinatool_ha_model::{jobs, process};
use coordinatool_system::program::{Keep, Output};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};

use super::exec_in;
use super::isolation::Isolation;
use super::labels::WrongTarget;
use super::main_processes::MainProcesses;
use super::multi_mount::DiskBeforeStart;
use super::pools::{self, PoolState};
use super::resource_agent::{FindError, MetadataCache, ResourceAgent};
use super::root::{MountpointError, Root};
use super::task::{QueryResultFile, TaskPaths};
use super::write_test::WriteTest;
use crate::local_storage::copies::CopyCheck;
use crate::local_storage::{in_use, mount_table, probe_facts, wants_mountpoint_made};
use crate::{resource_agent, task};

/// Time limit for locating the resource agent and determining the operation's timeout. If this limit is
/// exceeded, the operation is not run, because the manager may have stopped waiting for the operation.
const PREPARATION_TIMEOUT: Duration = Duration::from_secs(15);
/// Time between SIGTERM and SIGKILL.
const SIGTERM_TIMEOUT: Duration = Duration::from_secs(2);
/// A process that is still alive this long after SIGKILL is logged as stuck.
const SIGKILL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the kernel may keep a target mounted after a successful stop.
const UNMOUNT_TAIL: Duration = Duration::from_secs(10);
/// The signal number reported for an operation that was cancelled before it started.
const SIGKILL_NUMBER: i32 = Signal::KILL.as_raw();
/// The outcome of a failure that the agent detects itself: `OCF_ERR_GENERIC`.
const GENERIC_FAILURE: Outcome = Outcome::Exited(1);
/// Only this many bytes from the end of standard error are kept.
const MAX_STDERR_BYTES: usize = 16 * 1024;
/// Time for short-lived background children, such as `logger &`, to exit before they count as left behind.
const CHILD_EXIT_TIMEOUT: Duration = Duration::from_millis(200);
/// The search path for programs.
pub(crate) const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Directory under the OCF root with replacements for Pacemaker's tools (`conf/ocf/attrd_updater`). It is
/// added to the `PATH` of clone instances.
const CLONE_TOOLS: &str = "lib/coordinatool";

/// Runs operations.
#[derive(Debug)]
pub(crate) struct OperationRunner {
    /// The directory that contains `resource.d`.
    pub ocf_root: PathBuf,
    /// The directories that tasks use.
    pub paths: TaskPaths,
    /// The state directory of [`super::process`].
    pub processes: PathBuf,
    /// The name of this host.
    pub host: HostId,
    /// Tracks the processes of each operation.
    pub isolation: Isolation,
    /// The pid files of the operations' main processes.
    pub main_processes: MainProcesses,
    pub write_test: WriteTest,
    pub copy_check: CopyCheck,
    /// Cached metadata of resource agents.
    pub metadata: MetadataCache,
    /// Operations that have not started yet.
    pub pending: RefCell<HashMap<OperationId, Pending>>,
    /// `HALO_TEST_ID` for resource agents of HALO's tests.
    pub test_id: Option<String>,
}

/// The state of an operation that has not started yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pending {
    Preparing,
    Cancelled,
}

/// What the agent has determined before it runs an operation.
#[derive(Debug)]
struct Prepared {
    resource_agent: ResourceAgent,
    timeout: Duration,
    advised_interval: Option<Duration>,
    disk_before_start: Option<DiskBeforeStart>,
}

/// The reason why an operation is not run.
#[derive(Debug, thiserror::Error)]
enum PrepareError {
    #[error(transparent)]
    Mountpoint(#[from] MountpointError),
    #[error(transparent)]
    ResourceAgent(#[from] FindError),
    #[error(transparent)]
    WrongTarget(#[from] WrongTarget),
    #[error("timed out after {PREPARATION_TIMEOUT:?} while preparing to run the resource agent {kind}")]
    TimedOut { kind: String },
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// The main process of an operation, and its output.
struct Spawned {
    child: Child,
    stderr: pipe::Receiver,
    /// Only a query has a result file.
    query_result: Option<QueryResultFile>,
}

/// Returns the base environment of child processes. Only `HOME` is inherited from the agent.
pub(crate) fn environment() -> impl Iterator<Item = (&'static str, OsString)> {
    let home = std::env::var_os("HOME").unwrap_or_else(|| "/".into());
    [("PATH", OsStr::new(PATH).to_owned()), ("LC_ALL", "C".into()), ("HOME", home)].into_iter()
}

impl OperationRunner {
    /// Registers an operation that is about to run, so that [`Self::cancel_pending`] can cancel it.
    pub(crate) fn register(&self, operation_id: OperationId) {
        self.pending.borrow_mut().insert(operation_id, Pending::Preparing);
    }

    /// Cancels an operation that has not started yet. Returns false if it has already started.
    pub(crate) fn cancel_pending(&self, operation_id: OperationId) -> bool {
        let mut pending = self.pending.borrow_mut();
        let Some(state) = pending.get_mut(&operation_id) else { return false };
        *state = Pending::Cancelled;
        true
    }

    /// Runs an operation and returns its `Exited` event. The operation must have been registered. This
    /// returns after the main process has exited or timed out, even if other processes remain.
    pub(crate) async fn run(self: Rc<Self>, operation_id: OperationId, operation: Operation) -> Event {
        let start = Instant::now();
        let prepared = tokio::time::timeout(PREPARATION_TIMEOUT, self.prepare(&operation))
            .await
            .unwrap_or_else(|_| Err(PrepareError::TimedOut { kind: operation.resource.kind.clone() }));

        // This is the last point at which a cancellation prevents the start.
        let is_cancelled = self.pending.borrow_mut().remove(&operation_id) == Some(Pending::Cancelled);

        // The event also passes the unique parameters and the recommended monitor interval from the resource
        // agent's metadata on to the manager.
        let mut unique_parameters = Vec::new();
        let mut advised_interval_ms = None;
        let (outcome, reason) = match prepared {
            _ if is_cancelled => {
                (Outcome::Signaled(SIGKILL_NUMBER), "cancelled before it started".to_owned())
            }
            Err(error) => not_run(&error),
            Ok(prepared) => {
                let result = self.execute_and_verify(operation_id, &operation, &prepared).await;
                unique_parameters =
                    self.metadata.unique_parameters(&prepared.resource_agent, &operation).await;
                unique_parameters.extend(self.facts_after(&operation).await.iter().map(ToString::to_string));
                advised_interval_ms = prepared.advised_interval.map(milliseconds);
                result
            }
        };

        // Removing the cgroup fails if a process has just joined it. Keep the pid file while any process
        // remains: a restarted agent needs the file to distinguish the main process from the others.
        let left_behind = self.has_processes_after_exit(operation_id, operation.action, &outcome).await
            || !self.isolation.try_remove_cgroup(operation_id);
        if !left_behind {
            self.main_processes.remove_pid_file(operation_id);
        }

        let took_ms = milliseconds(start.elapsed());
        log_result(operation_id, &operation, &outcome, &reason, took_ms);
        Event::Exited {
            order: operation_id,
            outcome,
            reason,
            took_ms,
            left_behind,
            advised_interval_ms,
            unique: unique_parameters,
        }
    }

    async fn facts_after(&self, operation: &Operation) -> Vec<ProbeFact> {
        let (root, resource) = (&self.paths.root, &operation.resource);
        match operation.action {
            Action::Probe => {
                let mut facts = probe_facts::all(root, resource).await;
                if self.write_test.is_failing() {
                    facts.push(ProbeFact::UnwritableState);
                }
                facts
            }
            // The device may have appeared only after the last probe.
            Action::Start => Vec::from_iter(probe_facts::serial(root, resource).await),
            _ => Vec::new(),
        }
    }

    /// Runs the resource agent, and verifies its report. "Not running" becomes a failure if the storage is in use
    /// on this host, and so does "running" if a target is out of service.
    async fn execute_and_verify(
        &self,
        operation_id: OperationId,
        operation: &Operation,
        prepared: &Prepared,
    ) -> (Outcome, String) {
        let adjusted = with_kernel_device_name(&self.paths, operation).await;
        let (outcome, reason) =
            self.execute(operation_id, adjusted.as_ref().unwrap_or(operation), prepared).await;

        // Only a monitor fails for this. A probe must find the target, so that the manager then remounts it.
        if matches!(operation.action, Action::Monitor { .. })
            && outcome.succeeded()
            && let Some(how) = mount_table::out_of_service(&self.paths.root, &operation.resource).await
        {
            return (GENERIC_FAILURE, how);
        }
        override_if_storage_in_use(&self.paths.root, &self.copy_check, operation, outcome, reason).await
    }

    /// Returns whether an operation has left processes behind. Short-lived children get a moment to exit.
    async fn has_processes_after_exit(
        &self,
        operation_id: OperationId,
        action: Action,
        outcome: &Outcome,
    ) -> bool {
        let mut has_processes = self.isolation.has_processes(operation_id).await;

        // Do not wait for the processes to exit in two cases: after a successful start they are the running
        // resource, and after a timeout they have already had time to exit.
        if (action == Action::Start && outcome.succeeded()) || *outcome == Outcome::TimedOut {
            return has_processes;
        }

        let deadline = Instant::now() + CHILD_EXIT_TIMEOUT;
        while has_processes && Instant::now() < deadline {
            tokio::time::sleep(CHILD_EXIT_TIMEOUT / 10).await;
            has_processes = self.isolation.has_processes(operation_id).await;
        }
        has_processes
    }

    async fn prepare(&self, operation: &Operation) -> Result<Prepared, PrepareError> {
        let root = self.paths.root.clone();
        let ocf_root = self.ocf_root.clone();
        let resource = operation.resource.clone();
        let action = operation.action;

        // Use a blocking thread: a hung file system must not delay heartbeats.
        let resource_agent = tokio::task::spawn_blocking(move || -> Result<_, PrepareError> {
            if action == Action::Start {
                prepare_target(&root, &resource)?;
                mount_table::check_mountpoint_of(&root, &resource)?;
            }
            Ok(resource_agent::find(&ocf_root, &resource)?)
        })
        .await??;

        let (timeout, advised_interval) =
            self.metadata.timeout_and_interval(&resource_agent, operation).await;
        let disk_before_start = DiskBeforeStart::read(&self.paths.root, operation).await?;
        Ok(Prepared { resource_agent, timeout, advised_interval, disk_before_start })
    }

    /// Runs the resource agent. Returns the outcome and its reason, which for a query is the result. A stop
    /// on a suspended ZFS pool fails at once, without running the resource agent.
    async fn execute(
        &self,
        operation_id: OperationId,
        operation: &Operation,
        prepared: &Prepared,
    ) -> (Outcome, String) {
        if let Some(reason) = why_stop_would_hang(&self.paths.root, operation) {
            return (GENERIC_FAILURE, reason);
        }

        let mut spawned = match self.spawn(operation_id, operation, prepared) {
            Ok(spawned) => spawned,
            Err(error) => return not_run(&error),
        };
        let (outcome, stderr) =
            self.wait(operation_id, &operation.resource, &mut spawned, prepared.timeout).await;

        if let Some(cause) = exec_in_error(&outcome, &stderr) {
            return not_run(&cause);
        }

        // A start fails if the disk's multi-mount protection finds that another host is using it. Resource
        // agents report that like any other failure, but the manager must not try the next host.
        if !outcome.succeeded()
            && let Some(disk) = &prepared.disk_before_start
            && let Some(other_user) = disk.describe_other_user(&self.paths.root, &outcome, &stderr).await
        {
            return (Outcome::DISK_IN_USE, other_user);
        }

        // For a successful query, return the query's result instead of the text that explains the outcome.
        if outcome.succeeded()
            && let Some(file) = spawned.query_result
        {
            return match file.read() {
                Ok(result) => (outcome, result),
                Err(error) => (
                    GENERIC_FAILURE,
                    format!("cannot read the result of a query that the manager sent to this host: {error}"),
                ),
            };
        }
        (outcome, ocf::exit_reason(&stderr))
    }

    /// Waits for the main process, and terminates it if it times out. Also returns the end of its standard
    /// error. For a resource on a ZFS pool, the timeout is postponed while ZFS is importing pools.
    async fn wait(
        &self,
        operation_id: OperationId,
        resource: &ResourceSpec,
        Spawned { child, stderr, .. }: &mut Spawned,
        timeout: Duration,
    ) -> (Outcome, String) {
        // Read standard error while waiting, because the process would block on a full pipe.
        let mut stderr_tail = Output::new(Keep::Last(MAX_STDERR_BYTES));
        let exit = async {
            tokio::select! {
                status = child.wait() => return status,
                // Standard error may be closed long before the process exits.
                () = read_all(stderr, &mut stderr_tail) => {}
            }
            child.wait().await
        };

        // If the process exits at the same moment as the timeout expires, prefer the exit.
        let status_in_time = tokio::select! {
            biased;
            status = exit => Some(status),
            () = wait_for_timeout(&self.paths.root, resource, timeout) => None,
        };

        let outcome = match status_in_time {
            Some(Ok(status)) => outcome(status),
            Some(Err(error)) => Outcome::NotRun(error.to_string()),
            None => {
                self.terminate(operation_id, child).await;
                Outcome::TimedOut
            }
        };

        // Do not wait for the end of the file, because a leftover child may keep the pipe open.
        read_available(stderr, &mut stderr_tail);
        (outcome, stderr_tail.text())
    }

    /// Starts an operation's main process, with a cleared environment. The child is this program as
    /// `exec-in`, which joins the operation's cgroup, if any, and then executes the resource agent.
    fn spawn(
        &self,
        operation_id: OperationId,
        operation: &Operation,
        prepared: &Prepared,
    ) -> std::io::Result<Spawned> {
        let cgroup = self.isolation.create_cgroup(operation_id)?;
        let (stderr_reader, stderr_writer) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC)?;

        // A restarted agent kills leftover monitors and queries. It waits only for operations that change
        // something, such as a start, so only those need a pid file.
        let pid_file = if operation.action.changes() {
            self.main_processes.path(operation_id).into_os_string()
        } else {
            exec_in::NO_PID_FILE.into()
        };
        let mut command = Command::new("/proc/self/exe");
        command.arg("exec-in").arg(cgroup).arg(pid_file).arg(&prepared.resource_agent.path);
        command.env_clear().envs(environment()).current_dir("/");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::from(stderr_writer));

        let query_result = self.pass_parameters(&mut command, operation_id, operation, prepared.timeout)?;
        command.arg(ocf::argument(operation.action));
        command
            .envs(self.isolation.variables(operation_id))
            .env("PATH", self.search_path(&operation.resource));
        // The mock resource agents of HALO's test suite need this variable.
        if let Some(id) = &self.test_id {
            command.env("HALO_TEST_ID", id);
        }

        // Children must survive a restart of the agent.
        let child = command.kill_on_drop(false).spawn()?;
        Ok(Spawned { child, stderr: pipe::Receiver::from_owned_fd(stderr_reader)?, query_result })
    }

    /// Passes the parameters of an operation: on standard input for a task (a job step or a query), and in
    /// the environment for every other resource agent. For a query, returns the file that receives its
    /// result.
    fn pass_parameters(
        &self,
        command: &mut Command,
        operation_id: OperationId,
        operation: &Operation,
        timeout: Duration,
    ) -> std::io::Result<Option<QueryResultFile>> {
        if operation.resource.kind == jobs::task::KIND {
            return task::configure_command(command, &self.paths, operation_id, operation);
        }

        if operation.resource.kind == process::KIND {
            command.arg(super::process::SUBCOMMAND).arg(&self.processes);
        }
        command.envs(ocf::variables(&self.ocf_root, &self.host, operation, milliseconds(timeout)));
        Ok(None)
    }

    fn search_path(&self, resource: &ResourceSpec) -> String {
        let mut path = PATH.to_owned();
        if Resource::is_instance(resource) {
            path = format!("{}:{path}", self.ocf_root.join(CLONE_TOOLS).display());
        }
        if let Some(simulated_programs) = self.paths.root.programs() {
            path = format!("{}:{path}", simulated_programs.display());
        }
        path
    }

    /// Terminates an operation that has timed out: SIGTERM first, then SIGKILL.
    async fn terminate(&self, operation_id: OperationId, child: &mut Child) {
        let pid = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        if let Some(pid) = pid {
            // `exec-in` made the child the leader of its own process group.
            let _ = kill_process_group(pid, Signal::TERM);
        }
        if tokio::time::timeout(SIGTERM_TIMEOUT, child.wait()).await.is_ok() {
            return;
        }

        self.isolation.kill(operation_id).await;
        let _ = child.start_kill();
        if tokio::time::timeout(SIGKILL_TIMEOUT, child.wait()).await.is_err() {
            tracing::warn!(
                order = %operation_id,
                "the operation's process is still alive after SIGKILL; it is stuck in the kernel"
            );
        }
    }
}

/// Waits until an operation on `resource` has timed out.
async fn wait_for_timeout(root: &Root, resource: &ResourceSpec, timeout: Duration) {
    match Disk::of(resource) {
        Some(Disk::Pool(_)) => pools::timeout_excluding_imports(root, timeout).await,
        Some(Disk::Device(_)) | None => tokio::time::sleep(timeout).await,
    }
}

/// Returns a reason if the operation stops a suspended pool or a target in one.
///
/// An unmount or export waits for the pool's last writes, and cannot be killed. Failing at once lets the
/// manager fence the host without waiting out the stop timeout.
fn why_stop_would_hang(root: &Root, operation: &Operation) -> Option<String> {
    let (Action::Stop, Some(Disk::Pool(pool))) = (operation.action, Disk::of(&operation.resource)) else {
        return None;
    };

    if pools::state(root, &pool) != Some(PoolState::Suspended) {
        return None;
    }
    Some(format!("pool {pool} is suspended, so an unmount or export would never finish"))
}

/// Waits for a target's device and creates its mount point, if `make_mountpoint` is set. The host may have
/// just booted, and may never have mounted this target.
fn prepare_target(root: &Root, resource: &ResourceSpec) -> Result<(), MountpointError> {
    if !wants_mountpoint_made(resource) {
        return Ok(());
    }

    if let Some(device) = resource.parameters.get("target") {
        root.wait_for_device_after_boot(device, PREPARATION_TIMEOUT * 2 / 3);
    }
    if let Some(mountpoint) = resource.parameters.get("mountpoint") {
        root.make_mountpoint(mountpoint)?;
    }
    Ok(())
}

/// Returns the operation with `target` replaced by the device name in the mount table, if the target is
/// mounted.
///
/// `lustre/Lustre` compares device names as text (`lustre_is_mounted` in `lustre/conf/resource/Lustre`), so
/// it would neither find nor unmount a target that is mounted under another name.
async fn with_kernel_device_name(paths: &TaskPaths, operation: &Operation) -> Option<Operation> {
    if operation.resource.kind != "lustre/Lustre" || operation.action == Action::Start {
        return None;
    }

    let mount = mount_table::own_mount(&paths.root, &operation.resource).await?;
    let mut adjusted = operation.clone();
    adjusted.resource.parameters.insert("target".to_owned(), mount.source);

    // A killed job step can leave the target on a temporary mount point. Probes and stops must find that
    // mount, but a monitor must not report it as a running target.
    let paths = paths.clone();
    let point = mount.point.clone();
    if matches!(operation.action, Action::Probe | Action::Stop)
        && tokio::task::spawn_blocking(move || task::has_left_mounted(&paths, &point)).await.unwrap_or(false)
    {
        adjusted.resource.parameters.insert("mountpoint".to_owned(), mount.point);
    }
    Some(adjusted)
}

/// Turns "not running", "not installed" and a successful stop into a failure if the resource's storage is in
/// use on this machine.
async fn override_if_storage_in_use(
    root: &Root,
    copy_check: &CopyCheck,
    operation: &Operation,
    outcome: Outcome,
    reason: String,
) -> (Outcome, String) {
    const OCF_ERR_INSTALLED: i32 = 5;
    const OCF_NOT_RUNNING: i32 = 7;
    let reports_inactive = match operation.action {
        Action::Probe | Action::Monitor { .. } => {
            matches!(outcome, Outcome::Exited(OCF_ERR_INSTALLED | OCF_NOT_RUNNING))
        }
        // Where probes fail, a successful stop allows a start on this host.
        Action::Stop => outcome.succeeded(),
        _ => false,
    };
    if !reports_inactive {
        return (outcome, reason);
    }

    // Lustre can release its internal mount of a target shortly after `umount` has returned.
    if operation.action == Action::Stop {
        in_use::wait_for_end_of_unmount(root, &operation.resource, UNMOUNT_TAIL).await;
    }
    let mut found = in_use::in_use(root, &operation.resource).await;
    if found.is_none() {
        found = copy_check.mounted_copy(root, &operation.resource).await;
    }

    match found {
        Some(how) => {
            let reason = format!("{} reports {outcome}, but {how}", operation.resource.kind);
            (GENERIC_FAILURE, reason)
        }
        None => (outcome, reason),
    }
}

/// Returns the error of the helper `exec-in`, if it could not execute the resource agent. A resource agent
/// can exit with the same code as the helper, so the helper's prefix must be there too.
fn exec_in_error<'a>(outcome: &Outcome, stderr: &'a str) -> Option<&'a str> {
    if *outcome != Outcome::Exited(i32::from(exec_in::FAILED_CODE)) {
        return None;
    }
    stderr.lines().last()?.strip_prefix(exec_in::ERROR_PREFIX)
}

fn not_run(cause: &impl ToString) -> (Outcome, String) {
    (Outcome::NotRun(cause.to_string()), cause.to_string())
}

fn log_result(
    operation_id: OperationId,
    operation: &Operation,
    outcome: &Outcome,
    reason: &str,
    took_ms: u64,
) {
    let Operation { action, resource, .. } = operation;
    if action.changes() && !outcome.succeeded() {
        tracing::warn!("{action:?} of {} failed: {outcome}: {reason}", resource.id);
    }

    // Do not log `reason` for a successful query, because it then holds the query's whole result.
    let reason = if *action == Action::Query && outcome.succeeded() { "" } else { reason };
    tracing::info!(order = %operation_id, resource = %resource.id, ?action, %outcome, took_ms, reason);
}

pub(crate) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn outcome(status: ExitStatus) -> Outcome {
    use std::os::unix::process::ExitStatusExt;
    match (status.code(), status.signal()) {
        (Some(code), _) => Outcome::Exited(code),
        (None, Some(signal)) => Outcome::Signaled(signal),
        (None, None) => Outcome::NotRun(format!("unknown exit status {status}")),
    }
}

/// Reads until all writers have closed the pipe.
async fn read_all(from: &pipe::Receiver, into: &mut Output) {
    while from.readable().await.is_ok() && !read_available(from, into) {
        // Yield, so that a child that writes continuously cannot starve other tasks.
        tokio::task::yield_now().await;
    }
}

/// Reads the buffered data without blocking. Returns true at end of file or on an error.
fn read_available(from: &pipe::Receiver, into: &mut Output) -> bool {
    let mut bytes = [0; MAX_STDERR_BYTES];
    // Bound the loop, because a child may write continuously.
    for _ in 0..64 {
        match from.try_read(&mut bytes) {
            Ok(0) => return true,
            Ok(read) => into.add(&bytes[..read]),
            Err(error) => return error.kind() != std::io::ErrorKind::WouldBlock,
        }
    }
    false
}
