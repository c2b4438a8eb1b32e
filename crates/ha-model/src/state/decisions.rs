//! Orders operators' decisions, so that two states that have diverged can be merged.
//!
//! States diverge when etcd is restored from a snapshot, or when a manager detaches with an incomplete copy.
//! Batch numbers then do not show which state has the later decision about an object, because both states
//! keep counting. Each decision therefore gets a stamp when its value changes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::record::{GroupFlags, HostFlags};
use super::{Record, State};
use crate::ids::Epoch;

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
    /// A decision of a newer version.
    #[serde(other)]
    Unknown,
}

/// Orders the changes of one decision. A later leader has a higher epoch, and one leader counts upward.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
struct Stamp {
    epoch: Epoch,
    changes: u64,
}

/// The stamp of each decision that has ever changed, by object name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DecisionStamps(BTreeMap<Decision, BTreeMap<String, Stamp>>);

impl DecisionStamps {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn entry(&mut self, decision: Decision, object: &str) -> &mut Stamp {
        self.0.entry(decision).or_default().entry(object.to_owned()).or_default()
    }
}

impl State {
    /// Stamps the decisions that `record` changes. Must be called before the record is applied.
    pub(super) fn stamp_decisions(&mut self, record: &Record) {
        match record {
            Record::GroupFlags { group, flags } => self.stamp_group_decisions(group.as_str(), flags),
            Record::HostFlags { host, flags } => self.stamp_host_decisions(host.as_str(), flags),
            Record::ResourceStopped { resource, stopped } if self.stopped.contains(resource) != *stopped => {
                self.stamp(Decision::ResourceStopped, resource.as_str());
            }
            Record::Maintenance { until } if self.maintenance_until != *until => {
                self.stamp(Decision::ClusterMaintenance, CLUSTER);
            }
            Record::Configuration { text } if self.configuration != *text => {
                self.stamp(Decision::Configuration, CLUSTER);
            }
            _ => {}
        }
    }

    fn stamp_group_decisions(&mut self, group: &str, new: &GroupFlags) {
        let old = self.groups.get(group).cloned().unwrap_or_default();
        if old.stopped != new.stopped {
            self.stamp(Decision::GroupStopped, group);
        }
        if old.unmanaged != new.unmanaged {
            self.stamp(Decision::GroupUnmanaged, group);
        }
        if old.maintenance_until != new.maintenance_until {
            self.stamp(Decision::GroupMaintenance, group);
        }
    }

    fn stamp_host_decisions(&mut self, host: &str, new: &HostFlags) {
        let old = self.hosts.get(host).cloned().unwrap_or_default();
        if old.deactivated != new.deactivated || old.left != new.left {
            self.stamp(Decision::HostDeactivated, host);
        }
        if old.maintenance_until != new.maintenance_until {
            self.stamp(Decision::HostMaintenance, host);
        }
    }

    fn stamp(&mut self, decision: Decision, object: &str) {
        let stamp = self.decisions.entry(decision, object);
        *stamp = Stamp { epoch: self.epoch.max(stamp.epoch), changes: stamp.changes.saturating_add(1) };
    }

    /// Adopts each decision that was made later in `other` than in this state. Both states must belong to the
    /// same cluster.
    pub fn adopt_later_decisions(&mut self, other: &Self) {
        for (decision, stamps) in &other.decisions.0 {
            for (object, stamp) in stamps {
                if *stamp > *self.decisions.entry(*decision, object) {
                    self.adopt(*decision, object, other);
                    *self.decisions.entry(*decision, object) = *stamp;
                }
            }
        }
    }

    /// Copies one decision from `other`, and leaves the other flags of the same object as they are.
    fn adopt(&mut self, decision: Decision, object: &str, other: &Self) {
        let our_group = self.groups.get(object).cloned().unwrap_or_default();
        let their_group = other.groups.get(object).cloned().unwrap_or_default();
        let our_host = self.hosts.get(object).cloned().unwrap_or_default();
        let their_host = other.hosts.get(object).cloned().unwrap_or_default();

        let record = match decision {
            Decision::GroupStopped => {
                // Whether the next site start starts the group is part of this decision.
                self.stopped_with_site.remove(object);
                self.stopped_with_site.extend(other.stopped_with_site.get(object).cloned());
                let flags = GroupFlags { stopped: their_group.stopped, ..our_group };
                Record::GroupFlags { group: object.into(), flags }
            }
            Decision::GroupUnmanaged => {
                let flags = GroupFlags { unmanaged: their_group.unmanaged, ..our_group };
                Record::GroupFlags { group: object.into(), flags }
            }
            Decision::GroupMaintenance => {
                let maintenance_until = self.convert_deadline(other, their_group.maintenance_until);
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
                let maintenance_until = self.convert_deadline(other, their_host.maintenance_until);
                Record::HostFlags { host: object.into(), flags: HostFlags { maintenance_until, ..our_host } }
            }

            Decision::ResourceStopped => {
                Record::ResourceStopped { resource: object.into(), stopped: other.stopped.contains(object) }
            }
            Decision::ClusterMaintenance => {
                Record::Maintenance { until: self.convert_deadline(other, other.maintenance_until) }
            }
            Decision::Configuration => Record::Configuration { text: other.configuration.clone() },
            Decision::Unknown => return,
        };
        self.apply(&record);
    }

    /// Converts a deadline from the clock of `other` to that of this state, so that it keeps its remaining
    /// time.
    fn convert_deadline(&self, other: &Self, deadline: Option<i64>) -> Option<i64> {
        let shift = self.clock.zip(other.clock).map_or(0, |(ours, theirs)| ours.saturating_sub(theirs));
        deadline.map(|deadline| deadline.saturating_add(shift))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::ManagerId;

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
        assert!(serde_json::from_str::<DecisionStamps>(text).is_ok());
    }
}
