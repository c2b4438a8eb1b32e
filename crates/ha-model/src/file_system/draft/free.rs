//! Finds the free devices of a site.
//!
//! A *view* is one host's report of a device.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::file_system::device::{Device, why_not_free};
use coordinatool_ha_api::ids::HostId;

use crate::config::Config;
use crate::file_system::site::Site;
use crate::storage;
use crate::storage::StorageName;

/// One device as each host sees it.
type DeviceViews<'a> = Vec<(&'a HostId, &'a Device)>;

/// A device that may be formatted.
#[derive(Clone)]
pub(super) struct FreeDevice<'a> {
    pub serial: &'a str,
    pub device: &'a Device,
    /// The hosts that see the device at `device.path`, in configuration order.
    pub hosts: Vec<&'a HostId>,
    /// The hosts that see the device at a different path.
    pub elsewhere: DeviceViews<'a>,
}

/// Returns the free devices that the `wanted` hosts see, and a line that explains each skipped device. A
/// device is not free if any host, wanted or not, reports a use of it.
pub(super) fn find<'a>(
    site: Site<'a>,
    wanted: impl Fn(&HostId) -> bool,
) -> (Vec<FreeDevice<'a>>, Vec<String>) {
    let mut skipped = Skipped::default();

    // Only the serial shows that several hosts see the same device.
    let mut views_by_serial: BTreeMap<&str, DeviceViews<'a>> = BTreeMap::new();
    for (host, survey) in site.responding_hosts() {
        for device in &survey.devices {
            match &device.serial {
                Some(serial) => views_by_serial.entry(serial).or_default().push((host, device)),
                None if wanted(host) => skipped.add(&[(host, device)], "it has no serial"),
                None => {}
            }
        }
    }

    let serial_owners = serial_owners(site.config);
    let mut path_owners = path_owners(site.config);
    let mut free = Vec::new();
    for (serial, mut views) in views_by_serial {
        let obstacle = match serial_owners.get(serial) {
            Some(owner) => Some(format!("it belongs to the {owner}")),
            None => why_not_free(&views).or_else(|| path_conflict(&views, &path_owners)),
        };

        // Drop the hosts that are not wanted only after the check above, because those hosts may be using the
        // device.
        views.retain(|(host, _)| wanted(host));
        if let Some(reason) = obstacle {
            skipped.add(&views, &reason);
        } else if let Some(found) = choose_path(serial, views) {
            let owner = PathOwner { name: format!("the device {serial}"), hosts: found.hosts.clone() };
            path_owners.entry(&found.device.path).or_default().push(owner);
            free.push(found);
        }
    }
    (free, skipped.into_lines())
}

/// The resource or free device to which a device path belongs.
struct PathOwner<'a> {
    name: String,
    hosts: Vec<&'a HostId>,
}

type PathOwners<'a> = BTreeMap<&'a str, Vec<PathOwner<'a>>>;

/// Returns a message if one of a device's paths already belongs to a resource or to another free device. A
/// path such as `/dev/mapper/mpatha` can be a different disk on each server, so it conflicts only on the
/// hosts of its owner. A path that is made from a disk's id conflicts on all hosts.
fn path_conflict(views: &DeviceViews<'_>, path_owners: &PathOwners<'_>) -> Option<String> {
    for (host, device) in views {
        let is_host_local = StorageName::of_device(&device.path).is_host_local();
        let mut owners = path_owners.get(device.path.as_str()).into_iter().flatten();
        if let Some(owner) = owners.find(|owner| !is_host_local || owner.hosts.contains(host)) {
            return Some(format!("its path already belongs to {}", owner.name));
        }
    }
    None
}

/// The hosts on which a device was skipped, by the device's path and the reason.
#[derive(Default)]
struct Skipped<'a>(BTreeMap<(&'a str, String), BTreeSet<&'a str>>);

impl<'a> Skipped<'a> {
    fn add(&mut self, views: &[(&'a HostId, &'a Device)], reason: &str) {
        for (host, device) in views {
            self.0.entry((&device.path, reason.to_owned())).or_default().insert(host.as_str());
        }
    }

    fn into_lines(self) -> Vec<String> {
        self.0
            .into_iter()
            .map(|((path, reason), hosts)| {
                format!("{path} on {}: {reason}", Vec::from_iter(hosts).join(", "))
            })
            .collect()
    }
}

/// Returns the target or pool that each serial in the configuration belongs to.
fn serial_owners(config: &Config) -> BTreeMap<String, String> {
    let mut owners = BTreeMap::new();
    for target in config.file_systems.values().flat_map(|system| &system.targets) {
        if let Some(serial) = &target.serial {
            owners.insert(serial.clone(), format!("target {}", target.name));
        }
    }
    for pool in config.zpools() {
        for disk in pool.vdevs.iter().flat_map(|vdev| &vdev.disks) {
            owners.insert(disk.serial.clone(), format!("pool {}", pool.name));
        }
    }
    owners
}

/// Returns the resources that each device path in the configuration belongs to.
fn path_owners(config: &Config) -> PathOwners<'_> {
    let mut owners = PathOwners::new();
    for resource in config.resources.values() {
        let Some(path) = storage::device(&resource.spec) else { continue };
        let hosts = config.hosts_of(resource).collect();
        owners.entry(path).or_default().push(PathOwner { name: resource.spec.id.to_string(), hosts });
    }
    owners
}

/// Chooses the single path for a target: the one that most hosts have, preferring a stable link to a kernel
/// name.
fn choose_path<'a>(serial: &'a str, views: DeviceViews<'a>) -> Option<FreeDevice<'a>> {
    // `max_by_key` returns the last of equal elements, so the reversal makes the first host win a tie.
    let device = views.iter().rev().map(|(_, device)| *device).max_by_key(|device| {
        let host_count = views.iter().filter(|(_, other)| other.path == device.path).count();
        let is_link = device.path.matches('/').count() > 2;
        (host_count, is_link)
    })?;

    let hosts: Vec<_> =
        views.iter().filter(|(_, other)| other.path == device.path).map(|(host, _)| *host).collect();
    let elsewhere = views.iter().filter(|(host, _)| !hosts.contains(host)).copied().collect();
    Some(FreeDevice { serial, device, hosts, elsewhere })
}
