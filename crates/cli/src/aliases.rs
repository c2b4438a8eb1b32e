//! The top-level verbs of earlier releases, such as `coordinatool-client movers`.
//!
//! Each is translated to a command of the [`tree`], so both forms run the same code. They are parsed separately
//! from the tree, so that help and typo suggestions show only the current forms. The older spellings below `ha`
//! are hidden subcommands of that noun.

use std::ffi::{OsStr, OsString};
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use coordinatool_cli_common::console::usage;
use coordinatool_cli_common::remote::RemoteOptions;

use crate::files::commands::FileCommand;
use crate::files::options::{ArchiveOptions, AskOptions, ReleaseOptions, WaitOptions};
use crate::hsm::commands::{DaemonCommand, MoverCommand, RequestCommand};
use crate::hsm::options::{
    CancelOptions, DrainOptions, EventsOptions, ExplainOptions, HistoryOptions, LettersOptions, LimitOptions,
    MoverOptions, Place, Plain, ReconcileOptions, RequestsOptions, ResumeOptions, RetryOptions, RoomOptions,
    StatusOptions, TopOptions,
};
use crate::hsm::{Daemon, Run, WithDaemon};
use crate::router::Program;
use crate::{complete, tree};

/// The hidden subcommands of `ha` that are also accepted without the word `ha`.
pub const HA_VERBS: &[&str] = if cfg!(feature = "ha") { &["ca", "param", "storage"] } else { &[] };

/// A command line that starts with an older HSM verb.
#[derive(Debug, Clone, Parser)]
#[command(name = "coordinatool-client", max_term_width = 110, disable_help_subcommand = true)]
pub struct Options {
    #[command(flatten)]
    pub place: Place,
    #[command(flatten)]
    pub remote: RemoteOptions,
    #[command(subcommand)]
    pub command: Command,
}

/// The older HSM verbs.
#[derive(Debug, Clone, Subcommand)]
pub enum Command {
    /// Alias of `ctool hsm status`
    Status(StatusOptions),
    /// Alias of `ctool file explain`
    Explain(ExplainOptions),
    /// Alias of `ctool request history`
    History(HistoryOptions),
    /// Alias of `ctool hsm top`
    Top(TopOptions),
    /// Alias of `ctool hsm events`
    Events(EventsOptions),
    /// Alias of `ctool request list`
    Requests(RequestsOptions),
    /// Alias of `ctool mover list`
    Movers(Plain),
    /// Alias of `ctool hsm capacity`
    Room(RoomOptions),
    /// Alias of `ctool request cancel`
    Cancel(CancelOptions),
    /// Alias of `ctool mover drain`
    Drain(DrainOptions),
    /// Alias of `ctool mover undrain`
    Undrain(MoverOptions),
    /// Alias of `ctool mover limit`
    Limit(LimitOptions),
    /// Alias of `ctool file archive`
    Archive(ArchiveOptions),
    /// Alias of `ctool file restore`
    Restore(AskOptions),
    /// Alias of `ctool file wait`
    Wait(WaitOptions),
    /// Alias of `ctool file release`, or of `ctool mover unquarantine` for a single word that has no slash and
    /// is not a Lustre file
    Release(ReleaseOptions),
    /// Alias of `ctool file remove`
    Remove(AskOptions),
    /// Alias of `ctool hsm resume`
    Resume(ResumeOptions),
    /// Alias of `ctool request failed`
    DeadLetters(Plain),
    /// Alias of `ctool request retry`
    Retry(RetryOptions),
    /// Alias of `ctool request forget`
    Forget(LettersOptions),
    /// Alias of `ctool hsm reconcile`
    Reconcile(ReconcileOptions),
    /// Alias of `ctool completion`
    Completion { shell: clap_complete::Shell },
}

