//! The agents' reports about the multi-mount protection of disks. The reports are not stored, so each manager
//! process requests them again.

use std::collections::BTreeMap;

use coordinatool_base::time::Wall;
use coordinatool_ha_api::ids::{GroupId, HostId};
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::multi_mount::{Disk, Protection};

/// The hostid that ZFS uses on a host.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Hostid {
    /// 0 if the host has no hostid.
    pub value: u32,
    pub since: Wall,
}

#[derive(Debug, Default)]
pub(crate) struct Protections {
    /// Since when each disk is known to be unprotected. The key includes the group, because groups on
    /// different hosts can use one name for different disks.
    unprotected: BTreeMap<(GroupId, Disk), Wall>,
    hostids: BTreeMap<HostId, Hostid>,
}

/// Read-only accessors.
impl Protections {
    pub(crate) fn unprotected(&self) -> &BTreeMap<(GroupId, Disk), Wall> {
        &self.unprotected
    }

    pub(crate) fn hostids(&self) -> &BTreeMap<HostId, Hostid> {
        &self.hostids
    }
}

/// State transitions.
impl Protections {
    /// Forgets removed groups and hosts.
    pub(crate) fn configure(&mut self, config: &Config) {
        self.unprotected.retain(|(group, _), _| config.groups.contains_key(group));
        self.hostids.retain(|host, _| config.hosts.contains_key(host));
    }

    pub(crate) fn disk_read(&mut self, group: GroupId, disk: Disk, protection: Protection, now: Wall) {
        match protection {
            Protection::On => {
                self.unprotected.remove(&(group, disk));
            }
            Protection::Off => {
                self.unprotected.entry((group, disk)).or_insert(now);
            }
        }
    }

    /// Stores a host's hostid. `value` is `None` if ZFS is not loaded, for example just after a boot. The
    /// previous hostid is then kept.
    pub(crate) fn hostid_read(&mut self, host: &HostId, value: Option<u32>, now: Wall) {
        let Some(value) = value else { return };
        if self.hostids.get(host).is_none_or(|known| known.value != value) {
            self.hostids.insert(host.clone(), Hostid { value, since: now });
        }
    }
}
