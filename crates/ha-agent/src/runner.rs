//! Runs operations: one child for each, with a time limit, until it ends; what it leaves behind is another's business
//! ([`super::orphans`]).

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
use super::root::Root;
use super::script::{Advice, Script};
use super::task::{Answer, Places};
use crate::{in_use, script, task};

/// Time to find out what is to be run, and how long it may take. What comes of it later is not run any more: whoever ordered
/// it may have given it up.
const PREPARATION: Duration = Duration::from_secs(15);
/// Time to end after SIGTERM, before everything is killed.
const PATIENCE: Duration = Duration::from_secs(2);
/// Time to end after SIGKILL, before it counts as stuck.
const LAST_PATIENCE: Duration = Duration::from_secs(1);
/// As the outcome of what was killed says.
const KILL: i32 = Signal::KILL.as_raw();
/// How much of standard error is kept, from its end.
const KEPT: usize = 16 * 1024;
/// Time for stragglers (`logger &`) to end by themselves.
const STRAGGLERS: Duration = Duration::from_millis(200);
/// Where programs are looked for.
pub const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Below the OCF root: what instances of clones find in place of Pacemaker's tools (`conf/ocf/attrd_updater`).
const CLONE_TOOLS: &str = "lib/coordinatool";

/// Runs operations.
#[derive(Debug)]
pub struct Runner {
    /// Below which `resource.d` is.
    pub ocf_root: PathBuf,
    /// Where tasks find and keep things.
    pub places: Places,
    /// The directory of [`super::process`].
    pub processes: PathBuf,
    /// Where it runs.
    pub host: HostId,
    /// How operations are kept apart.
    pub isolation: Isolation,
    /// Who operations' own processes are.
    pub main_processes: MainProcesses,
    /// What resource agents advise.
    pub advice: Advice,
    /// Operations that do not run yet, and whether they are to be killed.
    pub prepared: RefCell<HashMap<OrderId, bool>>,
    /// `HALO_TEST_ID` for resource agents of HALO's tests.
    pub test_id: Option<String>,
}

/// What every program of ours finds in its environment, whatever is in the agent's.
pub fn environment() -> impl Iterator<Item = (&'static str, OsString)> {
    let home = std::env::var_os("HOME").unwrap_or_else(|| "/".into());
    [("PATH", OsStr::new(PATH).to_owned()), ("LC_ALL", "C".into()), ("HOME", home)].into_iter()
}

impl Runner {
    /// An operation will be run: from now on it can be forestalled.
    pub fn expect(&self, order: OrderId) {
        self.prepared.borrow_mut().insert(order, false);
    }

    /// An operation that does not run yet never will; false if it does.
    pub fn forestall(&self, order: OrderId) -> bool {
        self.prepared.borrow_mut().get_mut(&order).map(|unwanted| *unwanted = true).is_some()
    }

    /// Runs an operation to its end.
    pub async fn run(self: Rc<Self>, order: OrderId, operation: Operation) -> Event {
        let start = Instant::now();
        let prepared = tokio::time::timeout(PREPARATION, self.prepare(&operation)).await;
        let unwanted = self.prepared.borrow_mut().remove(&order).unwrap_or_default();
        let mut unique = Vec::new();
        let (outcome, reason, advised) = match prepared.unwrap_or_else(|_| Err(slow(&operation))) {
            // From here to its beginning nothing else happens.
            _ if unwanted => (Outcome::Signaled(KILL), "killed before it began".to_owned(), None),
            Ok((script, timeout, advised)) => {
                let called = as_the_kernel_calls_it(&self.places, &operation).await;
                let called = called.as_ref().unwrap_or(&operation);
                let (outcome, reason) = self.execute(order, called, &script, timeout).await;
                let (outcome, reason) = contradict(&self.places.root, &operation, outcome, reason).await;
                unique = self.advice.unique(&script, &operation).await;
                (outcome, reason, advised)
            }
            Err(why) => (Outcome::NotRun(why.clone()), why, None),
        };
        let resource_itself = operation.action == Action::Start && outcome.succeeded();
        let mut left_behind = self.isolation.is_populated(order).await;
        let patience = Instant::now() + STRAGGLERS;
        while left_behind && !resource_itself && outcome != Outcome::TimedOut && Instant::now() < patience {
            tokio::time::sleep(STRAGGLERS / 10).await;
            left_behind = self.isolation.is_populated(order).await;
        }
        // What enters it at this moment keeps it from being removed.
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
        let told = if is_answer { "" } else { reason.as_str() };
        tracing::info!(%order, resource = %operation.resource.id, action = ?operation.action, %outcome, took_ms, reason = told);
        Event::Exited { order, outcome, reason, took_ms, left_behind, advised_interval_ms, unique }
    }

