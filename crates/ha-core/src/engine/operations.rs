//! Sends operations on resources to agents, and processes their results.
//!
//! A *definition* is one version of a resource's kind and parameters. After a reload, an older definition is
//! tracked until it is proven stopped. An operation is *pending* from when it is sent until its result
//! arrives or the connection ends.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::{HostId, LinkId, OperationId, ResourceId};
use coordinatool_ha_api::ocf::{Outcome, Recovery};
use coordinatool_ha_api::status::Failure;
use coordinatool_ha_model::config::Resource;
use coordinatool_ha_model::multi_mount::{Disk, zfs};
use coordinatool_ha_model::protocol::{
    Action, AgentOperation, Finished, Operation, ProbeFact, Refusal, ToAgent, Unfinished,
};

use super::event::Effect;
use super::failures::OperationFailure;
use super::machine::Engine;
use super::parts::operations::PendingOperation;
use super::parts::resources::{Cleanup, DefinitionId, Observation, ObservedState, Reprobe, StateOnHost};
use super::timers::Timer;

/// The timeout that is assumed for an operation whose real timeout is only in the resource agent's metadata
/// on the host.
const UNKNOWN_TIMEOUT: Duration = Duration::from_secs(600);
/// The time that an agent needs to end a timed-out operation: it requests termination, kills the operation
/// two seconds later, and reports the result.
const KILL_TIME: Duration = Duration::from_secs(5);

/// The number of heartbeat intervals after which a stop that the agent refused is sent again.
const REFUSED_STOP_RETRY_HEARTBEATS: u32 = 5;

/// The time between the first failed monitor of a running resource and the monitor that confirms it.
const FIRST_RECHECK_DELAY: Duration = Duration::from_millis(120);

/// The exit code `OCF_ERR_GENERIC`.
const GENERIC_ERROR: Outcome = Outcome::Exited(1);

impl Engine {
    /// Sends an operation to a host's agent. Returns false if it cannot be sent now. Panics if a start lacks
    /// a required proof. Also panics on a start or stop if this manager is not allowed to act. After another
    /// manager has replaced this one, nothing is sent, not even a probe.
    pub(super) fn send_operation(
        &mut self,
        now: Now,
        definition: DefinitionId,
        host: &HostId,
        action: Action,
    ) -> bool {
        if self.leadership.superseded().is_some() {
            return false;
        }

        // Every start and stop passes here. If a bug in a caller breaks one of these rules, a crash of the
        // manager is better than a double mount.
        if matches!(action, Action::Start | Action::Stop) {
            assert!(self.view().may_act(), "a manager that only observes must not start or stop resources");
        }
        if action == Action::Start {
            let missing = self.view().missing_for_start(definition, host, now.mono);
            assert!(missing.is_empty(), "attempted a start with missing proofs: {missing:?}");
        }

        // The agent tells resources apart only by name. So send nothing while another definition with this
        // name has a pending operation on the host, or is a removed process that may still run there.
        let Some(entry) = self.resources.get(&definition) else { return false };
        if !entry.candidates.contains_key(host)
            || self.is_busy(definition, host)
            || self.view().has_removed_process_with_same_name(entry, host)
        {
            return false;
        }

        let operation = Operation {
            resource: (*entry.spec).clone(),
            action,
            timeout_ms: self.timeout_of(definition, action),
        };
        let Some(id) = self.send_unchecked(host, operation) else { return false };

        let sent = PendingOperation { host: host.clone(), definition, action, at: now.mono };
        self.resources.operation_sent(id, &sent, now.wall);
        self.operations.operation_sent(id, sent);
        true
    }

    /// Sends an operation without any safety checks and returns its id, or `None` if the host is not
    /// connected.
    pub(super) fn send_unchecked(&mut self, host: &HostId, operation: Operation) -> Option<OperationId> {
        let host = self.hosts.get(host).filter(|host| host.is_up())?;
        let link = host.link()?;
        let agent = host.agent.as_ref()?;
        let id = self.operations.allocate_id(self.state.epoch, self.leadership.run());
        let request = AgentOperation {
            id,
            boot: agent.boot.clone(),
            agent: agent.run,
            heartbeat: host.heartbeat,
            operation,
        };

        self.effect(Effect::Send { link, message: ToAgent::Order(request) });
        Some(id)
    }

