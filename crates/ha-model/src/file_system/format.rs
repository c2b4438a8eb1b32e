//! Decides whether a device may be formatted, and how far the creation of a target has progressed.
//!
//! `mkfs.lustre` runs `mke2fs`, which writes the label, and then writes `CONFIGS/mountdata`. The label is
//! `scratch:OST0003` until `mount.lustre` changes it to `scratch-OST0003`, after the MGS has registered the
//! target (`main` in `lustre/utils/mkfs_lustre.c`, `label_lustre` in `lustre/utils/mount_lustre.c`). A server
//! can crash between any two of these steps, and an MGT has the label `MGS` from the start. The device alone
//! therefore does not show the progress, so the agent also stores a [`FormatIntent`].
//!
//! A *signature* is the mark of a file system or other known content on a device.

use coordinatool_ha_api::file_system::Role;
use coordinatool_ha_api::file_system::device::Signature;
use serde::{Deserialize, Serialize};

use super::device::DeviceName;
use super::zfs::dataset;
use super::{FileSystem, Target};

/// The label of an MGT.
pub const MGS: &str = "MGS";
/// Exit code of `mount.lustre` (`EADDRINUSE`) if the MGS already has a target with this index
/// (`mgs_set_index` in `lustre/mgs/mgs_llog.c`).
pub const INDEX_IN_USE: u8 = 98;

/// The specification of a target to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Format {
    pub device: DeviceName,
    /// The device's label after the target has registered.
    pub label: String,
    /// Arguments for `mkfs.lustre`, without the device and `--reformat`.
    pub arguments: Vec<String>,
    pub mountpoint: String,
    /// For `mount -o`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mount_options: Vec<String>,
}

impl Format {
    /// Returns how `mkfs.lustre` must format a target, or `None` unless the target has `format: true`.
    pub fn of(system: &FileSystem, target: &Target) -> Option<Self> {
        let extra_mkfs_options = target.format.as_ref()?;
        let device = target.device_name()?;

        let mut arguments = Vec::new();
        if target.is_mgs {
            arguments.push("--mgs".to_owned());
        }
        // A separate MGT belongs to no file system, and has no index.
        if target.role != Role::Mgt {
            let role = if target.role == Role::Mdt { "--mdt" } else { "--ost" };
            arguments.extend([role.to_owned(), format!("--fsname={}", system.name)]);
            arguments.push(format!("--index={}", target.index));
        }
        arguments.extend(addresses(system, target));
        if device.is_dataset() {
            arguments.push(dataset::BACKEND_ARGUMENT.to_owned());
        }
        arguments.extend(extra_mkfs_options.iter().cloned());

        Some(Self {
            device,
            label: label(target).to_owned(),
            arguments,
            mountpoint: target.mountpoint.clone(),
            mount_options: target.mount_options.clone(),
        })
    }
}

/// Returns the device label of a registered target.
pub fn label(target: &Target) -> &str {
    if target.role == Role::Mgt { MGS } else { &target.name }
}

/// Returns the `--mgsnode` and `--servicenode` arguments for `mkfs.lustre` and `tunefs.lustre`.
pub fn addresses(system: &FileSystem, target: &Target) -> Vec<String> {
    let mgs = if target.is_mgs { Vec::new() } else { system.nodes(&system.mgs) };
    let mgs = mgs.into_iter().map(|node| format!("--mgsnode={node}"));
    mgs.chain(system.nodes(target).into_iter().map(|node| format!("--servicenode={node}"))).collect()
}

/// Returns the arguments with which `tunefs.lustre` replaces the addresses of a target.
pub fn new_addresses(system: &FileSystem, target: &Target) -> Vec<String> {
    if target.zpool().is_none() {
        let erase = ["--erase-param=mgsnode", "--erase-param=failover.node"].map(String::from);
        return erase.into_iter().chain(addresses(system, target)).collect();
    }

    // On ZFS, `--erase-param` leaves `mgsnode=` in the parameters, and `--mgsnode` would turn that into
    // `mgsnode=:NID` (`zfs_erase_ldd` in `lustre/utils/libmount_utils_zfs.c`). `--param` replaces a value.
    // `--servicenode` is still needed, because it also sets a flag.
    let nodes = system.nodes(target).join(":");
    let mut arguments = vec![format!("--servicenode={nodes}"), format!("--param=failover.node={nodes}")];
    if target.is_mgs {
        arguments.push("--erase-param=mgsnode".to_owned());
    } else {
        arguments.push(format!("--param=mgsnode={}", system.nodes(&system.mgs).join(":")));
    }
    arguments
}

