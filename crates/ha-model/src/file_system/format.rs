//! Which device may be formatted, and how far a new target is.
//!
//! `mkfs.lustre` runs `mke2fs`, which writes the label, and then writes `CONFIGS/mountdata`. The label is `scratch:OST0003` until
//! `mount.lustre` changes it to `scratch-OST0003`, which it does after the MGS has registered the target (`main` in
//! `lustre/utils/mkfs_lustre.c`, `label_lustre` in `lustre/utils/mount_lustre.c`). A server may die between any two of these. The
//! label of an MGT is `MGS` from the beginning, so the device alone does not tell: the agent keeps a [`FormatIntent`].

use serde::{Deserialize, Serialize};

use super::device::{DeviceName, Signature};
use super::{FileSystem, Role, Target};

/// The label of an MGT.
pub const MGS: &str = "MGS";
/// How `mount.lustre` ends when the MGS has a target with this index (`mgs_set_index` in `lustre/mgs/mgs_llog.c`).
pub const INDEX_IN_USE: u8 = 98;

/// A target that is to be made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Format {
    /// On which device.
    pub device: DeviceName,
    /// Its label once it is registered.
    pub label: String,
    /// For `mkfs.lustre`, without the device and `--reformat`.
    pub arguments: Vec<String>,
    /// Where it is mounted.
    pub mountpoint: String,
    /// For `mount -o`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mount_options: Vec<String>,
}

impl Format {
    /// That of a target, if it is ours to format.
    pub fn of(system: &FileSystem, target: &Target) -> Option<Self> {
        let own = target.format.as_ref()?;
        let serial = target.serial.clone()?;
        let mut arguments: Vec<String> = target.is_mgs.then(|| "--mgs".to_owned()).into_iter().collect();
        if target.role != Role::Mgt {
            let role = if target.role == Role::Mdt { "--mdt" } else { "--ost" };
            arguments.extend([role.to_owned(), format!("--fsname={}", system.name)]);
            arguments.push(format!("--index={}", target.index));
        }
        arguments.extend(addresses(system, target));
        arguments.extend(own.iter().cloned());
        Some(Self {
            device: DeviceName { serial, path: target.device.clone() },
            label: label(target).to_owned(),
            arguments,
            mountpoint: target.mountpoint.clone(),
            mount_options: target.mount_options.clone(),
        })
    }
}

/// The label of a target that is registered.
pub fn label(target: &Target) -> &str {
    if target.role == Role::Mgt { MGS } else { &target.name }
}

/// What tells `mkfs.lustre` and `tunefs.lustre` where a target and its MGS are.
pub fn addresses(system: &FileSystem, target: &Target) -> Vec<String> {
    let mgs = if target.is_mgs { Vec::new() } else { system.nodes(&system.mgs) };
    let mgs = mgs.into_iter().map(|node| format!("--mgsnode={node}"));
    mgs.chain(system.nodes(target).into_iter().map(|node| format!("--servicenode={node}"))).collect()
}

/// A label with another sign for its `-`: `:` before the first mount, `=` after a writeconf.
fn with_sign(label: &str, sign: char) -> String {
    label
        .rsplit_once('-')
        .map_or_else(|| label.to_owned(), |(system, target)| format!("{system}{sign}{target}"))
}

/// What an agent stores before it writes to a device, and keeps across boots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormatIntent {
    /// What it makes, with the serial of the device.
    pub format: Format,
    /// How far it is.
    pub stage: Stage,
}

/// How far an agent has come with a device. Each is stored before what it names begins, or after that has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// `mkfs.lustre` was about to run.
    Formatting,
    /// The first mount has failed. The MGS may have registered the target, but nothing was written to it.
    MountFailed,
    /// The first mount was about to run, and its end was not seen.
    Mounting,
    /// The first mount has succeeded.
    Mounted,
}