impl From<Options> for tree::Command {
    fn from(Options { place, remote, command }: Options) -> Self {
        let daemon = Daemon { place, remote };
        let file = |command| Self::File(WithDaemon { daemon: daemon.clone(), command });
        let request = |command| Self::Request(WithDaemon { daemon: daemon.clone(), command });
        let mover = |command| Self::Mover(WithDaemon { daemon: daemon.clone(), command });
        let hsm = |command| Self::Hsm(WithDaemon { daemon: daemon.clone(), command });
        match command {
            Command::Archive(options) => file(FileCommand::Archive(options)),
            Command::Restore(options) => file(FileCommand::Restore(options)),
            Command::Remove(options) => file(FileCommand::Remove(options)),
            Command::Wait(options) => file(FileCommand::Wait(options)),
            Command::Explain(options) => file(FileCommand::Explain(options)),
            Command::Release(options) => match options.mover() {
                Some(options) => mover(MoverCommand::Unquarantine(options)),
                None => file(FileCommand::Release(options)),
            },
            Command::Requests(options) => request(RequestCommand::List(options)),
            Command::DeadLetters(options) => request(RequestCommand::Failed(options)),
            Command::History(options) => request(RequestCommand::History(options)),
            Command::Cancel(options) => request(RequestCommand::Cancel(options)),
            Command::Retry(options) => request(RequestCommand::Retry(options)),
            Command::Forget(options) => request(RequestCommand::Forget(options)),
            Command::Movers(options) => mover(MoverCommand::List(options)),
            // The older form has always succeeded for a mover that is not connected.
            Command::Drain(options) => {
                mover(MoverCommand::Drain(DrainOptions { allow_absent: true, ..options }))
            }
            Command::Undrain(options) => mover(MoverCommand::Undrain(options)),
            Command::Limit(options) => mover(MoverCommand::Limit(options)),
            Command::Status(options) => hsm(DaemonCommand::Status(options)),
            Command::Top(options) => hsm(DaemonCommand::Top(options)),
            Command::Events(options) => hsm(DaemonCommand::Events(options)),
            Command::Resume(options) => hsm(DaemonCommand::Resume(options)),
            Command::Room(options) => hsm(DaemonCommand::Capacity(options)),
            Command::Reconcile(options) => hsm(DaemonCommand::Reconcile(options)),
            Command::Completion { shell } => Self::Completion(complete::Options { shell, program: None }),
        }
    }
}

/// Returns the name and description of each older HSM verb.
pub fn hsm_verbs() -> Vec<(String, String)> {
    let about = |verb: &clap::Command| verb.get_about().map(ToString::to_string).unwrap_or_default();
    Options::command().get_subcommands().map(|verb| (verb.get_name().to_owned(), about(verb))).collect()
}

pub fn is_hsm_verb(word: &OsStr) -> bool {
    word.to_str().is_some_and(Command::has_subcommand)
}

/// Parses `args`, which start with an older HSM verb.
pub(crate) fn parse_hsm_verb(program: Program, args: &[OsString]) -> Result<tree::Command, clap::Error> {
    let parser = Options::command().bin_name(program.name()).no_binary_name(true);
    Ok(Options::from_arg_matches(&parser.try_get_matches_from(args)?)?.into())
}

/// Parses `args`, which start with one of [`HA_VERBS`].
pub(crate) fn parse_ha_verb(program: Program, args: &[OsString]) -> Result<tree::Command, clap::Error> {
    tree::parse(program, &[&["ha".into()], args].concat())
}

// The items below are not used by the programs. They exist because earlier releases exported them.

/// Runs an older HSM verb. `args` starts with the program name.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    let args: Vec<OsString> = args.skip(1).collect();
    parse_hsm_verb(Program::Client, &args).map_or_else(|error| usage(&error), tree::Command::run)
}

/// Runs a verb that sends requests to Lustre or waits for them. Returns `None` for any other verb.
pub fn run_file_verb(options: &Options) -> Option<Run> {
    match options.clone().into() {
        tree::Command::File(WithDaemon { command: FileCommand::Explain(_), .. }) => None,
        tree::Command::File(WithDaemon { daemon, command }) => Some(command.run(&daemon)),
        _ => None,
    }
}

/// Returns the completion script of `coordinatool-client`.
pub fn completion(shell: clap_complete::Shell) -> String {
    complete::script(shell, Program::Client.name())
}

impl Command {
    /// Returns the FIDs and paths that a verb passes to the daemon.
    pub fn files(&self) -> &[String] {
        match self {
            Self::Explain(options) => &options.files,
            Self::History(options) => options.file.as_slice(),
            Self::Events(options) => options.file.as_slice(),
            Self::Requests(options) => &options.which.files,
            Self::Cancel(options) => &options.which.files,
            Self::Retry(options) => &options.letters.which.files,
            Self::Forget(options) => &options.which.files,
            _ => &[],
        }
    }
}
