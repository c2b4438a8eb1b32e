//! The kinds of stored evidence against fence devices.
//!
//! Different checks refute different evidence, so the kinds must be told apart. The format of records is published
//! and has no field for that. The further kinds are therefore entries of [`State::distrusted_devices`] whose keys
//! name no device.

use coordinatool_ha_api::ids::HostId;

use super::{Record, State};

const WRONG_MACHINE_PREFIX: &str = "wrong-machine:";
const EVERY_LEVEL_KEY: &str = "false-report:every-level";

/// One entry of [`State::distrusted_devices`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeviceDistrust<'a> {
    /// The device is not used. Managers of all versions respect this entry.
    Device {
        device: &'a str,
        why: &'a str,
    },
    WrongMachine(WrongMachine<'a>),
    /// The last usable fence level has reported the running host as off. Devices that a reload adds inherit this.
    EveryLevel {
        why: &'a str,
    },
}

/// A fence device that has reported the UUID of another machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrongMachine<'a> {
    pub device: &'a str,
    /// The UUID that the device should have reported. With it, the check can be repeated while the host is
    /// down.
    pub host_uuid: &'a str,
    pub why: &'a str,
}

impl<'a> DeviceDistrust<'a> {
    fn from_entry(key: &'a str, why: &'a str) -> Self {
        match key.strip_prefix(WRONG_MACHINE_PREFIX).and_then(|rest| rest.split_once(':')) {
            Some((host_uuid, device)) => Self::WrongMachine(WrongMachine { device, host_uuid, why }),
            None if key == EVERY_LEVEL_KEY => Self::EveryLevel { why },
            None => Self::Device { device: key, why },
        }
    }

    /// Returns the name of the device, or `None` if the evidence concerns all devices of the host.
    pub fn device(self) -> Option<&'a str> {
        match self {
            Self::Device { device, .. } | Self::WrongMachine(WrongMachine { device, .. }) => Some(device),
            Self::EveryLevel { .. } => None,
        }
    }

    pub fn why(self) -> &'a str {
        match self {
            Self::Device { why, .. }
            | Self::WrongMachine(WrongMachine { why, .. })
            | Self::EveryLevel { why } => why,
        }
    }

    pub fn record(self, host: &HostId) -> Record {
        let key = match self {
            Self::Device { device, .. } => device.to_owned(),
            Self::WrongMachine(WrongMachine { device, host_uuid, .. }) => {
                format!("{WRONG_MACHINE_PREFIX}{host_uuid}:{device}")
            }
            Self::EveryLevel { .. } => EVERY_LEVEL_KEY.to_owned(),
        };
        Record::Distrusted { host: host.clone(), device: Some(key), why: self.why().to_owned() }
    }
}

impl WrongMachine<'_> {
    /// Returns the records that store this evidence. The first one is for older managers.
    pub fn records(self, host: &HostId) -> [Record; 2] {
        [DeviceDistrust::Device { device: self.device, why: self.why }, DeviceDistrust::WrongMachine(self)]
            .map(|entry| entry.record(host))
    }
}

/// Returns the stored evidence against the fence devices of a host.
pub fn device_distrust<'a>(
    state: &'a State,
    host: &HostId,
) -> impl Iterator<Item = DeviceDistrust<'a>> + use<'a> {
    let entries = state.distrusted_devices.get(host).into_iter().flatten();
    entries.map(|(key, why)| DeviceDistrust::from_entry(key, why))
}

/// Returns the fence devices of a host that are known to control another machine.
pub fn wrong_machines<'a>(
    state: &'a State,
    host: &HostId,
) -> impl Iterator<Item = WrongMachine<'a>> + use<'a> {
    device_distrust(state, host).filter_map(|entry| match entry {
        DeviceDistrust::WrongMachine(wrong) => Some(wrong),
        DeviceDistrust::Device { .. } | DeviceDistrust::EveryLevel { .. } => None,
    })
}
