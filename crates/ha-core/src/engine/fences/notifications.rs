//! The events of the rest of the engine that concern the fencing. Each function here is the only entry point for
//! its event.

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::{BootId, HostId};
use coordinatool_ha_model::config::Config;

use super::off_proofs::SignOfLife;
use crate::engine::machine::Engine;
use crate::engine::parts::hosts::OffEvidence;

impl Engine {
    /// Handles a response from a host's address. This refutes a report or a proof that the host is off, if
    /// the connection attempt began after it.
    pub(in crate::engine) fn kernel_answered(&mut self, now: Now, id: &HostId) {
        let Some(host) = self.hosts.get(id) else { return };
        if self
            .fencing
            .of(id)
            .awaited_silence
            .is_some_and(|silence| host.connect_began > silence.tolerate_until)
        {
            return self.reject_off_report(now, id, SignOfLife::KernelResponse);
        }
        if host.off_proof.as_ref().is_some_and(|off| host.connect_began > off.obtained_at) {
            self.handle_host_on(now, id, "but its address is responding");
        }
    }

    /// Handles a refused connection. It shows that the host is on, and that it is silent because its agent has
    /// exited.
    pub(in crate::engine) fn connection_refused(&mut self, now: Now, id: &HostId) {
        let Some(host) = self.hosts.get(id) else { return };
        self.bystander_responded(now, id, host.connect_began);
    }

    /// Revokes the off-proof of a host whose agent responds. If the host has not rebooted, the proof was
    /// false, and its fence devices are distrusted.
    pub(in crate::engine) fn handle_reported_boot(&mut self, now: Now, id: &HostId, boot: &BootId) {
        if let Some(refuted) = self.hosts.boot_reported(id, boot) {
            if refuted.same_boot {
                let text = format!(
                    "the host was considered off ({}), but it reconnected without having rebooted",
                    refuted.evidence
                );
                self.distrust_fence_devices(now, id, &text);
            }
            self.groups.mark_groups_of_host(id);
        }
        if self.is_ended_boot(id, boot) && !self.state.distrusted.contains_key(id) {
            self.distrust_fence_devices(
                now,
                id,
                "the host was fenced, but it reconnected without having rebooted",
            );
        }
        self.forget_ended_boots(now, id);
        self.clear_confirmation(id);
    }

    /// Handles any message from a host's agent, which refutes each earlier report that the host is off.
    pub(in crate::engine) fn refute_off_reports(&mut self, now: Now, host: &HostId) {
        self.refute_awaited_silence(now, host);
        self.distrust_refuted_devices(now, host);

        // The message may have been on its way for some time.
        self.bystander_responded(now, host, now.mono - self.config.settings.heartbeat_interval / 4);
    }

    /// Handles the answer to a request that was sent at `sent_at`. It proves that the host was running then.
    pub(in crate::engine) fn request_answered(&mut self, now: Now, host: &HostId, sent_at: Mono) {
        // A device that was just switched may report "off" shortly before the host loses its power.
        let fencing = self.fencing.of(host);
        if !fencing.was_switched_while_running
            && fencing.awaited_silence.is_some_and(|silence| sent_at >= silence.received_at)
        {
            self.reject_off_report(now, host, SignOfLife::Message);
        }

        self.bystander_responded(now, host, sent_at);
    }

    /// Handles a host that has registered this manager's epoch.
    pub(in crate::engine) fn admit_host(&mut self, now: Now, id: &HostId) {
        // If a device is still off although the host runs, it controls another machine.
        if self.fencing.unverified_switch(id).is_some() {
            self.check_devices_soon(now, id);
        }

        self.fencing.host_registered(id);
        self.cancel_fence_retry(now, id);
        self.assess_host(now, id);
        self.unfence_if_needed(now, id);

        // Check that the fence devices control this machine, and not another one.
        self.query_machine_uuids(id);
        self.check_reset_devices(id);
    }

    /// Checks the deadlines that the fencing keeps on a host's timer, and assesses the host.
    pub(in crate::engine) fn check_fencing_deadlines(&mut self, now: Now, host: &HostId) {
        self.accept_silence_if_due(now, host);
        self.assess_host(now, host);
        self.unfence_if_needed(now, host);
    }

    /// Applies a reload. It discards the reports of the fence devices that differ from those in `old`.
    pub(in crate::engine) fn reconfigure_fencing(&mut self, now: Now, old: &Config) {
        self.find_shared_devices(now);

        for id in self.hosts.keys().cloned().collect::<Vec<_>>() {
            if old.hosts.get(&id).map(|host| &host.fencing)
                != self.config.hosts.get(&id).map(|host| &host.fencing)
            {
                self.hosts.fence_devices_replaced(&id);
                self.fencing.devices_replaced(&id);
                self.query_machine_uuids(&id);
                self.check_devices_soon(now, &id);
            }
        }

        // A fence agent may have been replaced, so find out again which agents need unfencing. Hosts may have
        // new devices, or the manager may have left observe mode.
        self.fencing.forget_agent_needs();
        self.unfence_all(now);
    }

    /// Handles `ctool ha reset`, after its records have been applied.
    pub(in crate::engine) fn reset_fencing(&mut self, now: Now, host: &HostId, by: &str) {
        self.hosts.lift_any_required_fencing(host);
        self.fencing.forget_unfencing_failure(host);

        // The reset has kept the failed `off` calls, which matter only until their bystanders are judged.
        if self.fencing.unverified_switch(host).is_none() {
            self.close_unverified_switch(now, host);
        }
        // The connection of this boot has already refuted the fencing.
        if self.hosts.is_up(host) && self.fencing.of(host).awaited_silence.is_none() {
            self.forget_ended_boots(now, host);
        }

        // The operator may have repaired nothing.
        let false_reports = self.view().false_off_reports(host);
        self.fencing
            .devices_reset(host, false_reports.into_iter().map(|(name, _)| name.to_owned()).collect());
        self.check_reset_devices(host);
        self.query_machine_uuids(host);
        self.check_devices_soon(now, host);

        // The reset has removed the stored attempts, including a confirmation that is still valid.
        let proof = self.hosts.get(host).and_then(|entry| entry.off_proof.as_ref());
        if proof.is_some_and(|proof| proof.evidence == OffEvidence::Operator) {
            self.store_confirmation(now, host, by);
        }
    }
}
