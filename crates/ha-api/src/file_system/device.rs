//! Surveys: a server's report of its block devices and its Lustre state.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::HostId;

/// `ldiskfs_make_lustre` in `lustre/utils/libmount_utils_ldiskfs.c` rejects smaller devices.
const MIN_DEVICE_BYTES: u64 = 32_384 << 10;

/// The surveys of all servers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Surveys {
    /// In configuration order.
    pub hosts: Vec<HostSurvey>,
}

/// The survey of one server, or the error that prevented it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostSurvey {
    pub host: HostId,
    pub survey: Option<Survey>,
    /// The reason why `survey` is missing.
    pub error: Option<String>,
}

/// A snapshot of a server's devices and Lustre state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Survey {
    /// All visible block devices, except the individual paths of multipath devices.
    pub devices: Vec<Device>,
    /// The mounted targets.
    pub targets: Vec<MountedTarget>,
    /// The server's NIDs. Empty while LNet is down.
    pub nids: Vec<String>,
    /// The Lustre version, if the modules are loaded.
    pub version: Option<String>,
}

/// A block device on one server.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Device {
    /// The WWN or serial number. It is the same on every server that sees the device, regardless of its path.
    pub serial: Option<String>,
    /// The path that is most likely to be the same on other servers, and after a reboot.
    pub path: String,
    /// In bytes.
    pub size: u64,
    /// Vendor and model.
    pub model: Option<String>,
    /// How this server uses the device under any of its names, such as `mounted on /mnt/ost0`, `it has
    /// partitions` or `held by md0`.
    pub in_use: Option<String>,
    /// The content found on the device. Set only if the survey requested signatures.
    pub signature: Option<Signature>,
}

impl Device {
    /// Returns whether this is a partition of the disk with this serial.
    pub fn is_partition_of(&self, disk: &str) -> bool {
        let number = self.serial.as_deref().and_then(|own| own.strip_prefix(disk)?.strip_prefix("-part"));
        number.is_some_and(|number| number.parse::<u32>().is_ok())
    }
}

/// The content type and label that `blkid` finds on a device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Signature {
    /// `ext4`, `LVM2_member`, `gpt`, ...
    pub kind: String,
    /// Empty if there is no label.
    pub label: String,
}

impl Signature {
    /// The `kind` of a device on which `blkid` finds nothing but whose first MiB is not blank.
    pub const UNKNOWN: &str = "unknown data";
}

impl std::fmt::Display for Signature {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.label.as_str() {
            "" => f.write_str(&self.kind),
            label => write!(f, "{label} ({})", self.kind),
        }
    }
}

/// A mounted target.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MountedTarget {
    /// `scratch-OST0003`, or `MGS`.
    pub label: String,
    /// Whether the target holds an MGS.
    pub is_mgs: bool,
    /// The block device as in [`Device::path`], or the ZFS dataset.
    pub device: String,
    /// See [`Device::serial`].
    pub serial: Option<String>,
    pub mountpoint: String,
    /// The NIDs of the target's MGS, one entry per MGS host.
    pub mgs_nodes: Vec<String>,
}

/// Returns the reason why a device cannot be formatted, based on the reports of all hosts that see it.
pub fn why_not_free(views: &[(&HostId, &Device)]) -> Option<String> {
    for (host, device) in views {
        if let Some(usage) = &device.in_use {
            return Some(format!("in use on {host} ({usage})"));
        }
    }

    if let Some(signature) = views.iter().find_map(|(_, device)| device.signature.as_ref()) {
        let is_unknown = signature.kind == Signature::UNKNOWN;
        let hint = if is_unknown { " (to use it, overwrite its first MiB with zeros)" } else { "" };
        return Some(format!("it contains {signature}{hint}"));
    }

    let size = views.first()?.1.size;
    if views.iter().any(|(_, device)| device.size != size) {
        return Some("devices of different sizes have the same serial".to_owned());
    }
    if size < MIN_DEVICE_BYTES {
        return Some("it is too small".to_owned());
    }
    None
}