impl FormatIntent {
    /// What is stored before `mkfs.lustre` runs, and what when that has succeeded.
    pub fn around_mkfs(wanted: &Format, content: &Content, before: Option<&Self>) -> [Self; 2] {
        // The MGS may know the index from a mount that has failed, whatever is on the device.
        let was_tried =
            before.is_some_and(|one| one.stage == Stage::MountFailed && one.format.label == wanted.label);
        let stage = if was_tried { Stage::MountFailed } else { Stage::Formatting };
        // An earlier format that is whole must not pass for this one, if that fails before it writes.
        let arguments = if content.has_mountdata { Vec::new() } else { wanted.arguments.clone() };
        [Format { arguments, ..wanted.clone() }, wanted.clone()].map(|format| Self { format, stage })
    }
}

impl Stage {
    /// What is stored after a first mount that began at this stage and has failed, perhaps with [`INDEX_IN_USE`].
    pub fn after_failed_mount(self, index_in_use: bool) -> Self {
        match self {
            // The index is somebody else's, and must not be taken by the next try.
            Self::Formatting if index_in_use => self,
            Self::Formatting | Self::MountFailed => Self::MountFailed,
            // An earlier mount may have succeeded unseen.
            Self::Mounting | Self::Mounted => self,
        }
    }
}

/// What is on a device.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Content {
    /// What `blkid` finds.
    pub signature: Option<Signature>,
    /// It has none, but its first MiB is not empty.
    pub has_unknown_data: bool,
    /// `tunefs.lustre` finds Lustre's data.
    pub has_mountdata: bool,
    /// See [`super::device::Device::in_use`].
    pub in_use: Option<String>,
    /// It is mounted on [`Format::mountpoint`].
    pub is_mounted: bool,
}

/// How far a new target is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// Nothing is on its device.
    Blank,
    /// This agent has formatted it, not to the end or with other arguments, and it never held data: it may be formatted again.
    Unused,
    /// It waits for its first mount. One whose end was not seen may have left it mounted with its old label, which no other
    /// mount would get past the MGS: it is unmounted first.
    Formatted {
        /// That was tried before, so the MGS may know the index from it.
        tried: bool,
    },
    /// It was mounted.
    Registered,
    /// Nothing may be done with it: why.
    Refused(String),
}

