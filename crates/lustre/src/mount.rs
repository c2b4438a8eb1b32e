//! A mounted Lustre file system.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use coordinatool_hsm_protocol::action::Action;
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{HPS_WAITING, HUA_ARCHIVE, HUA_REMOVE, HUA_RESTORE};
use rustix::fs::{AtFlags, FileType, FsWord, Mode, OFlags, StatxFlags};
use rustix::io::Errno;
use rustix::pipe::PipeFlags;

pub use super::mountinfo::client_mount_points;
use super::mountinfo::{self, ClientMount};
use super::sys;

/// Requested size of the kernel pipe. A large pipe makes it less likely that the kernel blocks.
const PIPE_BYTES: usize = 1 << 20;
/// The `f_type` of a Lustre client mount (`LL_SUPER_MAGIC` in lustre_user.h).
pub(crate) const LUSTRE_SUPER_MAGIC: FsWord = 0x0bd0_0bd0;

/// An open mount point that is verified to be a Lustre file system.
#[derive(Debug)]
pub struct Mount {
    path: PathBuf,
    fsname: String,
    root: OwnedFd,
    coherent_flock: bool,
}

/// Returns the `.lustre/fid` path of a file, relative to the mount point.
pub fn by_fid(fid: Fid) -> String {
    format!(".lustre/fid/{}", fid.file_name())
}

/// Why a mount point cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    #[error("cannot open the mount point {path}: {source}")]
    Open { path: PathBuf, source: io::Error },
    #[error("cannot find a Lustre file system mounted at {path}: {source}")]
    NotLustre { path: PathBuf, source: io::Error },
    /// The mounted file system is not the configured one.
    #[error("the file system at {path} is `{found}`, but the configured fsname is `{told}`")]
    OtherName {
        path: PathBuf,
        /// The name of the mounted file system.
        found: String,
        /// The file system name that the configuration specifies.
        told: String,
    },
    #[error("cannot register as a copytool on {path}: {source}{}", registration_hint(.source))]
    Register { path: PathBuf, source: io::Error },
}

fn registration_hint(error: &io::Error) -> &'static str {
    match error.raw_os_error() {
        Some(libc::EPERM) => " (CAP_SYS_ADMIN is needed, and the nodemap must allow hsm_ops)",
        Some(libc::ENXIO) => {
            " (the HSM coordinator of an MDT is stopped: set mdt.*.hsm_control to enabled, with `lctl \
             set_param -P` on the MGS so that it survives a restart)"
        }
        Some(libc::ENOTCONN) => " (no MDT is connected)",
        _ => "",
    }
}

impl MountError {
    /// Returns whether this error means that a copytool is already registered through the same root
    /// descriptor (Lustre llite/dir.c `copy_and_ct_start`). Other copytools on the mount do not cause this
    /// error.
    pub fn is_registered_twice(&self) -> bool {
        self.is(libc::EEXIST)
    }

    /// Returns whether a retry may succeed: an MDT's coordinator is stopped, or an earlier registration still
    /// exists.
    pub fn is_transient(&self) -> bool {
        self.is(libc::ENXIO) || self.is_registered_twice()
    }

    fn is(&self, errno: i32) -> bool {
        matches!(self, Self::Register { source, .. } if source.raw_os_error() == Some(errno))
    }
}

impl Mount {
    /// Opens a mount point. If `expected_name` is given, the file system must have that name.
    pub fn open(path: &Path, expected_name: Option<&str>) -> Result<Self, MountError> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::open(path, flags, Mode::empty())
            .map_err(|errno| MountError::Open { path: path.to_owned(), source: errno.into() })?;

        // Take the file system's name and the mount options from the kernel's mount table. An ioctl is
        // needed only for a mount that is not in the table.
        let listed = mountinfo::client_mount_of(path);
        let coherent_flock =
            is_flock_coherent(listed.as_ref(), || Some(rustix::fs::fstatfs(&root).ok()?.f_type));
        let found = match listed {
            Some(mount) => mount.fsname,
            None => query_fsname(root.as_fd())
                .map_err(|source| MountError::NotLustre { path: path.to_owned(), source })?,
        };

