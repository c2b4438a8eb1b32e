//! The one rule that may never break: when a resource may be started.
//!
//! R may be started on T only if T has no unfinished operation on R, and every other candidate host has a stopped-proof or
//! an off-proof. What is a candidate is kept by [`super::candidates`]; an order to start is given only by
//! [`super::orders`], which asks here.

use coordinatool_base::time::Mono;
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::storage;

use super::hosts::HostEntry;
use super::knowledge::{Known, Subject, SubjectId};
use super::machine::Engine;
use super::timers::Timer;

/// What is missing for a start.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Missing {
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

impl Engine {
    /// What is missing for a start of `subject` on `target`. Empty: it may be started, now.
    pub(super) fn missing_for_start(&self, subject: SubjectId, target: &HostId, now: Mono) -> Vec<Missing> {
        let mut missing = Vec::new();
        let Some(wanted) = self.subjects.get(&subject) else { return missing };
        let shared = storage::is_remote(&wanted.spec);
        for (id, other) in self.same_resource(subject) {
            for (host, known) in other.on.iter().filter(|(host, _)| !shared || *host == target) {
                let since = wanted.wanted_since.unwrap_or(now);
                missing.extend(self.missing_proof(*id, host, known, host == target, since, now));
            }
        }
        if self.timers.is_set(&Timer::Takeover) {
            missing.extend(self.takeover.first().cloned().map(Missing::Seal));
        }
        if self.uses_etcd() {
            missing.extend(self.succession.awaited().cloned().map(Missing::Seal));
        }
        if !wanted.on.contains_key(target) {
            missing.push(Missing::Host(target.clone()));
        }
        missing
    }

    /// All definitions that may be the same thing: of one device, or an old one of the same name.
    pub(super) fn same_resource(&self, subject: SubjectId) -> impl Iterator<Item = (&SubjectId, &Subject)> {
        let wanted = self.subjects.get(&subject);
        let named = wanted.and_then(|wanted| self.by_name.get(&wanted.spec.id));
        let same = wanted.and_then(|wanted| self.by_identity.get(&wanted.identity));
        let same = same.filter(|_| wanted.is_some_and(|wanted| !wanted.scoped));
        let is_listed = move |id: &SubjectId| same.map_or(*id == subject, |same| same.contains(id));
        let itself = self.subjects.get_key_value(&subject).filter(|_| same.is_none());
        let is_old = move |id: &SubjectId| {
            named.is_some_and(|named| named.contains(id))
                && self.subjects.get(id).is_some_and(|other| !other.current)
        };
        let old = named.into_iter().flatten().filter(move |id| !is_listed(id) && is_old(id));
        let linked = wanted.into_iter().flat_map(|wanted| wanted.aliases.union(&wanted.same_storage));
        let linked = linked.filter(move |id| !is_old(id));
        let others = same.into_iter().flatten().chain(old).chain(linked);
        itself.into_iter().chain(others.filter_map(|id| self.subjects.get_key_value(id)))
    }

    /// What is missing for a proof that `known` is not active on `host`.
    fn missing_proof(
        &self,
        subject: SubjectId,
        host: &HostId,
        known: &Known,
        is_target: bool,
        since: Mono,
        now: Mono,
    ) -> Option<Missing> {
        let entry = self.hosts.get(host);
        if let Some(entry) = entry {
            if entry.is_up() {
                return self.missing_stopped_proof(subject, host, known, since, now);
            }
            if !is_target && entry.has_left() && known.left_stopped {
                return None;
            }
            if !is_target && let Some(missing) = self.missing_off_proof(host, entry, since, now) {
                return missing;
            }
        }
        Some(Missing::Host(host.clone()))
    }

    /// Stopped-proof: the host is sealed by us on a live connection, nothing is unfinished there, a look that was ordered
    /// after the need arose says stopped, and if it was started there, a stop has succeeded since.
    fn missing_stopped_proof(
        &self,
        subject: SubjectId,
        host: &HostId,
        known: &Known,
        since: Mono,
        now: Mono,
    ) -> Option<Missing> {
        if !known.is_quiet() {
            return Some(Missing::Busy(host.clone(), subject));
        }
        let fresh = known.asked >= since && now.since(known.told) <= self.config.settings.proof_age;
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

    /// Off-proof: its fence device said "off" after the need arose, lately, and nothing was heard of the host since (which
    /// would have taken the proof away). The outer `None`: there is no such proof to renew.
    pub(super) fn missing_off_proof(
        &self,
        host: &HostId,
        entry: &HostEntry,
        since: Mono,
        now: Mono,
    ) -> Option<Option<Missing>> {
        let off = entry.off.as_ref()?;
        let fresh =
            off.stands || (off.read >= since && now.since(off.read) <= self.config.settings.proof_age);
        Some(if fresh { None } else { Some(Missing::PowerStatus(host.clone())) })
    }
}
