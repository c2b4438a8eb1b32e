//! Transitions of the known state of a definition on a host. Stopped-proofs are derived from this state.
//!
//! A *definition* is one version of a resource's kind and parameters. After a reload, an older definition is
//! tracked until it is proven stopped.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_ha_api::ids::{HostId, Identity, OperationId};
use coordinatool_ha_model::protocol::{Action, Finished, ProbeFact};

use super::knowledge::RefusedStop;
use super::{Cleanup, Definition, DefinitionId, ObservedState, Reprobe, Resources, StateOnHost};
use crate::engine::parts::operations::PendingOperation;

/// The state that a probe, a monitor or a successful start has shown.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Observation<'a> {
    pub state: ObservedState,
    /// When the operation was sent.
    pub requested_at: Mono,
    pub comment: Option<&'a str>,
}

/// Operations and their results.
impl Resources {
    pub(crate) fn operation_sent(&mut self, operation_id: OperationId, sent: &PendingOperation, now: Wall) {
        let Some(definition) = self.definitions.get_mut(&sent.definition) else { return };
        let Some(observed) = definition.candidates.get_mut(&sent.host) else { return };
        observed.pending = Some((operation_id, sent.action));
        if matches!(sent.action, Action::Start | Action::Stop) {
            observed.since = now;
        } else if observed.reprobe.is_some() {
            observed.reprobe = Some(Reprobe::Sent);
        }
        if sent.action == Action::Start {
            // The resource may be active on this host from now on, whatever the result of the start.
            observed.was_last_active = true;
            observed.cleanup = Cleanup::NotTried;
        }

        // The next start needs new proofs, also if this one was not needed because the resource was found running.
        if matches!(sent.action, Action::Start | Action::Monitor { .. }) {
            definition.proofs_since = None;
        }
    }

    /// Records that an operation has a result. Any processes that it left may run until `deadline`.
    pub(crate) fn operation_finished(
        &mut self,
        sent: &PendingOperation,
        finished: &Finished,
        deadline: Mono,
    ) {
        let Some(observed) = self.state_mut(sent.definition, &sent.host) else { return };
        observed.pending = None;
        if sent.action == Action::Stop {
            observed.stop_refused = None;
        }
        observed.advised_interval_ms = finished.advised_interval_ms.or(observed.advised_interval_ms);
        if finished.unfinished {
            observed.unfinished.insert(finished.order, deadline);
            self.unfinished.entry(sent.host.clone()).or_default().insert(finished.order);
        }
    }

    pub(crate) fn operation_refused(&mut self, sent: &PendingOperation) {
        let Some(observed) = self.state_mut(sent.definition, &sent.host) else { return };
        observed.pending = None;
        if observed.cleanup == Cleanup::Sent {
            observed.cleanup = Cleanup::Failed;
        }

        // A start that followed a cleanup has not run, and the failing probe cannot show that.
        if sent.action == Action::Start && observed.is_failed() {
            observed.was_last_active = false;
        }
    }