/// Replaces the label's last `-` with `sign`. Lustre uses `:` before the first mount, and `=` after a
/// writeconf.
pub(super) fn with_sign(label: &str, sign: char) -> String {
    label
        .rsplit_once('-')
        .map_or_else(|| label.to_owned(), |(system, target)| format!("{system}{sign}{target}"))
}

/// The record that an agent stores before it writes to a device. It survives reboots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormatIntent {
    /// The target that is being created, including the device's serial.
    pub format: Format,
    pub stage: Stage,
}

/// How far an agent has come with a device. The agent stores `Formatting` and `Mounting` before the action
/// starts. It stores `MountFailed` and `Mounted` after the mount has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// `mkfs.lustre` was about to run.
    Formatting,
    /// The first mount failed. The MGS may have registered the target, but no data was written to the target.
    MountFailed,
    /// The first mount was about to run, and its result is unknown.
    Mounting,
    /// The first mount succeeded.
    Mounted,
}

impl FormatIntent {
    /// Returns the intent to store before `mkfs.lustre` runs, and the intent to store after it has succeeded.
    pub fn around_mkfs(wanted: &Format, content: &Content, before: Option<&Self>) -> [Self; 2] {
        // A failed mount may have registered the index with the MGS. Formatting the device again does not
        // undo the registration, so keep the stage `MountFailed`.
        let was_tried =
            before.is_some_and(|one| one.stage == Stage::MountFailed && one.format.label == wanted.label);
        let stage = if was_tried { Stage::MountFailed } else { Stage::Formatting };

        // If the device already holds a complete format, the first intent gets no arguments. Otherwise, if
        // `mkfs.lustre` failed before it wrote anything, the old format would be mistaken for the new one.
        let arguments = if content.has_mountdata { Vec::new() } else { wanted.arguments.clone() };
        [Format { arguments, ..wanted.clone() }, wanted.clone()].map(|format| Self { format, stage })
    }
}

impl Stage {
    /// Returns the stage to store when the first mount has failed. `self` is the stage from before the mount.
    /// `index_in_use` is true if the mount has failed with [`INDEX_IN_USE`].
    pub fn after_failed_mount(self, index_in_use: bool) -> Self {
        match self {
            // The index belongs to another target. Keep the stage, so that the next attempt does not treat
            // the index as its own.
            Self::Formatting if index_in_use => self,
            Self::Formatting | Self::MountFailed => Self::MountFailed,
            // An earlier mount may have succeeded without being recorded.
            Self::Mounting | Self::Mounted => self,
        }
    }
}

/// The content and use of a device.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Content {
    /// The result of `blkid`.
    pub signature: Option<Signature>,
    /// The device has no signature, but its first MiB is not blank.
    pub has_unknown_data: bool,
    /// `tunefs.lustre` finds Lustre's `CONFIGS/mountdata`.
    pub has_mountdata: bool,
    /// See `Device::in_use`.
    pub in_use: Option<String>,
    /// The device is mounted on [`Format::mountpoint`].
    pub is_mounted: bool,
}

/// How far the creation of a target has progressed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// The device is blank.
    Blank,
    /// This agent formatted the device incompletely or with other arguments, and it never held data. It may
    /// be formatted again.
    Unused,
    /// The target needs its first mount. An interrupted mount may have left the target mounted with its old
    /// label. The MGS would reject any later mount with that label, so the target is then unmounted first.
    Formatted {
        /// A first mount was already attempted, so the MGS may have the index registered.
        tried: bool,
    },
    /// The first mount has succeeded.
    Registered,
    /// The device must not be touched, for this reason.
    Refused(String),
}

