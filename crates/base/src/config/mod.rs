//! The configuration file that the daemon, the client and the `LD_PRELOAD` library share: its line syntax,
//! its keys, the program that reads each key, and the value formats.
//!
//! This module is pure: callers read the file and the environment themselves. The order of precedence is the
//! same as in the C version: command line, then environment, then file, then default.

pub mod address;
pub mod host;
pub mod keys;
pub mod nodeset;
mod permission;
pub mod reader;
pub mod suggest;
pub mod value;

pub use host::{DEFAULT_HOST, THIS_HOST, fallback_host};
pub use keys::{KEYS, Key, Owner};
pub use permission::Permission;
pub use reader::{Line, LineKind, decode, lines};
pub use value::{
    NumberError, Verbosity, parse_days, parse_int, parse_limit, parse_millis, parse_number, parse_port,
    parse_seconds, parse_size, parse_switch,
};

/// The path that is used when neither `-c` nor `COORDINATOOL_CONF` is given. A missing file at this path is
/// not an error.
pub const DEFAULT_PATH: &str = "/etc/coordinatool.conf";
/// The environment variable that names the configuration file. A file named this way must exist.
pub const CONF_ENV: &str = "COORDINATOOL_CONF";
/// The default port of the mover protocol.
pub const DEFAULT_PORT: &str = "5123";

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

/// Returns the warning for an unknown key. It suggests the most similar key that `owner` reads.
pub fn unknown_key(key: &str, owner: Owner) -> String {
    match keys::nearest(key, owner) {
        Some(near) => format!("skipping unknown key `{key}`: did you mean `{near}`?"),
        None => format!("skipping unknown key `{key}`"),
    }
}
