//! Describes a dataset in the terms of [`crate::file_system::format`], whose rules apply to ZFS too.
//!
//! A pool can fail over while one of its targets is being created. The intent is therefore not stored on a
//! server, but in the dataset's property [`PROPERTY`]. `mkfs.lustre` sets it in the `zfs create` that makes
//! the dataset, so a dataset without it was created by someone else.

use std::collections::BTreeMap;

use coordinatool_ha_api::file_system::device::Signature;
use coordinatool_ha_api::file_system::zfs::{pool_key, pool_of};

use super::checksum;
use crate::file_system::device::DeviceName;
use crate::file_system::format::{Content, Format, FormatIntent, Stage, with_sign};

/// The user property that holds the intent, as `LABEL.CHECKSUM.STAGE`. The value must be short, because
/// Lustre copies each user property into a fixed buffer (`zfs_get_prop_params` in
/// `lustre/utils/libmount_utils_zfs.c`).
pub const PROPERTY: &str = "coordinatool:format";
/// The argument of `mkfs.lustre` that selects ZFS.
pub const BACKEND_ARGUMENT: &str = "--backfstype=zfs";
/// The maximum length of the configured `--mkfsoptions`. `mkfs.lustre` cuts the value at 511 bytes, and some
/// of those bytes are needed to set [`PROPERTY`].
pub const MAX_MKFS_OPTIONS: usize = 400;

const MKFS_OPTIONS: &str = "--mkfsoptions=";
/// `mkfs.lustre` writes this property and `MOUNT_OPTIONS_PROPERTY` last (`zfs_write_ldd`). It writes the
/// mount options only if there are any.
const LABEL_PROPERTY: &str = "lustre:svname";
const MOUNT_OPTIONS_PROPERTY: &str = "lustre:mountopts";

const STAGES: [(Stage, &str); 4] = [
    (Stage::Formatting, "formatting"),
    (Stage::MountFailed, "mount_failed"),
    (Stage::Mounting, "mounting"),
    (Stage::Mounted, "mounted"),
];

/// The properties that are set on a dataset itself, and not inherited or received.
pub type Properties = BTreeMap<String, String>;

impl DeviceName {
    /// Identifies a dataset in a job step, or returns `None` if `device` is not one. The steps on the
    /// datasets of one pool share a serial, so they run one at a time.
    pub fn of_dataset(device: &str) -> Option<Self> {
        Some(Self { serial: pool_key(pool_of(device)?), path: device.to_owned() })
    }

    pub fn is_dataset(&self) -> bool {
        pool_of(&self.path).is_some()
    }
}

