//! Failures of resources: restart in place, then another host, then again wherever it failed least, after growing pauses.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::{HostId, ResourceId};
use coordinatool_ha_model::ocf::{Outcome, Recovery};
use coordinatool_ha_model::state::Record;
use coordinatool_ha_model::status::Failure;

use super::knowledge::SubjectId;
use super::machine::Engine;
use super::steps::Pass;
use super::timers::Timer;

impl Engine {
    /// A failure of a resource is noted.
    pub(super) fn failed(
        &mut self,
        now: Now,
        subject: SubjectId,
        host: &HostId,
        action: &str,
        outcome: &Outcome,
        reason: &str,
    ) {
        let what = outcome.with_reason(reason);
        // A monitor may well find something broken that a restart mends, and what cannot be stopped is fenced: only a
        // start tells where it can run.
        let recovery = if action == "start" { outcome.recovery() } else { Recovery::Soft };
        self.failed_as(now, subject, host, action, what, recovery);
    }

    pub(super) fn failed_as(
        &mut self,
        now: Now,
        subject: SubjectId,
        host: &HostId,
        action: &str,
        what: String,
        recovery: Recovery,
    ) {
        let Some(entry) = self.subjects.get(&subject) else { return };
        let name = entry.spec.id.clone();
        self.note(now, "failed", name.as_str(), Some(host), Some(format!("{action}: {what}")));
        if !entry_is_managed(self, subject) {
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
        self.record(Record::Failed { resource: name.clone(), failure });
        let count = self.failures_on(now, &name, host);
        self.retries.insert((name, host.clone()), now.mono + pause_after(count));
    }

    pub(super) fn stop_failed(
        &mut self,
        now: Now,
        subject: SubjectId,
        host: &HostId,
        outcome: &Outcome,
        reason: &str,
    ) {
        self.failed(now, subject, host, "stop", outcome, reason);
        if let Some(known) = self.subjects.get_mut(&subject).and_then(|subject| subject.on.get_mut(host)) {
            known.failed_stops += 1;
        }
    }

    /// Whether a resource stays stopped, since it failed too often.
    pub(super) fn is_given_up(&self, now: Now, resource: &ResourceId) -> bool {
        self.given_up_until(now, resource).is_some()
    }

    /// Failures of a resource that still count.
    pub(super) fn counting_failures(
        &self,
        now: Now,
        resource: &ResourceId,
    ) -> impl Iterator<Item = &Failure> {
        let window =
            self.config.resources.get(resource).map(|resource| resource.failures.window).unwrap_or_default();
        let window = i64::try_from(window.as_nanos()).unwrap_or(i64::MAX);
        self.state.failures.get(resource).into_iter().flatten().filter(move |failure| {
            failure.recovery != Recovery::Soft || now.wall.0.saturating_sub(failure.counts_from()) < window
        })
    }

    /// Why a resource is not tried on a host any more, if so.
    pub(super) fn is_exhausted(
        &self,
        now: Now,
        resource: &ResourceId,
        host: &HostId,
    ) -> Option<&'static str> {
        let policy = self.config.resources.get(resource)?.failures;
        let mut soft = 0;
        // That it could not be stopped says nothing about where it can run.
        for failure in self.counting_failures(now, resource).filter(|failure| failure.action != "stop") {
            match failure.recovery {
                Recovery::Fatal => return Some("is configured wrongly"),
                Recovery::Hard if failure.host == *host => return Some("cannot run"),
                Recovery::Soft if failure.host == *host => soft += 1,
                _ => {}
            }
        }
        (soft > policy.retries).then_some("failed too often")
    }

    /// How many failures of a resource on a host still count.
    pub(super) fn failures_on(&self, now: Now, resource: &ResourceId, host: &HostId) -> usize {
        self.counting_failures(now, resource).filter(|failure| failure.host == *host).count()
    }

    /// Whether a resource has failed too often on every host of its group. It is tried all the same.
    pub(super) fn has_failed_everywhere(&self, now: Now, group: &Group, resource: &ResourceId) -> bool {
        self.state.failures.contains_key(resource)
            && group.hosts().all(|host| self.is_exhausted(now, resource, host).is_some())
    }

