//! The status of file systems, for the API and the command line.

use coordinatool_base::config::suggest::did_you_mean;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Role;
use crate::ids::{HostId, ResourceId};

/// All known file systems, with warnings if the list may be incomplete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Listing {
    /// Sorted by name.
    pub file_systems: Vec<FileSystemStatus>,
    /// Hosts that did not respond, and errors in the configuration files.
    pub warnings: Vec<String>,
}

impl Listing {
    /// Finds a file system by name.
    ///
    /// # Errors
    /// Fails if there is none, and suggests a similar name.
    pub fn find(&self, name: &str) -> Result<&FileSystemStatus, String> {
        self.file_systems.iter().find(|system| system.name == name).ok_or_else(|| {
            let hint = did_you_mean(name, self.file_systems.iter().map(|system| system.name.as_str()));
            format!("there is no file system {name:?}{hint}")
        })
    }
}

/// The status of a file system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileSystemStatus {
    /// Lustre's `fsname`.
    pub name: String,
    /// Whether the file system is in the active configuration. If not, it was found on the servers or in a
    /// draft.
    pub configured: bool,
    /// The file system was found on the servers but is in no configuration file.
    #[serde(default)]
    pub found: bool,
    /// The mount source for clients, if known.
    pub source: Option<String>,
    /// The name of the target that holds the MGS, if known.
    pub mgs: Option<String>,
    /// In start order.
    pub targets: Vec<TargetStatus>,
}

/// The status of a target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TargetStatus {
    /// For example `scratch-OST0003`.
    pub name: String,
    pub role: Role,
    pub state: TargetState,
    /// The host on which the target is mounted.
    pub location: Option<HostId>,
    /// The hosts on which the target may run, starting with its home host.
    pub hosts: Vec<HostId>,
    /// The resource that mounts the target, if there is one.
    pub resource: Option<ResourceId>,
    /// The block device or ZFS dataset.
    pub device: String,
    /// The device's WWN or serial number.
    pub serial: Option<String>,
    pub mountpoint: String,
}

/// The life-cycle state of a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TargetState {
    /// Not in service yet. `ctool fs create` or `ctool fs extend` creates it.
    New,
    /// Mounted.
    Running,
    /// Mounted, but no new objects are created on it.
    Retiring,
    /// Not mounted on any host.
    Stopped,
    /// Removed from its file system.
    Retired,
    /// Starting, stopping, failed, or not verifiable on some host. The status of its group has the details.
    Unknown,
}

impl std::fmt::Display for TargetState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::New => "new",
            Self::Running => "running",
            Self::Retiring => "retiring",
            Self::Stopped => "stopped",
            Self::Retired => "retired",
            Self::Unknown => "unknown",
        })
    }
}
