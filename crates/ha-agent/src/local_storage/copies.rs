//! Finds a mount of a target from another disk, such as a snapshot or a restored backup.
//!
//! [`super::in_use`] finds the MDTs and OSTs of `ha.d` by their configured labels. For MGTs and the targets in
//! `ha.yaml`, only the disk shows which target is meant.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use coordinatool_ha_api::ids::ResourceId;
use coordinatool_ha_model::file_system::format::MGS;
use coordinatool_ha_model::multi_mount::ldiskfs;
use coordinatool_ha_model::protocol::ResourceSpec;
use coordinatool_ha_model::storage;
use tokio::task::JoinHandle;

use super::mount_table::mounted_targets;
use super::{device_of_target, in_blocking_thread, path_of};
use crate::labels::{is_label_of, label_of};
use crate::multi_mount::{READ_TIMEOUT, dumpe2fs};
use crate::root::Root;

/// A kill does not end the read of a hung disk, so an earlier timeout would only add processes.
const HUNG_READ_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Default)]
pub(crate) struct CopyCheck {
    /// Probes do not repeat these comparisons, because each read of a hung disk would leave a process behind.
    latest: RefCell<HashMap<ResourceId, (DiskComparison, Progress)>>,
}

#[derive(Debug)]
enum Progress {
    Reading(JoinHandle<Option<Finding>>),
    Passed,
}

#[derive(Debug)]
enum Finding {
    NoCopy,
    Copy { label: String, source: String },
}

/// A target's disk, and the mounts that could be from a copy of it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct DiskComparison {
    device_number: String,
    /// The device of each label.
    mounted: BTreeMap<String, String>,
}

impl CopyCheck {
    /// Describes the mounted copy of a target whose own disk is not mounted here. If a disk is slow, a later call gets
    /// the result.
    pub(crate) async fn mounted_copy(&self, root: &Root, resource: &ResourceSpec) -> Option<String> {
        let latest = self.latest.borrow_mut().remove(&resource.id);
        let comparison = in_blocking_thread(root, resource, DiskComparison::needed_for).await?;
        let device = storage::device(resource)?;

        let mut progress = match latest {
            Some((earlier, progress)) if earlier == comparison => progress,
            _ => Progress::Reading(tokio::spawn(comparison.clone().run(root.clone(), device.to_owned()))),
        };
        if let Progress::Reading(task) = &mut progress
            && let Ok(result) = tokio::time::timeout(READ_TIMEOUT, task).await
        {
            match result.ok().flatten()? {
                Finding::NoCopy => progress = Progress::Passed,
                Finding::Copy { label, source } => {
                    return Some(format!("{label}, the target on {device}, is mounted from {source}"));
                }
            }
        }

        self.latest.borrow_mut().insert(resource.id.clone(), (comparison, progress));
        None
    }
}

impl DiskComparison {
    fn needed_for(root: &Root, resource: &ResourceSpec) -> Option<Self> {
        let device_number = root.device_number(&path_of(device_of_target(resource)?))?;
        let mut mounted = mounted_targets(root);
        if let Some(configured) = label_of(resource) {
            mounted.retain(|label, _| label == configured);
        }
        if mounted.is_empty() { None } else { Some(Self { device_number, mounted }) }
    }

    /// Returns `None` if a superblock is unreadable.
    async fn run(self, root: Root, device: String) -> Option<Finding> {
        let superblock = dumpe2fs(&root, &device, HUNG_READ_TIMEOUT).await?;
        let own_label = ldiskfs::label(&superblock)?;
        let Some((label, source)) = self.mounted.into_iter().find(|(label, _)| is_label_of(own_label, label))
        else {
            return Some(Finding::NoCopy);
        };

        // All separate MGTs have the same label.
        if label == MGS {
            let other = dumpe2fs(&root, &source, HUNG_READ_TIMEOUT).await?;
            if ldiskfs::uuid(&superblock)? != ldiskfs::uuid(&other)? {
                return Some(Finding::NoCopy);
            }
        }
        Some(Finding::Copy { label, source })
    }
}
