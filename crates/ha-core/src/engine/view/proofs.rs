//! The start rule, which prevents a double mount.
//!
//! A resource may start on a host only if that host has no unfinished operation on it, and every other candidate host has a
//! stopped-proof or an off-proof. `Engine::order` is the only function that sends a start, and it asserts this rule.

#[cfg(test)]
mod tests;

use coordinatool_base::time::Mono;
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::storage;

use super::View;
use crate::engine::parts::hosts::HostEntry;
use crate::engine::parts::resources::{Known, SubjectId};

/// What is missing for a start.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Missing {
    /// The host can be asked: a fresh look at the resource is needed.
    Probe(HostId, SubjectId),
    /// The host was switched off: a fresh look at its power is needed.
    PowerStatus(HostId),
    /// The host is out of reach and not known to be off.
    Host(HostId),
    /// Its agent says that it does not run there, but it was started there and not stopped since.
    Stop(HostId),
    /// Something is under way there.
    Busy(HostId, SubjectId),
    /// It is active there, or may be: its agent reports an error.
    Active(HostId, SubjectId),
    /// After a takeover this host has not told yet what the other manager started there. It is waited for, but not for ever:
    /// one dead host must not keep the groups of all others down.
    Seal(HostId),
}

/// The period from which evidence counts as a proof.
#[derive(Debug, Clone, Copy)]
pub struct ProofWindow {
    /// When the need for the proof arose. The evidence must have been requested at this time or later.
    pub since: Mono,
    /// The evidence must be at most `proof_age` old at this time.
    pub now: Mono,
}

/// The state of a host's off-proof.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffProofState {
    Valid,
    /// The fence devices reported the host as off, but outside the window. They must be queried again.
    Stale,
    Absent,
}

impl View<'_> {
    /// The proofs that a start of `subject` on `target` lacks. If there are none, it may start now.
    pub fn missing_for_start(&self, subject: SubjectId, target: &HostId, now: Mono) -> Vec<Missing> {
        let wanted_since = self.resources.get(&subject).and_then(|wanted| wanted.wanted_since);
        self.missing_proofs(subject, target, ProofWindow { since: wanted_since.unwrap_or(now), now })
    }

    /// As [`Self::missing_for_start`], for a job that has its own window.
    pub fn missing_proofs(&self, subject: SubjectId, target: &HostId, window: ProofWindow) -> Vec<Missing> {
        let mut missing = Vec::new();
        let Some(wanted) = self.resources.get(&subject) else { return missing };
        let shared = storage::is_remote(&wanted.spec);
        for (id, other) in self.resources.same_resource(subject) {
            for (host, known) in other.on.iter().filter(|(host, _)| !shared || *host == target) {
                missing.extend(match self.hosts.get(host) {
                    Some(entry) if entry.is_up() => self.missing_stopped_proof(*id, host, known, window),
                    Some(entry) if host != target => {
                        self.missing_while_disconnected(host, entry, known, window)
                    }
                    _ => Some(Missing::Host(host.clone())),
                });
            }
        }
        missing.extend(self.leadership.awaited_by_takeover().cloned().map(Missing::Seal));
        if self.uses_etcd() {
            missing.extend(self.leadership.awaited_by_succession().cloned().map(Missing::Seal));
        }
        if !wanted.on.contains_key(target) {
            missing.push(Missing::Host(target.clone()));
        }
        missing
    }

    /// Stopped-proof: the host is sealed on a live connection, no operation on the resource is unfinished, a probe within the
    /// window found it stopped, and a stop has succeeded since it was last started there.
    fn missing_stopped_proof(
        &self,
        subject: SubjectId,
        host: &HostId,
        known: &Known,
        window: ProofWindow,
    ) -> Option<Missing> {
        if !known.is_quiet() {
            return Some(Missing::Busy(host.clone(), subject));
        }
        let fresh = self.is_fresh(known.asked, known.told, window);
        if fresh && known.is_stopped() {
            return None;
        }
        if fresh && known.has_died() {
            return Some(Missing::Stop(host.clone()));
        }
        if fresh && (known.is_running() || known.is_failed()) {
            return Some(Missing::Active(host.clone(), subject));
        }
        Some(Missing::Probe(host.clone(), subject))
    }

    /// A disconnected host needs an off-proof, unless the resource was seen stopped during its orderly shutdown.
    fn missing_while_disconnected(
        &self,
        host: &HostId,
        entry: &HostEntry,
        known: &Known,
        window: ProofWindow,
    ) -> Option<Missing> {
        if entry.has_left() && known.left_stopped {
            return None;
        }
        match self.off_proof(host, window) {
            OffProofState::Valid => None,
            OffProofState::Stale => Some(Missing::PowerStatus(host.clone())),
            OffProofState::Absent => Some(Missing::Host(host.clone())),
        }
    }

    /// Off-proof: the fence devices reported the host as off within the window, an operator confirmed it, or its watchdog has
    /// fired. Any later sign of life has removed the proof.
    pub fn off_proof(&self, host: &HostId, window: ProofWindow) -> OffProofState {
        match self.hosts.get(host).and_then(|host| host.off.as_ref()) {
            Some(off) if off.stands() || self.is_fresh(off.read, off.read, window) => OffProofState::Valid,
            Some(_) => OffProofState::Stale,
            None => OffProofState::Absent,
        }
    }

    fn is_fresh(&self, requested: Mono, received: Mono, window: ProofWindow) -> bool {
        requested >= window.since && window.now.since(received) <= self.config.settings.proof_age
    }
}