    /// Returns true if any definition with the same name has a pending operation on the host. An agent runs
    /// one operation per name at a time and would refuse another.
    fn is_busy(&self, definition: DefinitionId, host: &HostId) -> bool {
        let Some(entry) = self.resources.get(&definition) else { return false };
        let mut states = self
            .resources
            .named(&entry.spec.id)
            .filter_map(|id| self.resources.state_of_definition(id, host));
        states.any(|observed| observed.pending.is_some())
    }

    fn timeout_of(&self, definition: DefinitionId, action: Action) -> Option<u64> {
        let name = &self.resources.get(&definition)?.spec.id;
        let resource = self.config.resources.get(name)?;
        let timeout = match action {
            Action::Start => resource.start_timeout,
            Action::Stop => resource.stop_timeout,
            Action::Probe | Action::Monitor { .. } => resource.monitor_timeout,
            Action::Query | Action::Change => None,
        }?;
        u64::try_from(timeout.as_millis()).ok()
    }

    /// Handles the result of a start, stop, probe, monitor or test.
    pub(super) fn operation_finished(&mut self, now: Now, host: &HostId, link: LinkId, finished: Finished) {
        let operation_id = finished.order;
        if self.eligibility.test_of(operation_id).is_some() {
            return self.test_finished(now, &finished);
        }

        // The agent keeps the result of a start or stop until the manager confirms it.
        if matches!(finished.action, Action::Start | Action::Stop) {
            self.effect(Effect::Send { link, message: ToAgent::Forget { orders: vec![operation_id] } });
        }

        // The disk's multi-mount protection has refused a start, which blocks the start on all hosts. That
        // counts even if the start was sent on an earlier connection, or by an earlier manager.
        if finished.outcome == Outcome::DISK_IN_USE {
            self.start_refused_by_disk(now, &finished.resource, host, &finished.reason);
        }

        let sent = self.operations.take_pending(operation_id, host);
        let has_leftover_processes = finished.unfinished;
        if !has_leftover_processes {
            // Another definition with the same name may have waited for this operation.
            self.last_process_exited(now, host, operation_id);
        }

        match sent {
            Some(sent) => self.pending_operation_finished(now, &sent, &finished),
            None => {
                // The engine no longer tracks this operation, so only a new probe shows its effect.
                if has_leftover_processes {
                    self.resources.limit_unfinished(host, operation_id, self.unfinished_deadline(now));
                }
                self.probe_by_name(now, host, &finished.resource);
            }
        }
    }

    fn pending_operation_finished(&mut self, now: Now, sent: &PendingOperation, finished: &Finished) {
        if self.accept_unchanged_monitor(now, sent, finished) {
            return;
        }
        let Some(name) = self.name_on_candidate(sent) else { return };

        self.resources.operation_finished(sent, finished, self.unfinished_deadline(now));
        match sent.action {
            Action::Probe | Action::Monitor { .. } if self.is_outdated_result(sent, finished) => {
                self.probe(now, sent.definition, &sent.host);
            }
            Action::Probe | Action::Monitor { .. } => self.monitor_finished(now, sent, finished),
            Action::Start => self.start_finished(now, sent, &name, finished),
            Action::Stop => self.stop_finished(now, sent, &name, finished),
            Action::Query | Action::Change => {}
        }
        self.mark_groups_of_definition(sent.definition);
    }

    /// Returns true if a probe or monitor was sent before its group became managed again, and so may have
    /// missed a manual change. Returns false for a probe or monitor that hangs: it cannot be repeated now, so
    /// it must count as failed.
    fn is_outdated_result(&self, sent: &PendingOperation, finished: &Finished) -> bool {
        let observed = self.resources.state_of_definition(sent.definition, &sent.host);
        !finished.unfinished && observed.is_some_and(|observed| observed.reprobe == Some(Reprobe::NotSent))
    }

