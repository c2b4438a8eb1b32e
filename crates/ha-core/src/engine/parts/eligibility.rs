//! The results of each group's `test` on each host.

use std::collections::BTreeMap;

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::{GroupId, HostId, OperationId};

/// Test results, and the tests that are running.
#[derive(Debug, Default)]
pub(crate) struct Eligibility {
    results: BTreeMap<GroupId, BTreeMap<HostId, TestResult>>,
    running: BTreeMap<OperationId, (GroupId, HostId)>,
}

#[derive(Debug)]
pub(crate) struct TestResult {
    pub at: Mono,
    pub failure: Option<String>,
    /// The group has run on the host since this test, so the next start needs a new test.
    pub used: bool,
}

/// Read-only accessors.
impl Eligibility {
    pub(crate) fn result(&self, group: &GroupId, host: &HostId) -> Option<&TestResult> {
        self.results.get(group)?.get(host)
    }

    pub(crate) fn results(&self, group: &GroupId) -> impl Iterator<Item = (&HostId, &TestResult)> {
        self.results.get(group).into_iter().flatten()
    }

    /// Why the test of a group last failed on a host.
    pub(crate) fn failure(&self, group: &GroupId, host: &HostId) -> Option<&String> {
        self.result(group, host)?.failure.as_ref()
    }

    pub(crate) fn failures(&self, group: &GroupId) -> BTreeMap<HostId, String> {
        self.results(group)
            .filter_map(|(host, result)| Some((host.clone(), result.failure.clone()?)))
            .collect()
    }

    /// Returns the group and host of an operation, if it is a running test.
    pub(crate) fn test_of(&self, operation_id: OperationId) -> Option<&(GroupId, HostId)> {
        self.running.get(&operation_id)
    }

    pub(crate) fn is_running(&self, group: &GroupId, host: &HostId) -> bool {
        self.running.values().any(|running| (&running.0, &running.1) == (group, host))
    }
}

/// State transitions.
impl Eligibility {
    pub(crate) fn test_begun(&mut self, operation_id: OperationId, group: GroupId, host: HostId) {
        self.running.insert(operation_id, (group, host));
    }

    pub(crate) fn test_ended(&mut self, operation_id: OperationId, failure: Option<String>, now: Mono) {
        let Some((group, host)) = self.running.remove(&operation_id) else { return };
        self.results.entry(group).or_default().insert(host, TestResult { at: now, failure, used: false });
    }

    /// Records that the group is running on a host, so its next start there needs a new test.
    pub(crate) fn note_running_on(&mut self, group: &GroupId, host: &HostId, now: Mono) {
        let results = self.results.entry(group.clone()).or_default();
        results.entry(host.clone()).or_insert(TestResult { at: now, failure: None, used: true }).used = true;
    }

    pub(crate) fn forget_group(&mut self, group: &GroupId) {
        self.results.remove(group);
    }

    pub(crate) fn forget_host(&mut self, host: &HostId) {
        self.running.retain(|_, (_, on)| on != host);
        self.results.values_mut().for_each(|hosts| drop(hosts.remove(host)));
    }
}
