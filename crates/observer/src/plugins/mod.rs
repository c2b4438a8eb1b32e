//! Runs storage plugins: programs in the plugin directory that list storage components
//! (`docs/reference/storage-plugins.md`).

pub mod output;

use std::collections::BTreeSet;
use std::collections::HashSet;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;
use std::{fs, io};

use coordinatool_observer_api::source_name::PLUGIN_PREFIX;
use coordinatool_observer_api::storage::ComponentList;
use coordinatool_system::plugin::{check_permissions, is_plugin, not_started};
use coordinatool_system::program;
use coordinatool_system::program::{Keep, Output, RunError, Running};
use serde_json::json;

use self::output::OutputError;
use crate::component;
use crate::metrics::Metrics;
use crate::sources::Reading;

/// Delay between the end of one plugin run and the start of the next.
pub const PERIOD: Duration = Duration::from_secs(60);
/// Limit for a plugin's standard output.
const MAX_OUTPUT_BYTES: usize = 8 << 20;
/// Only this many bytes from the end of a plugin's standard error are kept for the error message.
const MAX_STDERR_BYTES: usize = 400;

/// The reason why a plugin has returned no components.
#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    /// The plugin's permissions are unsafe, or it cannot be executed.
    #[error(transparent)]
    NotStarted(coordinatool_base::error::Error),
    /// `last_line` is from the plugin's standard error.
    #[error("{failure}{}", .last_line.as_ref().map(|line| format!(": {line}")).unwrap_or_default())]
    Failed { failure: Failure, last_line: Option<String> },
    #[error(transparent)]
    InvalidOutput(#[from] OutputError),
}

/// The way in which a running plugin has failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("{0}")]
    Exited(ExitStatus),
    #[error(transparent)]
    Run(RunError),
    #[error("timed out after {} s", .0.as_secs())]
    TimedOut(Duration),
}

/// Returns the source name for the plugin `name`.
pub fn source(name: &str) -> String {
    format!("{PLUGIN_PREFIX}{name}")
}

/// Returns the names of the plugins in a directory. The result is empty if the directory does not exist.
///
/// # Errors
/// Fails if the directory cannot be read.
pub fn names(folder: &Path) -> io::Result<BTreeSet<String>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        entries => entries?,
    };

    let mut names = BTreeSet::new();
    for entry in entries {
        let entry = entry?;
        if let Ok(name) = entry.file_name().into_string()
            && is_plugin(&name)
            && !entry.path().is_dir()
        {
            names.insert(name);
        }
    }
    Ok(names)
}

/// Runs a plugin and returns its components. Does not return before the process has exited, so that two
/// instances never run at the same time.
///
/// # Errors
/// Fails if the plugin cannot be started, fails, times out or prints invalid output.
pub async fn query(path: &Path, deadline: Duration) -> Result<Reading, PluginError> {
    let components = output::parse(&run(path, deadline).await?)?;
    let source = source(&path.file_name().unwrap_or_default().to_string_lossy());
    let mut metrics = Metrics::default();
    // A plugin's volumes are those components that a server can find by their WWID, and that nothing is built on.
    let parts: HashSet<_> = components.iter().flat_map(|component| &component.depends_on).collect();
    component::measure(
        &components,
        &source,
        |one| one.wwid.is_some() && !parts.contains(&one.id),
        &mut metrics,
    );
    Ok(Reading { facts: json!(ComponentList { components }), metrics })
}

/// Sends the request `list` to a plugin, and returns its standard output.
///
/// Refuses a plugin with unsafe permissions. After a failure or at the `deadline`, kills the plugin's process
/// group. It then waits until the plugin has exited, however long that takes.
async fn run(path: &Path, deadline: Duration) -> Result<Vec<u8>, PluginError> {
    check_permissions(path).map_err(|error| PluginError::NotStarted(error.into()))?;
    let request = json!({"version": 1, "action": "list", "host": coordinatool_system::hostname()});
    let request = format!("{request}\n");

    // With a process group of its own, the plugin can be killed together with the programs that it runs.
    let mut command = program::command(path);
    command.process_group(0).env_remove("NOTIFY_SOCKET");
    let mut running = Running::start(&mut command, request.as_bytes())
        .map_err(|error| PluginError::NotStarted(not_started(error).into()))?;

    let mut stdout = Output::new(Keep::All(MAX_OUTPUT_BYTES));
    let mut stderr = Output::new(Keep::Last(MAX_STDERR_BYTES));
    let completion = async {
        running.communicate(&mut stdout, &mut stderr).await?;
        running.wait().await
    };
    let failure = match tokio::time::timeout(deadline, completion).await {
        Ok(Ok(status)) if status.success() => return Ok(stdout.bytes()),
        Ok(Ok(status)) => Failure::Exited(status),
        Ok(Err(error)) => Failure::Run(error),
        Err(_) => Failure::TimedOut(deadline),
    };

    // Wait even after the kill, so that the next run cannot overlap this one.
    running.kill_group();
    let _ = running.wait().await;
    let last_line = stderr.text().lines().map(str::trim).rfind(|line| !line.is_empty()).map(str::to_owned);
    Err(PluginError::Failed { failure, last_line })
}
