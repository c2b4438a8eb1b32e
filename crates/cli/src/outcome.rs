//! How the HSM commands end: their errors and exit codes.

use std::process::ExitCode;

use coordinatool_cli_common::api::ApiError;
use coordinatool_cli_common::console::{print, print_error};

/// The result of a command, which determines the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Exit code 0.
    Done,
    /// Exit code 1: the command failed or was rejected, or the daemon is unreachable. The error has been
    /// printed.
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
pub enum CommandError {
    /// The arguments are invalid.
    Usage(String),
    /// Any other error.
    Failed(String),
}

impl CommandError {
    pub(crate) fn message(&self) -> &str {
        let (Self::Usage(message) | Self::Failed(message)) = self;
        message
    }
}

impl From<ApiError> for CommandError {
    fn from(error: ApiError) -> Self {
        Self::Failed(match error {
            ApiError::NoManager { socket, why } => format!(
                "cannot connect to the HSM daemon at {}: {why}; check that it is running, or select \
                 another daemon with --socket PATH, --fs NAME or --server HOST",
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
pub type CommandResult = Result<Outcome, CommandError>;

/// Prints the error of a command, if there is one, and returns the exit code.
pub(crate) fn exit_code(result: CommandResult) -> ExitCode {
    let error = match result {
        Ok(outcome) => return outcome.into(),
        Err(error) => error,
    };
    print_error(error.message());
    match error {
        CommandError::Usage(_) => Outcome::Usage.into(),
        CommandError::Failed(_) => Outcome::Failed.into(),
    }
}

/// Runs an async command until it completes or Ctrl-C interrupts it.
///
/// Blocking work must not run inside: Ctrl-C is handled here and could not interrupt it.
pub(crate) fn block_on(command: impl Future<Output = CommandResult>) -> CommandResult {
    runtime()?.block_on(async {
        tokio::select! {
            outcome = command => outcome,
            Ok(()) = tokio::signal::ctrl_c() => Ok(Outcome::Interrupted),
        }
    })
}

pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, CommandError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| CommandError::Failed(format!("cannot start the async runtime: {error}")))
}

pub(crate) fn print_json(value: &impl serde::Serialize) -> Result<(), CommandError> {
    let text =
        serde_json::to_string_pretty(value).map_err(|error| CommandError::Failed(error.to_string()))?;
    print(&(text + "\n"));
    Ok(())
}

/// Parses a response that was kept as untyped JSON, so that `--json` can print it unchanged.
pub(crate) fn parse_response<T: serde::de::DeserializeOwned>(
    response: &serde_json::Value,
) -> Result<T, CommandError> {
    T::deserialize(response).map_err(|error| ApiError::Strange(error.to_string()).into())
}
