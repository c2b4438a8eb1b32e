//! Runs a group's `test`, which checks whether the group can run on a host. The test runs on that host before
//! a start or move, and then periodically.

use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::{HostId, OperationId};
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::process::Task;
use coordinatool_ha_model::protocol::{Action, Finished, Operation, Refusal};

use super::machine::Engine;
use super::timers::Timer;

/// How long a passed test permits a start. Also the retry delay for a failed test that has no interval.
const TEST_VALIDITY: Duration = Duration::from_secs(60);

/// Whether a test also runs its commands that clean up after the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cleanup {
    Run,
    /// Skip the cleanup, because the group is active on some host, or was tested on this host before.
    Skip,
}

impl Engine {
    /// Returns true if the group has no test or recently passed it on the host. Starts the test if there is
    /// no valid pass.
    pub(super) fn ensure_test_passed(&mut self, now: Now, group: &Group, host: &HostId) -> bool {
        if group.rules.test.is_none() {
            return true;
        }

        let has_passed = self.eligibility.result(&group.id, host).is_some_and(|result| {
            result.failure.is_none() && !result.used && now.mono < result.at + TEST_VALIDITY
        });
        if !has_passed {
            let cleanup =
                if self.view().current_host(group).is_none() { Cleanup::Run } else { Cleanup::Skip };
            self.run_test(group, host, cleanup);
        }
        has_passed
    }

    /// Repeats a group's test on its current host and on the hosts where the test failed. Only the tests that
    /// are due are sent, and a timer is set for the others. A passed test is repeated only if the test has an
    /// interval.
    pub(super) fn repeat_tests(&mut self, now: Now, group: &Group, location: Option<&HostId>) {
        let Some(test) = &group.rules.test else { return };
        if self.view().is_stopped_by_operator(group) {
            return;
        }
        if let Some(host) = location {
            // The group is on this host, so the next start there needs a new test. If the host has no test
            // result yet, `note_running_on` records a passed test, so that the test interval begins now.
            self.eligibility.note_running_on(&group.id, host, now.mono);
        }

        // Without an interval, a passed test is not repeated, but a failed one is still retried.
        let has_interval = !test.interval.is_zero();
        let interval = if has_interval { test.interval } else { TEST_VALIDITY };
        let mut due = Vec::new();
        for (host, result) in self.eligibility.results(&group.id) {
            let is_periodic = has_interval && Some(host) == location;
            if result.failure.is_none() && !is_periodic {
                continue;
            }

            let repeat_at = result.at + interval;
            if repeat_at <= now.mono {
                due.push(host.clone());
            } else {
                self.timers.set_if_earlier(Timer::Group(group.id.clone()), repeat_at);
            }
        }

        for host in due {
            self.run_test(group, &host, Cleanup::Skip);
        }
    }

    fn run_test(&mut self, group: &Group, host: &HostId, cleanup: Cleanup) {
        let Some(test) = &group.rules.test else { return };
        if self.eligibility.is_running(&group.id, host) {
            return;
        }

        let cleanup_commands = match cleanup {
            Cleanup::Run => test.cleanup.clone(),
            Cleanup::Skip => Vec::new(),
        };
        let task = Task::Eligibility(test.checks.clone(), cleanup_commands);
        let operation = Operation {
            resource: task.spec(format!("{} (test)", group.id).into(), &group.id),
            action: Action::Probe,
            timeout_ms: test.timeout.as_millis().try_into().ok(),
        };

        if let Some(operation_id) = self.send_unchecked(host, operation) {
            self.eligibility.test_begun(operation_id, group.id.clone(), host.clone());
        }
    }

    /// Handles the result of a test.
    pub(super) fn test_finished(&mut self, now: Now, finished: &Finished) {
        let failure = if finished.outcome.succeeded() {
            None
        } else if finished.reason.is_empty() {
            Some(finished.outcome.to_string())
        } else {
            Some(finished.reason.clone())
        };
        self.record_test_result(now, finished.order, failure);
    }

    fn record_test_result(&mut self, now: Now, operation_id: OperationId, failure: Option<String>) {
        let Some((group, host)) = self.eligibility.test_of(operation_id).cloned() else { return };

        let had_failed = self.eligibility.failure(&group, &host).is_some();
        if failure.is_some() != had_failed {
            let kind = if had_failed { EventKind::TestPassed } else { EventKind::TestFailed };
            self.record_event(now, kind, group.as_str(), Some(&host), failure.clone());
        }

        self.eligibility.test_ended(operation_id, failure, now.mono);
        self.groups.mark_for_reconcile(group);
    }

    /// Handles an agent's refusal to run a test. The usual cause is that a test from an earlier connection is
    /// still running, so a refusal does not move a group off its current host.
    pub(super) fn test_refused(&mut self, now: Now, operation_id: OperationId, why: &Refusal) {
        let Some((group, host)) = self.eligibility.test_of(operation_id) else { return };
        let location = self.config.groups.get(group).and_then(|group| self.view().current_host(group));

        let failure = if location.as_ref() == Some(host) {
            self.eligibility.failure(group, host).cloned()
        } else {
            Some(format!("the agent refused to run the test: {why}"))
        };
        self.record_test_result(now, operation_id, failure);
    }
}