    /// A resource stays stopped until an operator clears it, or until this time, when its oldest failure does not count any
    /// more: since its configuration is wrong, or sets a `threshold`.
    pub(super) fn given_up_until(&self, now: Now, resource: &ResourceId) -> Option<Mono> {
        let policy = self.config.resources.get(resource)?.failures;
        let (mut total, mut oldest) = (0, None::<i64>);
        for failure in self.counting_failures(now, resource).filter(|failure| failure.action != "stop") {
            if failure.recovery == Recovery::Fatal {
                return Some(Mono::MAX);
            }
            total += 1;
            if failure.recovery == Recovery::Soft {
                oldest =
                    Some(oldest.map_or(failure.counts_from(), |oldest| oldest.min(failure.counts_from())));
            }
        }
        if policy.threshold.is_none_or(|threshold| total < threshold) {
            return None;
        }
        Some(oldest.map_or(Mono::MAX, |oldest| {
            let age = Duration::from_nanos(u64::try_from(now.wall.0.saturating_sub(oldest)).unwrap_or(0));
            now.mono + policy.window.saturating_sub(age) + Duration::from_millis(1)
        }))
    }

    /// A resource that failed on a host is tried there again after a pause: true while that lasts. Says so, and what failed.
    pub(super) fn pauses(&mut self, pass: &mut Pass<'_>, resource: &ResourceId, host: &HostId) -> bool {
        let Pass { now, group, .. } = *pass;
        let at = self.retries.get(&(resource.clone(), host.clone())).copied().filter(|at| *at > now.mono);
        let everywhere = self.has_failed_everywhere(now, group, resource);
        if at.is_none() && !everywhere {
            return false;
        }
        let last = self.state.failures.get(resource).and_then(|failures| failures.last());
        let why = last
            .map_or_else(String::new, |last| format!(" ({} on {}: {})", last.action, last.host, last.what));
        let place = if everywhere && group.clone_of.is_none() { " on every host" } else { "" };
        let next = at.map_or_else(
            || "is being tried again".to_owned(),
            |at| format!("is tried again in {:.0} s", at.since(now.mono).as_secs_f64().ceil()),
        );
        pass.waits.push(format!(
            "{resource} failed{place}{why} and {next}; after mending it, at once: coordinatool-client ha clear {resource}"
        ));
        if let Some(at) = at {
            self.timers.by(Timer::Group(group.id.clone()), at);
        }
        at.is_some()
    }

    /// Whether what failed of a group is tried again without an operator.
    pub(super) fn is_tried_again(&self, now: Now, group: &Group) -> bool {
        !group.members.iter().any(|member| self.is_given_up(now, member))
    }

    /// It runs: what failed before does not delay the next start.
    pub(super) fn forget_pauses(&mut self, resource: &ResourceId) {
        self.retries.retain(|(name, _), _| name != resource);
    }

    /// Failures of a resource do not count any more.
    pub(super) fn clear_failures(&mut self, now: Now, resource: &ResourceId) {
        if self.state.failures.contains_key(resource) {
            self.record(Record::Cleared { resource: resource.clone() });
        }
        self.forget_pauses(resource);
        // It begins at home, unless something of its group runs elsewhere.
        if let Some(group) = self.config.resources.get(resource).map(|resource| resource.group.clone()) {
            self.forget_place(&group);
            self.eligibility.forget_group(&group);
        }
        let Some(subject) = self.current.get(resource).copied() else { return };
        let Some(entry) = self.subjects.get_mut(&subject) else { return };
        entry.on.values_mut().for_each(|known| known.failed_stops = 0);
        let hosts: Vec<HostId> = entry.on.keys().cloned().collect();
        for host in hosts {
            self.relieve_at_once(now, subject, &host);
        }
    }

    /// A resource that stops running in a managed group has failed, unless its host is being shut down: the service manager
    /// unmounts what it finds.
    pub(super) fn should_run(&self, subject: SubjectId, host: &HostId) -> bool {
        let leaves = self.hosts.get(host).is_some_and(|host| host.departure.is_some());
        !leaves && entry_is_managed(self, subject)
    }
}

/// How long a resource is left alone after so many failures on one host.
fn pause_after(failures: usize) -> Duration {
    match failures {
        0..=2 => Duration::ZERO,
        more => Duration::from_secs(1 << (more - 3).min(8)),
    }
}

fn entry_is_managed(engine: &Engine, subject: SubjectId) -> bool {
    let current = engine.subjects.get(&subject).is_some_and(|subject| subject.current);
    current && engine.acts() && engine.group_of(subject).is_some_and(|group| engine.is_managed(&group))
}
