//! Decides the next operations for a group: stops resources that must stop, gathers proofs, and starts
//! missing resources.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::{HostId, ResourceId};
use coordinatool_ha_model::protocol::Action;
use coordinatool_ha_model::status::Phase;

use super::machine::Engine;
use super::parts::resources::{DefinitionId, KnownState};
use super::timers::Timer;
use super::view::placement::{Obstacle, describe_obstacles};
use super::view::proofs::Missing;
use super::view::shared::Need;

/// The context of one reconciliation of a group.
pub(super) struct Pass<'a> {
    pub now: Now,
    pub group: &'a Arc<Group>,
    /// The reasons why the group is waiting, shown in the status.
    pub waits: &'a mut Vec<String>,
}

/// The state of the proofs that a start needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Proofs {
    Complete,
    Missing,
    /// The resource is or may be active where it must not be.
    InDoubt,
}

/// An operation that takes longer than this is reported in the status.
const SLOW_OPERATION_THRESHOLD: Duration = Duration::from_secs(10);

impl Engine {
    /// Handles a group that is on one host: keeps all its members running there, or stops it so that it can
    /// leave.
    pub(super) fn steps_at(&mut self, pass: &mut Pass<'_>, location: &HostId) -> Phase {
        let Pass { now, group, .. } = *pass;
        self.groups.plan_on(&group.id, Some(location));
        self.float_to(now, group, Some(location));
        if let Some(old) = self.view().retired_of(group.id.as_str(), location) {
            pass.waits.push(format!("waiting for the removed process {} to stop", old.spec.id));
            return Phase::Stopping;
        }
        let need = self.view().need_for(group);
        if need == Some(Need::Unneeded) {
            return self.stop_all(pass, location);
        }
        if group.rules.is_stopped() || self.state.groups.get(&group.id).is_some_and(|flags| flags.stopped) {
            if let Some(phase) = self.phase_while_draining(pass, location) {
                return phase;
            }
            self.groups.forget_place(&group.id);
            return self.stop_all(pass, location);
        }
        let goes_down = self.hosts.get(location).is_some_and(|host| host.departure.is_some());
        if goes_down || self.view().must_be_vacated(location) {
            pass.waits.push(format!(
                "{location} {}",
                if goes_down { "is shutting down" } else { "is leaving the cluster" }
            ));
            if let Some(phase) = self.phase_while_draining(pass, location) {
                return phase;
            }
            if self.stops_last(group) {
                return Phase::Stopping;
            }
            return self.stop_all(pass, location);
        }
        if let Some(at) =
            self.view().returns_at(group).filter(|_| group.auto_failback && group.home != *location)
        {
            self.timers
                .set_if_earlier(Timer::Group(group.id.clone()), at.max(now.mono + SLOW_OPERATION_THRESHOLD));
        }
        self.watch_health(now, group, location);
        let is_stopping = self.groups.get(&group.id).is_some_and(|entry| entry.phase == Phase::Stopping);
        let leaves = self.view().wants_to_leave(now, group, location);
        if let Some(Ok(destination)) = &leaves
            && self.view().is_planned_move(group, location, destination)
            && let Some(phase) = self.phase_while_draining(pass, location)
        {
            return phase;
        }
        match leaves {
            Some(Ok(destination)) if !is_stopping && !self.passes_test(now, group, &destination) => {}
            Some(Ok(destination)) => {
                self.groups.forget_place(&group.id);
                pass.waits.push(format!("moving to {destination}"));
                return self.stop_all(pass, location);
            }
            Some(Err(why)) => pass.waits.push(why),
            None => {}
        }
        if matches!(need, Some(Need::Undecided | Need::Unmanaged)) {
            return self.view().phase_of_unmanaged(group, Some(location));
        }
        self.bring_up(pass, location)
    }

