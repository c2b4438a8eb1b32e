//! Prints the versions of the configuration, and their differences.

use coordinatool_cli_common::console::{print_error, say};
use coordinatool_cli_common::text::{moment, one_line};
use coordinatool_ha_api::command::Accepted;
use coordinatool_ha_model::config::replication::{FilesDifference, Version};
use serde::Deserialize;

pub(crate) fn heading(Version { version, at, by, reason, host, .. }: &Version) -> String {
    let reason = reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    one_line(&format!("version {version}, {}, loaded on {host} by {by}{reason}", moment(*at)))
}

pub(crate) fn print_changes(changes: &[String]) {
    changes.iter().for_each(|change| say(&format!("  {}", one_line(change))));
}

/// Prints how a manager's files differ from the configuration in force.
pub(crate) fn print_difference(FilesDifference { version, host, file, changes, undone }: &FilesDifference) {
    let files = one_line(&format!("{file} and ha.d on {host}"));
    if changes.is_empty() {
        return say(&format!("{files} match the configuration in force (version {version})"));
    }

    say(&format!("loading {files} would change the configuration in force (version {version}):"));
    print_changes(changes);

    if !undone.is_empty() {
        say(&format!(
            "the files are not based on version {version}, which is in force. The manager refuses to reload \
             them, because that would undo these newer changes:"
        ));
        print_changes(undone);
        say("run `ctool ha config pull` to update the files, or `ctool ha config push` to load them anyway");
    }
}

/// The manager's response to a dry run of `reload`.
#[derive(Debug, Deserialize)]
pub(crate) struct ReloadPreview {
    /// One line for each change that the reload would make.
    #[serde(default, rename = "difference")]
    pub changes: Vec<String>,
    #[serde(default)]
    warnings: Vec<String>,
    #[serde(flatten)]
    accepted: Accepted,
}

impl ReloadPreview {
    pub(crate) fn print(&self) {
        for warning in &self.warnings {
            print_error(&format!("warning: {warning}"));
        }

        for line in &self.changes {
            say(&one_line(line));
        }
        if self.changes.is_empty() {
            say("the configuration is unchanged");
        }

        for consequence in &self.accepted.consequences {
            say(&format!("would: {}", one_line(consequence)));
        }
    }
}
