//! File systems as they are now, for people and programs.

use coordinatool_base::config::suggest::did_you_mean;
use serde::{Deserialize, Serialize};

use super::Role;
use crate::ids::{HostId, ResourceId};

/// All file systems, and why that may not be all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// By their names.
    pub file_systems: Vec<FileSystemStatus>,
    /// Hosts that did not answer, and what is wrong with the files of the configuration.
    pub warnings: Vec<String>,
}

impl Listing {
    /// One of them.
    ///
    /// # Errors
    /// That there is none, and which may be meant.
    pub fn find(&self, name: &str) -> Result<&FileSystemStatus, String> {
        self.file_systems.iter().find(|system| system.name == name).ok_or_else(|| {
            let hint = did_you_mean(name, self.file_systems.iter().map(|system| system.name.as_str()));
            format!("there is no file system {name:?}{hint}")
        })
    }
}

/// A file system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSystemStatus {
    /// Lustre's `fsname`.
    pub name: String,
    /// Whether the configuration in force has it. Others were only found on the servers, or in a draft.
    pub configured: bool,
    /// It was only found on the servers: no file has it.
    #[serde(default)]
    pub found: bool,
    /// What a client mounts, where that is known.
    pub source: Option<String>,
    /// The name of the target that holds its MGS, where that is known.
    pub mgs: Option<String>,
    /// Its targets, in the order in which they start.
    pub targets: Vec<TargetStatus>,
}

/// A target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetStatus {
    /// `scratch-OST0003`.
    pub name: String,
    /// What it is for.
    pub role: Role,
    /// How far it is.
    pub state: TargetState,
    /// Where it is mounted now.
    pub location: Option<HostId>,
    /// Where it may run, home first.
    pub hosts: Vec<HostId>,
    /// The resource that mounts it, if one does.
    pub resource: Option<ResourceId>,
    /// Its block device or dataset.
    pub device: String,
    /// The WWN or serial number of that.
    pub serial: Option<String>,
    /// Where it is mounted when it runs.
    pub mountpoint: String,
}

/// How far a target is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TargetState {
    /// It is not in service yet: `fs create` or `fs extend` makes it.
    New,
    /// It is mounted.
    Running,
    /// It is mounted, and gets no new objects.
    Retiring,
    /// It is mounted nowhere.
    Stopped,
    /// It was taken out of its file system.
    Retired,
    /// It starts, stops, has failed, or a host cannot say: its group tells.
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
