//! Lustre file systems: their targets, the targets' devices, and the rules for formatting.

pub mod clients;
pub mod device;
pub mod draft;
pub mod format;
pub mod llog;
pub mod names;
pub mod nids;
pub mod parameters;
pub mod service_nodes;
pub mod site;
pub mod zfs;

use std::collections::BTreeMap;

use coordinatool_ha_api::file_system::Role;
use coordinatool_ha_api::ids::{HostId, ResourceId};

use self::device::DeviceName;
use super::hsm::Hsm;

/// A configured file system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileSystem {
    /// Lustre's `fsname`.
    pub name: String,
    /// The file system's own targets, in start order: by [`Target::rank`], then by index.
    pub targets: Vec<Target>,
    /// The target that holds the MGS. It may belong to another file system.
    pub mgs: Target,
    /// The configured NIDs of the hosts of `targets` and `mgs`. They are required for every host of a target
    /// with `format`.
    pub nids: BTreeMap<HostId, Vec<String>>,
    /// Set if the manager drains HSM work before a planned stop of an MDT.
    pub hsm: Option<Hsm>,
}

impl FileSystem {
    /// Returns a target's addresses in the format of Lustre's tools: one comma-separated NID list per host.
    pub fn nodes(&self, target: &Target) -> Vec<String> {
        target.hosts.iter().filter_map(|host| self.nids.get(host)).map(|nids| nids.join(",")).collect()
    }

    /// Returns the mount source for clients, such as `10.0.0.1@tcp:10.0.0.2@tcp:/scratch`, or `None` if the
    /// MGS's NIDs are not configured.
    pub fn source(&self) -> Option<String> {
        let nodes = self.nodes(&self.mgs);
        if nodes.is_empty() { None } else { Some(format!("{}:/{}", nodes.join(":"), self.name)) }
    }
}

/// An MGT, MDT or OST.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Lustre's name for the target, such as `scratch-OST0003`. An MGT is named `scratch-MGT`.
    pub name: String,
    pub role: Role,
    /// The target's index; 0 for an MGT.
    pub index: u16,
    /// True for an MGT, and for an MDT that is also the MGS.
    pub is_mgs: bool,
    /// The resource that mounts the target.
    pub resource: ResourceId,
    /// The hosts on which the target may run, starting with its home host. Never empty.
    pub hosts: Vec<HostId>,
    /// The ZFS dataset, or a block device path that is the same on all of `hosts`.
    pub device: String,
    pub mountpoint: String,
    /// For `mount -o`. Empty for a target with a `resource`, which has its own parameters.
    pub mount_options: Vec<String>,
    /// See `Device::serial`. If a block device has no serial here, jobs never access it.
    pub serial: Option<String>,
    /// Set if the manager formats this target; holds the additional arguments for `mkfs.lustre`. Such a
    /// target has a serial or is a dataset, and is not started until a job has put it into service.
    pub format: Option<Vec<String>>,
}

impl Target {
    /// Returns the value that records on which storage the target was put into service: its dataset, or the
    /// serial of its block device.
    pub fn storage_id(&self) -> Option<&String> {
        if self.zpool().is_some() { Some(&self.device) } else { self.serial.as_ref() }
    }

    /// Returns the target's device as job steps name it, or `None` for a block device without a serial.
    pub fn device_name(&self) -> Option<DeviceName> {
        DeviceName::of_dataset(&self.device)
            .or_else(|| Some(DeviceName { serial: self.serial.clone()?, path: self.device.clone() }))
    }

    /// If both targets are MGSs, returns a host on which both can run. A server can run only one MGS
    /// (`server_start_mgs` in `lustre/target/tgt_mount.c`).
    pub(crate) fn contested_host(&self, other: &Self) -> Option<&HostId> {
        if !self.is_mgs || !other.is_mgs || self.name == other.name {
            return None;
        }
        self.hosts.iter().find(|host| other.hosts.contains(host))
    }

    /// Returns the target's rank in the start order: MGS, MDT0000, other MDTs, OSTs.
    pub fn rank(&self) -> u32 {
        match (self.role, self.index) {
            _ if self.is_mgs => 0,
            (Role::Mgt, _) => 0,
            (Role::Mdt, 0) => 1,
            (Role::Mdt, _) => 2,
            (Role::Ost, _) => 3,
        }
    }
}
