//! Runs storage plugins: programs in the plugin directory that list storage components
//! (`docs/web/storage-plugins.md`).

pub mod answer;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use coordinatool_system::plugin::{check_permissions, is_plugin, not_started};
use coordinatool_system::program;
use coordinatool_system::program::{Keep, Output, Running};
use serde_json::json;

use crate::metrics::Metrics;
use crate::sources::Reading;

/// Delay between the end of one plugin run and the start of the next.
pub const PERIOD: Duration = Duration::from_secs(60);
/// Limit for a plugin's standard output.
const MAX_OUTPUT_BYTES: usize = 8 << 20;
/// Only this many bytes from the end of a plugin's standard error are kept for the error message.
const MAX_STDERR_BYTES: usize = 400;

/// Returns the source name for the plugin `name`.
pub fn source(name: &str) -> String {
    format!("plugin:{name}")
}

/// Returns the names of the plugins in a directory. The result is empty if the directory does not exist.
///
/// # Errors
/// Fails if the directory cannot be read.
pub fn names(folder: &Path) -> io::Result<BTreeSet<String>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        entries => entries?.flatten().filter(|entry| !entry.path().is_dir()),
    };
    Ok(entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .filter(|name| is_plugin(name))
        .collect())
}

/// Runs a plugin and returns its components. Does not return before the process has exited, so that two
/// instances never run at the same time.
///
/// # Errors
/// Fails if the plugin cannot be started, fails, times out or prints invalid output.
pub async fn query(path: &Path, deadline: Duration) -> Result<Reading, String> {
    let components = answer::parse(&run(path, deadline).await?)?;
    let source = source(&path.file_name().unwrap_or_default().to_string_lossy());
    let mut metrics = Metrics::default();
    components.iter().for_each(|component| component.measure(&source, &mut metrics));
    Ok(Reading { facts: json!({ "components": components }), metrics })
}

async fn run(path: &Path, deadline: Duration) -> Result<Vec<u8>, String> {
    check_permissions(path)?;
    let request = json!({"version": 1, "action": "list", "host": coordinatool_system::hostname()});
    let request = format!("{request}\n");
    let mut command = program::command(path);
    command.process_group(0).env_remove("NOTIFY_SOCKET");
    let mut running = Running::start(&mut command, request.as_bytes()).map_err(not_started)?;
    let mut answer = Output::new(Keep::All(MAX_OUTPUT_BYTES));
    let mut error_output = Output::new(Keep::Last(MAX_STDERR_BYTES));
    let whole = async {
        running.communicate(&mut answer, &mut error_output).await?;
        running.wait().await
    };
    let failure = match tokio::time::timeout(deadline, whole).await {
        Ok(Ok(status)) if status.success() => return Ok(answer.bytes()),
        Ok(Ok(status)) => status.to_string(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("timed out after {} s", deadline.as_secs()),
    };
    running.kill_group();
    let _ = running.wait().await;
    Err(match error_output.text().lines().rfind(|line| !line.trim().is_empty()) {
        Some(last) => format!("{failure}: {}", last.trim()),
        None => failure,
    })
}
