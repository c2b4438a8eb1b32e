//! Transitions of the known state of a definition on a host. Stopped-proofs are derived from this state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_ha_model::ids::{HostId, Identity, OperationId};
use coordinatool_ha_model::protocol::{Action, Finished};

use super::knowledge::RefusedStop;
use super::{Definition, DefinitionId, KnownState, Reprobe, Resources, StateOnHost};
use crate::engine::parts::operations::PendingOperation;

/// The state that a probe, a monitor or a successful start has shown.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Observation<'a> {
    pub state: KnownState,
    /// When the operation was sent.
    pub requested_at: Mono,
    pub comment: Option<&'a str>,
}

/// Operations and their results.
impl Resources {
    pub(crate) fn operation_sent(&mut self, order: OperationId, sent: &PendingOperation, now: Wall) {
        let Some(definition) = self.definitions.get_mut(&sent.definition) else { return };
        let Some(known) = definition.on.get_mut(&sent.host) else { return };
        known.pending = Some((order, sent.action));
        if matches!(sent.action, Action::Start | Action::Stop) {
            known.since = now;
        } else if known.reprobe.is_some() {
            known.reprobe = Some(Reprobe::Sent);
        }
        if sent.action == Action::Start {
            // The resource may be active on this host from now on, whatever the result of the start.
            known.last_active = true;
            definition.wanted_since = None;
        }
    }

    /// Records that an operation has a result. Any processes that it left may run until `deadline`.
    pub(crate) fn operation_finished(
        &mut self,
        sent: &PendingOperation,
        finished: &Finished,
        deadline: Mono,
    ) {
        let Some(known) = self.known_mut(sent.definition, &sent.host) else { return };
        known.pending = None;
        if sent.action == Action::Stop {
            known.stop_refused = None;
        }
        known.advised_interval_ms = finished.advised_interval_ms.or(known.advised_interval_ms);
        if finished.unfinished {
            known.unfinished.insert(finished.order, deadline);
            self.unfinished.entry(sent.host.clone()).or_default().insert(finished.order);
        }
    }

    pub(crate) fn operation_refused(&mut self, sent: &PendingOperation) {
        let Some(known) = self.known_mut(sent.definition, &sent.host) else { return };
        known.pending = None;
    }

    /// Accepts a successful monitor if it changes only the timestamps. Returns false, without a change,
    /// otherwise.
    pub(crate) fn confirm_running(
        &mut self,
        sent: &PendingOperation,
        finished: &Finished,
        now: Mono,
    ) -> bool {
        let Some(known) = self.known_mut(sent.definition, &sent.host) else { return false };
        let is_unchanged = known.state == KnownState::Running { degraded: false }
            && known.unfinished.is_empty()
            && known.advised_interval_ms == finished.advised_interval_ms;
        if is_unchanged {
            known.pending = None;
            known.requested_at = sent.at;
            known.received_at = now;
        }
        is_unchanged
    }

    /// Stores an observed state. No other transition makes a resource count as stopped.
    pub(crate) fn observe(
        &mut self,
        definition: DefinitionId,
        host: &HostId,
        observation: Observation<'_>,
        now: Now,
    ) {
        let Observation { state, requested_at, comment } = observation;
        let Some(known) = self.known_mut(definition, host) else { return };

        if known.state != state {
            known.state = state;
            known.since = now.wall;
        }
        if known.comment.as_deref() != comment {
            known.comment = comment.map(Arc::from);
        }
        known.requested_at = requested_at;
        known.received_at = now.mono;
        known.reprobe = None;

        match state {
            // From now on, only a successful stop can show that the resource is inactive on this host.
            KnownState::Running { .. } => {
                known.last_active = true;
                known.unstopped = true;
                known.not_running_reports = 0;
                known.failed_monitors = 0;
                // The resource runs here, so the shutdowns that an earlier manager process stored for its
                // other hosts now count as proofs.
                self.confirm_earlier_shutdowns(definition);
            }
            KnownState::Stopped | KnownState::NotInstalled => {
                known.not_running_reports += 1;
                known.last_active = false;
                // Failed stops keep counting toward fencing until the resource is proven stopped.
                if !known.unstopped {
                    known.failed_stops = 0;
                }
            }
            KnownState::Failed(_) | KnownState::Unknown => {}
        }
    }

    /// The state is unknown until the next probe, because a stop has ended or a start has failed.
    pub(crate) fn await_probe(&mut self, sent: &PendingOperation, reason: &str, now: Wall) {
        let Some(known) = self.known_mut(sent.definition, &sent.host) else { return };
        known.state = KnownState::Unknown;
        known.comment = if reason.is_empty() { None } else { Some(Arc::from(reason)) };
        known.since = now;
    }

