//! The subcommands of `coordinatool-client` about requests: `explain`, `cancel`, `top` and the like.
//!
//! They ask the daemon's API ([`which_daemon`] says where) and nothing else. [`selection`] turns words into what the API takes,
//! [`questions`] and [`live`] show, [`orders`] does. What the C client has is not here: options without a subcommand.

pub mod events;
pub mod live;
pub mod options;
pub mod orders;
pub mod questions;
pub mod reconcile;
pub mod record;
pub mod render;
pub mod room;
pub mod selection;
pub mod which_daemon;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};
use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::{complain, print, run_async, usage};
use coordinatool_http_client::address::HSM_PORT;

use self::options::{Command, Options};
use super::complete;
use crate::files;

/// How a subcommand ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// 0.
    Done,
    /// 1: it failed, was refused, or there is no daemon. What is wrong was said.
    Failed,
    /// 2: it was called wrongly, or there is nobody to ask.
    Usage,
    /// 3: nothing was found that fits.
    Nothing,
    /// 124, as `timeout` has it: the time was over before the end.
    TimedOut,
    /// 130: Ctrl-C.
    Interrupted,
}

impl From<Outcome> for ExitCode {
    fn from(outcome: Outcome) -> ExitCode {
        ExitCode::from(match outcome {
            Outcome::Done => 0,
            Outcome::Failed => 1,
            Outcome::Usage => 2,
            Outcome::Nothing => 3,
            Outcome::TimedOut => 124,
            Outcome::Interrupted => 130,
        })
    }
}

/// Why a subcommand cannot go on.
#[derive(Debug)]
pub enum Stop {
    /// Called wrongly.
    Usage(String),
    /// Anything else.
    Failed(String),
}

impl From<ApiError> for Stop {
    fn from(error: ApiError) -> Self {
        Self::Failed(match error {
            ApiError::NoManager { socket, why } => format!(
                "no coordinatool daemon listens on {}: {why} (is it running? --socket PATH, --fs NAME or --server HOST \
                 choose another)",
                socket.display()
            ),
            ApiError::Forbidden { socket, why } => format!(
                "cannot reach the daemon on {}: {why}; the socket is for its owner, root as a rule, and for `api_group`",
                socket.display()
            ),
            ApiError::Lost(why) => format!("lost the daemon: {why}"),
            ApiError::Strange(why) => format!("the daemon's answer cannot be read: {why}"),
            refused @ ApiError::Refused { .. } => refused.to_string(),
        })
    }
}

/// How a subcommand ended, or why it could not.
pub(super) type Run = Result<Outcome, Stop>;

/// Prints as JSON, for programs.
pub(super) fn print_json(value: &impl serde::Serialize) -> Result<(), Stop> {
    let text = serde_json::to_string_pretty(value).map_err(|error| Stop::Failed(error.to_string()))?;
    print(&(text + "\n"));
    Ok(())
}

/// What an answer says that is also shown as it came.
fn read_answer<T: serde::de::DeserializeOwned>(answer: &serde_json::Value) -> Result<T, Stop> {
    T::deserialize(answer).map_err(|error| ApiError::Strange(error.to_string()).into())
}

/// All subcommands with what they do, for the help of the program.
pub fn subcommands() -> Vec<(String, String)> {
    let command = Options::command();
    let about = |one: &clap::Command| one.get_about().map(ToString::to_string).unwrap_or_default();
    command.get_subcommands().map(|one| (one.get_name().to_owned(), about(one))).collect()
}

/// Whether this word is one of them.
pub fn is_subcommand(word: &std::ffi::OsStr) -> bool {
    Options::command().get_subcommands().any(|one| one.get_name() == word)
}

