//! Handles resource failures. A failed resource is restarted in place, then tried on another host, and
//! finally retried with growing delays on the host where it failed least often.

use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_model::ids::{HostId, ResourceId};
use coordinatool_ha_model::ocf::{Outcome, Recovery};
use coordinatool_ha_model::state::Record;
use coordinatool_ha_model::status::Failure;

use super::machine::Engine;
use super::parts::operations::PendingOperation;
use super::steps::Pass;
use super::timers::Timer;

/// A failed operation on a resource.
pub(super) struct Fault {
    pub action: &'static str,
    pub what: String,
    pub recovery: Recovery,
}

impl Fault {
    /// Describes a failed start. Only the exit code of a start shows whether a resource can run on a host.
    pub(super) fn of_start(outcome: &Outcome, reason: &str) -> Self {
        Self { action: "start", what: outcome.with_reason(reason), recovery: outcome.recovery() }
    }

    /// Describes a failed monitor. This is always a soft failure, because a restart may fix the problem.
    pub(super) fn of_monitor(outcome: &Outcome, reason: &str) -> Self {
        Self { action: "monitor", what: outcome.with_reason(reason), recovery: Recovery::Soft }
    }
}

impl Engine {
    /// Records a failure, and delays the next start on that host.
    pub(super) fn failed(&mut self, now: Now, sent: &PendingOperation, fault: Fault) {
        let definition = sent.definition;
        let host = &sent.host;
        let Fault { action, what, recovery } = fault;
        let Some(entry) = self.resources.get(&definition) else { return };
        let name = entry.spec.id.clone();
        self.record_event(now, "failed", name.as_str(), Some(host), Some(format!("{action}: {what}")));
        if !self.view().is_definition_managed(definition) {
            return;
        }
        let failure = Failure {
            at: now.wall.0,
            host: host.clone(),
            action: action.to_owned(),
            what,
            recovery,
            shift: 0,
        };
        self.state.record(Record::Failed { resource: name.clone(), failure });
        let count = self.view().failures_on(now, &name, host);
        self.groups.delay_retry(name, host.clone(), now.mono + retry_delay(count));
    }

    /// Records a failed stop. This does not restrict where the resource may run, but repeated failures lead
    /// to fencing.
    pub(super) fn stop_failed(&mut self, now: Now, sent: &PendingOperation, outcome: &Outcome, reason: &str) {
        self.failed(
            now,
            sent,
            Fault { action: "stop", what: outcome.with_reason(reason), recovery: Recovery::Soft },
        );
        self.resources.stop_failed(sent);
    }

    /// Returns true while the retry delay of a failed resource on a host is running. Adds the failure and the
    /// next attempt to the status.
    pub(super) fn delays_retry(&mut self, pass: &mut Pass<'_>, resource: &ResourceId, host: &HostId) -> bool {
        let Pass { now, group, .. } = *pass;
        let at = self.groups.retry_at(resource, host).filter(|at| *at > now.mono);
        let everywhere = self.view().has_failed_everywhere(now, group, resource);
        if at.is_none() && !everywhere {
            return false;
        }
        let last = self.state.failures.get(resource).and_then(|failures| failures.last());
        let why = last.map_or_else(String::new, |last| {
            format!(" (last failure: {} on {}: {})", last.action, last.host, last.what)
        });
        let place = if everywhere && group.clone_of.is_none() { " on every host" } else { "" };
        let next = at.map_or_else(
            || "retrying now".to_owned(),
            |at| format!("retrying in {:.0} s", at.since(now.mono).as_secs_f64().ceil()),
        );
        pass.waits.push(format!(
            "{resource} failed{place}{why}; {next}; to retry immediately after fixing the cause, \
                 run `ctool ha clear {resource}`"
        ));
        if let Some(at) = at {
            self.timers.set_if_earlier(Timer::Group(group.id.clone()), at);
        }
        at.is_some()
    }

    /// Clears the recorded failures and retry delays of a resource.
    pub(super) fn clear_failures(&mut self, now: Now, resource: &ResourceId) {
        if self.state.failures.contains_key(resource) {
            self.state.record(Record::Cleared { resource: resource.clone() });
        }
        self.groups.forget_retry_delays(resource);
        // The next start prefers the home host, unless part of the group is running elsewhere.
        if let Some(group) = self.config.resources.get(resource).map(|resource| resource.group.clone()) {
            self.groups.forget_place(&group);
            self.eligibility.forget_group(&group);
        }
        let Some((definition, _)) = self.resources.definition_of(resource) else { return };
        self.resources.clear_failed_stops(definition);
        for host in self.resources.candidates(definition) {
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
