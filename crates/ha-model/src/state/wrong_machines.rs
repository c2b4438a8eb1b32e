//! The stored evidence that a fence device controls another machine than its host.
//!
//! `ctool ha reset` does not dismiss this evidence, so it must be told apart from other distrust. The format of
//! records is published and has no field for that. The evidence is therefore a second entry in
//! [`State::distrusted_devices`], whose key names no device.

use coordinatool_ha_api::ids::HostId;

use super::{Record, State};

const KEY_PREFIX: &str = "wrong-machine:";

/// A fence device that has reported the UUID of another machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrongMachine<'a> {
    pub device: &'a str,
    /// The UUID that the device should have reported. With it, the check can be repeated while the host is
    /// down.
    pub host_uuid: &'a str,
    pub why: &'a str,
}

impl<'a> WrongMachine<'a> {
    /// Parses an entry of [`State::distrusted_devices`]. Returns `None` for the entry of a device itself.
    pub fn from_entry(key: &'a str, why: &'a str) -> Option<Self> {
        let (host_uuid, device) = key.strip_prefix(KEY_PREFIX)?.split_once(':')?;
        Some(Self { device, host_uuid, why })
    }

    /// Returns the records that store this evidence. Managers of all versions respect the first one.
    pub fn records(self, host: &HostId) -> [Record; 2] {
        let Self { device, host_uuid, why } = self;
        [device.to_owned(), format!("{KEY_PREFIX}{host_uuid}:{device}")].map(|key| Record::Distrusted {
            host: host.clone(),
            device: Some(key),
            why: why.to_owned(),
        })
    }
}

/// Returns the fence devices of a host that are known to control another machine.
pub fn wrong_machines<'a>(
    state: &'a State,
    host: &HostId,
) -> impl Iterator<Item = WrongMachine<'a>> + use<'a> {
    let entries = state.distrusted_devices.get(host).into_iter().flatten();
    entries.filter_map(|(key, why)| WrongMachine::from_entry(key, why))
}
