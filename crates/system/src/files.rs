//! Directories that one process has for itself, and files of bounded size.

use std::fs::{DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};

/// The paths of a directory's entries, in no particular order.
pub fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    directory.read_dir()?.map(|entry| Ok(entry?.path())).collect()
}

/// Locks a directory, which is made for its owner alone if it is missing. The lock is held as long as the file is open.
///
/// # Errors
/// If another process has it: [`io::ErrorKind::WouldBlock`], with what `in_use` says of the lock's file.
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

/// Removes a file that need not be there.
pub fn remove_if_there(path: &Path) -> io::Result<()> {
    std::fs::remove_file(path)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Reads to the end, but no more than `most` bytes.
pub fn read_up_to(source: impl Read, most: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(most).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Reads a file. One of more than `most` bytes is an error.
pub fn read_whole(path: &Path, most: u64) -> io::Result<Vec<u8>> {
    let bytes = read_up_to(File::open(path)?, most + 1)?;
    if bytes.len() as u64 > most {
        return Err(io::Error::other(format!("longer than {most} bytes")));
    }
    Ok(bytes)
}