    /// Returns the name of an operation's resource, unless its host is no longer a candidate.
    fn name_on_candidate(&self, sent: &PendingOperation) -> Option<ResourceId> {
        let definition = self.resources.get(&sent.definition)?;
        if definition.candidates.contains_key(&sent.host) { Some(definition.spec.id.clone()) } else { None }
    }

    /// Handles the result of a start. After a success, the resource counts as running without a probe. After
    /// a failure, its state is unknown until the probe that is sent here has a result.
    fn start_finished(&mut self, now: Now, sent: &PendingOperation, name: &ResourceId, finished: &Finished) {
        if !finished.outcome.succeeded() {
            // A refusal by the disk is already recorded, as a fatal failure.
            if finished.outcome != Outcome::DISK_IN_USE {
                self.record_failure(
                    now,
                    sent,
                    OperationFailure::of_start(&finished.outcome, &finished.reason),
                );
            }

            // A failed start may have left the resource active.
            self.resources.forget_state_until_probe(sent, &finished.reason, now.wall);
            return self.probe(now, sent.definition, &sent.host);
        }

        let comment = format!("took {:.1} s", finished.took_ms as f64 / 1000.0);
        self.record_event(now, EventKind::Start, name.as_str(), Some(&sent.host), Some(comment));
        self.groups.forget_retry_delays(name);
        // Other groups may be waiting for this resource to start.
        self.groups.mark_held_back_groups();

        // The device may have appeared only after the last probe.
        let (_, facts) = ProbeFact::split(&finished.unique);
        self.resources.note_serial(sent.definition, &sent.host, &facts);

        let state = ObservedState::Running { degraded: false };
        let running = Observation { state, requested_at: sent.at, comment: None };
        self.resources.observe(sent.definition, &sent.host, running, now);
        self.schedule_probe(now, sent.definition, &sent.host);
    }

    fn stop_finished(&mut self, now: Now, sent: &PendingOperation, name: &ResourceId, finished: &Finished) {
        let observed = self.resources.state_of_definition(sent.definition, &sent.host);
        if observed.is_some_and(|observed| observed.cleanup == Cleanup::Sent) {
            self.cleanup_finished(now, sent, name, finished);
        } else if finished.outcome.succeeded() {
            self.record_event(now, EventKind::Stop, name.as_str(), Some(&sent.host), None);
            self.resources.stop_succeeded(sent);
        } else {
            self.stop_failed(now, sent, &finished.outcome, &finished.reason);
        }
        // The exit code of a stop is never a proof. Only a probe is.
        self.resources.forget_state_until_probe(sent, &finished.reason, now.wall);
        self.probe(now, sent.definition, &sent.host);
    }

    fn cleanup_finished(
        &mut self,
        now: Now,
        sent: &PendingOperation,
        name: &ResourceId,
        finished: &Finished,
    ) {
        let (cleanup, kind, comment) = if finished.outcome.succeeded() {
            (Cleanup::Succeeded, EventKind::Stop, "its probe had failed".to_owned())
        } else {
            let what = finished.outcome.with_reason(&finished.reason);
            (Cleanup::Failed, EventKind::Failed, format!("{}: {what}", Failure::STOP))
        };
        self.resources.set_cleanup(sent.definition, &sent.host, cleanup);
        self.record_event(now, kind, name.as_str(), Some(&sent.host), Some(comment));
    }

    /// The result of a probe identifies its resource, which can show that two definitions are the same resource. It
    /// also tells what a start on the host would lack.
    fn learn_from_probe(&mut self, now: Now, definition: DefinitionId, host: &HostId, finished: &Finished) {
        let (parameters, facts) = ProbeFact::split(&finished.unique);
        self.hosts.note_state_directory(host, facts.contains(&ProbeFact::UnwritableState));
        self.resources.note_missing_paths(definition, host, &facts);
        self.resources.note_serial(definition, host, &facts);

        let has_new_parameters = self.resources.learn_unique(definition, &parameters);
        let mut has_new_device = false;
        if let Some(agent) = self.hosts.get(host).and_then(|host| host.agent.as_ref()) {
            let device = facts.iter().find_map(|fact| match fact {
                ProbeFact::Device(number) => Some(number.as_str()),
                _ => None,
            });
            has_new_device = self.resources.learn_device(definition, host, &agent.boot, device);
        }

        if has_new_parameters || has_new_device {
            self.rebuild_resource_indexes();
            self.groups.mark_all_for_reconcile();
        }

        // The other target may have had this number only until the disks were numbered anew.
        if has_new_device {
            let aliases = self.resources.get(&definition).map(|entry| entry.aliases.clone());
            aliases.into_iter().flatten().for_each(|alias| self.probe(now, alias, host));
        }
    }

