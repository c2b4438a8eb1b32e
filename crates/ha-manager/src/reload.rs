//! Loads the configuration at startup and on reload.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use coordinatool_ha_io::config_files;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config;
use coordinatool_ha_model::config::Loaded;
use coordinatool_ha_model::ids::CommandId;
use coordinatool_system::files::read_whole;
use serde::{Deserialize, Serialize};

use super::handle::{Manager, Order};

const MAX_CONFIG_BYTES: u64 = 16 << 20;

/// The result of a reload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    let shown = file.display().to_string();
    let read = read_whole(file, MAX_CONFIG_BYTES).and_then(|bytes| {
        let text =
            String::from_utf8(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        Ok((text, file.metadata()?.permissions().mode()))
    });
    let (text, mode) = read.map_err(|error| vec![format!("cannot read {shown}: {error}")])?;
    let loaded = config_files::load(&text, file);
    let mut loaded =
        loaded.map_err(|problems| problems.iter().map(ToString::to_string).collect::<Vec<_>>())?;
    loaded.warnings.extend(config::check_mode(&loaded, mode));
    Ok(loaded)
}

/// Runs [`load`] on a thread that is allowed to block.
pub async fn read(file: &Path) -> Result<Loaded, Vec<String>> {
    let path = file.to_owned();
    tokio::task::spawn_blocking(move || load(&path)).await.map_err(|error| vec![error.to_string()])?
}

/// Reads the configuration again and applies it to the running manager.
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
    let loaded = read(file).await?;
    let old = manager.config().await.map_err(|error| vec![error.to_string()])?;
    let difference = config::difference(&old, &loaded.config);
    let command = Command::Reload { config: Box::new(loaded.config) };
    let answer = manager.order(Order { command, by, reason, dry_run }).await;
    let accepted = answer.map_err(|error| vec![error.to_string()])?.map_err(|denied| vec![denied.message])?;
    // Name the file that was read: the operator may be logged in on a standby, which has a different file.
    let source_note = old.settings.etcd.map(|_| {
        format!(
            "the configuration was read from {} on the leader, {}",
            file.display(),
            coordinatool_system::hostname()
        )
    });
    let warnings = loaded.warnings.iter().map(ToString::to_string).chain(source_note).collect();
    Ok(Reloaded { difference, warnings, command: accepted.command, consequences: accepted.consequences })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_configuration_is_rejected_instead_of_truncated() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(MAX_CONFIG_BYTES + 1).unwrap();
        let problems = load(file.path()).map(|_| ()).unwrap_err();
        assert!(problems[0].contains("longer than 16777216 bytes"), "{problems:?}");
    }
}