        if let Some(expected) = expected_name
            && expected != found
        {
            return Err(MountError::OtherName { path: path.to_owned(), found, told: expected.to_owned() });
        }
        Ok(Self { path: path.to_owned(), fsname: found, root, coherent_flock })
    }

    /// Treats any directory as a Lustre mount.
    #[cfg(test)]
    pub(super) fn for_tests(path: &Path) -> Self {
        let root = std::fs::File::open(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        Self { path: path.to_owned(), fsname: "lus".into(), root: root.into(), coherent_flock: true }
    }

    /// Switches to the root descriptor inherited from the previous daemon process. Fails if that descriptor
    /// no longer refers to this mount. The error then holds `self` and `root`, both unchanged.
    pub fn adopt(self, root: OwnedFd) -> Result<Self, (Self, OwnedFd)> {
        let id = |fd: BorrowedFd<'_>| rustix::fs::fstat(fd).map(|stat| (stat.st_dev, stat.st_ino)).ok();
        match (id(self.root()), id(root.as_fd())) {
            (Some(now), Some(then)) if now == then => Ok(Self { root, ..self }),
            _ => Err((self, root)),
        }
    }

    /// Duplicates the root descriptor, which keeps the registration alive.
    pub fn clone_root(&self) -> io::Result<OwnedFd> {
        self.root.try_clone()
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn fsname(&self) -> &str {
        &self.fsname
    }

    /// Returns the descriptor of the mount's root directory.
    pub fn root(&self) -> BorrowedFd<'_> {
        self.root.as_fd()
    }

    /// Opens a regular file by FID for ioctls. Other file types are never opened, because opening a device or
    /// FIFO has side effects. No data is read, so a released file stays released (`lfs hsm_state` opens it
    /// the same way).
    ///
    /// # Errors
    /// The error is ENOENT only if the file does not exist. The error is EOPNOTSUPP if `.lustre/fid` is
    /// inaccessible (as on a subdirectory mount), EAGAIN if the file disappears during the call, and EINVAL
    /// if it is not a regular file.
    pub fn open_file(&self, fid: Fid) -> io::Result<OwnedFd> {
        const PATH_FLAGS: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

        // An O_PATH descriptor refers to a file without opening it.
        let fid_directory =
            rustix::fs::openat(&self.root, ".lustre/fid", PATH_FLAGS | OFlags::DIRECTORY, Mode::empty())
                .map_err(|errno| match errno {
                    Errno::NOENT | Errno::NOTDIR | Errno::ACCESS => Errno::OPNOTSUPP,
                    errno => errno,
                })?;
        let path_fd = rustix::fs::openat(&fid_directory, fid.file_name(), PATH_FLAGS, Mode::empty())?;

        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        reopen_regular_file(&path_fd, flags).map_err(|errno| match errno {
            Errno::NOENT | Errno::STALE => Errno::AGAIN.into(),
            errno => errno.into(),
        })
    }

    /// Returns the file's pending HSM action, if any, and whether the MDT has sent it to a copytool. The MDT
    /// scans its whole log for this (Lustre `mdt_hsm_get_action`).
    pub fn action_of(&self, fid: Fid) -> io::Result<Option<(Action, bool)>> {
        let current = sys::current_action(self.open_file(fid)?.as_fd())?;
        let action = match current.hca_action {
            HUA_ARCHIVE => Action::Archive,
            HUA_RESTORE => Action::Restore,
            HUA_REMOVE => Action::Remove,
            _ => return Ok(None),
        };
        Ok(Some((action, current.hca_state != HPS_WAITING)))
    }

    /// Returns the project id of a regular file. Fails like [`Self::open_file`].
    pub fn project_of(&self, fid: Fid) -> io::Result<u32> {
        sys::project_of(self.open_file(fid)?.as_fd())
    }

    /// Returns the index of the MDT for a FID. It depends only on the FID's sequence, so the file need not
    /// exist. Blocks while no MDT can serve the lookup.
    pub fn mdt_of(&self, fid: Fid) -> io::Result<u32> {
        sys::mdt_index(self.root(), fid)
    }

    /// Returns one path of a file, relative to the mount point.
    pub fn path_of(&self, fid: Fid) -> io::Result<PathBuf> {
        sys::path_of(self.root(), fid)
    }

    /// Returns the path of the hard link with this number, or of the first one if the number is too high.
    pub fn path_of_link(&self, fid: Fid, link: u32) -> io::Result<PathBuf> {
        sys::path_of_link(self.root(), fid, link)
    }

    /// Returns false only if `llite.*.xattr_cache` is known to be off for this mount.
    pub fn may_cache_xattrs(&self) -> bool {
        let setting = sys::metadata_device(self.root()).and_then(|device| {
            let client = device.replacen("-clilmv-", "-", 1);
            std::fs::read_to_string(format!("/sys/fs/lustre/llite/{client}/xattr_cache"))
        });
        !setting.is_ok_and(|text| text.trim() == "0")
    }

    /// Returns the UUID of this client mount, as MDTs show it in `hsm/agents` and `hsm/active_requests`.
    pub fn uuid(&self) -> io::Result<String> {
        let device = sys::metadata_device(self.root())?;
        let client = device.replacen("-clilmv-", "-", 1);
        let mut last = io::Error::from(io::ErrorKind::NotFound);
        // Lustre 2.10 has the file under `/proc`.
        for top in ["/sys/fs/lustre", "/proc/fs/lustre"] {
            let path = format!("{top}/llite/{client}/uuid");
            match std::fs::read_to_string(&path) {
                Ok(uuid) => return Ok(uuid.trim().to_owned()),
                Err(error) => last = io::Error::new(error.kind(), format!("{path}: {error}")),
            }
        }
        // Fall back to an ioctl, because a container may have neither `/sys/fs/lustre` nor `/proc/fs/lustre`.
        sys::client_uuid(self.root()).ok().filter(|uuid| !uuid.is_empty()).ok_or(last)
    }

    /// Returns whether other clients see the `flock` locks of this mount.
    pub fn has_coherent_flock(&self) -> bool {
        self.coherent_flock
    }

    /// Creates a pipe for the kernel's messages. Returns the non-blocking read end and the write end.
    pub(super) fn pipe() -> io::Result<(OwnedFd, OwnedFd)> {
        let (read_end, write_end) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC)?;
        rustix::fs::fcntl_setfl(&read_end, OFlags::NONBLOCK)?;
        if let Err(errno) = rustix::pipe::fcntl_setpipe_size(&read_end, PIPE_BYTES) {
            tracing::debug!("cannot enlarge the kernel pipe; using the default size: {errno}");
        }
        Ok((read_end, write_end))
    }

    /// Registers as a copytool for these archive ids (all if empty), replacing any registration on this
    /// mount. Returns the non-blocking read end of the pipe.
    pub fn register(&self, archive_ids: &[u32]) -> Result<OwnedFd, MountError> {
        let failed = |source| MountError::Register { path: self.path.clone(), source };
        let (read_end, write_end) = Self::pipe().map_err(failed)?;
        self.register_pipe(write_end, archive_ids).map_err(failed)?;
        Ok(read_end)
    }

    /// Like [`Self::register`], with the caller's pipe. Blocks while an MDT is unavailable, so another thread
    /// must read the pipe meanwhile.
    pub(super) fn register_pipe(&self, write_end: OwnedFd, archive_ids: &[u32]) -> io::Result<()> {
        if let Err(error) = self.unregister() {
            tracing::debug!("cannot remove the previous copytool registration: {error}");
        }
        sys::register(self.root(), write_end.as_fd(), archive_ids)
    }

    /// Removes the registration. Blocks while an MDT is unavailable, so another thread must read the pipe
    /// meanwhile.
    pub fn unregister(&self) -> io::Result<()> {
        sys::unregister(self.root())
    }
}