    async fn prepare(&self, operation: &Operation) -> Result<(Script, Duration, Option<Duration>), String> {
        let root = self.ocf_root.clone();
        let resource = operation.resource.clone();
        let starts_on = (operation.action == Action::Start).then(|| self.places.root.clone());
        let find = move || {
            starts_on.map_or(Ok(()), |machine| prepare_target(&machine, &resource))?;
            script::find(&root, &resource)
        };
        // The file system may hang; heartbeats must not.
        let found = tokio::task::spawn_blocking(find).await;
        let script = found.map_err(|error| error.to_string())??;
        let (timeout, advised) = self.advice.of(&script, operation).await;
        Ok((script, timeout, advised))
    }

    async fn execute(
        &self,
        order: OrderId,
        operation: &Operation,
        script: &Script,
        timeout: Duration,
    ) -> (Outcome, String) {
        let (mut child, errors, answer) = match self.spawn(order, operation, script, timeout) {
            Ok(spawned) => spawned,
            Err(error) => return (Outcome::NotRun(error.to_string()), error.to_string()),
        };
        let mut tail = Output::new(Keep::Last(KEPT));
        let deadline = tokio::time::Instant::now() + timeout;
        let ended = tokio::time::timeout_at(deadline, async {
            tokio::select! {
                status = child.wait() => return status,
                // Standard error may end long before the process does.
                () = read_all(&errors, &mut tail) => {}
            }
            child.wait().await
        });
        let ended = ended.await.ok();
        let outcome = match ended {
            Some(Ok(status)) => outcome(status),
            Some(Err(error)) => Outcome::NotRun(error.to_string()),
            None => {
                self.stop(order, &mut child).await;
                Outcome::TimedOut
            }
        };
        read_available(&errors, &mut tail);
        let said = tail.text();
        if outcome == Outcome::Exited(i32::from(exec_in::FAILED_CODE))
            && let Some(why) = said.lines().last().and_then(|line| line.strip_prefix(exec_in::FAILED))
        {
            return (Outcome::NotRun(why.to_owned()), why.to_owned());
        }
        match answer.filter(|_| outcome.succeeded()).map(Answer::read) {
            Some(Ok(answer)) => (outcome, answer),
            Some(Err(error)) => (Outcome::Exited(1), format!("its answer cannot be read: {error}")),
            None => (outcome, ocf::exit_reason(&said)),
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
            answer = task::hand_over(&mut command, &self.places, order, operation)?;
        } else {
            if operation.resource.kind == process::KIND {
                command.arg(super::process::ROLE).arg(&self.processes);
            }
            let timeout = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
            command.envs(ocf::variables(&self.ocf_root, &self.host, operation, timeout));
        }
        command.arg(ocf::argument(operation.action)).envs(self.isolation.variables(order));
        let tools = Resource::is_instance(&operation.resource).then(|| self.ocf_root.join(CLONE_TOOLS));
        let first = self.places.root.programs().into_iter().chain(tools);
        command
            .env("PATH", first.rfold(PATH.to_owned(), |path, first| format!("{}:{path}", first.display())));
        if let Some(id) = &self.test_id {
            command.env("HALO_TEST_ID", id);
        }
        command.current_dir("/").stderr(Stdio::from(writer));
        // A restart of this agent harms nothing that it started.
        command.kill_on_drop(false);
        let child = command.spawn()?;
        Ok((child, pipe::Receiver::from_owned_fd(reader)?, answer))
    }

