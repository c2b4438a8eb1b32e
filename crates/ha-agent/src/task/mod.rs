//! `coordinatool-agent task ROOT STATE PLUGINS ORDER ACTION`: the built-in resource agent for
//! [`coordinatool_ha_model::jobs::task`], which runs job steps and queries.
//!
//! It reads its parameters from standard input, because they may contain secrets. It writes a query's result
//! to standard output.

pub(crate) mod devices;
mod format;
mod format_intents;
mod lctl;
mod offline;
mod output;
pub mod plugin;
pub mod signature;
mod step;
mod survey;
mod zfs;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use coordinatool_base::error::{Context, Result};
use coordinatool_ha_api::ids::OperationId;
use coordinatool_ha_model::file_system::zfs::creation::{PoolChange, PoolQuery};
use coordinatool_ha_model::jobs::task::{Change, ListingQuery, MAX_ANSWER, Printed, Query, SECRETS, TASK};
use coordinatool_ha_model::multi_mount::DiskQuery;
use coordinatool_ha_model::protocol::{Action, Operation};
use coordinatool_system::program;
use coordinatool_system::program::{Keep, RunError};
use rustix::fs::{MemfdFlags, memfd_create};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::process::Command;

pub(super) use self::offline::has_left_mounted;
use self::step::{Step, StepError};
use super::multi_mount;
use super::resource_agent::print_exit_reason;
use super::root::{NotInstalled, Root};

/// The first command-line argument, which selects this helper.
pub(super) const SUBCOMMAND: &str = "task";
const USAGE: &str = "this built-in resource agent can be used only for the manager's jobs and queries";

/// The directories that tasks use. All paths are absolute.
#[derive(Debug, Clone)]
pub(super) struct TaskPaths {
    /// The server's root directory.
    pub root: Root,
    /// The agent's state directory.
    pub state: PathBuf,
    /// The directory of the storage plugins.
    pub plugins: PathBuf,
}

/// The in-memory file to which a query writes its result.
#[derive(Debug)]
pub(super) struct QueryResultFile(File);

impl QueryResultFile {
    /// Reads the whole result. Call this after the query has exited.
    pub(crate) fn read(mut self) -> io::Result<String> {
        self.0.rewind()?;
        io::read_to_string(self.0)
    }
}

/// Adds a task's input and all arguments except the action to `command`. Input and result use anonymous
/// in-memory files, so that neither process blocks on the other.
pub(super) fn configure_command(
    command: &mut Command,
    paths: &TaskPaths,
    operation_id: OperationId,
    operation: &Operation,
) -> io::Result<Option<QueryResultFile>> {
    let mut input = memory_file()?;
    input.write_all(&serde_json::to_vec(&operation.resource.parameters)?)?;
    input.rewind()?;
    command
        .arg(SUBCOMMAND)
        .args([&paths.root.0, &paths.state, &paths.plugins])
        .arg(operation_id.to_string())
        .stdin(input);

    if operation.action != Action::Query {
        return Ok(None);
    }
    let result = memory_file()?;
    command.stdout(result.try_clone()?);
    Ok(Some(QueryResultFile(result)))
}

fn memory_file() -> io::Result<File> {
    Ok(memfd_create(SUBCOMMAND, MemfdFlags::CLOEXEC)?.into())
}

/// Runs one task and returns its exit code. If an external program has failed, that is the program's code.
pub(super) fn main(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let Err(error) = run_action(&arguments.collect::<Vec<_>>()) else { return ExitCode::SUCCESS };
    print_exit_reason(&error.to_string());
    error.downcast_ref().and_then(StepError::exit_code).map_or(ExitCode::FAILURE, ExitCode::from)
}

/// The parameters that the agent passes to this helper.
struct TaskInput {
    /// The query or job step, as JSON.
    task: String,
    secrets: BTreeMap<String, String>,
}

impl TaskInput {
    /// Discards serde's error messages, because they may quote a secret.
    fn read_from_stdin() -> Result<Self> {
        let mut parameters: BTreeMap<String, String> =
            serde_json::from_reader(io::stdin().lock()).map_err(|_| USAGE)?;
        let secrets = match parameters.get(SECRETS) {
            Some(text) => serde_json::from_str(text)
                .map_err(|_| "the task's secrets are not a JSON object of strings")?,
            None => BTreeMap::new(),
        };
        Ok(Self { task: parameters.remove(TASK).ok_or(USAGE)?, secrets })
    }
}

/// Runs one query or job step. `arguments` are those after `task`, and the task itself is read from standard
/// input. A query prints its result as JSON. A job step writes its output to a file in the state directory.
fn run_action(arguments: &[OsString]) -> Result {
    let [root, state, plugins, operation_id, action] = arguments else { return Err(USAGE.into()) };
    let paths = TaskPaths { root: Root(root.into()), state: state.into(), plugins: plugins.into() };
    let operation_id = operation_id.to_str().and_then(|text| text.parse().ok()).ok_or(USAGE)?;
    let TaskInput { task, secrets } = TaskInput::read_from_stdin()?;

    let runtime = coordinatool_system::runtime()?;
    match action.to_str() {
        Some("query") => print(&runtime.block_on(run_query(&paths, &task))?),
        Some("change") => {
            let step = Step::begin(&paths, operation_id, secrets)?;
            runtime
                .block_on(run_change(&step, &task))
                .inspect_err(|error| step.note(&format!("failed: {error}")))
        }
        _ => Err(USAGE.into()),
    }
}

