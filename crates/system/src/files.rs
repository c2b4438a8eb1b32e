//! File helpers: directory locks, and reads with a size limit.

use std::fs::{DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};

/// Returns the paths of a directory's entries, in no particular order.
pub fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    directory.read_dir()?.map(|entry| Ok(entry?.path())).collect()
}

/// Locks a directory, creating it with mode 0700 if it is missing. The lock is held as long as the returned
/// file is open.
///
/// # Errors
/// Returns [`io::ErrorKind::WouldBlock`] if another process holds the lock. `in_use` builds the message from
/// the lock file.
pub fn lock_directory(path: &Path, in_use: impl FnOnce(File) -> String) -> io::Result<File> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    let mut options = File::options();
    let lock = options.read(true).write(true).create(true).mode(0o600).open(path.join("lock"))?;
    match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(lock),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(io::Error::new(io::ErrorKind::WouldBlock, in_use(lock))),
        Err(error) => Err(error.into()),
    }
}

/// Removes a file. A missing file is not an error.
pub fn remove_if_there(path: &Path) -> io::Result<()> {
    std::fs::remove_file(path)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Reads to the end of `source`, but stops after `max_bytes`.
pub fn read_up_to(source: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(max_bytes).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Reads a whole file. Fails if it is larger than `max_bytes`.
pub fn read_whole(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let bytes = read_up_to(File::open(path)?, max_bytes + 1)?;
    if bytes.len() as u64 > max_bytes {
        return Err(io::Error::other(format!("the file is longer than {max_bytes} bytes")));
    }
    Ok(bytes)
}
