//! Transitions of the known state of a definition on a host. Stopped-proofs are derived from this state.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_ha_model::ids::{HostId, OrderId};
use coordinatool_ha_model::protocol::{Action, Finished};

use super::knowledge::RefusedStop;
use super::{Known, KnownState, Resources, SubjectId};
use crate::engine::parts::operations::Given;

/// The state that a probe, a monitor or a successful start has shown.
#[derive(Debug, Clone, Copy)]
pub struct Observation<'a> {
    pub state: KnownState,
    /// When the operation was sent.
    pub asked: Mono,
    pub comment: Option<&'a str>,
}

/// Operations and their results.
impl Resources {
    pub fn order_sent(&mut self, order: OrderId, given: &Given, now: Wall) {
        let Some(subject) = self.subjects.get_mut(&given.subject) else { return };
        let Some(known) = subject.on.get_mut(&given.host) else { return };
        known.pending = Some((order, given.action));
        if matches!(given.action, Action::Start | Action::Stop) {
            known.since = now;
        }
        if given.action == Action::Start {
            // The resource may be active on this host from now on, whatever the result of the start.
            known.last_active = true;
            subject.wanted_since = None;
        }
    }

    /// Records that an operation has a result. Any processes that it left may run until `deadline`.
    pub fn order_finished(&mut self, given: &Given, finished: &Finished, deadline: Mono) {
        let Some(known) = self.known_mut(given.subject, &given.host) else { return };
        known.pending = None;
        if given.action == Action::Stop {
            known.stop_refused = None;
        }
        known.advised_interval_ms = finished.advised_interval_ms.or(known.advised_interval_ms);
        if finished.unfinished {
            known.unfinished.insert(finished.order, deadline);
            self.unfinished.entry(given.host.clone()).or_default().insert(finished.order);
        }
    }

    pub fn order_refused(&mut self, given: &Given) {
        let Some(known) = self.known_mut(given.subject, &given.host) else { return };
        known.pending = None;
    }

    /// Accepts a successful monitor if it changes only the timestamps. Returns false, without a change, otherwise.
    pub fn confirm_running(&mut self, given: &Given, finished: &Finished, now: Mono) -> bool {
        let Some(known) = self.known_mut(given.subject, &given.host) else { return false };
        let is_unchanged = known.state == KnownState::Running { degraded: false }
            && known.unfinished.is_empty()
            && known.advised_interval_ms == finished.advised_interval_ms;
        if is_unchanged {
            known.pending = None;
            known.asked = given.at;
            known.told = now;
        }
        is_unchanged
    }

    /// Stores an observed state. No other transition makes a resource count as stopped.
    pub fn observe(&mut self, subject: SubjectId, host: &HostId, observation: Observation<'_>, now: Now) {
        let Observation { state, asked, comment } = observation;
        let Some(known) = self.known_mut(subject, host) else { return };
        if known.state != state {
            known.state = state;
            known.since = now.wall;
        }
        if known.comment.as_deref() != comment {
            known.comment = comment.map(Arc::from);
        }
        known.asked = asked;
        known.told = now.mono;
        match state {
            KnownState::Running { .. } => {
                known.last_active = true;
                known.unstopped = true;
                known.denials = 0;
                known.doubts = 0;
            }
            KnownState::Stopped | KnownState::NotInstalled => {
                known.denials += 1;
                known.last_active = false;
                if !known.unstopped {
                    known.failed_stops = 0;
                }
            }
            KnownState::Failed(_) | KnownState::Unknown => {}
        }
    }

    /// The state is unknown until the next probe, because a stop has ended or a start has failed.
    pub fn await_probe(&mut self, given: &Given, reason: &str, now: Wall) {
        let Some(known) = self.known_mut(given.subject, &given.host) else { return };
        known.state = KnownState::Unknown;
        known.comment = (!reason.is_empty()).then(|| Arc::from(reason));
        known.since = now;
    }

    /// A probe or monitor has ended. Returns true if it is the first one after a stop that reported success.
    pub fn probe_finished(&mut self, given: &Given, finished: &Finished) -> bool {
        let Some(known) = self.known_mut(given.subject, &given.host) else { return false };
        known.unstopped |= finished.unstopped;
        std::mem::take(&mut known.stop_claimed)
    }

    /// Counts a failed monitor of a running resource. Returns true while fewer than `limit` have failed in a row.
    pub fn count_doubt(&mut self, given: &Given, limit: u32) -> bool {
        let Some(known) = self.known_mut(given.subject, &given.host) else { return false };
        known.doubts += 1;
        let is_tolerated = known.doubts < limit;
        if !is_tolerated {
            known.doubts = 0;
        }
        is_tolerated
    }

    /// Keeps a resource as running, but degraded, although a monitor has `reported` another state.
    pub fn tolerate_doubt(&mut self, given: &Given, reported: KnownState, comment: &str, now: Wall) {
        let Some(known) = self.known_mut(given.subject, &given.host) else { return };
        if matches!(reported, KnownState::Stopped | KnownState::NotInstalled) {
            known.denials += 1;
        }
        let degraded = KnownState::Running { degraded: true };
        if known.state != degraded {
            known.since = now;
        }
        known.state = degraded;
        known.comment = Some(comment.into());
    }
}

/// Stops.
impl Resources {
    /// The stop reported success. That is no proof until a probe confirms it.
    pub fn stop_succeeded(&mut self, given: &Given) {
        let Some(known) = self.known_mut(given.subject, &given.host) else { return };
        known.stop_claimed = true;
        known.unstopped = false;
    }

