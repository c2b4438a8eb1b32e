//! The mounted file system, and access to its files by FID and by path.

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_lustre::handle::Handle;
use coordinatool_lustre::mount::Mount;
use coordinatool_lustre::permissions::{Access, User};
use coordinatool_lustre::{attributes, entry, targets};
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::file::FileType;
use coordinatool_policy_core::policy::Scope;
use coordinatool_policy_core::ports::{Error, Result};
use coordinatool_policy_core::{Fid, paths};
use rustix::fs::{AtFlags, Mode, OFlags, Stat, StatxFlags, linkat, openat, readlinkat, statat, statx};
use rustix::io::Errno;

use crate::attributes::PROJECT_XATTR;
use crate::errors::{IoResultExt, unknown_format};
use crate::formats::file_info::FileInfo;
use crate::patient_walk::PatientWalks;
use crate::per_mdt::Mdts;
use crate::recent_batches::RecentBatches;

pub(crate) const DIRECTORY_FLAGS: OFlags = OFlags::DIRECTORY.union(OFlags::CLOEXEC);

/// A mount of a whole Lustre file system.
///
/// All queries start from descriptors that stay open. After a forced unmount they fail, whereas a path would
/// lead to the empty mount point, where every file appears deleted.
#[derive(Debug, Clone)]
pub struct Lustre {
    pub(crate) mount: Arc<Mount>,
    /// `.lustre/fid`.
    pub(crate) fid_directory: Arc<OwnedFd>,
    pub(crate) root: Fid,
    pub(crate) threads: usize,
    pub(crate) thread_scope: Scope,
    /// See [`Self::with_patience`].
    pub(crate) patience: Duration,
    pub(crate) known_mdts: Arc<Mdts>,
    pub(crate) walks: Arc<PatientWalks>,
    pub(crate) recent_batches: Arc<RecentBatches>,
    /// Lustre 2.15 and later.
    pub(crate) has_project_xattr: bool,
    pub(crate) caches_xattrs: bool,
    /// See [`Self::acting_for`].
    pub(crate) user: Option<Arc<User>>,
}

impl Lustre {
    /// `threads` is the number of files that one call reads in parallel.
    pub fn open(mount_point: &Path, threads: usize) -> Result<Self> {
        let mount = Mount::open(mount_point, None).map_err(|error| Error::Lustre(error.to_string()))?;
        Self::from_mount(mount, threads)
            .or_cannot(|| format!("access files by FID in {}", mount_point.display()))
    }

    /// Checks that `mount` is the root of the file system, and finds out which features the client has.
    fn from_mount(mount: Mount, threads: usize) -> io::Result<Self> {
        let root = attributes::fid(mount.root())?;
        // Through this special directory, Lustre opens any file by its FID.
        let fid_directory = openat(mount.root(), ".lustre/fid", DIRECTORY_FLAGS, Mode::empty())
            .map_err(|errno| explain_probe_error(errno.into()))?;

        // If `mount` is a subdirectory, any user could have created a fake `.lustre/fid` in it. In the real
        // one, the entry for the FID of `mount` is `mount` itself. Also, only the root of the file system has
        // an empty path.
        let dir_entry = DirectoryEntry::new(fid_directory.as_fd(), root.file_name())?;
        let leads_back = dir_entry.info().map_err(explain_probe_error)?.fid == root;
        if !leads_back || mount.path_of(root).map_err(explain_probe_error)?.file_name().is_some() {
            return Err(not_the_root());
        }

        // From Lustre 2.15, each file shows its project id in an xattr.
        let has_project_xattr = dir_entry.xattr(PROJECT_XATTR)?.is_some();
        let caches_xattrs = mount.may_cache_xattrs();
        Ok(Self {
            mount: Arc::new(mount),
            fid_directory: Arc::new(fid_directory),
            root,
            threads,
            thread_scope: Scope::Total,
            patience: Duration::MAX,
            known_mdts: Arc::default(),
            walks: Arc::default(),
            recent_batches: Arc::default(),
            has_project_xattr,
            caches_xattrs,
            user: None,
        })
    }

    pub fn fsname(&self) -> &str {
        self.mount.fsname()
    }