    /// Accepts a successful monitor if it changes only the timestamps. Returns false, without a change,
    /// otherwise.
    pub(crate) fn confirm_running(
        &mut self,
        sent: &PendingOperation,
        finished: &Finished,
        now: Mono,
    ) -> bool {
        let Some(observed) = self.state_mut(sent.definition, &sent.host) else { return false };
        let is_unchanged = observed.state == ObservedState::Running { degraded: false }
            && observed.unfinished.is_empty()
            && observed.advised_interval_ms == finished.advised_interval_ms;
        if is_unchanged {
            observed.pending = None;
            observed.requested_at = sent.at;
            observed.received_at = now;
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
        let Some(observed) = self.state_mut(definition, host) else { return };

        if observed.state != state {
            observed.state = state;
            observed.since = now.wall;
        }
        if observed.comment.as_deref() != comment {
            observed.comment = comment.map(Arc::from);
        }
        observed.requested_at = requested_at;
        observed.received_at = now.mono;
        observed.reprobe = None;
        if !observed.is_failed() {
            observed.cleanup = Cleanup::NotTried;
        }

        match state {
            // From now on, only a successful stop can show that the resource is inactive on this host.
            ObservedState::Running { .. } => {
                observed.was_last_active = true;
                observed.needs_stop = true;
                observed.not_running_reports = 0;
                observed.failed_monitors = 0;
                // The resource runs here, so the shutdowns that an earlier manager process stored for its
                // other hosts now count as proofs.
                self.confirm_earlier_shutdowns(definition);
            }
            ObservedState::Stopped | ObservedState::NotInstalled => {
                observed.not_running_reports += 1;
                observed.was_last_active = false;
                // Failed stops keep counting toward fencing until the resource is proven stopped.
                if !observed.needs_stop {
                    observed.failed_stops = 0;
                }
            }
            ObservedState::Failed(_) | ObservedState::Unknown => {}
        }
    }

    pub(crate) fn note_missing_paths(
        &mut self,
        definition: DefinitionId,
        host: &HostId,
        facts: &[ProbeFact],
    ) {
        let Some(definition) = self.definitions.get_mut(&definition) else { return };
        for (fact, hosts) in [
            (ProbeFact::NoDevice, &mut definition.hosts_without_device),
            (ProbeFact::NoMountpoint, &mut definition.hosts_without_mountpoint),
        ] {
            if facts.contains(&fact) {
                hosts.insert(host.clone());
            } else {
                hosts.remove(host);
            }
        }
    }

    /// The state is unknown until the next probe, because a stop has ended or a start has failed.
    pub(crate) fn forget_state_until_probe(&mut self, sent: &PendingOperation, reason: &str, now: Wall) {
        let Some(observed) = self.state_mut(sent.definition, &sent.host) else { return };
        observed.state = ObservedState::Unknown;
        observed.comment = if reason.is_empty() { None } else { Some(Arc::from(reason)) };
        observed.since = now;
    }

    /// Records that the resource needs a stop on a host. The agent has reported that the resource was started
    /// there, and not stopped since.
    pub(crate) fn require_stop(&mut self, sent: &PendingOperation) {
        let Some(observed) = self.state_mut(sent.definition, &sent.host) else { return };
        observed.needs_stop = true;
    }

    /// Returns true for the first probe after a stop that reported success.
    pub(crate) fn take_unverified_stop(&mut self, probe: &PendingOperation) -> bool {
        let Some(observed) = self.state_mut(probe.definition, &probe.host) else { return false };
        std::mem::take(&mut observed.has_unverified_stop)
    }

    /// Counts a failed monitor of a running resource. Returns true while fewer than `limit` have failed in a
    /// row.
    pub(crate) fn count_failed_monitor(&mut self, sent: &PendingOperation, limit: u32) -> bool {
        let Some(observed) = self.state_mut(sent.definition, &sent.host) else { return false };
        observed.failed_monitors += 1;
        let is_tolerated = observed.failed_monitors < limit;
        if !is_tolerated {
            observed.failed_monitors = 0;
        }
        is_tolerated
    }

    /// Sets the state of a resource to running but degraded, although a monitor has reported another state
    /// (`reported`).
    pub(crate) fn tolerate_failed_monitor(
        &mut self,
        sent: &PendingOperation,
        reported: ObservedState,
        comment: &str,
        now: Wall,
    ) {
        let Some(observed) = self.state_mut(sent.definition, &sent.host) else { return };
        if matches!(reported, ObservedState::Stopped | ObservedState::NotInstalled) {
            observed.not_running_reports += 1;
        }
        let degraded = ObservedState::Running { degraded: true };
        if observed.state != degraded {
            observed.since = now;
        }
        observed.state = degraded;
        observed.comment = Some(comment.into());
    }
}

/// Transitions for the results of stop operations.
impl Resources {
    /// The stop reported success. That is no proof until a probe confirms it.
    pub(crate) fn stop_succeeded(&mut self, sent: &PendingOperation) {
        let Some(observed) = self.state_mut(sent.definition, &sent.host) else { return };
        observed.has_unverified_stop = true;
        observed.needs_stop = false;
    }

