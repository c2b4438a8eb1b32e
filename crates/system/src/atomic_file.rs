//! Writes a file under a temporary name and then gives it its real name, so that no reader sees a partial
//! file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::files::remove_if_there;

/// Creates or replaces a file. After a crash, the file has either its old or its new content.
pub fn replace(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    PendingFile::with_content(path, content, mode)?.replace().map(drop)
}

/// Like [`replace`], but fails with [`io::ErrorKind::AlreadyExists`] if the file exists.
pub fn create(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    PendingFile::with_content(path, content, mode)?.create_new().map(drop)
}

/// Opens the directory that contains `path`. Syncing it makes a new name durable.
pub fn open_parent(path: &Path) -> io::Result<File> {
    match path.parent() {
        Some(parent) if parent != Path::new("") => File::open(parent),
        _ => File::open("."),
    }
}

/// A file that does not have its real name yet. Dropping this value removes the file.
#[derive(Debug)]
pub struct PendingFile {
    file: File,
    path: PathBuf,
    temporary: TemporaryName,
}

impl PendingFile {
    /// Writes `content` to a new file next to `path`. The umask applies to `mode`.
    ///
    /// The temporary name is random, so that several writers do not disturb each other.
    pub fn with_content(path: &Path, content: &[u8], mode: u32) -> io::Result<Self> {
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(format!(".new-{:016x}", crate::random()?));
        let pending = Self::open(path, temporary.into(), File::options().write(true).mode(mode))?;
        pending.file().write_all(content)?;
        Ok(pending)
    }

    /// Creates an empty file at `temporary`, which must be on the same file system as `path`.
    ///
    /// This is for a file with only one writer. A file that a crash has left at `temporary` is removed, so
    /// such files do not pile up.
    pub fn open(path: &Path, temporary: PathBuf, options: &OpenOptions) -> io::Result<Self> {
        remove_if_there(&temporary)?;
        let file = options.clone().create_new(true).open(&temporary)?;
        Ok(Self { file, path: path.to_owned(), temporary: TemporaryName { path: temporary, exists: true } })
    }

    /// Returns the open file, to write to it or to set its owner and permissions.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Durably replaces the file at the real path, and returns the new file.
    pub fn replace(self) -> io::Result<File> {
        // Without this sync, a crash could leave the real name with incomplete content.
        self.file.sync_all()?;
        let path = self.path.clone();
        let file = self.rename()?;
        open_parent(&path)?.sync_all()?;
        Ok(file)
    }

    /// Like [`Self::replace`], but fails with [`io::ErrorKind::AlreadyExists`] if the real name is taken.
    pub fn create_new(self) -> io::Result<File> {
        self.file.sync_all()?;
        // Unlike a rename, a link never replaces a file.
        fs::hard_link(&self.temporary.path, &self.path)?;
        drop(self.temporary);
        open_parent(&self.path)?.sync_all()?;
        Ok(self.file)
    }

    /// Like [`Self::replace`], but syncs nothing. Use it if the file need not survive a crash, or if the
    /// caller syncs the file and the directory itself.
    pub fn rename(mut self) -> io::Result<File> {
        fs::rename(&self.temporary.path, &self.path)?;
        self.temporary.exists = false;
        Ok(self.file)
    }
}

/// Removes a name when it is dropped.
#[derive(Debug)]
struct TemporaryName {
    path: PathBuf,
    exists: bool,
}

impl Drop for TemporaryName {
    fn drop(&mut self) {
        if self.exists {
            // Ignore a failure: it only leaves a temporary file, which no program reads.
            let _ = fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;
    use crate::files::entries;

    #[test]
    fn only_replace_overwrites_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        create(&path, b"first", 0o600).unwrap();
        assert_eq!(create(&path, b"second", 0o600).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path).unwrap(), b"first");

        replace(&path, b"third", 0o600).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"third");
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
        assert_eq!(entries(directory.path()).unwrap(), [path]);
    }

    #[test]
    fn an_abandoned_file_leaves_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let temporary = directory.path().join("file.new");
        fs::write(&temporary, "left by a crash").unwrap();

        let pending = PendingFile::open(&path, temporary, File::options().write(true)).unwrap();
        assert_eq!(pending.file().metadata().unwrap().len(), 0);
        drop(pending);
        assert!(entries(directory.path()).unwrap().is_empty());
    }
}
