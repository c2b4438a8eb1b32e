//! Converts paths to FIDs like `lfs path2fid`, and locates the `.lustre/fid` directory for opening files by
//! FID.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use lustreapi_sys::Fid;
use rustix::fs::{Access, OFlags};
use rustix::io::Errno;

use super::file::open_for_ioctl;
use super::mount::Mount;
use super::{mountinfo, sys};

/// Path of the by-FID directory, relative to the file system's root. It has an entry for every FID but cannot
/// be listed.
const BY_FID: &str = ".lustre/fid";

/// The reason why the FID of a path cannot be determined.
#[derive(Debug, thiserror::Error)]
pub enum PathError {
    #[error("cannot open {}: {source}{}", path.display(), hint(source))]
    Open { path: PathBuf, source: io::Error },
    #[error("{} is not in a Lustre file system; if Lustre is not mounted on this host, give the file's FID \
         instead, such as [0x200000401:0x1:0x0]", path.display())]
    NotLustre { path: PathBuf },
    /// The ioctl failed.
    #[error("cannot find the FID of {}: {source}", path.display())]
    Ask { path: PathBuf, source: io::Error },
}

fn hint(error: &io::Error) -> &'static str {
    match error.raw_os_error() {
        Some(libc::ELOOP) => " (it is a symbolic link; give the path of its target)",
        _ => "",
    }
}

/// Returns the FID of a file or directory. This does not restore a released file.
///
/// # Errors
/// See [`PathError`].
pub fn fid_of(path: &Path) -> Result<Fid, PathError> {
    let file = open_for_ioctl(path, OFlags::NOFOLLOW)
        .map_err(|errno| PathError::Open { path: path.to_owned(), source: errno.into() })?;
    sys::fid_of(file.as_fd()).map_err(|source| match source.raw_os_error() {
        Some(libc::ENOTTY | libc::EINVAL | libc::ENOSYS | libc::EOPNOTSUPP) => {
            PathError::NotLustre { path: path.to_owned() }
        }
        _ => PathError::Ask { path: path.to_owned(), source },
    })
}

/// Why files cannot be opened by FID.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ByFidError {
    /// The host has no Lustre client mount.
    #[error("no Lustre file system is mounted on this host")]
    NotMounted,
    /// The named file system is not among the mounts.
    #[error("the file system `{0}` is not mounted on this host")]
    UnknownName(String),
    /// No file system was named, and several are mounted.
    #[error("several Lustre file systems are mounted ({}); select one with --fs NAME", .0.join(", "))]
    Ambiguous(Vec<String>),
    /// The user lacks the capability that `.lustre/fid` requires.
    #[error(
        "this user may not open files by FID through {}; use paths, or run the command as root",
        .0.display()
    )]
    Forbidden(PathBuf),
    /// The mount has no `.lustre/fid`.
    #[error(
        "cannot open files by FID, because {} is not available (for example on a subdirectory mount); \
         use paths instead of FIDs",
        .0.display()
    )]
    Unavailable(PathBuf),
}

/// Returns the `.lustre/fid` directory of the named file system, or of the only mounted one.
///
/// If several are mounted, the working directory is not used to choose, because the same FID usually exists
/// in all of them.
pub fn by_fid_directory(fsname: Option<&str>) -> Result<PathBuf, ByFidError> {
    let mut mounts = mountinfo::client_mount_points();
    // The embedded Lustre does not appear in the kernel's mount table, so look for it above the working
    // directory.
    if let Ok(current) = std::env::current_dir()
        && let Some(root) = current.ancestors().filter(|above| above.join(BY_FID).is_dir()).last()
        && let Ok(mount) = Mount::open(root, None)
    {
        mounts.insert(mount.fsname().to_owned(), root.to_owned());
    }
    let directory = select_mount(mounts, fsname)?.join(BY_FID);
    match rustix::fs::access(&directory, Access::EXEC_OK) {
        Ok(()) => Ok(directory),
        Err(Errno::ACCESS | Errno::PERM) => Err(ByFidError::Forbidden(directory)),
        Err(_) => Err(ByFidError::Unavailable(directory)),
    }
}

fn select_mount(mut mounts: BTreeMap<String, PathBuf>, fsname: Option<&str>) -> Result<PathBuf, ByFidError> {
    match fsname {
        Some(name) => mounts.remove(name).ok_or_else(|| ByFidError::UnknownName(name.to_owned())),
        None if mounts.len() > 1 => Err(ByFidError::Ambiguous(mounts.into_keys().collect())),
        None => mounts.into_values().next().ok_or(ByFidError::NotMounted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fid_needs_one_file_system() {
        let select = |mounted: &[&str], name| {
            let mounts = mounted.iter().map(|&fsname| (fsname.to_owned(), Path::new("/mnt").join(fsname)));
            select_mount(mounts.collect(), name)
        };
        let both = ["scratch", "store"];
        assert_eq!(select(&["scratch"], None), Ok("/mnt/scratch".into()));
        assert_eq!(select(&both, Some("store")), Ok("/mnt/store".into()));
        assert_eq!(select(&both, None), Err(ByFidError::Ambiguous(vec!["scratch".into(), "store".into()])));
        assert_eq!(select(&both, Some("home")), Err(ByFidError::UnknownName("home".into())));
        assert_eq!(select(&[], None), Err(ByFidError::NotMounted));
    }

    #[test]
    fn unusable_paths_give_specific_errors() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, "").unwrap();
        let link = dir.path().join("link");
        std::os::unix::fs::symlink(&file, &link).unwrap();
        assert!(matches!(fid_of(&file), Err(PathError::NotLustre { .. })));
        for (path, errno) in [(dir.path().join("none"), libc::ENOENT), (link, libc::ELOOP)] {
            let Err(PathError::Open { source, .. }) = fid_of(&path) else { panic!("{}", path.display()) };
            assert_eq!(source.raw_os_error(), Some(errno));
        }
    }

    #[test]
    fn the_message_for_a_symbolic_link_says_what_it_is() {
        let error = PathError::Open { path: "link".into(), source: Errno::LOOP.into() };
        assert!(error.to_string().contains("it is a symbolic link"), "{error}");
    }
}
