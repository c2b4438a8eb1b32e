//! Runs a group's `test`, which checks whether the group can run on a host. The test runs on that host before
//! a start or move, and then periodically.

use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::{HostId, OrderId};
use coordinatool_ha_model::process::Task;
use coordinatool_ha_model::protocol::{Action, Operation, Refusal};

use super::machine::Engine;
use super::timers::Timer;

/// How long a passed test permits a start. Also the retry delay for a failed test that has no interval.
const TEST_VALIDITY: Duration = Duration::from_secs(60);

impl Engine {
    /// Returns true if the group has no test or recently passed it on the host. Starts the test if there is
    /// no valid pass.
    pub(super) fn passes_test(&mut self, now: Now, group: &Group, host: &HostId) -> bool {
        let verdict = self.eligibility.result(&group.id, host);
        let passed = verdict.is_some_and(|verdict| {
            verdict.failure.is_none() && !verdict.used && now.mono < verdict.at + TEST_VALIDITY
        });
        if !passed {
            self.run_test(group, host, self.view().location(group).is_none());
        }
        passed || group.rules.test.is_none()
    }

    /// Repeats a group's test on its current host and on the hosts where the test failed.
    pub(super) fn repeat_tests(&mut self, now: Now, group: &Group, location: Option<&HostId>) {
        let Some(test) = group.rules.test.as_ref().filter(|_| !self.view().is_stopped_by_operator(group))
        else {
            return;
        };
        if let Some(host) = location {
            self.eligibility.use_result(&group.id, host, now.mono);
        }
        let interval = if test.interval.is_zero() { TEST_VALIDITY } else { test.interval };
        let mut due = Vec::new();
        for (host, verdict) in self.eligibility.results(&group.id) {
            if verdict.failure.is_none() && (test.interval.is_zero() || Some(host) != location) {
                continue;
            }
            match verdict.at + interval {
                at if at <= now.mono => due.push(host.clone()),
                at => self.timers.set_if_earlier(Timer::Group(group.id.clone()), at),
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

    /// Records the result of an operation if it was a test. Returns false for any other operation.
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
            self.record_event(now, event, group.as_str(), Some(&host), failure.clone());
        }
        self.eligibility.test_ended(order, failure, now.mono);
        self.groups.touch(group);
        true
    }

    /// Handles an agent's refusal to run a test, and returns false if the operation was not a test. The usual
    /// cause is that a test from an earlier connection is still running, so a refusal does not move a group
    /// off its current host.
    pub(super) fn test_refused(&mut self, now: Now, order: OrderId, why: &Refusal) -> bool {
        let Some((group, host)) = self.eligibility.test_of(order) else { return false };
        let is_there = self.config.groups.get(group).and_then(|group| self.view().location(group)).as_ref()
            == Some(host);
        let failure = if is_there {
            self.eligibility.failure(group, host).cloned()
        } else {
            Some(format!("the agent refused to run the test: {why}"))
        };
        self.test_ended(now, order, || failure)
    }
}