    /// Returns a name such as `lustre-MDT0000`.
    pub fn mdt_name(&self, mdt: MdtIndex) -> String {
        format!("{}-MDT{:04x}", self.fsname(), mdt.0)
    }

    pub fn mount_point(&self) -> &Path {
        self.mount.path()
    }

    /// Without the mount option `user_xattr`, Lustre neither lists nor sets the attributes `user.*`.
    pub fn has_user_xattrs(&self) -> Result<bool> {
        let probed = attributes::extended(self.mount.root(), "user.coordinatool");
        let probed = probed.none_on_errno(Errno::OPNOTSUPP);
        Ok(probed.or_cannot(|| format!("read an xattr of {}", self.mount_point().display()))?.is_some())
    }

    /// Returns the MDTs that are not deactivated. Blocks while one of them is down.
    pub fn mdts(&self) -> Result<Vec<MdtIndex>> {
        let mdts =
            targets::active_mdts(&self.mount).or_cannot(|| format!("list the MDTs of {}", self.fsname()))?;
        Ok(mdts.into_iter().map(MdtIndex).collect())
    }

    pub(crate) fn entry_by_fid(&self, fid: Fid) -> io::Result<DirectoryEntry<'_>> {
        DirectoryEntry::new(self.fid_directory.as_fd(), fid.file_name())
    }

    /// Like [`Self::entry_by_fid`], for a file whose type is known. Unless it is a directory, the reads of its
    /// attributes then need no request to MDT0000.
    pub(crate) fn inode(&self, fid: Fid, file_type: FileType) -> io::Result<DirectoryEntry<'_>> {
        let handle = if file_type == FileType::Directory { None } else { Handle::of(&self.mount, fid) };
        Ok(DirectoryEntry { handle, ..self.entry_by_fid(fid)? })
    }

    /// Returns `None` only if the MDT reports that the file does not exist.
    pub(crate) fn info(&self, fid: Fid) -> io::Result<Option<FileInfo>> {
        let info = self.entry_by_fid(fid)?.info().none_on_errno(Errno::NOENT)?;
        // ENOENT has two possible causes: the file does not exist, or no MDT was found for the FID.
        if info.is_none() && self.mount.mdt_of(fid).none_on_errno(Errno::NOENT)?.is_none() {
            return Err(io::Error::other("no MDT serves the sequence of this FID"));
        }
        Ok(info)
    }

    /// Opens the directory at `path`. Follows no symbolic link, because users control the directories on the
    /// way.
    pub(crate) fn directory_at(&self, path: &[u8]) -> io::Result<OwnedFd> {
        self.walk_to(path, DIRECTORY_FLAGS)
    }

    /// Like [`Self::directory_at`]. Listing the directory leaves its atime as it is.
    pub(crate) fn directory_to_read(&self, path: &[u8]) -> io::Result<OwnedFd> {
        // The root descriptor is shared, and so is its position in the listing.
        if path.is_empty() {
            return Ok(openat(self.mount.root(), c".", DIRECTORY_FLAGS | OFlags::NOATIME, Mode::empty())?);
        }
        self.walk_to(path, DIRECTORY_FLAGS | OFlags::NOATIME)
    }

    /// Like [`Self::directory_at`], with these `flags`.
    pub(crate) fn walk_to(&self, path: &[u8], flags: OFlags) -> io::Result<OwnedFd> {
        let mut directory = self.mount.clone_root()?;
        let mut names = path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()).peekable();
        while let Some(name) = names.next() {
            // Opening a directory on the way would cost two requests.
            let flags = if names.peek().is_some() { OFlags::PATH | OFlags::DIRECTORY } else { flags };
            directory = DirectoryEntry::new(directory.as_fd(), name)?.open(flags)?;
        }
        Ok(directory)
    }

    /// Calls `work`, which may change the directory, with the directory and the last name of `path`.
    pub(crate) fn at_path<T>(
        &self,
        path: &[u8],
        work: impl FnOnce(&DirectoryEntry<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        self.at_path_for(Access::CREATE, path, work)
    }

    /// Like [`Self::at_path`]. A user for whom this client acts needs only `access` to the directory.
    pub(crate) fn at_path_for<T>(
        &self,
        access: Access,
        path: &[u8],
        work: impl FnOnce(&DirectoryEntry<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        let (directory, name) = paths::split(path);
        work(&DirectoryEntry::new(self.directory_for(access, directory)?.as_fd(), name)?)
    }
}

fn not_the_root() -> io::Error {
    io::Error::other(
        "this must be the mount point of the whole file system, not a subdirectory; to keep the rules within \
         a subdirectory, add `not path under \"SUBDIRECTORY\"` to `exclude`",
    )
}

/// Replaces an error of the first access by FID with its likely cause and the fix.
fn explain_probe_error(error: io::Error) -> io::Error {
    match Errno::from_io_error(&error) {
        Some(Errno::NOENT | Errno::NOTDIR) => not_the_root(),
        Some(Errno::ACCESS | Errno::PERM) => {
            io::Error::other("permission denied; run as root, on a client that is exempt from root squash")
        }
        Some(Errno::NOTTY) => io::Error::other("the Lustre client is too old; use 2.12.9 or later"),
        _ => error,
    }
}

/// A name in an open directory. No method follows a symbolic link.
pub(crate) struct DirectoryEntry<'a> {
    pub directory: BorrowedFd<'a>,
    pub name: CString,
    /// If present, the methods use it in place of the name where they can.
    handle: Option<Handle>,
}

