//! Opens the probe's directory so that no other user can redirect the probe, which runs as root.
//!
//! `lfs` takes a path, and resolves it again. Each directory on that path must therefore be one in which
//! other users cannot replace the next entry.

use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags};
use rustix::io::Errno;

use super::attempt::AttemptError;

/// Why the probe does not use a file or directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Hazard {
    #[error("it is a symbolic link, or has the wrong file type; remove it, or correct --probe")]
    WrongType,
    #[error("it belongs to the user {0}; make root its owner, or correct --probe")]
    ForeignOwner(u32),
    #[error("other users can write to it; run chmod go-w on it, or correct --probe")]
    WritableByOthers,
    #[error("it has more than one hard link; remove it")]
    HardLinked,
}

impl Hazard {
    pub(super) fn at(self, path: &Path) -> AttemptError {
        AttemptError::Refused { path: path.to_owned(), hazard: self }
    }
}

/// Opens this host's directory without following any link. Creates it if it is missing, but not its parents.
pub(super) fn open_or_create(path: &Path) -> Result<File, AttemptError> {
    const FLAGS: OFlags =
        OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

    let mut directory = File::from(rustix::fs::openat(CWD, "/", FLAGS, Mode::empty()).map_err(io_error)?);
    let mut walked = PathBuf::new();
    for name in path {
        walked.push(name);
        let is_last = walked == path;
        let set_up_error =
            |errno: Errno| AttemptError::Directory { path: walked.clone(), source: errno.into() };

        let mut opened = rustix::fs::openat(&directory, name, FLAGS, Mode::empty());
        if is_last && matches!(opened, Err(Errno::NOENT)) {
            // `EEXIST` is no error, because the attempts on other targets create the same directory.
            match rustix::fs::mkdirat(&directory, name, Mode::RWXU) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(errno) => return Err(set_up_error(errno)),
            }
            opened = rustix::fs::openat(&directory, name, FLAGS, Mode::empty());
        }
        directory = match opened {
            Ok(next) => next.into(),
            Err(errno @ Errno::NOENT) => return Err(set_up_error(errno)),
            Err(errno) => return Err(open_error(errno, &walked)),
        };

        // In a sticky directory, other users can add entries, but cannot replace one of root's.
        let metadata = directory.metadata()?;
        check_owner(&metadata).map_err(|hazard| hazard.at(&walked))?;
        let mode = Mode::from_raw_mode(metadata.mode());
        if mode.intersects(Mode::WGRP | Mode::WOTH) && (is_last || !mode.contains(Mode::SVTX)) {
            return Err(Hazard::WritableByOthers.at(&walked));
        }
    }
    Ok(directory)
}

/// Checks an entry of the directory. Another user may have created it while the directory was writable.
pub(super) fn check_entry(metadata: &Metadata) -> Result<(), Hazard> {
    check_owner(metadata)?;
    if metadata.is_dir() {
        Ok(())
    } else if !metadata.is_file() {
        Err(Hazard::WrongType)
    } else if metadata.nlink() > 1 {
        Err(Hazard::HardLinked)
    } else {
        Ok(())
    }
}

fn check_owner(metadata: &Metadata) -> Result<(), Hazard> {
    let owner = metadata.uid();
    if owner == 0 || owner == rustix::process::geteuid().as_raw() {
        Ok(())
    } else {
        Err(Hazard::ForeignOwner(owner))
    }
}

/// Converts the errno of a failed open. It distinguishes an entry of the wrong type from a fault of the file
/// system. `ENXIO` means that the entry is a named pipe or a socket.
pub(super) fn open_error(errno: Errno, path: &Path) -> AttemptError {
    match errno {
        Errno::LOOP | Errno::NOTDIR | Errno::ISDIR | Errno::NXIO => Hazard::WrongType.at(path),
        _ => io_error(errno),
    }
}

fn io_error(errno: Errno) -> AttemptError {
    AttemptError::Io(errno.into())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    fn hazard_of(path: &Path) -> Option<Hazard> {
        match open_or_create(path) {
            Ok(_) => None,
            Err(AttemptError::Refused { hazard, .. }) => Some(hazard),
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    fn a_directory_that_other_users_can_change_is_refused() {
        for (parent_mode, own_mode, expected) in [
            (0o755, 0o755, None),
            (0o1777, 0o700, None),
            (0o777, 0o700, Some(Hazard::WritableByOthers)),
            (0o770, 0o700, Some(Hazard::WritableByOthers)),
            (0o700, 0o1777, Some(Hazard::WritableByOthers)),
        ] {
            let parent = tempfile::tempdir().unwrap();
            let path = parent.path().join("host");
            fs::create_dir(&path).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(own_mode)).unwrap();
            fs::set_permissions(parent.path(), Permissions::from_mode(parent_mode)).unwrap();
            assert_eq!(hazard_of(&path), expected, "{parent_mode:o} {own_mode:o}");
        }
    }

    #[test]
    fn links_are_refused() {
        let parent = tempfile::tempdir().unwrap();
        fs::set_permissions(parent.path(), Permissions::from_mode(0o700)).unwrap();
        let path = |name| parent.path().join(name);
        assert_eq!(hazard_of(&path("real")), None);

        symlink("real", path("link")).unwrap();
        assert_eq!(hazard_of(&path("link")), Some(Hazard::WrongType));
        assert_eq!(hazard_of(&path("link/host")), Some(Hazard::WrongType));
        assert!(!path("real/host").exists());

        let file = File::create(path("file")).unwrap();
        assert_eq!(check_entry(&file.metadata().unwrap()), Ok(()));
        fs::hard_link(path("file"), path("second name")).unwrap();
        assert_eq!(check_entry(&file.metadata().unwrap()), Err(Hazard::HardLinked));
    }
}
