//! `test`: whether a group can run on a host is asked there before it is started or moved there, and then at intervals.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::{GroupId, HostId, OrderId};
use coordinatool_ha_model::process::Task;
use coordinatool_ha_model::protocol::{Action, Operation, Refusal};

use super::machine::Engine;
use super::timers::Timer;

/// How long a test that was passed is good for a start; without an interval, also when one that failed is repeated.
const VALID: Duration = Duration::from_secs(60);

/// What tests have said.
#[derive(Debug, Default)]
pub(super) struct Eligibility {
    verdicts: BTreeMap<GroupId, BTreeMap<HostId, Verdict>>,
    running: BTreeMap<OrderId, (GroupId, HostId)>,
}

#[derive(Debug)]
struct Verdict {
    at: Mono,
    failure: Option<String>,
    /// The group has run there since: the next start needs another.
    used: bool,
}

impl Eligibility {
    /// Why a host is passed over.
    pub(super) fn failure(&self, group: &GroupId, host: &HostId) -> Option<&String> {
        self.verdicts.get(group)?.get(host)?.failure.as_ref()
    }

    pub(super) fn failures(&self, group: &GroupId) -> BTreeMap<HostId, String> {
        let all = self.verdicts.get(group).into_iter().flatten();
        all.filter_map(|(host, verdict)| Some((host.clone(), verdict.failure.clone()?))).collect()
    }

    pub(super) fn is_running(&self, group: &GroupId, host: &HostId) -> bool {
        self.running.values().any(|running| (&running.0, &running.1) == (group, host))
    }

    pub(super) fn forget_group(&mut self, group: &GroupId) {
        self.verdicts.remove(group);
    }

    pub(super) fn forget_host(&mut self, host: &HostId) {
        self.running.retain(|_, (_, on)| on != host);
        self.verdicts.values_mut().for_each(|hosts| drop(hosts.remove(host)));
    }
}

impl Engine {
    /// Whether a group may be started on a host by its test, which is run if that is not known.
    pub(super) fn passes_test(&mut self, now: Now, group: &Group, host: &HostId) -> bool {
        let verdict = self.eligibility.verdicts.get(&group.id).and_then(|hosts| hosts.get(host));
        let passed = verdict.is_some_and(|verdict| {
            verdict.failure.is_none() && !verdict.used && now.mono < verdict.at + VALID
        });
        if !passed {
            self.run_test(group, host, self.location(group).is_none());
        }
        passed || group.rules.test.is_none()
    }

    /// Repeats a group's test where it runs, and where it has failed.
    pub(super) fn repeat_tests(&mut self, now: Now, group: &Group, location: Option<&HostId>) {
        let Some(test) = group.rules.test.as_ref().filter(|_| !self.is_stopped_by_operator(group)) else {
            return;
        };
        if let Some(host) = location {
            let verdicts = self.eligibility.verdicts.entry(group.id.clone()).or_default();
            verdicts
                .entry(host.clone())
                .or_insert(Verdict { at: now.mono, failure: None, used: true })
                .used = true;
        }
        let interval = if test.interval.is_zero() { VALID } else { test.interval };
        let mut due = Vec::new();
        for (host, verdict) in self.eligibility.verdicts.get(&group.id).into_iter().flatten() {
            if verdict.failure.is_none() && (test.interval.is_zero() || Some(host) != location) {
                continue;
            }
            match verdict.at + interval {
                at if at <= now.mono => due.push(host.clone()),
                at => self.timers.by(Timer::Group(group.id.clone()), at),
            }
        }
        due.iter().for_each(|host| self.run_test(group, host, false));
    }

    fn run_test(&mut self, group: &Group, host: &HostId, cleans_up: bool) {
        let Some(test) = group.rules.test.as_ref().filter(|_| !self.eligibility.is_running(&group.id, host))
        else {
            return;
        };
        let task =
            Task::Eligibility(test.checks.clone(), if cleans_up { test.cleanup.clone() } else { Vec::new() });
        let resource = task.spec(format!("{} (test)", group.id).into(), &group.id);
        let operation = Operation {
            resource,
            action: Action::Probe,
            timeout_ms: test.timeout.as_millis().try_into().ok(),
        };
        if let Some(order) = self.send_order(host, operation) {
            self.eligibility.running.insert(order, (group.id.clone(), host.clone()));
        }
    }

    /// Takes the end of an order if that was a test, and says whether it was.
    pub(super) fn test_ended(
        &mut self,
        now: Now,
        order: OrderId,
        failure: impl FnOnce() -> Option<String>,
    ) -> bool {
        let Some((group, host)) = self.eligibility.running.remove(&order) else { return false };
        let failure = failure();
        if failure.is_some() != self.eligibility.failure(&group, &host).is_some() {
            let event = if failure.is_some() { "test_failed" } else { "test_passed" };
            self.note(now, event, group.as_str(), Some(&host), failure.clone());
        }
        let verdict = Verdict { at: now.mono, failure, used: false };
        self.eligibility.verdicts.entry(group.clone()).or_default().insert(host, verdict);
        self.touched.insert(group);
        true
    }

    /// A test was not run, mostly since one of an earlier connection goes on. That is no reason to move what runs there.
    pub(super) fn test_refused(&mut self, now: Now, order: OrderId, why: &Refusal) -> bool {
        let Some((group, host)) = self.eligibility.running.get(&order) else { return false };
        let is_there =
            self.config.groups.get(group).and_then(|group| self.location(group)).as_ref() == Some(host);
        let failure = if is_there {
            self.eligibility.failure(group, host).cloned()
        } else {
            Some(format!("its agent refuses it: {why:?}"))
        };
        self.test_ended(now, order, || failure)
    }
}
