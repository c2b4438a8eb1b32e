//! Opens the directory in which root creates an imported file, without following a link that a user controls.

use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{CWD, FileType, Mode, OFlags, Stat, fstat, mkdirat, openat, readlinkat};
use rustix::io::Errno;

/// `MAXSYMLINKS` of Linux.
const MAX_LINK_DEPTH: usize = 40;
const FLAGS: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Creates the missing directories of an absolute path with the mode 0700, and opens the last one.
pub(super) fn create_directories(path: &Path) -> io::Result<OwnedFd> {
    open_path_safely(openat(CWD, "/", FLAGS, Mode::empty())?, path, 0)
}

/// Opens `path` one name at a time, starting at `directory`. The kernel follows no link, so each one can be
/// checked. Otherwise a user could make root create files anywhere.
///
/// Missing directories are created. A symbolic link is followed only if no other user can have placed it
/// there, and is an error otherwise. `link_depth` is the number of links that are being resolved.
fn open_path_safely(mut directory: OwnedFd, path: &Path, link_depth: usize) -> io::Result<OwnedFd> {
    if link_depth > MAX_LINK_DEPTH {
        return Err(Errno::LOOP.into());
    }

    for name in path {
        let entry = open_or_create(&directory, name)?;
        let stat = fstat(&entry)?;
        directory = match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => entry,
            FileType::Symlink if is_trusted_link(&stat, &fstat(&directory)?) => {
                // With the empty name, this reads the link that `entry` itself refers to.
                let target = readlinkat(&entry, "", Vec::new())?;
                open_path_safely(directory, Path::new(OsStr::from_bytes(target.as_bytes())), link_depth + 1)?
            }
            FileType::Symlink => {
                let message = format!(
                    "{} is a symbolic link that another user can change; give the real path",
                    name.display()
                );
                return Err(io::Error::other(message));
            }
            _ => return Err(Errno::NOTDIR.into()),
        };
    }
    Ok(directory)
}

fn open_or_create(directory: &OwnedFd, name: &OsStr) -> io::Result<OwnedFd> {
    match openat(directory, name, FLAGS, Mode::empty()) {
        Err(Errno::NOENT) => {}
        result => return Ok(result?),
    }

    match mkdirat(directory, name, Mode::RWXU) {
        Ok(()) | Err(Errno::EXIST) => Ok(openat(directory, name, FLAGS, Mode::empty())?),
        Err(errno) => Err(errno.into()),
    }
}

/// Returns whether no other user can have placed the link. Its owner alone does not show that: whoever can
/// write to a directory can move a link of root into it.
fn is_trusted_link(link: &Stat, directory: &Stat) -> bool {
    let is_ours = |stat: &Stat| stat.st_uid == 0 || stat.st_uid == rustix::process::geteuid().as_raw();
    let is_shared = Mode::from_raw_mode(directory.st_mode).intersects(Mode::WGRP | Mode::WOTH);
    is_ours(link) && is_ours(directory) && !is_shared
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn only_links_that_nobody_else_can_replace_are_followed() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        for (name, mode, is_followed) in
            [("private", 0o755, true), ("group", 0o775, false), ("public", 0o1777, false)]
        {
            let [directory, real] = [root.join(name), root.join(format!("{name}-real"))];
            fs::create_dir(&real).and_then(|()| fs::create_dir(&directory)).unwrap();
            fs::set_permissions(&directory, PermissionsExt::from_mode(mode)).unwrap();
            symlink(&real, directory.join("link")).unwrap();

            let result = create_directories(&directory.join("link/a/b"));
            assert_eq!((result.is_ok(), real.join("a/b").is_dir()), (is_followed, is_followed), "{name}");
        }
    }
}
