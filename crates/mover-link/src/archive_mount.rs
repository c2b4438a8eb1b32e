//! Detects that an archive's directory is only a mount point, whose mount is missing.
//!
//! A mover would write its copies to the root disk, and report success. The mount then hides them, and the restores
//! of `lhsmtool_posix` return the versions before.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use coordinatool_base::mount_table::MountEntry;

use crate::mounts::{self, ConfiguredMount, path_on_device};

/// Ends a cycle of symbolic links.
const MAX_COMPONENTS: usize = 4096;

#[derive(Debug, thiserror::Error)]
#[error(
    "its archive is not mounted; run `mount {}` and repeat any bind mount of it, or correct /etc/fstab and restart the \
     copytool if the archive has moved",
    .0.display()
)]
pub struct NotMounted(PathBuf);

/// An archive's directory, and the mounts that it needs.
#[derive(Debug, PartialEq, Eq)]
pub struct ArchiveMounts {
    /// The path to open. A relative one stays relative, because a later mount does not change the working directory.
    path: PathBuf,
    /// The same path, absolute and without links.
    directory: PathBuf,
    /// The innermost mount point above the directory.
    point: PathBuf,
    /// The directory that bind mounts or FUSE show at `directory`, or else that one itself.
    source: PathBuf,
    /// The innermost configured mount point above `source`.
    storage_point: Option<PathBuf>,
    /// The other file systems that were mounted at `point`, below the archive's.
    hidden: Vec<MountEntry>,
}

/// The archive of a running copytool, which opens it by its name for each request.
#[derive(Debug)]
pub struct WatchedArchive {
    root: PathBuf,
    at_start: ArchiveMounts,
}

impl WatchedArchive {
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), at_start: ArchiveMounts::of(root) }
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// This can hang like any call to the archive.
    pub fn check(&self) -> Result<(), NotMounted> {
        self.at_start.check()?;

        // Since the start, fstab can have got an entry, and a link another target.
        let now = ArchiveMounts::of(&self.root);
        if now == self.at_start { Ok(()) } else { now.check() }
    }
}

impl ArchiveMounts {
    /// Takes the mounts from the host's configuration, or else the one that holds `root` now.
    pub fn of(root: &Path) -> Self {
        Self::among(root, mounts::configured(), &mounts::current())
    }

    fn among(root: &Path, mut configured: Vec<ConfiguredMount>, current: &[MountEntry]) -> Self {
        let directory = resolved(root);
        let mut mount = take_mount_above(root, &mut configured, current);
        let points = current.iter().map(|mount| &mount.point).chain(mount.as_ref().map(|mount| &mount.point));
        let point = points.filter(|point| directory.starts_with(point)).max_by_key(|point| depth(point));
        let point = point.map_or_else(|| "/".into(), PathBuf::clone);

        // A bind mount succeeds on an empty mount point too, so the mount of its source is needed as well.
        let mut source = directory.clone();
        while let Some(ConfiguredMount { point, bind_source: Some(bind_source) }) = &mount {
            source = bind_source.join(resolved(&source).strip_prefix(point).unwrap_or(Path::new("")));
            mount = take_mount_above(&source, &mut configured, current);
        }

        let path = if root.is_relative() { root.to_owned() } else { directory.clone() };
        let hidden = hidden_at(&point, current);
        Self { path, directory, point, source, storage_point: mount.map(|mount| mount.point), hidden }
    }

    /// This can hang like any call to the archive.
    pub fn check(&self) -> Result<(), NotMounted> {
        self.check_with(mounts::id_of_holder, mounts::current)
    }

