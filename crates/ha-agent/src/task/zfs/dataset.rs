//! Reads a dataset of a pool that this host has imported, and stores the format intent in it.

use coordinatool_base::error::Result;
use coordinatool_ha_model::file_system::format::{Content, Format, FormatIntent, Stage};
use coordinatool_ha_model::file_system::zfs::dataset::{self, Properties};

use super::{ZfsError, read};
use crate::mounts::Mount;
use crate::root::{MountTableError, Root};
use crate::task::step::{Step, StepError};

/// Returns the content and the stored format intent of the dataset that `wanted` names.
pub(in crate::task) async fn inspect(
    root: &Root,
    wanted: &Format,
) -> Result<(Content, Option<FormatIntent>)> {
    let name = &wanted.device.path;
    let Some(properties) = properties(root, name, "local").await? else {
        return Ok((Content::default(), None));
    };

    // The mount table has the mount point without symbolic links.
    let mut point = mount_point(root, name)?;
    let real = root.path(&wanted.mountpoint).canonicalize().ok();
    if point.as_ref().is_some_and(|point| real == Some(root.path(point))) {
        point = Some(wanted.mountpoint.clone());
    }
    Ok(dataset::inspect(wanted, &properties, point.as_deref()))
}

/// Returns the label of a dataset that exists and is not mounted on this host.
pub(in crate::task) async fn label_if_unused(root: &Root, name: &str) -> Result<String> {
    if let Some(point) = mount_point(root, name)? {
        return Err(format!("{name} is in use: mounted on {point}").into());
    }

    // The properties of a target that was copied with `zfs send` have the source `received`.
    let properties = properties(root, name, "local,received")
        .await?
        .ok_or_else(|| format!("there is no dataset {name}"))?;
    let label = dataset::label(&properties).ok_or_else(|| format!("{name} is not a Lustre target"))?;
    Ok(label.to_owned())
}

/// Stores an intent. `zfs set` returns once the change is on the disks.
pub(in crate::task) async fn store(step: &Step<'_>, format: &Format, stage: Stage) -> Result<(), StepError> {
    step.run("zfs", &["set", &dataset::intent_property(format, stage), &format.device.path]).await
}

/// Returns the properties of a dataset that have one of the `sources`, or `None` if it does not exist. Fails
/// if its pool is not imported.
async fn properties(root: &Root, name: &str, sources: &str) -> Result<Option<Properties>, ZfsError> {
    // `zfs get` has the same exit code for a missing dataset as for any other error, so list the parent's
    // children.
    let mut parent = String::new();
    for part in name.split('/') {
        if parent.is_empty() {
            part.clone_into(&mut parent);
            continue;
        }

        let list = ["list", "-H", "-o", "name", "-t", "filesystem,volume", "-d", "1", &parent];
        let children = read(root, "zfs", &list).await?;
        parent = format!("{parent}/{part}");
        if children.lines().all(|child| child != parent) {
            return Ok(None);
        }
    }

    let output =
        read(root, "zfs", &["get", "-H", "-s", sources, "-o", "property,value", "all", name]).await?;
    Ok(Some(dataset::parse_properties(&output)))
}

fn mount_point(root: &Root, name: &str) -> Result<Option<String>, MountTableError> {
    let mounts = root.mountinfo()?;
    Ok(mounts.lines().filter_map(Mount::parse).find(|mount| mount.source == name).map(|mount| mount.point))
}
