//! The file system that holds an archive directory. [`Disk`](super::Disk) makes the real system calls, and the
//! archive simulator has a volume in memory.
//!
//! Every call with which a request finds, publishes or deletes a copy goes through [`Volume`]. The shadow tree,
//! the write test and some reads of a recovery do not.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use crate::reference::Xattrs;
use crate::transfer::{ErrorMapper, Segments};
use crate::{Attributes, Checksum, Control, NewCopy, Result, Space};

/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

/// The result of `stat`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stat {
    pub attributes: Attributes,
    pub mtime_nanos: i64,
    /// Seconds since 1970, and nanoseconds.
    pub ctime: (i64, i64),
    pub inode: u64,
    pub allocated_bytes: u64,
    /// Zero if the file system has no birth times.
    pub birth_nanos: u128,
}

impl Stat {
    pub(super) fn is_file(&self) -> bool {
        self.attributes.mode & libc::S_IFMT == libc::S_IFREG
    }

    pub(super) fn is_dir(&self) -> bool {
        self.attributes.mode & libc::S_IFMT == libc::S_IFDIR
    }
}

impl From<fs::Metadata> for Stat {
    fn from(stat: fs::Metadata) -> Self {
        let birth = stat.created().ok().and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        Self {
            attributes: (&stat).into(),
            mtime_nanos: stat.mtime_nsec(),
            ctime: (stat.ctime(), stat.ctime_nsec()),
            inode: stat.ino(),
            allocated_bytes: stat.blocks().saturating_mul(STAT_BLOCK_BYTES),
            birth_nanos: birth.unwrap_or_default().as_nanos(),
        }
    }
}

/// A file that is open for writing. Its changes are durable only after [`Volume::sync_files`].
pub trait NewFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()>;

    fn stat(&self) -> io::Result<Stat>;

    fn set_xattr(&mut self, name: &OsStr, value: &[u8]) -> io::Result<()>;

    fn set_times(&mut self, atime: i64, mtime: i64, mtime_nanos: i64) -> io::Result<()>;

    fn set_mode(&mut self, mode: u32) -> io::Result<()>;

    fn set_owner(&mut self, uid: u32, gid: u32) -> io::Result<()>;
}

/// Each method behaves like the system call that it is named after.
pub trait Volume: Send + Sync {
    type File: NewFile;

    /// Reads the properties of the file system. This also shows that an NFS server is down. Other calls may not
    /// show that, because the NFS client can answer them from its cache.
    fn examine(&self, root: &Path) -> io::Result<()>;

    /// Returns whether [`Self::examine`] has found a local disk, whose calls need no network and no cache of names.
    fn is_local(&self) -> bool;

    fn space(&self, root: &Path) -> io::Result<Option<Space>>;

    fn now(&self) -> SystemTime;

    /// Returns a number that makes a name unique among all movers.
    fn random(&self) -> io::Result<u64>;

    fn stat(&self, path: &Path) -> io::Result<Stat>;

    /// Like [`Self::stat`], but does not follow a symbolic link.
    fn lstat(&self, path: &Path) -> io::Result<Stat>;

    /// Returns the names in a directory, in any order.
    fn read_directory(&self, path: &Path) -> io::Result<Vec<String>>;

    /// An NFS client can remember for a minute which file a name had, if any. Opening its directory makes the client
    /// check for changes (nfs(5), close-to-open consistency).
    fn open_directory(&self, path: &Path) -> io::Result<()>;

    /// Returns at most `max_bytes` from the start of a file.
    fn read(&self, path: &Path, max_bytes: usize) -> io::Result<Vec<u8>>;

    /// Gives access to the xattrs of a file without opening it, which could recall it from tape.
    fn xattrs<'a>(&'a self, path: &'a Path) -> impl Xattrs;

    /// Reads the copy at `path`, as [`Destination::read`](crate::Destination::read) describes. `recorded` is
    /// the checksum that it should have. If it is shorter than `size`, `failed` gets the error `UnexpectedEof`.
    fn read_copy(
        &self,
        path: &Path,
        size: u64,
        recorded: Option<Checksum>,
        target: Option<&File>,
        failed: ErrorMapper<'_>,
        control: &Control,
    ) -> Result<Checksum>;

    /// Creates a private file. Fails if it exists.
    fn create(&self, path: &Path) -> io::Result<Self::File>;

    /// Opens a file for appending, and creates it if it is missing.
    fn append(&self, path: &Path) -> io::Result<Self::File>;

    /// Opens an existing file for writing, and sets its length.
    fn reopen(&self, path: &Path, length: u64) -> io::Result<Self::File>;

    /// Copies the data of a Lustre file that follows `segments.start` into `file`, and returns the checksum of all
    /// its data.
    fn fill(
        &self,
        file: &mut Self::File,
        segments: Segments<'_>,
        new: &NewCopy<'_>,
        failed: ErrorMapper<'_>,
        control: &Control,
    ) -> Result<Checksum>;

    /// Creates a private directory.
    fn mkdir(&self, path: &Path) -> io::Result<()>;

    fn rmdir(&self, path: &Path) -> io::Result<()>;

    fn unlink(&self, path: &Path) -> io::Result<()>;

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    fn link(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Sets the times of a file to the present time of its server.
    fn touch(&self, path: &Path) -> io::Result<()>;

    fn chmod(&self, path: &Path, mode: u32) -> io::Result<()>;

    fn sync_files(&self, files: &[Self::File]) -> io::Result<()>;

    /// Makes the content of a file durable that another program has written.
    fn sync_path(&self, path: &Path) -> io::Result<()>;

    /// Makes the name `path` durable, with all its directories up to `root`.
    fn sync_parents(&self, root: &Path, path: &Path) -> io::Result<()>;

    /// Must be called after directories were created for `path`, so that the next sync includes them.
    fn note_new_parents(&self, root: &Path, path: &Path);
}