    /// The table alone cannot answer this, because it also has the mounts that a later one hides.
    fn check_with(
        &self,
        id_of_holder: impl Fn(&Path) -> Option<String>,
        read_table: impl FnOnce() -> Vec<MountEntry>,
    ) -> Result<(), NotMounted> {
        // An archive that fails is mounted. The copytool meets the same error, and reports it.
        let Some(holder_id) = id_of_holder(&self.path) else { return Ok(()) };
        let source_id = self.storage_point.as_ref().and_then(|_| id_of_holder(&self.source));
        let above_storage = self.storage_point.iter().flat_map(|point| point.ancestors().skip(1));
        let covered_ids: Vec<_> = above_storage.filter_map(&id_of_holder).collect();

        // Read the table last, because those calls can make an automounter add to it.
        let table = read_table();
        let mount = |id: &String| table.iter().find(|mount| mount.id.as_ref() == Some(id));

        let Some(holder) = mount(&holder_id) else {
            // The mount table of a chroot lacks the root directory.
            return if self.point.parent().is_none() { Ok(()) } else { Err(NotMounted(self.point.clone())) };
        };
        let was_hidden =
            self.hidden.iter().any(|hidden| hidden.id == holder.id && shows_the_same(hidden, holder));
        if !holder.point.starts_with(&self.point) || was_hidden {
            return Err(NotMounted(self.point.clone()));
        }

        let Some(point) = &self.storage_point else { return Ok(()) };
        let lacks_source =
            source_id.as_ref().and_then(mount).is_some_and(|source| !source.point.starts_with(point));

        // A bind mount that came too early, or that of a sandbox, shows a directory which a mount should cover.
        let shows_covered_directory = covered_ids.iter().filter_map(mount).any(|covered| {
            covered.device_number == holder.device_number
                && path_on_device(holder, &self.directory).starts_with(path_on_device(covered, point))
        });
        if lacks_source || shows_covered_directory {
            return Err(NotMounted(point.clone()));
        }
        Ok(())
    }
}

/// Returns the mounts at `point` that show something else than the last one, which hides them.
fn hidden_at(point: &Path, current: &[MountEntry]) -> Vec<MountEntry> {
    let mut stack = current.iter().filter(|mount| mount.point == point);
    let Some(top) = stack.next_back() else { return Vec::new() };
    stack.filter(|mount| !shows_the_same(mount, top)).cloned().collect()
}

fn shows_the_same(one: &MountEntry, other: &MountEntry) -> bool {
    (&one.device_number, &one.source, &one.root) == (&other.device_number, &other.source, &other.root)
}

fn resolved(path: &Path) -> PathBuf {
    path.canonicalize().or_else(|_| std::path::absolute(path)).unwrap_or_else(|_| path.to_owned())
}

fn depth(path: &Path) -> usize {
    path.components().count()
}

