//! `ctool policy`, `find`, `du`, `undelete`, `recover` and `copy audit`. `ctool` runs this program with their
//! arguments, which [`coordinatool_cli_common::policy`] defines.
//!
//! `status` and `control` use the engine's API. The other commands work while the engine is stopped.

mod arguments;
mod audit;
mod candidate;
mod check;
mod control;
mod du;
mod engine;
mod explain;
mod find;
mod freshness;
mod import;
pub(crate) mod output;
mod preview;
mod purge_list;
mod recover;
mod search;
mod site;
mod status;
mod undelete;
mod user;
mod watermark;

use std::fmt::Display;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use coordinatool_cli_common::console::{PROGRAM, print_error, usage};
use coordinatool_cli_common::policy::{AuditCommand, DataCommand, PolicyCommand};
use coordinatool_policy_core::ports;
use coordinatool_system::file_limit::raise_file_limit;

pub(crate) use self::preview::preview_rule;
pub(crate) use self::undelete::Shortcoming;

/// The command with which the engine starts this program for an ordinary user.
pub(crate) const RUN_FOR_USER: &str = "run-for-user";

#[derive(Parser)]
#[command(name = "coordinatool-policy")]
enum Command {
    #[command(flatten)]
    Data(DataCommand),
    #[command(subcommand)]
    Copy(AuditCommand),
    #[command(name = RUN_FOR_USER, hide = true)]
    RunForUser(user::Options),
}

/// The exit codes of `ctool`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    Success = 0,
    Failure = 1,
    Usage = 2,
    NoMatch = 3,
    InvalidPolicy = 64,
    Timeout = 124,
}

impl Exit {
    fn success_if(has_succeeded: bool) -> Self {
        if has_succeeded { Self::Success } else { Self::Failure }
    }

    fn because(self, message: impl Display) -> Error {
        Error { exit: self, message: message.to_string() }
    }
}

/// An error that ends a command.
#[derive(Debug)]
struct Error {
    exit: Exit,
    message: String,
}

impl From<String> for Error {
    fn from(message: String) -> Self {
        Exit::Failure.because(message)
    }
}

impl From<coordinatool_base::error::Error> for Error {
    fn from(error: coordinatool_base::error::Error) -> Self {
        Exit::Failure.because(error)
    }
}

impl From<ports::Error> for Error {
    fn from(error: ports::Error) -> Self {
        Exit::Failure.because(error)
    }
}

type Result<T> = std::result::Result<T, Error>;

/// Runs a command if the program's first argument names one.
pub(crate) fn run_if_requested() -> Option<ExitCode> {
    if !Command::has_subcommand(std::env::args_os().nth(1)?.to_str()?) {
        return None;
    }

    PROGRAM.get_or_init(|| "ctool");
    raise_file_limit();
    let exit = match Command::try_parse().map(run) {
        Ok(Ok(exit)) => exit,
        Ok(Err(Error { exit, message })) => {
            print_error(&message);
            exit
        }
        Err(error) => return Some(usage(&error)),
    };
    Some(ExitCode::from(exit as u8))
}

fn run(command: Command) -> Result<Exit> {
    match command {
        Command::RunForUser(options) => user::run(&options),
        Command::Copy(AuditCommand::Audit(options)) => audit::run(&options),
        Command::Data(DataCommand::Find(options)) => find::run(&options),
        Command::Data(DataCommand::Du(options)) => du::run(&options),
        Command::Data(DataCommand::Undelete(options)) => undelete::run(&options),
        Command::Data(DataCommand::Recover(options)) => recover::run(&options),
        Command::Data(DataCommand::Policy(command)) => match command {
            PolicyCommand::Status(options) => status::run(&options),
            PolicyCommand::Check(options) => check::run(&options),
            PolicyCommand::Preview(options) => preview::run(&options),
            PolicyCommand::Explain(options) => explain::run(&options),
            PolicyCommand::Run(options) => control::run(&options),
            PolicyCommand::Scan(options) => control::scan(&options),
            PolicyCommand::Pause(options) => control::send("pause", options.rule.as_deref(), &options.engine),
            PolicyCommand::Resume(options) => {
                control::send("resume", options.rule.as_deref(), &options.engine)
            }
            PolicyCommand::Enable(options) => control::enable(&options),
            PolicyCommand::Disable(options) => control::send("disable", Some(&options.rule), &options.engine),
            PolicyCommand::EmptyQuarantine(options) => control::empty_quarantine(&options),
            PolicyCommand::Import(options) => import::run(&options),
        },
    }
}
