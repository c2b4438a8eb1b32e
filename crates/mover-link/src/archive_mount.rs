//! Detects that an archive's directory is only a mount point, whose mount is missing.
//!
//! A mover would write its copies to the root disk, and report success. The mount then hides them, and the restores
//! of `lhsmtool_posix` return the versions before.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use crate::mounts::{self, Mount};

/// Ends a cycle of symbolic links.
const MAX_COMPONENTS: usize = 4096;

#[derive(Debug, thiserror::Error)]
#[error("its archive is not mounted; run `mount {}`, or restart the copytool if the archive has moved", .0.display())]
pub struct NotMounted(PathBuf);

/// The mounts that an archive's directory needs.
#[derive(Debug)]
pub struct ArchiveMounts(Vec<NeededMount>);

#[derive(Debug, PartialEq, Eq)]
struct NeededMount {
    directory: PathBuf,
    point: PathBuf,
}

impl ArchiveMounts {
    /// Takes the mounts from the host's configuration, or else the one that holds `root` now.
    pub fn of(root: &Path) -> Self {
        Self::among(root, mounts::configured(), &mounts::current())
    }

    fn among(root: &Path, mut configured: Vec<Mount>, current: &[Mount]) -> Self {
        let mut needed = Vec::new();
        let mut next = std::path::absolute(root).ok();

        // A bind mount succeeds on an empty mount point too, so the mount of its source is needed as well.
        while let Some(given) = next.take() {
            let directory = given.canonicalize().unwrap_or_else(|_| given.clone());
            let could_hang = |path: &Path| {
                let is_on_the_way = directory.starts_with(path) || given.starts_with(path);
                !is_on_the_way && current.iter().any(|mount| mount.point == path && !mount.is_local())
            };
            for mount in &mut configured {
                if let Some(point) = follow_links(&mount.point, could_hang) {
                    mount.point = point;
                }
            }

            // Of two mounts on one point, this takes the later one, and only a configured one has its bind source.
            let Some(mount) = innermost_above(&directory, current.iter().chain(&configured)).cloned() else {
                break;
            };
            if let (Some(source), Ok(below)) = (&mount.bind_source, directory.strip_prefix(&mount.point)) {
                next = Some(source.join(below));
                configured.retain(|other| *other != mount);
            }
            needed.push(NeededMount { directory, point: mount.point });
        }
        Self(needed)
    }

    /// This can hang like any call to the archive.
    pub fn check(&self) -> Result<(), NotMounted> {
        for needed in &self.0 {
            // Opening the directory makes an automounter mount it again.
            let is_mounted = || needed.is_among(&mounts::current());
            if !(is_mounted() || (fs::read_dir(&needed.directory).is_ok() && is_mounted())) {
                return Err(NotMounted(needed.point.clone()));
            }
        }
        Ok(())
    }
}

impl NeededMount {
    fn is_among(&self, current: &[Mount]) -> bool {
        // The mount table of a chroot lacks the root directory, or is missing.
        let is_unknowable = self.point.parent().is_none() || current.is_empty();
        is_unknowable
            || innermost_above(&self.directory, current)
                .is_some_and(|mount| mount.point.starts_with(&self.point))
    }
}

/// Like `canonicalize`, but gives up before it touches a path that `could_hang`.
fn follow_links(path: &Path, could_hang: impl Fn(&Path) -> bool) -> Option<PathBuf> {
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
        if could_hang(&resolved) {
            return None;
        }
        if let Ok(target) = fs::read_link(&resolved) {
            resolved.pop();
            remaining.extend(components(&target));
        }
    }
    None
}

fn innermost_above<'m>(directory: &Path, mounts: impl IntoIterator<Item = &'m Mount>) -> Option<&'m Mount> {
    let above = mounts.into_iter().filter(|mount| directory.starts_with(&mount.point));
    above.max_by_key(|mount| mount.point.components().count())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mounts::parse_table;

    /// Returns the first mount point whose mount `root` lacks.
    fn missing(root: &Path, fstab: &str, current: &str) -> Option<PathBuf> {
        let current = parse_table(current.as_bytes());
        let ArchiveMounts(needed) = ArchiveMounts::among(root, parse_table(fstab.as_bytes()), &current);
        needed.into_iter().find(|needed| !needed.is_among(&current)).map(|needed| needed.point)
    }

    #[test]
    fn the_archive_needs_the_innermost_mount_above_it() {
        let fstab = "/dev/a / xfs\n/dev/b /data xfs\nnas:/ /data/pool/ nfs\n";
        for (root, expected) in [
            ("/data/pool", Some("/data/pool")),
            ("/data/pool/1", Some("/data/pool")),
            ("/data/pool2", None),
            ("/a", None),
        ] {
            assert_eq!(
                missing(root.as_ref(), fstab, "/dev/b /data xfs rw"),
                expected.map(PathBuf::from),
                "{root}"
            );
        }
    }

    #[test]
    fn a_bind_mount_needs_the_mount_of_its_source() {
        let fstab = "nas:/ /nas nfs\n/nas/hsm /archive none bind\n/self /self none bind\n";
        for (root, current, expected) in [
            ("/archive/1", "/dev/a /archive xfs rw", Some("/nas")),
            ("/archive/1", "nas:/ /nas nfs rw", Some("/archive")),
            ("/archive/1", "nas:/ /nas nfs rw\nnas:/hsm /archive nfs rw", None),
            ("/self", "/dev/a /self xfs rw", None),
        ] {
            assert_eq!(missing(root.as_ref(), fstab, current), expected.map(PathBuf::from), "{current}");
        }
    }

    #[test]
    fn a_link_in_fstab_is_followed_on_a_local_file_system_only() {
        let directory = tempfile::tempdir().unwrap();
        let top = directory.path().canonicalize().unwrap();
        let (archive, srv) = (top.join("archive"), top.join("srv"));
        fs::create_dir(&srv).unwrap();
        std::os::unix::fs::symlink(&archive, srv.join("hsm")).unwrap();

        let fstab = format!("nas:/ {}/hsm nfs", srv.display());
        for (kind, expected) in [("xfs", Some(archive.clone())), ("nfs", None)] {
            assert_eq!(missing(&archive, &fstab, &format!("a {} {kind} rw", srv.display())), expected);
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
    fn a_link_is_followed_and_a_lost_mount_is_noticed() {
        let archive = ArchiveMounts::of(Path::new("/proc/self/root/proc/sys"));
        assert!(archive.0[0].point.starts_with("/proc") && archive.check().is_ok());

        let directory = std::env::current_dir().unwrap().join("src");
        assert!(
            ArchiveMounts(vec![NeededMount { directory: directory.clone(), point: directory }])
                .check()
                .is_err()
        );
    }
}
