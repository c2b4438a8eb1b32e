//! Runs each operation as a child process with a timeout. [`super::orphans`] handles the processes that it
//! leaves behind.

use std::cell::RefCell;
use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant};

use coordinatool_ha_core::agent::Event;
use coordinatool_ha_model::config::Resource;
use coordinatool_ha_model::ids::{HostId, OrderId};
use coordinatool_ha_model::multi_mount::Disk;
use coordinatool_ha_model::ocf::{Outcome, environment as ocf};
use coordinatool_ha_model::protocol::{Action, Operation, ResourceSpec};
use coordinatool_ha_model::{jobs, process};
use coordinatool_system::program::{Keep, Output};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};

use super::exec_in;
use super::isolation::Isolation;
use super::main_processes::MainProcesses;
use super::multi_mount::DiskBeforeStart;
use super::pools::{self, PoolState};
use super::root::Root;
use super::script::{MetadataCache, Script};
use super::task::{Answer, TaskPaths};
use crate::{in_use, script, task};

/// Time limit for locating the resource agent and determining the operation's timeout. After it, the
/// operation is not run, because the manager may have given up on it.
const PREPARATION_TIMEOUT: Duration = Duration::from_secs(15);
/// Time between SIGTERM and SIGKILL.
const SIGTERM_TIMEOUT: Duration = Duration::from_secs(2);
/// A process that is still alive this long after SIGKILL is logged as stuck.
const SIGKILL_TIMEOUT: Duration = Duration::from_secs(1);
/// The signal number reported for an operation that was cancelled before it started.
const KILL: i32 = Signal::KILL.as_raw();
/// Only this many bytes from the end of standard error are kept.
const MAX_STDERR_BYTES: usize = 16 * 1024;
/// Time for short-lived background children, such as `logger &`, to exit before they count as left behind.
const CHILD_EXIT_TIMEOUT: Duration = Duration::from_millis(200);
/// The search path for programs.
pub const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Directory under the OCF root with replacements for Pacemaker's tools (`conf/ocf/attrd_updater`). It is
/// added to the `PATH` of clone instances.
const CLONE_TOOLS: &str = "lib/coordinatool";

/// Runs operations.
#[derive(Debug)]
pub struct Runner {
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
    /// Cached metadata of resource agents.
    pub metadata: MetadataCache,
    /// Operations that have not started yet. The value is true if the operation was cancelled.
    pub prepared: RefCell<HashMap<OrderId, bool>>,
    /// `HALO_TEST_ID` for resource agents of HALO's tests.
    pub test_id: Option<String>,
}

/// What the agent has determined before it runs an operation.
#[derive(Debug)]
struct Prepared {
    script: Script,
    timeout: Duration,
    advised_interval: Option<Duration>,
    disk: Option<DiskBeforeStart>,
}

/// Returns the base environment of child processes. Only `HOME` is inherited from the agent.
pub fn environment() -> impl Iterator<Item = (&'static str, OsString)> {
    let home = std::env::var_os("HOME").unwrap_or_else(|| "/".into());
    [("PATH", OsStr::new(PATH).to_owned()), ("LC_ALL", "C".into()), ("HOME", home)].into_iter()
}

impl Runner {
    /// Registers an operation that is about to run, so that [`Self::cancel_pending`] can cancel it.
    pub fn register(&self, order: OrderId) {
        self.prepared.borrow_mut().insert(order, false);
    }

    /// Cancels an operation that has not started yet. Returns false if it has already started.
    pub fn cancel_pending(&self, order: OrderId) -> bool {
        self.prepared.borrow_mut().get_mut(&order).map(|is_cancelled| *is_cancelled = true).is_some()
    }

