//! Multi-mount protection: ldiskfs (MMP) and ZFS (`multihost`) record on the disk that a host is using it,
//! and refuse a second host.
//!
//! The kernel enforces this protection. The agent recognizes a start that the kernel has refused
//! ([`DiskUser`]), and reports whether the protection is turned on ([`DiskQuery`]).

pub mod ldiskfs;
pub mod zfs;

use std::fmt;

use coordinatool_ha_api::ids::ResourceId;
use serde::{Deserialize, Serialize};

use crate::jobs::task;
use crate::protocol::{Action, Operation, ResourceSpec};
use crate::storage;

/// The maximum length of a Linux host name (`__NEW_UTS_LEN`).
const MAX_HOST_NAME: usize = 64;

/// The storage that multi-mount protection applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Disk {
    /// A block device, by path or by a tag such as `UUID=...`.
    Device(String),
    /// A ZFS pool.
    Pool(String),
}

impl Disk {
    /// Returns the block device that a resource mounts, or the pool that it imports or has its dataset in.
    pub fn of(spec: &ResourceSpec) -> Option<Self> {
        let Some(device) = storage::device(spec) else {
            return storage::pool(spec).map(|pool| Self::Pool(pool.to_owned()));
        };

        let is_block_device = device.starts_with(['/', '-']) || device.contains('=');
        if is_block_device {
            return Some(Self::Device(device.to_owned()));
        }

        let pool = device.split_once('/').map_or(device, |(pool, _)| pool);
        Some(Self::Pool(pool.to_owned()))
    }

    /// Like [`Self::of`], but only for Lustre targets and pools, which are expected to be protected.
    pub fn of_target(spec: &ResourceSpec) -> Option<Self> {
        if storage::is_target_or_pool(spec) { Self::of(spec) } else { None }
    }
}

impl fmt::Display for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Device(device) => f.write_str(device),
            Self::Pool(pool) => write!(f, "pool {pool}"),
        }
    }
}

/// Who is using a disk, according to the disk itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskUser {
    /// The name that the host's kernel has, which need not be its name in the configuration.
    pub host: Option<String>,
    pub usage: DiskUsage,
}

/// What a [`DiskUser`] is doing with the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskUsage {
    /// The host has mounted the device or imported the pool, and is writing to it.
    Active,
    /// `e2fsck` or `tune2fs` has locked the device. The lock remains if that program is killed.
    Maintenance,
}

impl DiskUser {
    /// Creates a `DiskUser` from a host name that was read from a disk. Such a name can contain any bytes, so
    /// only printable ASCII is kept.
    pub(crate) fn new(host: &str, usage: DiskUsage) -> Self {
        let host: String = host.chars().filter(char::is_ascii_graphic).take(MAX_HOST_NAME).collect();
        let host = if host.is_empty() { None } else { Some(host) };
        Self { host, usage }
    }

    /// Describes the use of `disk` for an operator.
    pub fn describe(&self, disk: &Disk) -> String {
        let host = self.host.as_deref().unwrap_or("another host");
        match (self.usage, disk) {
            (DiskUsage::Active, Disk::Device(_)) => format!("{disk} is mounted on {host}"),
            (DiskUsage::Active, Disk::Pool(_)) => format!("{disk} is imported on {host}"),
            (DiskUsage::Maintenance, _) => format!("{disk} is locked by e2fsck or tune2fs on {host}"),
        }
    }
}

/// A read-only request to an agent, sent like a [`task::Query`]. It needs protocol version
/// [`crate::protocol::CHECKS_DISKS`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskQuery {
    /// Returns a [`ProtectionReport`] for these disks, which are mounted or imported on the agent's host.
    Protection(Vec<Disk>),
}

impl DiskQuery {
    /// Wraps the query in an operation. An agent runs one operation of each name at a time, so queries that
    /// hang on a disk do not pile up.
    pub fn operation(&self) -> Operation {
        task::operation(ResourceId::from("query disk protection"), Action::Query, self, task::QUERY_TIME)
    }
}

/// The multi-mount protection on one host.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ProtectionReport {
    /// The hostid that ZFS uses, or `None` if ZFS is not loaded. 0 means that the host has no hostid.
    pub hostid: Option<u32>,
    /// The disks that could be read. The others are omitted.
    pub disks: Vec<(Disk, Protection)>,
}

/// Whether multi-mount protection is turned on for a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protection {
    On,
    Off,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_is_derived_from_the_parameters() {
        let device = |name: &str| Some(Disk::Device(name.to_owned()));
        let pool = |name: &str| Some(Disk::Pool(name.to_owned()));
        for (kind, name, value, disk, is_target) in [
            ("lustre/Lustre", "target", "/dev/mapper/ost0", device("/dev/mapper/ost0"), true),
            ("lustre/Lustre", "target", "LABEL=fs-OST0000", device("LABEL=fs-OST0000"), true),
            ("lustre/Lustre", "target", "tank/lustre/ost0", pool("tank"), true),
            ("heartbeat/ZFS", "pool", "tank", pool("tank"), true),
            ("heartbeat/Filesystem", "device", "/dev/sdb1", device("/dev/sdb1"), false),
            ("heartbeat/Filesystem", "device", "10.8.0.5:/home", None, false),
            ("heartbeat/IPaddr2", "ip", "192.0.2.1", None, false),
        ] {
            let parameters = [(name.to_owned(), value.to_owned())].into();
            let spec = ResourceSpec { id: "r".into(), kind: kind.to_owned(), parameters };
            assert_eq!(Disk::of(&spec), disk, "{value}");
            assert_eq!(Disk::of_target(&spec).is_some(), is_target, "{value}");
        }
    }
}
