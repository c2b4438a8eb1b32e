//! Merges the block devices of all servers into volumes, so that a shared device is listed only once.

use std::collections::{BTreeMap, HashMap};

use coordinatool_ha_api::file_system::device::{Device, HostSurvey, Signature, Surveys, why_not_free};
use coordinatool_ha_api::file_system::status::FileSystemStatus;
use coordinatool_ha_api::ids::HostId;

#[derive(Debug, Default)]
pub(crate) struct Volume<'a> {
    pub serial: Option<&'a str>,
    /// Each host that sees the volume, with that host's view of the device. Never empty.
    pub seen: Vec<(&'a HostId, &'a Device)>,
    /// The file system and target that the volume holds or is planned to hold.
    pub target: Option<(&'a str, &'a str)>,
}

impl Volume<'_> {
    pub(crate) fn signature(&self) -> Option<&Signature> {
        self.seen.iter().find_map(|(_, device)| device.signature.as_ref())
    }

    /// Returns each host that uses the volume, with a description of the use.
    pub(crate) fn uses(&self) -> impl Iterator<Item = (&HostId, &str)> {
        self.seen.iter().filter_map(|(host, device)| Some((*host, device.in_use.as_deref()?)))
    }

    /// Returns whether the volume can become a target. It needs a serial number, because otherwise it is
    /// unknown which other hosts see it.
    pub(crate) fn is_free(&self) -> bool {
        self.serial.is_some() && self.target.is_none() && why_not_free(&self.seen).is_none()
    }
}

/// The key that identifies a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Identity<'a> {
    Serial(&'a str),
    /// A host and the device's path on that host.
    Path(&'a str, &'a str),
}

/// Returns the volumes sorted by serial number. Those without a serial number come last.
pub(crate) fn find<'a>(surveys: &'a Surveys, systems: &'a [FileSystemStatus]) -> Vec<Volume<'a>> {
    let mut targets = HashMap::new();
    for (system, target) in
        systems.iter().flat_map(|system| system.targets.iter().map(move |one| (system, one)))
    {
        let paths = target.hosts.iter().map(|host| Identity::Path(host.as_str(), &target.device));
        let identities =
            target.serial.as_deref().map_or_else(|| paths.collect(), |serial| vec![Identity::Serial(serial)]);
        targets.extend(identities.into_iter().map(|identity| (identity, (&*system.name, &*target.name))));
    }
    let mut volumes: BTreeMap<_, Volume<'_>> = BTreeMap::new();
    for HostSurvey { host, survey, .. } in &surveys.hosts {
        for device in survey.iter().flat_map(|survey| &survey.devices) {
            let serial = device.serial.as_deref();
            let path = Identity::Path(host.as_str(), &device.path);
            let identity = serial.map_or(path, Identity::Serial);
            let volume = volumes.entry(identity).or_insert_with(|| Volume { serial, ..Volume::default() });
            volume.seen.push((host, device));
            volume.target = volume.target.or(targets.get(&identity).or(targets.get(&path)).copied());
        }
    }
    volumes.into_values().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_device_is_listed_once_and_is_free_only_if_free_on_every_host() {
        let device = |serial: &str, path: &str| {
            json!({"serial": (!serial.is_empty()).then_some(serial),
            "path": path, "size": 1 << 30})
        };
        let used = json!({"serial": "used", "path": "/b", "size": 1 << 30, "in_use": "held by md0"});
        let written = json!({"serial": "written", "path": "/w", "size": 1 << 30, "signature": {"kind": "xfs",
            "label": ""}});
        let surveys: Surveys = from_value(json!({"hosts": [
            {"host": "a", "survey": {"devices": [
                device("free", "/a"), device("used", "/b"), device("", "/c"), device("drafted", "/d"),
                    device("imported", "/i"),
            ]}},
            {"host": "b", "survey": {"devices": [device("free", "/x"), used, device("", "/c"), written,
                device("other", "/i")]}},
            {"host": "c", "error": "it is not connected"},
        ]}))
        .unwrap();
        let target = |name, serial: Option<&str>, device| {
            json!({"name": name, "role": "ost", "state": "new",
            "hosts": ["a"], "device": device, "serial": serial, "mountpoint": ""})
        };
        let targets = [target("fs-OST0000", Some("drafted"), "/a"), target("fs-OST0001", None, "/i")];
        let systems: Vec<FileSystemStatus> =
            from_value(json!([{"name": "fs", "configured": false, "targets": targets}])).unwrap();
        let shown = |volume: &Volume<'_>| {
            let hosts: String = volume.seen.iter().map(|(host, _)| host.as_str()).collect();
            let what =
                volume.target.map_or(if volume.is_free() { "free" } else { "taken" }, |(_, name)| name);
            format!("{} {hosts} {what}", volume.serial.unwrap_or("-"))
        };
        assert_eq!(
            find(&surveys, &systems).iter().map(shown).collect::<Vec<_>>().join(", "),
            "drafted a fs-OST0000, free ab free, imported a fs-OST0001, other b free, used ab taken, \
             written b taken, - a taken, - b taken"
        );
    }
}
