//! Reads certificate and secret files, and checks their permissions.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Larger files are rejected.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// An error in reading or parsing a file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {what}", path.display())]
pub struct FileError {
    pub path: PathBuf,
    /// A description of the problem.
    pub what: String,
}

impl FileError {
    pub fn new(path: &Path, what: impl ToString) -> Self {
        Self { path: path.to_owned(), what: what.to_string() }
    }
}

/// Reads a text file of at most 1 MiB.
pub fn read(path: &Path) -> Result<String, FileError> {
    let failed = |error: std::io::Error| FileError::new(path, error);
    read_open(path, File::open(path).map_err(failed)?)
}

fn read_open(path: &Path, file: File) -> Result<String, FileError> {
    let mut text = String::new();
    file.take(MAX_FILE_BYTES + 1).read_to_string(&mut text).map_err(|error| FileError::new(path, error))?;
    if u64::try_from(text.len()).is_ok_and(|length| length > MAX_FILE_BYTES) {
        return Err(FileError::new(path, format!("the file is longer than {MAX_FILE_BYTES} bytes")));
    }
    Ok(text)
}

/// Reads the private key of a certificate. Fails unless only the owner can write the file, and only the owner
/// and the group can read it.
pub fn read_key(path: &Path) -> Result<String, FileError> {
    read_open(path, open_private(path, 0o037)?.0)
}

/// Reads and parses the private key of a certificate; see [`read_key`].
pub(crate) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    let text = read_key(path)?;
    PrivateKeyDer::from_pem_slice(text.as_bytes())
        .map_err(|error| FileError::new(path, format!("not a private key: {error}")))
}

/// Explains why rustls rejected the pair of a private key and a certificate.
pub(crate) fn key_error(key: &Path, certificate: &Path, error: rustls::Error) -> FileError {
    match error {
        rustls::Error::InconsistentKeys(_) => {
            FileError::new(key, format!("the key does not match the certificate {}", certificate.display()))
        }
        error => FileError::new(key, error),
    }
}

/// Opens a file whose mode has none of the `forbidden` bits.
fn open_private(path: &Path, forbidden: u32) -> Result<(File, std::fs::Metadata), FileError> {
    // Check the open file rather than the path, because the path could be replaced between the check and the
    // read.
    let file = File::open(path).map_err(|error| FileError::new(path, error))?;
    let found = file.metadata().map_err(|error| FileError::new(path, error))?;
    let mode = found.mode() & 0o7777;
    if mode & forbidden != 0 {
        let what =
            format!("other users can access this key (mode {mode:04o}); run chmod 600 {}", path.display());
        return Err(FileError::new(path, what));
    }
    Ok((file, found))
}

/// Reads a secret. Fails unless the file belongs to root or the current user, and only its owner can access
/// it.
pub fn read_secret(path: &Path) -> Result<String, FileError> {
    let (file, found) = open_private(path, 0o077)?;
    let us = effective_user();
    if found.uid() != 0 && us.is_some_and(|us| us != found.uid()) {
        let what = format!(
            "the file belongs to user {}, who can change it; run chown root {}",
            found.uid(),
            path.display()
        );
        return Err(FileError::new(path, what));
    }
    read_open(path, file)
}

/// Returns the effective uid of this process, taken from the owner of `/proc/self`.
fn effective_user() -> Option<u32> {
    std::fs::metadata("/proc/self").ok().map(|found| found.uid())
}

/// Reads all certificates in a PEM file. A file without certificates is an error.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let text = read(path)?;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let all =
        all.map_err(|error| FileError::new(path, format!("not a valid PEM certificate file: {error}")))?;
    if all.is_empty() {
        return Err(FileError::new(path, "the file contains no certificate"));
    }
    Ok(all)
}

/// The modification time, inode and size of a file, which are used to detect changes. `None` if the file does
/// not exist.
pub type FileVersion = Option<(SystemTime, u64, u64)>;

/// Returns the current version of a file.
pub fn file_version(path: &Path) -> FileVersion {
    let found = path.metadata().ok()?;
    Some((found.modified().ok()?, found.ino(), found.len()))
}
