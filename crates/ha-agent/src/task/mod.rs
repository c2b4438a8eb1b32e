//! `coordinatool-agent task ROOT STATE PLUGINS ORDER ACTION`: the resource agent of [`coordinatool_ha_model::jobs::task`].
//!
//! It gets its parameters on standard input, since they may hold secrets, and answers a query on standard output.

mod devices;
mod format;
mod format_intents;
mod lctl;
mod offline;
mod output;
pub mod plugin;
pub mod signature;
mod step;
mod survey;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use coordinatool_ha_model::ids::OrderId;
use coordinatool_ha_model::jobs::task::{Change, MAX_ANSWER, Printed, Query, SECRETS, TASK};
use coordinatool_ha_model::protocol::{Action, Operation};
use coordinatool_system::program;
use coordinatool_system::program::Keep;
use rustix::fs::{MemfdFlags, memfd_create};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::process::Command;

pub(super) use self::offline::has_left_mounted;
use self::step::Step;
use super::root::Root;

/// The first argument.
pub(super) const ROLE: &str = "task";

/// Where tasks find and keep things. All are absolute.
#[derive(Debug, Clone)]
pub(super) struct Places {
    /// The server's files.
    pub root: Root,
    /// The agent's state directory.
    pub state: PathBuf,
    /// The folder of storage plugins.
    pub plugins: PathBuf,
}

/// What a query has written.
#[derive(Debug)]
pub(super) struct Answer(File);

impl Answer {
    /// All of it, once the query has ended.
    pub fn read(mut self) -> io::Result<String> {
        self.0.rewind()?;
        io::read_to_string(self.0)
    }
}

/// Gives a command all that a task needs, but for its last argument. Input and answer are kept in memory that has no name:
/// neither side waits for the other.
pub(super) fn hand_over(
    command: &mut Command,
    places: &Places,
    order: OrderId,
    operation: &Operation,
) -> io::Result<Option<Answer>> {
    let memory = || memfd_create(ROLE, MemfdFlags::CLOEXEC).map(File::from);
    let mut input = memory()?;
    input.write_all(&serde_json::to_vec(&operation.resource.parameters)?)?;
    input.rewind()?;
    command
        .arg(ROLE)
        .args([&places.root.0, &places.state, &places.plugins])
        .arg(order.to_string())
        .stdin(input);
    if operation.action != Action::Query {
        return Ok(None);
    }
    let answer = memory()?;
    command.stdout(answer.try_clone()?);
    Ok(Some(Answer(answer)))
}

/// How a task has failed.
#[derive(Debug)]
struct Failure {
    /// The exit code of its program, if it is that which has failed.
    code: Option<u8>,
    reason: String,
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Self { code: None, reason }
    }
}

/// The program.
pub(super) fn main(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let Err(Failure { code, reason }) = act(&arguments.collect::<Vec<_>>()) else { return ExitCode::SUCCESS };
    // The agent may have been restarted meanwhile.
    let _ = io::stderr().write_all(format!("ocf-exit-reason:{}\n", reason.replace('\n', " ")).as_bytes());
    code.map_or(ExitCode::FAILURE, ExitCode::from)
}

fn act(arguments: &[OsString]) -> Result<(), Failure> {
    let wrong = || "this kind is for the manager's jobs and queries".to_owned();
    let [root, state, plugins, order, action] = arguments else { return Err(wrong().into()) };
    let places = Places { root: Root(root.into()), state: state.into(), plugins: plugins.into() };
    let order = order.to_str().and_then(|order| order.parse().ok()).ok_or_else(wrong)?;
    // What serde says of an error may quote a secret.
    let parameters: BTreeMap<String, String> =
        serde_json::from_reader(io::stdin().lock()).map_err(|_| wrong())?;
    let secrets = parameters.get(SECRETS).map_or(Ok(BTreeMap::new()), |text| serde_json::from_str(text));
    let secrets = secrets.map_err(|_| "its secrets are not names with texts".to_owned())?;
    let task = parameters.get(TASK).ok_or_else(wrong)?;
    let runtime = coordinatool_system::runtime().map_err(|error| error.to_string())?;
    match action.to_str() {
        Some("query") => Ok(print(&runtime.block_on(answer(&places, parse(task)?))?)?),
        Some("change") => {
            let step = Step::begin(&places, order, secrets)?;
            step.end(runtime.block_on(change(&step, parse(task)?)))
        }
        _ => Err(wrong().into()),
    }
}

fn parse<T: DeserializeOwned>(task: &str) -> Result<T, String> {
    serde_json::from_str(task).map_err(|error| format!("this agent does not know the task: {error}"))
}

async fn answer(places: &Places, query: Query) -> Result<serde_json::Value, String> {
    Ok(match query {
        Query::Survey { signatures } => json!(survey::survey(&places.root, signatures).await?),
        Query::Examine(wanted) => json!(format::examine(places, &wanted).await),
        Query::Lctl(arguments) => json!(lctl::read(&places.root, &arguments).await?),
        Query::Output(order) => json!(output::read(&places.state, order)?),
        Query::Plugin(action) => json!(plugin::plan(&places.plugins, &action).await?),
    })
}

fn print(answer: &serde_json::Value) -> Result<(), String> {
    let text = answer.to_string();
    if text.len() > MAX_ANSWER {
        return Err(format!("the answer has {} bytes; the limit is {MAX_ANSWER}", text.len()));
    }
    let mut output = io::stdout();
    output.write_all(text.as_bytes()).and_then(|()| output.flush()).map_err(|error| error.to_string())
}

async fn change(step: &Step<'_>, change: Change) -> Result<(), Failure> {
    match change {
        Change::Format(wanted) => format::format(step, &wanted).await,
        Change::FirstMount(wanted) => format::first_mount(step, &wanted).await,
        Change::Offline { device, label, work } => offline::work(step, &device, &label, &work).await,
        Change::Lctl(arguments) => lctl::change(step, &arguments).await,
        Change::PowerOff => step.run("systemctl", &["poweroff", "--no-block"]).await,
        Change::Plugin(action) => plugin::apply(step, &action).await,
    }
}

/// Runs a program of the server that changes nothing.
async fn ask(
    root: &Root,
    name: &str,
    arguments: &[impl AsRef<str>],
    limit: Duration,
) -> Result<Printed, String> {
    ask_for_up_to(root, name, arguments, limit, MAX_ANSWER).await
}

/// As [`ask`], for output that is reduced before it is sent.
async fn ask_for_up_to(
    root: &Root,
    name: &str,
    arguments: &[impl AsRef<str>],
    limit: Duration,
    max_bytes: usize,
) -> Result<Printed, String> {
    let mut command = program::command(root.program(name)?);
    command.args(arguments.iter().map(AsRef::as_ref));
    let run = program::run(&mut command, b"", Keep::All(max_bytes), limit).await;
    let run = run.map_err(|error| format!("{name}: {error}"))?;
    Ok(Printed { code: exit_code(run.status).into(), output: run.output.text(), errors: run.errors.text() })
}

/// As a shell has it.
fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| Some(128 + status.signal()?));
    code.and_then(|code| code.try_into().ok()).unwrap_or(u8::MAX)
}