    /// A probe or monitor has ended. Returns true if it is the first one after a stop that reported success.
    pub(crate) fn probe_finished(&mut self, sent: &PendingOperation, finished: &Finished) -> bool {
        let Some(known) = self.known_mut(sent.definition, &sent.host) else { return false };
        known.unstopped |= finished.unstopped;
        std::mem::take(&mut known.stop_claimed)
    }

    /// Counts a failed monitor of a running resource. Returns true while fewer than `limit` have failed in a
    /// row.
    pub(crate) fn count_failed_monitor(&mut self, sent: &PendingOperation, limit: u32) -> bool {
        let Some(known) = self.known_mut(sent.definition, &sent.host) else { return false };
        known.failed_monitors += 1;
        let is_tolerated = known.failed_monitors < limit;
        if !is_tolerated {
            known.failed_monitors = 0;
        }
        is_tolerated
    }

    /// Keeps a resource as running, but degraded, although a monitor has `reported` another state.
    pub(crate) fn tolerate_failed_monitor(
        &mut self,
        sent: &PendingOperation,
        reported: KnownState,
        comment: &str,
        now: Wall,
    ) {
        let Some(known) = self.known_mut(sent.definition, &sent.host) else { return };
        if matches!(reported, KnownState::Stopped | KnownState::NotInstalled) {
            known.not_running_reports += 1;
        }
        let degraded = KnownState::Running { degraded: true };
        if known.state != degraded {
            known.since = now;
        }
        known.state = degraded;
        known.comment = Some(comment.into());
    }
}

/// Transitions for the results of stop operations.
impl Resources {
    /// The stop reported success. That is no proof until a probe confirms it.
    pub(crate) fn stop_succeeded(&mut self, sent: &PendingOperation) {
        let Some(known) = self.known_mut(sent.definition, &sent.host) else { return };
        known.stop_claimed = true;
        known.unstopped = false;
    }

    pub(crate) fn stop_failed(&mut self, sent: &PendingOperation) {
        let Some(known) = self.known_mut(sent.definition, &sent.host) else { return };
        known.failed_stops += 1;
    }

    /// Records that the agent refused to execute a stop, and when to try `again`.
    pub(crate) fn stop_refused(&mut self, sent: &PendingOperation, why: &str, now: Mono, again: Mono) {
        let Some(known) = self.known_mut(sent.definition, &sent.host) else { return };
        let since = known.stop_refused.as_ref().map_or(now, |before| before.since);
        known.stop_refused = Some(RefusedStop { why: why.into(), since, again });
    }

    pub(crate) fn clear_failed_stops(&mut self, definition: DefinitionId) {
        let Some(definition) = self.definitions.get_mut(&definition) else { return };
        definition.on.values_mut().for_each(|known| known.failed_stops = 0);
    }
}

/// Unfinished operations. Each blocks the stopped-proof of its host.
impl Resources {
    /// Records an unfinished operation that an agent reported during the epoch registration. It may have
    /// started the resource.
    pub(crate) fn adopt_unfinished(
        &mut self,
        definition: DefinitionId,
        host: &HostId,
        order: OperationId,
        deadline: Mono,
    ) {
        let Some(known) = self.known_mut(definition, host) else { return };
        known.unfinished.insert(order, deadline);
        known.last_active = true;
        self.unfinished.entry(host.clone()).or_default().insert(order);
    }

    /// Records that the agent refused an operation because the operation `other` is still running.
    pub(crate) fn blocked_by(&mut self, sent: &PendingOperation, other: OperationId, deadline: Mono) {
        let Some(known) = self.known_mut(sent.definition, &sent.host) else { return };
        known.unfinished.entry(other).or_insert(deadline);
        self.unfinished.entry(sent.host.clone()).or_default().insert(other);
    }

    /// The main process of an operation has ended, so its other processes may run until `deadline` at most.
    pub(crate) fn limit_unfinished(&mut self, host: &HostId, order: OperationId, deadline: Mono) {
        if !self.unfinished.get(host).is_some_and(|orders| orders.contains(&order)) {
            return;
        }
        for until in self.all_on(host).filter_map(|known| known.unfinished.get_mut(&order)) {
            *until = deadline.min(*until);
        }
    }

    /// The last process of an operation is gone. Returns the definitions that it had blocked.
    pub(crate) fn end_unfinished(&mut self, host: &HostId, order: OperationId) -> Vec<DefinitionId> {
        let mut unblocked = Vec::new();
        if self.unfinished.get_mut(host).is_some_and(|orders| orders.remove(&order)) {
            for (id, definition) in &mut self.definitions {
                if definition.on.get_mut(host).and_then(|known| known.unfinished.remove(&order)).is_some() {
                    unblocked.push(*id);
                }
            }
        }
        unblocked
    }
}

