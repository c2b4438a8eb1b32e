//! The names of copies, and the operations on the directory tree that holds them.

use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};
use std::str::FromStr;

use super::Volume;
use crate::Fid;

pub(super) const DATA: &str = "";
pub(super) const LAYOUT: &str = ".lov";
pub(super) const RECORD: &str = ".sum";
/// The suffixes of a copy's files, with the data last.
pub(super) const PARTS: [&str; 3] = [LAYOUT, RECORD, DATA];
/// The directory with a symbolic link for each archived path.
pub(super) const SHADOW: &str = "shadow";
pub(super) const OWNER_READ: u32 = 0o400;
const V1_LEVELS: usize = 6;

/// The directory layouts of `ct_path_archive_v` in lustre/utils/lhsmtool_posix.c.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Format {
    #[default]
    V1,
    V2,
}

impl Format {
    /// Returns the path of a copy, relative to the root.
    pub fn path(self, fid: Fid) -> PathBuf {
        let oid = u64::from(fid.oid);
        let levels: &[u64] = match self {
            Self::V1 => &[oid, oid >> 16, fid.seq, fid.seq >> 16, fid.seq >> 32, fid.seq >> 48],
            Self::V2 => &[oid ^ fid.seq],
        };
        levels.iter().map(|level| format!("{:04x}", level & 0xffff)).chain([fid.file_name()]).collect()
    }

    pub(super) fn other(self) -> Self {
        if self == Self::V1 { Self::V2 } else { Self::V1 }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid archive format {text:?}: expected v1 or v2")]
pub struct InvalidFormat {
    text: String,
}

impl FromStr for Format {
    type Err = InvalidFormat;

    fn from_str(text: &str) -> Result<Self, InvalidFormat> {
        match text {
            "v1" => Ok(Self::V1),
            "v2" => Ok(Self::V2),
            _ => Err(InvalidFormat { text: text.to_owned() }),
        }
    }
}

pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut path = path.to_owned();
    path.as_mut_os_string().push(suffix);
    path
}

/// Turns the error for a missing file into `None`.
pub(super) fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the sorted names in a directory, or none if it is missing.
pub(super) fn names(volume: &impl Volume, directory: &Path) -> io::Result<Vec<String>> {
    let mut names = if_exists(volume.read_directory(directory))?.unwrap_or_default();
    names.sort_unstable();
    Ok(names)
}

pub(super) fn create_directory(volume: &impl Volume, path: &Path) -> io::Result<()> {
    match volume.mkdir(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

/// Returns the directories from the parent of `path` up to and including `root`.
pub(super) fn parents<'a>(root: &Path, path: &'a Path) -> Vec<&'a Path> {
    path.ancestors().skip(1).take_while(|parent| parent.starts_with(root)).collect()
}

/// The parent directories of a path that were missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NewParents {
    None,
    OnlyDirect,
    Several,
}

/// Creates the parent directories of `path`. Never creates `root` itself, which is missing if the archive is not
/// mounted.
pub(super) fn create_parents(volume: &impl Volume, root: &Path, path: &Path) -> io::Result<NewParents> {
    let parents = parents(root, path);
    let [parent, .., _root] = parents[..] else { return Ok(NewParents::None) };

    // Try to create only the direct parent first. That is enough unless a directory above it is missing too.
    match volume.mkdir(parent) {
        Ok(()) => Ok(NewParents::OnlyDirect),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(NewParents::None),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            parents.into_iter().rev().skip(1).try_for_each(|parent| create_directory(volume, parent))?;
            Ok(NewParents::Several)
        }
        Err(error) => Err(error),
    }
}

/// Runs `read`. If access is denied and the file's owner has no read permission, adds that permission and
/// runs `read` again.
///
/// On an export with root squash, the mover owns the copies and has no privileges. `lhsmtool_posix` and
/// earlier movers give a copy the exact mode of its file, even if that forbids reading.
pub(super) fn with_read_permission<T>(
    volume: &impl Volume,
    path: &Path,
    mut read: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let refusal = match read() {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => error,
        result => return result,
    };

    let stat = volume.lstat(path)?;
    let mode = stat.attributes.mode;
    if !stat.is_file() || mode & OWNER_READ != 0 || volume.chmod(path, mode | OWNER_READ).is_err() {
        return Err(refusal);
    }
    read()
}

