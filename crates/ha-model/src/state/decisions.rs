//! Orders operators' decisions, so that two states that have diverged can be merged.
//!
//! States diverge when etcd is restored from a snapshot, or when a manager detaches with an incomplete copy.
//! Batch numbers then do not show which state has the later decision about an object, because both states
//! keep counting. Each decision therefore gets a new version when its value changes.

use std::collections::BTreeMap;

use coordinatool_ha_api::ids::Epoch;
use serde::{Deserialize, Serialize};

use super::record::{GroupFlags, HostFlags};
use super::{Record, State};

/// The object name for decisions about the whole cluster.
const CLUSTER: &str = "cluster";

/// A setting that an operator can change independently of the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Decision {
    GroupStopped,
    GroupUnmanaged,
    GroupMaintenance,
    HostDeactivated,
    HostMaintenance,
    ResourceStopped,
    ClusterMaintenance,
    Configuration,
    /// A kind of decision that only a newer release has.
    #[serde(other)]
    Unknown,
}

/// Orders the changes of one decision. A later leader has a higher epoch, and within one epoch `changes`
/// increases with each change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
struct DecisionVersion {
    epoch: Epoch,
    changes: u64,
}

/// The version of each decision that has ever changed, by object name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DecisionVersions(BTreeMap<Decision, BTreeMap<String, DecisionVersion>>);

impl DecisionVersions {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn entry(&mut self, decision: Decision, object: &str) -> &mut DecisionVersion {
        self.0.entry(decision).or_default().entry(object.to_owned()).or_default()
    }
}

impl State {
    /// Gives a new version to each operator decision that `record` changes. Must be called before the record
    /// is applied.
    pub(super) fn advance_decision_versions(&mut self, record: &Record) {
        match record {
            Record::GroupFlags { group, flags } => self.advance_group_versions(group.as_str(), flags),
            Record::HostFlags { host, flags } => self.advance_host_versions(host.as_str(), flags),
            Record::ResourceStopped { resource, stopped } if self.stopped.contains(resource) != *stopped => {
                self.advance_version(Decision::ResourceStopped, resource.as_str());
            }
            Record::Maintenance { until } if self.maintenance_until != *until => {
                self.advance_version(Decision::ClusterMaintenance, CLUSTER);
            }
            Record::Configuration { text } if self.configuration != *text => {
                self.advance_version(Decision::Configuration, CLUSTER);
            }
            _ => {}
        }
    }

    fn advance_group_versions(&mut self, group: &str, new: &GroupFlags) {
        let old = self.groups.get(group).cloned().unwrap_or_default();
        if old.stopped != new.stopped {
            self.advance_version(Decision::GroupStopped, group);
        }
        if old.unmanaged != new.unmanaged {
            self.advance_version(Decision::GroupUnmanaged, group);
        }
        if old.maintenance_until != new.maintenance_until {
            self.advance_version(Decision::GroupMaintenance, group);
        }
    }

    fn advance_host_versions(&mut self, host: &str, new: &HostFlags) {
        let old = self.hosts.get(host).cloned().unwrap_or_default();
        if old.deactivated != new.deactivated || old.left != new.left {
            self.advance_version(Decision::HostDeactivated, host);
        }
        if old.maintenance_until != new.maintenance_until {
            self.advance_version(Decision::HostMaintenance, host);
        }
    }

    fn advance_version(&mut self, decision: Decision, object: &str) {
        let version = self.decisions.entry(decision, object);
        *version = DecisionVersion {
            epoch: self.epoch.max(version.epoch),
            changes: version.changes.saturating_add(1),
        };
    }

    /// Adopts each decision that was made later in `other` than in this state. Both states must belong to the
    /// same cluster.
    pub fn adopt_later_decisions(&mut self, other: &Self) {
        for (decision, versions) in &other.decisions.0 {
            for (object, version) in versions {
                if *version > *self.decisions.entry(*decision, object) {
                    self.adopt(*decision, object, other);
                    *self.decisions.entry(*decision, object) = *version;
                }
            }
        }
    }

    /// Copies the stop of a group or resource from `other`, whichever decision about it is the later one.
    pub fn adopt_stop(&mut self, name: &str, other: &Self) {
        if other.groups.get(name).is_some_and(|flags| flags.stopped) {
            self.adopt(Decision::GroupStopped, name, other);
        }
        if other.stopped.contains(name) {
            self.adopt(Decision::ResourceStopped, name, other);
        }
    }

    /// Copies one decision of an operator from the diverged state `other`, such as whether a group is
    /// stopped. The other decisions about the same `object` (a group, host or resource) stay as they are.
    fn adopt(&mut self, decision: Decision, object: &str, other: &Self) {
        // Look up `object` both as a group and as a host. `decision` determines which of these flags are
        // used.
        let our_group = self.groups.get(object).cloned().unwrap_or_default();
        let their_group = other.groups.get(object).cloned().unwrap_or_default();
        let our_host = self.hosts.get(object).cloned().unwrap_or_default();
        let their_host = other.hosts.get(object).cloned().unwrap_or_default();

        let record = match decision {
            Decision::GroupStopped => {
                let flags = GroupFlags { stopped: their_group.stopped, ..our_group };
                Record::GroupFlags { group: object.into(), flags }
            }
            Decision::GroupUnmanaged => {
                let flags = GroupFlags { unmanaged: their_group.unmanaged, ..our_group };
                Record::GroupFlags { group: object.into(), flags }
            }
            Decision::GroupMaintenance => {
                let maintenance_until = self.deadline_on_own_clock(other, their_group.maintenance_until);
                Record::GroupFlags {
                    group: object.into(),
                    flags: GroupFlags { maintenance_until, ..our_group },
                }
            }

            Decision::HostDeactivated => {
                let flags =
                    HostFlags { deactivated: their_host.deactivated, left: their_host.left, ..our_host };
                Record::HostFlags { host: object.into(), flags }
            }
            Decision::HostMaintenance => {
                let maintenance_until = self.deadline_on_own_clock(other, their_host.maintenance_until);
                Record::HostFlags { host: object.into(), flags: HostFlags { maintenance_until, ..our_host } }
            }

            Decision::ResourceStopped => {
                Record::ResourceStopped { resource: object.into(), stopped: other.stopped.contains(object) }
            }
            Decision::ClusterMaintenance => {
                Record::Maintenance { until: self.deadline_on_own_clock(other, other.maintenance_until) }
            }
            Decision::Configuration => Record::Configuration { text: other.configuration.clone() },
            Decision::Unknown => return,
        };
        self.apply(&record);

        // A stop includes whether it ends with the start of the site.
        if matches!(decision, Decision::GroupStopped | Decision::ResourceStopped) {
            self.stopped_with_site.remove(object);
            self.stopped_with_site.extend(other.stopped_with_site.get(object).cloned());
        }
    }

