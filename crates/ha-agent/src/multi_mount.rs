//! Reads the multi-mount protection of this host's disks ([`coordinatool_ha_model::multi_mount`]).
//!
//! Only child processes open a disk, because a read from a disk without paths cannot be interrupted.

use std::ffi::OsStr;
use std::fs;
use std::time::Duration;

use coordinatool_ha_model::multi_mount::ldiskfs::{self, MmpBlock};
use coordinatool_ha_model::multi_mount::{Disk, Protection, ProtectionReport, zfs};
use coordinatool_ha_model::protocol::{Action, Operation};
use coordinatool_system::program;

use crate::in_use::path_of;
use crate::pools;
use crate::root::Root;
use crate::runner::environment;

const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The disk that a start operation uses, and the disk's state before the start.
#[derive(Debug)]
pub(crate) struct DiskBeforeStart {
    disk: Disk,
    block: Option<MmpBlock>,
}

impl DiskBeforeStart {
    /// Returns `None` unless the operation starts a resource that has a disk.
    pub(crate) async fn read(root: &Root, operation: &Operation) -> Option<Self> {
        if operation.action != Action::Start {
            return None;
        }

        let disk = Disk::of(&operation.resource)?;
        let block = match &disk {
            Disk::Device(device) => mmp_block(root, device).await,
            Disk::Pool(_) => None,
        };
        Some(Self { disk, block })
    }

    /// Describes who else is using the disk, after the start has failed with the standard error `errors`.
    pub(crate) async fn describe_other_user(&self, root: &Root, errors: &str) -> Option<String> {
        let user = match &self.disk {
            Disk::Device(device) => {
                let after = mmp_block(root, device).await?;
                let own_node = fs::read_to_string(root.path("/proc/sys/kernel/hostname")).ok()?;
                ldiskfs::other_user(self.block.as_ref(), &after, own_node.trim())?
            }
            Disk::Pool(_) => zfs::other_user(errors)?,
        };
        Some(user.describe(&self.disk))
    }
}

/// Reads the hostid, and the state of the multi-mount protection of `disks`, which are in use on this host.
pub(crate) async fn report(root: &Root, disks: Vec<Disk>) -> ProtectionReport {
    // Read the disks concurrently, so that those that hang do not use up the time of the others.
    let mut readings = Vec::new();
    for disk in disks {
        let root = root.clone();
        readings.push(tokio::spawn(async move { protection(&root, &disk).await.map(|found| (disk, found)) }));
    }

    let mut disks = Vec::new();
    for reading in readings {
        if let Ok(Some(disk)) = reading.await {
            disks.push(disk);
        }
    }

    ProtectionReport { hostid: pools::hostid(root).unwrap_or(None), disks }
}

async fn protection(root: &Root, disk: &Disk) -> Option<Protection> {
    match disk {
        Disk::Device(device) => ldiskfs::protection(&dumpe2fs(root, device).await?),
        Disk::Pool(pool) => {
            let arguments = ["get", "-H", "-o", "value", "multihost", pool];
            zfs::protection(&output(root, "zpool", &arguments.map(OsStr::new)).await?)
        }
    }
}

async fn mmp_block(root: &Root, device: &str) -> Option<MmpBlock> {
    MmpBlock::parse(&dumpe2fs(root, device).await?)
}

/// `dumpe2fs` opens the device read-only, and bypasses the page cache for the MMP block (`ext2fs_mmp_read`).
async fn dumpe2fs(root: &Root, device: &str) -> Option<String> {
    output(root, "dumpe2fs", &[OsStr::new("-h"), path_of(device).as_os_str()]).await
}

/// Returns the standard output of a program, or `None` if it is not installed or hangs. The exit code is
/// ignored, because `dumpe2fs` also fails after complete output if a checksum of a mounted file system is
/// outdated.
async fn output(root: &Root, name: &str, arguments: &[&OsStr]) -> Option<String> {
    let mut command = program::command(root.program(name).ok()?);
    command.args(arguments).env_clear().envs(environment());
    program::output(&mut command, READ_TIMEOUT).await.ok()
}
