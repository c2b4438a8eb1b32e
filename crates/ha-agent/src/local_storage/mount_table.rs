//! Finds a resource's mount in the mount table, and other targets on its mount point.

use std::collections::BTreeMap;
use std::path::Path;

use coordinatool_ha_model::file_system::format::MGS;
use coordinatool_ha_model::protocol::ResourceSpec;
use coordinatool_ha_model::storage;
use coordinatool_system::block::{entries, text};

use super::{in_blocking_thread, is_missing, path_of};
use crate::labels::{check_label, label_of};
use crate::mounts::Mount;
use crate::root::{MountpointError, Root};

/// Returns the mount that may be a resource's, even if its device is mounted under another name.
pub(super) fn possible_mount(root: &Root, resource: &ResourceSpec) -> Option<Mount> {
    mounted_as(root, resource, None)
}

/// Returns the mount that a resource's operations may act on. A target with another label is left alone, although it still
/// prevents the proof of a stop: the resource's name could be wrong.
pub(crate) async fn own_mount(root: &Root, resource: &ResourceSpec) -> Option<Mount> {
    in_blocking_thread(root, resource, |root, resource| mounted_as(root, resource, label_of(resource))).await
}

/// `label` applies only to a mount that cannot be identified by its device.
fn mounted_as(root: &Root, resource: &ResourceSpec, label: Option<&str>) -> Option<Mount> {
    let device = storage::device(resource)?;
    let mounts = root.mountinfo().ok()?;
    if let Some(mount) = find_mount(&mounts, device, |path| root.device_number(path)) {
        return Some(mount);
    }

    // A disk that drops off the bus stays mounted, but udev removes its node and its links. If the disk
    // returns, the links lead to a new node.
    let mount = find_target_on(root, &mounts, mountpoint_of_target(resource)?)?;
    let has_other_label = mount.target().zip(label).is_some_and(|(found, label)| found.label != label);
    if has_other_label || !mount.source.starts_with("/dev/") {
        return None;
    }
    if is_missing(root, device) || is_missing(root, &mount.source) { Some(mount) } else { None }
}

/// Returns the device of each mounted target, by its label. Sysfs still has a target after a lazy unmount
/// (`mntdev_show` in `lustre/osd-ldiskfs/osd_lproc.c`).
pub(super) fn mounted_targets(root: &Root) -> BTreeMap<String, String> {
    let mut devices = BTreeMap::new();
    let sysfs = root.path("/sys/fs/lustre/osd-ldiskfs");
    for label in entries(&sysfs) {
        if let Some(device) = text(&sysfs.join(&label), "mntdev") {
            devices.insert(label, device);
        }
    }

    let mounts = root.mountinfo().unwrap_or_default();
    let targets = mounts.lines().filter_map(Mount::parse).filter_map(|mount| mount.target());
    devices.extend(targets.map(|target| (target.label, target.device)));
    devices
}

/// Describes why a mount does not serve the resource's target. Resource agents report any mount as running.
pub(crate) async fn out_of_service(root: &Root, resource: &ResourceSpec) -> Option<String> {
    in_blocking_thread(root, resource, defect_of_mount).await
}

fn defect_of_mount(root: &Root, resource: &ResourceSpec) -> Option<String> {
    let mount = mounted_as(root, resource, label_of(resource))?;
    let target = mount.target()?;

    if let Err(wrong) = check_label(resource, &mount.source, &target.label) {
        return Some(wrong.to_string());
    }

    // The kernel removes a node in /dev together with its disk. A missing link of udev would prove nothing.
    if Path::new(&mount.source).parent() == Some(Path::new("/dev")) && is_missing(root, &mount.source) {
        return Some(format!("{} is mounted from {}, which no longer exists", target.label, mount.source));
    }

    // These options are left from manual work (`server_fill_super` in `lustre/target/tgt_mount.c`). The kernel shows
    // `nosvc` for every separate MGT.
    let harmful: &[&str] =
        if target.label == MGS { &["nomgs", "rdonly_dev"] } else { &["nosvc", "nomgs", "rdonly_dev"] };
    let is_configured = |option: &str| {
        resource.parameters.values().any(|value| value.split([',', ' ']).any(|word| word.ends_with(option)))
    };
    let option =
        mount.options.split(',').find(|option| harmful.contains(option) && !is_configured(option))?;
    Some(format!("{} is mounted with the option {option}", target.label))
}

/// Applies [`check_mountpoint_is_free`] to a resource, if that is a target.
pub(crate) fn check_mountpoint_of(root: &Root, resource: &ResourceSpec) -> Result<(), MountpointError> {
    match (mountpoint_of_target(resource), storage::device(resource)) {
        (Some(point), Some(device)) => check_mountpoint_is_free(root, point, device),
        _ => Ok(()),
    }
}

/// Fails if a target other than `device` is mounted on `point`. A second mount would hide that target. Its monitor and
/// its stop would then fail, and the host would be fenced.
pub(crate) fn check_mountpoint_is_free(
    root: &Root,
    point: &str,
    device: &str,
) -> Result<(), MountpointError> {
    let mounts = root.mountinfo()?;
    let Some(found) = find_target_on(root, &mounts, point) else { return Ok(()) };

    if find_mount(&mounts, device, |path| root.device_number(path)).as_ref() == Some(&found) {
        return Ok(());
    }
    Err(MountpointError::Occupied { mountpoint: point.to_owned(), device: found.source })
}

fn mountpoint_of_target(resource: &ResourceSpec) -> Option<&str> {
    if storage::is_target(resource) { storage::mountpoint(resource) } else { None }
}

fn find_target_on(root: &Root, mounts: &str, point: &str) -> Option<Mount> {
    // The mount table has resolved paths, so its own mount points need no lookup, which could hang.
    let wanted = root.path(point).canonicalize().unwrap_or_else(|_| root.path(point));
    let mut mounts = mounts.lines().filter_map(Mount::parse);
    mounts.find(|mount| mount.target().is_some() && root.path(&mount.point) == wanted)
}

/// Finds the mount of a block device by its device number, or of a dataset by its name. `device_number`
/// returns the device number of a path that is a block device.
pub(super) fn find_mount(
    mounts: &str,
    device: &str,
    device_number: impl Fn(&Path) -> Option<String>,
) -> Option<Mount> {
    let wanted = device_number(&path_of(device));
    mounts.lines().filter_map(Mount::parse).find(|mount| match &wanted {
        // A mounted Lustre target has an anonymous device number, so check the mount source too.
        Some(wanted) => {
            mount.device == *wanted
                || mount.source.starts_with("/dev/")
                    && device_number(Path::new(&mount.source)).as_ref() == Some(wanted)
        }
        None => mount.source == device && matches!(mount.kind.as_str(), "lustre" | "zfs"),
    })
}