/// Parses the output of `zfs get -H -o property,value`.
pub fn parse_properties(output: &str) -> Properties {
    let pairs = output.lines().filter_map(|line| line.split_once('\t'));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Returns the label that Lustre has given a dataset.
pub fn label(properties: &Properties) -> Option<&str> {
    properties.get(LABEL_PROPERTY).map(String::as_str)
}

/// Returns the `NAME=VALUE` that stores an intent in a dataset.
pub fn intent_property(format: &Format, stage: Stage) -> String {
    let stage = STAGES.iter().find(|(known, _)| *known == stage).map_or("", |(_, name)| name);
    format!("{PROPERTY}={}.{}.{stage}", format.label, checksum(&format.arguments))
}

/// Returns the arguments for `mkfs.lustre`. They create the dataset and store the [`FormatIntent`] in it in
/// one step.
pub fn mkfs_arguments(format: &Format, stage: Stage) -> Vec<String> {
    // `mkfs.lustre` uses only the last `--mkfsoptions`, so merge the options into one value. The first
    // property needs no `-o`, because `mkfs.lustre` adds one (`zfs_mkfs_opts`).
    let mut options = format!("{MKFS_OPTIONS}{}", intent_property(format, stage));
    if let Some(configured) = format.arguments.iter().rev().find_map(|one| one.strip_prefix(MKFS_OPTIONS)) {
        options += &format!(" -o {configured}");
    }

    let others = format.arguments.iter().filter(|one| !one.starts_with(MKFS_OPTIONS));
    others.cloned().chain([options]).collect()
}

/// Returns the content and the intent of an existing dataset. `mounted_on` is its mount point, if it is
/// mounted.
pub fn inspect(
    wanted: &Format,
    properties: &Properties,
    mounted_on: Option<&str>,
) -> (Content, Option<FormatIntent>) {
    let intent = properties.get(PROPERTY).and_then(|value| parse_intent(wanted, value));

    // If `mkfs.lustre` has not written the label yet, use the label from the intent.
    let planned_label = intent.as_ref().map(|intent| with_sign(&intent.format.label, ':'));
    let shown_label = label(properties).map(str::to_owned).or(planned_label).unwrap_or_default();

    let mut arguments = intent.iter().flat_map(|intent| &intent.format.arguments);
    let lacks_mount_options = arguments.any(|argument| argument.starts_with("--mountfsoptions="))
        && !properties.contains_key(MOUNT_OPTIONS_PROPERTY);

    let content = Content {
        signature: Some(Signature { kind: "a ZFS dataset".to_owned(), label: shown_label }),
        has_unknown_data: false,
        has_mountdata: label(properties).is_some() && !lacks_mount_options,
        in_use: mounted_on.map(|point| format!("mounted on {point}")),
        is_mounted: mounted_on == Some(&wanted.mountpoint),
    };
    (content, intent)
}

/// Parses the value of [`PROPERTY`], which holds only a checksum of the arguments. If the checksum does not
/// match the arguments of `wanted`, the returned intent has no arguments.
fn parse_intent(wanted: &Format, value: &str) -> Option<FormatIntent> {
    let [label, sum, stage] = value.split('.').collect::<Vec<_>>()[..] else { return None };
    let (stage, _) = STAGES.into_iter().find(|(_, name)| *name == stage)?;
    let arguments = if sum == checksum(&wanted.arguments) { wanted.arguments.clone() } else { Vec::new() };
    Some(FormatIntent { format: Format { label: label.to_owned(), arguments, ..wanted.clone() }, stage })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file_system::format::examine;

    fn format(arguments: &[&str]) -> Format {
        Format {
            device: DeviceName::of_dataset("tank/ost1").unwrap(),
            label: "fs-OST0001".to_owned(),
            arguments: arguments.iter().map(ToString::to_string).collect(),
            mountpoint: "/mnt/a".to_owned(),
            mount_options: Vec::new(),
        }
    }

    #[test]
    fn only_own_datasets_that_never_held_data_are_formatted_again() {
        let wanted = format(&["--ost", "--mountfsoptions=a"]);
        let own = |stage| intent_property(&wanted, stage).replace('=', "\t");
        let edited = |stage| intent_property(&format(&["--ost"]), stage).replace('=', "\t");
        let fresh = "lustre:svname\tfs:OST0001\nlustre:mountopts\ta";
        for (intent, lustre, expected) in [
            (String::new(), "", "contains a ZFS dataset, which was not created for"),
            (String::new(), fresh, "not created for"),
            (own(Stage::Formatting) + "_later", fresh, "not created for"),
            (own(Stage::Formatting), "lustre:svname\told-OST0007", "not created for"),
            (own(Stage::Formatting), "", "Unused"),
            (own(Stage::Formatting), "lustre:svname\tfs:OST0001", "Unused"),
            (own(Stage::Formatting), fresh, "tried: false"),
            (own(Stage::Mounting), "", "refusing to reformat"),
            (own(Stage::Mounting), fresh, "tried: true"),
            (edited(Stage::MountFailed), fresh, "Unused"),
            (edited(Stage::Mounting), fresh, "refusing to reformat"),
            (own(Stage::Mounted), "lustre:svname\tfs-OST0001", "Registered"),
        ] {
            let (content, stored) = inspect(&wanted, &parse_properties(&format!("{intent}\n{lustre}")), None);
            let found = format!("{:?}", examine(&wanted, &content, stored.as_ref()));
            assert!(found.contains(expected), "{intent} {lustre}: {found}");
        }
    }

    /// The property is stored data, which later versions must still read.
    #[test]
    fn the_stored_form_of_an_intent_does_not_change() {
        let property = intent_property(&format(&["--ost", "--index=1"]), Stage::MountFailed);
        assert_eq!(property, "coordinatool:format=fs-OST0001.c68b789e.mount_failed");
    }

    #[test]
    fn the_intent_is_added_to_the_configured_options() {
        let format = format(&["--mkfsoptions=a=1", "--ost", "--mkfsoptions=b=2 -o c=3"]);
        let intent = intent_property(&format, Stage::Formatting);
        assert_eq!(
            mkfs_arguments(&format, Stage::Formatting),
            ["--ost".to_owned(), format!("--mkfsoptions={intent} -o b=2 -o c=3")]
        );
    }
}
