//! Reads the multi-mount protection of this host's disks ([`coordinatool_ha_model::multi_mount`]).
//!
//! Only child processes open a disk, because a read from a disk without paths cannot be interrupted.

use std::ffi::OsStr;
use std::fs;
use std::time::Duration;

use coordinatool_ha_api::ocf::Outcome;
use coordinatool_ha_model::multi_mount::ldiskfs::{self, MmpBlock};
use coordinatool_ha_model::multi_mount::{Disk, DiskUser, Protection, ProtectionReport, zfs};
use coordinatool_ha_model::protocol::{Action, Operation};
use coordinatool_system::program;
use tokio::time::sleep;

use crate::labels::{WrongTarget, check_label};
use crate::local_storage::in_use::is_mounted_in_kernel;
use crate::local_storage::path_of;
use crate::pools;
use crate::root::Root;
use crate::runner::environment;

pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Twice the default interval between two updates of an MMP block.
const MAX_UPDATE_INTERVAL_SECONDS: u32 = 10;

/// The disk that a start operation uses, and the disk's state before the start.
#[derive(Debug)]
pub(crate) struct DiskBeforeStart {
    disk: Disk,
    block: Option<MmpBlock>,
}

impl DiskBeforeStart {
    /// Returns `None` unless the operation starts a resource that has a disk.
    ///
    /// Fails if the disk is that of another target, because the manager's proofs do not cover that one.
    pub(crate) async fn read(root: &Root, operation: &Operation) -> Result<Option<Self>, WrongTarget> {
        let (Action::Start, Some(disk)) = (operation.action, Disk::of(&operation.resource)) else {
            return Ok(None);
        };
        let Disk::Device(device) = &disk else { return Ok(Some(Self { disk, block: None })) };

        let superblock = dumpe2fs(root, device, READ_TIMEOUT).await.unwrap_or_default();
        if let Some(label) = ldiskfs::label(&superblock) {
            check_label(&operation.resource, device, label)?;
        }
        Ok(Some(Self { disk, block: MmpBlock::parse(&superblock) }))
    }

    /// Describes who else is using the disk, after the start has failed with the standard error `errors`.
    pub(crate) async fn describe_other_user(
        &self,
        root: &Root,
        outcome: &Outcome,
        errors: &str,
    ) -> Option<String> {
        let user = match &self.disk {
            Disk::Device(device) => {
                let after = mmp_block(root, device).await?;
                let own_node = fs::read_to_string(root.path("/proc/sys/kernel/hostname")).ok()?;
                match ldiskfs::other_user(self.block.as_ref(), &after, own_node.trim()) {
                    Some(user) => user,
                    // After a timeout, this host's own mount may still be running in the kernel.
                    None if matches!(outcome, Outcome::Exited(_)) => {
                        ldiskfs::user(self.block.as_ref(), &after)?;
                        user_with_own_name(root, device, &after).await?
                    }
                    None => return None,
                }
            }
            Disk::Pool(_) => zfs::other_user(errors)?,
        };
        Some(user.describe(&self.disk))
    }
}

/// Returns another host that uses a device and has the same name as this host, such as `localhost`.
///
/// The update in `block` may also come from a failed mount on this host, which is being undone. That ends with
/// a clean block, whereas another host keeps updating it.
async fn user_with_own_name(root: &Root, device: &str, block: &MmpBlock) -> Option<DiskUser> {
    for _ in 0..MAX_UPDATE_INTERVAL_SECONDS {
        if is_mounted_in_kernel(root, &path_of(device)).unwrap_or(true) {
            return None;
        }

        sleep(Duration::from_secs(1)).await;
        let later = mmp_block(root, device).await?;
        if later != *block {
            return ldiskfs::user(Some(block), &later);
        }
    }
    None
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
        Disk::Device(device) => ldiskfs::protection(&dumpe2fs(root, device, READ_TIMEOUT).await?),
        Disk::Pool(pool) => {
            let arguments = ["get", "-H", "-o", "value", "multihost", pool];
            zfs::protection(&output(root, "zpool", &arguments.map(OsStr::new), READ_TIMEOUT).await?)
        }
    }
}

async fn mmp_block(root: &Root, device: &str) -> Option<MmpBlock> {
    MmpBlock::parse(&dumpe2fs(root, device, READ_TIMEOUT).await?)
}

/// `dumpe2fs` opens the device read-only, and bypasses the page cache for the MMP block (`ext2fs_mmp_read`).
pub(crate) async fn dumpe2fs(root: &Root, device: &str, timeout: Duration) -> Option<String> {
    output(root, "dumpe2fs", &[OsStr::new("-h"), path_of(device).as_os_str()], timeout).await
}

/// Returns the standard output of a program, or `None` if it is not installed or hangs. The exit code is
/// ignored, because `dumpe2fs` also fails after complete output if a checksum of a mounted file system is
/// outdated.
async fn output(root: &Root, name: &str, arguments: &[&OsStr], timeout: Duration) -> Option<String> {
    let mut command = program::command(root.program(name).ok()?);
    command.args(arguments).env_clear().envs(environment());
    program::output(&mut command, timeout).await.ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Returns what the agent on `localhost` reports after a failed start. `blocks` are the sequence number and
    /// the update time of each reading of the MMP block, which names `localhost` too.
    async fn report_after_failed_start(blocks: &[(u32, u64)], is_mounted_here: bool) -> Option<String> {
        let directory = tempfile::tempdir().unwrap();
        let root = Root(directory.path().to_owned());
        let write = |path: &str, text: &str| {
            fs::create_dir_all(root.path(path).parent().unwrap()).unwrap();
            fs::write(root.path(path), text).unwrap();
        };
        write("/proc/sys/kernel/hostname", "localhost\n");
        if is_mounted_here {
            write("/sys/fs/ldiskfs/sdb/journal_task", "");
        }

        // The mock of `dumpe2fs` consumes one line of the device for each reading.
        let line = |(sequence, time): &(u32, u64)| format!("{sequence:x} {time}\n");
        write("/dev/sdb", &blocks.iter().map(line).collect::<String>());
        let script = "#!/bin/sh\nread sequence time <$2; /bin/sed -i 1d $2\n\
                      printf 'mmp_sequence: %s\\nmmp_update_time: %s\\nmmp_node_name: localhost\\n' $sequence $time\n";
        write("/bin/dumpe2fs", script);
        fs::set_permissions(root.path("/bin/dumpe2fs"), fs::Permissions::from_mode(0o755)).unwrap();

        let device = root.path("/dev/sdb").to_str().unwrap().to_owned();
        let before = DiskBeforeStart { block: mmp_block(&root, &device).await, disk: Disk::Device(device) };
        before.describe_other_user(&root, &Outcome::Exited(1), "").await
    }

    #[tokio::test]
    async fn a_host_with_the_same_name_is_another_user_if_it_keeps_writing() {
        let keeps_writing = [(1, 100), (4, 115), (5, 120)];
        assert!(report_after_failed_start(&keeps_writing, false).await.is_some());
        assert_eq!(report_after_failed_start(&keeps_writing, true).await, None);

        let is_unmounted = [(1, 100), (4, 115), (ldiskfs::SEQUENCE_CLEAN, 116)];
        assert_eq!(report_after_failed_start(&is_unmounted, false).await, None);
    }
}
