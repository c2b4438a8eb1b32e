//! Finds a mount of a target from another disk, such as a snapshot or a restored backup.
//!
//! [`super::in_use`] finds the MDTs and OSTs of `ha.d` by their configured labels. For MGTs and the targets in
//! `ha.yaml`, only the disk shows which target is meant.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};

use coordinatool_ha_api::ids::ResourceId;
use coordinatool_ha_model::file_system::format::MGS;
use coordinatool_ha_model::multi_mount::ldiskfs;
use coordinatool_ha_model::protocol::ResourceSpec;
use coordinatool_ha_model::storage;

use super::mount_table::mounted_targets;
use super::{device_of_target, in_blocking_thread, path_of};
use crate::labels::{is_label_of, label_of};
use crate::multi_mount::dumpe2fs;
use crate::root::Root;

#[derive(Debug, Default)]
pub(crate) struct CopyCheck {
    /// The last comparison that found no copy. Probes do not repeat it, because each read of a hung disk would leave
    /// a process behind.
    passed: RefCell<HashMap<ResourceId, DiskComparison>>,
}

/// A target's disk, and the mounts that could be from a copy of it.
#[derive(Debug, PartialEq, Eq)]
struct DiskComparison {
    device_number: String,
    /// The device of each label.
    mounted: BTreeMap<String, String>,
}

impl CopyCheck {
    /// Describes the mounted copy of a target whose own disk is not mounted here.
    pub(crate) async fn mounted_copy(&self, root: &Root, resource: &ResourceSpec) -> Option<String> {
        let passed = self.passed.borrow_mut().remove(&resource.id);
        let comparison = in_blocking_thread(root, resource, DiskComparison::needed_for).await?;

        if passed.as_ref() != Some(&comparison) {
            let device = storage::device(resource)?;
            let superblock = dumpe2fs(root, device).await?;
            let own_label = ldiskfs::label(&superblock)?;

            // All separate MGTs have the same label.
            if let Some((label, source)) =
                comparison.mounted.iter().find(|(label, _)| is_label_of(own_label, label))
                && (label != MGS
                    || ldiskfs::uuid(&superblock)? == ldiskfs::uuid(&dumpe2fs(root, source).await?)?)
            {
                return Some(format!("{label}, the target on {device}, is mounted from {source}"));
            }
        }

        self.passed.borrow_mut().insert(resource.id.clone(), comparison);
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
}