/// Removes the innermost mount above `path` from `configured`, and returns it.
fn take_mount_above(
    path: &Path,
    configured: &mut Vec<ConfiguredMount>,
    current: &[MountEntry],
) -> Option<ConfiguredMount> {
    let directory = resolved(path);
    let could_hang = |other: &Path| {
        let is_on_the_way = directory.starts_with(other) || path.starts_with(other);
        !is_on_the_way && current.iter().any(|mount| mount.point == other && !mounts::is_local(mount))
    };
    for mount in configured.iter_mut() {
        if let Some(point) = follow_links(&mount.point, could_hang) {
            mount.point = point;
        }
    }

    let above = configured.iter().enumerate().filter(|(_, mount)| directory.starts_with(&mount.point));
    let (position, _) = above.max_by_key(|(_, mount)| depth(&mount.point))?;
    Some(configured.remove(position))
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

#[cfg(test)]
mod tests {
    use coordinatool_base::mount_table::parse_mountinfo;

    use super::*;
    use crate::mounts::parse_fstab;

    /// Returns the mount point whose mount `root` lacks. Each of `mounted` has a device, the directory of that device, a
    /// mount point and a type, and hides those before it.
    fn missing(root: &str, fstab: &str, mounted: &[&str]) -> Option<String> {
        let line = |(id, mount): (usize, &&str)| {
            let (place, kind) = mount.rsplit_once(' ').unwrap();
            format!("{id} 1 {place} rw - {kind} source rw\n")
        };
        let table: String = ["8:0 / / xfs"].iter().chain(mounted).enumerate().map(line).collect();
        let current = parse_mountinfo(table.as_bytes());

        let archive = ArchiveMounts::among(root.as_ref(), parse_fstab(fstab.as_bytes()), &current);
        let holding = |path: &Path| current.iter().rfind(|mount| path.starts_with(&mount.point))?.id.clone();
        archive
            .check_with(holding, || current.clone())
            .err()
            .map(|NotMounted(point)| point.display().to_string())
    }

    #[test]
    fn the_archive_needs_the_innermost_mount_above_it() {
        let fstab = "/dev/a / xfs\n/dev/b /data xfs\nnas:/ /data/pool/ nfs\n";
        let (data, pool) = ("8:1 / /data xfs", "0:9 / /data/pool nfs");
        for (root, mounted, expected) in [
            ("/data/pool/1", &[data, pool][..], None),
            ("/data/pool/1", &[data], Some("/data/pool")),
            ("/data/pool2", &[data], None),
            ("/a", &[], None),
            // The parent has been mounted later, and hides the archive.
            ("/data/pool", &[pool, data], Some("/data/pool")),
            // A sandbox has bound the mount point onto itself.
            ("/data/pool", &[data, "8:1 /pool /data/pool xfs"], Some("/data/pool")),
            ("/data/pool", &[data, pool, pool], None),
        ] {
            assert_eq!(missing(root, fstab, mounted).as_deref(), expected, "{root} {mounted:?}");
        }
    }

    #[test]
    fn a_bind_mount_must_show_the_mount_of_its_source() {
        let fstab = "nas:/ /nas nfs\n/nas/hsm /archive none bind\n/self /self none bind\n\
                     /nas /view fuse.bindfs\nb:/ /nas/b nfs\n/nas/b /deep none bind\n";
        let (nas, early) = ("0:9 / /nas nfs", "8:0 /nas/hsm /archive xfs");
        for (root, mounted, expected) in [
            ("/archive/1", &[early][..], Some("/nas")),
            ("/archive/1", &[early, nas], Some("/nas")),
            ("/archive/1", &[nas], Some("/archive")),
            ("/archive/1", &[nas, "0:9 /hsm /archive nfs"], None),
            ("/deep", &["8:0 /nas/b /deep xfs", nas, "0:7 / /nas/b nfs"], Some("/nas/b")),
            ("/view", &["0:5 / /view fuse"], Some("/nas")),
            ("/view", &[nas, "0:5 / /view fuse"], None),
            ("/self", &["8:0 /self /self xfs"], None),
        ] {
            assert_eq!(missing(root, fstab, mounted).as_deref(), expected, "{mounted:?}");
        }
    }

    #[test]
    fn a_link_in_fstab_is_followed_on_a_local_file_system_only() {
        let directory = tempfile::tempdir().unwrap();
        let top = directory.path().canonicalize().unwrap();
        let [archive, srv] = ["archive", "srv"].map(|name| top.join(name).display().to_string());
        fs::create_dir(&srv).unwrap();
        std::os::unix::fs::symlink(&archive, format!("{srv}/hsm")).unwrap();

        let fstab = format!("nas:/ {srv}/hsm nfs");
        for (kind, expected) in [("xfs", Some(archive.clone())), ("nfs", None)] {
            assert_eq!(missing(&archive, &fstab, &[&format!("8:1 / {srv} {kind}")]), expected);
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
        assert!(archive.point.starts_with("/proc") && archive.check().is_ok());

        // A copytool would create the missing directories.
        for path in ["src", "src/missing/1"].map(PathBuf::from) {
            let directory = resolved(&path);
            let archive = ArchiveMounts {
                path,
                point: directory.clone(),
                source: directory.clone(),
                directory,
                storage_point: None,
                hidden: Vec::new(),
            };
            assert!(archive.check().is_err());
        }
    }
}