/// Removes the registration made through this root descriptor and then closes the descriptor (see
/// [`super::kuc`]). Blocks while an MDT is unavailable.
pub fn end_registration(root: OwnedFd) {
    // A failure is expected if the file system was unmounted after the registration.
    if let Err(error) = sys::unregister(root.as_fd()) {
        tracing::debug!("cannot remove the copytool registration of an earlier daemon process: {error}");
    }
}

/// Returns the name of the Lustre file system that contains `path`, according to the kernel's mount table.
pub fn mounted_name(path: &Path) -> Option<String> {
    mountinfo::client_mount_of(path).map(|mount| mount.fsname)
}

/// Returns whether other clients see the `flock` locks of a mount. `listed` is the mount's entry in the
/// kernel's mount table. `fs_type` is called only if there is no such entry, because it calls `fstatfs`,
/// which waits for the Lustre servers.
///
/// A Lustre mount needs the option `flock`, which is the default since Lustre 2.13; with `localflock`, locks
/// succeed without involving the MDT. The embedded Lustre is a directory on a local file system, where locks
/// work. If the options of a real Lustre mount are unknown, for example without `/proc`, its locks are not
/// trusted.
fn is_flock_coherent(listed: Option<&ClientMount>, fs_type: impl FnOnce() -> Option<FsWord>) -> bool {
    match listed {
        Some(mount) => mount.coherent_flock,
        None => fs_type().is_some_and(|fs_type| fs_type != LUSTRE_SUPER_MAGIC),
    }
}

/// Opens the file of an `O_PATH` descriptor. Fails with EINVAL unless that is a regular file.
pub(crate) fn reopen_regular_file(path_fd: &OwnedFd, flags: OFlags) -> Result<OwnedFd, Errno> {
    // Request only the file type. The size would require a query to the OSTs, which may be unavailable.
    let attributes = rustix::fs::statx(path_fd, "", AtFlags::EMPTY_PATH, StatxFlags::TYPE)?;
    if FileType::from_raw_mode(attributes.stx_mode.into()) != FileType::RegularFile {
        return Err(Errno::INVAL);
    }

    // Opening through the descriptor ensures that this is the file whose type was checked.
    rustix::fs::open(format!("/proc/self/fd/{}", path_fd.as_raw_fd()), flags, Mode::empty())
}

