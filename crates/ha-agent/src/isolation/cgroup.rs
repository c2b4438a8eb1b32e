//! One cgroup per operation. Version 2 is used if it is mounted, alone or next to version 1 ("hybrid");
//! otherwise a version 1 hierarchy is used.
//!
//! In version 1, `freezer` is preferred because systemd does not manage it. In the hierarchies that systemd
//! manages, such as `pids`, a `daemon-reload` moves every process of a unit without `Delegate=` back into the
//! unit's cgroup (systemd 239 of RHEL 8.10: `unit_deserialize` in `src/core/unit.c`, `unit_create_cgroup` in
//! `src/core/cgroup.c`, `cg_migrate_everywhere` and `cgroup_controller_table` in `src/basic/cgroup-util.c`).

use std::path::{Path, PathBuf};
use std::{fs, io};

use coordinatool_ha_api::ids::OperationId;
use coordinatool_system::mount_table;
use rustix::process::{Pid, Signal, kill_process};

/// Maximum depth searched below an operation's cgroup. Resource agents may create nested cgroups.
const MAX_DEPTH: usize = 16;

/// A directory with a cgroup for each operation.
#[derive(Debug, Clone)]
pub(crate) struct Cgroups {
    /// New operations get their cgroups here.
    base: Base,
    /// Directories that an earlier agent process used in other hierarchies. Operations may still be running
    /// in them.
    earlier: Vec<Base>,
}

/// The agent's directory in one hierarchy.
#[derive(Debug, Clone)]
struct Base {
    directory: PathBuf,
    /// True for version 2, which has `cgroup.events` and `cgroup.kill` to check and kill a whole subtree.
    unified: bool,
}

impl Base {
    fn path(&self, operation_id: OperationId) -> PathBuf {
        self.directory.join(operation_id.to_string())
    }
}

impl Cgroups {
    /// Selects a hierarchy and creates the agent's directory in it. `root` overrides the detection of mounted
    /// hierarchies.
    ///
    /// # Errors
    /// Fails if no hierarchy is writable.
    pub(crate) fn open(agent: &str, root: Option<&Path>) -> io::Result<Self> {
        let mounts = match root {
            Some(root) => vec![(root.to_owned(), root.join("cgroup.controllers").exists())],
            None => mounted(&fs::read("/proc/self/mounts")?),
        };
        Self::open_in(agent, mounts)
    }

    fn open_in(agent: &str, mounts: Vec<(PathBuf, bool)>) -> io::Result<Self> {
        let name = format!("coordinatool-agent-{agent}");
        let mut bases =
            mounts.into_iter().map(|(mount, unified)| Base { directory: mount.join(&name), unified });

        let mut last_error = io::Error::new(io::ErrorKind::NotFound, "no cgroup file system is mounted");
        while let Some(base) = bases.next() {
            match create(&base.directory) {
                Ok(()) => {
                    return Ok(Self {
                        base,
                        earlier: bases.filter(|base| base.directory.is_dir()).collect(),
                    });
                }
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    /// Returns the directory and the cgroup version, for the log.
    pub(crate) fn describe(&self) -> String {
        let version = if self.base.unified { 2 } else { 1 };
        format!("{} (version {version})", self.base.directory.display())
    }

    /// Returns the directory in which new operations get their cgroups.
    pub(crate) fn directory(&self) -> &Path {
        &self.base.directory
    }

    /// Returns whether new operations get version 2 cgroups.
    pub(crate) fn is_unified(&self) -> bool {
        self.base.unified
    }

    fn bases(&self) -> impl Iterator<Item = &Base> {
        std::iter::once(&self.base).chain(&self.earlier)
    }

    /// Creates an operation's cgroup and returns the path of its `cgroup.procs`.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub(crate) fn create(&self, operation_id: OperationId) -> io::Result<PathBuf> {
        let path = self.base.path(operation_id);
        create(&path).map(|()| path.join("cgroup.procs"))
    }

    /// Returns whether the operation's cgroup or a nested one has a process. An unreadable cgroup counts as
    /// populated.
    pub(crate) fn has_processes(&self, operation_id: OperationId) -> bool {
        self.bases().any(|base| populated(&base.path(operation_id), base.unified, 0))
    }

    /// Kills all processes in the operation's cgroup.
    pub(crate) fn kill(&self, operation_id: OperationId) {
        for base in self.bases() {
            let path = base.path(operation_id);
            if !base.unified || fs::write(path.join("cgroup.kill"), "1").is_err() {
                kill(&path, 0);
            }
        }
    }

    /// Removes the operation's cgroup and nested ones, so that no process can join. Returns false if the
    /// cgroup still exists because a process has just joined it.
    pub(crate) fn remove(&self, operation_id: OperationId) -> bool {
        self.bases().all(|base| {
            let path = base.path(operation_id);
            remove(&path, 0);
            match fs::symlink_metadata(&path) {
                Err(error) => error.kind() == io::ErrorKind::NotFound,
                Ok(_) => {
                    tracing::debug!("cgroup {} still exists after an attempt to remove it", path.display());
                    false
                }
            }
        })
    }

    /// Returns the operations whose cgroups are populated, and removes the empty cgroups.
    pub(crate) fn populated(&self) -> Vec<OperationId> {
        let mut found = Vec::new();
        for path in self.bases().flat_map(|base| directories(&base.directory)) {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let Ok(operation_id) = name.parse() else { continue };
            if !found.contains(&operation_id)
                && (self.has_processes(operation_id) || !self.remove(operation_id))
            {
                found.push(operation_id);
            }
        }
        found
    }
}

/// Lists the hierarchies in `/proc/self/mounts` in order of preference. The flag is true for version 2.
fn mounted(mounts: &[u8]) -> Vec<(PathBuf, bool)> {
    let mut found: Vec<(u8, PathBuf, bool)> = Vec::new();
    for mount in mount_table::parse_mounts(mounts) {
        let rank = match mount.kind.as_str() {
            "cgroup2" => 0,
            "cgroup" if mount.has_option("freezer") => 1,
            "cgroup" if mount.has_option("pids") => 2,
            "cgroup" if mount.has_option("name=systemd") => 4,
            "cgroup" => 3,
            _ => continue,
        };
        found.push((rank, mount.point, mount.kind == "cgroup2"));
    }

    found.sort();
    found.into_iter().map(|(_, path, unified)| (path, unified)).collect()
}

/// Creates a cgroup unless it exists.
fn create(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            Err(io::Error::new(error.kind(), format!("cannot create the cgroup {}: {error}", path.display())))
        }
        _ => Ok(()),
    }
}

