//! Handles resource failures. A failed resource is restarted in place, then tried on another host, and
//! finally retried with growing delays on the host where it failed least often.

use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_api::ocf::{Outcome, Recovery};
use coordinatool_ha_api::reasons::WaitReason;
use coordinatool_ha_api::status::Failure;
use coordinatool_ha_model::state::Record;

use super::machine::Engine;
use super::parts::operations::PendingOperation;
use super::parts::resources::DefinitionId;
use super::steps::GroupPass;
use super::stops::BUSY_STOP_HEARTBEATS;

/// A failed operation on a resource.
pub(super) struct OperationFailure {
    pub action: &'static str,
    pub what: String,
    pub recovery: Recovery,
}

impl OperationFailure {
    /// Describes a failed start. Only the exit code of a start shows whether a resource can run on a host.
    pub(super) fn of_start(outcome: &Outcome, reason: &str) -> Self {
        Self { action: Failure::START, what: outcome.with_reason(reason), recovery: outcome.recovery() }
    }

    /// Describes a failed monitor. This is always a soft failure, because a restart may fix the problem.
    pub(super) fn of_monitor(outcome: &Outcome, reason: &str) -> Self {
        Self { action: Failure::MONITOR, what: outcome.with_reason(reason), recovery: Recovery::Soft }
    }
}

impl Engine {
    /// Adds a failure to the history. For a managed resource, this also counts it against the host, and
    /// delays the next start there. The first two failures on a host cause no delay.
    pub(super) fn record_failure(&mut self, now: Now, sent: &PendingOperation, failure: OperationFailure) {
        let OperationFailure { action, what, recovery } = failure;
        let host = &sent.host;
        let Some(entry) = self.resources.get(&sent.definition) else { return };
        let name = entry.spec.id.clone();

        // Every failure is in the history, but only those of managed resources count against a host.
        self.record_event(
            now,
            EventKind::Failed,
            name.as_str(),
            Some(host),
            Some(format!("{action}: {what}")),
        );
        if !self.view().is_definition_managed(sent.definition) {
            return;
        }

        let failure = Failure {
            at: now.wall.0,
            host: host.clone(),
            action: action.to_owned(),
            what,
            recovery,
            // `shift` is the time that does not count toward the failure's age. It grows later if no manager
            // runs for a while, or if the clock is set.
            shift: 0,
        };
        self.state.record(Record::Failed { resource: name.clone(), failure });

        let count = self.view().failures_on(now, &name, host);
        self.groups.delay_retry(name, host.clone(), now.mono + retry_delay(count));
    }

    /// Records a failed stop. This does not restrict where the resource may run, but repeated failures lead
    /// to fencing.
    pub(super) fn stop_failed(&mut self, now: Now, sent: &PendingOperation, outcome: &Outcome, reason: &str) {
        let failure = OperationFailure {
            action: Failure::STOP,
            what: outcome.with_reason(reason),
            recovery: Recovery::Soft,
        };
        self.record_failure(now, sent, failure);
        self.resources.stop_failed(sent, self.config.settings.heartbeat_interval * BUSY_STOP_HEARTBEATS);
    }

    /// Returns true while the retry delay of a failed resource on a host is running. Adds the failure and the
    /// next attempt to the status.
    pub(super) fn wait_for_retry(
        &mut self,
        pass: &mut GroupPass<'_>,
        resource: &ResourceId,
        host: &HostId,
    ) -> bool {
        let GroupPass { now, group, .. } = *pass;
        let retry_at = self.groups.retry_at(resource, host).filter(|at| *at > now.mono);
        let has_failed_everywhere = self.view().has_failed_everywhere(now, group, resource);

        // If a resource has failed on every host, the status shows the failure even while no retry delay is
        // running.
        if retry_at.is_some() || has_failed_everywhere {
            pass.waits.push(WaitReason::Retrying {
                resource: resource.clone(),
                on_every_host: has_failed_everywhere && group.clone_of.is_none(),
                last_failure: self.state.failures.get(resource).and_then(|failures| failures.last()).cloned(),
                seconds_left: retry_at.map(|at| pass.seconds_until(at)),
            });
        }

        let Some(retry_at) = retry_at else { return false };
        self.reconcile_no_later_than(group, retry_at);
        true
    }

    /// Clears the recorded failures and retry delays of a resource.
    pub(super) fn clear_failures(&mut self, now: Now, resource: &ResourceId) {
        if self.state.failures.contains_key(resource) {
            self.state.record(Record::Cleared { resource: resource.clone() });
        }
        self.groups.forget_retry_delays(resource);

        // The next start prefers the home host, unless part of the group is running elsewhere.
        if let Some(configured) = self.config.resources.get(resource) {
            self.groups.forget_last_host(&configured.group);
            self.eligibility.forget_group(&configured.group);
        }

        if let Some((definition, _)) = self.resources.definition_of(resource) {
            self.forget_failed_stops(now, definition);
        }
    }

    /// Has the stops that have failed tried again, before any host is fenced for them.
    pub(super) fn forget_failed_stops(&mut self, now: Now, definition: DefinitionId) {
        self.resources.clear_failed_stops(definition);
        for host in self.resources.candidate_hosts(definition) {
            self.cancel_required_fencing(now, definition, &host);
        }
    }
}

/// Returns the retry delay for a resource after the given number of failures on one host.
fn retry_delay(failures: usize) -> Duration {
    match failures {
        0..=2 => Duration::ZERO,
        more => Duration::from_secs(1 << (more - 3).min(8)),
    }
}
