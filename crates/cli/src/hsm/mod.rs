//! `ctool request`, `ctool mover` and `ctool hsm`: the commands that use the HSM daemon's API.
//!
//! [`commands`] defines the verbs and [`options`] their arguments. [`which_daemon`] selects the daemon, and
//! [`selection`] converts request filters. [`queries`] and [`live`] only read; [`actions`] changes state.

pub mod actions;
pub mod capacity;
pub mod commands;
pub mod events;
pub mod failover;
pub mod live;
pub mod options;
pub mod queries;
pub mod reconcile;
pub mod record;
pub mod render;
pub mod selection;
pub mod which_daemon;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::{print, print_error};
use coordinatool_cli_common::remote::RemoteOptions;
use coordinatool_http_client::address::HSM_PORT;

use self::options::Place;

/// The result of a command, which determines the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Exit code 0.
    Done,
    /// Exit code 1: the command failed or was rejected, or the daemon is unreachable. The error has been printed.
    Failed,
    /// Exit code 2: invalid arguments, or the user did not confirm.
    Usage,
    /// Exit code 3: nothing matched.
    Nothing,
    /// Exit code 124, as in timeout(1): `--timeout` expired.
    TimedOut,
    /// Exit code 130: interrupted by Ctrl-C.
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

/// An error that ends a command and has not been printed yet.
#[derive(Debug)]
pub enum Stop {
    /// The arguments are invalid.
    Usage(String),
    /// Any other error.
    Failed(String),
}

impl Stop {
    pub(crate) fn message(&self) -> &str {
        let (Self::Usage(message) | Self::Failed(message)) = self;
        message
    }

    /// Prints the error and returns the outcome to exit with.
    pub(crate) fn report(&self) -> Outcome {
        print_error(self.message());
        match self {
            Self::Usage(_) => Outcome::Usage,
            Self::Failed(_) => Outcome::Failed,
        }
    }
}

impl From<ApiError> for Stop {
    fn from(error: ApiError) -> Self {
        Self::Failed(match error {
            ApiError::NoManager { socket, why } => format!(
                "cannot connect to the HSM daemon at {}: {why}; check that it is running, or select another \
                 daemon with --socket PATH, --fs NAME or --server HOST",
                socket.display()
            ),
            ApiError::Forbidden { socket, why } => format!(
                "cannot connect to the HSM daemon at {}: {why}; only the socket's owner (usually root) and \
                 members of `api_group` have access",
                socket.display()
            ),
            ApiError::Lost(why) => format!("lost the connection to the HSM daemon: {why}"),
            ApiError::Strange(why) => format!("invalid response from the HSM daemon: {why}"),
            refused @ ApiError::Refused { .. } => refused.to_string(),
        })
    }
}

/// The result of running a command.
pub type Run = Result<Outcome, Stop>;

/// The options that select a daemon, on this host or on another one.
#[derive(Debug, Clone, Args)]
pub struct Daemon {
    #[command(flatten)]
    pub place: Place,
    #[command(flatten)]
    pub remote: RemoteOptions,
}

impl Daemon {
    /// Returns a client for the selected daemon. If no option selects one, the file system of `files` does.
    pub(crate) fn api(&self, files: &[String]) -> Result<Api, Stop> {
        match self.remote.open(HSM_PORT).map_err(Stop::Usage)? {
            Some(_) if self.place.fs.is_some() => Err(Stop::Usage(
                "--fs cannot be combined with --server; select a remote daemon with --server HOST:PORT"
                    .to_owned(),
            )),
            Some(remote) => Ok(Api::hsm(None, Some(remote), None)),
            None => which_daemon::api(&self.place, self.remote.certificate.as_deref(), files),
        }
    }
}

/// The arguments of a noun whose verbs `C` may use an HSM daemon.
#[derive(Debug, Args)]
pub struct WithDaemon<C: Subcommand> {
    #[command(flatten)]
    pub daemon: Daemon,
    #[command(subcommand)]
    pub command: C,
}

impl<C: Subcommand> WithDaemon<C> {
    /// Runs the verb with `run`, prints any error, and returns the exit code.
    pub(crate) fn run(self, run: fn(C, &Daemon) -> Run) -> ExitCode {
        run(self.command, &self.daemon).unwrap_or_else(|error| error.report()).into()
    }
}

/// Runs an async command until it completes or Ctrl-C interrupts it.
///
/// Blocking work must not run inside: Ctrl-C is handled here and could not interrupt it.
pub(crate) fn block_on(command: impl Future<Output = Run>) -> Run {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| Stop::Failed(format!("cannot start the async runtime: {error}")))?;
    runtime.block_on(async {
        tokio::select! {
            outcome = command => outcome,
            Ok(()) = tokio::signal::ctrl_c() => Ok(Outcome::Interrupted),
        }
    })
}

pub(crate) fn print_json(value: &impl serde::Serialize) -> Result<(), Stop> {
    let text = serde_json::to_string_pretty(value).map_err(|error| Stop::Failed(error.to_string()))?;
    print(&(text + "\n"));
    Ok(())
}

/// Parses a response that was kept as untyped JSON, so that `--json` can print it unchanged.
pub(crate) fn parse_response<T: serde::de::DeserializeOwned>(
    response: &serde_json::Value,
) -> Result<T, Stop> {
    T::deserialize(response).map_err(|error| ApiError::Strange(error.to_string()).into())
}
