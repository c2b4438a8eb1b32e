//! The results of commands, and their exit codes.

use std::fmt::Display;
use std::process::ExitCode;

use coordinatool_base::api_error::ErrorKind;
use coordinatool_cli_common::api::{ApiError, Failure};
use coordinatool_cli_common::console::print_error;

/// The result of a command, which determines the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Exit code 0.
    Done,
    /// Exit code 1: the command failed or was rejected, or the manager is unreachable. The error has been
    /// printed.
    Failed,
    /// Exit code 2: invalid arguments, or the operator did not confirm.
    Usage,
    /// Exit code 64, as in HALO: the configuration is invalid.
    BadConfiguration,
    /// Exit code 130: interrupted by Ctrl-C.
    Interrupted,
}

impl Outcome {
    /// Prints a usage error.
    pub(crate) fn usage(error: impl Display) -> Self {
        print_error(&error.to_string());
        Outcome::Usage
    }

    /// Prints the error that made the command fail.
    pub(crate) fn failed(error: impl Display) -> Self {
        print_error(&error.to_string());
        Outcome::Failed
    }

    /// Returns the outcome of a request that the manager rejected or did not answer. Prints nothing.
    pub(crate) fn of_failure(failure: &Failure) -> Self {
        if failure.kind == Some(ErrorKind::InvalidConfiguration) {
            Outcome::BadConfiguration
        } else {
            Outcome::Failed
        }
    }
}

impl From<Outcome> for ExitCode {
    fn from(outcome: Outcome) -> ExitCode {
        ExitCode::from(match outcome {
            Outcome::Done => 0,
            Outcome::Failed => 1,
            Outcome::Usage => 2,
            Outcome::BadConfiguration => 64,
            Outcome::Interrupted => 130,
        })
    }
}

/// The result of a completed command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Completion {
    /// The command succeeded, with this result text.
    Done(String),
    /// The command failed, for this reason.
    Failed(String),
}

/// Returns whether the manager is unreachable, so that further requests are pointless.
pub(crate) fn is_unreachable(error: &ApiError) -> bool {
    matches!(error, ApiError::NoManager { .. } | ApiError::Forbidden { .. })
}
