//! `coordinatool-agent process DIRECTORY ACTION`: the built-in resource agent for
//! [`coordinatool_ha_model::process`]. It is called like any OCF resource agent.
//!
//! DIRECTORY is specific to the current boot. `NAME.started` exists from the start until the stop, and
//! contains an error message if the process has failed. `NAME.pid` is locked by the [`supervisor`] of a
//! background process.

mod supervisor;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use crate::resource_agent::print_exit_reason;
use coordinatool_ha_api::ids::BootId;
use coordinatool_ha_model::process::{Check, Mode, Task, is_name};
use coordinatool_system::program;
use coordinatool_system::program::Keep;

/// The first command-line argument, which selects this helper.
pub(crate) const SUBCOMMAND: &str = "process";
/// The socket that systemd-cat(1) connects to.
const JOURNAL_SOCKET: &str = "/run/systemd/journal/stdout";
/// The number of bytes that are kept from the end of a check's output.
const MAX_CHECK_OUTPUT_BYTES: usize = 200;

/// The result of an action, with the reason to report.
enum OcfResult {
    Success,
    Failed(String),
    NotRunning,
    Degraded(String),
}

/// Returns the state directory for this boot, and removes those of earlier boots.
pub(crate) fn prepare_directory(state: &Path, boot: &BootId) -> PathBuf {
    let all = state.join("processes");
    let own = all.join(boot.as_str().replace('/', "_"));
    for old in fs::read_dir(all).into_iter().flatten().flatten().filter(|entry| entry.path() != own) {
        let _ = fs::remove_dir_all(old.path());
    }
    own
}

/// Runs one action and returns its OCF exit code.
pub(crate) fn main(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let result = run_action(&arguments.collect::<Vec<_>>());

    // The exit codes are those of the OCF RA API 1.1.
    let (code, reason) = match result.unwrap_or_else(|error| OcfResult::Failed(error.to_string())) {
        OcfResult::Success => (0, String::new()),
        OcfResult::Failed(reason) => (1, reason),
        OcfResult::NotRunning => (7, String::new()),
        OcfResult::Degraded(reason) => (190, reason),
    };
    if !reason.is_empty() {
        print_exit_reason(&reason);
    }
    ExitCode::from(code)
}

fn run_action(arguments: &[OsString]) -> io::Result<OcfResult> {
    let parameters = parameters_from_environment();
    let ([directory, action], Some(task)) = (arguments, Task::of(&parameters)) else {
        return Err(usage_error());
    };

    // The name becomes a part of file names, so ignore a parameter whose value is not a valid name.
    let name = ["name", "group"].iter().find_map(|key| parameters.get(*key).filter(|name| is_name(name)));
    let process = Process { directory: directory.into(), name: name.map_or("test", String::as_str) };

    match (action.to_str(), task) {
        (Some("monitor"), Task::Eligibility(checks, cleanup)) => {
            return process.check_eligibility(&checks, &cleanup);
        }
        (Some("monitor"), task) => return process.monitor(&task),
        (Some("start"), task) => process.start(&task)?,
        (Some("stop"), task) => process.stop(&task)?,
        (Some(supervisor::ACTION), Task::Process(mode, line)) => supervisor::run(&process, mode, &line)?,
        _ => return Err(usage_error()),
    }
    Ok(OcfResult::Success)
}

fn parameters_from_environment() -> BTreeMap<String, String> {
    let mut parameters = BTreeMap::new();
    for (name, value) in std::env::vars_os() {
        if let Some(name) = name.to_str().and_then(|name| name.strip_prefix("OCF_RESKEY_"))
            && let Ok(value) = value.into_string()
        {
            parameters.insert(name.to_owned(), value);
        }
    }
    parameters
}

/// Runs a shell command, and keeps the end of its standard output and standard error as one text.
async fn run_with_captured_output(line: &str) -> io::Result<program::Run> {
    let mut shell = program::command("sh");
    shell.args(["-c", &format!("exec 2>&1\n{line}")]);

    // No timeout here: the agent enforces the operation's timeout.
    let keep = Keep::Last(MAX_CHECK_OUTPUT_BYTES);
    program::run(&mut shell, b"", keep, Duration::MAX).await.map_err(io::Error::other)
}

