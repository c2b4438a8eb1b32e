//! Names and functions that earlier releases exported, and that the programs do not use.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use coordinatool_cli_common::console::usage;

use crate::connection::Connection;
use crate::options::aliases;
use crate::options::common::WithDaemon;
use crate::options::files::{FileAction, FileCommand};
use crate::options::program::Program;
use crate::options::tree::{Command, Parsed, PskCommand};
use crate::outcome::CommandResult;
use crate::{complete, dispatch, files, router};

pub use crate::connection::ServerTransport as Way;
pub use crate::hsm::selection::{resolve_fid as file, resolve_uid as user, url_query as query};
pub use crate::settings::SettingsSource as Surroundings;

/// Runs an older HSM verb. `args` starts with the program name.
pub fn hsm_main(args: impl Iterator<Item = OsString>) -> ExitCode {
    let args: Vec<OsString> = args.skip(1).collect();
    let run = |parsed: Parsed| dispatch::run(parsed.command, &args);
    aliases::parse_hsm_verb(Program::Client, &args).map_or_else(|error| usage(&error), run)
}

/// Runs `coordinatool-client ha`. The first of `args` is ignored.
#[cfg(feature = "ha")]
pub fn ha_main(args: impl Iterator<Item = OsString>) -> ExitCode {
    run_noun("ha", args)
}

/// Runs `coordinatool-client psk`. The first of `args` is ignored.
pub fn psk_main(args: impl Iterator<Item = OsString>) -> ExitCode {
    run_noun("psk", args)
}

fn run_noun(noun: &str, args: impl Iterator<Item = OsString>) -> ExitCode {
    router::run(Program::Client, std::iter::once(noun.into()).chain(args.skip(1)).collect())
}

/// Returns the clap definition of `psk`.
pub fn psk_command() -> clap::Command {
    PskCommand::augment_subcommands(clap::Command::new("psk"))
}

/// Runs a verb that sends requests to Lustre or waits for them. Returns `None` for any other verb.
pub fn run_file_verb(options: &aliases::Options) -> Option<CommandResult> {
    match options.clone().into() {
        Command::File(WithDaemon { command: FileCommand::Explain(_), .. }) => None,
        Command::File(WithDaemon { daemon, command }) => Some(files::run(command, &daemon)),
        _ => None,
    }
}

impl Connection {
    /// Returns the timeout for a pending reply.
    pub fn patience(&self) -> Duration {
        self.reply_timeout()
    }
}

impl FileAction {
    /// Returns the action's verb and its past participle, for messages.
    pub fn words(self) -> (&'static str, &'static str) {
        (self.verb(), self.past_participle())
    }
}

/// Returns the completion script of `coordinatool-client`.
pub fn completion(shell: clap_complete::Shell) -> String {
    complete::script(shell, Program::Client.name())
}
