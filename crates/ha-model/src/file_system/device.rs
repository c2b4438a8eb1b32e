//! Surveys: a server's report of its block devices and its Lustre state.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::HostId;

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

/// An agent's response to a survey. Readers that need no mount options parse it as a [`Survey`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DetailedSurvey {
    #[serde(flatten)]
    pub survey: Survey,
    /// `None` from an agent of an earlier release.
    pub mount_options: Option<MountOptions>,
}

/// The options that the kernel shows for each mounted target of a server, by mount point.
pub type MountOptions = BTreeMap<String, String>;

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

/// Identifies a device in a job step. The step runs only if the device at `path` has this `serial`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceName {
    /// See [`Device::serial`].
    pub serial: String,
    pub path: String,
}