fn usage_error() -> io::Error {
    io::Error::other(
        "this built-in resource agent can be used only for the `processes` and `test` keys of a resource \
         group",
    )
}

struct Process<'a> {
    directory: PathBuf,
    name: &'a str,
}

impl Process<'_> {
    fn file(&self, extension: &str) -> PathBuf {
        self.directory.join(format!("{}.{extension}", self.name))
    }

    /// Makes the monitor report the process as degraded, with this reason.
    fn mark_degraded(&self, reason: &str) -> io::Result<()> {
        fs::write(self.file("started"), reason)
    }

    fn start(&self, task: &Task) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        if self.file("started").try_exists()? {
            return Ok(());
        }

        let mut error_text = String::new();
        match task {
            Task::Process(Mode::Once | Mode::Respawn, _) => return supervisor::start(self),
            Task::Process(mode, line) => {
                let status = self.command(line)?.status()?;
                if !status.success() {
                    let failure = if *mode == Mode::Test { "the test failed" } else { "the command failed" };
                    error_text = format!("{failure} ({status})");
                }
            }
            Task::Root(_) | Task::Eligibility(..) => {}
        }

        fs::write(self.file("started"), error_text)
    }

    fn monitor(&self, task: &Task) -> io::Result<OcfResult> {
        let error_text = match fs::read_to_string(self.file("started")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(OcfResult::NotRunning),
            read => read?,
        };
        if matches!(task, Task::Process(Mode::Respawn, _)) && supervisor::find(self)?.is_none() {
            return Ok(OcfResult::Failed("the supervisor of the process has exited".to_owned()));
        }
        Ok(if error_text.is_empty() { OcfResult::Success } else { OcfResult::Degraded(error_text) })
    }

    /// Stops the process. The agent then kills any remaining processes through their cgroup.
    fn stop(&self, task: &Task) -> io::Result<()> {
        if !self.file("started").try_exists()? {
            return Ok(());
        }

        supervisor::stop(self)?;

        // Remove the marker first. If a command of the `stop` level hangs and is killed, the next stop then
        // succeeds and the host is not fenced.
        fs::remove_file(self.file("started"))?;
        if let Task::Root(lines) = task { self.run_ignoring_exit_codes(lines) } else { Ok(()) }
    }

    fn run_ignoring_exit_codes(&self, lines: &[String]) -> io::Result<()> {
        lines.iter().try_for_each(|line| self.command(line)?.status().map(drop))
    }

    /// Runs the commands in a group's `test`, which decide whether this host may run the group. If a required
    /// check fails, runs `cleanup` and returns the check's last output line as the reason.
    fn check_eligibility(&self, checks: &[Check], cleanup: &[String]) -> io::Result<OcfResult> {
        // The log file of the commands is in this directory.
        fs::create_dir_all(&self.directory)?;
        let runtime = coordinatool_system::runtime()?;

        for Check { command, counts: is_required } in checks {
            // An optional check runs only for its side effects, so its exit code is ignored.
            if !is_required {
                self.command(command)?.status()?;
                continue;
            }

            let run = runtime.block_on(run_with_captured_output(command))?;
            if !run.status.success() {
                self.run_ignoring_exit_codes(cleanup)?;
                let output = run.output.text();
                let last_line =
                    output.trim().lines().last().map_or_else(|| run.status.to_string(), str::to_owned);
                return Ok(OcfResult::Failed(format!("`{command:.100}`: {last_line}")));
            }
        }
        Ok(OcfResult::Success)
    }

    /// Builds a shell command whose output goes to the journal, or to `NAME.log` if journald is not running.
    fn command(&self, line: &str) -> io::Result<Command> {
        let mut command;
        if UnixStream::connect(JOURNAL_SOCKET).is_ok() {
            command = Command::new("systemd-cat");
            command.args(["--identifier", self.name, "sh"]);
        } else {
            let log = File::options().create(true).append(true).mode(0o600).open(self.file("log"))?;
            command = Command::new("sh");
            command.stdout(log.try_clone()?).stderr(log);
        }
        command.args(["-c", line]).stdin(Stdio::null());
        Ok(command)
    }
}