fn query_fsname(root: BorrowedFd<'_>) -> io::Result<String> {
    let device = sys::metadata_device(root)?;
    name_of_device(&device).ok_or_else(|| {
        let text = format!("`{device}` is not the name of a metadata device");
        io::Error::new(io::ErrorKind::InvalidData, text)
    })
}

/// Extracts `testfs0` from `testfs0-clilmv-ffff8800deadbeef`. The file system name may itself contain dashes.
pub(crate) fn name_of_device(device: &str) -> Option<String> {
    let (name, _) = device.split_once("-clilmv").or_else(|| device.split_once("-MDT"))?;
    if name.is_empty() { None } else { Some(name.to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_of_an_unlisted_mount_are_trusted_only_on_a_local_file_system() {
        const EXT4_SUPER_MAGIC: FsWord = 0xef53;
        assert!(is_flock_coherent(None, || Some(EXT4_SUPER_MAGIC)));
        assert!(!is_flock_coherent(None, || Some(LUSTRE_SUPER_MAGIC)));
        assert!(!is_flock_coherent(None, || None));
        for coherent_flock in [false, true] {
            let listed = ClientMount { fsname: "fs".into(), is_subdirectory: false, coherent_flock };
            assert_eq!(is_flock_coherent(Some(&listed), || Some(LUSTRE_SUPER_MAGIC)), coherent_flock);
        }
    }

    #[test]
    fn the_project_is_read_from_the_file_with_the_fid() {
        let dir = tempfile::tempdir().unwrap();
        let by_fid = dir.path().join(".lustre/fid");
        std::fs::create_dir_all(&by_fid).unwrap();
        std::fs::write(by_fid.join("0x400:0x1:0x0"), "x").unwrap();
        let mount = Mount::for_tests(dir.path());
        let project =
            |oid| mount.project_of(Fid::new(0x400, oid, 0)).map_err(|error| error.raw_os_error().unwrap());
        // Some local file systems do not support project ids.
        assert!(matches!(project(1), Ok(0) | Err(libc::ENOTTY | libc::EOPNOTSUPP)), "{:?}", project(1));
        assert_eq!(project(2), Err(libc::ENOENT));
    }

    #[test]
    fn the_name_is_parsed_from_the_metadata_device() {
        let cases = [
            ("testfs0-clilmv-ffff8800deadbeef", Some("testfs0")),
            ("my-fs-clilmv-ffff8800deadbeef", Some("my-fs")),
            ("testfs0-MDT0000-mdc-ffff8800deadbeef", Some("testfs0")),
            ("-clilmv-1", None),
            ("testfs0", None),
        ];
        for (device, want) in cases {
            assert_eq!(name_of_device(device).as_deref(), want, "{device}");
        }
    }

    #[test]
    fn a_non_lustre_directory_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        assert!(matches!(Mount::open(dir.path(), None), Err(MountError::NotLustre { .. })));
        assert!(matches!(Mount::open(&dir.path().join("missing"), None), Err(MountError::Open { .. })));
    }

    /// ENOENT allows a REMOVE to proceed, so no other failure may be reported as ENOENT.
    #[test]
    fn only_regular_files_are_opened_and_only_missing_ones_give_enoent() {
        let dir = tempfile::tempdir().unwrap();
        let mount = Mount::for_tests(dir.path());
        let open =
            |oid| mount.open_file(Fid::new(0x400, oid, 0)).map_err(|error| error.raw_os_error().unwrap());
        assert_eq!(
            open(1).map(drop),
            Err(libc::EOPNOTSUPP),
            "a missing .lustre/fid must not be reported as ENOENT"
        );
        let by_fid = dir.path().join(".lustre/fid");
        std::fs::create_dir_all(&by_fid).unwrap();
        std::fs::write(by_fid.join("0x400:0x1:0x0"), "x").unwrap();
        std::fs::create_dir(by_fid.join("0x400:0x2:0x0")).unwrap();
        std::os::unix::fs::symlink("0x400:0x1:0x0", by_fid.join("0x400:0x3:0x0")).unwrap();
        std::os::unix::net::UnixListener::bind(by_fid.join("0x400:0x4:0x0")).unwrap();
        assert!(open(1).is_ok());
        for oid in [2, 3, 4] {
            assert_eq!(open(oid).map(drop), Err(libc::EINVAL), "{oid}");
        }
        assert_eq!(open(5).map(drop), Err(libc::ENOENT));
    }
}
