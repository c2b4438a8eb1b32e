//! Facts from which the manager concludes whether a target could start on this machine.

use std::time::Duration;

use coordinatool_ha_model::protocol::{ProbeFact, ResourceSpec};
use coordinatool_ha_model::storage;

use super::mount_table::check_mountpoint_of;
use super::{device_of_target, in_blocking_thread, is_missing, path_of, wants_mountpoint_made};
use crate::root::{MountpointError, Root};
use crate::task::devices::serial_at;

/// The kernel asks a virtio disk for its serial at each read, which can hang.
const SERIAL_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn all(root: &Root, resource: &ResourceSpec) -> Vec<ProbeFact> {
    let mut facts = Vec::from_iter(in_blocking_thread(root, resource, device).await);
    facts.extend(serial(root, resource).await);
    facts.extend(in_blocking_thread(root, resource, unusable_mountpoint).await);
    facts
}

/// Returns the serial of a Lustre target's block device.
pub(crate) async fn serial(root: &Root, resource: &ResourceSpec) -> Option<ProbeFact> {
    let read = in_blocking_thread(root, resource, |root, resource| {
        serial_at(root, &path_of(device_of_target(resource)?))
    });
    tokio::time::timeout(SERIAL_TIMEOUT, read).await.ok()?.map(ProbeFact::Serial)
}

/// Returns what this host has under the name of a Lustre target's block device.
fn device(root: &Root, resource: &ResourceSpec) -> Option<ProbeFact> {
    let name = device_of_target(resource)?;
    if is_missing(root, name) {
        return Some(ProbeFact::NoDevice);
    }
    root.device_number(&path_of(name)).map(ProbeFact::Device)
}

/// Reports a mount point on which the start of a target would fail. Either another target is mounted there, or the
/// directory is missing, which Lustre's resource agent does not create.
fn unusable_mountpoint(root: &Root, resource: &ResourceSpec) -> Option<ProbeFact> {
    let point = storage::mountpoint(resource)?;
    let must_exist = resource.kind == "lustre/Lustre" && !wants_mountpoint_made(resource);
    let is_occupied = matches!(check_mountpoint_of(root, resource), Err(MountpointError::Occupied { .. }));
    if (must_exist && is_missing(root, point)) || is_occupied {
        return Some(ProbeFact::NoMountpoint);
    }
    None
}