impl<'a> DirectoryEntry<'a> {
    pub(crate) fn new(directory: BorrowedFd<'a>, name: impl Into<Vec<u8>>) -> io::Result<Self> {
        let name = name.into();
        if matches!(name.as_slice(), b"" | b"." | b"..") || name.contains(&b'/') {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "the path contains `.`, `..` or an invalid name",
            ));
        }
        Ok(Self { directory, name: CString::new(name)?, handle: None })
    }

    /// Queries the MDT, bypassing the client's caches.
    pub(crate) fn info(&self) -> io::Result<FileInfo> {
        entry::info(self.directory, &self.name, FileInfo::parse)?
            .ok_or_else(|| unknown_format("the MDT's reply"))
    }

    pub(crate) fn is_name_of(&self, fid: Fid) -> io::Result<bool> {
        Ok(self.info().none_on_errno(Errno::NOENT)?.is_some_and(|info| info.fid == fid))
    }

    pub(crate) fn xattr(&self, attribute: &CStr) -> io::Result<Option<Vec<u8>>> {
        match &self.handle {
            Some(handle) => handle.xattr(attribute),
            None => entry::xattr(self.directory, &self.name, attribute),
        }
    }

    /// Returns the names of the extended attributes, each with a final NUL.
    pub(crate) fn xattr_names(&self) -> io::Result<Vec<u8>> {
        match &self.handle {
            Some(handle) => handle.xattr_names(),
            None => entry::xattr_names(self.directory, &self.name),
        }
    }

    pub(crate) fn link_target(&self) -> io::Result<Vec<u8>> {
        let (start, name) = self.start_and_name();
        Ok(readlinkat(start, name, Vec::new())?.into_bytes())
    }

    /// Gets the size and the times from the OSTs.
    pub(crate) fn stat(&self) -> io::Result<Stat> {
        let (start, name) = self.start_and_name();
        Ok(statat(start, name, AtFlags::SYMLINK_NOFOLLOW | AtFlags::EMPTY_PATH)?)
    }

    /// Sends no request since Lustre 2.15, if the client has the inode.
    pub(crate) fn cached_mtime(&self) -> io::Result<Timestamp> {
        let (start, name) = self.start_and_name();
        let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
        Ok(Timestamp(statx(start, name, flags, StatxFlags::MTIME)?.stx_mtime.tv_sec))
    }

    /// Gives the file the further name `new`.
    pub(crate) fn link(&self, new: &DirectoryEntry<'_>) -> io::Result<()> {
        match &self.handle {
            Some(handle) => handle.link(new.directory, &new.name),
            None => Ok(linkat(self.directory, &self.name, new.directory, &new.name, AtFlags::empty())?),
        }
    }

    fn start_and_name(&self) -> (BorrowedFd<'_>, &CStr) {
        self.handle.as_ref().map_or((self.directory, &self.name), |handle| (handle.as_fd(), c""))
    }

    pub(crate) fn open(&self, flags: OFlags) -> io::Result<OwnedFd> {
        Ok(openat(self.directory, &self.name, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?)
    }
}