/// Transitions that decide which probes are recent enough to count as proofs.
impl Resources {
    /// Opens the proof window for a start. Only probes that are sent after the first such call count as
    /// proofs.
    pub(crate) fn request_proofs(&mut self, definition: DefinitionId, now: Mono) {
        let Some(definition) = self.definitions.get_mut(&definition) else { return };
        definition.wanted_since.get_or_insert(now);
    }

    /// Discards the proofs gathered so far. The next request starts again.
    pub(crate) fn discard_proofs(&mut self, definition: DefinitionId) {
        let Some(definition) = self.definitions.get_mut(&definition) else { return };
        definition.wanted_since = None;
    }

    /// Resets the state to unknown and requires a new probe on every host, because the resource may have been
    /// changed manually.
    pub(crate) fn invalidate(&mut self, definition: DefinitionId, now: Now) {
        let Some(definition) = self.definitions.get_mut(&definition) else { return };
        definition.wanted_since = Some(now.mono);
        for known in definition.on.values_mut() {
            known.reprobe = Some(Reprobe::NotSent);
            // The result of a pending start or stop will replace the state.
            if !known.is_changing() {
                known.state = KnownState::Unknown;
                known.since = now.wall;
            }
        }
    }

    /// Restarts the proof windows and extends deadlines after the manager was stalled for `length`. Results
    /// that arrived during the stall are older than they appear.
    pub(crate) fn manager_paused(&mut self, now: Mono, length: Duration) {
        for definition in self.definitions.values_mut() {
            if definition.wanted_since.is_some() {
                definition.wanted_since = Some(now);
            }
            for deadline in definition.on.values_mut().flat_map(|known| known.unfinished.values_mut()) {
                *deadline += length;
            }
        }
    }
}

/// Transitions that affect all resources on one host.
impl Resources {
    /// The connection has ended or was replaced, so no earlier report of the host counts.
    pub(crate) fn forget_host(&mut self, host: &HostId, now: Wall) {
        self.unfinished.remove(host);
        self.all_on(host).for_each(|known| known.forget(now));
    }

    /// Cleans up after the removal of a host that is no longer a candidate of any definition.
    pub(crate) fn host_removed(&mut self, host: &HostId) {
        self.unfinished.remove(host);
    }

    pub(crate) fn host_powered_off(&mut self, host: &HostId) {
        self.all_on(host).for_each(|known| known.last_active = false);
    }

    /// The host has completed a shutdown that began at `since`. Resources seen stopped since then need no
    /// further proof.
    pub(crate) fn host_left(&mut self, host: &HostId, since: Mono) {
        for known in self.all_on(host) {
            known.left_stopped = known.was_seen_stopped(since);
        }
    }

    pub(crate) fn host_returned(&mut self, host: &HostId) {
        for known in self.all_on(host) {
            known.left_stopped = false;
            known.left_stopped_earlier = false;
        }
    }

    fn all_on(&mut self, host: &HostId) -> impl Iterator<Item = &mut StateOnHost> {
        self.definitions
            .values_mut()
            .filter_map(move |definition| definition.on.get_mut(host).map(Box::as_mut))
    }
}

/// Transitions for shutdowns that an earlier manager process has observed.
impl Resources {
    /// The resources in `stopped` were seen stopped during the host's shutdown. That is not a proof yet.
    pub(crate) fn host_left_earlier(&mut self, host: &HostId, stopped: &BTreeSet<Identity>) {
        for definition in self.definitions.values_mut() {
            if let Some(known) = definition.on.get_mut(host) {
                known.left_stopped_earlier = stopped.contains(&definition.identity);
            }
        }
    }

    /// The definition is running on a connected host, so it is not active on the hosts that have shut down.
    fn confirm_earlier_shutdowns(&mut self, definition: DefinitionId) {
        let Some(definition) = self.definitions.get_mut(&definition) else { return };
        for known in definition.on.values_mut() {
            known.left_stopped |= known.left_stopped_earlier;
        }
    }

    /// Another manager may have started resources on the hosts that had shut down. The definitions that
    /// `affects` selects must be seen running again.
    pub(crate) fn withdraw_earlier_shutdowns(&mut self, affects: impl Fn(&Definition) -> bool) {
        for definition in self.definitions.values_mut().filter(|definition| affects(definition)) {
            for known in definition.on.values_mut().filter(|known| known.left_stopped_earlier) {
                known.left_stopped = false;
            }
        }
    }
}
