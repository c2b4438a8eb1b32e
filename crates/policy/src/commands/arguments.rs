//! Converts the paths on the command line to paths in the file system.
//!
//! Administrators copy these paths from the requests of users. A user's symbolic link could lead into the
//! directory of another user, so only links that no user can have made or moved are followed.

use std::fs::Metadata;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

/// The limit of Linux for one path.
const MAX_LINKS: u32 = 40;
const STICKY: u32 = 0o1000;
const WRITABLE_BY_OTHERS: u32 = 0o022;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("{0}; give an absolute path")]
    Io(#[from] std::io::Error),
    #[error("it has too many symbolic links")]
    Loop,
    #[error(
        "it is not below the `mount` of the policy file (undelete does not follow symbolic links that \
         users can change)"
    )]
    OutsideMount,
}

/// Returns the path relative to the root of the file system. A symbolic link that a user could have made is
/// not followed, and stays in the path as an ordinary component.
pub(super) fn relative_to(mount: &Path, path: &Path) -> Result<Vec<u8>, Error> {
    let root = mount.canonicalize()?;
    let absolute = std::path::absolute(path)?;

    // Like `find`, follow a link at the end only if a slash comes after it, or if it leads into the file
    // system.
    let mut links = 0;
    let mut resolved = resolve(&absolute, &mut links)?;
    if !path.as_os_str().as_bytes().ends_with(b"/")
        && let (Some(parent), Some(name)) = (absolute.parent(), absolute.file_name())
    {
        let unfollowed = resolve(parent, &mut links)?.join(name);
        if unfollowed.starts_with(&root) {
            resolved = unfollowed;
        }
    }

    let relative = resolved.strip_prefix(&root).map_err(|_| Error::OutsideMount)?;
    Ok(relative.as_os_str().as_bytes().to_vec())
}

fn resolve(path: &Path, links: &mut u32) -> Result<PathBuf, Error> {
    let mut resolved = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            resolved.pop();
            continue;
        }
        resolved.push(component);

        if let Ok(target) = resolved.read_link()
            && is_out_of_users_reach(&resolved)
        {
            *links += 1;
            if *links > MAX_LINKS {
                return Err(Error::Loop);
            }
            resolved.pop();
            resolved = resolve(&resolved.join(target), links)?;
        }
    }
    Ok(resolved)
}

/// Returns whether only the administrator can replace this link, or any directory above it.
fn is_out_of_users_reach(link: &Path) -> bool {
    let mut directories = link.ancestors().skip(1).map(Path::symlink_metadata);
    link.symlink_metadata().is_ok_and(|link| belongs_to_administrator(&link))
        && directories.all(|directory| directory.is_ok_and(|directory| protects_entries(&directory)))
}

fn belongs_to_administrator(file: &Metadata) -> bool {
    file.uid() == 0 || file.uid() == nix::unistd::geteuid().as_raw()
}

/// Returns whether the directory keeps users from replacing its entries. With an ACL, the group bits of the
/// mode limit the access of all named users and groups.
fn protects_entries(directory: &Metadata) -> bool {
    let is_closed = directory.mode() & WRITABLE_BY_OTHERS == 0 || directory.mode() & STICKY != 0;
    directory.is_dir() && belongs_to_administrator(directory) && is_closed
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn only_links_that_no_user_can_change_are_followed() {
        let temporary = tempfile::tempdir().unwrap();
        let top = temporary.path();
        fs::create_dir_all(top.join("mnt/shared/inner")).unwrap();
        for (directory, mode) in [("", 0o755), ("mnt", 0o755), ("mnt/shared", 0o777)] {
            fs::set_permissions(top.join(directory), Permissions::from_mode(mode)).unwrap();
        }
        symlink("mnt", top.join("alias")).unwrap();
        symlink("vol1/homes", top.join("mnt/homes")).unwrap();
        symlink("loop", top.join("mnt/loop")).unwrap();
        symlink("../secret", top.join("mnt/shared/link")).unwrap();
        symlink("../../secret", top.join("mnt/shared/inner/link")).unwrap();

        for (argument, expected) in [
            ("alias", Some("")),
            ("alias/homes/gone/../a", Some("vol1/homes/a")),
            ("mnt/homes", Some("homes")),
            ("mnt/homes/", Some("vol1/homes")),
            ("mnt/shared/link/", Some("shared/link")),
            ("mnt/shared/link/a", Some("shared/link/a")),
            ("mnt/shared/inner/link/a", Some("shared/inner/link/a")),
            ("mnt/loop/a", None),
            ("mnt/..", None),
        ] {
            let relative = relative_to(&top.join("mnt"), &top.join(argument)).ok();
            assert_eq!(relative.as_deref(), expected.map(str::as_bytes), "{argument}");
        }
    }
}
