//! Detects that the directory which a copytool gets as `--hsm-root` is only the mount point of its archive.
//!
//! `lhsmtool_posix` would write its copies to the root disk, and report success. The mount then hides them, and
//! restores return the versions before.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

/// Ends a cycle of symbolic links.
const MAX_COMPONENTS: usize = 4096;

#[derive(Debug, thiserror::Error)]
#[error("its archive is not mounted; run `mount {}`, or restart the copytool if the archive has moved", .0.display())]
pub(crate) struct NotMounted(PathBuf);

/// An archive directory, and the mount that it needs.
#[derive(Debug)]
pub(crate) struct ArchiveMount {
    root: PathBuf,
    point: PathBuf,
}

impl ArchiveMount {
    /// Takes the mount from /etc/fstab, or else the one that holds `root` now.
    pub(crate) fn of(root: &Path) -> Option<Self> {
        let given = std::path::absolute(root).ok()?;
        let root = given.canonicalize().unwrap_or_else(|_| given.clone());

        let mounted = mounted();
        let listed = mount_points(&fs::read("/etc/fstab").unwrap_or_default());
        let is_elsewhere = |point: &Path| {
            mounted.iter().any(|one| one == point) && !root.starts_with(point) && !given.starts_with(point)
        };
        let resolved = listed.iter().filter_map(|point| follow_links(point, is_elsewhere));
        let point = innermost_above(&root, resolved.chain(mounted.clone()))?;
        Some(Self { root, point })
    }

    pub(crate) fn check(&self) -> Result<(), NotMounted> {
        let is_mounted = || {
            let innermost = innermost_above(&self.root, mounted());
            innermost.is_none_or(|innermost| innermost.starts_with(&self.point))
        };

        // Opening the directory makes an automounter mount it again.
        if is_mounted() || (fs::read_dir(&self.root).is_ok() && is_mounted()) {
            return Ok(());
        }
        Err(NotMounted(self.point.clone()))
    }
}

/// Like `canonicalize`, but gives up before it touches a path that `is_elsewhere`: another file system could hang.
fn follow_links(path: &Path, is_elsewhere: impl Fn(&Path) -> bool) -> Option<PathBuf> {
    let components = |path: &Path| path.iter().rev().map(OsString::from).collect::<Vec<_>>();
    let mut remaining = components(path);
    let mut resolved = PathBuf::new();

    for _ in 0..MAX_COMPONENTS {
        let Some(name) = remaining.pop() else { return Some(resolved) };
        if name == ".." {
            resolved.pop();
            continue;
        }

        resolved.push(name);
        if is_elsewhere(&resolved) {
            return None;
        }
        if let Ok(target) = fs::read_link(&resolved) {
            resolved.pop();
            remaining.extend(components(&target));
        }
    }
    None
}

fn innermost_above(directory: &Path, points: impl IntoIterator<Item = PathBuf>) -> Option<PathBuf> {
    let above = points.into_iter().filter(|point| directory.starts_with(point));
    above.max_by_key(|point| point.components().count())
}

fn mounted() -> Vec<PathBuf> {
    mount_points(&fs::read("/proc/self/mounts").unwrap_or_default())
}

/// The escapes of getmntent(3). The backslash comes last, so that it does not start another escape.
const ESCAPES: [(&str, &str); 4] = [(r"\040", " "), (r"\011", "\t"), (r"\012", "\n"), (r"\134", r"\")];

/// Both tables have the format of fstab(5). The parser of `coordinatool-system` would bring tokio into the copytool.
fn mount_points(table: &[u8]) -> Vec<PathBuf> {
    let lines = table.split(|byte| *byte == b'\n').map(String::from_utf8_lossy);
    let points = lines.filter(|line| !line.trim_start().starts_with('#')).filter_map(|line| {
        let point = line.split_ascii_whitespace().nth(1)?;
        Some(PathBuf::from(
            ESCAPES.iter().fold(point.to_owned(), |point, (code, text)| point.replace(code, text)),
        ))
    });
    points.filter(|point| point.is_absolute()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_archive_needs_the_innermost_mount_above_it() {
        let fstab = b"/dev/a / ext4\n#nas:/ /old nfs\nnas:/ /my\\040archive/ nfs\n/dev/b none swap\n";
        for (directory, expected) in [("/my archive/1", "/my archive"), ("/my archive2", "/"), ("/old", "/")]
        {
            let found = innermost_above(Path::new(directory), mount_points(fstab));
            assert_eq!(found, Some(expected.into()), "{directory}");
        }
    }

    #[test]
    fn the_links_of_an_entry_are_followed_outside_other_mounts() {
        let directory = tempfile::tempdir().unwrap();
        let top = directory.path().canonicalize().unwrap();
        for (link, target) in [("absolute", top.join("real")), ("relative", "./sub/../absolute".into())] {
            std::os::unix::fs::symlink(target, top.join(link)).unwrap();
        }
        std::os::unix::fs::symlink("cycle", top.join("cycle")).unwrap();

        assert_eq!(follow_links(&top.join("relative/1"), |_| false), Some(top.join("real/1")));
        assert_eq!(follow_links(&top.join("relative/1"), |path| path == top.join("real")), None);
        assert_eq!(follow_links(&top.join("cycle"), |_| false), None);
    }

    #[test]
    fn each_escape_is_decoded_once() {
        assert_eq!(mount_points(br"nas:/ /a\011b\134040 nfs"), [PathBuf::from("/a\tb\\040")]);
    }

    #[test]
    fn a_link_is_followed_and_a_lost_mount_is_noticed() {
        let archive = ArchiveMount::of(Path::new("/proc/self/root/proc/sys")).unwrap();
        assert!(archive.point.starts_with("/proc") && archive.check().is_ok());

        let directory = std::env::current_dir().unwrap().join("src");
        assert!(ArchiveMount { root: directory.clone(), point: directory }.check().is_err());
    }
}