    /// Runs an operation and returns its `Exited` event.
    pub async fn run(self: Rc<Self>, order: OrderId, operation: Operation) -> Event {
        let start = Instant::now();
        let prepared = tokio::time::timeout(PREPARATION_TIMEOUT, self.prepare(&operation)).await;
        let is_cancelled = self.prepared.borrow_mut().remove(&order).unwrap_or_default();
        let mut unique = Vec::new();
        let (outcome, reason, advised) = match prepared
            .unwrap_or_else(|_| Err(preparation_timeout_message(&operation)))
        {
            // This is the last point at which a cancellation prevents the start.
            _ if is_cancelled => (Outcome::Signaled(KILL), "cancelled before it started".to_owned(), None),
            Ok(prepared) => {
                let adjusted = with_kernel_device_name(&self.paths, &operation).await;
                let adjusted = adjusted.as_ref().unwrap_or(&operation);
                let (outcome, reason) = self.execute(order, adjusted, &prepared).await;
                let (outcome, reason) =
                    override_if_storage_in_use(&self.paths.root, &operation, outcome, reason).await;
                unique = self.metadata.unique(&prepared.script, &operation).await;
                (outcome, reason, prepared.advised_interval)
            }
            Err(why) => (Outcome::NotRun(why.clone()), why, None),
        };
        let is_successful_start = operation.action == Action::Start && outcome.succeeded();
        let mut left_behind = self.isolation.is_populated(order).await;
        let deadline = Instant::now() + CHILD_EXIT_TIMEOUT;
        while left_behind && !is_successful_start && outcome != Outcome::TimedOut && Instant::now() < deadline
        {
            tokio::time::sleep(CHILD_EXIT_TIMEOUT / 10).await;
            left_behind = self.isolation.is_populated(order).await;
        }
        // Removing the cgroup fails if a process has just joined it.
        left_behind = left_behind || !self.isolation.remove(order);
        if !left_behind {
            self.main_processes.forget(order);
        }
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let took_ms = millis(start.elapsed());
        let advised_interval_ms = advised.map(millis);
        if operation.action.changes() && !outcome.succeeded() {
            tracing::warn!("{:?} of {} failed: {outcome}: {reason}", operation.action, operation.resource.id);
        }
        let is_answer = operation.action == Action::Query && outcome.succeeded();
        let logged_reason = if is_answer { "" } else { reason.as_str() };
        tracing::info!(%order, resource = %operation.resource.id, action = ?operation.action, %outcome, took_ms, reason = logged_reason);
        Event::Exited { order, outcome, reason, took_ms, left_behind, advised_interval_ms, unique }
    }

    async fn prepare(&self, operation: &Operation) -> Result<Prepared, String> {
        let root = self.ocf_root.clone();
        let resource = operation.resource.clone();
        let starts_on = (operation.action == Action::Start).then(|| self.paths.root.clone());
        let find = move || {
            starts_on.map_or(Ok(()), |machine| prepare_target(&machine, &resource))?;
            script::find(&root, &resource)
        };
        // Use a blocking thread: a hung file system must not delay heartbeats.
        let found = tokio::task::spawn_blocking(find).await;
        let script = found.map_err(|error| error.to_string())??;
        let (timeout, advised_interval) = self.metadata.timeout_and_interval(&script, operation).await;
        let disk = DiskBeforeStart::read(&self.paths.root, operation).await;
        Ok(Prepared { script, timeout, advised_interval, disk })
    }

    async fn execute(&self, order: OrderId, operation: &Operation, prepared: &Prepared) -> (Outcome, String) {
        let Prepared { ref script, timeout, .. } = *prepared;
        if let Some(reason) = why_stop_would_hang(&self.paths.root, operation) {
            return (Outcome::Exited(1), reason);
        }

        let (mut child, errors, answer) = match self.spawn(order, operation, script, timeout) {
            Ok(spawned) => spawned,
            Err(error) => return (Outcome::NotRun(error.to_string()), error.to_string()),
        };
        let mut tail = Output::new(Keep::Last(MAX_STDERR_BYTES));
        let exit = async {
            tokio::select! {
                status = child.wait() => return status,
                // Standard error may be closed long before the process exits.
                () = read_all(&errors, &mut tail) => {}
            }
            child.wait().await
        };
        let ended = tokio::select! {
            biased;
            status = exit => Some(status),
            () = expire(&self.paths.root, &operation.resource, timeout) => None,
        };
        let outcome = match ended {
            Some(Ok(status)) => outcome(status),
            Some(Err(error)) => Outcome::NotRun(error.to_string()),
            None => {
                self.stop(order, &mut child).await;
                Outcome::TimedOut
            }
        };
        read_available(&errors, &mut tail);
        let stderr = tail.text();
        if outcome == Outcome::Exited(i32::from(exec_in::FAILED_CODE))
            && let Some(why) = stderr.lines().last().and_then(|line| line.strip_prefix(exec_in::ERROR_PREFIX))
        {
            return (Outcome::NotRun(why.to_owned()), why.to_owned());
        }

        // Resource agents report a refusal by the disk like any other failure.
        if !outcome.succeeded()
            && let Some(disk) = &prepared.disk
            && let Some(user) = disk.describe_other_user(&self.paths.root, &stderr).await
        {
            return (Outcome::DISK_IN_USE, user);
        }

        match answer.filter(|_| outcome.succeeded()).map(Answer::read) {
            Some(Ok(answer)) => (outcome, answer),
            Some(Err(error)) => (
                Outcome::Exited(1),
                format!("cannot read the result of a query that the manager sent to this host: {error}"),
            ),
            None => (outcome, ocf::exit_reason(&stderr)),
        }
    }

