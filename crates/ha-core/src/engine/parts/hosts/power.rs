//! Transitions that fence devices and operators cause: off-proofs, required fencing and unfencing.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_ha_api::ids::{BootId, CommandId, HostId};

use super::{BOOT_TIMEOUT, Hosts, MustFence, OffEvidence, OffProof, Silence};
use crate::engine::parts::fencing::PowerOutcome;
use crate::engine::parts::resources::DefinitionId;

/// Transitions that create and revoke off-proofs. [`Hosts::boot_reported`] also revokes an off-proof.
impl Hosts {
    /// Creates an off-proof. No other transition does.
    pub(crate) fn record_off_proof(&mut self, id: &HostId, evidence: OffEvidence, obtained_at: Mono) {
        let Some(host) = self.entries.get_mut(id) else { return };
        host.off_proof = Some(OffProof { obtained_at, evidence });
    }

    /// Records that a host is powered off. The host no longer needs fencing, no longer refuses or rejects
    /// connections, and is not booting.
    pub(crate) fn powered_off(&mut self, id: &HostId, now: Mono) {
        let Some(host) = self.entries.get_mut(id) else { return };
        host.must_fence = None;
        host.lost_at.get_or_insert(now);
        host.refused_since = None;
        host.rejection = None;
        host.boot_deadline = None;
    }

    /// Revokes the off-proof of a host that is on or is being powered on. The host gets time to boot before
    /// it counts as lost.
    pub(crate) fn revoke_off_proof(&mut self, id: &HostId, now: Mono) {
        let Some(host) = self.entries.get_mut(id) else { return };
        host.counted_as_off = host.off_proof.take().map(|off| off.evidence).or(host.counted_as_off);
        host.awaited_silence = None;
        if !host.is_up() {
            host.lost_at = None;
            host.boot_deadline = Some(now + BOOT_TIMEOUT);
        }
    }

    /// Removes an off-proof that other evidence contradicts, and returns its source. The host stays lost.
    pub(crate) fn refute_off_proof(&mut self, id: &HostId) -> Option<OffEvidence> {
        let host = self.entries.get_mut(id)?;
        host.counted_as_off = Some(host.off_proof.take()?.evidence);
        host.counted_as_off
    }

    /// Removes an off-proof that never expires (from an operator or a watchdog). Returns true if there was
    /// one.
    pub(crate) fn revoke_non_expiring_off_proof(&mut self, id: &HostId) -> bool {
        self.entries.get_mut(id).and_then(|host| host.off_proof.take_if(|off| off.never_expires())).is_some()
    }

    /// Starts the wait for a connected host to go silent after its fence devices reported it as off. Returns
    /// the deadline.
    pub(crate) fn await_silence(
        &mut self,
        id: &HostId,
        command: Option<CommandId>,
        now: Mono,
        heartbeat: Duration,
    ) -> Mono {
        let until = now + heartbeat * 3;
        if let Some(host) = self.entries.get_mut(id) {
            let command = command.or(host.awaited_silence.and_then(|silence| silence.command));
            host.awaited_silence =
                Some(Silence { received_at: now, tolerate_until: now + heartbeat, until, command });
        }
        until
    }

    pub(crate) fn stop_awaiting_silence(&mut self, id: &HostId) -> Option<Silence> {
        self.entries.get_mut(id)?.awaited_silence.take()
    }
}

/// Transitions for the reports of fence devices.
impl Hosts {
    pub(crate) fn power_run_ended(&mut self, id: &HostId, outcome: PowerOutcome, now: Now) {
        let Some(host) = self.entries.get_mut(id) else { return };
        host.power = Some((outcome, now.wall));
        host.power_queried_at = Some(now.mono);
    }

    /// A regular device check reported the host as on.
    pub(crate) fn note_on_report(&mut self, id: &HostId, now: Wall) {
        let Some(host) = self.entries.get_mut(id) else { return };
        host.power = Some((PowerOutcome::On, now));
    }

    pub(crate) fn defer_power_query(&mut self, id: &HostId, until: Mono) {
        let Some(host) = self.entries.get_mut(id) else { return };
        host.power_query_retry_at = Some(until);
    }

    pub(crate) fn power_on_failed(&mut self, id: &HostId, now: Mono) {
        let Some(host) = self.entries.get_mut(id) else { return };
        host.boot_deadline = None;
        if !host.is_up() {
            host.lost_at.get_or_insert(now);
        }
    }

    /// Discards the reports of a host's fence devices, because the configuration has replaced those devices.
    pub(crate) fn fence_devices_replaced(&mut self, id: &HostId) {
        let Some(host) = self.entries.get_mut(id) else { return };
        if let Some(off) = host.off_proof.as_mut().filter(|off| !off.never_expires()) {
            off.obtained_at = Mono(0);
        }
        host.unfenced = None;
        host.unfencing_failed = None;
        host.power_queried_at = None;
        host.power_query_retry_at = None;
    }

    /// Handles `ctool ha reset`: lifts any fencing requirement and clears an unfencing failure.
    pub(crate) fn reset(&mut self, id: &HostId) {
        let Some(host) = self.entries.get_mut(id) else { return };

        host.must_fence = None;
        host.unfencing_failed = None;
    }
}

/// Transitions that track whether a host needs fencing or unfencing.
impl Hosts {
    /// Records that a host must be fenced. Returns false if fencing was already required; the first cause is
    /// then kept.
    pub(crate) fn require_fencing(&mut self, id: &HostId, cause: MustFence) -> bool {
        let Some(host) = self.entries.get_mut(id).filter(|host| host.must_fence.is_none()) else {
            return false;
        };
        host.must_fence = Some(cause);
        true
    }

    /// Cancels the required fencing of a host if `definition` caused it, and returns the cause.
    pub(crate) fn lift_required_fencing(
        &mut self,
        id: &HostId,
        definition: DefinitionId,
    ) -> Option<MustFence> {
        self.entries.get_mut(id)?.must_fence.take_if(|cause| cause.definition == definition)
    }

    /// Records that a previous manager process began to fence this host and did not finish. Unless the host
    /// is connected, this process may repeat the attempt.
    pub(crate) fn allow_repeated_fencing(&mut self, id: &HostId) {
        let Some(host) = self.entries.get_mut(id).filter(|host| !host.is_up()) else { return };
        host.has_interrupted_fencing = true;
    }

    pub(crate) fn fencing_begun(&mut self, id: &HostId) {
        let Some(host) = self.entries.get_mut(id) else { return };
        host.has_interrupted_fencing = false;
    }

    /// The host was fenced, so it must be unfenced before it runs resources again.
    pub(crate) fn require_unfencing(&mut self, id: &HostId) {
        let Some(host) = self.entries.get_mut(id) else { return };
        host.unfenced = None;
    }

    /// Records a successful unfencing. `boot` is the boot of the host that may now run resources. It is
    /// `None` if the host's fence devices were replaced during the unfencing.
    pub(crate) fn unfencing_succeeded(&mut self, id: &HostId, boot: Option<BootId>) {
        let Some(host) = self.entries.get_mut(id) else { return };
        host.unfenced = boot;
        host.unfencing_failed = None;
    }

    pub(crate) fn unfencing_failed(&mut self, id: &HostId, why: String, retry_at: Mono) {
        let Some(host) = self.entries.get_mut(id) else { return };
        host.unfencing_failed = Some((why, retry_at));
    }
}