/// Runs one: arguments from the program's name on.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    let parsed = Options::command().bin_name("coordinatool-client").try_get_matches_from(args);
    let mut options = match parsed.and_then(|matches| Options::from_arg_matches(&matches)) {
        Ok(options) => options,
        Err(error) => return usage(&error),
    };
    if let Command::Completion { shell } = options.command {
        print(&completion(shell));
        return Outcome::Done.into();
    }
    // The daemon takes a restore without data for a read, and would restore other files ahead.
    if let Command::Restore(restore) = &mut options.command
        && restore.data.is_empty()
    {
        coordinatool_hsm_core::restore_ahead::EXPLICIT_HINT.clone_into(&mut restore.data);
    }
    if let Some(outcome) = files::run(&options) {
        return ended(outcome);
    }
    if let Command::History(history) = &options.command
        && history.wants_record()
    {
        if options.remote.server.is_some() {
            return ended(Err(Stop::Usage(
                "the record is read on the daemon's host, without --server".to_owned(),
            )));
        }
        return ended(record::history(&options.place, history));
    }
    run_async(async {
        ended(tokio::select! {
                    outcome = run(options) => outcome,
                    Ok(()) = tokio::signal::ctrl_c() => Ok(Outcome::Interrupted),
        })
    })
}

fn ended(outcome: Run) -> ExitCode {
    match outcome {
        Ok(outcome) => outcome.into(),
        Err(Stop::Usage(error)) => {
            complain(&error);
            Outcome::Usage.into()
        }
        Err(Stop::Failed(error)) => {
            complain(&error);
            Outcome::Failed.into()
        }
    }
}

async fn run(options: Options) -> Run {
    let api = match options.remote.open(HSM_PORT).map_err(Stop::Usage)? {
        Some(_) if options.place.fs.is_some() => {
            return Err(Stop::Usage(
                "--fs: on another host, the port of --server says which daemon is meant".to_owned(),
            ));
        }
        Some(remote) => Api::remote(remote),
        None => Api::new(&which_daemon::socket(&options.place, options.command.files())?),
    };
    match options.command {
        Command::Status(options) => live::status(&api, options).await,
        Command::Top(options) => live::top(&api, &options).await,
        Command::Explain(options) => questions::explain(&api, &options).await,
        Command::History(options) => questions::history(&api, &options).await,
        Command::Events(options) => events::events(&api, &options).await,
        Command::Requests(options) => questions::requests(&api, &options).await,
        Command::Movers(plain) => questions::movers(&api, plain).await,
        Command::DeadLetters(plain) => questions::dead_letters(&api, plain).await,
        Command::Room(options) => room::room(&api, &options).await,
        Command::Cancel(options) => orders::cancel(&api, options).await,
        Command::Drain(options) => orders::mover(&api, "drain", &options.mover, options.wait).await,
        Command::Undrain(options) => orders::mover(&api, "undrain", &options, false).await,
        Command::Limit(options) => orders::limit(&api, &options).await,
        Command::Release(options) => match options.mover() {
            Some(options) => orders::mover(&api, "release", &options, false).await,
            None => Ok(Outcome::Done),
        },
        Command::Resume(options) => orders::resume(&api, options).await,
        Command::Retry(options) => orders::retry(&api, options).await,
        Command::Forget(options) => orders::forget(&api, options).await,
        Command::Reconcile(options) => reconcile::reconcile(&api, &options).await,
        // Need no daemon: done before.
        Command::Archive(_)
        | Command::Restore(_)
        | Command::Remove(_)
        | Command::Wait(_)
        | Command::Completion { .. } => Ok(Outcome::Done),
    }
}

/// The completion script of `coordinatool-client` for a shell.
pub fn completion(shell: clap_complete::Shell) -> String {
    complete::script(shell, "coordinatool-client")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_fit_together() {
        Options::command().debug_assert();
        assert!(is_subcommand("explain".as_ref()) && !is_subcommand("-Q".as_ref()));
        // Words that are taken already.
        for word in ["help", "ha"] {
            assert!(!is_subcommand(word.as_ref()), "{word}");
        }
    }

    /// Every subcommand and option is in the manual page.
    #[test]
    fn the_manual_is_complete() {
        let manual = include_str!("../../../../docs/man/coordinatool-client.1").replace("\\-", "-");
        for one in Options::command().get_subcommands() {
            assert!(manual.contains(one.get_name()), "{}", one.get_name());
            for long in one.get_arguments().filter_map(|argument| argument.get_long()) {
                assert!(manual.contains(&format!("--{long}")), "--{long} of {}", one.get_name());
            }
        }
    }
}
