//! Looks directly at a resource's storage on this machine, without asking its resource agent.

pub(crate) mod copies;
pub(crate) mod in_use;
pub(crate) mod mount_table;
pub(crate) mod probe_facts;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use coordinatool_ha_model::protocol::ResourceSpec;
use coordinatool_ha_model::storage;

use crate::root::Root;

/// Runs `look` in a blocking thread: a hung file system must not delay heartbeats.
async fn in_blocking_thread<T: Send + 'static>(
    root: &Root,
    resource: &ResourceSpec,
    look: fn(&Root, &ResourceSpec) -> Option<T>,
) -> Option<T> {
    let (root, resource) = (root.clone(), resource.clone());
    tokio::task::spawn_blocking(move || look(&root, &resource)).await.ok()?
}

/// Returns whether this agent creates the resource's mount point before a start.
pub(crate) fn wants_mountpoint_made(resource: &ResourceSpec) -> bool {
    resource.parameters.get("make_mountpoint").is_some_and(|value| value == "true")
}

fn device_of_target(resource: &ResourceSpec) -> Option<&str> {
    if storage::is_target(resource) { storage::device(resource) } else { None }
}

/// Returns false for the name of a dataset.
fn is_missing(root: &Root, device: &str) -> bool {
    let path = path_of(device);
    path.is_absolute() && !root.path(path).exists()
}

/// Converts a tag such as `UUID=...`, which mount(8) and `heartbeat/Filesystem` accept, to its udev link.
/// Returns a plain path unchanged.
pub(crate) fn path_of(device: &str) -> PathBuf {
    let tags = [
        ("UUID=", "uuid"),
        ("LABEL=", "label"),
        ("PARTUUID=", "partuuid"),
        ("PARTLABEL=", "partlabel"),
        ("-U", "uuid"),
        ("-L", "label"),
    ];
    let tagged = tags.iter().find_map(|(tag, kind)| Some((kind, device.strip_prefix(tag)?)));
    match tagged {
        Some((kind, value)) => {
            Path::new("/dev/disk").join(format!("by-{kind}")).join(value.trim().trim_matches('"'))
        }
        None => device.into(),
    }
}
