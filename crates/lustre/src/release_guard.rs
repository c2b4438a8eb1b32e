//! Keeps a release from losing the write of a process that has the file open.
//!
//! A release takes a lease, reads the file's data version, and then drops the data. Since LU-13668, the MDT refuses the
//! lease only if the file has *two* writers (`mdt_object_open_lock` in mdt/mdt_open.c). A single writer breaks no lease,
//! because its file is already open. So what it writes after the data version was read is dropped, even after `fsync`.
//!
//! The guard is the second writer. The processes of a client share one open handle, so the MDT cannot count a writer on the
//! guard's own client. The guard looks for such writers itself, but cannot see one that opens the file after that.

use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use lustreapi_sys::Fid;
use lustreapi_sys::version::{self, Version};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::mount::{LUSTRE_SUPER_MAGIC, Mount, by_fid, reopen_regular_file};
use crate::sys::{self, LeaseMode};
use crate::transfer::DELAY_LAYOUT;
use crate::tunables::is_mdt_of;

/// The first tag with LU-13668. An earlier MDT refuses the lease of any open file, so the guard would prevent the release.
const FIRST_VERSION_THAT_OVERLOOKS_A_WRITER: Version = [2, 14, 55];

/// The open changes neither the file's times nor its HSM state, and restores nothing.
const FOR_WRITING: OFlags =
    OFlags::WRONLY.union(OFlags::APPEND).union(OFlags::NONBLOCK).union(OFlags::CLOEXEC).union(DELAY_LAYOUT);

/// While this exists, a release fails with EBUSY if another client has the file open for writing.
#[derive(Debug)]
#[must_use = "the guard must outlive the release"]
pub struct ReleaseGuard {
    _writer: Option<OwnedFd>,
}

impl ReleaseGuard {
    /// # Errors
    /// Fails with EBUSY if the file has a writer. Also fails if it cannot be opened for writing, which the release requires too.
    pub fn by_fid(mount: &Mount, fid: Fid) -> io::Result<Self> {
        Self::new(mount.root(), mount.fsname(), || {
            Ok(rustix::fs::openat(mount.root(), by_fid(fid), FOR_WRITING | OFlags::NOFOLLOW, Mode::empty())?)
        })
    }

    /// For users, who cannot open a file by its FID. `directory` is any directory of the file's mount.
    pub(crate) fn by_path(
        directory: BorrowedFd<'_>,
        fsname: &str,
        path: &Path,
        fid: Fid,
    ) -> io::Result<Self> {
        Self::new(directory, fsname, || open_if_still_named(directory, path, fid, sys::fid_of))
    }

    fn new(
        directory: BorrowedFd<'_>,
        fsname: &str,
        open: impl FnOnce() -> io::Result<OwnedFd>,
    ) -> io::Result<Self> {
        let is_needed = match behavior_of_mdts(Path::new("/"), fsname)? {
            Some(behavior) => behavior == MdtBehavior::OverlooksOneWriter,
            // A container can hide the devices. The embedded Lustre has none, and refuses any writer.
            None => rustix::fs::fstatfs(directory)?.f_type == LUSTRE_SUPER_MAGIC,
        };
        if !is_needed {
            return Ok(Self { _writer: None });
        }

        // The end of a lease sends the cached mtime to the MDT. Only a `stat` lowers it after another client has set it back.
        let writer = open()?;
        rustix::fs::fstat(&writer)?;

        // A client refuses the lease of a file whose handle another process shares (`ll_lease_och_acquire`, llite/file.c).
        // The lease must end again, because the release takes its own.
        sys::set_lease(writer.as_fd(), LeaseMode::Write)?;
        let was_broken = sys::set_lease(writer.as_fd(), LeaseMode::Unlock)? == 0;
        if was_broken {
            return Err(Errno::BUSY.into());
        }
        Ok(Self { _writer: Some(writer) })
    }
}

