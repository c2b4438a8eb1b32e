//! Orders the stop of a shared resource before the stop of its last parent on a host.

use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_api::reasons::WaitReason;
use coordinatool_ha_model::config::Group;

use super::machine::Engine;
use super::steps::GroupPass;

use super::view::shared::SharedNeed;

impl Engine {
    /// Returns true if a resource's stop must wait for a shared resource that no other parent keeps on the
    /// host, and adds the reason to the status. The shared resource is stopped by its own reconciliation.
    pub(super) fn wait_for_shared_dependent(
        &mut self,
        pass: &mut GroupPass<'_>,
        member: &ResourceId,
        host: &HostId,
    ) -> bool {
        let GroupPass { now, group, .. } = *pass;
        let view = self.view();
        let awaited = view.shared_dependents(member).find(|instance| {
            instance.home == *host
                && !instance.members.iter().all(|shared| view.is_proven_stopped(shared, host))
                && view.need_without(instance, member) < SharedNeed::Unmanaged
        });
        let Some(instance) = awaited else { return false };

        pass.waits
            .push(WaitReason::SharedDependent { resource: member.clone(), instance: instance.id.clone() });
        self.groups.hold_back(group.id.clone());
        // Another parent may start, and then it needs the shared resource. That can happen without a change
        // in the phase of any group, so no event would end this wait. Therefore poll as well.
        self.reconcile_no_later_than(group, now.mono + self.config.settings.heartbeat_interval);
        true
    }

    /// Marks the shared resources that depend on a group for reconciliation.
    pub(super) fn mark_shared_dependents(&mut self, group: &Group) {
        let view = self.view();
        let instances = group.members.iter().flat_map(|member| view.shared_dependents(member));
        let instances: Vec<_> = instances.map(|instance| instance.id.clone()).collect();
        for instance in instances {
            self.groups.mark_for_reconcile(instance);
        }
    }
}
