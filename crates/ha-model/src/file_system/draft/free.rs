//! Which devices of a site are free.

use std::collections::{BTreeMap, BTreeSet};

use crate::file_system::device::{Device, Signature};
use crate::file_system::site::Site;
use crate::ids::HostId;
use crate::storage;

/// `ldiskfs_make_lustre` in `lustre/utils/libmount_utils_ldiskfs.c` refuses less. In bytes.
const SMALLEST: u64 = 32_384 << 10;

/// One device as each host sees it.
type Sights<'a> = Vec<(&'a HostId, &'a Device)>;

/// A device that may be formatted.
pub(super) struct Free<'a> {
    pub serial: &'a str,
    pub device: &'a Device,
    /// Those that see it by that path, in the order of the configuration.
    pub hosts: Vec<&'a HostId>,
    /// Those that have another path to it.
    pub elsewhere: Sights<'a>,
}

/// The free devices that the `wanted` hosts see, and a line for each of their others. What any host says of a device counts.
pub(super) fn find<'a>(site: Site<'a>, wanted: impl Fn(&HostId) -> bool) -> (Vec<Free<'a>>, Vec<String>) {
    let mut all: BTreeMap<&str, Sights<'a>> = BTreeMap::new();
    let mut passed: BTreeMap<(&str, String), BTreeSet<&str>> = BTreeMap::new();
    let mut pass = |sights: &[(&'a HostId, &'a Device)], why: String| {
        for (host, device) in sights.iter().filter(|(host, _)| wanted(host)) {
            passed.entry((&device.path, why.clone())).or_default().insert(host.as_str());
        }
    };
    for (host, device) in
        site.answers().flat_map(|(host, survey)| survey.devices.iter().map(move |device| (host, device)))
    {
        match &device.serial {
            Some(serial) => all.entry(serial).or_default().push((host, device)),
            None => pass(&[(host, device)], "it has no serial".to_owned()),
        }
    }
    let targets = site.config.file_systems.values().flat_map(|system| &system.targets);
    let serials: BTreeMap<&str, &str> =
        targets.filter_map(|target| Some((target.serial.as_deref()?, &*target.name))).collect();
    // One path is one resource, whatever the host.
    let resources = site.config.resources.values();
    let mut paths: BTreeMap<&str, String> = resources
        .filter_map(|resource| Some((storage::device(&resource.spec)?, resource.spec.id.to_string())))
        .collect();
    let mut free = Vec::new();
    for (serial, sights) in all {
        let of_target = serials.get(serial).map(|name| format!("it is {name}"));
        let of_path = || sights.iter().find_map(|(_, device)| paths.get(&*device.path));
        let why = of_target
            .or_else(|| why_not(&sights))
            .or_else(|| Some(format!("its path is taken by {}", of_path()?)));
        if let Some(why) = why {
            pass(&sights, why);
        } else if let Some(found) =
            choose(serial, sights.into_iter().filter(|(host, _)| wanted(host)).collect())
        {
            paths.insert(&found.device.path, format!("the device {serial}"));
            free.push(found);
        }
    }
    let line = |((path, why), hosts): (_, BTreeSet<&str>)| {
        format!("{path} on {}: {why}", Vec::from_iter(hosts).join(", "))
    };
    (free, passed.into_iter().map(line).collect())
}

/// Why a device cannot be formatted, by what each host that sees it says.
pub fn why_not(sights: &[(&HostId, &Device)]) -> Option<String> {
    let size = sights.first()?.1.size;
    let used = sights
        .iter()
        .find_map(|(host, device)| Some(format!("in use on {host} ({})", device.in_use.as_ref()?)));
    let written = || {
        let found = sights.iter().find_map(|(_, device)| device.signature.as_ref())?;
        let hint = " (it is free when its first MiB is zeros)";
        Some(format!("it holds {found}{}", if found.kind == Signature::UNKNOWN { hint } else { "" }))
    };
    let differs = sights.iter().any(|(_, device)| device.size != size);
    used.or_else(written)
        .or_else(|| differs.then(|| "devices of different sizes have its serial".to_owned()))
        .or_else(|| (size < SMALLEST).then(|| "it is too small".to_owned()))
}

/// A target has one path: that which most hosts have, and rather a link than a name of the kernel.
fn choose<'a>(serial: &'a str, sights: Sights<'a>) -> Option<Free<'a>> {
    let merit = |device: &&Device| {
        (
            sights.iter().filter(|(_, other)| other.path == device.path).count(),
            device.path.matches('/').count() > 2,
        )
    };
    let device = sights.iter().rev().map(|(_, device)| *device).max_by_key(merit)?;
    let hosts: Vec<_> =
        sights.iter().filter(|(_, other)| other.path == device.path).map(|(host, _)| *host).collect();
    let elsewhere = sights.iter().filter(|(host, _)| !hosts.contains(host)).copied().collect();
    Some(Free { serial, device, hosts, elsewhere })
}