/// Deletes the files of a staged copy, the data first.
pub(super) fn remove_copy(volume: &impl Volume, path: &Path) -> io::Result<()> {
    for part in [DATA, LAYOUT, RECORD] {
        if_exists(volume.unlink(&with_suffix(path, part)))?;
    }
    Ok(())
}

/// Makes `ROOT/shadow/LUSTRE_PATH` a relative symbolic link to `ROOT/COPY`.
pub(super) fn link_shadow(
    volume: &impl Volume,
    root: &Path,
    lustre_path: &Path,
    copy: &Path,
) -> io::Result<()> {
    let is_name = |component| matches!(component, Component::Normal(_));
    if lustre_path.file_name().is_none() || !lustre_path.components().all(is_name) {
        return Err(io::Error::other("the file's path is not relative to the root of the file system"));
    }
    let shadow = root.join(SHADOW);
    let link = shadow.join(lustre_path);
    let target = lustre_path.components().map(|_| "..").collect::<PathBuf>().join(copy);
    if symlink(&target, &link).is_ok() || link.read_link().is_ok_and(|current| current == target) {
        return Ok(());
    }
    for parent in parents(&shadow, &link).into_iter().rev() {
        // This path may have been an archived file earlier, and is a directory now. Remove the link of the
        // former file.
        if parent != shadow && parent.is_symlink() {
            if_exists(volume.unlink(parent))?;
        }
        create_directory(volume, parent)?;
    }
    if_exists(volume.unlink(&link))?;
    symlink(target, link)
}

/// Lists the copies of both formats in the order of their paths. If the copy of `after` has been deleted,
/// its format is unknown, and the list can repeat FIDs. It never skips one.
pub(super) fn list(
    volume: &impl Volume,
    root: &Path,
    after: Option<Fid>,
    limit: usize,
) -> io::Result<Vec<Fid>> {
    let after = after.map(|fid| {
        let [first, second] = sorted_paths(fid);
        let exists = |path: &Path| volume.stat(&root.join(path)).is_ok();
        if !exists(&first) && exists(&second) { second } else { first }
    });
    let mut listing = Listing { volume, root, after: after.unwrap_or_default(), limit, fids: Vec::new() };
    listing.visit(Path::new(""))?;
    Ok(listing.fids)
}

fn sorted_paths(fid: Fid) -> [PathBuf; 2] {
    let mut paths = [Format::V1.path(fid), Format::V2.path(fid)];
    paths.sort();
    paths
}

struct Listing<'a, V> {
    volume: &'a V,
    root: &'a Path,
    after: PathBuf,
    limit: usize,
    fids: Vec<Fid>,
}

impl<V: Volume> Listing<'_, V> {
    fn visit(&mut self, directory: &Path) -> io::Result<()> {
        for name in names(self.volume, &self.root.join(directory))? {
            if self.fids.len() >= self.limit {
                break;
            }
            let path = directory.join(&name);
            if name.len() == 4 && name.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                if path.iter().count() <= V1_LEVELS && (path > self.after || self.after.starts_with(&path)) {
                    self.visit(&path)?;
                }
            } else if path > self.after
                && let Ok(fid) = name.parse()
            {
                let [first, second] = sorted_paths(fid);
                if path == first || (path == second && self.volume.stat(&self.root.join(first)).is_err()) {
                    self.fids.push(fid);
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    use super::*;
    use crate::posix::{Disk, Options};

    #[test]
    fn a_copy_that_its_owner_may_not_read_is_made_readable() {
        let copy = tempfile::NamedTempFile::new().unwrap();
        fs::set_permissions(&copy, Permissions::from_mode(0o240)).unwrap();
        let mode = || copy.path().metadata().unwrap().mode() & 0o7777;
        let read_as_owner =
            || if mode() & OWNER_READ == 0 { Err(ErrorKind::PermissionDenied.into()) } else { Ok(()) };

        with_read_permission(&Disk::new(Options::default()), copy.path(), read_as_owner).unwrap();
        assert_eq!(mode(), 0o640);
    }
}
