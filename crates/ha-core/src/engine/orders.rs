//! Sends operations on resources to agents, and processes their results.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::config::Resource;
use coordinatool_ha_model::ids::{HostId, LinkId, OrderId, ResourceId};
use coordinatool_ha_model::multi_mount::{Disk, zfs};
use coordinatool_ha_model::ocf::{Outcome, Recovery};
use coordinatool_ha_model::protocol::{Action, Finished, Operation, Order, Refusal, ToAgent, Unfinished};

use super::event::Effect;
use super::failures::Fault;
use super::machine::Engine;
use super::parts::operations::PendingOperation;
use super::parts::resources::{DefinitionId, KnownState, Observation, StateOnHost};
use super::timers::Timer;

/// The timeout that is assumed for an operation whose real timeout is only in the resource agent's metadata
/// on the host.
const UNKNOWN_TIMEOUT: Duration = Duration::from_secs(600);
/// The time that an agent needs to end a timed-out operation: it requests termination, kills the operation
/// two seconds later, and reports the result.
const KILL_TIME: Duration = Duration::from_secs(5);

impl Engine {
    /// Sends an operation to a host's agent. Returns false if it cannot be sent now. Panics if a start lacks
    /// a required proof.
    pub(super) fn order(
        &mut self,
        now: Now,
        definition: DefinitionId,
        host: &HostId,
        action: Action,
    ) -> bool {
        let changes = matches!(action, Action::Start | Action::Stop);
        if self.leadership.superseded().is_some() {
            return false;
        }
        assert!(
            !changes || self.view().acts(),
            "a manager that only observes must not start or stop resources"
        );
        if action == Action::Start {
            let missing = self.view().missing_for_start(definition, host, now.mono);
            assert!(missing.is_empty(), "attempted a start with missing proofs: {missing:?}");
        }
        if self.is_busy(definition, host) {
            return false;
        }
        let Some(entry) = self.resources.get(&definition).filter(|entry| {
            entry.on.contains_key(host) && !self.view().has_retired_with_same_name(entry, host)
        }) else {
            return false;
        };
        let operation = Operation {
            resource: (*entry.spec).clone(),
            action,
            timeout_ms: self.timeout_of(definition, action),
        };
        let Some(id) = self.send_order(host, operation) else { return false };
        let sent = PendingOperation { host: host.clone(), definition, action, at: now.mono };
        self.resources.order_sent(id, &sent, now.wall);
        self.operations.order_sent(id, sent);
        true
    }

    /// Sends an operation without any safety checks and returns its id, or `None` if the host is not
    /// connected.
    pub(super) fn send_order(&mut self, host: &HostId, operation: Operation) -> Option<OrderId> {
        let host = self.hosts.get(host).filter(|host| host.is_up())?;
        let link = host.link()?;
        let agent = host.agent.as_ref()?;
        let id = self.operations.allocate_id(self.state.epoch, self.leadership.run());
        let order =
            Order { id, boot: agent.boot.clone(), agent: agent.run, heartbeat: host.heartbeat, operation };

        self.effect(Effect::Send { link, message: ToAgent::Order(order) });
        Some(id)
    }

