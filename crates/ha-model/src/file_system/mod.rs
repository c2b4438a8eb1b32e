//! Lustre file systems as wholes: their targets, the devices of these, and what may be formatted.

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
pub mod status;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ids::{HostId, ResourceId};

/// A file system of the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileSystem {
    /// Lustre's `fsname`.
    pub name: String,
    /// Its own targets, in the order in which they start ([`Target::rank`], then by index).
    pub targets: Vec<Target>,
    /// The target that holds its MGS: one of its own, or of another file system.
    pub mgs: Target,
    /// The NIDs of the hosts of all these, as far as they are written. They are for every host of a target with a format.
    pub nids: BTreeMap<HostId, Vec<String>>,
}

impl FileSystem {
    /// The addresses of a target as Lustre's programs take them: for each of its hosts, the NIDs with commas between them.
    pub fn nodes(&self, target: &Target) -> Vec<String> {
        target.hosts.iter().filter_map(|host| self.nids.get(host)).map(|nids| nids.join(",")).collect()
    }

    /// What a client mounts: `10.0.0.1@tcp:10.0.0.2@tcp:/scratch`. `None` where the NIDs of the MGS are not written.
    pub fn source(&self) -> Option<String> {
        let nodes = self.nodes(&self.mgs);
        (!nodes.is_empty()).then(|| format!("{}:/{}", nodes.join(":"), self.name))
    }
}

/// What a target is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The MGS alone.
    Mgt,
    /// Metadata.
    Mdt,
    /// Objects.
    Ost,
}

/// An MGT, MDT or OST.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// As Lustre calls it, `scratch-OST0003`. An MGT is `scratch-MGT`.
    pub name: String,
    /// What it is for.
    pub role: Role,
    /// Its index; 0 for an MGT.
    pub index: u16,
    /// Whether it holds the MGS: an MGT, or an MDT that is one as well.
    pub is_mgs: bool,
    /// The resource that mounts it.
    pub resource: ResourceId,
    /// Where it may run, home first. Never empty.
    pub hosts: Vec<HostId>,
    /// Its block device, by a path that is the same on all its hosts, or its dataset.
    pub device: String,
    /// Where it is mounted.
    pub mountpoint: String,
    /// For `mount -o`. Empty for a target with a `resource`, which has its own parameters.
    pub mount_options: Vec<String>,
    /// See [`device::Device::serial`]. Without one no job touches its device.
    pub serial: Option<String>,
    /// It is ours to format, with these further arguments of `mkfs.lustre`, and is not started before a job has put it into
    /// service. Then it has a serial.
    pub format: Option<Vec<String>>,
}

/// What moves the files of an OST on a client, and its last part for clients before Lustre 2.17.
///
/// `lfs migrate` reads names from 2.17 on, and the script goes after 2.20 (lfs_migrate(1)). Its fallback to rsync would give a file
/// another FID, by which its archived copy is not found.
pub fn migration(ost: &str) -> (String, &'static str) {
    (
        format!("lfs find MOUNT --ost {ost}_UUID -type f -print0 | lfs migrate -0"),
        "| lfs_migrate -0 -y --no-rsync",
    )
}

impl Target {
    /// A host on which both targets can run, if each is an MGS. A server runs only one MGS (`server_start_mgs` in
    /// `lustre/target/tgt_mount.c`).
    pub(crate) fn contested_host(&self, other: &Self) -> Option<&HostId> {
        let are_rivals = self.is_mgs && other.is_mgs && self.name != other.name;
        self.hosts.iter().find(|host| are_rivals && other.hosts.contains(host))
    }

    /// Its place in the order of starts: the MGS, MDT0000, other MDTs, OSTs.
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
