//! Decides the next operations for a group: stops resources that must stop, gathers proofs, and starts
//! missing resources.
//!
//! A *definition* is one version of a resource's kind and parameters. After a reload, an older definition is
//! tracked until it is proven stopped. To *reconcile* a group is to examine it and send the operations that
//! it needs next. No function here blocks: to wait means to return, and to continue in a later
//! reconciliation.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_api::reasons::{FenceReason, FenceWait, Obstacle, WaitReason};
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::protocol::Action;

use super::machine::Engine;
use super::parts::fencing::PowerOutcome;
use super::parts::resources::{Cleanup, DefinitionId, MAX_FAILED_STOPS, ObservedState, StateOnHost};
use super::timers::Timer;
use super::view::placement::Relocation;
use super::view::proofs::MissingProof;
use super::view::shared::SharedNeed;

/// An operation that takes longer than this is reported in the status.
const SLOW_OPERATION_THRESHOLD: Duration = Duration::from_secs(10);
/// The shortest time between two checks whether a group may return to its home host.
const MIN_FAILBACK_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Replaces [`MAX_FAILED_STOPS`] while the host shuts down, because its service manager may be unmounting the
/// same target.
const MAX_FAILED_STOPS_IN_SHUTDOWN: u32 = 20;

/// For how many heartbeat intervals the stop of a healthy resource is repeated before its host is fenced. A
/// `zpool export` or `umount` fails while a command such as `zfs list` or `df` uses the pool or target.
pub(super) const BUSY_STOP_HEARTBEATS: u32 = 15;
/// The number of heartbeat intervals between two of these stops.
const BUSY_STOP_RETRY_HEARTBEATS: u32 = 3;

/// The context of one reconciliation of a group.
pub(super) struct GroupPass<'a> {
    pub now: Now,
    pub group: &'a Arc<Group>,
    /// The reasons why the group is waiting, shown in the status.
    pub waits: &'a mut Vec<WaitReason>,
}

impl GroupPass<'_> {
    /// Returns the seconds until a deadline, rounded up.
    pub(super) fn seconds_until(&self, deadline: Mono) -> u64 {
        deadline.since(self.now.mono).as_secs_f64().ceil() as u64
    }
}

/// The state of the proofs that a start needs. The worst state of several proofs is their maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Proofs {
    Complete,
    Missing,
    /// The resource is or may be active where it must not be.
    InDoubt,
}

/// The state of one member on its group's host. The maximum of all members decides the group's phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MemberState {
    /// The member is running, or the manager must not start it.
    Settled,
    /// The member is stopped, as an operator has requested.
    KeptStopped,
    /// The member is starting or stopping, or is waiting for that.
    Changing,
    /// The member has failed on every host, or the manager has given up starting it.
    Failed,
    /// The member may be active on another host.
    InDoubt,
}

impl MemberState {
    fn phase(self) -> Phase {
        match self {
            Self::Settled => Phase::Running,
            Self::KeptStopped => Phase::Partial,
            Self::Changing => Phase::Starting,
            Self::Failed => Phase::Failed,
            Self::InDoubt => Phase::Frozen,
        }
    }
}

