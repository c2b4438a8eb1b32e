//! What a server tells of its block devices and of the Lustre on it.

use serde::{Deserialize, Serialize};

use crate::ids::HostId;

/// What all servers say.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Surveys {
    /// In the order of the configuration.
    pub hosts: Vec<HostSurvey>,
}

/// What one server says, or why it does not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostSurvey {
    /// Which.
    pub host: HostId,
    /// Its answer.
    pub survey: Option<Survey>,
    /// Why there is none.
    pub error: Option<String>,
}

/// A server at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Survey {
    /// Every block device that it sees. The paths of a multipath device are not listed by themselves.
    pub devices: Vec<Device>,
    /// The targets that are mounted there.
    pub targets: Vec<MountedTarget>,
    /// Its NIDs; none while LNet is down.
    pub nids: Vec<String>,
    /// The version of its Lustre, if that is loaded.
    pub version: Option<String>,
}

/// A block device on one server.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Device {
    /// Its WWN or serial number: the same on every server that sees it, whatever it is called there.
    pub serial: Option<String>,
    /// The path that is most likely to be the same on other servers, and after a reboot.
    pub path: String,
    /// In bytes.
    pub size: u64,
    /// Vendor and model.
    pub model: Option<String>,
    /// How this server uses it, under whatever name: `mounted on /mnt/ost0`, `it has partitions`, `held by md0`.
    pub in_use: Option<String>,
    /// What is written on it. Only where that was asked for.
    pub signature: Option<Signature>,
}

/// What `blkid` finds on a device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signature {
    /// `ext4`, `LVM2_member`, `gpt`, ...
    pub kind: String,
    /// Empty if it has none.
    pub label: String,
}

impl Signature {
    /// The kind that a survey tells where `blkid` finds nothing, but the first MiB is not empty.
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

/// A target that is mounted.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MountedTarget {
    /// `scratch-OST0003`, or `MGS`.
    pub label: String,
    /// Whether it holds an MGS.
    pub is_mgs: bool,
    /// As [`Device::path`], or its dataset.
    pub device: String,
    /// See [`Device::serial`].
    pub serial: Option<String>,
    /// Where.
    pub mountpoint: String,
    /// The NIDs of its MGS, one entry for each host of that.
    pub mgs_nodes: Vec<String>,
}

/// A device as an order names it. Nothing is done unless the path leads to the serial.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceName {
    /// See [`Device::serial`].
    pub serial: String,
    /// Where it is expected.
    pub path: String,
}