    /// Starts the missing members on the group's host. Parents start first, and siblings start in parallel.
    fn bring_up(&mut self, pass: &mut Pass<'_>, host: &HostId) -> Phase {
        let Pass { now, group, .. } = *pass;
        let mut complete = true;
        let mut failed = false;
        let mut held = false;
        let mut doubt = false;
        for member in &group.members {
            let Some((_, entry)) = self.resources.definition_of(member) else { continue };
            let Some(known) = entry.on.get(host) else { continue };
            let running = known.is_running();
            let broken = entry.is_broken_on(host);
            if known.is_changing() {
                complete = false;
                if self.view().has_failed_everywhere(now, group, member) {
                    failed = true;
                    self.delays_retry(pass, member, host);
                }
                continue;
            }
            // Only its job mounts and unmounts a dataset that is not in service.
            if self.groups.is_new(member) {
                continue;
            }
            if self.view().is_to_be_down(member) {
                held = true;
                if !self.view().children_are_down(member, host)
                    || self.awaits_drain(pass, member)
                    || !self.stop_one(pass, member, host)
                {
                    complete = false;
                }
                continue;
            }
            if running {
                continue;
            }
            complete = false;
            if let Some(until) = self.view().given_up_until(now, member) {
                failed = true;
                self.timers.set_if_earlier(Timer::Group(group.id.clone()), until);
                if broken {
                    self.recover(pass, member, host);
                }
                pass.waits.push(self.view().describe_given_up(member));
                continue;
            }
            failed |= self.view().has_failed_everywhere(now, group, member);
            if self.delays_retry(pass, member, host) {
                continue;
            }
            if broken {
                self.recover(pass, member, host);
                continue;
            }
            let parent = self.config.resources.get(member).and_then(|resource| resource.parent.clone());
            let ready = self.view().ancestors_run(member, host);
            let coming = parent.as_ref().is_some_and(|parent| {
                self.resources
                    .known(parent, host)
                    .is_some_and(|known| matches!(known.pending, Some((_, Action::Start))))
            });
            if ready && !self.awaits_predecessor(pass, member) {
                doubt |= self.start(pass, member, host) == Proofs::InDoubt;
            } else if coming {
                // Gather the proofs while the parent is starting, which saves time later.
                self.gather_proofs(&mut Pass { now, group, waits: &mut Vec::new() }, member, host);
            }
        }
        if doubt {
            return Phase::Frozen;
        }
        match (complete, failed) {
            (true, _) if held => Phase::Partial,
            (true, _) => Phase::Running,
            (false, true) => Phase::Failed,
            (false, false) => Phase::Starting,
        }
    }

    /// Stops a failed resource after its dependents. A later reconciliation starts it again.
    fn recover(&mut self, pass: &mut Pass<'_>, member: &ResourceId, host: &HostId) {
        let children: Vec<ResourceId> = self.view().children_in_group(member).cloned().collect();
        let mut down = true;
        for child in children {
            down &= self.stop_tree(pass, &child, host);
        }
        if down {
            self.stop_one(pass, member, host);
        }
    }

    /// Stops the whole group on a host, children first. Once all members are proven stopped, the group has no
    /// location.
    fn stop_all(&mut self, pass: &mut Pass<'_>, host: &HostId) -> Phase {
        let Pass { group, .. } = *pass;
        let root = group.root.clone();
        self.stop_tree(pass, &root, host);
        Phase::Stopping
    }

    /// Stops a resource and its dependents. Returns true when all of them are stopped.
    fn stop_tree(&mut self, pass: &mut Pass<'_>, member: &ResourceId, host: &HostId) -> bool {
        // Avoid recursion, because the configuration allows deep trees.
        let mut order = vec![member.clone()];
        let mut next = 0;
        while let Some(name) = order.get(next).cloned() {
            order.extend(self.view().children_in_group(&name).cloned());
            next += 1;
        }
        let mut down = true;
        for member in order.iter().rev() {
            if self.view().children_are_down(member, host) {
                down &= self.stop_one(pass, member, host);
            } else {
                down = false;
            }
        }
        down
    }

    /// Stops one resource. Returns true when it is proven stopped.
    fn stop_one(&mut self, pass: &mut Pass<'_>, member: &ResourceId, host: &HostId) -> bool {
        let Some((current, _)) = self.resources.definition_of(member) else { return true };
        // The resource may have been started under an older definition, so stop each definition in turn.
        let mut all: Vec<DefinitionId> = self
            .resources
            .same_resource(current)
            .filter(|(id, other)| other.on.contains_key(host) && (**id == current || !other.current))
            .map(|(id, _)| *id)
            .collect();
        all.sort_by_key(|id| *id != current);
        all.into_iter().all(|definition| self.stop_definition(pass, member, definition, host))
    }

