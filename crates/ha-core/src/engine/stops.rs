//! The steps that stop resources, and that require the fencing of a host if a stop is impossible.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_api::reasons::{FenceReason, WaitReason};
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::protocol::Action;

use super::machine::Engine;
use super::parts::resources::{DefinitionId, MAX_FAILED_STOPS, ObservedState, StateOnHost};
use super::steps::GroupPass;

/// An operation that takes longer than this is reported in the status.
const SLOW_OPERATION_THRESHOLD: Duration = Duration::from_secs(10);
/// Replaces [`MAX_FAILED_STOPS`] while the host shuts down, because its service manager may be unmounting the
/// same target.
const MAX_FAILED_STOPS_IN_SHUTDOWN: u32 = 20;

/// For how many heartbeat intervals the stop of a healthy resource is repeated before its host is fenced. A
/// `zpool export` or `umount` fails while a command such as `zfs list` or `df` uses the pool or target.
pub(super) const BUSY_STOP_HEARTBEATS: u32 = 15;
/// The number of heartbeat intervals between two of these stops.
const BUSY_STOP_RETRY_HEARTBEATS: u32 = 3;

impl Engine {
    /// Stops a failed resource after its dependents. A later reconciliation starts it again.
    pub(super) fn stop_failed_member(
        &mut self,
        pass: &mut GroupPass<'_>,
        member: &ResourceId,
        host: &HostId,
    ) {
        let children: Vec<ResourceId> = self.view().children_in_group(member).cloned().collect();
        let mut are_children_stopped = true;
        for child in children {
            are_children_stopped &= self.advance_stop_of_tree(pass, &child, host);
        }

        if are_children_stopped {
            self.advance_stop(pass, member, host);
        }
    }

    /// Stops the whole group on a host, children first. Once all members are proven stopped, the group has no
    /// location.
    pub(super) fn stop_group(&mut self, pass: &mut GroupPass<'_>, host: &HostId) -> Phase {
        let GroupPass { group, .. } = *pass;
        self.advance_stop_of_tree(pass, &group.root, host);
        Phase::Stopping
    }

    /// Stops a resource and its dependents. Returns true when all of them are stopped.
    pub(super) fn advance_stop_of_tree(
        &mut self,
        pass: &mut GroupPass<'_>,
        root: &ResourceId,
        host: &HostId,
    ) -> bool {
        // List parents before their children. Avoid recursion, because the configuration allows deep trees.
        let mut tree = vec![root.clone()];
        let mut next = 0;
        while let Some(parent) = tree.get(next).cloned() {
            tree.extend(self.view().children_in_group(&parent).cloned());
            next += 1;
        }

        // Visit every resource, so that independent branches stop in parallel.
        let mut are_all_stopped = true;
        for member in tree.iter().rev() {
            let is_stopped =
                self.view().children_are_down(member, host) && self.advance_stop(pass, member, host);
            are_all_stopped &= is_stopped;
        }
        are_all_stopped
    }

    /// Stops one resource. Returns true when it is proven stopped.
    pub(super) fn advance_stop(
        &mut self,
        pass: &mut GroupPass<'_>,
        member: &ResourceId,
        host: &HostId,
    ) -> bool {
        let Some((current, _)) = self.resources.definition_of(member) else { return true };

        // The resource may have been started under an older definition. Stop one definition after the other,
        // beginning with the current one.
        let mut definitions: Vec<DefinitionId> = self
            .resources
            .same_resource(current)
            .filter(|(id, other)| {
                other.candidates.contains_key(host) && (**id == current || !other.is_configured)
            })
            .map(|(id, _)| *id)
            .collect();
        definitions.sort_by_key(|id| *id != current);

        // The current definition cannot stop a target that is still on its old mount point.
        let state_of = |definition| self.resources.state_of_definition(definition, host);
        let may_be_in_use =
            |observed: &StateOnHost| observed.was_active() || observed.state == ObservedState::Unknown;
        if state_of(current).is_some_and(|observed| observed.failed_stops > 0) {
            definitions.sort_by_key(|id| *id == current || !state_of(*id).is_some_and(may_be_in_use));
        }

        definitions
            .into_iter()
            .all(|definition| self.advance_stop_of_definition(pass, member, definition, host))
    }

