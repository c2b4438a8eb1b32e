//! The top-level verbs of earlier releases, such as `coordinatool-client movers`.
//!
//! Each is translated to a command of the [`tree`], so both forms run the same code. They are parsed
//! separately from the tree, so that help and typo suggestions show only the current forms. The older
//! spellings below `ha` are hidden subcommands of that noun.

use std::ffi::{OsStr, OsString};

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use coordinatool_cli_common::prompt::{has_yes_option, yes_option};
use coordinatool_cli_common::remote::RemoteOptions;

use super::common::{DaemonOptions, JsonOption, LocalDaemon, WithDaemon};
use super::files::{ArchiveOptions, FileCommand, ReleaseOptions, RestoreOptions, SubmitOptions, WaitOptions};
use super::hsm::{
    CancelOptions, CapacityOptions, DrainOptions, EventsOptions, ExplainOptions, FailedRequestsOptions,
    HistoryOptions, LimitOptions, MoverOptions, ReconcileOptions, RequestsOptions, ResumeOptions,
    RetryOptions, StatusOptions, TopOptions,
};
use super::hsm_verbs::{DaemonCommand, MoverCommand, RequestCommand};
use super::program::Program;
use super::tree::{self, CompletionOptions, Parsed};

/// The hidden subcommands of `ha` that are also accepted without the word `ha`.
pub const HA_VERBS: &[&str] = if cfg!(feature = "ha") { &["ca", "param", "storage"] } else { &[] };

/// A command line that starts with an older HSM verb.
#[derive(Debug, Clone, Parser)]
#[command(name = "coordinatool-client", max_term_width = 110, disable_help_subcommand = true)]
pub struct Options {
    #[command(flatten)]
    pub place: LocalDaemon,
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
    Movers(JsonOption),
    /// Alias of `ctool hsm capacity`
    Room(CapacityOptions),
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
    Restore(SubmitOptions),
    /// Alias of `ctool file wait`
    Wait(WaitOptions),
    /// Alias of `ctool file release`, or of `ctool mover unquarantine` for a single word that has no slash
    /// and is not a Lustre file
    Release(ReleaseOptions),
    /// Alias of `ctool file remove`
    #[command(arg = yes_option())]
    Remove(SubmitOptions),
    /// Alias of `ctool hsm resume`
    Resume(ResumeOptions),
    /// Alias of `ctool request failed`
    DeadLetters(JsonOption),
    /// Alias of `ctool request retry`
    Retry(RetryOptions),
    /// Alias of `ctool request forget`
    #[command(arg = yes_option())]
    Forget(FailedRequestsOptions),
    /// Alias of `ctool hsm reconcile`
    Reconcile(ReconcileOptions),
    /// Alias of `ctool completion`
    Completion { shell: clap_complete::Shell },
}

impl From<Options> for tree::Command {
    /// Translates an older verb to the current command.
    fn from(Options { place: local_daemon, remote, command }: Options) -> Self {
        let daemon = DaemonOptions { place: local_daemon, remote };
        let file = |command| Self::File(WithDaemon { daemon: daemon.clone(), command });
        let request = |command| Self::Request(WithDaemon { daemon: daemon.clone(), command });
        let mover = |command| Self::Mover(WithDaemon { daemon: daemon.clone(), command });
        let hsm = |command| Self::Hsm(WithDaemon { daemon: daemon.clone(), command });

        match command {
            Command::Archive(options) => file(FileCommand::Archive(options)),
            Command::Restore(submit) => file(FileCommand::Restore(RestoreOptions { submit, dry_run: false })),
            Command::Remove(options) => file(FileCommand::Remove(options)),
            Command::Wait(options) => file(FileCommand::Wait(options)),
            Command::Explain(options) => file(FileCommand::Explain(options.into())),
            // The older `release` has two meanings: it ends a mover's quarantine, or it releases files.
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
            // The older `drain` and `undrain` must still succeed if the mover is not connected, as in earlier
            // releases.
            Command::Drain(options) => {
                mover(MoverCommand::Drain(DrainOptions { allow_absent: true, ..options }))
            }
            Command::Undrain(options) => mover(MoverCommand::Undrain { mover: options, allow_absent: true }),
            Command::Limit(options) => mover(MoverCommand::Limit(options)),

            Command::Status(options) => hsm(DaemonCommand::Status(options)),
            Command::Top(options) => hsm(DaemonCommand::Top(options)),
            Command::Events(options) => hsm(DaemonCommand::Events(options)),
            Command::Resume(options) => hsm(DaemonCommand::Resume(options)),
            Command::Room(options) => hsm(DaemonCommand::Capacity(options)),
            Command::Reconcile(options) => hsm(DaemonCommand::Reconcile(options)),

            Command::Completion { shell } => Self::Completion(CompletionOptions { shell, program: None }),
        }
    }
}

/// Returns the name and description of each older HSM verb.
pub fn hsm_verbs() -> Vec<(String, String)> {
    let about = |verb: &clap::Command| verb.get_about().map(ToString::to_string).unwrap_or_default();
    Options::command().get_subcommands().map(|verb| (verb.get_name().to_owned(), about(verb))).collect()
}

/// Returns every word that can start a command: the nouns of the tree, and the aliases.
pub(super) fn command_names() -> Vec<String> {
    let tree = tree::command(Program::Client);
    let nouns = tree.get_subcommands().map(|noun| noun.get_name().to_owned());
    let hsm_verbs = hsm_verbs().into_iter().map(|(name, _)| name);
    nouns.chain(hsm_verbs).chain(HA_VERBS.iter().map(ToString::to_string)).collect()
}

pub fn is_hsm_verb(word: &OsStr) -> bool {
    word.to_str().is_some_and(Command::has_subcommand)
}

/// Parses `args`, which start with an older HSM verb.
pub(crate) fn parse_hsm_verb(program: Program, args: &[OsString]) -> Result<Parsed, clap::Error> {
    let parser = Options::command().bin_name(program.name()).no_binary_name(true);
    let matches = parser.try_get_matches_from(args)?;
    let command = Options::from_arg_matches(&matches)?.into();
    Ok(Parsed { command, is_confirmed: has_yes_option(&matches) })
}

/// Parses `args`, which start with one of [`HA_VERBS`].
pub(crate) fn parse_ha_verb(program: Program, args: &[OsString]) -> Result<Parsed, clap::Error> {
    tree::parse(program, &[&["ha".into()], args].concat())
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
