//! Maintenance on a target that is not mounted on any host.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;

use coordinatool_base::error::{Context, Result};
use coordinatool_ha_model::file_system::device::DeviceName;
use coordinatool_ha_model::jobs::task::OfflineWork;
use rustix::fs::{FlockOperation, flock};

use super::devices::Devices;
use super::step::{Step, StepError};
use super::{TaskPaths, zfs};
use crate::labels::is_label_of;
use crate::root::Root;
use crate::task::{format_intents, signature};

/// Subdirectory of the state directory for the temporary mount points of job steps.
const MOUNTS: &str = "mounts";
/// Exit codes of e2fsck(8). Up to `CORRECTED`, all errors were fixed; with `UNCORRECTED`, some remain.
const CORRECTED: u8 = 3;
const UNCORRECTED: u8 = 4;

/// Performs `work`, after checking that the device has the expected label and is not in use on this host.
pub(super) async fn work(step: &Step<'_>, device: &DeviceName, label: &str, work: &OfflineWork) -> Result {
    let root = &step.paths.root;
    let path = device.path.as_str();
    if device.is_dataset() {
        let found = zfs::dataset::label_if_unused(root, path).await?;
        if !is_label_of(&found, label) {
            return Err(format!("{path} is the target {found}, not {label}").into());
        }
    } else {
        check_block_device(root, device, label).await?;
    }

    match work {
        OfflineWork::Tunefs(arguments) => {
            Ok(step.run("tunefs.lustre", &[&arguments[..], &[path.to_owned()]].concat()).await?)
        }
        OfflineWork::Check { repair } => Ok(run_e2fsck(step, path, *repair).await?),
        OfflineWork::ReplaceNids(targets) => replace_nids(step, device, targets).await,
    }
}

async fn check_block_device(root: &Root, device: &DeviceName, label: &str) -> Result {
    let path = device.path.as_str();
    root.wait_for_device_after_boot(path, Duration::MAX);
    let devices = Devices::read(root)?;
    if let Some(how) = devices.in_use(devices.find(device)?) {
        return Err(format!("{path} is in use: {how}").into());
    }

    match signature::inspect_bypassing_cache(root, path).await?.signature {
        Some(found) if is_label_of(&found.label, label) => Ok(()),
        Some(found) => Err(format!("{path} contains {found}, not the target {label}").into()),
        None => Err(format!(
            "{path} has no file system signature: it is not the target {label}, or the target is damaged"
        )
        .into()),
    }
}

async fn run_e2fsck(step: &Step<'_>, path: &str, repair: bool) -> Result<(), StepError> {
    match step.run("e2fsck", &["-f", if repair { "-p" } else { "-n" }, path]).await {
        Err(StepError::Exited { code: UNCORRECTED, .. }) => {
            let which = if repair { " that it cannot repair automatically" } else { "" };
            Err(StepError::Exited {
                code: UNCORRECTED,
                reason: format!("e2fsck found errors on {path}{which}"),
            })
        }
        Err(StepError::Exited { code: ..=CORRECTED, .. }) if repair => Ok(()),
        result => result,
    }
}

/// Returns whether `point` is a temporary mount point left behind by a job step that is no longer running.
/// Blocks on file system access.
pub(crate) fn has_left_mounted(paths: &TaskPaths, point: &str) -> bool {
    Path::new(point).starts_with(paths.state.join(MOUNTS))
        && lock(paths, FlockOperation::NonBlockingLockExclusive).is_ok()
}

/// Locks the directory of temporary mount points. A step holds a shared lock while it has a device mounted.
fn lock(paths: &TaskPaths, how: FlockOperation) -> io::Result<File> {
    let directory = File::open(paths.root.path(paths.state.join(MOUNTS)))?;
    flock(&directory, how)?;
    Ok(directory)
}

/// Replaces the NIDs of `targets` on the MGS, following lctl-replace_nids(8). `targets` has pairs of a
/// target's name and its new NIDs. This mounts the MGT on a temporary mount point, and unmounts it
/// afterwards. It stops at the first failure, and does not undo earlier replacements.
async fn replace_nids(step: &Step<'_>, mgt: &DeviceName, targets: &[(String, String)]) -> Result {
    for (target, nids) in targets {
        if target.starts_with('-') || nids.starts_with('-') {
            return Err(format!(
                "cannot pass {target} to lctl: its name or NIDs start with `-`, like an option"
            )
            .into());
        }
    }

    // `lctl replace_nids` needs the MGS to run without any target, so mount the MGT on a temporary mount
    // point. If this step is killed, a later stop operation unmounts it. The lock prevents that unmount while
    // this step is running.
    let mountpoint = step.paths.state.join(MOUNTS).join(format_intents::file_name(&mgt.serial));
    let mountpoint = &*mountpoint.to_string_lossy();
    step.paths.root.make_mountpoint(mountpoint)?;
    let _mount_lock =
        lock(step.paths, FlockOperation::LockShared).with_context(|| format!("cannot lock {mountpoint}"))?;
    mount_only_mgs(step, &mgt.path, mountpoint).await?;

    let mut replaced = Ok(());
    for (target, nids) in targets {
        replaced = step.run("lctl", &["replace_nids", target, nids]).await.map_err(explain_busy_mgs);
        if replaced.is_err() {
            break;
        }
    }

    // Unmount even after a failure, but report the first error.
    let unmounted = step.run("umount", &[mountpoint]).await;
    Ok(replaced.and(unmounted)?)
}

/// Starts the MGS of a device, without an MDT that the device may also hold.
async fn mount_only_mgs(step: &Step<'_>, path: &str, mountpoint: &str) -> Result<(), StepError> {
    // The MGS rejects `replace_nids` while any node is connected (`only_mgs_is_running` in
    // `lustre/mgs/mgs_llog.c`). `noclient` blocks connections, but only recent versions have it (LU-19746).
    if step.run("mount", &["-t", "lustre", "-o", "nosvc,noclient", path, mountpoint]).await.is_ok() {
        return Ok(());
    }

    step.note("this Lustre version may not support the mount option noclient; mounting without it");
    step.run("mount", &["-t", "lustre", "-o", "nosvc", path, mountpoint]).await
}

/// Adds advice to an `EINPROGRESS` failure. The MGS returns this error if its host has other Lustre devices,
/// or if a node is connected to it.
fn explain_busy_mgs(mut error: StepError) -> StepError {
    // `reason` is the output of `lctl`, which contains the text of the errno.
    if let StepError::Exited { reason, .. } = &mut error
        && reason.contains("in progress")
    {
        *reason += "; unmount all other Lustre targets and clients on this host, and all clients of this \
                    MGS, then retry";
    }
    error
}
