//! Handles resource failures. A failed resource is restarted in place, then tried on another host, and
//! finally retried with growing delays on the host where it failed least often.

use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_model::ids::{HostId, ResourceId};
use coordinatool_ha_model::ocf::{Outcome, Recovery};
use coordinatool_ha_model::state::Record;
use coordinatool_ha_model::status::Failure;

use super::machine::Engine;
use super::parts::operations::Given;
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
    pub(super) fn failed(&mut self, now: Now, given: &Given, fault: Fault) {
        let subject = given.subject;
        let host = &given.host;
        let Fault { action, what, recovery } = fault;
        let Some(entry) = self.resources.get(&subject) else { return };
        let name = entry.spec.id.clone();
        self.note(now, "failed", name.as_str(), Some(host), Some(format!("{action}: {what}")));
        if !self.view().is_subject_managed(subject) {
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
        self.groups.delay_retry(name, host.clone(), now.mono + pause_after(count));
    }

    /// Records a failed stop. This does not restrict where the resource may run, but repeated failures lead
    /// to fencing.
    pub(super) fn stop_failed(&mut self, now: Now, given: &Given, outcome: &Outcome, reason: &str) {
        self.failed(
            now,
            given,
            Fault { action: "stop", what: outcome.with_reason(reason), recovery: Recovery::Soft },
        );
        self.resources.stop_failed(given);
    }

    /// Returns true while the retry delay of a failed resource on a host is running. Adds the failure and the
    /// next attempt to the status.
    pub(super) fn pauses(&mut self, pass: &mut Pass<'_>, resource: &ResourceId, host: &HostId) -> bool {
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
            self.timers.by(Timer::Group(group.id.clone()), at);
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
        let Some((subject, _)) = self.resources.subject_of(resource) else { return };
        self.resources.clear_failed_stops(subject);
        for host in self.resources.candidates(subject) {
            self.relieve_at_once(now, subject, &host);
        }
    }
}

/// Returns the retry delay for a resource after the given number of failures on one host.
fn pause_after(failures: usize) -> Duration {
    match failures {
        0..=2 => Duration::ZERO,
        more => Duration::from_secs(1 << (more - 3).min(8)),
    }
}
