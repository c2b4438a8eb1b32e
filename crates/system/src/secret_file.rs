//! Reads passwords and tokens from files.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

pub const MAX_SECRET_BYTES: usize = 4096;

/// The reason why a secret file is unusable. No variant contains any part of the secret.
#[derive(Debug, thiserror::Error)]
pub enum SecretFileError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("not a regular file")]
    NotRegular,
    #[error("the file belongs to user {uid}; root must own it")]
    WrongOwner { uid: u32 },
    #[error("other users can access the file (mode {mode:04o}); run chmod 600 {}", path.display())]
    AccessibleToOthers { path: PathBuf, mode: u32 },
    #[error("the first line of the file is empty")]
    Empty,
    #[error("the first line of the file is longer than {MAX_SECRET_BYTES} bytes")]
    TooLong,
    #[error("the first line of the file is not UTF-8")]
    NotUtf8,
}

/// Reads the first line of a secret file. The file must belong to root or to the current user, and be
/// accessible only to its owner.
pub fn read_secret(path: &Path) -> Result<String, SecretFileError> {
    // Opening a FIFO must not block.
    let nonblocking = i32::try_from(rustix::fs::OFlags::NONBLOCK.bits()).unwrap_or_default();
    let file = OpenOptions::new().read(true).custom_flags(nonblocking).open(path)?;

    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(SecretFileError::NotRegular);
    }
    if metadata.uid() != 0 && metadata.uid() != rustix::process::geteuid().as_raw() {
        return Err(SecretFileError::WrongOwner { uid: metadata.uid() });
    }
    if metadata.mode() & 0o077 != 0 {
        return Err(SecretFileError::AccessibleToOthers {
            path: path.to_owned(),
            mode: metadata.mode() & 0o7777,
        });
    }

    first_line(file)
}

fn first_line(file: File) -> Result<String, SecretFileError> {
    let limit = u64::try_from(MAX_SECRET_BYTES + "\r\n".len()).unwrap_or(u64::MAX);
    let mut bytes = Vec::new();
    file.take(limit).read_to_end(&mut bytes)?;

    let line = bytes.split(|&byte| byte == b'\n').next().unwrap_or_default();
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    if line.is_empty() {
        return Err(SecretFileError::Empty);
    }
    if line.len() > MAX_SECRET_BYTES {
        return Err(SecretFileError::TooLong);
    }
    String::from_utf8(line.to_vec()).map_err(|_| SecretFileError::NotUtf8)
}
