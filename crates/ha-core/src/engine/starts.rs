//! The steps that start resources: they choose a host, and gather the proofs that the start rule demands.

use coordinatool_base::time::Now;
use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_api::reasons::{FenceWait, Obstacle, WaitReason};
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::protocol::Action;

use super::machine::Engine;
use super::parts::fencing::PowerOutcome;
use super::parts::resources::{Cleanup, DefinitionId, ObservedState, StateOnHost};
use super::steps::GroupPass;
use super::view::proofs::MissingProof;
use super::view::shared::SharedNeed;

/// The state of the proofs that a start needs. The worst state of several proofs is their maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Proofs {
    Complete,
    Missing,
    /// The resource is or may be active where it must not be.
    InDoubt,
}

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
        // The start waits for a limited time for the resources that must start earlier, for the clones
        // that the group prefers, and for the NIDs of the destination.
        if self.wait_for_predecessor(pass, &group.root)
            || self.wait_for_clone(pass, destination)
            || self.wait_for_nids(now, group, destination)
        {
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
    pub(super) fn start_if_proven(
        &mut self,
        pass: &mut GroupPass<'_>,
        member: &ResourceId,
        host: &HostId,
    ) -> Proofs {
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
            self.advance_cleanup(now, member, host);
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
    pub(super) fn gather_proofs(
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
                // A probe cannot be expected to work on a host that must be fenced anyway.
                MissingProof::MayBeActive(host, definition)
                    if self.needs_fencing_as_proof(definition, &host) =>
                {
                    self.wait_for_fencing(pass, &host)
                }
                MissingProof::MayBeActive(host, doubted) => {
                    // A stop often repairs what makes a probe fail. Only the next probe can give the proof.
                    if !awaits_probes
                        && doubted == definition
                        && self.needs_cleanup(definition, &host)
                        && self.view().can_run_ignoring_failures(pass.group, &host).is_ok()
                        && !self.view().in_maintenance(&host)
                    {
                        self.advance_cleanup(now, member, &host);
                    }
                    if let Some(reason) = self.why_active(doubted, host) {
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

    /// Sends the one stop for a resource whose probe fails. Its dependents whose probes fail are stopped first.
    fn advance_cleanup(&mut self, now: Now, resource: &ResourceId, host: &HostId) {
        let mut deepest = resource.clone();
        loop {
            let state_of = |child| self.resources.state_of(child, host);
            let view = self.view();
            let children: Vec<_> = view.children_in_group(&deepest).collect();
            if children.iter().any(|child| state_of(child).is_some_and(StateOnHost::is_changing)) {
                return;
            }
            match children.into_iter().find(|child| state_of(child).is_some_and(StateOnHost::needs_cleanup)) {
                Some(child) => deepest = child.clone(),
                None => break,
            }
        }

        let Some((definition, _)) = self.resources.definition_of(&deepest) else { return };
        if self.send_operation(now, definition, host, Action::Stop) {
            self.resources.set_cleanup(definition, host, Cleanup::Sent);
        }
    }

    fn needs_fencing_as_proof(&self, definition: DefinitionId, host: &HostId) -> bool {
        self.hosts.get(host).is_some_and(|entry| entry.must_fence.is_some())
            && self.resources.state_of_definition(definition, host).is_some_and(StateOnHost::is_failed)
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
