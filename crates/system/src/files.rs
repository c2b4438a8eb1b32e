//! File helpers: directory locks, and reads with a size limit.

use std::fs::{DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

/// A child shares its parent's lock until it executes its program (flock(2)). So the lock of a killed process can
/// outlive it for a moment.
const LOCK_PATIENCE: Duration = Duration::from_secs(1);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the paths of a directory's entries, in no particular order.
pub fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    directory.read_dir()?.map(|entry| Ok(entry?.path())).collect()
}

/// Locks a directory, creating it with mode 0700 if it is missing. The lock is held as long as the returned
/// file is open.
///
/// # Errors
/// Returns [`io::ErrorKind::WouldBlock`] if another process holds the lock for a second. `in_use` builds the message from
/// the lock file.
pub fn lock_directory(path: &Path, in_use: impl FnOnce(File) -> String) -> io::Result<File> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    let mut options = File::options();
    let lock = options.read(true).write(true).create(true).mode(0o600).open(path.join("lock"))?;

    let deadline = Instant::now() + LOCK_PATIENCE;
    loop {
        match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => return Ok(lock),
            Err(Errno::WOULDBLOCK) if Instant::now() < deadline => thread::sleep(LOCK_RETRY_INTERVAL),
            Err(Errno::WOULDBLOCK) => return Err(io::Error::new(io::ErrorKind::WouldBlock, in_use(lock))),
            Err(error) => return Err(error.into()),
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_that_ends_soon_is_awaited() {
        let directory = tempfile::tempdir().unwrap();
        let lock = || lock_directory(directory.path(), |_| String::new());
        let first = lock().unwrap();
        assert_eq!(lock().unwrap_err().kind(), io::ErrorKind::WouldBlock);

        thread::spawn(move || {
            thread::sleep(LOCK_RETRY_INTERVAL);
            drop(first);
        });
        lock().unwrap();
    }
}
