//! Classifies I/O errors, and converts them to those of the ports.

use std::io;

use coordinatool_lustre::file::text;
use coordinatool_policy_core::ports::{Error, Result};
use rustix::io::Errno;

pub(crate) trait IoResultExt<T> {
    /// Describes a failure as "cannot OPERATION: CAUSE".
    fn or_cannot(self, operation: impl FnOnce() -> String) -> Result<T>;

    /// Maps this error number to `None`.
    fn none_on_errno(self, errno: Errno) -> io::Result<Option<T>>;
}

impl<T, E: Into<io::Error>> IoResultExt<T> for std::result::Result<T, E> {
    fn or_cannot(self, operation: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|error| Error::Lustre(format!("cannot {}: {}", operation(), text(&error.into()))))
    }

    fn none_on_errno(self, errno: Errno) -> io::Result<Option<T>> {
        match self.map_err(Into::into) {
            Err(error) if Errno::from_io_error(&error) == Some(errno) => Ok(None),
            result => result.map(Some),
        }
    }
}

pub(crate) fn unknown_format(object: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{object} has an unknown format"))
}

/// Quotes a user's path for a message, with control characters escaped.
pub(crate) fn quoted(path: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(path))
}