/// How far a target is, by its device and by the intent that is stored for the serial of that.
pub fn examine(wanted: &Format, content: &Content, intent: Option<&FormatIntent>) -> Condition {
    let path = &wanted.device.path;
    let in_use = |how| Condition::Refused(format!("{path} is in use: {how}"));
    let Some(signature) = &content.signature else {
        // `e2fsck` brings back a target that has lost its first superblock.
        if content.has_unknown_data && intent.is_some_and(|intent| intent.stage >= Stage::Mounting) {
            return Condition::Refused(format!(
                "{path} was a target, and may be one that is damaged: it is formatted again when its first MiB is zeros"
            ));
        }
        let was_tried = intent.is_some_and(|intent| intent.stage == Stage::MountFailed);
        return content
            .in_use
            .as_ref()
            .map_or(if was_tried { Condition::Unused } else { Condition::Blank }, in_use);
    };
    let foreign =
        || Condition::Refused(format!("{path} holds {signature}, which was not made for this target"));
    let Some(FormatIntent { format: made, stage }) = intent else { return foreign() };
    let is_fresh = signature.label == with_sign(&made.label, ':');
    if !is_fresh && signature.label != made.label && signature.label != with_sign(&made.label, '=') {
        return foreign();
    }
    if made.label == wanted.label && *stage == Stage::Mounted {
        return Condition::Registered;
    }
    let was_mounted = *stage >= Stage::Mounting;
    let is_as_wanted = made.label == wanted.label && made.arguments == wanted.arguments;
    if is_as_wanted && was_mounted && content.is_mounted {
        return Condition::Formatted { tried: true };
    }
    if let Some(how) = &content.in_use {
        return in_use(how);
    }
    // The label of a whole MGT does not tell whether somebody else has mounted it.
    let is_unused = is_fresh && !was_mounted && !(made.label == MGS && content.has_mountdata);
    match (is_as_wanted && content.has_mountdata, is_unused) {
        (true, _) => Condition::Formatted { tried: *stage != Stage::Formatting || !is_fresh },
        (false, true) => Condition::Unused,
        (false, false) => Condition::Refused(format!(
            "{path} holds {signature}, which may have been mounted: it is not formatted again"
        )),
    }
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
    fn a_failed_mount_is_remembered_unless_the_index_was_somebody_elses() {
        use Stage::{Formatting, MountFailed, Mounting};
        for (before, index_in_use, expected) in [
            (Formatting, false, MountFailed),
            (Formatting, true, Formatting),
            (MountFailed, true, MountFailed),
            (Mounting, false, Mounting),
        ] {
            assert_eq!(before.after_failed_mount(index_in_use), expected, "{before:?} {index_in_use}");
        }
        // Also over another format, if that is for the same index.
        let before = FormatIntent { format: format("fs-OST0001", "a"), stage: MountFailed };
        for (label, expected) in [("fs-OST0001", MountFailed), ("fs-OST0002", Formatting)] {
            let intents = FormatIntent::around_mkfs(&format(label, "b"), &Content::default(), Some(&before));
            assert_eq!(intents.map(|intent| intent.stage), [expected; 2], "{label}");
        }
    }

    #[test]
    fn only_what_is_ours_and_never_held_data_is_formatted_again() {
        use Stage::{Formatting, MountFailed, Mounted, Mounting};
        // The label on the device and its flags; the label, argument and stage of the intent; what follows.
        for (label, flags, intent, expected) in [
            ("", "", None, "Blank"),
            ("", "", Some(("fs-OST0001", "a", Mounted)), "Blank"),
            ("", "used", None, "in use"),
            ("", "data", Some(("fs-OST0002", "b", Mounting)), "may be one that is damaged"),
            ("", "data", Some(("fs-OST0001", "a", Formatting)), "Blank"),
            ("data", "", None, "holds data (ext4)"),
            ("fs:OST0001", "whole", None, "not made for"),
            ("old-OST0007", "whole", Some(("fs-OST0001", "a", Formatting)), "holds old-OST0007"),
            ("fs:OST0001", "", Some(("fs-OST0001", "a", Formatting)), "Unused"),
            ("fs:OST0001", "used", Some(("fs-OST0001", "a", Formatting)), "in use"),
            ("fs:OST0001", "whole", Some(("fs-OST0001", "a", Formatting)), "tried: false"),
            ("fs:OST0001", "whole", Some(("fs-OST0001", "b", MountFailed)), "Unused"),
            ("fs:OST0002", "whole", Some(("fs-OST0002", "b", Formatting)), "Unused"),
            ("fs:OST0001", "whole", Some(("fs-OST0001", "a", Mounting)), "tried: true"),
            ("fs:OST0001", "whole", Some(("fs-OST0001", "b", Mounting)), "not formatted again"),
            ("fs-OST0001", "whole", Some(("fs-OST0001", "a", Mounting)), "tried: true"),
            ("fs-OST0001", "", Some(("fs-OST0001", "a", Formatting)), "not formatted again"),
            ("fs-OST0001", "whole used mounted", Some(("fs-OST0001", "a", Mounting)), "tried: true"),
            ("fs:OST0001", "used mounted", Some(("fs-OST0001", "a", Mounting)), "tried: true"),
            ("fs-OST0001", "used mounted", Some(("fs-OST0001", "a", Formatting)), "in use"),
            ("fs=OST0001", "whole", Some(("fs-OST0001", "a", Mounted)), "Registered"),
            ("", "", Some(("fs-OST0001", "a", MountFailed)), "Unused"),
            ("MGS", "", Some(("MGS", "a", Formatting)), "Unused"),
            ("MGS", "whole", Some(("MGS", "a", Formatting)), "not formatted again"),
            ("fs-OST0001", "whole", Some(("fs-OST0001", "b", Mounted)), "Registered"),
            ("fs-OST0002", "whole", Some(("fs-OST0002", "b", Mounted)), "not formatted again"),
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
