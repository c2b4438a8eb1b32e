//! The [`Volume`] that makes real system calls.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, XattrFlags, fsetxattr, futimens, utimensat};
use rustix::rand::{GetRandomFlags, getrandom};

use super::sync::Syncer;
use super::volume::{NewFile, Stat, Volume};
use super::{Options, tree};
use crate::reference::Xattrs;
use crate::sys::FileSystemKind;
use crate::transfer::{ErrorMapper, Segments, Source, lustre_read_error};
use crate::{Checksum, Control, NewCopy, Result, Space};

/// The files are private, because they hold the data, names and xattrs of all users' files.
const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;
/// A buffer of this size holds a record or a layout with few stripes, which then takes one read.
const SMALL_FILE_BYTES: usize = 1024;

/// A mounted file system.
#[derive(Debug, Clone)]
pub struct Disk {
    chunk_bytes: usize,
    streams: usize,
    pub(super) syncer: Arc<Syncer>,
}

impl Disk {
    pub(super) fn new(options: Options) -> Self {
        Self { chunk_bytes: options.chunk_bytes, streams: options.streams, syncer: Arc::default() }
    }

    fn source<'a>(&self, file: &'a File, size: u64, read_error: ErrorMapper<'a>) -> Source<'a> {
        Source { file, size, chunk_bytes: self.chunk_bytes, streams: self.streams, read_error }
    }
}

impl Volume for Disk {
    type File = File;

    fn examine(&self, root: &Path) -> io::Result<()> {
        let kind = FileSystemKind::at(root)?;
        *self.syncer.kind.lock() = kind;
        Ok(())
    }

    fn is_local(&self) -> bool {
        *self.syncer.kind.lock() == FileSystemKind::LocalDisk
    }

    fn space(&self, root: &Path) -> io::Result<Option<Space>> {
        let stat = rustix::fs::statvfs(root)?;
        let inodes = if stat.f_files > 0 { Some(stat.f_favail) } else { None };
        Ok(Some(Space { bytes: stat.f_bavail.saturating_mul(stat.f_frsize), inodes }))
    }

    fn now(&self) -> SystemTime {
        SystemTime::now()
    }

    fn random(&self) -> io::Result<u64> {
        let mut bytes = [0; 8];
        getrandom(&mut bytes, GetRandomFlags::empty())?;
        Ok(u64::from_ne_bytes(bytes))
    }

    fn stat(&self, path: &Path) -> io::Result<Stat> {
        path.metadata().map(Stat::from)
    }

    fn lstat(&self, path: &Path) -> io::Result<Stat> {
        path.symlink_metadata().map(Stat::from)
    }

    fn read_directory(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in path.read_dir()? {
            names.extend(entry?.file_name().into_string());
        }
        Ok(names)
    }

    fn open_directory(&self, path: &Path) -> io::Result<()> {
        path.read_dir().map(drop)
    }

    fn read(&self, path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(SMALL_FILE_BYTES);
        File::open(path)?.take(max_bytes as u64).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn xattrs<'a>(&'a self, path: &'a Path) -> impl Xattrs {
        path
    }

    /// If the copy's owner lacks the permission to read it, this tries to add that permission.
    fn read_copy(
        &self,
        path: &Path,
        size: u64,
        recorded: Option<Checksum>,
        target: Option<&File>,
        failed: ErrorMapper<'_>,
        control: &Control,
    ) -> Result<Checksum> {
        let file = tree::with_read_permission(self, path, || open_copy(path)).map_err(failed)?;

        // A check of a new copy must not get what this host has cached while writing it.
        if target.is_none() {
            let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
        }

        let checksum = self.source(&file, size, failed).read_copy(recorded, target, control)?;

        // Drop the copy from the page cache. A copy that seems damaged is read a second time, and that read
        // must not return the cached bytes.
        let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);

        // The read skips holes, and mistakes a truncated end for a hole. So check the length too.
        if file.metadata().map_err(failed)?.len() < size {
            return Err(failed(io::ErrorKind::UnexpectedEof.into()));
        }
        Ok(checksum)
    }

    fn create(&self, path: &Path) -> io::Result<File> {
        File::options().write(true).create_new(true).mode(FILE_MODE).open(path)
    }

    fn append(&self, path: &Path) -> io::Result<File> {
        File::options().create(true).append(true).open(path)
    }

    fn reopen(&self, path: &Path, length: u64) -> io::Result<File> {
        let file = File::options().write(true).custom_flags(libc::O_NOFOLLOW).open(path)?;
        file.set_len(length)?;
        Ok(file)
    }

    fn fill(
        &self,
        file: &mut File,
        segments: Segments<'_>,
        new: &NewCopy<'_>,
        failed: ErrorMapper<'_>,
        control: &Control,
    ) -> Result<Checksum> {
        self.source(new.file, new.metadata.attributes.size, &lustre_read_error)
            .copy_to(file, segments, failed, control)
    }

    fn mkdir(&self, path: &Path) -> io::Result<()> {
        DirBuilder::new().mode(DIRECTORY_MODE).create(path)
    }

    fn rmdir(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir(path)
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    /// Linux sends `UTIME_NOW` to an NFS server as `SET_TO_SERVER_TIME` (RFC 1813, section 2.6).
    fn touch(&self, path: &Path) -> io::Result<()> {
        let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
        Ok(utimensat(CWD, path, &Timestamps { last_access: now, last_modification: now }, AtFlags::empty())?)
    }

    fn chmod(&self, path: &Path, mode: u32) -> io::Result<()> {
        fs::set_permissions(path, Permissions::from_mode(mode))
    }

    fn sync_files(&self, files: &[File]) -> io::Result<()> {
        self.syncer.sync_files(files)
    }

    fn sync_path(&self, path: &Path) -> io::Result<()> {
        self.syncer.sync_files(&[File::open(path)?])
    }

    fn sync_parents(&self, root: &Path, path: &Path) -> io::Result<()> {
        self.syncer.sync_parents(root, path)
    }

    fn note_new_parents(&self, root: &Path, path: &Path) {
        self.syncer.note_new_parents(root, path);
    }
}

impl NewFile for File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes)
    }

    fn stat(&self) -> io::Result<Stat> {
        self.metadata().map(Stat::from)
    }

    fn set_xattr(&mut self, name: &OsStr, value: &[u8]) -> io::Result<()> {
        Ok(fsetxattr(self, name, value, XattrFlags::empty())?)
    }

    fn set_times(&mut self, atime: i64, mtime: i64, mtime_nanos: i64) -> io::Result<()> {
        let times = Timestamps {
            last_access: Timespec { tv_sec: atime, tv_nsec: 0 },
            last_modification: Timespec { tv_sec: mtime, tv_nsec: mtime_nanos },
        };
        Ok(futimens(self, &times)?)
    }

    fn set_mode(&mut self, mode: u32) -> io::Result<()> {
        self.set_permissions(Permissions::from_mode(mode))
    }

    fn set_owner(&mut self, uid: u32, gid: u32) -> io::Result<()> {
        fchown(self, Some(uid), Some(gid))
    }
}

/// Leaves the atime unchanged if that is permitted. Only the owner and root may use `O_NOATIME`.
fn open_copy(path: &Path) -> io::Result<File> {
    let open = |flags| File::options().read(true).custom_flags(flags).open(path);
    open(libc::O_NOFOLLOW | libc::O_NOATIME).or_else(|_| open(libc::O_NOFOLLOW))
}
