//! Runs the host's own programs, and waits for conditions.

use std::time::{Duration, Instant};

use coordinatool_base::error::{Context, Result};
use coordinatool_cli_common::text::one_line;
use coordinatool_system::fence_path::AgentPath;
use coordinatool_system::program::{self, Keep};
use tokio::process::Command;

const MAX_OUTPUT_BYTES: usize = 1 << 20;
/// For a program that only reports something.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a service may take to become usable.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Searches `PATH` and the directories for system programs.
pub(super) fn is_installed(name: &str) -> bool {
    AgentPath::from_environment().find(name).is_ok()
}

/// Returns the name of a program's file, after following symbolic links.
pub(super) fn real_name(name: &str) -> Option<String> {
    let path = AgentPath::from_environment().find(name).ok()?.canonicalize().ok()?;
    Some(path.file_name()?.to_string_lossy().into_owned())
}

pub(super) fn command(name: &str, arguments: &[&str]) -> Command {
    let path = AgentPath::new(&std::env::var_os("PATH").unwrap_or_default(), "".as_ref()).find(name);
    let mut command = program::command(path.unwrap_or_else(|_| name.into()));
    command.args(arguments).env("LC_ALL", "C");
    command
}

/// Returns the standard output of a program. The error of a program that fails has all its output.
pub(super) async fn run(command: &mut Command, timeout: Duration) -> Result<String> {
    let typed = command.as_std();
    let words = std::path::Path::new(typed.get_program()).file_name().into_iter().chain(typed.get_args());
    let line = words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");

    let run = program::run(command, b"", Keep::Last(MAX_OUTPUT_BYTES), timeout).await;
    let run = run.with_context(|| format!("cannot run `{line}`"))?;
    if !run.status.success() {
        let output = one_line(&format!("{} {}", run.errors.text(), run.output.text()));
        return Err(format!("`{line}` failed: {}", output.trim()).into());
    }
    Ok(run.output.text())
}

/// Repeats `attempt` until it succeeds. After [`WAIT_TIMEOUT`], returns its last error.
pub(super) async fn retry<T>(attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    retry_for(WAIT_TIMEOUT, attempt).await
}

pub(super) async fn retry_for<T>(
    timeout: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        let result = attempt().await;
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