    /// Stops one current or former definition of a resource. Returns true when it is proven stopped. A call
    /// takes at most one step: it waits, probes or sends the stop. If stops keep failing or an operation is
    /// overdue, it has the host fenced.
    fn advance_stop_of_definition(
        &mut self,
        pass: &mut GroupPass<'_>,
        member: &ResourceId,
        definition: DefinitionId,
        host: &HostId,
    ) -> bool {
        let GroupPass { now, group, .. } = *pass;
        let Some(observed) = self.resources.state_of_definition(definition, host) else { return true };

        // While an operation has processes, the resource's state can still change, so no report is a proof.
        if observed.has_operation() {
            self.wait_for_operation(pass, definition, host);
            return false;
        }
        if observed.is_stopped() {
            return true;
        }
        if observed.state == ObservedState::Unknown {
            self.probe(now, definition, host);
            return false;
        }

        // If stops keep failing, only fencing lets the resource start elsewhere.
        let stop_failed = FenceReason::StopFailed { resource: member.clone() };
        let max_failed_stops =
            if self.view().is_shutting_down(host) { MAX_FAILED_STOPS_IN_SHUTDOWN } else { MAX_FAILED_STOPS };
        if let Some(retry_at) = self.next_stop_of_busy_resource(now, group, host, observed) {
            if now.mono < retry_at {
                self.reconcile_no_later_than(group, retry_at);
                return false;
            }
        } else if observed.failed_stops >= max_failed_stops {
            self.fence_to_stop(pass, definition, host, stop_failed);
            return false;
        }

        // The agent has refused the last stop without running it, for example because its disk is full.
        if let Some(refused) = &observed.stop_refused {
            let error = refused.why.to_string();
            pass.waits.push(WaitReason::StopRefused { resource: member.clone(), host: host.clone(), error });

            // A healthy resource can keep running. A failed one must be stopped, by fencing if necessary.
            if observed.is_failed() && now.mono >= refused.since + self.config.settings.unfinished_limit {
                self.fence_to_stop(pass, definition, host, stop_failed);
                return false;
            }
            if now.mono < refused.retry_at {
                self.reconcile_no_later_than(group, refused.retry_at);
                return false;
            }
        }

        // The stop waits until a group that is managed again has been probed, and until a shared resource
        // that depends on this one has stopped.
        let must_wait = self.wait_for_reprobes(pass) || self.wait_for_shared_dependent(pass, member, host);
        if !must_wait {
            self.send_operation(now, definition, host, Action::Stop);
        }
        false
    }

    /// Returns when to repeat a failed stop, if the resource may merely be busy. It is not if any member of its
    /// group has failed, as with a suspended pool. A shutdown cannot wait.
    fn next_stop_of_busy_resource(
        &self,
        now: Now,
        group: &Group,
        host: &HostId,
        observed: &StateOnHost,
    ) -> Option<Mono> {
        let interval = self.config.settings.heartbeat_interval;
        let (first, last) = observed.failed_stop_times;
        if observed.failed_stops == 0 || now.mono >= first + interval * BUSY_STOP_HEARTBEATS {
            return None;
        }

        let mut members = group.members.iter().filter_map(|member| self.resources.state_of(member, host));
        if !observed.is_running() || members.any(StateOnHost::is_failed) || self.view().is_shutting_down(host)
        {
            return None;
        }
        Some(last + interval * BUSY_STOP_RETRY_HEARTBEATS)
    }

    /// Requires fencing of a host because that is the only way left to stop a resource there.
    fn fence_to_stop(
        &mut self,
        pass: &mut GroupPass<'_>,
        definition: DefinitionId,
        host: &HostId,
        reason: FenceReason,
    ) {
        self.require_fencing(pass.now, host, definition, reason);
        self.wait_for_fencing(pass, host);
    }

    /// Fences a host if the policy allows it. Adds to the group's status how far the fencing has got, or why
    /// it has not begun.
    pub(super) fn wait_for_fencing(&mut self, pass: &mut GroupPass<'_>, host: &HostId) {
        let wait = self.fence_if_allowed(pass.now, host, pass.group);
        pass.waits.push(WaitReason::Fencing { host: host.clone(), wait });
    }

    /// Waits for an operation in progress, and requires fencing of its host if the operation exceeds its
    /// deadline.
    pub(super) fn wait_for_operation(
        &mut self,
        pass: &mut GroupPass<'_>,
        definition: DefinitionId,
        host: &HostId,
    ) {
        let GroupPass { now, group, .. } = *pass;
        let Some(entry) = self.resources.get(&definition) else { return };
        let Some(observed) = entry.candidates.get(host) else { return };
        let resource = entry.spec.id.clone();

        let Some(deadline) = observed.unfinished.values().min().copied() else {
            // The operation has no result yet. The monitor timer detects when it is overdue.
            let sent =
                observed.pending.and_then(|(operation_id, _)| self.operations.pending().get(&operation_id));
            if sent.is_some_and(|sent| now.mono.since(sent.at) >= SLOW_OPERATION_THRESHOLD) {
                pass.waits.push(WaitReason::SlowOperation { resource, host: host.clone() });
            }
            return;
        };

        if now.mono >= deadline {
            self.fence_to_stop(pass, definition, host, FenceReason::OperationOverdue { resource });
        } else {
            pass.waits.push(WaitReason::UnfinishedOperation { resource, host: host.clone() });
            self.reconcile_no_later_than(group, deadline);
        }
    }
}