    fn spawn(
        &self,
        order: OrderId,
        operation: &Operation,
        script: &Script,
        timeout: Duration,
    ) -> std::io::Result<(Child, pipe::Receiver, Option<Answer>)> {
        let group = self.isolation.prepare(order)?;
        let (reader, writer) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC)?;
        let mut command = Command::new("/proc/self/exe");
        let changes = operation.action.changes();
        let pid_file = if changes { self.main_processes.path(order).into_os_string() } else { "-".into() };
        command.arg("exec-in").arg(group).arg(pid_file).arg(&script.path);
        command.env_clear().envs(environment()).stdin(Stdio::null()).stdout(Stdio::null());
        let mut answer = None;
        if operation.resource.kind == jobs::task::KIND {
            answer = task::configure_command(&mut command, &self.paths, order, operation)?;
        } else {
            if operation.resource.kind == process::KIND {
                command.arg(super::process::SUBCOMMAND).arg(&self.processes);
            }
            let timeout = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
            command.envs(ocf::variables(&self.ocf_root, &self.host, operation, timeout));
        }
        command.arg(ocf::argument(operation.action)).envs(self.isolation.variables(order));
        let tools = Resource::is_instance(&operation.resource).then(|| self.ocf_root.join(CLONE_TOOLS));
        let first = self.paths.root.programs().into_iter().chain(tools);
        command
            .env("PATH", first.rfold(PATH.to_owned(), |path, first| format!("{}:{path}", first.display())));
        if let Some(id) = &self.test_id {
            command.env("HALO_TEST_ID", id);
        }
        command.current_dir("/").stderr(Stdio::from(writer));
        // Children must survive a restart of the agent.
        command.kill_on_drop(false);
        let child = command.spawn()?;
        Ok((child, pipe::Receiver::from_owned_fd(reader)?, answer))
    }

    /// Terminates an operation that has timed out: SIGTERM first, then SIGKILL.
    async fn stop(&self, order: OrderId, child: &mut Child) {
        let pid = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        if let Some(pid) = pid {
            // `exec-in` made the child the leader of its own process group.
            let _ = kill_process_group(pid, Signal::TERM);
        }
        if tokio::time::timeout(SIGTERM_TIMEOUT, child.wait()).await.is_ok() {
            return;
        }
        self.isolation.kill(order).await;
        let _ = child.start_kill();
        if tokio::time::timeout(SIGKILL_TIMEOUT, child.wait()).await.is_err() {
            tracing::warn!(%order, "the operation's process is still alive after SIGKILL; it is stuck in the kernel");
        }
    }
}

/// Waits until an operation on `resource` has timed out.
async fn expire(root: &Root, resource: &ResourceSpec, timeout: Duration) {
    match Disk::of(resource) {
        Some(Disk::Pool(_)) => pools::expire(root, timeout).await,
        Some(Disk::Device(_)) | None => tokio::time::sleep(timeout).await,
    }
}

/// Returns a reason if the operation stops a suspended pool or a target in one.
///
/// An unmount or export waits for the pool's last writes, and cannot be killed. Failing at once lets the manager
/// fence the host without waiting out the stop timeout.
fn why_stop_would_hang(root: &Root, operation: &Operation) -> Option<String> {
    let (Action::Stop, Some(Disk::Pool(pool))) = (operation.action, Disk::of(&operation.resource)) else {
        return None;
    };

    let is_suspended = pools::state(root, &pool) == Some(PoolState::Suspended);
    is_suspended.then(|| format!("pool {pool} is suspended, so an unmount or export would never finish"))
}

/// Waits for a target's device and creates its mount point, if `make_mountpoint` is set. The host may have
/// just booted, and may never have mounted this target.
fn prepare_target(root: &Root, resource: &ResourceSpec) -> Result<(), String> {
    let is_wanted = resource.parameters.get("make_mountpoint").is_some_and(|value| value == "true");
    let mountpoint = resource.parameters.get("mountpoint").filter(|_| is_wanted);
    if let Some(device) = resource.parameters.get("target").filter(|_| is_wanted) {
        root.await_device(device, PREPARATION_TIMEOUT * 2 / 3);
    }
    mountpoint.map_or(Ok(()), |mountpoint| root.make_mountpoint(mountpoint))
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
    let mount = in_use::mounted(&paths.root, &operation.resource).await?;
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

/// Turns "not running" and "not installed" into a failure if the resource's storage is in use on this
/// machine.
async fn override_if_storage_in_use(
    root: &Root,
    operation: &Operation,
    outcome: Outcome,
    reason: String,
) -> (Outcome, String) {
    const OCF_ERR_INSTALLED: i32 = 5;
    const OCF_NOT_RUNNING: i32 = 7;
    let is_check = matches!(operation.action, Action::Probe | Action::Monitor { .. });
    if !is_check || !matches!(outcome, Outcome::Exited(OCF_ERR_INSTALLED | OCF_NOT_RUNNING)) {
        return (outcome, reason);
    }
    match in_use::in_use(root, &operation.resource).await {
        Some(how) => {
            let reason = format!("{} reports {outcome}, but {how}", operation.resource.kind);
            (Outcome::Exited(1), reason)
        }
        None => (outcome, reason),
    }
}

fn preparation_timeout_message(operation: &Operation) -> String {
    format!(
        "timed out after {PREPARATION_TIMEOUT:?} while preparing to run the resource agent {}",
        operation.resource.kind
    )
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