/// Determines how far the creation of the target `wanted` has come, and thereby whether its device may be
/// formatted. `intent` is the record that this agent has stored if it began to format that device earlier.
pub fn examine(wanted: &Format, content: &Content, intent: Option<&FormatIntent>) -> Condition {
    let path = &wanted.device.path;
    let Some(signature) = &content.signature else { return examine_without_signature(path, content, intent) };

    // An agent stores its intent before it writes to a device. So the data belongs to someone else if there
    // is no intent, or if the label on the device differs from the label in the intent.
    let Some(FormatIntent { format: recorded, stage }) = intent else {
        return refuse_foreign_data(path, signature);
    };

    // Lustre writes `:` in place of the label's `-` before the first mount, and `=` after a writeconf.
    let has_pre_mount_label = signature.label == with_sign(&recorded.label, ':');
    let has_writeconf_label = signature.label == with_sign(&recorded.label, '=');
    let has_own_label = has_pre_mount_label || has_writeconf_label || signature.label == recorded.label;
    if !has_own_label {
        return refuse_foreign_data(path, signature);
    }

    if recorded.label == wanted.label && *stage == Stage::Mounted {
        return Condition::Registered;
    }

    // An interrupted first mount may have left the target mounted. That is the only use of the device that is
    // accepted here. The stage `MountFailed` sorts before `Mounting`, and does not count as mounted, because
    // a failed mount writes no data.
    let was_mounted = *stage >= Stage::Mounting;
    let is_same_format = recorded.label == wanted.label && recorded.arguments == wanted.arguments;
    if is_same_format && was_mounted && content.is_mounted {
        return Condition::Formatted { tried: true };
    }
    if let Some(how) = &content.in_use {
        return refuse_device_in_use(path, how);
    }

    // `mkfs.lustre` writes the mount data after the label, so only the mount data shows that it has finished.
    if is_same_format && content.has_mountdata {
        return Condition::Formatted { tried: *stage != Stage::Formatting || !has_pre_mount_label };
    }

    // The device was formatted incompletely or with other arguments. Formatting it again is safe only if the
    // target was never mounted. A fully formatted MGT is refused, because its label does not show whether
    // someone else has mounted it.
    let is_unused = has_pre_mount_label && !was_mounted && !(recorded.label == MGS && content.has_mountdata);
    if is_unused {
        return Condition::Unused;
    }
    Condition::Refused(format!(
        "refusing to reformat {path}: it contains {signature}, which may have been mounted and may hold data"
    ))
}

/// Determines the condition of a device on which `blkid` finds nothing.
fn examine_without_signature(path: &str, content: &Content, intent: Option<&FormatIntent>) -> Condition {
    // The device may be a target that has lost its first superblock. `e2fsck` can restore that superblock.
    if content.has_unknown_data && intent.is_some_and(|intent| intent.stage >= Stage::Mounting) {
        return Condition::Refused(format!(
            "{path} was a target, and e2fsck may be able to repair it; to discard the data and format the \
             device again, overwrite its first MiB with zeros"
        ));
    }

    if let Some(usage) = &content.in_use {
        return refuse_device_in_use(path, usage);
    }

    // A failed mount may have registered the index with the MGS, so return `Unused` after such a mount. If
    // the result were `Blank`, the manager would assume that another target has registered the index.
    let was_tried = intent.is_some_and(|intent| intent.stage == Stage::MountFailed);
    if was_tried { Condition::Unused } else { Condition::Blank }
}

fn refuse_foreign_data(path: &str, signature: &Signature) -> Condition {
    Condition::Refused(format!("{path} contains {signature}, which was not created for this target"))
}