/// Opens `path` for writing. Fails with ESTALE if `path` no longer names `fid`, because the release uses the FID.
fn open_if_still_named(
    directory: BorrowedFd<'_>,
    path: &Path,
    fid: Fid,
    fid_of: impl FnOnce(BorrowedFd<'_>) -> io::Result<Fid>,
) -> io::Result<OwnedFd> {
    // A user may have replaced the name with a link to a device or to a system file, which root must not open.
    // Another Lustre can even have the same FID.
    let named = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    if rustix::fs::fstat(&named)?.st_dev != rustix::fs::fstat(directory)?.st_dev {
        return Err(Errno::STALE.into());
    }

    let writer = reopen_regular_file(&named, FOR_WRITING)?;
    if fid_of(writer.as_fd())? != fid {
        return Err(Errno::STALE.into());
    }
    Ok(writer)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MdtBehavior {
    RefusesAnyOpenFile,
    /// This applies to at least one MDT, or its version is unknown.
    OverlooksOneWriter,
}

/// Returns `None` if the client lists no MDT of `fsname`. `root` has `sys` and `proc`.
///
/// The result is not cached, because servers are upgraded under mounted clients.
fn behavior_of_mdts(root: &Path, fsname: &str) -> io::Result<Option<MdtBehavior>> {
    let devices = match fs::read_dir(root.join("sys/fs/lustre/mdc")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        devices => devices?,
    };

    let mut behavior = None;
    for device in devices {
        let device = device?.file_name().to_string_lossy().into_owned();
        if !device.rsplit_once("-mdc-").is_some_and(|(mdt, _)| is_mdt_of(mdt, fsname)) {
            continue;
        }

        // Later clients have `import` in debugfs, which only root can read. Their servers are new enough.
        let import = fs::read_to_string(root.join("proc/fs/lustre/mdc").join(&device).join("import"));
        let version = import.ok().and_then(|import| target_version(&import));
        if version.is_none_or(|version| version >= FIRST_VERSION_THAT_OVERLOOKS_A_WRITER) {
            return Ok(Some(MdtBehavior::OverlooksOneWriter));
        }
        behavior = Some(MdtBehavior::RefusesAnyOpenFile);
    }
    Ok(behavior)
}

/// Returns `None` also for a target that has never been connected, whose version is 0.0.0.0.
fn target_version(import: &str) -> Option<Version> {
    let text = import.lines().find_map(|line| line.trim().strip_prefix("target_version:"))?;
    version::parse(text).filter(|version| *version != [0; 3])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_was_replaced_guards_nothing() {
        let fid_of = |file: BorrowedFd<'_>| Ok(Fid::new(rustix::fs::fstat(file)?.st_ino, 1, 0));
        let root = tempfile::tempdir().unwrap();
        let directory = fs::File::open(root.path()).unwrap();
        let [path, other] = ["released", "other"].map(|name| root.path().join(name));
        let released = fs::File::create(&path).unwrap();
        let fid = fid_of(released.as_fd()).unwrap();
        let open = || open_if_still_named(directory.as_fd(), &path, fid, fid_of);
        assert_eq!(fid_of(open().unwrap().as_fd()).unwrap(), fid);

        fs::write(&other, "").unwrap();
        fs::rename(&other, &path).unwrap();
        assert_eq!(open().unwrap_err().raw_os_error(), Some(libc::ESTALE));

        std::os::unix::fs::symlink("/dev/null", &other).unwrap();
        fs::rename(&other, &path).unwrap();
        assert_eq!(open().unwrap_err().raw_os_error(), Some(libc::ESTALE));
    }

    #[test]
    fn only_mdts_that_are_known_to_be_old_go_without_a_guard() {
        /// The name of an MDT, and its version if that is readable.
        type Device = (&'static str, Option<&'static str>);
        let old = Some(MdtBehavior::RefusesAnyOpenFile);
        let new = Some(MdtBehavior::OverlooksOneWriter);
        let cases: [(&[Device], _); 10] = [
            (&[], None),
            (&[("fs-MDT0000", Some("2.12.9.0"))], old),
            (&[("fs-MDT0000", Some("2.14.0.0"))], old),
            (&[("fs-MDT0000", Some("2.14.55.0"))], new),
            (&[("fs-MDT0000", Some("2.15.8.0"))], new),
            (&[("fs-MDT0000", Some("0.0.0.0"))], new),
            (&[("fs-MDT0000", Some("2.x"))], new),
            (&[("fs-MDT0000", None)], new),
            (&[("fs-MDT0000", Some("2.12.9.0")), ("fs-MDT0001", Some("2.15.8.0"))], new),
            (&[("fs-MDT0000", Some("2.12.9.0")), ("fs-new-MDT0000", Some("2.15.8.0"))], old),
        ];
        for (devices, expected) in cases {
            let root = tempfile::tempdir().unwrap();
            for (mdt, version) in devices {
                let device = format!("fs/lustre/mdc/{mdt}-mdc-ffff8800");
                fs::create_dir_all(root.path().join("sys").join(&device)).unwrap();
                if let Some(version) = version {
                    let directory = root.path().join("proc").join(&device);
                    fs::create_dir_all(&directory).unwrap();
                    let import = format!("import:\n    connect_data:\n       target_version: {version}\n");
                    fs::write(directory.join("import"), import).unwrap();
                }
            }
            assert_eq!(behavior_of_mdts(root.path(), "fs").unwrap(), expected, "{devices:?}");
        }
    }
}
