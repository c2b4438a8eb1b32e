//! Loads the configuration at startup and on reload.

use std::path::Path;
use std::sync::Arc;

use coordinatool_ha_api::ids::CommandId;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config;
use coordinatool_ha_model::config::Loaded;
use coordinatool_http::envelope::Problem;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::handle::Manager;
use crate::configuration::{ChangeRequest, FileSet, SentFiles, invalid};

/// The result of a reload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Reloaded {
    /// The changes, one per line.
    pub difference: Vec<String>,
    /// Possible errors that do not prevent the reload.
    pub warnings: Vec<String>,
    /// The id of the command that applies the changes. `None` for a dry run.
    pub command: Option<CommandId>,
    /// The actions that result from the changes.
    pub consequences: Vec<String>,
}

/// Reads a configuration file and the `ha.d` directory next to it.
///
/// # Errors
/// Returns one line for each problem in the files.
pub fn load(file: &Path) -> Result<Loaded, Vec<String>> {
    FileSet::read(file)?.load()
}

/// Runs [`load`] on a thread that is allowed to block.
pub async fn read(file: &Path) -> Result<Loaded, Vec<String>> {
    let path = file.to_owned();
    tokio::task::spawn_blocking(move || load(&path)).await.map_err(|error| vec![error.to_string()])?
}

/// Reads the configuration again and applies it to the running manager. `file` must be the manager's own
/// main file.
///
/// # Errors
/// Returns all problems. The active configuration is then unchanged.
pub async fn reload(
    manager: &Manager,
    file: &Path,
    by: String,
    reason: Option<String>,
    dry_run: bool,
) -> Result<Reloaded, Vec<String>> {
    if manager.versions().is_ok_and(|versions| versions.files.path != file) {
        return Err(vec![format!(
            "cannot reload {}: this is not the configuration file that the manager was started with",
            file.display()
        )]);
    }
    let change = ChangeRequest { by, reason, dry_run, force: false };
    reload_files(manager, None, change).await.map_err(|problem| problem.errors)
}

/// Applies the files that a standby has sent, or else this manager's own.
pub(crate) async fn reload_files(
    manager: &Manager,
    sent: Option<Arc<SentFiles>>,
    change: ChangeRequest,
) -> Result<Reloaded, Problem> {
    let versions = manager.versions()?;
    let old = manager.config().await?;
    let source_note = versions.source_note(sent.as_deref());
    let proposal = versions.read_proposal(sent, old.clone()).await?;
    let difference = config::difference(&old, &proposal.config);
    let mut warnings = proposal.warnings.clone();

    let answer =
        versions.apply(manager.clone(), proposal, change, |config| Command::Reload { config }).await?;
    let mut accepted = answer.map_err(|refusal| invalid(vec![refusal.denied.message]))?;

    // `source_note` names the files that the reload has used, and the operator must see it. Except in a dry
    // run, add the note to the consequences, because `ctool ha reload -y` prints nothing else.
    let notes = if accepted.command.is_some() { &mut accepted.consequences } else { &mut warnings };
    notes.extend(source_note);
    Ok(Reloaded { difference, warnings, command: accepted.command, consequences: accepted.consequences })
}
