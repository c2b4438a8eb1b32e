//! An append-only file of records that can be replaced atomically for compaction. Data that was reported as
//! stored survives any later crash or I/O error.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::atomic_file::{PendingFile, open_parent};

/// An open records file.
#[derive(Debug)]
pub struct RecordsFile {
    path: PathBuf,
    /// The parent directory, for syncing renames. It stays open, because no file descriptor may be available
    /// when it is needed.
    directory: File,
    file: File,
    /// The length of the durable content, in bytes.
    durable_bytes: u64,
    /// The file was renamed into place, but the directory is not synced yet, so a crash could bring back the
    /// previous file.
    rename_unsynced: bool,
}

impl RecordsFile {
    /// Atomically creates or replaces the file with this content, and keeps it open.
    ///
    /// # Errors
    /// Fails if the content cannot be made durable.
    pub fn create(path: &Path, bytes: &[u8]) -> io::Result<Self> {
        let directory = open_parent(path)?;
        let file = write_and_rename(path, bytes)?;
        directory.sync_all()?;
        Ok(Self {
            path: path.to_owned(),
            directory,
            file,
            durable_bytes: bytes.len() as u64,
            rename_unsynced: false,
        })
    }

    /// Appends `bytes` and syncs the file.
    ///
    /// # Errors
    /// After an error, nothing has been appended and the call can be retried.
    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.rename_unsynced {
            self.directory.sync_all()?;
            self.rename_unsynced = false;
        }

        // Truncate any partial data from an earlier failure. This also discards pages that the kernel marked
        // clean after it reported the failure, so that this attempt writes them again.
        self.file.set_len(self.durable_bytes)?;
        let written = self.file.write_all(bytes).and_then(|()| self.file.sync_data());
        if let Err(error) = written {
            let _ = self.file.set_len(self.durable_bytes);
            return Err(error);
        }
        self.durable_bytes += bytes.len() as u64;
        Ok(())
    }

    /// Replaces the whole content atomically: after a crash, the file has either the old or the new content.
    ///
    /// # Errors
    /// After an error, later appends go to whichever of the two files is at the path.
    pub fn replace(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file = write_and_rename(&self.path, bytes)?;
        self.durable_bytes = bytes.len() as u64;

        // If this sync fails, `append` repeats it before it reports anything as stored.
        self.rename_unsynced = true;
        self.directory.sync_all()?;
        self.rename_unsynced = false;
        Ok(())
    }

    /// Returns the length of the durable content, in bytes.
    pub fn length(&self) -> u64 {
        self.durable_bytes
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Puts a synced file with this content at `path`. The caller must sync the directory.
fn write_and_rename(path: &Path, bytes: &[u8]) -> io::Result<File> {
    let pending =
        PendingFile::open(path, path.with_extension("new"), File::options().append(true).mode(0o600))?;
    pending.file().write_all(bytes)?;
    pending.file().sync_all()?;
    pending.rename()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Returns a file that can be written but not synced.
    fn unsyncable() -> File {
        let (reader, writer) = std::io::pipe().unwrap();
        std::mem::forget(reader);
        File::from(std::os::fd::OwnedFd::from(writer))
    }

    #[test]
    fn append_and_replace_update_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let mut file = RecordsFile::create(&path, b"a").unwrap();
        file.append(b"b").unwrap();
        file.replace(b"c").unwrap();
        file.append(b"d").unwrap();
        assert_eq!((fs::read(&path).unwrap(), file.length()), (b"cd".to_vec(), 2));
    }

    #[test]
    fn an_append_that_fails_leaves_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let mut file = RecordsFile::create(&path, b"a").unwrap();
        let good = std::mem::replace(&mut file.file, unsyncable());
        assert!(file.append(b"lost").is_err());
        file.file = good;
        // Simulate the remains of an interrupted write.
        fs::write(&path, b"alo").unwrap();
        file.append(b"b").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"ab");
    }

    #[test]
    fn append_fails_until_the_rename_is_synced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let mut file = RecordsFile::create(&path, b"old").unwrap();
        let good = std::mem::replace(&mut file.directory, unsyncable());
        assert!(file.replace(b"new").is_err());
        assert!(file.append(b"!").is_err(), "a crash could restore the old file and lose the appended data");
        file.directory = good;
        file.append(b"!").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new!");
    }
}