/// The steps for a group that is on exactly one host.
impl Engine {
    /// Keeps all members of a group running on its host, or stops the group so that it can leave. Returns the
    /// group's new phase.
    pub(super) fn reconcile_on_host(&mut self, pass: &mut GroupPass<'_>, host: &HostId) -> Phase {
        let GroupPass { now, group, .. } = *pass;
        self.groups.set_planned_host(&group.id, Some(host));
        // A floating group may run on any of many hosts, so make this host its only current candidate.
        self.choose_floating_candidate(now, group, Some(host));

        // The group waits until the processes that a reload has removed from it are gone.
        // `stop_removed_processes` stops them.
        if let Some(removed) = self.view().next_removed_process(group.id.as_str(), host) {
            pass.waits.push(WaitReason::RemovedProcess { process: removed.spec.id.clone() });
            return Phase::Stopping;
        }

        // Stop the group if it must not run here, whether or not another host can take it. `need_of_parents`
        // is set only for an instance of a shared resource. It tells whether a parent in another group needs
        // the instance.
        let need_of_parents = self.view().need_of_shared_resource(group);
        if need_of_parents == Some(SharedNeed::Unneeded) {
            return self.stop_group(pass, host);
        }
        if group.rules.is_stopped() || self.state.groups.get(&group.id).is_some_and(|flags| flags.stopped) {
            return self.stop_for_operator(pass, host);
        }
        if self.view().is_shutting_down(host) || self.view().must_be_vacated(host) {
            return self.vacate_host(pass, host);
        }

        // In the remaining cases, the group leaves its host only once it has a destination.
        self.schedule_failback(now, group, host);
        self.poll_while_preferred_clone_is_down(now, group, host);
        if let Some(phase) = self.move_if_needed(pass, host) {
            return phase;
        }

        // Leave a shared resource as it is while its parents are unmanaged or their state is uncertain.
        if matches!(need_of_parents, Some(SharedNeed::Undecided | SharedNeed::Unmanaged)) {
            return self.view().observed_phase(group, Some(host));
        }
        self.reconcile_members(pass, host)
    }

    fn stop_for_operator(&mut self, pass: &mut GroupPass<'_>, host: &HostId) -> Phase {
        if let Some(phase) = self.drain_before_group_stop(pass, host) {
            return phase;
        }

        self.groups.forget_last_host(&pass.group.id);
        self.stop_group(pass, host)
    }

    /// Stops a group because its host is shutting down or leaving the cluster.
    fn vacate_host(&mut self, pass: &mut GroupPass<'_>, host: &HostId) -> Phase {
        pass.waits.push(if self.view().is_shutting_down(host) {
            WaitReason::HostShuttingDown { host: host.clone() }
        } else {
            WaitReason::HostLeaving { host: host.clone() }
        });

        if let Some(phase) = self.drain_before_group_stop(pass, host) {
            return phase;
        }
        if self.hold_clone_until_host_is_empty(pass.group) {
            return Phase::Stopping;
        }
        self.stop_group(pass, host)
    }

    /// Sets a timer for the time at which a group with `auto_failback` may return to its home host.
    fn schedule_failback(&mut self, now: Now, group: &Group, host: &HostId) {
        if group.auto_failback
            && group.home != *host
            && let Some(at) = self.view().failback_time(group)
        {
            self.reconcile_no_later_than(group, at.max(now.mono + MIN_FAILBACK_CHECK_INTERVAL));
        }
    }

    /// Stops a group that should move and has a destination. Returns `None` if the group stays for now.
    /// Otherwise returns the group's phase, also while it keeps running for a drain of HSM work. A later
    /// reconciliation starts the group on another host.
    fn move_if_needed(&mut self, pass: &mut GroupPass<'_>, host: &HostId) -> Option<Phase> {
        let GroupPass { now, group, .. } = *pass;
        let destination = match self.view().relocation(now, group, host) {
            Relocation::MoveTo(destination) => destination,
            Relocation::Stay => return None,
            Relocation::Blocked(reason) => {
                pass.waits.push(reason);
                return None;
            }
        };

        // Only a planned move waits for HSM work. A failover must not be delayed.
        if self.view().is_planned_move(group, host, &destination)
            && let Some(phase) = self.drain_before_group_stop(pass, host)
        {
            return Some(phase);
        }

        // The group keeps running until it has passed its test on the destination. A stop that has begun
        // continues, even if the test result has expired in the meantime.
        let is_stopping = self.view().phase(&group.id) == Some(Phase::Stopping);
        if !is_stopping && !self.ensure_test_passed(now, group, &destination) {
            return None;
        }

        self.groups.forget_last_host(&group.id);
        pass.waits.push(WaitReason::Moving { destination });
        Some(self.stop_group(pass, host))
    }

    /// Starts the missing members on the group's host. Parents start first, and siblings start in parallel.
    fn reconcile_members(&mut self, pass: &mut GroupPass<'_>, host: &HostId) -> Phase {
        let mut worst = MemberState::Settled;
        for member in &pass.group.members {
            worst = worst.max(self.reconcile_member(pass, member, host));
        }
        worst.phase()
    }