    /// Handles the result of a probe or monitor. A failure of a running resource is first checked again, and
    /// changes its state only after `monitor_failures` in a row. The result can also lift a required fencing,
    /// or drop a former candidate host.
    fn monitor_finished(&mut self, now: Now, sent: &PendingOperation, finished: &Finished) {
        let PendingOperation { definition, ref host, .. } = *sent;

        if finished.action == Action::Probe {
            self.learn_from_probe(now, definition, host, finished);
        }

        let state = self.reported_state(sent, finished);
        let was_running =
            self.resources.state_of_definition(definition, host).is_some_and(StateOnHost::is_running);

        // The agent remembers, even across reconnects, that it has started the resource and not stopped it.
        // The resource then needs a stop, even if it has died.
        if finished.unstopped {
            self.resources.require_stop(sent);
        }
        self.verify_successful_stop(now, sent, state, &finished.outcome);

        let has_failed = was_running && !matches!(state, ObservedState::Running { .. });
        if has_failed && self.view().should_run(definition, host) {
            if self.tolerate_and_recheck_monitor(now, sent, state, finished) {
                return;
            }
            self.record_failure(now, sent, OperationFailure::of_monitor(&finished.outcome, &finished.reason));
        }

        if matches!(state, ObservedState::Stopped | ObservedState::NotInstalled) {
            self.keep_unmounted_group_in_maintenance(definition, host);
        }

        let comment = comment_on(state, finished);
        let observation = Observation { state, requested_at: sent.at, comment: comment.as_deref() };
        self.resources.observe(definition, host, observation, now);

        self.settle_earlier_stop(definition);
        if !was_running && matches!(state, ObservedState::Running { .. }) {
            self.mark_if_found_despite_stop(definition);
        }
        self.schedule_probe(now, definition, host);
        self.cancel_required_fencing_if_resolved(now, definition, host);
        self.drop_former_candidate_if_stopped(now, definition, host);
        self.probe_due_with_same_name(now, definition, host);
    }

    /// Counts the last stop as failed if it reported success, but the probe after it has not found the
    /// resource stopped. Some resource agents report such a false success.
    fn verify_successful_stop(
        &mut self,
        now: Now,
        probe: &PendingOperation,
        state: ObservedState,
        outcome: &Outcome,
    ) {
        let follows_successful_stop = self.resources.take_unverified_stop(probe);
        if follows_successful_stop
            && matches!(state, ObservedState::Running { .. } | ObservedState::Failed(_))
        {
            let reason = format!("the stop reported success, but the following probe returned {outcome}");
            self.stop_failed(now, probe, &GENERIC_ERROR, &reason);
        }
    }

    /// Returns the state that the result of a probe or monitor shows.
    fn reported_state(&self, sent: &PendingOperation, finished: &Finished) -> ObservedState {
        let was_not_run = matches!(finished.outcome, Outcome::NotRun(_));
        if was_not_run
            && !finished.unstopped
            && self.view().is_unused_floating_candidate(sent.definition, &sent.host)
        {
            // The host probably lacks the resource agent. The start will fail there, and another host will be
            // chosen.
            return ObservedState::NotInstalled;
        }
        ObservedState::from(finished.outcome.monitored())
    }

