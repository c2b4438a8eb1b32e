//! The name of the storage behind a resource, independent of the resource's kind and other parameters.
//!
//! An [`Identity`](coordinatool_ha_api::ids::Identity) is exact: equal identities are one resource. A
//! [`StorageName`] is broader. It links a removed definition to its replacement even if the kind has changed,
//! or if the device is named by a plain word.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::ids::HostId;

use super::model::{Config, Resource};
use crate::protocol::ResourceSpec;
use crate::storage;
use crate::storage::StorageName;

/// If `target` or `device` is a plain word, these parameters select a part of the object that the word names.
/// Examples are one of the addresses on `device: eth0` (`heartbeat/Route`), and one of the paths to an iSCSI
/// target (`heartbeat/iscsi`).
const SELECTORS: [&str; 5] = ["ip", "address", "destination", "portal", "lun"];
/// Parameters that only choose where and how a device is mounted.
const MOUNT_PARAMETERS: [&str; 3] = ["mountpoint", "directory", "options"];
/// Device names that come from the disk itself, so that they mean the same disk on every host.
const GLOBAL_PREFIXES: [&str; 13] = [
    "/dev/disk/by-id/",
    "/dev/disk/by-uuid/",
    "/dev/disk/by-partuuid/",
    "/dev/disk/by-label/",
    "/dev/disk/by-partlabel/",
    "/dev/mapper/eui.",
    "/dev/mapper/uuid.",
    "UUID=",
    "PARTUUID=",
    "LABEL=",
    "PARTLABEL=",
    "-U",
    "-L",
];
/// Length of the shortest WWID that multipath uses as a map name: the designator type and a 64-bit NAA
/// identifier, in hex.
const MIN_WWID_DIGITS: usize = 17;

impl StorageName {
    /// Returns the storage that a resource uses exclusively, if its parameters name any.
    pub fn of(spec: &ResourceSpec) -> Option<Self> {
        if Resource::is_instance(spec) || storage::is_remote(spec) || storage::is_used_jointly(&spec.kind) {
            return None;
        }

        // Two resources with the same identity must get the same storage name. So the kinds listed here use
        // the same parameters as in `Resource::identity_of`.
        match spec.kind.as_str() {
            "lustre/Lustre" => parameter(spec, "target").map(Self::of_device),
            "heartbeat/Filesystem" => parameter(spec, "device").map(Self::of_device),
            "heartbeat/Raid1" => parameter(spec, "raiddev").map(Self::of_device),
            "heartbeat/ZFS" => parameter(spec, "pool").map(Self::of_pool),
            "heartbeat/LVM-activate" => Self::of_lvm(spec),
            "heartbeat/IPaddr2" => None,
            _ => storage::device(spec)
                .map(Self::of_device)
                .or_else(|| storage::pool(spec).map(Self::of_pool))
                .or_else(|| Self::of_plain_word(spec)),
        }
    }

    fn of_pool(pool: &str) -> Self {
        format!("pool {pool}").into()
    }

    fn of_lvm(spec: &ResourceSpec) -> Option<Self> {
        let group = parameter(spec, "vgname")?;
        Some(match parameter(spec, "lvname") {
            Some(volume) => format!("logical volume {group}/{volume}").into(),
            None => format!("volume group {group}").into(),
        })
    }

    /// Returns the storage name for a parameter `target` or `device` that is neither a path nor a dataset.
    /// The name includes the values of the [`SELECTORS`].
    fn of_plain_word(spec: &ResourceSpec) -> Option<Self> {
        let mut device = parameter(spec, "target").or_else(|| parameter(spec, "device"))?.to_owned();
        for selector in SELECTORS {
            if let Some(value) = parameter(spec, selector) {
                device += &format!(" {selector}={value}");
            }
        }
        Some(Self::of_device(&device))
    }

    /// Returns the storage name of a block device or dataset.
    pub fn of_device(device: &str) -> Self {
        format!("device {device}").into()
    }

    /// Returns the device or pool as written in the configuration.
    pub(super) fn as_written(&self) -> &str {
        ["device ", "pool "].iter().find_map(|kind| self.as_str().strip_prefix(kind)).unwrap_or(self.as_str())
    }

    /// Returns whether two hosts can have different storage under this name, as with `tank` or
    /// `/dev/mapper/mpatha`.
    pub(crate) fn is_host_local(&self) -> bool {
        let Some(device) = self.as_str().strip_prefix("device ") else { return true };
        !GLOBAL_PREFIXES.iter().any(|prefix| device.starts_with(prefix))
            && !device.strip_prefix("/dev/mapper/").is_some_and(is_wwid)
    }
}

/// Returns the value of a parameter without surrounding spaces and trailing slashes. Returns `None` if the
/// parameter is missing or the trimmed value is empty.
fn parameter<'a>(spec: &'a ResourceSpec, name: &str) -> Option<&'a str> {
    let value = spec.parameters.get(name)?.trim().trim_end_matches('/');
    if value.is_empty() { None } else { Some(value) }
}

/// Returns whether the name of a multipath map starts with a WWID.
fn is_wwid(map: &str) -> bool {
    map.bytes().take_while(u8::is_ascii_hexdigit).count() >= MIN_WWID_DIGITS
}

fn imports_pool(spec: &ResourceSpec) -> bool {
    let kind = spec.kind.to_ascii_lowercase();
    storage::pool(spec).is_some() && (kind.contains("zfs") || kind.contains("zpool"))
}

fn parameters_without_mount(spec: &ResourceSpec) -> impl Iterator<Item = (&String, &String)> {
    spec.parameters.iter().filter(|(name, _)| !MOUNT_PARAMETERS.contains(&name.as_str()))
}

impl Resource {
    /// Returns whether two resource definitions with the same [`StorageName`] activate that storage in the
    /// same way. For example, a lock or a health check names the device too, but is not the same use as a
    /// mount.
    pub fn is_same_use(one: &ResourceSpec, other: &ResourceSpec) -> bool {
        one.kind == other.kind
            || (storage::mountpoint(one).is_some() && storage::mountpoint(other).is_some())
            || (imports_pool(one) && imports_pool(other))
    }

    /// Returns whether two definitions differ at most in their mount point and mount options.
    pub(super) fn differ_only_in_mount(one: &ResourceSpec, other: &ResourceSpec) -> bool {
        one.kind == other.kind && parameters_without_mount(one).eq(parameters_without_mount(other))
    }
}

impl Config {
    /// Returns the hosts on which a resource may run.
    pub fn hosts_of<'a>(&'a self, resource: &Resource) -> impl Iterator<Item = &'a HostId> + use<'a> {
        self.groups.get(&resource.group).into_iter().flat_map(|group| group.hosts())
    }

    /// Returns whether any host may run both resources.
    pub(crate) fn share_a_host(&self, one: &Resource, other: &Resource) -> bool {
        self.hosts_of(one).any(|host| self.hosts_of(other).any(|own| own == host))
    }

    /// Returns the host-local names that refer to more than one device. A name does so if two resources use
    /// it and have no host in common.
    pub fn reused_storage_names(&self) -> BTreeSet<StorageName> {
        let mut users: BTreeMap<StorageName, Vec<&Resource>> = BTreeMap::new();
        let mut reused = BTreeSet::new();
        for resource in self.resources.values() {
            let Some(name) = StorageName::of(&resource.spec).filter(StorageName::is_host_local) else {
                continue;
            };
            let earlier = users.entry(name.clone()).or_default();
            if earlier.iter().any(|other| !self.share_a_host(resource, other)) {
                reused.insert(name);
            }
            earlier.push(resource);
        }
        reused
    }
}