    /// Stops one current or former definition of a resource. Returns true when it is proven stopped.
    fn stop_definition(
        &mut self,
        pass: &mut Pass<'_>,
        member: &ResourceId,
        definition: DefinitionId,
        host: &HostId,
    ) -> bool {
        let Pass { now, group, .. } = *pass;
        let Some(known) = self.resources.known_on(definition, host) else {
            return true;
        };
        if !known.is_quiet() {
            self.watch_unfinished(pass, definition, host);
            return false;
        }
        if known.is_stopped() {
            return true;
        }
        if matches!(known.state, KnownState::Unknown) {
            self.probe(now, definition, host);
            return false;
        }
        // Allow more failed stops during a shutdown, because the service manager may be unmounting the same
        // target.
        let leaves = self.hosts.get(host).is_some_and(|host| host.departure.is_some());
        if known.failed_stops >= if leaves { 20 } else { 2 } {
            self.fence_for(pass, definition, host, &format!("{member} could not be stopped"));
            return false;
        }
        if let Some(refused) = known.stop_refused.clone() {
            let limit = self.config.settings.unfinished_limit;
            pass.waits.push(format!("the agent on {host} refused to stop {member}: {}", refused.why));
            // A healthy resource can keep running. A failed one must be stopped, by fencing if necessary.
            if known.is_failed() && now.mono >= refused.since + limit {
                self.fence_for(pass, definition, host, &format!("{member} could not be stopped"));
                return false;
            }
            if now.mono < refused.again {
                self.timers.set_if_earlier(Timer::Group(group.id.clone()), refused.again);
                return false;
            }
        }
        if self.awaits_shared_dependent(pass, member, host) {
            return false;
        }
        self.order(now, definition, host, Action::Stop);
        false
    }

    /// Handles a group that is not known to run anywhere: chooses a host, probes all candidates, and starts
    /// the group.
    pub(super) fn steps_from_nowhere(&mut self, pass: &mut Pass<'_>) -> Phase {
        let Pass { now, group, .. } = *pass;
        let destination = self.destination(pass);
        self.groups.plan_on(&group.id, destination.as_ref().ok());
        self.float_to(now, group, destination.as_ref().ok());
        destination.map_or_else(|phase| phase, |host| self.start_at(pass, &host))
    }

    /// Returns the host on which to start a group, or the group's phase if it cannot be started now.
    fn destination(&mut self, pass: &mut Pass<'_>) -> Result<HostId, Phase> {
        let Pass { now, group, .. } = *pass;
        if self.view().is_stopped_by_operator(group) || self.view().is_too_early_to_float(group) {
            return Err(self.view().phase_of_unmanaged(group, None));
        }
        if self.view().need_for(group).is_some_and(|need| need != Need::Needed) {
            return Err(self.view().phase_of_unmanaged(group, None));
        }
        if let Some(until) = self.view().given_up_until(now, &group.root) {
            self.timers.set_if_earlier(Timer::Group(group.id.clone()), until);
            pass.waits.push(self.view().describe_given_up(&group.root));
            return Err(Phase::Failed);
        }
        if let Some(phase) = self.view().phase_without_host(group) {
            return Err(phase);
        }
        if self.awaits_return(now, group, pass.waits) {
            return Err(Phase::Planned);
        }
        match self.view().choose_any(now, group) {
            Ok(destination) => Ok(destination),
            Err(obstacles) if matches!(*obstacles, [Obstacle::AwaitsUnfencing(_)]) => {
                pass.waits.extend(describe_obstacles(&obstacles));
                let unknown = self.view().phase_of_unmanaged(group, None);
                Err(if unknown == Phase::Unknown { Phase::Unknown } else { Phase::Planned })
            }
            Err(obstacles) => {
                let reasons = describe_obstacles(&obstacles);
                let mut obstacles =
                    group.hosts().filter_map(|host| self.view().can_run_on(now, group, host).err());
                let command = obstacles.find_map(|obstacle| obstacle.command());
                let command = command.map_or_else(String::new, |command| format!("; run `{command}`"));
                pass.waits.push(format!("no host can run the group: {}{command}", reasons.join(", ")));
                // The periodic probes continue, and may still find the group running somewhere.
                Err(self.view().phase_of_unmanaged(group, None))
            }
        }
    }

    fn start_at(&mut self, pass: &mut Pass<'_>, destination: &HostId) -> Phase {
        let Pass { now, group, .. } = *pass;
        // Probe every member on every candidate host before starting any of them.
        let mut proofs = Proofs::Complete;
        for member in &group.members {
            proofs = proofs.max(self.gather_proofs(pass, member, destination));
        }
        if proofs == Proofs::InDoubt {
            return Phase::Frozen;
        }
        if proofs != Proofs::Complete {
            let unknown = self.view().phase_of_unmanaged(group, None);
            return if unknown == Phase::Unknown { Phase::Unknown } else { Phase::Planned };
        }
        let root = group.root.clone();
        let failed = self.view().has_failed_everywhere(now, group, &root);
        if self.delays_retry(pass, &root, destination) {
            return if failed { Phase::Failed } else { Phase::Planned };
        }
        if self.awaits_predecessor(pass, &root) || self.awaits_clone(pass, destination) {
            return Phase::Planned;
        }
        // Run the test last, because its levels `plan` and `stop` must not run while the group is active
        // elsewhere.
        if !self.passes_test(now, group, destination) {
            return Phase::Planned;
        }
        match self.start(pass, &root, destination) {
            Proofs::InDoubt => Phase::Frozen,
            _ if failed => Phase::Failed,
            _ => Phase::Starting,
        }
    }