    /// Takes the next step for one member on its group's host: stops it if an operator has requested that,
    /// and otherwise starts it if it is not running. Sends nothing while a start or stop of the member is
    /// pending. Returns the member's contribution to the group's phase.
    fn reconcile_member(
        &mut self,
        pass: &mut GroupPass<'_>,
        member: &ResourceId,
        host: &HostId,
    ) -> MemberState {
        let GroupPass { now, group, .. } = *pass;
        // A member cannot be started on a host that is not one of its candidates.
        let Some(observed) = self.resources.state_of(member, host) else { return MemberState::Settled };

        if observed.is_changing() {
            if !self.view().has_failed_everywhere(now, group, member) {
                return MemberState::Changing;
            }
            // The group stays failed during a retry, and keeps showing the failure.
            self.wait_for_retry(pass, member, host);
            return MemberState::Failed;
        }

        // A dataset that is not in service is mounted and unmounted only by the job that creates it.
        if self.groups.is_not_in_service(member) {
            return MemberState::Settled;
        }

        if self.view().is_kept_stopped(member) {
            // Stop the member after its children, and after the drain of HSM work.
            let is_stopped = self.view().children_are_down(member, host)
                && !self.wait_for_drain(pass, member)
                && self.advance_stop(pass, member, host);
            return if is_stopped { MemberState::KeptStopped } else { MemberState::Changing };
        }

        if observed.is_running() {
            return MemberState::Settled;
        }
        self.advance_start_of_member(pass, member, host)
    }

    /// Takes the next step for a member that should be running and is not. That step is a stop if the member
    /// has failed on this host. A start waits for the retry delay, the ancestors, the predecessors and the
    /// proofs, and gathering those may fence a host.
    fn advance_start_of_member(
        &mut self,
        pass: &mut GroupPass<'_>,
        member: &ResourceId,
        host: &HostId,
    ) -> MemberState {
        let GroupPass { now, group, .. } = *pass;
        let must_be_stopped_first = self
            .resources
            .definition_of(member)
            .is_some_and(|(_, definition)| definition.has_failed_on(host));

        // The manager may have given up starting the member. It must stop a failed member all the same,
        // because the member may be partly active.
        if let Some(until) = self.view().given_up_until(now, member) {
            self.reconcile_no_later_than(group, until);
            if must_be_stopped_first {
                self.stop_failed_member(pass, member, host);
            }
            pass.waits.push(self.view().why_given_up(member));
            return MemberState::Failed;
        }

        // A member that has failed on every host is still retried, but its group shows as failed meanwhile.
        let state = if self.view().has_failed_everywhere(now, group, member) {
            MemberState::Failed
        } else {
            MemberState::Changing
        };
        // The retry delay is for starts. It must not postpone the fencing of a host whose stops keep failing.
        let cannot_be_stopped = must_be_stopped_first
            && self.resources.state_of(member, host).is_some_and(|it| it.failed_stops >= MAX_FAILED_STOPS);
        if !cannot_be_stopped && self.wait_for_retry(pass, member, host) {
            return state;
        }
        if must_be_stopped_first {
            self.stop_failed_member(pass, member, host);
            return state;
        }

        if self.view().ancestors_run(member, host) && !self.wait_for_predecessor(pass, member) {
            if self.start_if_proven(pass, member, host) == Proofs::InDoubt {
                return MemberState::InDoubt;
            }
        } else if self.is_parent_starting(member, host) {
            // Gather the proofs now, which saves time later. The member does not wait for the proofs yet, so
            // the status does not show them as reasons to wait.
            let mut hidden_waits = Vec::new();
            self.gather_proofs(&mut GroupPass { now, group, waits: &mut hidden_waits }, member, host);
        }
        state
    }

    fn is_parent_starting(&self, member: &ResourceId, host: &HostId) -> bool {
        let parent = self.config.resources.get(member).and_then(|resource| resource.parent.as_ref());
        let observed = parent.and_then(|parent| self.resources.state_of(parent, host));
        observed.is_some_and(|observed| matches!(observed.pending, Some((_, Action::Start))))
    }

