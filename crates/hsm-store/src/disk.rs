//! Stores journal segments as files in a directory that is locked by one daemon.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use coordinatool_system::atomic_file::PendingFile;
use coordinatool_system::files::{lock_directory, read_up_to, remove_if_there};
use rustix::fs::FallocateFlags;

use super::segments::{Segments, is_full};

const PREFIX: &str = "journal-";
const UNFINISHED: &str = "unfinished";

/// A directory of segments. The directory stays locked until this value is dropped.
#[derive(Debug)]
pub struct DirSegments {
    path: PathBuf,
    directory: File,
    files: BTreeMap<u32, File>,
    /// Kept open to hold the directory lock.
    _lock: File,
}

/// Returns the number in the name of a segment file.
fn segment_id(file_name: &str) -> Option<u32> {
    let digits = file_name.strip_prefix(PREFIX)?;
    if digits.len() != 8 {
        return None;
    }
    u32::from_str_radix(digits, 16).ok()
}

fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(0o600);
    options
}

/// Opens and locks a directory, creating it if necessary, and restricts it to its owner. Returns the
/// directory and the lock file. The lock is held while that file is open.
///
/// # Errors
/// Fails with [`io::ErrorKind::WouldBlock`] if another process holds the lock.
pub fn open_private(path: &Path) -> io::Result<(File, File)> {
    let mut lock = lock_directory(path, |lock| {
        let holder = read_up_to(lock, 20).unwrap_or_default();
        format!(
            "in use by process {}; two daemons cannot share this directory",
            String::from_utf8_lossy(&holder).trim()
        )
    })?;

    let directory = File::open(path)?;
    let mode = directory.metadata()?.permissions().mode();
    if mode & 0o777 != 0o700 {
        directory.set_permissions(fs::Permissions::from_mode(0o700))?;
    }

    lock.set_len(0)?;
    match writeln!(lock, "{}", std::process::id()) {
        // The pid in the lock file is only informational, so a full disk must not prevent the start.
        Err(error) if !is_full(&error) => Err(error),
        _ => Ok((directory, lock)),
    }
}

impl DirSegments {
    /// Returns whether the directory contains any segment.
    pub fn is_at(path: &Path) -> bool {
        let mut entries = fs::read_dir(path).into_iter().flatten().flatten();
        entries.any(|entry| entry.file_name().to_str().is_some_and(|name| name.starts_with(PREFIX)))
    }

    /// Opens a directory, creating it if necessary. Only the owner has access (directory 0700, files 0600).
    ///
    /// Fails with [`io::ErrorKind::WouldBlock`] if another process has it open.
    pub fn open(path: &Path) -> io::Result<Self> {
        let (directory, lock) = open_private(path)?;
        remove_if_there(&path.join(UNFINISHED))?;

        let mut files = BTreeMap::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if let Some(id) = entry.file_name().to_str().and_then(segment_id) {
                files.insert(id, private_file().open(entry.path())?);
            }
        }
        Ok(Self { path: path.to_owned(), directory, files, _lock: lock })
    }

    fn file(&self, id: u32) -> io::Result<&File> {
        self.files.get(&id).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn name(&self, id: u32) -> PathBuf {
        self.path.join(format!("{PREFIX}{id:08x}"))
    }
}

/// Preallocates disk space. Without `fallocate` support (ZFS, NFS before 4.2), writes zeros instead, which is
/// equivalent except on copy-on-write file systems.
fn reserve(file: &File, size: u64) -> io::Result<()> {
    match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, size) {
        Ok(()) => Ok(()),
        Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => {
            let zeros = vec![0; 64 << 10];
            let mut at = 0;
            while at < size {
                let count = zeros.len().min(usize::try_from(size - at).unwrap_or(zeros.len()));
                file.write_all_at(&zeros[..count], at)?;
                at += count as u64;
            }
            Ok(())
        }
        Err(error) => Err(error.into()),
    }
}

impl Segments for DirSegments {
    fn list(&mut self) -> io::Result<Vec<u32>> {
        Ok(self.files.keys().copied().collect())
    }

    fn create(&mut self, id: u32, size: u32, head: &[u8]) -> io::Result<()> {
        // Prepare the segment under a temporary name, so that a crash cannot leave one without its header.
        let pending = PendingFile::open(&self.name(id), self.path.join(UNFINISHED), &private_file())?;
        reserve(pending.file(), u64::from(size))?;
        pending.file().write_all_at(head, 0)?;
        pending.file().sync_all()?;

        let file = pending.rename()?;
        self.directory.sync_all()?;
        self.files.insert(id, file);
        Ok(())
    }

    fn size(&mut self, id: u32) -> io::Result<u32> {
        let size = self.file(id)?.metadata()?.len();
        u32::try_from(size).map_err(|_| {
            io::Error::new(io::ErrorKind::InvalidData, "the segment file is too large (4 GiB or more)")
        })
    }

    fn read(&mut self, id: u32, offset: u32, buffer: &mut [u8]) -> io::Result<usize> {
        let file = self.file(id)?;
        let mut done = 0;
        while done < buffer.len() {
            match file.read_at(&mut buffer[done..], u64::from(offset) + done as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn write(&mut self, id: u32, offset: u32, bytes: &[u8]) -> io::Result<()> {
        self.file(id)?.write_all_at(bytes, u64::from(offset))
    }

    fn sync(&mut self, id: u32) -> io::Result<()> {
        self.file(id)?.sync_data()
    }

    fn remove(&mut self, id: u32) -> io::Result<()> {
        self.files.remove(&id);
        fs::remove_file(self.name(id))?;
        self.directory.sync_all()
    }

    fn quarantine(&mut self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        let path = self.path.join(name);
        let mut file = match private_file().create_new(true).open(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(false),
            file => file?,
        };
        if let Err(error) = file.write_all(bytes).and_then(|()| file.sync_all()) {
            let _ = fs::remove_file(&path);
            return Err(error);
        }
        self.directory.sync_all()?;
        Ok(true)
    }

    fn describe(&self) -> String {
        self.path.display().to_string()
    }
}