    fn start(&mut self, pass: &mut Pass<'_>, member: &ResourceId, host: &HostId) -> Proofs {
        let Pass { now, group, .. } = *pass;
        let proofs = self.gather_proofs(pass, member, host);
        let shared = self.view().is_shared(group);
        if proofs == Proofs::Complete
            && let Some((definition, _)) = self.resources.definition_of(member)
        {
            if shared {
                self.groups.settle_on(&group.id, host.clone());
            }
            if self.order(now, definition, host, Action::Start) && group.rules.floats {
                self.drop_other_candidates(definition, host);
            }
        }
        proofs
    }

    /// Requests every proof that a start still lacks, and returns the overall state of the proofs.
    fn gather_proofs(&mut self, pass: &mut Pass<'_>, member: &ResourceId, target: &HostId) -> Proofs {
        let Pass { now, group, .. } = *pass;
        let Some((definition, _)) = self.resources.definition_of(member) else { return Proofs::Missing };
        self.resources.request_proofs(definition, now.mono);
        let missing = self.view().missing_for_start(definition, target, now.mono);
        let awaits_probes =
            missing.iter().any(|missing| matches!(missing, Missing::Probe(..) | Missing::Busy(..)));
        let mut proofs = if missing.is_empty() { Proofs::Complete } else { Proofs::Missing };
        for missing in &missing {
            match missing {
                Missing::Probe(host, definition) => self.probe(now, *definition, host),
                Missing::PowerStatus(host) => self.read_power(now, host),
                Missing::Seal(host) => pass
                    .waits
                    .push(format!("waiting for {host} to report its active resources to the new manager")),
                Missing::Host(host) => pass.waits.push(self.consider_fence(now, host, group)),
                Missing::Busy(host, definition) => self.watch_unfinished(pass, *definition, host),
                // A stop is harmless if the resource is stopped, and necessary if it is not. Wait for the
                // other probes first, because the resource may have been moved manually.
                Missing::Stop(_) if awaits_probes => {}
                Missing::Stop(host) => {
                    self.stop_tree(pass, member, host);
                }
                Missing::Active(host, definition) => {
                    let Some(entry) = self.resources.get(definition) else { continue };
                    let Some(known) = entry.on.get(host) else { continue };
                    let name = &entry.spec.id;
                    let comment = known.comment.as_deref().unwrap_or("");
                    proofs = Proofs::InDoubt;
                    pass.waits.push(if known.is_running() {
                        format!("{name} is active on {host}")
                    } else {
                        format!("{name} may be active on {host}, where its probe failed: {comment}")
                    });
                }
            }
        }
        proofs
    }

    /// Requires fencing of a host because that is the only way left to stop a resource there.
    fn fence_for(&mut self, pass: &mut Pass<'_>, definition: DefinitionId, host: &HostId, why: &str) {
        self.must_fence(pass.now, host, definition, why);
        pass.waits.push(self.consider_fence(pass.now, host, pass.group));
    }

    /// Waits for an operation in progress, and requires fencing of its host if the operation exceeds its
    /// deadline.
    fn watch_unfinished(&mut self, pass: &mut Pass<'_>, definition: DefinitionId, host: &HostId) {
        let Pass { now, group, .. } = *pass;
        let Some(entry) = self.resources.get(&definition) else { return };
        let Some(known) = entry.on.get(host) else { return };
        let name = entry.spec.id.clone();
        let Some(until) = known.unfinished.values().min().copied() else {
            // The operation has no result yet. The monitor timer detects when it is overdue.
            let sent = known.pending.and_then(|(order, _)| self.operations.orders().get(&order));
            if sent.is_some_and(|sent| now.mono.since(sent.at) >= SLOW_OPERATION_THRESHOLD) {
                pass.waits.push(format!("an operation on {name} is still running on {host}"));
            }
            return;
        };
        if now.mono >= until {
            self.fence_for(pass, definition, host, &format!("an operation on {name} did not finish in time"));
        } else {
            pass.waits.push(format!("waiting for an unfinished operation on {name} on {host}"));
            self.timers.set_if_earlier(Timer::Group(group.id.clone()), until);
        }
    }
}