fn refuse_device_in_use(path: &str, how: &str) -> Condition {
    Condition::Refused(format!("{path} is in use: {how}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format(label: &str, argument: &str) -> Format {
        let device = DeviceName { serial: "s1".to_owned(), path: "/dev/a".to_owned() };
        let label = label.to_owned();
        let arguments = vec![argument.to_owned()];
        Format { device, label, arguments, mountpoint: "/mnt/a".to_owned(), mount_options: Vec::new() }
    }

    #[test]
    fn failed_mount_is_remembered_unless_another_target_has_the_index() {
        use Stage::{Formatting, MountFailed, Mounting};
        for (before, index_in_use, expected) in [
            (Formatting, false, MountFailed),
            (Formatting, true, Formatting),
            (MountFailed, true, MountFailed),
            (Mounting, false, Mounting),
        ] {
            assert_eq!(before.after_failed_mount(index_in_use), expected, "{before:?} {index_in_use}");
        }
        // The failed mount is also remembered across a reformat for the same index.
        let before = FormatIntent { format: format("fs-OST0001", "a"), stage: MountFailed };
        for (label, expected) in [("fs-OST0001", MountFailed), ("fs-OST0002", Formatting)] {
            let intents = FormatIntent::around_mkfs(&format(label, "b"), &Content::default(), Some(&before));
            assert_eq!(intents.map(|intent| intent.stage), [expected; 2], "{label}");
        }
    }

    #[test]
    fn an_old_format_does_not_pass_for_the_new_one_if_mkfs_has_written_nothing() {
        let signature = Some(Signature { kind: "ext4".to_owned(), label: "fs:OST0001".to_owned() });
        let old = Content { signature, has_mountdata: true, ..Content::default() };
        let wanted = format("fs-OST0001", "new");

        let [before_mkfs, _] = FormatIntent::around_mkfs(&wanted, &old, None);
        let found = examine(&wanted, &old, Some(&before_mkfs));
        assert_eq!(found, Condition::Unused);
    }

    #[test]
    fn only_own_devices_that_never_held_data_are_reformatted() {
        use Stage::{Formatting, MountFailed, Mounted, Mounting};
        // Columns: the device's label and flags; the intent's label, argument and stage; the expected
        // condition.
        for (label, flags, intent, expected) in [
            ("", "", None, "Blank"),
            ("", "", Some(("fs-OST0001", "a", Mounted)), "Blank"),
            ("", "used", None, "in use"),
            ("", "data", Some(("fs-OST0002", "b", Mounting)), "may be able to repair it"),
            ("", "data", Some(("fs-OST0001", "a", Formatting)), "Blank"),
            ("data", "", None, "contains data (ext4)"),
            ("fs:OST0001", "whole", None, "not created for"),
            ("old-OST0007", "whole", Some(("fs-OST0001", "a", Formatting)), "contains old-OST0007"),
            ("fs:OST0001", "", Some(("fs-OST0001", "a", Formatting)), "Unused"),
            ("fs:OST0001", "used", Some(("fs-OST0001", "a", Formatting)), "in use"),
            ("fs:OST0001", "whole", Some(("fs-OST0001", "a", Formatting)), "tried: false"),
            ("fs:OST0001", "whole", Some(("fs-OST0001", "b", MountFailed)), "Unused"),
            ("fs:OST0002", "whole", Some(("fs-OST0002", "b", Formatting)), "Unused"),
            ("fs:OST0001", "whole", Some(("fs-OST0001", "a", Mounting)), "tried: true"),
            ("fs:OST0001", "whole", Some(("fs-OST0001", "b", Mounting)), "refusing to reformat"),
            ("fs-OST0001", "whole", Some(("fs-OST0001", "a", Mounting)), "tried: true"),
            ("fs-OST0001", "", Some(("fs-OST0001", "a", Formatting)), "refusing to reformat"),
            ("fs-OST0001", "whole used mounted", Some(("fs-OST0001", "a", Mounting)), "tried: true"),
            ("fs:OST0001", "used mounted", Some(("fs-OST0001", "a", Mounting)), "tried: true"),
            ("fs-OST0001", "used mounted", Some(("fs-OST0001", "a", Formatting)), "in use"),
            ("fs=OST0001", "whole", Some(("fs-OST0001", "a", Mounted)), "Registered"),
            ("", "", Some(("fs-OST0001", "a", MountFailed)), "Unused"),
            ("MGS", "", Some(("MGS", "a", Formatting)), "Unused"),
            ("MGS", "whole", Some(("MGS", "a", Formatting)), "refusing to reformat"),
            ("fs-OST0001", "whole", Some(("fs-OST0001", "b", Mounted)), "Registered"),
            ("fs-OST0002", "whole", Some(("fs-OST0002", "b", Mounted)), "refusing to reformat"),
        ] {
            let content = Content {
                signature: (!label.is_empty())
                    .then(|| Signature { kind: "ext4".to_owned(), label: label.to_owned() }),
                has_unknown_data: flags.contains("data"),
                has_mountdata: flags.contains("whole"),
                in_use: flags.contains("used").then(|| "mounted".to_owned()),
                is_mounted: flags.contains("mounted"),
            };
            let stored = intent
                .map(|(label, argument, stage)| FormatIntent { format: format(label, argument), stage });
            let found = format!("{:?}", examine(&format("fs-OST0001", "a"), &content, stored.as_ref()));
            assert!(found.contains(expected), "{label} {flags} {intent:?}: {found}");
        }
    }
}