    /// Returns true while a group that has become managed again still waits for the answer to a probe. Sends
    /// each such probe, unless an operation is in progress. An operator may have moved any member, so no
    /// member may start or stop until all answers have arrived.
    fn wait_for_reprobes(&mut self, pass: &mut GroupPass<'_>) -> bool {
        let awaited = self.view().awaited_reprobes(pass.group);
        for (definition, host) in &awaited {
            if self.resources.state_of_definition(*definition, host).is_some_and(StateOnHost::has_operation) {
                self.wait_for_operation(pass, *definition, host);
            } else {
                self.probe(pass.now, *definition, host);
            }
        }
        !awaited.is_empty()
    }

    /// Makes sure that a group is reconciled again at `deadline` or earlier.
    pub(super) fn reconcile_no_later_than(&mut self, group: &Group, deadline: Mono) {
        self.timers.set_if_earlier(Timer::Group(group.id.clone()), deadline);
    }
}

/// The steps that stop resources.
impl Engine {
    /// Stops a failed resource after its dependents. A later reconciliation starts it again.
    fn stop_failed_member(&mut self, pass: &mut GroupPass<'_>, member: &ResourceId, host: &HostId) {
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
    fn stop_group(&mut self, pass: &mut GroupPass<'_>, host: &HostId) -> Phase {
        let GroupPass { group, .. } = *pass;
        self.advance_stop_of_tree(pass, &group.root, host);
        Phase::Stopping
    }

    /// Stops a resource and its dependents. Returns true when all of them are stopped.
    fn advance_stop_of_tree(&mut self, pass: &mut GroupPass<'_>, root: &ResourceId, host: &HostId) -> bool {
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
    fn advance_stop(&mut self, pass: &mut GroupPass<'_>, member: &ResourceId, host: &HostId) -> bool {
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
    fn wait_for_fencing(&mut self, pass: &mut GroupPass<'_>, host: &HostId) {
        let wait = self.fence_if_allowed(pass.now, host, pass.group);
        pass.waits.push(WaitReason::Fencing { host: host.clone(), wait });
    }

    /// Waits for an operation in progress, and requires fencing of its host if the operation exceeds its
    /// deadline.
    fn wait_for_operation(&mut self, pass: &mut GroupPass<'_>, definition: DefinitionId, host: &HostId) {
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

/// The steps that start resources.
impl Engine {
    /// Handles a group that is not known to run anywhere: chooses a host, probes all candidates, and starts
    /// the group.
    pub(super) fn reconcile_without_host(&mut self, pass: &mut GroupPass<'_>) -> Phase {
        let GroupPass { now, group, .. } = *pass;
        let destination = self.choose_destination(pass);
        self.groups.set_planned_host(&group.id, destination.as_ref().ok());
        self.choose_floating_candidate(now, group, destination.as_ref().ok());

        match destination {
            Ok(host) => self.start_group(pass, &host),
            Err(phase) => phase,
        }
    }

    /// Returns the host on which to start a group, or the group's phase if it cannot be started now.
    fn choose_destination(&mut self, pass: &mut GroupPass<'_>) -> Result<HostId, Phase> {
        let GroupPass { now, group, .. } = *pass;
        let view = self.view();
        if view.is_stopped_by_operator(group)
            || view.is_too_early_to_float(group)
            || view.need_of_shared_resource(group).is_some_and(|need| need != SharedNeed::Needed)
        {
            return Err(view.observed_phase(group, None));
        }

        if let Some(until) = view.given_up_until(now, &group.root) {
            pass.waits.push(view.why_given_up(&group.root));
            self.reconcile_no_later_than(group, until);
            return Err(Phase::Failed);
        }
        if let Some(phase) = view.phase_without_host(group) {
            return Err(phase);
        }
        if self.wait_for_host_to_return(pass) {
            return Err(Phase::Planned);
        }

        self.view().host_to_start_on(now, group).map_err(|obstacles| self.wait_for_any_host(pass, obstacles))
    }

    /// Adds to the status why no host can run a group now, and returns the group's phase.
    fn wait_for_any_host(&self, pass: &mut GroupPass<'_>, obstacles: Vec<Obstacle>) -> Phase {
        let GroupPass { now, group, .. } = *pass;
        if let [Obstacle::AwaitsUnfencing { host }] = &obstacles[..] {
            pass.waits.push(WaitReason::Unfencing { host: host.clone() });
            return self.phase_before_start(group);
        }

        // `obstacles` may not cover every host. So check all hosts of the group to find a command that the
        // status can suggest.
        let view = self.view();
        let suggested_command =
            group.hosts().find_map(|host| view.can_run_on(now, group, host).err()?.suggested_command());
        pass.waits.push(WaitReason::NoHost { obstacles, suggested_command });

        // The periodic probes continue, and may still find the group running somewhere.
        view.observed_phase(group, None)
    }

    /// Returns the phase of a group whose start is waiting. The phase is `Planned` once the group is known to
    /// be stopped.
    fn phase_before_start(&self, group: &Group) -> Phase {
        match self.view().observed_phase(group, None) {
            Phase::Unknown => Phase::Unknown,
            _ => Phase::Planned,
        }
    }

    /// Starts the root of a group that is not running anywhere. It first gathers the proofs for all members,
    /// which may fence a host. Later reconciliations start the other members. Returns the group's new phase.
    fn start_group(&mut self, pass: &mut GroupPass<'_>, destination: &HostId) -> Phase {
        let GroupPass { now, group, .. } = *pass;

        // Probe every member on every candidate host before starting any of them. A stopped root does not
        // show that its dependents are stopped.
        let mut proofs = Proofs::Complete;
        for member in &group.members {
            proofs = proofs.max(self.gather_proofs(pass, member, destination));
        }
        match proofs {
            Proofs::InDoubt => return Phase::Frozen,
            Proofs::Missing => return self.phase_before_start(group),
            Proofs::Complete => {}
        }

        // A root that has failed on every host is still retried, but its group shows as failed meanwhile.
        let has_failed = self.view().has_failed_everywhere(now, group, &group.root);
        if self.wait_for_retry(pass, &group.root, destination) {
            return if has_failed { Phase::Failed } else { Phase::Planned };
        }
        // The start waits for a limited time for the resources that must start earlier, and for the clones
        // that the group prefers.
        if self.wait_for_predecessor(pass, &group.root) || self.wait_for_clone(pass, destination) {
            return Phase::Planned;
        }

        // Run the group's `test` last, because it also runs cleanup commands, which must not run while the
        // group is active elsewhere.
        if !self.ensure_test_passed(now, group, destination) {
            return Phase::Planned;
        }

        match self.start_if_proven(pass, &group.root, destination) {
            Proofs::InDoubt => Phase::Frozen,
            _ if has_failed => Phase::Failed,
            _ => Phase::Starting,
        }
    }

    /// Starts a resource if it has all its proofs, and otherwise requests the missing ones.
    fn start_if_proven(&mut self, pass: &mut GroupPass<'_>, member: &ResourceId, host: &HostId) -> Proofs {
        let GroupPass { now, group, .. } = *pass;
        let proofs = self.gather_proofs(pass, member, host);
        if proofs != Proofs::Complete {
            return proofs;
        }
        if self.wait_for_reprobes(pass) {
            return Proofs::Missing;
        }
        let Some((definition, _)) = self.resources.definition_of(member) else { return proofs };
        if self.needs_cleanup(definition, host) {
            if self.send_operation(now, definition, host, Action::Stop) {
                self.resources.set_cleanup(definition, host, Cleanup::Sent);
            }
            return Proofs::Missing;
        }

        // Several hosts may have mounted a remote file system, so record which of them is the group's host.
        if self.view().is_remote_mount(group) {
            self.groups.set_last_host(&group.id, host.clone());
        }

        let was_sent = self.send_operation(now, definition, host, Action::Start);
        if was_sent && group.rules.floats {
            self.drop_other_candidates(definition, host);
        }
        proofs
    }

    /// Requests every proof that a start still lacks, and returns the overall state of the proofs. This may
    /// fence an unreachable host, or stop the resource and its dependents on a host where it has died. The
    /// result is the state before these requests.
    fn gather_proofs(
        &mut self,
        pass: &mut GroupPass<'_>,
        member: &ResourceId,
        destination: &HostId,
    ) -> Proofs {
        let now = pass.now;
        let Some((definition, _)) = self.resources.definition_of(member) else { return Proofs::Missing };

        // Only probes that are sent after the first call of this function for this start count as proofs.
        self.resources.open_proof_window(definition, now.mono);
        let mut missing = self.view().missing_for_start(definition, destination, now.mono);
        if self.needs_cleanup(definition, destination) {
            // `start_if_proven` sends the stop that replaces this proof.
            missing.retain(|proof| *proof != MissingProof::MayBeActive(destination.clone(), definition));
        }
        let awaits_probes = missing.iter().any(|proof| {
            matches!(proof, MissingProof::NeedsProbe(..) | MissingProof::OperationInProgress(..))
        });

        let mut proofs = if missing.is_empty() { Proofs::Complete } else { Proofs::Missing };
        for proof in missing {
            match proof {
                MissingProof::NeedsProbe(host, definition) => self.probe(now, definition, &host),
                MissingProof::OffProofOutdated(host) => self.renew_off_proof(pass, host),
                MissingProof::NotRegistered(host) => pass.waits.push(WaitReason::HostNotRegistered { host }),
                // The resource may turn out to be running, and then no host needs to be fenced.
                MissingProof::Unreachable(_) if self.is_unknown_on_a_connected_host(definition) => {}
                MissingProof::Unreachable(host) => self.wait_for_fencing(pass, &host),
                MissingProof::OperationInProgress(host, definition) => {
                    self.wait_for_operation(pass, definition, &host)
                }
                // The resource has died on that host without a stop. A stop is harmless if the resource is
                // stopped, and necessary if it is not. Wait for the other probes first, because the resource
                // may have been moved manually.
                MissingProof::NeedsStop(_) if awaits_probes => {}
                MissingProof::NeedsStop(host) => {
                    self.advance_stop_of_tree(pass, member, &host);
                }
                MissingProof::MayBeActive(host, definition) => {
                    if let Some(reason) = self.why_active(definition, host) {
                        pass.waits.push(reason);
                        proofs = Proofs::InDoubt;
                    }
                }
            }
        }
        proofs
    }

    /// Returns true if a connected host has yet to answer its first probe of a definition, for example after a
    /// maintenance.
    fn is_unknown_on_a_connected_host(&self, definition: DefinitionId) -> bool {
        let mut candidates = self.resources.get(&definition).into_iter().flat_map(|entry| &entry.candidates);
        candidates.any(|(host, observed)| {
            observed.state == ObservedState::Unknown
                && observed.unfinished.is_empty()
                && self.hosts.is_up(host)
        })
    }

    fn needs_cleanup(&self, definition: DefinitionId, host: &HostId) -> bool {
        self.resources.state_of_definition(definition, host).is_some_and(StateOnHost::needs_cleanup)
    }

    /// Queries the power state of a host again. If the last query has failed, the status shows that.
    fn renew_off_proof(&mut self, pass: &mut GroupPass<'_>, host: HostId) {
        self.query_power(pass.now, &host);
        if let Some((PowerOutcome::Unknown(error), _)) = self.fencing.of(&host).power.clone() {
            pass.waits.push(WaitReason::Fencing { host, wait: FenceWait::PowerUnknown { error } });
        }
    }

    /// Returns the evidence that a definition is or may be active on a host.
    fn why_active(&self, definition: DefinitionId, host: HostId) -> Option<WaitReason> {
        let entry = self.resources.get(&definition)?;
        let observed = entry.candidates.get(&host)?;
        let resource = entry.spec.id.clone();

        if observed.is_running() {
            return Some(WaitReason::Active { resource, host });
        }
        let error = observed.comment.as_deref().unwrap_or_default().to_owned();
        Some(WaitReason::ProbeFailed { resource, host, error })
    }
}
