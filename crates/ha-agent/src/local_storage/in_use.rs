//! Checks directly whether a resource's storage is mounted or imported on this machine.
//!
//! The result overrides a resource agent that reports "not running" or a successful stop. `lustre/Lustre`
//! compares device names as text, and `heartbeat/ZFS` reports a faulted pool as "not running".

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use coordinatool_ha_model::file_system::format::MGS;
use coordinatool_ha_model::protocol::ResourceSpec;
use coordinatool_ha_model::storage;
use coordinatool_system::program;
use coordinatool_system::program::RunError;
use tokio::time::{Instant, sleep};

use super::mount_table::{mounted_targets, possible_mount};
use super::{device_of_target, in_blocking_thread, is_missing, path_of};
use crate::labels::label_of;
use crate::pools::{self, PoolState};
use crate::root::Root;
use crate::runner::environment;

const ZPOOL_TIMEOUT: Duration = Duration::from_secs(10);

/// Describes how a resource's storage is in use here, such as `/dev/mapper/ost0 is mounted on /mnt/ost0`.
/// Returns `None` if it is not in use.
pub(crate) async fn in_use(root: &Root, resource: &ResourceSpec) -> Option<String> {
    if let Some(pool) = storage::pool(resource)
        && let Some(how) = pool_in_use(root, pool).await
    {
        return Some(how);
    }
    let Some(mount) = in_blocking_thread(root, resource, possible_mount).await else {
        return in_blocking_thread(root, resource, hidden_mount).await;
    };

    // A dataset that is mounted as an ordinary file system is not a Lustre target. `lustre/Lustre` could
    // never unmount it, which would get the host fenced. The pool's own resource keeps other hosts away from
    // it.
    if resource.kind == "lustre/Lustre" && mount.kind == "zfs" {
        return None;
    }
    Some(format!("{} is mounted on {}", mount.source, mount.point))
}

/// Describes a target that the kernel still has mounted, although this process's mount table does not show its device.
fn hidden_mount(root: &Root, resource: &ResourceSpec) -> Option<String> {
    let device = device_of_target(resource)?;

    // The device's name may now lead to a copy of the target, or to a new node of a disk that has returned. All
    // separate MGTs have the same label, so theirs counts only if the devices cannot be compared.
    if let Some(label) = label_of(resource)
        && let Some(source) = mounted_targets(root).remove(label)
        && (label != MGS || is_missing(root, device) || is_missing(root, &source))
    {
        return Some(format!("the kernel still has {source} mounted as {label}"));
    }

    if !is_mounted_in_kernel(root, &root.path(path_of(device))).ok()? {
        return None;
    }
    Some(format!(
        "the kernel still has {device} mounted: look for another mount namespace, or for an open file \
         after `umount -l`"
    ))
}

/// Each mounted file system has a directory in sysfs (`ext4_register_sysfs` in Linux's `fs/ext4/sysfs.c`). That
/// includes the mounts that `mountinfo` does not show: those in other namespaces, those that were detached
/// lazily, and Lustre's internal mount of a target.
pub(crate) fn is_mounted_in_kernel(root: &Root, device: &Path) -> io::Result<bool> {
    let node = fs::canonicalize(device)?;
    let name = node.file_name().unwrap_or_default();
    Ok(["/sys/fs/ldiskfs", "/sys/fs/ext4"].iter().any(|mounts| root.path(mounts).join(name).exists()))
}

/// Waits up to `limit` until the kernel has released a target that is no longer in the mount table.
pub(crate) async fn wait_for_end_of_unmount(root: &Root, resource: &ResourceSpec, limit: Duration) {
    let deadline = Instant::now() + limit;
    while Instant::now() < deadline
        && in_blocking_thread(root, resource, hidden_mount).await.is_some()
        && in_blocking_thread(root, resource, possible_mount).await.is_none()
    {
        sleep(Duration::from_millis(100)).await;
    }
}

async fn pool_in_use(root: &Root, pool: &str) -> Option<String> {
    match pools::state(root, pool) {
        Some(PoolState::NotImported) => None,
        Some(PoolState::Suspended) => Some(format!("pool {pool} is imported (SUSPENDED)")),
        Some(PoolState::Imported(health)) => Some(format!("pool {pool} is imported ({health})")),
        None => listed_pool(pool).await,
    }
}

async fn listed_pool(pool: &str) -> Option<String> {
    let mut command = program::command("zpool");
    command.args(["list", "-H", "-o", "name,health"]).env_clear().envs(environment());
    let pools = match program::output(&mut command, ZPOOL_TIMEOUT).await {
        Err(RunError::Timeout) => {
            return Some(format!("cannot check whether pool {pool} is imported: `zpool list` timed out"));
        }
        // If `zpool` cannot be run, assume that there are no pools.
        pools => pools.ok()?,
    };
    let (_, health) =
        pools.lines().filter_map(|line| line.split_once('\t')).find(|(name, _)| *name == pool)?;
    Some(format!("pool {pool} is imported ({})", health.trim()))
}