    /// Returns true if a failed monitor of a running resource is tolerated for now, and schedules another
    /// one. A single failure may be spurious, so it is confirmed before the resource is stopped. Meanwhile,
    /// the resource counts as running but degraded.
    fn tolerate_and_recheck_monitor(
        &mut self,
        now: Now,
        sent: &PendingOperation,
        state: ObservedState,
        finished: &Finished,
    ) -> bool {
        let Some(definition) = self.resources.get(&sent.definition) else { return false };
        let name = definition.spec.id.clone();
        let own_limit = self.config.resources.get(&name).and_then(|resource| resource.monitor_failures);
        let limit = own_limit.unwrap_or(self.config.settings.monitor_failures);

        let is_tolerated = self.resources.count_failed_monitor(sent, limit);
        if !is_tolerated {
            return false;
        }

        let Finished { outcome, reason, .. } = finished;
        let separator = if reason.is_empty() { "" } else { ": " };
        let text =
            format!("monitor failed: {outcome}{separator}{reason}; checking again before taking action");
        self.resources.tolerate_failed_monitor(sent, state, &text, now.wall);
        self.record_event(now, EventKind::Doubted, name.as_str(), Some(&sent.host), Some(text));

        // Most resources that fail one monitor have really failed, so the first recheck comes soon.
        let observed = self.resources.state_of_definition(sent.definition, &sent.host);
        let is_first_failure = observed.is_some_and(|observed| observed.failed_monitors == 1);
        let interval = self.config.settings.heartbeat_interval;
        let delay = if is_first_failure { FIRST_RECHECK_DELAY.min(interval) } else { interval };
        self.timers.set(Timer::Monitor(sent.definition, sent.host.clone()), now.mono + delay);
        true
    }

    /// Handles the exit of an operation's last process, and probes the affected resources to find its effect.
    pub(super) fn last_process_exited(&mut self, now: Now, host: &HostId, operation_id: OperationId) {
        for definition in self.resources.end_unfinished(host, operation_id) {
            self.probe(now, definition, host);
            self.mark_groups_of_definition(definition);
        }
    }

    /// Returns the deadline for the remaining processes of an operation whose main process has just exited.
    fn unfinished_deadline(&self, now: Now) -> Mono {
        now.mono + self.config.settings.unfinished_limit
    }

    /// Returns the longest time that an operation may take before its host is fenced: its timeout, the time
    /// to kill it, and `unfinished_limit`.
    fn max_duration(&self, definition: DefinitionId, action: Action) -> Duration {
        let mut timeout = self.timeout_of(definition, action).map_or(UNKNOWN_TIMEOUT, Duration::from_millis);

        // For an operation on a pool, the agent extends the timeout while ZFS is importing pools.
        let disk = self.resources.get(&definition).and_then(|entry| Disk::of(&entry.spec));
        if matches!(disk, Some(Disk::Pool(_))) {
            timeout = timeout.saturating_add(zfs::MAX_IMPORT_DELAY);
        }

        timeout.saturating_add(KILL_TIME).saturating_add(self.config.settings.unfinished_limit)
    }

    /// Records an unfinished operation that an agent reports, whichever manager requested it. The resource
    /// may have a different name in this configuration. The time limit starts now even if the operation seems
    /// overdue, because the request may have been delayed in transit.
    pub(super) fn note_unfinished(&mut self, now: Now, host: &HostId, left: &Unfinished) {
        let identity = Resource::identify(&left.resource);
        let same: Vec<DefinitionId> = self
            .resources
            .iter()
            .filter(|(_, definition)| {
                definition.spec.id == left.resource.id || definition.identity == identity
            })
            .filter(|(_, definition)| definition.candidates.contains_key(host))
            .map(|(id, _)| *id)
            .collect();
        for definition in same {
            let until = match left.outcome {
                Some(_) => self.unfinished_deadline(now),
                None => now.mono + self.max_duration(definition, left.action),
            };
            self.resources.adopt_unfinished(definition, host, left.order, until);
        }
    }

    /// Returns true if an operation has no result after its maximum duration. The manager then reconnects,
    /// because the agent reports its unfinished operations during registration.
    pub(super) fn is_overdue(&self, now: Now, definition: DefinitionId, host: &HostId) -> bool {
        let observed = self.resources.state_of_definition(definition, host);
        let sent = observed.and_then(|observed| self.operations.pending().get(&observed.pending?.0));
        sent.is_some_and(|sent| now.mono >= sent.at + self.max_duration(definition, sent.action))
    }