    /// Its time is over.
    async fn stop(&self, order: OrderId, child: &mut Child) {
        let pid = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        if let Some(pid) = pid {
            // Its own session's group: `exec-in` made one.
            let _ = kill_process_group(pid, Signal::TERM);
        }
        if tokio::time::timeout(PATIENCE, child.wait()).await.is_ok() {
            return;
        }
        self.isolation.kill(order).await;
        let _ = child.start_kill();
        if tokio::time::timeout(LAST_PATIENCE, child.wait()).await.is_err() {
            tracing::warn!(%order, "does not die of SIGKILL: it hangs in the kernel");
        }
    }
}

/// A target of a file system is mounted on hosts where nobody has prepared anything, and that may have just booted.
fn prepare_target(root: &Root, resource: &ResourceSpec) -> Result<(), String> {
    let is_wanted = resource.parameters.get("make_mountpoint").is_some_and(|value| value == "true");
    let mountpoint = resource.parameters.get("mountpoint").filter(|_| is_wanted);
    if let Some(device) = resource.parameters.get("target").filter(|_| is_wanted) {
        root.await_device(device, PREPARATION * 2 / 3);
    }
    mountpoint.map_or(Ok(()), |mountpoint| root.make_mountpoint(mountpoint))
}

/// `lustre/Lustre` compares names of devices as text, with what the kernel shows (`lustre_is_mounted` in
/// `lustre/conf/resource/Lustre`): under another name a mounted target would be neither found nor unmounted.
async fn as_the_kernel_calls_it(places: &Places, operation: &Operation) -> Option<Operation> {
    if operation.resource.kind != "lustre/Lustre" || operation.action == Action::Start {
        return None;
    }
    let mount = in_use::mounted(&places.root, &operation.resource).await?;
    let mut called = operation.clone();
    called.resource.parameters.insert("target".to_owned(), mount.source);
    // What a killed step has left mounted is found, and so is stopped. For a monitor it is not the target at work.
    let places = places.clone();
    let point = mount.point.clone();
    if matches!(operation.action, Action::Probe | Action::Stop)
        && tokio::task::spawn_blocking(move || task::has_left_mounted(&places, &point)).await.unwrap_or(false)
    {
        called.resource.parameters.insert("mountpoint".to_owned(), mount.point);
    }
    Some(called)
}

/// "Not running" (7) and "not installed" (5) are believed only if this machine does not see the resource's storage in use.
async fn contradict(
    root: &Root,
    operation: &Operation,
    outcome: Outcome,
    reason: String,
) -> (Outcome, String) {
    let looks = matches!(operation.action, Action::Probe | Action::Monitor { .. });
    if !looks || !matches!(outcome, Outcome::Exited(5 | 7)) {
        return (outcome, reason);
    }
    match in_use::in_use(root, &operation.resource).await {
        Some(how) => {
            let reason = format!("{} says {outcome}, but {how}", operation.resource.kind);
            (Outcome::Exited(1), reason)
        }
        None => (outcome, reason),
    }
}

fn slow(operation: &Operation) -> String {
    format!("the file of {} could not be looked at within {PREPARATION:?}", operation.resource.kind)
}

fn outcome(status: ExitStatus) -> Outcome {
    use std::os::unix::process::ExitStatusExt;
    match (status.code(), status.signal()) {
        (Some(code), _) => Outcome::Exited(code),
        (None, Some(signal)) => Outcome::Signaled(signal),
        (None, None) => Outcome::NotRun(format!("unknown status {status}")),
    }
}

/// Reads until nobody can write any more.
async fn read_all(from: &pipe::Receiver, into: &mut Output) {
    while from.readable().await.is_ok() && !read_available(from, into) {
        // Who writes without end is not the only one who wants to run.
        tokio::task::yield_now().await;
    }
}

/// Takes what is there now, without waiting for those who still could write; true at the end.
fn read_available(from: &pipe::Receiver, into: &mut Output) -> bool {
    let mut bytes = [0; KEPT];
    // More than this at once would be somebody who writes without end.
    for _ in 0..64 {
        match from.try_read(&mut bytes) {
            Ok(0) => return true,
            Ok(read) => into.add(&bytes[..read]),
            Err(error) => return error.kind() != std::io::ErrorKind::WouldBlock,
        }
    }
    false
}
