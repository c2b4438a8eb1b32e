//! Transitions that fence devices and operators cause: off-proofs and required fencing.

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::HostId;

use super::{BOOT_TIMEOUT, Hosts, MustFence, OffEvidence, OffProof};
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

    pub(crate) fn power_on_failed(&mut self, id: &HostId, now: Mono) {
        let Some(host) = self.entries.get_mut(id) else { return };
        host.boot_deadline = None;
        if !host.is_up() {
            host.lost_at.get_or_insert(now);
        }
    }

    /// Makes an off-proof from fence devices too old to be used, because a reload has replaced those devices.
    pub(crate) fn fence_devices_replaced(&mut self, id: &HostId) {
        let Some(host) = self.entries.get_mut(id) else { return };
        if let Some(off) = host.off_proof.as_mut().filter(|off| !off.never_expires()) {
            off.obtained_at = Mono(0);
        }
    }
}

/// Transitions that track whether a host needs fencing.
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

    pub(crate) fn lift_any_required_fencing(&mut self, id: &HostId) {
        let Some(host) = self.entries.get_mut(id) else { return };
        host.must_fence = None;
    }

    /// Cancels the required fencing of a host if `definition` caused it, and returns the cause.
    pub(crate) fn lift_required_fencing(
        &mut self,
        id: &HostId,
        definition: DefinitionId,
    ) -> Option<MustFence> {
        self.entries.get_mut(id)?.must_fence.take_if(|cause| cause.definition == definition)
    }
}