    pub(crate) fn stop_failed(&mut self, sent: &PendingOperation, max_pause: Duration) {
        let Some(observed) = self.state_mut(sent.definition, &sent.host) else { return };

        // A stop after a long pause begins a new series.
        let (first, last) = observed.failed_stop_times;
        let is_series = observed.failed_stops > 0 && sent.at.since(last) < max_pause;
        observed.failed_stop_times = (if is_series { first } else { sent.at }, sent.at);
        observed.failed_stops += 1;
    }

    pub(crate) fn set_cleanup(&mut self, definition: DefinitionId, host: &HostId, cleanup: Cleanup) {
        let Some(observed) = self.state_mut(definition, host) else { return };
        observed.cleanup = cleanup;
    }

    /// Records that the agent refused to execute a stop, and when to try again.
    pub(crate) fn stop_refused(&mut self, sent: &PendingOperation, why: &str, now: Mono, retry_at: Mono) {
        let Some(observed) = self.state_mut(sent.definition, &sent.host) else { return };
        let since = observed.stop_refused.as_ref().map_or(now, |before| before.since);
        observed.stop_refused = Some(RefusedStop { why: why.into(), since, retry_at });
    }

    pub(crate) fn clear_failed_stops(&mut self, definition: DefinitionId) {
        let Some(definition) = self.definitions.get_mut(&definition) else { return };
        for observed in definition.candidates.values_mut() {
            observed.failed_stops = 0;
            if observed.cleanup == Cleanup::Failed {
                observed.cleanup = Cleanup::NotTried;
            }
        }
    }
}

/// Transitions for unfinished operations. While an operation is unfinished on a host, its resource cannot be
/// proven stopped there.
impl Resources {
    /// Records an unfinished operation that an agent reported during the epoch registration. It may have
    /// started the resource.
    pub(crate) fn adopt_unfinished(
        &mut self,
        definition: DefinitionId,
        host: &HostId,
        operation_id: OperationId,
        deadline: Mono,
    ) {
        let Some(observed) = self.state_mut(definition, host) else { return };
        observed.unfinished.insert(operation_id, deadline);
        observed.was_last_active = true;
        self.unfinished.entry(host.clone()).or_default().insert(operation_id);
    }

    /// Records that the agent refused an operation because the operation `other` is still running.
    pub(crate) fn blocked_by(&mut self, sent: &PendingOperation, other: OperationId, deadline: Mono) {
        let Some(observed) = self.state_mut(sent.definition, &sent.host) else { return };
        observed.unfinished.entry(other).or_insert(deadline);
        self.unfinished.entry(sent.host.clone()).or_default().insert(other);
    }

    /// The main process of an operation has ended, so its other processes may run until `deadline` at most.
    pub(crate) fn limit_unfinished(&mut self, host: &HostId, operation_id: OperationId, deadline: Mono) {
        if !self.unfinished.get(host).is_some_and(|ids| ids.contains(&operation_id)) {
            return;
        }
        for until in self.all_on(host).filter_map(|observed| observed.unfinished.get_mut(&operation_id)) {
            *until = deadline.min(*until);
        }
    }

