//! The error type for the top of a program, where an error is only printed.
//!
//! Code whose callers act on an error returns an enum instead.

use std::fmt;

/// Any error. `?` converts other errors and messages to it.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

pub type Result<T = (), E = Error> = std::result::Result<T, E>;

/// An error, together with the operation that failed.
///
/// Its text always includes the cause, so that no log line or API response can leave the cause out.
#[derive(Debug, thiserror::Error)]
#[error("{operation}: {source}")]
struct Failed {
    operation: String,
    source: Error,
}

/// Adds the operation and its object to an error: "cannot read /etc/x: permission denied".
pub trait Context<T> {
    /// # Errors
    /// Returns the error of `self`, preceded by `operation` and a colon.
    fn context(self, operation: impl fmt::Display) -> Result<T>;

    /// Like [`Self::context`], but builds the text only if there is an error.
    ///
    /// # Errors
    /// Returns the error of `self`, preceded by the operation and a colon.
    fn with_context(self, operation: impl FnOnce() -> String) -> Result<T>;
}

impl<T, E: Into<Error>> Context<T> for Result<T, E> {
    fn context(self, operation: impl fmt::Display) -> Result<T> {
        self.with_context(|| operation.to_string())
    }

    fn with_context(self, operation: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|source| Failed { operation: operation(), source: source.into() }.into())
    }
}

#[cfg(test)]
mod tests {
    use std::num::ParseIntError;

    use super::*;

    #[test]
    fn an_error_shows_each_operation_and_keeps_its_cause() {
        let error = "".parse::<u8>().context("invalid port").context("cannot load a.conf").unwrap_err();

        assert_eq!(
            error.to_string(),
            "cannot load a.conf: invalid port: cannot parse integer from empty string"
        );
        let cause = error.source().and_then(std::error::Error::source);
        assert!(cause.is_some_and(|cause| cause.is::<ParseIntError>()));
    }
}