    /// Handles an agent's refusal to run a start, stop, probe, monitor or test. If the agent has registered a
    /// newer manager, this manager stops acting.
    pub(super) fn operation_refused(
        &mut self,
        now: Now,
        host: &HostId,
        operation_id: OperationId,
        refusal: &Refusal,
    ) {
        if self.eligibility.test_of(operation_id).is_some() {
            return self.test_refused(now, operation_id, refusal);
        }
        let Some(sent) = self.operations.take_pending(operation_id, host) else { return };
        let Some(name) = self.name_on_candidate(&sent) else { return };
        self.resources.operation_refused(&sent);

        match refusal {
            // An operation that this manager did not know about is running. The agent will report its
            // completion.
            Refusal::Busy(other) => self.resources.blocked_by(&sent, *other, now.mono + UNKNOWN_TIMEOUT),
            Refusal::Sealed(newer_epoch) => self.superseded_by(now, host, *newer_epoch),
            _ => {}
        }

        if matches!(sent.action, Action::Start | Action::Stop) {
            let comment = format!("the agent refused the operation: {refusal}");
            self.record_event(now, EventKind::Refused, name.as_str(), Some(host), Some(comment));
        }

        match refusal {
            // A hard failure rules out this host for the resource.
            Refusal::Unacceptable(why) => self.handle_lasting_refusal(now, &sent, why, Recovery::Hard),
            // The agent's disk may be full. That is not the fault of the resource.
            Refusal::NotStored(why) => self.handle_lasting_refusal(now, &sent, why, Recovery::Soft),
            // These refusals are temporary or concern the connection. They do not count as a failure of the
            // resource.
            Refusal::Busy(_)
            | Refusal::Sealed(_)
            | Refusal::NotSealed
            | Refusal::StaleHeartbeat(_)
            | Refusal::OtherRun => {}
        }

        // After any refusal, probe and reconcile again a little later.
        self.schedule_probe(now, sent.definition, host);
        if let Some(group) = self.view().group_of(sent.definition) {
            self.timers
                .set_if_earlier(Timer::Group(group), now.mono + self.config.settings.heartbeat_interval);
        }
    }

    /// Handles a refusal whose cause persists, so that an immediate retry would be refused too. A refused
    /// start counts as a failure of the resource, and `recovery` gives the kind of failure. A refused stop is
    /// sent again later. A refused probe sets the state to failed, unless the resource is running.
    fn handle_lasting_refusal(&mut self, now: Now, sent: &PendingOperation, why: &str, recovery: Recovery) {
        let what = Outcome::NotRun(why.to_owned()).to_string();
        let is_running = self
            .resources
            .state_of_definition(sent.definition, &sent.host)
            .is_some_and(StateOnHost::is_running);

        match sent.action {
            Action::Start => {
                self.record_failure(now, sent, OperationFailure { action: Failure::START, what, recovery })
            }
            Action::Stop => {
                // The stop was not attempted, so this is not a failed stop. The resource may still be running
                // normally.
                let retry_at =
                    now.mono + self.config.settings.heartbeat_interval * REFUSED_STOP_RETRY_HEARTBEATS;
                self.resources.stop_refused(sent, why, now.mono, retry_at);
            }
            // A running resource has not failed just because the agent refuses to monitor it.
            Action::Probe | Action::Monitor { .. } if is_running => {}
            // Without a probe, the resource may be active on this host, just as after a probe that has
            // failed.
            Action::Probe | Action::Monitor { .. } => {
                let state = ObservedState::Failed(recovery);
                let failed = Observation { state, requested_at: sent.at, comment: Some(&what) };
                self.resources.observe(sent.definition, &sent.host, failed, now);
            }
            Action::Query | Action::Change => {}
        }
    }
}

/// Returns the explanation that the status shows beside the state from a probe or monitor.
fn comment_on(state: ObservedState, finished: &Finished) -> Option<String> {
    match state {
        ObservedState::Failed(_) => Some(finished.outcome.with_reason(&finished.reason)),
        ObservedState::Running { degraded: true } if finished.reason.is_empty() => {
            Some("degraded".to_owned())
        }
        ObservedState::Running { degraded: true } => Some(finished.reason.clone()),
        _ => None,
    }
}
