//! Reads the state of this host's ZFS pools from the kernel's statistics.
//!
//! Unlike `zpool`, these files never wait for `spa_namespace_lock`. Before OpenZFS 2.3 (commit c183d164aa),
//! an import holds that lock throughout, including the 20 s or more in which it watches the pool for another
//! host.

use std::time::Duration;
use std::{fs, io};

use coordinatool_ha_model::multi_mount::zfs::{self, ImportAwareTimeout};
use coordinatool_system::block::entries;
use tokio::time::{Instant, sleep};

use crate::root::Root;

/// Has a subdirectory for each imported pool.
const STATISTICS: &str = "/proc/spl/kstat/zfs";
const HOSTID: &str = "/proc/sys/kernel/spl/hostid";
/// How often `import_progress` is read. Its countdown changes once per second.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// The state of a pool on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PoolState {
    NotImported,
    /// The pool blocks all I/O, because its disks have failed or `multihost` could not write to them in time.
    Suspended,
    /// Any other state, with the word that `zpool list` shows for it.
    Imported(String),
}

/// Returns `None` if the statistics cannot be read, as on a host that has not loaded ZFS.
pub(crate) fn state(root: &Root, pool: &str) -> Option<PoolState> {
    let statistics = root.path(STATISTICS);

    // The words come from `spa_state_to_name` in OpenZFS's `module/zfs/spa_misc.c`.
    match fs::read_to_string(statistics.join(pool).join("state")) {
        Ok(word) if word.trim() == "SUSPENDED" => Some(PoolState::Suspended),
        Ok(word) => Some(PoolState::Imported(word.trim().to_owned())),
        // Before ZFS 0.7.10, the directory of an imported pool has no file `state`. So only a missing
        // directory shows that the pool is not imported.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let is_absent = statistics.is_dir() && matches!(statistics.join(pool).try_exists(), Ok(false));
            if is_absent { Some(PoolState::NotImported) } else { None }
        }
        Err(_) => None,
    }
}

/// Returns the names of the imported pools.
pub(crate) fn imported(root: &Root) -> Vec<String> {
    let statistics = root.path(STATISTICS);
    let mut names = entries(&statistics);
    names.retain(|name| statistics.join(name).is_dir());
    names
}

/// Returns the hostid that ZFS uses, or `None` if it cannot be parsed. Fails if ZFS is not loaded.
pub(crate) fn hostid(root: &Root) -> io::Result<Option<u32>> {
    Ok(zfs::hostid(&fs::read_to_string(root.path(HOSTID))?))
}

/// Waits until an operation on a pool or dataset has timed out.
pub(crate) async fn timeout_excluding_imports(root: &Root, timeout: Duration) {
    let start = Instant::now();
    let mut timeout = ImportAwareTimeout::new(timeout);
    loop {
        let remaining = timeout.expiry().saturating_sub(start.elapsed());
        if remaining.is_zero() {
            return;
        }

        sleep(remaining.min(PROGRESS_INTERVAL)).await;
        if let Some(progress) = import_progress(root) {
            timeout.observe(start.elapsed(), progress);
        }
    }
}

/// Returns a table with a line for each running import (`spa_import_progress_show`, `module/zfs/spa_misc.c`).
fn import_progress(root: &Root) -> Option<Vec<u8>> {
    fs::read(root.path(STATISTICS).join("import_progress")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_directory_shows_that_a_pool_is_not_imported() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root(directory.path().to_owned());
        let statistics = root.path(STATISTICS);
        for (pool, word) in [("good", Some("ONLINE\n")), ("stuck", Some("SUSPENDED\n")), ("old", None)] {
            fs::create_dir_all(statistics.join(pool)).unwrap();
            if let Some(word) = word {
                fs::write(statistics.join(pool).join("state"), word).unwrap();
            }
        }
        fs::write(statistics.join("arcstats"), "").unwrap();

        for (pool, expected) in [
            ("good", Some(PoolState::Imported("ONLINE".to_owned()))),
            ("stuck", Some(PoolState::Suspended)),
            ("other", Some(PoolState::NotImported)),
            ("old", None),
            ("arcstats", None),
        ] {
            assert_eq!(state(&root, pool), expected, "{pool}");
        }

        fs::remove_dir_all(statistics).unwrap();
        assert_eq!(state(&root, "other"), None);
    }

    #[test]
    fn pools_and_the_hostid_exist_only_while_zfs_is_loaded() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root(directory.path().to_owned());
        assert!(imported(&root).is_empty() && hostid(&root).is_err());

        fs::create_dir_all(root.path(STATISTICS).join("tank")).unwrap();
        fs::write(root.path(STATISTICS).join("arcstats"), "").unwrap();
        fs::create_dir_all(root.path(HOSTID).parent().unwrap()).unwrap();
        fs::write(root.path(HOSTID), "7f0101\n").unwrap();
        assert_eq!(imported(&root), ["tank"]);
        assert_eq!(hostid(&root).unwrap(), Some(0x7f0101));
    }
}
