//! Detects that the directory which a copytool gets as `--hsm-root` is only the mount point of its archive.
//!
//! `lhsmtool_posix` would write its copies to the root disk, and report success. The mount then hides them, and
//! restores return the versions before.

use std::fs;
use std::path::{Path, PathBuf};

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

        // An entry can be a link. Resolving one that is not on the way to the archive could hang on another file system.
        let resolve = |point: PathBuf| {
            if given.starts_with(&point) { point.canonicalize().unwrap_or(point) } else { point }
        };
        let listed = mount_points(&fs::read("/etc/fstab").unwrap_or_default()).into_iter().map(resolve);
        let point = innermost_above(&root, listed.chain(mounted()))?;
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
