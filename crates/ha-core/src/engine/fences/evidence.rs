//! Applies evidence against fence devices and off-proofs ([`crate::engine::view::fence_trust`]).
//!
//! New evidence must also withdraw the conclusions that were drawn before it. Each function here that adds
//! evidence therefore ends the off-proof that rests on the refuted source.

use std::collections::BTreeMap;

use coordinatool_base::time::Now;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_model::fencing::Verdict;
use coordinatool_ha_model::state::{DeviceDistrust, FenceAction, Record, WrongMachine, device_distrust};

use crate::engine::machine::Engine;
use crate::engine::parts::fencing::PowerRun;
use crate::engine::parts::hosts::OffEvidence;

/// Evidence against fence devices.
impl Engine {
    /// Stops using the fence devices that the configuration in force has for several hosts.
    pub(super) fn find_shared_devices(&mut self, now: Now) {
        for host in self.fencing.configure(&self.config) {
            self.withdraw_device_reports(now, &host, "another host has the same fence device");
        }
    }

    /// Stops trusting the fence devices of a host until an operator runs `ctool ha reset`.
    pub(super) fn distrust_fence_devices(&mut self, now: Now, host: &HostId, why: &str) {
        if self.state.distrusted.get(host).is_some_and(|known| known == why) {
            return;
        }

        self.state.record(Record::Distrusted { host: host.clone(), device: None, why: why.to_owned() });
        self.record_host_event(now, EventKind::FenceFailed, host, why);
        self.withdraw_device_reports(now, host, why);
        self.forget_ended_boots(now, host);

        // A check can show which device is wrong. That evidence outlasts a reset.
        self.check_devices_soon(now, host);
    }

    /// Stops using the fence level of a device that has reported a running host as off.
    pub(super) fn distrust_lying_device(&mut self, now: Now, host: &HostId, name: &str) {
        // A reset has not repaired this device, so a single good report must not be enough later.
        self.fencing.stop_awaiting_on_report(host, name);
        if self.view().evidence_against(host, name).is_some() {
            return;
        }

        let why = format!(
            "fence device {name} reports the host as off although it is running, so the device is no longer \
             used; check its plug or host name setting"
        );
        self.state.record(DeviceDistrust::Device { device: name, why: &why }.record(host));
        self.record_host_event(now, EventKind::FenceDevice, host, &why);

        if self.view().trusted_fence_levels(host).is_empty() {
            self.state.record(DeviceDistrust::EveryLevel { why: &why }.record(host));
            self.record_host_event(now, EventKind::FenceFailed, host, &why);
            self.check_devices_soon(now, host);
        }
        self.withdraw_device_reports(now, host, &why);
    }

    /// Stops using the fence level of a device that has reported the UUID of another machine.
    pub(super) fn distrust_wrong_machine(&mut self, now: Now, host: &HostId, wrong: WrongMachine<'_>) {
        if self.view().controls_wrong_machine(host, wrong.device) {
            return;
        }

        for record in wrong.records(host) {
            self.state.record(record);
        }
        self.record_host_event(now, EventKind::FenceDevice, host, wrong.why);
        self.withdraw_device_reports(now, host, wrong.why);
    }

    /// Uses a distrusted device again, because it has passed the check that it had failed. `result` continues a
    /// sentence about the device.
    pub(super) fn trust_device_again(&mut self, now: Now, host: &HostId, name: &str, result: &str) {
        // Only a reset removes stored distrust, and it also removes fencings and confirmations. If the host has
        // any of these, leave the reset to the operator.
        let mut attempts = self.state.fence_attempts(host).iter();
        if attempts.any(|attempt| attempt.is(FenceAction::Off) || attempt.is(FenceAction::Confirm)) {
            return;
        }

        // The host has a usable level again, so the evidence against every level ends too.
        let against_others = device_distrust(&self.state, host)
            .filter(|entry| entry.device().is_some_and(|device| device != name));
        let mut kept: Vec<Record> = against_others.map(|entry| entry.record(host)).collect();
        if let Some(why) = self.state.distrusted.get(host) {
            kept.push(Record::Distrusted { host: host.clone(), device: None, why: why.clone() });
        }

        self.fencing.stop_awaiting_on_report(host, name);
        self.state.record(Record::Reset { host: host.clone() });
        for record in kept {
            self.state.record(record);
        }
        self.record_host_event(now, EventKind::FenceDevice, host, format!("fence device {name} {result}"));
        self.groups.mark_groups_of_host(host);
    }

    /// Discards each report of a host's fence devices that has become a proof, or is about to become one. The
    /// devices that are still trusted can be queried again.
    fn withdraw_device_reports(&mut self, now: Now, host: &HostId, why: &str) {
        if self.fencing.runs().get(host).is_some_and(PowerRun::is_verifying) {
            self.power_run_finished(now, host, Verdict::Failed(why.to_owned()));
        }
        self.abandon_silence(now, host, why);

        let proof = self.hosts.get(host).and_then(|entry| entry.off_proof.as_ref());
        if proof.is_some_and(|proof| proof.evidence == OffEvidence::FenceDevice) {
            self.hosts.refute_off_proof(host);
            self.assess_host(now, host);
        }
        self.groups.mark_groups_of_host(host);
    }
}

/// Evidence from disks.
impl Engine {
    /// Withdraws all proofs about the absent hosts of a resource whose disk has refused a start. One of them may
    /// be using the disk, and then also has its other targets mounted.
    ///
    /// The disk names its user, but that is a kernel's host name, which need not be unique or match the
    /// configuration.
    pub(in crate::engine) fn doubt_absent_hosts_of(&mut self, now: Now, resource: &ResourceId) {
        for host in self.absent_candidates(resource) {
            self.fencing.suspect_of_using_disk(host.clone(), resource.clone());
            self.clear_confirmation(&host);
            self.abandon_silence(now, &host, "a disk of the host is in use");

            if let Some(evidence) = self.hosts.refute_off_proof(&host) {
                let text =
                    format!("the host was considered off ({evidence}), but the disk of {resource} is in use");
                self.record_host_event(now, EventKind::Power, &host, text);
            }
            self.assess_host(now, &host);
            self.groups.mark_groups_of_host(&host);
        }
    }

    /// Restores the doubts that the stored refusals of disks imply. A stored confirmation stays valid, because
    /// a refusal removes the confirmations that precede it.
    pub(super) fn recover_disk_doubts(&mut self) {
        for resource in self.state.failures.keys() {
            let Some(refusal) = self.view().disk_refusal(resource) else { continue };
            let mut hosts = self.absent_candidates(resource);
            hosts.retain(|host| *host != refusal.host);

            for host in hosts {
                self.fencing.suspect_of_using_disk(host, resource.clone());
            }
        }
    }

    fn absent_candidates(&self, resource: &ResourceId) -> Vec<HostId> {
        let candidates: Vec<&HostId> = match self.resources.definition_of(resource) {
            Some((definition, _)) => self
                .resources
                .same_resource(definition)
                .flat_map(|(_, same)| same.candidates.keys())
                .collect(),
            // Removing a resource from the configuration does not dismiss the evidence of its disk.
            None => {
                let stored = self.stored_identity_of(resource).and_then(|it| self.state.candidates.get(it));
                stored.into_iter().flat_map(BTreeMap::keys).collect()
            }
        };
        candidates.into_iter().filter(|host| !self.hosts.is_up(host)).cloned().collect()
    }
}