    pub fn stop_failed(&mut self, given: &Given) {
        let Some(known) = self.known_mut(given.subject, &given.host) else { return };
        known.failed_stops += 1;
    }

    /// The agent did not run the stop at all.
    pub fn stop_refused(&mut self, given: &Given, why: &str, now: Mono, again: Mono) {
        let Some(known) = self.known_mut(given.subject, &given.host) else { return };
        let since = known.stop_refused.as_ref().map_or(now, |before| before.since);
        known.stop_refused = Some(RefusedStop { why: why.into(), since, again });
    }

    pub fn clear_failed_stops(&mut self, subject: SubjectId) {
        let Some(subject) = self.subjects.get_mut(&subject) else { return };
        subject.on.values_mut().for_each(|known| known.failed_stops = 0);
    }
}

/// Unfinished operations. Each blocks the stopped-proof of its host.
impl Resources {
    /// Records an unfinished operation that an agent reported during the epoch registration. It may have
    /// started the resource.
    pub fn adopt_unfinished(&mut self, subject: SubjectId, host: &HostId, order: OrderId, deadline: Mono) {
        let Some(known) = self.known_mut(subject, host) else { return };
        known.unfinished.insert(order, deadline);
        known.last_active = true;
        self.unfinished.entry(host.clone()).or_default().insert(order);
    }

    /// Records that the agent refused an operation because the operation `other` is still running.
    pub fn blocked_by(&mut self, given: &Given, other: OrderId, deadline: Mono) {
        let Some(known) = self.known_mut(given.subject, &given.host) else { return };
        known.unfinished.entry(other).or_insert(deadline);
        self.unfinished.entry(given.host.clone()).or_default().insert(other);
    }

    /// The main process of an operation has ended, so its other processes may run until `deadline` at most.
    pub fn limit_unfinished(&mut self, host: &HostId, order: OrderId, deadline: Mono) {
        if !self.unfinished.get(host).is_some_and(|orders| orders.contains(&order)) {
            return;
        }
        for until in self.all_on(host).filter_map(|known| known.unfinished.get_mut(&order)) {
            *until = deadline.min(*until);
        }
    }

    /// The last process of an operation is gone. Returns the definitions that it had blocked.
    pub fn end_unfinished(&mut self, host: &HostId, order: OrderId) -> Vec<SubjectId> {
        let mut unblocked = Vec::new();
        if self.unfinished.get_mut(host).is_some_and(|orders| orders.remove(&order)) {
            for (id, subject) in &mut self.subjects {
                if subject.on.get_mut(host).and_then(|known| known.unfinished.remove(&order)).is_some() {
                    unblocked.push(*id);
                }
            }
        }
        unblocked
    }
}

/// The freshness of proofs.
impl Resources {
    /// Opens the proof window for a start. Only probes that are sent after the first such call count as
    /// proofs.
    pub fn request_proofs(&mut self, subject: SubjectId, now: Mono) {
        let Some(subject) = self.subjects.get_mut(&subject) else { return };
        subject.wanted_since.get_or_insert(now);
    }

    /// Discards the proofs gathered so far. The next request starts again.
    pub fn discard_proofs(&mut self, subject: SubjectId) {
        let Some(subject) = self.subjects.get_mut(&subject) else { return };
        subject.wanted_since = None;
    }

    /// Resets the state to unknown on every host without a pending operation, because the resource may have
    /// been changed manually.
    pub fn invalidate(&mut self, subject: SubjectId, now: Now) {
        let Some(subject) = self.subjects.get_mut(&subject) else { return };
        subject.wanted_since = Some(now.mono);
        for known in subject.on.values_mut().filter(|known| known.pending.is_none()) {
            known.state = KnownState::Unknown;
            known.since = now.wall;
        }
    }

    /// Restarts the proof windows and extends deadlines after the manager was stalled for `length`. Results
    /// that arrived during the stall are older than they appear.
    pub fn manager_paused(&mut self, now: Mono, length: Duration) {
        for subject in self.subjects.values_mut() {
            if subject.wanted_since.is_some() {
                subject.wanted_since = Some(now);
            }
            for deadline in subject.on.values_mut().flat_map(|known| known.unfinished.values_mut()) {
                *deadline += length;
            }
        }
    }
}

/// Events of a whole host.
impl Resources {
    /// The connection has ended or was replaced, so no earlier report of the host counts.
    pub fn forget_host(&mut self, host: &HostId, now: Wall) {
        self.unfinished.remove(host);
        self.all_on(host).for_each(|known| known.forget(now));
    }

    /// Cleans up after the removal of a host that is no longer a candidate of any definition.
    pub fn host_removed(&mut self, host: &HostId) {
        self.unfinished.remove(host);
    }

    pub fn host_powered_off(&mut self, host: &HostId) {
        self.all_on(host).for_each(|known| known.last_active = false);
    }

    /// The host has completed a shutdown that began at `since`. Resources seen stopped since then need no further proof.
    pub fn host_left(&mut self, host: &HostId, since: Mono) {
        for known in self.all_on(host) {
            known.left_stopped = known.was_seen_stopped(since);
        }
    }

    pub fn host_returned(&mut self, host: &HostId) {
        self.all_on(host).for_each(|known| known.left_stopped = false);
    }

    fn all_on(&mut self, host: &HostId) -> impl Iterator<Item = &mut Known> {
        self.subjects.values_mut().filter_map(move |subject| subject.on.get_mut(host).map(Box::as_mut))
    }
}
