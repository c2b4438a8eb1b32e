//! The evidence against fence devices and off-proofs that is derived from other facts, and so is not stored.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_model::config::{Config, SharedFenceDevice, shared_fence_devices_by_host};

use super::Fencing;

#[derive(Debug, Default)]
pub(super) struct Doubts {
    /// The devices of each host that the configuration has for another host too.
    shared_devices: BTreeMap<HostId, Vec<SharedFenceDevice>>,
    /// For each host, the resources whose disks have refused a start since the host was last connected. The
    /// host may be the user of these disks.
    refused_resources: BTreeMap<HostId, BTreeSet<ResourceId>>,
    /// For each host, the devices that have reported it as off while it was running, and that an operator has
    /// reset since. Each is used again once its level reports the host as on.
    reset_devices: BTreeMap<HostId, BTreeSet<String>>,
}

impl Doubts {
    pub(super) fn forget_refusals_of(&mut self, host: &HostId) {
        self.refused_resources.remove(host);
    }

    pub(super) fn forget_reset_of(&mut self, host: &HostId) {
        self.reset_devices.remove(host);
    }
}

impl Fencing {
    pub(crate) fn shared_devices(&self, host: &HostId) -> &[SharedFenceDevice] {
        self.doubts.shared_devices.get(host).map_or(&[], Vec::as_slice)
    }

    /// The refusals may have been cleared since.
    pub(crate) fn refused_resources(&self, host: &HostId) -> impl Iterator<Item = &ResourceId> + use<'_> {
        self.doubts.refused_resources.get(host).into_iter().flatten()
    }

    /// Returns true if a distrusted device was reset, and only has to report its host as on.
    pub(crate) fn awaits_on_report(&self, host: &HostId, device: &str) -> bool {
        self.doubts.reset_devices.get(host).is_some_and(|devices| devices.contains(device))
    }

    pub(crate) fn devices_reset(&mut self, host: &HostId, devices: BTreeSet<String>) {
        self.doubts.reset_devices.insert(host.clone(), devices);
    }

    pub(crate) fn stop_awaiting_on_report(&mut self, host: &HostId, device: &str) {
        if let Some(devices) = self.doubts.reset_devices.get_mut(host) {
            devices.remove(device);
        }
    }

    /// Finds the shared devices of a new configuration. Returns the hosts that have a newly shared device.
    pub(crate) fn configure(&mut self, config: &Config) -> Vec<HostId> {
        let shared = shared_fence_devices_by_host(config);
        let changed = shared.iter().filter(|(host, devices)| self.shared_devices(host) != *devices);
        let hosts = changed.map(|(host, _)| host.clone()).collect();

        self.doubts.shared_devices = shared;
        hosts
    }

    /// Records that a host which is not connected may be using the disk of a resource.
    pub(crate) fn suspect_of_using_disk(&mut self, host: HostId, resource: ResourceId) {
        self.doubts.refused_resources.entry(host).or_default().insert(resource);
    }
}