    /// Returns true if any definition with the same name has a pending operation on the host. An agent runs
    /// one operation per name at a time and would refuse another.
    fn is_busy(&self, definition: DefinitionId, host: &HostId) -> bool {
        let Some(entry) = self.resources.get(&definition) else { return false };
        let mut known =
            self.resources.named(&entry.spec.id).filter_map(|id| self.resources.known_on(id, host));
        known.any(|known| known.pending.is_some())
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
    pub(super) fn finished(&mut self, now: Now, host: &HostId, link: LinkId, finished: Finished) {
        let why = || {
            if finished.reason.is_empty() { finished.outcome.to_string() } else { finished.reason.clone() }
        };
        if self.test_ended(now, finished.order, || (!finished.outcome.succeeded()).then(why)) {
            return;
        }
        if matches!(finished.action, Action::Start | Action::Stop) {
            self.effect(Effect::Send { link, message: ToAgent::Forget { orders: vec![finished.order] } });
        }

        // A refusal counts even if the start was sent on an earlier connection, or by an earlier manager.
        if finished.outcome == Outcome::DISK_IN_USE {
            self.start_refused_by_disk(now, &finished.resource, host, &finished.reason);
        }

        let sent = self.operations.end_order(finished.order, host);
        if !finished.unfinished {
            // Another definition with the same name may have waited for this operation.
            self.emptied(now, host, finished.order);
        }
        let deadline = self.unfinished_deadline(now);
        let Some(sent) = sent else {
            // The engine no longer tracks this operation, so only a new probe shows its effect.
            if finished.unfinished {
                self.resources.limit_unfinished(host, finished.order, deadline);
            }
            return self.probe_by_name(now, host, &finished.resource);
        };
        if self.accept_unchanged_monitor(now, &sent, &finished) {
            return;
        }
        let definition =
            self.resources.get(&sent.definition).filter(|definition| definition.on.contains_key(host));
        let Some(name) = definition.map(|definition| definition.spec.id.clone()) else { return };
        self.resources.order_finished(&sent, &finished, deadline);
        match sent.action {
            Action::Probe | Action::Monitor { .. } => self.monitored(now, &sent, &finished),
            Action::Start => self.start_finished(now, &sent, &name, &finished),
            Action::Stop => self.stop_finished(now, &sent, &name, &finished),
            Action::Query | Action::Change => {}
        }
        self.touch_definition(sent.definition);
    }

    fn start_finished(&mut self, now: Now, sent: &PendingOperation, name: &ResourceId, finished: &Finished) {
        if !finished.outcome.succeeded() {
            if finished.outcome != Outcome::DISK_IN_USE {
                self.failed(now, sent, Fault::of_start(&finished.outcome, &finished.reason));
            }
            self.resources.await_probe(sent, &finished.reason, now.wall);
            return self.probe(now, sent.definition, &sent.host);
        }
        let text = format!("took {:.1} s", finished.took_ms as f64 / 1000.0);
        self.record_event(now, "start", name.as_str(), Some(&sent.host), Some(text));
        self.groups.forget_retry_delays(name);
        self.groups.touch_held_back();
        let running = Observation {
            state: KnownState::Running { degraded: false },
            requested_at: sent.at,
            comment: None,
        };
        self.resources.observe(sent.definition, &sent.host, running, now);
        self.schedule_probe(now, sent.definition, &sent.host);
    }

    fn stop_finished(&mut self, now: Now, sent: &PendingOperation, name: &ResourceId, finished: &Finished) {
        if finished.outcome.succeeded() {
            self.record_event(now, "stop", name.as_str(), Some(&sent.host), None);
            self.resources.stop_succeeded(sent);
        } else {
            self.stop_failed(now, sent, &finished.outcome, &finished.reason);
        }
        // The exit code of a stop is never a proof. Only a probe is.
        self.resources.await_probe(sent, &finished.reason, now.wall);
        self.probe(now, sent.definition, &sent.host);
    }

    fn monitored(&mut self, now: Now, sent: &PendingOperation, finished: &Finished) {
        let host = &sent.host;
        if self.resources.learn_unique(sent.definition, &finished.unique) {
            self.index_groups();
            self.groups.touch_all();
        }
        let was_not_run = matches!(finished.outcome, Outcome::NotRun(_));
        let state = if was_not_run && !finished.unstopped && self.view().is_only_chosen(sent.definition, host)
        {
            // The host probably lacks the resource agent. The start will fail there, and another host will be
            // chosen.
            KnownState::NotInstalled
        } else {
            KnownState::from(finished.outcome.monitored())
        };
        let comment = match state {
            KnownState::Failed(_) => Some(finished.outcome.with_reason(&finished.reason)),
            KnownState::Running { degraded: true } if finished.reason.is_empty() => {
                Some("degraded".to_owned())
            }
            KnownState::Running { degraded: true } => Some(finished.reason.clone()),
            _ => None,
        };
        let was_running = self.resources.known_on(sent.definition, host).is_some_and(StateOnHost::is_running);
        let claimed = self.resources.probe_finished(sent, finished);
        if claimed && matches!(state, KnownState::Running { .. } | KnownState::Failed(_)) {
            let reason =
                format!("the stop reported success, but the following probe returned {}", finished.outcome);
            self.stop_failed(now, sent, &Outcome::Exited(1), &reason);
        }
        let has_failed = was_running && !matches!(state, KnownState::Running { .. });
        if has_failed && self.view().should_run(sent.definition, host) {
            if self.recheck_before_failing(now, sent, state, finished) {
                return;
            }
            self.failed(now, sent, Fault::of_monitor(&finished.outcome, &finished.reason));
        }
        let observation = Observation { state, requested_at: sent.at, comment: comment.as_deref() };
        self.resources.observe(sent.definition, host, observation, now);
        self.schedule_probe(now, sent.definition, host);
        self.cancel_required_fencing_if_resolved(now, sent.definition, host);
        self.settle_former(now, sent.definition, host);
        self.probe_same_name(now, sent.definition, host);
    }

    /// Returns true if a failed monitor of a running resource is tolerated for now, and schedules another
    /// one. A single failure may be spurious, so it is confirmed before the resource is stopped.
    fn recheck_before_failing(
        &mut self,
        now: Now,
        sent: &PendingOperation,
        state: KnownState,
        finished: &Finished,
    ) -> bool {
        let Some(name) = self.resources.get(&sent.definition).map(|definition| definition.spec.id.clone())
        else {
            return false;
        };
        let limit = self.config.resources.get(&name).and_then(|resource| resource.monitor_failures);
        if !self.resources.count_failed_monitor(sent, limit.unwrap_or(self.config.settings.monitor_failures))
        {
            return false;
        }
        let outcome = &finished.outcome;
        let reason = &finished.reason;
        let reason = if reason.is_empty() { String::new() } else { format!(": {reason}") };
        let text = format!("monitor failed: {outcome}{reason}; checking again before taking action");
        self.resources.tolerate_failed_monitor(sent, state, &text, now.wall);
        self.record_event(now, "doubted", name.as_str(), Some(&sent.host), Some(text));
        let again = now.mono + self.config.settings.heartbeat_interval;
        self.timers.set(Timer::Monitor(sent.definition, sent.host.clone()), again);
        true
    }

    /// Handles the exit of an operation's last process, and probes the affected resources to find its effect.
    pub(super) fn emptied(&mut self, now: Now, host: &HostId, order: OrderId) {
        for definition in self.resources.end_unfinished(host, order) {
            self.probe(now, definition, host);
            self.touch_definition(definition);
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

        // The agent postpones the timeout while ZFS is importing pools.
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
            .filter(|(_, definition)| definition.on.contains_key(host))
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
        let known = self.resources.known_on(definition, host);
        let sent = known.and_then(|known| self.operations.orders().get(&known.pending?.0));
        sent.is_some_and(|sent| now.mono >= sent.at + self.max_duration(definition, sent.action))
    }

    pub(super) fn order_refused(&mut self, now: Now, host: &HostId, order: OrderId, reason: &Refusal) {
        if self.test_refused(now, order, reason) {
            return;
        }
        let Some(sent) = self.operations.end_order(order, host) else { return };
        let Some(definition) = self.resources.get(&sent.definition) else { return };
        let name = definition.spec.id.clone();
        let Some(running) = definition.on.get(host).map(|known| known.is_running()) else { return };
        self.resources.order_refused(&sent);
        let refused = match reason {
            Refusal::Unacceptable(why) => Some((why.clone(), Recovery::Hard)),
            // The agent's disk may be full. That is not the fault of the resource.
            Refusal::NotStored(why) => Some((why.clone(), Recovery::Soft)),
            // An operation that this manager did not know about is running. The agent will report its
            // completion.
            Refusal::Busy(other) => {
                self.resources.blocked_by(&sent, *other, now.mono + UNKNOWN_TIMEOUT);
                None
            }
            Refusal::Sealed(epoch) => {
                let epoch = *epoch;
                self.superseded_by(now, host, epoch);
                None
            }
            Refusal::NotSealed | Refusal::StaleHeartbeat(_) | Refusal::OtherRun => None,
        };
        if matches!(sent.action, Action::Start | Action::Stop) {
            let text = format!("the agent refused the operation: {reason}");
            self.record_event(now, "refused", name.as_str(), Some(host), Some(text));
        }
        if let Some((why, recovery)) = refused {
            let outcome = Outcome::NotRun(why.clone());
            match sent.action {
                Action::Start => {
                    self.failed(now, &sent, Fault { action: "start", what: outcome.to_string(), recovery })
                }
                Action::Stop => {
                    // The stop was not attempted, so this is not a failed stop. The resource may still be
                    // running normally.
                    let again = now.mono + self.config.settings.heartbeat_interval * 5;
                    self.resources.stop_refused(&sent, &why, now.mono, again);
                }
                Action::Query | Action::Change => {}
                // A running resource has not failed just because the agent is too busy to monitor it.
                Action::Probe | Action::Monitor { .. } if running => {}
                Action::Probe | Action::Monitor { .. } => {
                    let comment = outcome.to_string();
                    let failed = Observation {
                        state: KnownState::Failed(recovery),
                        requested_at: sent.at,
                        comment: Some(&comment),
                    };
                    self.resources.observe(sent.definition, host, failed, now);
                }
            }
        }
        // After any refusal, probe and reconcile again a little later.
        self.schedule_probe(now, sent.definition, host);
        if let Some(group) = self.view().group_of(sent.definition) {
            self.timers
                .set_if_earlier(Timer::Group(group), now.mono + self.config.settings.heartbeat_interval);
        }
    }
}
