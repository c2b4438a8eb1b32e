//! A power-off that may have hit the wrong machine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::HostId;

use super::Fencing;

/// How long after an `off` call a device may still switch. A bystander that responds later was not hit.
pub(crate) const MAX_SWITCH_DELAY: Duration = Duration::from_secs(300);

/// The `off` calls for a host that have not been verified yet. They outlast their power run, because a device
/// can switch although its call fails. Only a retry or a later query then reports the host as off.
#[derive(Debug)]
pub(crate) struct UnverifiedSwitch {
    last_call_at: Mono,
    /// The switched devices by name. Each has the time at which a regular check has reported it as off since.
    devices: BTreeMap<String, Option<Mono>>,
    /// The other hosts that were running at one of the calls, and that may have lost their power by it.
    bystanders: BTreeSet<HostId>,
}

impl UnverifiedSwitch {
    pub(crate) fn bystanders(&self) -> &BTreeSet<HostId> {
        &self.bystanders
    }

    pub(crate) fn has_switched(&self, device: &str) -> bool {
        self.devices.contains_key(device)
    }

    /// Records that a device reports the UUID of the fenced host. Returns true if all switched devices now have.
    pub(super) fn device_identified(&mut self, device: &str) -> bool {
        self.devices.remove(device).is_some() && self.devices.is_empty()
    }

    pub(super) fn bystander_heard(&mut self, bystander: &HostId, running_at: Mono) {
        // A slow device can answer a regular check several seconds before it answers the fencing's own query.
        let reports: Option<Vec<Mono>> = self.devices.values().copied().collect();
        let checked_off_at = reports.and_then(|times| times.into_iter().max());

        if running_at >= checked_off_at.unwrap_or(self.last_call_at + MAX_SWITCH_DELAY) {
            self.bystanders.remove(bystander);
        }
    }

    pub(super) fn manager_paused(&mut self, now: Mono) {
        self.last_call_at = now;
        for checked_at in self.devices.values_mut().flatten() {
            *checked_at = now;
        }
    }
}

impl Fencing {
    pub(crate) fn unverified_switch(&self, host: &HostId) -> Option<&UnverifiedSwitch> {
        self.unverified_switches.get(host)
    }

    /// Records that `devices` of a host are being switched off while `bystanders` are running.
    pub(crate) fn note_switch(
        &mut self,
        host: &HostId,
        devices: impl IntoIterator<Item = String>,
        bystanders: BTreeSet<HostId>,
        now: Mono,
    ) {
        let switch = self.unverified_switches.entry(host.clone()).or_insert_with(|| UnverifiedSwitch {
            last_call_at: now,
            devices: BTreeMap::new(),
            bystanders: BTreeSet::new(),
        });
        switch.last_call_at = now;
        switch.devices.extend(devices.into_iter().map(|device| (device, None)));
        switch.bystanders.extend(bystanders);
    }

    /// Records that a regular check has reported a device as off, if a fencing has switched that device.
    pub(crate) fn switched_device_checked_off(&mut self, host: &HostId, device: &str, now: Mono) {
        let switch = self.unverified_switches.get_mut(host);
        if let Some(checked_at) = switch.and_then(|switch| switch.devices.get_mut(device)) {
            checked_at.get_or_insert(now);
        }
    }

    /// Forgets the `off` calls for a host, because they have hit no bystander, or the evidence is stored.
    pub(crate) fn switch_judged(&mut self, host: &HostId) {
        self.unverified_switches.remove(host);
    }
}
