//! Finds the free devices of a site.

use std::collections::{BTreeMap, BTreeSet};

use crate::file_system::device::{Device, Signature};
use crate::file_system::site::Site;
use crate::ids::HostId;
use crate::storage;

/// `ldiskfs_make_lustre` in `lustre/utils/libmount_utils_ldiskfs.c` rejects smaller devices.
const MIN_DEVICE_BYTES: u64 = 32_384 << 10;

/// One device as each host sees it.
type DeviceViews<'a> = Vec<(&'a HostId, &'a Device)>;

/// A device that may be formatted.
#[derive(Clone)]
pub(super) struct Free<'a> {
    pub serial: &'a str,
    pub device: &'a Device,
    /// The hosts that see the device at `device.path`, in configuration order.
    pub hosts: Vec<&'a HostId>,
    /// The hosts that see the device at a different path.
    pub elsewhere: DeviceViews<'a>,
}

/// Returns the free devices that the `wanted` hosts see, and a line that explains each skipped device. A
/// device is not free if any host, wanted or not, reports a use of it.
pub(super) fn find<'a>(site: Site<'a>, wanted: impl Fn(&HostId) -> bool) -> (Vec<Free<'a>>, Vec<String>) {
    let mut all: BTreeMap<&str, DeviceViews<'a>> = BTreeMap::new();
    let mut skipped: BTreeMap<(&str, String), BTreeSet<&str>> = BTreeMap::new();
    let mut record_skipped = |views: &[(&'a HostId, &'a Device)], why: String| {
        for (host, device) in views.iter().filter(|(host, _)| wanted(host)) {
            skipped.entry((&device.path, why.clone())).or_default().insert(host.as_str());
        }
    };
    for (host, device) in
        site.answers().flat_map(|(host, survey)| survey.devices.iter().map(move |device| (host, device)))
    {
        match &device.serial {
            Some(serial) => all.entry(serial).or_default().push((host, device)),
            None => record_skipped(&[(host, device)], "it has no serial".to_owned()),
        }
    }
    let pools: Vec<_> = site.config.zpools().collect();
    let targets = site.config.file_systems.values().flat_map(|system| &system.targets);
    let mut serials: BTreeMap<&str, String> = targets
        .filter_map(|target| Some((target.serial.as_deref()?, format!("target {}", target.name))))
        .collect();
    for pool in &pools {
        let disks = pool.vdevs.iter().flat_map(|vdev| &vdev.disks);
        serials.extend(disks.map(|disk| (disk.serial.as_str(), format!("pool {}", pool.name))));
    }
    // A device path identifies one resource, regardless of the host.
    let resources = site.config.resources.values();
    let mut paths: BTreeMap<&str, String> = resources
        .filter_map(|resource| Some((storage::device(&resource.spec)?, resource.spec.id.to_string())))
        .collect();
    let mut free = Vec::new();
    for (serial, views) in all {
        let of_target = serials.get(serial).map(|owner| format!("it belongs to the {owner}"));
        let of_path = || views.iter().find_map(|(_, device)| paths.get(&*device.path));
        let why = of_target
            .or_else(|| why_not(&views))
            .or_else(|| Some(format!("its path is taken by {}", of_path()?)));
        if let Some(why) = why {
            record_skipped(&views, why);
        } else if let Some(found) =
            choose(serial, views.into_iter().filter(|(host, _)| wanted(host)).collect())
        {
            paths.insert(&found.device.path, format!("the device {serial}"));
            free.push(found);
        }
    }
    let line = |((path, why), hosts): (_, BTreeSet<&str>)| {
        format!("{path} on {}: {why}", Vec::from_iter(hosts).join(", "))
    };
    (free, skipped.into_iter().map(line).collect())
}

/// Returns the reason why a device cannot be formatted, based on the reports of all hosts that see it.
pub fn why_not(views: &[(&HostId, &Device)]) -> Option<String> {
    let size = views.first()?.1.size;
    let used = views
        .iter()
        .find_map(|(host, device)| Some(format!("in use on {host} ({})", device.in_use.as_ref()?)));
    let written = || {
        let found = views.iter().find_map(|(_, device)| device.signature.as_ref())?;
        let hint = " (to use it, overwrite its first MiB with zeros)";
        Some(format!("it contains {found}{}", if found.kind == Signature::UNKNOWN { hint } else { "" }))
    };
    let differs = views.iter().any(|(_, device)| device.size != size);
    used.or_else(written)
        .or_else(|| differs.then(|| "devices of different sizes have the same serial".to_owned()))
        .or_else(|| (size < MIN_DEVICE_BYTES).then(|| "it is too small".to_owned()))
}

/// Chooses the single path for a target: the one that most hosts have, preferring a stable link to a kernel
/// name.
fn choose<'a>(serial: &'a str, views: DeviceViews<'a>) -> Option<Free<'a>> {
    let merit = |device: &&Device| {
        (
            views.iter().filter(|(_, other)| other.path == device.path).count(),
            device.path.matches('/').count() > 2,
        )
    };
    let device = views.iter().rev().map(|(_, device)| *device).max_by_key(merit)?;
    let hosts: Vec<_> =
        views.iter().filter(|(_, other)| other.path == device.path).map(|(host, _)| *host).collect();
    let elsewhere = views.iter().filter(|(host, _)| !hosts.contains(host)).copied().collect();
    Some(Free { serial, device, hosts, elsewhere })
}
