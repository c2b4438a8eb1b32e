//! Work on a target that is mounted nowhere.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;

use coordinatool_ha_model::file_system::device::DeviceName;
use coordinatool_ha_model::jobs::task::OfflineWork;
use rustix::fs::{FlockOperation, flock};

use super::devices::Devices;
use super::step::Step;
use super::{Failure, Places};
use crate::task::{format_intents, signature};

/// In the state directory: where steps mount.
const MOUNTS: &str = "mounts";
/// Exit codes of e2fsck(8): up to this one all errors were corrected; with the next, some are left.
const CORRECTED: u8 = 3;
const UNCORRECTED: u8 = 4;

/// Does it, if the device is the target and is not in use here.
pub(super) async fn work(
    step: &Step<'_>,
    device: &DeviceName,
    label: &str,
    work: &OfflineWork,
) -> Result<(), Failure> {
    let root = &step.places.root;
    let path = device.path.as_str();
    root.await_device(path, Duration::MAX);
    let devices = Devices::read(root)?;
    if let Some(how) = devices.in_use(devices.find(device)?) {
        return Err(format!("{path} is in use: {how}").into());
    }
    match signature::look(root, path).await?.0 {
        Some(found) if is_label_of(&found.label, label) => {}
        Some(found) => return Err(format!("{path} holds {found}, not {label}").into()),
        None => return Err(format!("{path} has no signature: it is not {label}, or that is damaged").into()),
    }
    match work {
        OfflineWork::Tunefs(arguments) => {
            step.run("tunefs.lustre", &[&arguments[..], &[path.to_owned()]].concat()).await
        }
        OfflineWork::Check { repair } => check(step, path, *repair).await,
        OfflineWork::ReplaceNids(targets) => replace_nids(step, device, targets).await,
    }
}

/// In place of the `-` a label tells what the next mount is to do (`parse_ldd` in `lustre/utils/mount_lustre.c`).
fn is_label_of(found: &str, target: &str) -> bool {
    let Some((system, name)) = target.rsplit_once('-') else { return found == target };
    ['-', '=', ':', '+'].iter().any(|sign| found == format!("{system}{sign}{name}"))
}

async fn check(step: &Step<'_>, path: &str, repair: bool) -> Result<(), Failure> {
    match step.run("e2fsck", &["-f", if repair { "-p" } else { "-n" }, path]).await {
        Err(Failure { code: code @ Some(UNCORRECTED), .. }) => {
            let which = if repair { " that it does not mend without a question" } else { "" };
            Err(Failure { code, reason: format!("e2fsck has found errors on {path}{which}") })
        }
        Err(Failure { code: Some(..=CORRECTED), .. }) if repair => Ok(()),
        result => result,
    }
}

/// Whether a step that is over has left something mounted there. Blocks.
pub(crate) fn has_left_mounted(places: &Places, point: &str) -> bool {
    Path::new(point).starts_with(places.state.join(MOUNTS))
        && lock(places, FlockOperation::NonBlockingLockExclusive).is_ok()
}

/// Steps share it while they have something mounted.
fn lock(places: &Places, how: FlockOperation) -> io::Result<File> {
    let directory = File::open(places.root.path(places.state.join(MOUNTS)))?;
    flock(&directory, how)?;
    Ok(directory)
}

/// As lctl-replace_nids(8) has it.
async fn replace_nids(
    step: &Step<'_>,
    DeviceName { serial, path }: &DeviceName,
    targets: &[(String, String)],
) -> Result<(), Failure> {
    if let Some((target, _)) =
        targets.iter().find(|(target, nids)| target.starts_with('-') || nids.starts_with('-'))
    {
        return Err(format!("{target} or its NIDs would be taken for an option").into());
    }
    let mountpoint = step.places.state.join(MOUNTS).join(format_intents::file_name(serial));
    let mountpoint = &*mountpoint.to_string_lossy();
    step.places.root.make_mountpoint(mountpoint)?;
    let _at_work = lock(step.places, FlockOperation::LockShared)
        .map_err(|error| format!("{mountpoint} cannot be locked: {error}"))?;
    let mount = async |options| step.run("mount", &["-t", "lustre", "-o", options, path, mountpoint]).await;
    // The MGS refuses while anybody is connected (`only_mgs_is_running` in `lustre/mgs/mgs_llog.c`). `noclient` keeps them
    // out, but is new (LU-19746).
    if mount("nosvc,noclient").await.is_err() {
        step.note("this Lustre may not know noclient");
        mount("nosvc").await?;
    }
    let replaced = async {
        for (target, nids) in targets {
            step.run("lctl", &["replace_nids", target, nids]).await.map_err(explain_busy_mgs)?;
        }
        Ok(())
    };
    let replaced = replaced.await;
    replaced.and(step.run("umount", &[mountpoint]).await)
}

/// The MGS returns `EINPROGRESS` if it is not the only Lustre device of its host, or if a node is connected to it.
fn explain_busy_mgs(mut failure: Failure) -> Failure {
    if failure.reason.contains("in progress") {
        failure.reason += "; unmount all other Lustre targets and clients on this host, and all clients of this MGS, then retry";
    }
    failure
}

#[cfg(test)]
mod tests {
    use super::is_label_of;

    #[test]
    fn a_label_is_that_of_a_target_whatever_its_next_mount_does() {
        for (found, target, expected) in [
            ("a-b-OST0001", "a-b-OST0001", true),
            ("a-b=OST0001", "a-b-OST0001", true),
            ("a:OST0001", "a-OST0001", true),
            ("a+OST0001", "a-OST0001", true),
            ("MGS", "MGS", true),
            ("a=b-OST0001", "a-b-OST0001", false),
            ("a-OST0002", "a-OST0001", false),
            ("", "MGS", false),
        ] {
            assert_eq!(is_label_of(found, target), expected, "{found}");
        }
    }
}
