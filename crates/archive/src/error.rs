//! Errors, classified by how the caller should react.

use std::{fmt, io};

use rustix::io::Errno;

use crate::ColdCopy;

pub type Result<T> = std::result::Result<T, Error>;

/// The errors with which a file system reports a fault of its server, its network, its disks or this host,
/// rather than a fault of the request. A soft NFS mount reports a timeout as EIO.
const TEMPORARY_ERRNOS: &[Errno] = &[
    Errno::AGAIN,
    Errno::BUSY,
    Errno::COMM,
    Errno::CONNABORTED,
    Errno::CONNREFUSED,
    Errno::CONNRESET,
    Errno::HOSTDOWN,
    Errno::HOSTUNREACH,
    Errno::INTR,
    Errno::IO,
    Errno::MFILE,
    Errno::NETDOWN,
    Errno::NETRESET,
    Errno::NETUNREACH,
    Errno::NFILE,
    Errno::NOBUFS,
    Errno::NODEV,
    Errno::NOLINK,
    Errno::NOMEM,
    Errno::NOTCONN,
    Errno::NXIO,
    Errno::REMOTEIO,
    Errno::ROFS,
    Errno::SHUTDOWN,
    Errno::STALE,
    Errno::TIMEDOUT,
];

/// An error of an archive operation. The text in each variant is a complete message with the operation, the
/// object and the cause.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The destination is not mounted or not reachable, or has a temporary fault. Its copies may be intact,
    /// and a later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// Like [`Self::Unavailable`], for the restore of a recovered file whose old destination is unavailable
    /// or is not configured. The destinations of the file system itself are not at fault.
    #[error("{0}")]
    OldDestinationUnavailable(String),
    /// The destination is available and has no copy of the file's current version.
    #[error("{0}")]
    Missing(String),
    /// The copy has the wrong length or checksum.
    #[error("{0}")]
    Damaged(String),
    /// The copy exists, but can be read only after a recall.
    #[error("{0}")]
    Cold(Box<ColdCopy>),
    /// The destination has no free space or quota.
    #[error("{0}")]
    Full(String),
    #[error("the request was cancelled")]
    Cancelled,
    #[error("the file changed while it was copied")]
    Changed,
    /// Reading or writing the Lustre file failed. The destination is not at fault.
    #[error("{message}")]
    Lustre { errno: i32, message: String },
    /// Any other failure of the destination, such as denied access.
    #[error("{message}")]
    Other { errno: i32, message: String },
}

impl Error {
    /// Classifies an error of a destination. `operation` completes the sentence "cannot ...".
    pub fn destination(operation: impl fmt::Display, error: impl Into<io::Error>) -> Self {
        let error = error.into();
        let message = format!("cannot {operation}: {error}");
        match Errno::from_io_error(&error) {
            Some(Errno::NOSPC | Errno::DQUOT) => Self::Full(message),
            // A file or directory that vanishes during an operation does not prove that a copy is lost.
            _ if error.kind() == io::ErrorKind::NotFound => Self::Unavailable(message),
            Some(errno) if TEMPORARY_ERRNOS.contains(&errno) => Self::Unavailable(message),
            errno => Self::other(errno.unwrap_or(Errno::IO), message),
        }
    }

    /// Wraps an error of the Lustre file. `operation` completes the sentence "cannot ...".
    pub fn lustre(operation: impl fmt::Display, error: impl Into<io::Error>) -> Self {
        let error = error.into();
        let errno = Errno::from_io_error(&error).unwrap_or(Errno::IO).raw_os_error();
        Self::Lustre { errno, message: format!("cannot {operation}: {error}") }
    }

    pub(crate) fn other(errno: Errno, message: String) -> Self {
        Self::Other { errno: errno.raw_os_error(), message }
    }

    /// Converts the error of a restore from an old destination.
    pub(crate) fn of_old_destination(self) -> Self {
        match self {
            Self::Unavailable(message) => Self::OldDestinationUnavailable(message),
            error => error,
        }
    }

    /// Returns whether the copy is known to be unusable, so that a retry cannot help.
    pub fn is_missing_or_damaged(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Damaged(_))
    }
}

/// Combines the errors of all destinations. Data is lost only if every copy is known to be unusable.
pub(crate) fn overall_error<T>(results: &[Result<T>]) -> Error {
    let errors: Vec<&Error> = results.iter().filter_map(|result| result.as_ref().err()).collect();
    let message = errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    if errors.iter().any(|error| matches!(error, Error::Unavailable(_))) {
        return Error::Unavailable(message);
    }

    // Every destination is available, and none has a readable copy, so a recall is worth its price. Prefer a
    // recall that is already running, because it has been paid for. Avoid a copy that exceeds the whole daily
    // limit, because it can never be recalled.
    let cold_copies = errors.iter().filter_map(|error| match error {
        Error::Cold(copy) => Some(copy),
        _ => None,
    });
    if let Some(copy) =
        cold_copies.min_by_key(|copy| (!copy.is_recalling, copy.bytes > copy.storage.daily_limit_bytes()))
    {
        return Error::Cold(copy.clone());
    }

    match errors.iter().find(|error| !error.is_missing_or_damaged()) {
        Some(&&Error::Other { errno, .. }) => Error::Other { errno, message },
        Some(&error) => error.clone(),
        None if errors.iter().any(|error| matches!(error, Error::Damaged(_))) => Error::Damaged(message),
        None => Error::Missing(message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_of_the_server_are_temporary_and_refusals_are_not() {
        let is_temporary =
            |error: io::Error| matches!(Error::destination("read", error), Error::Unavailable(_));
        for errno in [Errno::IO, Errno::STALE, Errno::TIMEDOUT, Errno::REMOTEIO, Errno::MFILE] {
            assert!(is_temporary(errno.into()), "{errno}");
        }
        for error in [Errno::ACCESS.into(), Errno::NOSPC.into(), io::Error::other("not from the kernel")] {
            assert!(!is_temporary(error));
        }
    }

    #[test]
    fn a_destination_that_may_come_back_outweighs_one_that_refuses() {
        let refused = Err::<(), _>(Error::destination("read", Errno::ACCESS));
        let down = Err(Error::destination("read", Errno::IO));
        assert!(matches!(overall_error(&[refused, down]), Error::Unavailable(_)));
    }
}
