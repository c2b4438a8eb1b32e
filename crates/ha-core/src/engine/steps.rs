//! Decides the next operations for a group that is on one host. [`super::starts`] and [`super::stops`] have the
//! steps for single resources.
//!
//! A *definition* is one version of a resource's kind and parameters. After a reload, an older definition is
//! tracked until it is proven stopped. To *reconcile* a group is to examine it and send the operations that
//! it needs next. No function here blocks: to wait means to return, and to continue in a later
//! reconciliation.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_api::reasons::WaitReason;
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::protocol::Action;

use super::machine::Engine;
use super::parts::resources::{MAX_FAILED_STOPS, StateOnHost};
use super::starts::Proofs;
use super::timers::Timer;
use super::view::placement::Relocation;
use super::view::shared::SharedNeed;

/// The shortest time between two checks whether a group may return to its home host.
const MIN_FAILBACK_CHECK_INTERVAL: Duration = Duration::from_secs(10);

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

/// The state of one member on its group's host. The maximum of all members decides the group's phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MemberState {
    /// The member is running, or the manager must not start it.
    Settled,
    /// The member is stopped, as an operator has requested, or because it may not run on this host.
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
        let Some(observed) = self.resources.state_of(member, host) else {
            let is_missing = !self.groups.is_not_in_service(member);
            return if is_missing { MemberState::KeptStopped } else { MemberState::Settled };
        };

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
        // The status shows the failure in either case.
        let cannot_be_stopped = must_be_stopped_first
            && self.resources.state_of(member, host).is_some_and(|it| it.failed_stops >= MAX_FAILED_STOPS);
        if self.wait_for_retry(pass, member, host) && !cannot_be_stopped {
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
    pub(super) fn wait_for_reprobes(&mut self, pass: &mut GroupPass<'_>) -> bool {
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
