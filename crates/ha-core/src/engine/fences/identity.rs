//! Checks that each fence device controls the machine of its host, by comparing their UUIDs.

use coordinatool_base::time::Now;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer, same_machine};
use coordinatool_ha_model::state::{WrongMachine, wrong_machines};

use crate::engine::machine::Engine;
use crate::engine::parts::fencing::{CallOrigin, DeviceSlot, Fencing, MachineIdentity};

impl Engine {
    /// Queries each fence device of a host for the UUID of the machine that it controls.
    pub(super) fn query_machine_uuids(&mut self, host: &HostId) {
        self.query_uuids_of(host, |_, _| true);
    }

    /// Repeats the queries that have failed, or that have shown another machine.
    pub(super) fn repeat_open_uuid_queries(&mut self, host: &HostId) {
        self.query_uuids_of(host, |fencing, name| {
            matches!(
                fencing.machine_identity(host, name),
                MachineIdentity::Unknown | MachineIdentity::OtherMachine
            )
        });
    }

    /// Queries the devices that `is_wanted` selects by their name.
    pub(super) fn query_uuids_of(&mut self, host: &HostId, is_wanted: impl Fn(&Fencing, &str) -> bool) {
        if self.expected_uuid(host).is_none() {
            return;
        }

        for (slot, device) in self.devices_of(host) {
            if is_wanted(&self.fencing, &device.name) {
                self.check_device(CallOrigin::Identify(host.clone(), slot), device, DeviceAction::Identify);
            }
        }
    }

    /// Returns the UUID that the host's agent has reported, to this manager process or to an earlier one.
    fn expected_uuid(&self, host: &HostId) -> Option<&str> {
        self.reported_uuid(host).or_else(|| Some(wrong_machines(&self.state, host).next()?.host_uuid))
    }

    fn reported_uuid(&self, host: &HostId) -> Option<&str> {
        self.hosts.get(host)?.agent.as_ref()?.system_uuid.as_deref()
    }

    /// Handles a device's answer to a query for its UUID.
    pub(super) fn machine_identified(
        &mut self,
        now: Now,
        host: &HostId,
        slot: DeviceSlot,
        answer: &DeviceAnswer,
    ) {
        let device = self.device_name(host, slot);
        let Some(host_uuid) = self.expected_uuid(host).map(str::to_owned) else { return };

        let identity = match answer {
            DeviceAnswer::Uuid(uuid) => match same_machine(&host_uuid, uuid) {
                Some(true) => MachineIdentity::OwnMachine,
                Some(false) => MachineIdentity::OtherMachine,
                None => MachineIdentity::Unsupported,
            },
            DeviceAnswer::Unsupported => MachineIdentity::Unsupported,
            _ => MachineIdentity::Unknown,
        };
        self.fencing.machine_identified(host, &device, identity);

        match (identity, answer) {
            (MachineIdentity::OtherMachine, DeviceAnswer::Uuid(uuid)) => {
                let why = format!(
                    "fence device {device} controls a different machine: it reports UUID {uuid}, but {host} has \
                     UUID {host_uuid}; correct the address of the device"
                );
                self.distrust_wrong_machine(
                    now,
                    host,
                    WrongMachine { device: &device, host_uuid: &host_uuid, why: &why },
                );
            }
            (MachineIdentity::OwnMachine, _) => {
                if self.view().controls_wrong_machine(host, &device) {
                    self.trust_device_again(now, host, &device, "now reports the UUID of this host");
                }
                if self.is_unique_uuid(host, &host_uuid) {
                    self.fencing.switched_device_identified(host, &device);
                }
            }
            _ => {}
        }
        self.await_bystanders(now, host);
    }

    /// Returns false if another host has the same UUID. Some vendors give all their machines the same one.
    fn is_unique_uuid(&self, host: &HostId, uuid: &str) -> bool {
        let others = self.hosts.keys().filter(|other| *other != host);
        others
            .filter_map(|other| self.reported_uuid(other))
            .all(|other| same_machine(uuid, other) != Some(true))
    }
}