fn parse<T: DeserializeOwned>(task: &str) -> Result<T> {
    serde_json::from_str(task).context("this agent does not support the task")
}

async fn run_query(paths: &TaskPaths, task: &str) -> Result<serde_json::Value> {
    if let Ok(DiskQuery::Protection(disks)) = serde_json::from_str(task) {
        return Ok(json!(multi_mount::report(&paths.root, disks).await));
    }

    match serde_json::from_str(task) {
        Ok(PoolQuery::PoolImports) => return Ok(json!(zfs::imports(&paths.root).await?)),
        Ok(PoolQuery::PoolImportsAndOwners(pools)) => {
            return Ok(json!(zfs::imports_and_owners(&paths.root, pools).await?));
        }
        Ok(PoolQuery::PoolMembers(pool)) => return Ok(json!(zfs::members::examine(paths, &pool).await?)),
        Err(_) => {}
    }

    // This query would also parse as a `Query::Survey`, so it must be tried first.
    if let Ok(ListingQuery::Survey { signatures, skip_pools: true }) = serde_json::from_str(task) {
        return Ok(json!(survey::survey_without_pools(&paths.root, signatures).await?));
    }

    Ok(match parse(task)? {
        Query::Survey { signatures } => json!(survey::survey(&paths.root, signatures).await?),
        Query::Examine(wanted) => json!(format::examine(paths, &wanted).await?),
        Query::Lctl(arguments) => json!(lctl::read(&paths.root, &arguments).await?),
        Query::Output(operation_id) => json!(output::read(&paths.state, operation_id)?),
        Query::Plugin(action) => json!(plugin::plan(&paths.plugins, &action).await?),
    })
}

fn print(result: &serde_json::Value) -> Result {
    let text = result.to_string();
    let length = text.len();
    if length > MAX_ANSWER {
        return Err(
            format!("the query result is too large: {length} bytes, and the limit is {MAX_ANSWER}").into()
        );
    }

    let mut output = io::stdout();
    output.write_all(text.as_bytes())?;
    Ok(output.flush()?)
}

async fn run_change(step: &Step<'_>, task: &str) -> Result {
    match serde_json::from_str(task) {
        Ok(PoolChange::CreatePool(pool)) => return zfs::pool::create(step, &pool).await,
        Ok(PoolChange::RereadPartitions(pool)) => return zfs::pool::reread_partitions(step, &pool).await,
        Err(_) => {}
    }

    match parse(task)? {
        Change::Format(wanted) => format::format(step, &wanted).await,
        Change::FirstMount(wanted) => format::first_mount(step, &wanted).await,
        Change::Offline { device, label, work } => offline::work(step, &device, &label, &work).await,
        Change::Lctl(arguments) => Ok(lctl::change(step, &arguments).await?),
        Change::PowerOff => Ok(step.run("systemctl", &["poweroff", "--no-block"]).await?),
        Change::Plugin(action) => plugin::apply(step, &action).await,
    }
}

/// The reason why a read-only program has no exit code.
#[derive(Debug, thiserror::Error)]
enum CaptureError {
    #[error(transparent)]
    NotInstalled(#[from] NotInstalled),
    #[error("cannot run {program}: {source}")]
    Run { program: String, source: RunError },
}

/// Runs a read-only program on the server and captures its output.
async fn capture(
    root: &Root,
    name: &str,
    arguments: &[impl AsRef<str>],
    limit: Duration,
) -> Result<Printed, CaptureError> {
    capture_up_to(root, name, arguments, limit, MAX_ANSWER).await
}

/// Like [`capture`], with a custom size limit for output that is filtered before it is sent.
async fn capture_up_to(
    root: &Root,
    name: &str,
    arguments: &[impl AsRef<str>],
    limit: Duration,
    max_bytes: usize,
) -> Result<Printed, CaptureError> {
    let mut command = program::command(root.program(name)?);
    command.args(arguments.iter().map(AsRef::as_ref));
    let run = program::run(&mut command, b"", Keep::All(max_bytes), limit).await;
    let run = run.map_err(|source| CaptureError::Run { program: name.to_owned(), source })?;
    Ok(Printed { code: exit_code(run.status).into(), output: run.output.text(), errors: run.errors.text() })
}

/// Converts a status to an exit code as a shell does: 128 plus the signal number for a killed process.
fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| Some(128 + status.signal()?));
    code.and_then(|code| code.try_into().ok()).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_survey_for_a_listing_does_without_zpool() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root::with_mock_zpool(directory.path(), r#": > "$0.called"; exit 1"#);
        let mount = "41 28 0:62 / /mnt/ost1 ro - lustre tank/ost1 ro,svname=fs-OST0001\n";
        std::fs::write(root.path("/proc/self/mountinfo"), mount).unwrap();
        let paths = TaskPaths { state: root.path("/state"), plugins: root.path("/plugins"), root };

        let listing = json!(ListingQuery::Survey { signatures: false, skip_pools: true }).to_string();
        assert_eq!(run_query(&paths, &listing).await.unwrap()["targets"][0]["label"], "fs-OST0001");
        assert!(!paths.root.path("/bin/zpool.called").exists());

        // The checks before a format use this query. An older agent also runs it for a listing.
        let complete = Query::Survey { signatures: false };
        assert!(run_query(&paths, &json!(complete).to_string()).await.is_err());
        assert_eq!(parse::<Query>(&listing).unwrap(), complete);
    }
}
