//! The failure of a run: the check that has failed, and a description for people.

use std::fmt;

pub type Result<T = (), E = Violation> = std::result::Result<T, E>;

/// Identifies a check of any simulator. The macro [`checks!`](crate::checks) converts a `Check` to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CheckId {
    /// The name of the variant, which reports and the files in `tests/mutations` use.
    pub name: &'static str,
}

/// A check that every simulator makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GeneralCheck {
    /// No assertion of a state machine or a model fails.
    NoAssertionFails,
    /// The models understand each message and effect of the product, and the product returns no error that no
    /// injected fault explains.
    NoUnexpectedError,
    /// Two runs of a seed have the same fingerprint.
    RunIsDeterministic,
}

impl GeneralCheck {
    pub fn violated(self, message: impl Into<String>) -> Violation {
        Violation { check: self.into(), message: message.into() }
    }
}

impl From<GeneralCheck> for CheckId {
    fn from(check: GeneralCheck) -> Self {
        let name = match check {
            GeneralCheck::NoAssertionFails => "NoAssertionFails",
            GeneralCheck::NoUnexpectedError => "NoUnexpectedError",
            GeneralCheck::RunIsDeterministic => "RunIsDeterministic",
        };
        Self { name }
    }
}

#[derive(Debug, Clone)]
pub struct Violation {
    pub check: CheckId,
    pub message: String,
}

/// Lets `?` fail the run with an error that the product or a model has returned.
impl<E: Into<Box<dyn std::error::Error + Send + Sync>>> From<E> for Violation {
    fn from(error: E) -> Self {
        GeneralCheck::NoUnexpectedError.violated(error.into().to_string())
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.check.name, self.message)
    }
}
