//! The destructive commands that prompt only if a person has typed them.
//!
//! Earlier releases ran these commands without a prompt, so in a script they must still run without one.
//! Commands that have always prompted, such as `ctool fs stop`, do that themselves, and need `--yes` in a
//! script.

#[cfg(feature = "ha")]
use coordinatool_cli_ha::options::{Command as HaCommand, Hosts, PowerAction, Target};

use crate::options::common::WithDaemon;
use crate::options::files::FileCommand;
use crate::options::hsm_verbs::RequestCommand;
use crate::options::tree::Command;

/// Returns the question to ask before a command runs, if it is destructive.
pub(crate) fn question(command: &Command) -> Option<String> {
    match command {
        Command::File(WithDaemon { command: FileCommand::Remove(options), .. }) => {
            // As with rm(1), the files that the command line names need no prompt.
            let names_each_file = !options.which.recursive && options.which.from_file.is_empty();
            if names_each_file {
                return None;
            }
            Some("Delete the archive's copies of all selected files?".to_owned())
        }
        Command::Request(WithDaemon { command: RequestCommand::Forget(options), .. }) if options.all => {
            Some("Forget all failed requests, so that they can no longer be retried?".to_owned())
        }
        #[cfg(feature = "ha")]
        Command::Ha(options) => ha_question(&options.command),
        _ => None,
    }
}

#[cfg(feature = "ha")]
fn ha_question(command: &HaCommand) -> Option<String> {
    match command {
        HaCommand::Fence { hosts: Hosts { hosts, acting }, .. } if !acting.dry_run => {
            Some(format!("Power off {}, and start its resource groups elsewhere?", hosts.join(", ")))
        }
        HaCommand::Power { action: PowerAction::Off, hosts: Hosts { hosts, acting } } if !acting.dry_run => {
            Some(format!("Power off {}?", hosts.join(", ")))
        }
        HaCommand::Stop(Target { target, acting }) if !acting.dry_run => {
            Some(format!("Stop {target} and its dependents, until they are started again?"))
        }
        _ => None,
    }
}