fn directories(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return Vec::new() };
    let is_directory = |entry: &fs::DirEntry| entry.file_type().is_ok_and(|kind| kind.is_dir());
    entries.flatten().filter(is_directory).map(|entry| entry.path()).collect()
}

fn populated(path: &Path, unified: bool, depth: usize) -> bool {
    if unified {
        return match fs::read_to_string(path.join("cgroup.events")) {
            Ok(events) => !events.lines().any(|line| line == "populated 0"),
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        };
    }
    match fs::read(path.join("cgroup.procs")) {
        Ok(processes) if processes.is_empty() => {
            depth < MAX_DEPTH && directories(path).iter().any(|below| populated(below, unified, depth + 1))
        }
        Ok(_) => true,
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// Kills the currently listed processes, for kernels without `cgroup.kill`. A process that is forked
/// meanwhile is killed by the next call.
fn kill(path: &Path, depth: usize) {
    let text = fs::read_to_string(path.join("cgroup.procs")).unwrap_or_default();
    for pid in text.lines().filter_map(|line| line.parse().ok()).filter_map(Pid::from_raw) {
        let _ = kill_process(pid, Signal::KILL);
    }
    if depth < MAX_DEPTH {
        directories(path).iter().for_each(|below| kill(below, depth + 1));
    }
}

fn remove(path: &Path, depth: usize) {
    if depth < MAX_DEPTH {
        directories(path).iter().for_each(|below| remove(below, depth + 1));
    }
    let _ = fs::remove_dir(path);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_2_is_preferred() {
        let hybrid = "tmpfs /sys/fs/cgroup tmpfs ro 0 0\n\
            cgroup /sys/fs/cgroup/systemd cgroup rw,name=systemd 0 0\n\
            cgroup /sys/fs/cgroup/cpu cgroup rw,cpu 0 0\n\
            cgroup /sys/fs/cgroup/pids cgroup rw,pids 0 0\n\
            cgroup /sys/fs/cgroup/freezer cgroup rw,freezer 0 0\n\
            cgroup2 /sys/fs/cgroup/unified cgroup2 rw,nsdelegate 0 0\n";
        let found: Vec<_> = mounted(hybrid.as_bytes());
        assert_eq!(found[0], ("/sys/fs/cgroup/unified".into(), true));
        assert_eq!(found[1], ("/sys/fs/cgroup/freezer".into(), false));
        assert_eq!(found[2], ("/sys/fs/cgroup/pids".into(), false));
        assert_eq!(found.len(), 5);
        assert!(mounted(b"proc /proc proc rw 0 0\nbroken").is_empty());
    }

    #[test]
    fn cgroup_that_a_process_just_joined_is_not_removed() {
        let directory = tempfile::tempdir().unwrap();
        let cgroups = Cgroups::open_in("a", vec![(directory.path().to_owned(), true)]).unwrap();
        let operation_id: OperationId = "1-0000000000000001-1".parse().unwrap();
        assert!(cgroups.remove(operation_id), "a missing cgroup counts as removed");
        let file = cgroups.create(operation_id).unwrap();
        fs::write(cgroups.base.path(operation_id).join("cgroup.events"), "populated 0\n").unwrap();
        // The file makes `rmdir` fail, as it does for a cgroup that has a process.
        fs::write(&file, "17\n").unwrap();
        assert!(!cgroups.has_processes(operation_id));
        assert!(!cgroups.remove(operation_id));
        assert_eq!(cgroups.populated(), [operation_id]);
    }

    #[test]
    fn an_operation_that_an_earlier_version_began_in_another_hierarchy_is_found() {
        let freezer = tempfile::tempdir().unwrap();
        let pids = tempfile::tempdir().unwrap();
        let freezer = (freezer.path().to_owned(), false);
        let pids = (pids.path().to_owned(), false);
        let operation_id: OperationId = "1-0000000000000001-1".parse().unwrap();
        let before = Cgroups::open_in("a", vec![pids.clone()]).unwrap();
        fs::write(before.create(operation_id).unwrap(), "17\n").unwrap();
        let after = Cgroups::open_in("a", vec![freezer.clone(), pids]).unwrap();
        assert!(after.base.directory.starts_with(freezer.0));
        assert!(after.has_processes(operation_id));
        assert_eq!(after.populated(), [operation_id]);
    }

    #[test]
    fn unreadable_cgroup_counts_as_populated() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        assert!(!populated(path, true, 0), "a missing cgroup is not populated");
        fs::create_dir(path.join("cgroup.events")).unwrap();
        assert!(populated(path, true, 0));
        fs::write(path.join("cgroup.procs"), "").unwrap();
        assert!(!populated(path, false, 0));
        fs::create_dir(path.join("below")).unwrap();
        fs::write(path.join("below/cgroup.procs"), "17\n").unwrap();
        assert!(populated(path, false, 0), "a process in a nested cgroup counts");
    }
}
