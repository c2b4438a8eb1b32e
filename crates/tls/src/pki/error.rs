//! The errors of loading and issuing certificates.

use std::path::{Path, PathBuf};

use crate::mover::FileError;

/// An error in loading or issuing a certificate or key.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file is inaccessible or invalid.
    #[error("{}: {what}", path.display())]
    File {
        path: PathBuf,
        /// A description of the problem.
        what: String,
    },
    /// The operation would overwrite an existing file.
    #[error("{} already exists; refusing to overwrite it", .0.display())]
    Exists(PathBuf),
    /// The certificate that should be renewed does not exist.
    #[error("cannot renew {}: the certificate does not exist", .0.display())]
    NothingToRenew(PathBuf),
    /// The name is not valid in a certificate.
    #[error("{0:?} is not a valid host name for a certificate")]
    Name(String),
    /// Any other error.
    #[error("{0}")]
    Other(String),
}

impl Error {
    pub(super) fn file(path: &Path, what: impl ToString) -> Self {
        Self::File { path: path.to_owned(), what: what.to_string() }
    }

    pub(super) fn other(what: impl ToString) -> Self {
        Self::Other(what.to_string())
    }
}

impl From<FileError> for Error {
    fn from(error: FileError) -> Self {
        Self::File { path: error.path, what: error.what }
    }
}