    /// The last process of an operation is gone. Returns the definitions that it had blocked.
    pub(crate) fn end_unfinished(&mut self, host: &HostId, operation_id: OperationId) -> Vec<DefinitionId> {
        let mut unblocked = Vec::new();
        if self.unfinished.get_mut(host).is_some_and(|ids| ids.remove(&operation_id)) {
            for (id, definition) in &mut self.definitions {
                let Some(observed) = definition.candidates.get_mut(host) else { continue };
                if observed.unfinished.remove(&operation_id).is_some() {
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
    pub(crate) fn open_proof_window(&mut self, definition: DefinitionId, now: Mono) {
        let Some(definition) = self.definitions.get_mut(&definition) else { return };
        definition.proofs_since.get_or_insert(now);
    }

    /// Discards the proofs gathered so far. The next start must gather new proofs.
    pub(crate) fn close_proof_window(&mut self, definition: DefinitionId) {
        let Some(definition) = self.definitions.get_mut(&definition) else { return };
        definition.proofs_since = None;
    }

    /// Resets the state to unknown and requires a new probe on every host, because the resource may have been
    /// changed manually.
    pub(crate) fn require_reprobe(&mut self, definition: DefinitionId, now: Now) {
        let Some(definition) = self.definitions.get_mut(&definition) else { return };
        definition.proofs_since = None;
        for observed in definition.candidates.values_mut() {
            observed.reprobe = Some(Reprobe::NotSent);
            // The result of a pending start or stop will replace the state.
            if !observed.is_changing() {
                observed.state = ObservedState::Unknown;
                observed.since = now.wall;
            }
        }
    }

    /// Restarts the proof windows and extends deadlines after the manager was stalled for `length`. Results
    /// that arrived during the stall are older than they appear.
    pub(crate) fn manager_paused(&mut self, now: Mono, length: Duration) {
        for definition in self.definitions.values_mut() {
            if definition.proofs_since.is_some() {
                definition.proofs_since = Some(now);
            }
            for deadline in
                definition.candidates.values_mut().flat_map(|observed| observed.unfinished.values_mut())
            {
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
        self.all_on(host).for_each(|observed| observed.forget(now));
    }

    /// Cleans up after the removal of a host that is no longer a candidate of any definition.
    pub(crate) fn host_removed(&mut self, host: &HostId) {
        self.unfinished.remove(host);
    }

    pub(crate) fn host_powered_off(&mut self, host: &HostId) {
        self.all_on(host).for_each(|observed| observed.was_last_active = false);
    }

    /// The host has completed a shutdown that began at `since`. Resources seen stopped since then need no
    /// further proof.
    pub(crate) fn shutdown_completed(&mut self, host: &HostId, since: Mono) {
        for observed in self.all_on(host) {
            // The start on another host may have just sent a probe here. A probe starts nothing, and its result
            // would arrive only after the connection is closed.
            let may_change = observed.is_changing() || !observed.unfinished.is_empty();
            observed.stopped_in_shutdown =
                !may_change && observed.is_stopped() && observed.requested_at >= since;
        }
    }

    pub(crate) fn host_returned(&mut self, host: &HostId) {
        for observed in self.all_on(host) {
            observed.stopped_in_shutdown = false;
            observed.stopped_in_stored_shutdown = false;
        }
    }

    fn all_on(&mut self, host: &HostId) -> impl Iterator<Item = &mut StateOnHost> {
        self.definitions
            .values_mut()
            .filter_map(move |definition| definition.candidates.get_mut(host).map(Box::as_mut))
    }
}

/// Transitions for shutdowns that an earlier manager process has observed.
impl Resources {
    /// Records a shutdown of `host` that an earlier manager process observed. `stopped` lists the resources
    /// that it saw stopped during the shutdown. The observation counts as a proof for a resource only once
    /// the resource is seen running on another host.
    pub(crate) fn host_left_earlier(&mut self, host: &HostId, stopped: &BTreeSet<Identity>) {
        for definition in self.definitions.values_mut() {
            if let Some(observed) = definition.candidates.get_mut(host) {
                observed.stopped_in_stored_shutdown = stopped.contains(&definition.identity);
            }
        }
    }

    /// Makes the stored shutdowns of hosts count as proofs for a definition. The definition is running on a
    /// connected host, so it is not active on the hosts that have shut down.
    fn confirm_earlier_shutdowns(&mut self, definition: DefinitionId) {
        let Some(definition) = self.definitions.get_mut(&definition) else { return };
        for observed in definition.candidates.values_mut() {
            observed.stopped_in_shutdown |= observed.stopped_in_stored_shutdown;
        }
    }

    /// Withdraws the proofs that come from host shutdowns which an earlier manager process stored. This
    /// applies to the definitions that `affects` selects. Another manager may have started these resources on
    /// the hosts that had shut down. The shutdowns count as proofs again once the definition is seen running.
    pub(crate) fn withdraw_earlier_shutdowns(&mut self, affects: impl Fn(&Definition) -> bool) {
        for definition in self.definitions.values_mut().filter(|definition| affects(definition)) {
            for observed in
                definition.candidates.values_mut().filter(|observed| observed.stopped_in_stored_shutdown)
            {
                observed.stopped_in_shutdown = false;
            }
        }
    }
}
