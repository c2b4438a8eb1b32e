//! The files of a certificate.

use std::path::{Path, PathBuf};

/// The paths of a certificate, its key and the authority's certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Paths {
    /// The certificates of the authorities that may sign the peer's certificate (PEM).
    pub authority: PathBuf,
    /// This side's certificate, followed by any intermediate certificates (PEM).
    pub certificate: PathBuf,
    /// The private key (PEM). Only its owner and its group may have read access.
    pub key: PathBuf,
}

impl Paths {
    /// Returns the paths for `NAME.crt`, with `NAME.key` and `ca.crt` in the same directory.
    pub fn beside(certificate: &Path) -> Self {
        Self {
            authority: certificate.with_file_name("ca.crt"),
            certificate: certificate.to_owned(),
            key: certificate.with_extension("key"),
        }
    }

    /// Returns the paths of `ca.crt`, `NAME.crt` and `NAME.key` in a directory, as the authority writes them.
    pub fn in_directory(directory: &Path, name: &str) -> Self {
        Self {
            authority: directory.join("ca.crt"),
            certificate: directory.join(format!("{name}.crt")),
            key: directory.join(format!("{name}.key")),
        }
    }
}
