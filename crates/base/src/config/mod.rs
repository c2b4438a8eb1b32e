//! The syntax of lines and values in configuration files and options.
//!
//! The keys of `coordinatool.conf` and their loader are in the crate `coordinatool-config`, so that a new key does
//! not rebuild the users of this module.

pub mod address;
pub mod host;
pub mod nodeset;
mod permission;
pub mod reader;
pub mod suggest;
pub mod value;

pub use host::{DEFAULT_HOST, THIS_HOST, fallback_host};
pub use permission::Permission;
pub use reader::{Line, LineKind, decode, lines};
pub use value::{
    NumberError, Verbosity, parse_days, parse_int, parse_limit, parse_millis, parse_number, parse_port,
    parse_seconds, parse_size, parse_switch,
};

/// The default port of the mover protocol.
pub const DEFAULT_PORT: &str = "5123";

/// A value of a configuration file that has not been validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// The file and line, for error messages.
    pub place: String,
    pub value: String,
}

/// A configuration error and its location.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {message}")]
pub struct Problem {
    /// The location, such as `/etc/coordinatool.conf:12`, `COORDINATOOL_PORT` or `--client-grace`.
    pub place: String,
    /// Describes the error and the valid values.
    pub message: String,
}

impl Problem {
    /// Creates a problem located at a line of a file.
    pub fn at_line(path: &str, line: usize, message: impl Into<String>) -> Self {
        Self { place: format!("{path}:{line}"), message: message.into() }
    }

    /// Creates a problem located at an option or an environment variable.
    pub fn at(place: impl Into<String>, message: impl Into<String>) -> Self {
        Self { place: place.into(), message: message.into() }
    }
}
