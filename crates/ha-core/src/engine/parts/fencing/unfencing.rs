//! The progress of an unfencing, and which fence agents need one.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinatool_ha_api::ids::BootId;
use coordinatool_ha_model::config::{FenceDevice, FenceLevel};
use coordinatool_ha_model::fencing::DeviceAnswer;

use super::Fencing;

/// Whether a fence agent must unfence a host that joins. The fence agent's metadata is queried only once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UnfencingNeed {
    /// The first call of the fence agent is running. Its answer will show whether the agent needs unfencing.
    Querying,
    Yes,
    No,
}

/// Calls the devices of a host one after the other.
#[derive(Debug, Clone)]
pub(crate) struct Unfencing {
    levels: Vec<FenceLevel>,
    boot: Option<BootId>,
    devices: Vec<Arc<FenceDevice>>,
    next: usize,
    failed: Vec<String>,
}

impl Unfencing {
    pub(crate) fn new(levels: Vec<FenceLevel>, boot: Option<BootId>, devices: Vec<Arc<FenceDevice>>) -> Self {
        Self { levels, boot, devices, next: 0, failed: Vec::new() }
    }

    /// The errors of all devices that failed.
    pub(crate) fn failure(&self) -> Option<String> {
        if self.failed.is_empty() { None } else { Some(self.failed.join("; ")) }
    }

    /// Returns the boot id of the host that was unfenced. Returns `None` if the host's fence devices have
    /// changed since this unfencing began.
    pub(crate) fn unfenced_boot(&self, levels: &[FenceLevel]) -> Option<BootId> {
        if self.levels == levels { self.boot.clone() } else { None }
    }

    /// Takes the answer of the previous device, and returns the next device to call.
    pub(super) fn step(
        &mut self,
        answer: Option<DeviceAnswer>,
        needs: &mut BTreeMap<String, UnfencingNeed>,
    ) -> Option<Arc<FenceDevice>> {
        if let Some(answer) = answer
            && let Some(device) = self.next.checked_sub(1).and_then(|last| self.devices.get(last))
        {
            let need =
                if answer == DeviceAnswer::Unsupported { UnfencingNeed::No } else { UnfencingNeed::Yes };
            needs.insert(device.agent.clone(), need);
            match answer {
                DeviceAnswer::Unsupported | DeviceAnswer::Done => {}
                DeviceAnswer::Failed(why) => self.failed.push(format!("{}: {why}", device.name)),
                _ => self.failed.push(format!("{} is not responding", device.name)),
            }
        }
        let device = self.devices.get(self.next)?.clone();
        self.next += 1;
        Some(device)
    }
}

impl Fencing {
    /// Returns the devices whose fence agents need unfencing or have not been queried yet.
    pub(crate) fn devices_to_unfence(&self, levels: &[FenceLevel]) -> Vec<Arc<FenceDevice>> {
        let devices = levels.iter().flat_map(|level| &level.devices);
        devices.filter(|device| self.need_of(device) != Some(UnfencingNeed::No)).cloned().collect()
    }

    /// Returns true if the fence agent of any device in `unfencing` requires unfencing.
    pub(crate) fn was_needed(&self, unfencing: &Unfencing) -> bool {
        unfencing.devices.iter().any(|device| self.need_of(device) == Some(UnfencingNeed::Yes))
    }

    /// Reserves the first call of each fence agent, which shows whether that agent needs unfencing. Returns
    /// false if such a call is already running for another host, because its answer may make this unfencing
    /// unnecessary.
    pub(crate) fn try_reserve_first_calls(&mut self, devices: &[Arc<FenceDevice>]) -> bool {
        if devices.iter().any(|device| self.need_of(device) == Some(UnfencingNeed::Querying)) {
            return false;
        }
        for device in devices {
            self.unfencing_needs.entry(device.agent.clone()).or_insert(UnfencingNeed::Querying);
        }
        true
    }

    /// Forgets the running calls that determine whether a fence agent needs unfencing. Call this when an
    /// unfencing is aborted, because its calls will not be answered.
    pub(crate) fn clear_unfencing_queries(&mut self) {
        self.unfencing_needs.retain(|_, need| *need != UnfencingNeed::Querying);
    }

    /// Forgets which fence agents need unfencing. The agents may have been replaced, so they must be queried
    /// again.
    pub(crate) fn forget_agent_needs(&mut self) {
        self.unfencing_needs.retain(|_, need| *need == UnfencingNeed::Querying);
    }

    fn need_of(&self, device: &FenceDevice) -> Option<UnfencingNeed> {
        self.unfencing_needs.get(&device.agent).copied()
    }
}
