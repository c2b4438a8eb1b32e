//! Storage plugins: programs in a folder that list components (`docs/storage.md`).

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

/// How long after one answer a plugin is asked again.
pub const PERIOD: Duration = Duration::from_secs(60);
/// No answer is longer, in bytes.
const MAX_ANSWER: usize = 8 << 20;
/// So many of the last bytes of its standard error are told.
const SAID: usize = 400;

/// The name of a plugin among the sources.
pub fn source(name: &str) -> String {
    format!("plugin:{name}")
}

/// The names of the plugins in a folder. None if that is not there.
///
/// # Errors
/// When it cannot be read.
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

/// Asks a plugin for its components. Returns only when its process is gone, so that no second one is started beside it.
///
/// # Errors
/// Says what is wrong with it or its answer.
pub async fn ask(path: &Path, deadline: Duration) -> Result<Reading, String> {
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
    let mut answer = Output::new(Keep::All(MAX_ANSWER));
    let mut said = Output::new(Keep::Last(SAID));
    let whole = async {
        running.communicate(&mut answer, &mut said).await?;
        running.wait().await
    };
    let failure = match tokio::time::timeout(deadline, whole).await {
        Ok(Ok(status)) if status.success() => return Ok(answer.bytes()),
        Ok(Ok(status)) => status.to_string(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {} s", deadline.as_secs()),
    };
    running.kill_group();
    let _ = running.wait().await;
    Err(match said.text().lines().rfind(|line| !line.trim().is_empty()) {
        Some(last) => format!("{failure}: {}", last.trim()),
        None => failure,
    })
}
