//! Makes a command count as a decision even if its flag already has the wanted value.
//!
//! A manager's state can lack a command, as after `ctool ha etcd detach`. The merge of two states keeps the later change
//! of each flag, so the missed command would win against a later one that changed nothing. Each function here therefore
//! changes a flag and changes it back. The records of a command are applied together, so nothing acts in between.

use coordinatool_ha_api::ids::{GroupId, HostId, ResourceId};
use coordinatool_ha_model::jobs::job::JobGoal;
use coordinatool_ha_model::state::record::{GroupFlags, HostFlags};
use coordinatool_ha_model::state::{JobRecord, Record};

use crate::engine::view::View;

impl View<'_> {
    /// Returns the resource whose start or stop a job decides. A site shutdown says nothing about an operator's stop.
    pub(super) fn resource_decided_by<'a>(&self, goal: &'a JobGoal) -> Option<&'a ResourceId> {
        let resource = match goal {
            JobGoal::Stopped { resource, with_site: true } if !self.starts_with_site(resource) => {
                return None;
            }
            JobGoal::Running(resource) | JobGoal::Stopped { resource, .. } => resource,
            _ => return None,
        };
        self.config.resources.contains_key(resource).then_some(resource)
    }

    pub(super) fn renew_stop_flags<'a>(&self, ids: impl IntoIterator<Item = &'a ResourceId>) -> Vec<Record> {
        let mut records = Vec::new();
        for id in ids {
            // The flag of a group serves as the flag of its root.
            let group = GroupId::from(id.as_str());
            if self.config.groups.contains_key(&group) {
                let flags = self.group_flags(&group);
                let changed = GroupFlags { stopped: !flags.stopped, ..flags.clone() };
                records
                    .extend([changed, flags].map(|flags| Record::GroupFlags { group: group.clone(), flags }));
            } else {
                let stopped = self.state.stopped.contains(id);
                let record = |stopped| Record::ResourceStopped { resource: id.clone(), stopped };
                records.extend([record(!stopped), record(stopped)]);
            }

            // The end of a stop also removes this fact.
            if self.state.stopped_with_site.contains(&group) {
                records.push(Record::Job(JobRecord::StoppedWithSite { group }));
            }
        }
        records
    }
}

/// Returns the two records for a command that sets the flag `unmanaged` to the value in `flags`.
pub(super) fn decide_management(group: &GroupId, flags: GroupFlags) -> Vec<Record> {
    let opposite = GroupFlags { unmanaged: !flags.unmanaged, ..flags.clone() };
    [opposite, flags].map(|flags| Record::GroupFlags { group: group.clone(), flags }).into()
}

/// Returns the two records for a command that sets the flag `deactivated` to the value in `flags`.
pub(super) fn decide_activation(host: &HostId, flags: HostFlags) -> Vec<Record> {
    let opposite = HostFlags { deactivated: !flags.deactivated, ..flags.clone() };
    [opposite, flags].map(|flags| Record::HostFlags { host: host.clone(), flags }).into()
}