    /// Converts a deadline from the clock of `other` to that of this state, so that it keeps its remaining
    /// time.
    fn deadline_on_own_clock(&self, other: &Self, deadline: Option<i64>) -> Option<i64> {
        let shift = self.clock.zip(other.clock).map_or(0, |(ours, theirs)| ours.saturating_sub(theirs));
        deadline.map(|deadline| deadline.saturating_add(shift))
    }
}

/// Adds to `state` what keeps the manager from acting in `other`: unmanaged groups, and periods of maintenance.
pub fn keep_restraints(state: &mut State, other: &State) {
    let later =
        |state: &State, ours: Option<i64>, theirs| ours.max(state.deadline_on_own_clock(other, theirs));

    for (group, theirs) in &other.groups {
        let mut flags = state.groups.get(group).cloned().unwrap_or_default();
        flags.unmanaged |= theirs.unmanaged;
        flags.maintenance_until = later(state, flags.maintenance_until, theirs.maintenance_until);
        state.apply(&Record::GroupFlags { group: group.clone(), flags });
    }
    for (host, theirs) in &other.hosts {
        let mut flags = state.hosts.get(host).cloned().unwrap_or_default();
        flags.maintenance_until = later(state, flags.maintenance_until, theirs.maintenance_until);
        state.apply(&Record::HostFlags { host: host.clone(), flags });
    }
    state.apply(&Record::Maintenance {
        until: later(state, state.maintenance_until, other.maintenance_until),
    });
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_api::ids::ManagerId;

    use super::*;

    fn continued(state: &State, epoch: u64, records: &[Record]) -> State {
        let mut state = state.clone();
        state.apply(&Record::Reign { manager: ManagerId(1), epoch: Epoch(epoch) });
        records.iter().for_each(|record| state.apply(record));
        state
    }

    fn group(stopped: bool, unmanaged: bool) -> Record {
        Record::GroupFlags {
            group: "g".into(),
            flags: GroupFlags { stopped, unmanaged, ..GroupFlags::default() },
        }
    }

    /// Merges in both directions, which must give the same decisions.
    fn merged(one: &State, other: &State) -> State {
        let mut forward = one.clone();
        forward.adopt_later_decisions(other);
        let mut backward = other.clone();
        backward.adopt_later_decisions(one);
        backward.epoch = forward.epoch;
        assert_eq!(forward, backward);
        forward
    }

    #[test]
    fn the_later_decision_about_each_setting_wins() {
        let running = || group(false, false);
        let stop = || group(true, false);
        for (common, first, second, expected) in [
            (vec![], vec![stop()], vec![], (true, false)),
            (vec![stop()], vec![running()], vec![], (false, false)),
            (vec![], vec![stop(), running()], vec![stop()], (true, false)),
            (vec![], vec![stop()], vec![stop(), running()], (false, false)),
            (vec![], vec![stop()], vec![group(false, true)], (true, true)),
        ] {
            let base = continued(&State::default(), 1, &common);
            let state = merged(&continued(&base, 1, &first), &continued(&base, 2, &second));
            let flags = state.groups.get("g").cloned().unwrap_or_default();
            assert_eq!((flags.stopped, flags.unmanaged), expected, "{common:?} {first:?} {second:?}");
        }
    }

    #[test]
    fn decisions_about_hosts_resources_and_the_cluster_are_merged() {
        let flags = HostFlags { deactivated: true, left: true, maintenance_until: Some(9) };
        let records = [
            Record::HostFlags { host: "h".into(), flags },
            Record::ResourceStopped { resource: "r".into(), stopped: true },
            Record::Maintenance { until: Some(7) },
            Record::Configuration { text: Some("new".into()) },
        ];
        let decided = continued(&State::default(), 1, &records);
        assert_eq!(merged(&decided, &continued(&State::default(), 2, &[])), decided);
    }

    #[test]
    fn an_adopted_maintenance_keeps_its_remaining_time() {
        let records = [Record::Clock { at: 100, shift: 0 }, Record::Maintenance { until: Some(130) }];
        let mut state = continued(&State::default(), 2, &[Record::Clock { at: 5000, shift: 0 }]);
        state.adopt_later_decisions(&continued(&State::default(), 1, &records));
        assert_eq!(state.maintenance_until, Some(5030));
    }

    #[test]
    fn stamps_of_a_newer_version_are_readable() {
        let text = r#"{"added_later": {"x": {"epoch": 1, "changes": 1}}}"#;
        assert!(serde_json::from_str::<DecisionVersions>(text).is_ok());
    }
}
