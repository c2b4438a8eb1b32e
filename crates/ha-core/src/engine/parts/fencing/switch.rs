//! A power-off that may have hit the wrong machine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::config::FenceLevel;

use super::Fencing;

/// How long after an `off` call a device may still switch. A bystander that responds later was not hit.
pub(crate) const MAX_SWITCH_DELAY: Duration = Duration::from_secs(300);

/// The `off` calls for a host that have not been verified yet. They outlast their power run and the return of
/// the host, because a device can switch although its call fails. Only a retry or a later query then reports the
/// host as off.
#[derive(Debug)]
pub(crate) struct UnverifiedSwitch {
    last_call_at: Mono,
    /// The switched devices by name.
    devices: BTreeMap<String, SwitchedDevice>,
}

#[derive(Debug)]
struct SwitchedDevice {
    call: OffCall,
    /// When a regular check has first reported the device as off since the call.
    checked_off_at: Option<Mono>,
    /// The other hosts that were running at one of the calls, and that may have lost their power by it.
    bystanders: BTreeSet<HostId>,
}

/// How the manager knows that a device was switched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OffCall {
    Made,
    /// An earlier manager process has called some device of the host, and has not stored which.
    Assumed,
}

impl UnverifiedSwitch {
    pub(crate) fn bystanders(&self) -> BTreeSet<&HostId> {
        self.devices.values().flat_map(|device| &device.bystanders).collect()
    }

    pub(crate) fn has_switched(&self, device: &str) -> bool {
        self.devices.contains_key(device)
    }

    /// Records that a device has powered off no other host. Returns true if that is now known of all switched
    /// devices.
    pub(super) fn clear_device(&mut self, device: &str) -> bool {
        self.devices.remove(device).is_some() && self.devices.is_empty()
    }

    pub(super) fn bystander_heard(&mut self, bystander: &HostId, running_at: Mono) {
        // A slow device can answer a regular check several seconds before it answers the fencing's own query.
        for device in self.devices.values_mut() {
            if running_at >= device.checked_off_at.unwrap_or(self.last_call_at + MAX_SWITCH_DELAY) {
                device.bystanders.remove(bystander);
            }
        }
    }

    pub(super) fn manager_paused(&mut self, now: Mono) {
        self.last_call_at = now;
        for checked_at in self.devices.values_mut().filter_map(|device| device.checked_off_at.as_mut()) {
            *checked_at = now;
        }
    }
}

impl Fencing {
    pub(crate) fn unverified_switch(&self, host: &HostId) -> Option<&UnverifiedSwitch> {
        self.unverified_switches.get(host)
    }

    /// Records that a device of a host is being switched off while `bystanders` are running.
    pub(crate) fn note_switch(
        &mut self,
        host: &HostId,
        device: &str,
        call: OffCall,
        mut bystanders: BTreeSet<HostId>,
        now: Mono,
    ) {
        let switches = self.unverified_switches.entry(host.clone());
        let switch =
            switches.or_insert_with(|| UnverifiedSwitch { last_call_at: now, devices: BTreeMap::new() });
        switch.last_call_at = now;

        bystanders.extend(switch.devices.remove(device).into_iter().flat_map(|earlier| earlier.bystanders));
        switch.devices.insert(device.to_owned(), SwitchedDevice { call, checked_off_at: None, bystanders });
    }

    /// Records that a regular check has reported a device as off, if a fencing has switched that device.
    pub(crate) fn switched_device_checked_off(&mut self, host: &HostId, device: &str, now: Mono) {
        let switch = self.unverified_switches.get_mut(host);
        if let Some(device) = switch.and_then(|switch| switch.devices.get_mut(device)) {
            device.checked_off_at.get_or_insert(now);
        }
    }

    /// Records that a regular check has reported a device and its connected host as on. The device has then not
    /// powered off the bystanders that are absent now. It can still switch late, and hit one of the others.
    pub(crate) fn switched_device_checked_on(
        &mut self,
        host: &HostId,
        device: &str,
        is_connected: impl Fn(&HostId) -> bool,
    ) {
        let switch = self.unverified_switches.get_mut(host);
        if let Some(device) = switch.and_then(|switch| switch.devices.get_mut(device)) {
            device.bystanders.retain(is_connected);
        }
    }

    /// Returns the hosts whose failed `off` calls have hit none of their bystanders.
    pub(crate) fn harmless_switches(&self) -> Vec<HostId> {
        let harmless = self.unverified_switches.iter().filter(|(host, switch)| {
            !self.runs.contains_key(*host)
                && switch.devices.values().all(|device| device.bystanders.is_empty())
        });
        harmless.map(|(host, _)| host.clone()).collect()
    }

    /// Records that a fence level has reported its host as off. The proof rests on this level alone, so it no
    /// longer matters what the devices of other levels may have been asked to do.
    pub(super) fn level_reported_off(&mut self, host: &HostId, level: &FenceLevel) {
        let Some(switch) = self.unverified_switches.get_mut(host) else { return };
        switch.devices.retain(|name, device| {
            device.call == OffCall::Made || level.devices.iter().any(|own| own.name == *name)
        });
    }

    /// Forgets the `off` calls for a host, because they have hit no bystander, or the evidence is stored.
    pub(crate) fn switch_judged(&mut self, host: &HostId) {
        self.unverified_switches.remove(host);
    }
}
