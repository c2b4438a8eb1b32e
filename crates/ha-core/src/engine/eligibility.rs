//! `test`: whether a group can run on a host is asked there before it is started or moved there, and then at intervals.

use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::{HostId, OrderId};
use coordinatool_ha_model::process::Task;
use coordinatool_ha_model::protocol::{Action, Operation, Refusal};

use super::machine::Engine;
use super::timers::Timer;

/// How long a test that was passed is good for a start; without an interval, also when one that failed is repeated.
const VALID: Duration = Duration::from_secs(60);

impl Engine {
    /// Whether a group may be started on a host by its test, which is run if that is not known.
    pub(super) fn passes_test(&mut self, now: Now, group: &Group, host: &HostId) -> bool {
        let verdict = self.eligibility.result(&group.id, host);
        let passed = verdict.is_some_and(|verdict| {
            verdict.failure.is_none() && !verdict.used && now.mono < verdict.at + VALID
        });
        if !passed {
            self.run_test(group, host, self.view().location(group).is_none());
        }
        passed || group.rules.test.is_none()
    }

    /// Repeats a group's test where it runs, and where it has failed.
    pub(super) fn repeat_tests(&mut self, now: Now, group: &Group, location: Option<&HostId>) {
        let Some(test) = group.rules.test.as_ref().filter(|_| !self.view().is_stopped_by_operator(group))
        else {
            return;
        };
        if let Some(host) = location {
            self.eligibility.use_result(&group.id, host, now.mono);
        }
        let interval = if test.interval.is_zero() { VALID } else { test.interval };
        let mut due = Vec::new();
        for (host, verdict) in self.eligibility.results(&group.id) {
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
            self.eligibility.test_begun(order, group.id.clone(), host.clone());
        }
    }

    /// Takes the end of an order if that was a test, and says whether it was.
    pub(super) fn test_ended(
        &mut self,
        now: Now,
        order: OrderId,
        failure: impl FnOnce() -> Option<String>,
    ) -> bool {
        let Some((group, host)) = self.eligibility.test_of(order).cloned() else { return false };
        let failure = failure();
        if failure.is_some() != self.eligibility.failure(&group, &host).is_some() {
            let event = if failure.is_some() { "test_failed" } else { "test_passed" };
            self.note(now, event, group.as_str(), Some(&host), failure.clone());
        }
        self.eligibility.test_ended(order, failure, now.mono);
        self.groups.touch(group);
        true
    }

    /// A test was not run, mostly since one of an earlier connection goes on. That is no reason to move what runs there.
    pub(super) fn test_refused(&mut self, now: Now, order: OrderId, why: &Refusal) -> bool {
        let Some((group, host)) = self.eligibility.test_of(order) else { return false };
        let is_there = self.config.groups.get(group).and_then(|group| self.view().location(group)).as_ref()
            == Some(host);
        let failure = if is_there {
            self.eligibility.failure(group, host).cloned()
        } else {
            Some(format!("its agent refuses it: {why:?}"))
        };
        self.test_ended(now, order, || failure)
    }
}
