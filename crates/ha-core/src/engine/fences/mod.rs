//! Powers hosts off and on. Each host has at most one power run at a time, and every power change has a
//! stored intent.
//!
//! A power run continues until its fence devices have responded. If a fencing switched a device, the manager
//! then verifies that no other host was hit. The host counts as off only once it has also stopped sending
//! messages ([`off_proofs`]).
//!
//! A *power run* is one fencing, power-on, power query or unfencing of a host, with its retries. Its
//! *bystanders* are the other hosts that were running when it switched a device off. An *off-proof* is the
//! evidence that a host is off: a report of its fence devices, an operator's confirmation, or the expiry of
//! its watchdog.
//!
//! The fencing owns [`super::parts::fencing`], and only this module changes a power run. The rest of the engine
//! reports its events through [`notifications`], `device_answered` and `doubt_absent_hosts_of`. It asks for work
//! with `fence_if_allowed`, `require_fencing`, `query_power`, `begin_power` and `confirm_off`.

mod devices;
mod evidence;
mod identity;
mod notifications;
mod off_proofs;
mod policy;
mod power_on;
mod recovery;
mod unfencing;
mod verification;

use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::events::{EventDetail, EventKind};
use coordinatool_ha_api::ids::{CallId, FenceId, HostId};
use coordinatool_ha_api::reasons::FenceReason;
use coordinatool_ha_model::config::FenceDevice;
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer, Goal, Verdict};
use coordinatool_ha_model::state::{FenceAction, Record};

use self::off_proofs::OffReport;
use super::event::Effect;
use super::machine::Engine;
use super::parts::fencing::{
    AttemptProcedure, CallOff, CallOrigin, PowerAttempt, PowerKind, PowerOutcome, PowerReason, PowerRequest,
    PowerRun, PowerStep, RunActivity, RunConditions, RunNumber,
};
use super::parts::hosts::MustFence;
use super::parts::resources::DefinitionId;
use super::timers::Timer;
use crate::engine::parts::fencing::UnfinishedFencing;
use crate::power_change::PowerChange;

/// The delays before each retry of a failed automatic fencing. After the last retry, an operator must act.
const RETRY_DELAYS: [Duration; 3] =
    [Duration::from_secs(5), Duration::from_secs(15), Duration::from_secs(45)];

/// Whether a power change counts against the limit `fence_attempts`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AttemptLimit {
    /// The power change counts, because it is the first attempt of an automatic fencing.
    Applies,
    Exempt,
}

impl Engine {
    /// Stores an intent if needed and begins a power run. The new run may replace only a power query or a
    /// fencing that is waiting for a retry. Panics if the host has any other run.
    pub(in crate::engine) fn begin_power(&mut self, now: Now, host: &HostId, request: PowerRequest) {
        // A run that only queries the power state switches nothing, and needs no intent.
        let change = |goal| self.plan_power_change(host, goal, now.mono);
        let (procedure, intended_action) = match request.kind {
            PowerKind::Fence { .. } => (change(Goal::Off), Some(FenceAction::Off)),
            PowerKind::On => (change(Goal::On), Some(FenceAction::On)),
            PowerKind::Query | PowerKind::AwaitEarlierAttempt(_) => (change(Goal::Status), None),
            PowerKind::Unfence => {
                (AttemptProcedure::Unfence(self.plan_unfencing(host)), Some(FenceAction::Unfence))
            }
        };
        self.replace_idle_run(now, host);

        // The host may boot at any time from now on, so its off-proof ends.
        if request.kind == PowerKind::On {
            self.revoke_off_proof(now, host);
        }

        // The intent is durable before any device is called, so that a successor waits for those calls.
        let limit = match request.kind {
            PowerKind::Fence { automatic: true } => AttemptLimit::Applies,
            _ => AttemptLimit::Exempt,
        };
        let reason = format!("{}: {}", request.by, request.reason);
        let intent = intended_action.map(|action| self.record_intent(now, host, action, limit, reason));

        if matches!(request.kind, PowerKind::Fence { .. }) {
            self.fencing.fencing_begun(host);
            let comment = Some(request.reason.to_string());
            self.record_event_by(now, EventKind::Fencing, host.as_str(), None, &request.by, comment);
            self.add_reason_to_last_event(&request.reason);
        }

        let attempt = PowerAttempt { procedure, intent };
        self.fencing.begin_run(host.clone(), request, attempt, RunActivity::ReadyForNextStep);
        self.assess_host(now, host);
        self.continue_power_run(now, host);
    }

    /// Ends a host's current run to make room for a new one. Panics if that run may be switching a device.
    fn replace_idle_run(&mut self, now: Now, host: &HostId) {
        let Some(run) = self.fencing.end_run(host) else { return };
        let is_idle = run.kind() == PowerKind::Query || run.awaits_retry();
        assert!(is_idle, "the host's previous power operation is still active: {:?}", run.kind());

        let why = "replaced by another power command";
        self.end_attempt(now, host, &run, Err(why));
        if let Some(command) = run.request().command {
            let outcome = PowerOutcome::Aborted(why.to_owned());
            self.complete_power_command(now, host, command, PowerKind::Query, &outcome);
        }
    }

    fn add_reason_to_last_event(&mut self, reason: &PowerReason) {
        if let PowerReason::Fence(reason) = reason {
            self.detail_last_event(EventDetail::Fence { reason: reason.clone() });
        }
    }

    /// Creates a power change that begins at `from`. It has a fixed deadline, after which none of its fence
    /// calls can still be running.
    fn plan_power_change(&self, host: &HostId, goal: Goal, from: Mono) -> AttemptProcedure {
        let change = PowerChange::new(self.view().trusted_fence_levels(host), goal);
        let end = from + change.budget();
        AttemptProcedure::Change(change.ending_by(end))
    }

    fn record_intent(
        &mut self,
        now: Now,
        host: &HostId,
        action: FenceAction,
        limit: AttemptLimit,
        reason: String,
    ) -> FenceId {
        let id = FenceId(self.state.last_fence.0 + 1);
        self.state.record(Record::FenceIntent {
            id,
            host: host.clone(),
            action: action.as_str().to_owned(),
            // The deadline starts at the current time. A separate record extends it for each later fence call
            // that can switch the power.
            until: now.wall.0,
            automatic: limit == AttemptLimit::Applies,
            reason,
            at: now.wall.0,
        });
        id
    }

    /// Stores the result of an attempt. Both a success and a failure have a text.
    fn record_result(&mut self, now: Now, host: &HostId, id: FenceId, result: Result<&str, &str>) {
        let (Ok(text) | Err(text)) = result;
        self.state.record(Record::FenceResult {
            id,
            host: host.clone(),
            success: result.is_ok(),
            result: text.to_owned(),
            at: now.wall.0,
        });
    }

    /// Handles the result of a call of a fence agent.
    pub(in crate::engine) fn device_answered(&mut self, now: Now, call: CallId, answer: DeviceAnswer) {
        let has_off_proof =
            |host: &HostId| self.hosts.get(host).is_some_and(|entry| entry.off_proof.is_some());
        let Some((caller, answer)) = self.fencing.end_call(call, answer, has_off_proof) else { return };
        match caller {
            CallOrigin::Power(host, number) => self.power_answered(now, &host, number, answer),
            CallOrigin::Check(host, slot) => self.device_checked(now, &host, slot, &answer),
            CallOrigin::Identify(host, slot) => self.machine_identified(now, &host, slot, &answer),
        }
    }

    /// Passes a fence device's response to the host's power run.
    fn power_answered(&mut self, now: Now, host: &HostId, number: RunNumber, answer: DeviceAnswer) {
        // Ignore a response that belongs to a replaced run.
        if self.fencing.runs().get(host).is_some_and(|run| run.number() == number) {
            self.drive_power(now, host, Some(answer));
        }
    }

    /// Takes the next step of a host's power run, unless the run is waiting for a device.
    pub(in crate::engine) fn continue_power_run(&mut self, now: Now, host: &HostId) {
        // A retry waits until a group can move again. To end it would use up `fence_attempts`.
        if let Some(run) = self.fencing.runs().get(host)
            && run.is_retry_due(now.mono)
            && self.view().is_retry_postponed(now, host, run)
        {
            let at = now.mono + self.config.settings.heartbeat_interval;
            self.fencing.postpone_retry(host, self.plan_power_change(host, Goal::Off, at), at);
            return self.timers.set(Timer::Power(host.clone()), at);
        }

        self.drive_power(now, host, None);
    }

    /// Advances a host's power run by one step.
    fn drive_power(&mut self, now: Now, host: &HostId, answer: Option<DeviceAnswer>) {
        let Some(run) = self.fencing.runs().get(host) else { return };
        let view = self.view();
        let conditions = RunConditions {
            levels: view.trusted_fence_levels(host),
            may_act: view.may_act(),
            call_off: view.reason_to_call_off(now, host, run),
        };
        match self.fencing.advance(host, answer, conditions, now.mono) {
            None => {}
            Some(PowerStep::Call(device, action)) => self.call_device(now, host, device, action),
            Some(PowerStep::WaitUntil(until)) => self.timers.set(Timer::Power(host.clone()), until),
            Some(PowerStep::Verify) => self.await_bystanders(now, host),
            Some(PowerStep::UnfencingOver) => self.unfencing_finished(now, host),
            Some(PowerStep::Over(verdict)) => self.power_run_finished(now, host, verdict),
        }
    }

    fn call_device(&mut self, now: Now, host: &HostId, device: Arc<FenceDevice>, action: DeviceAction) {
        let Some((call, intent)) = self.fencing.begin_run_call(host, action) else {
            return;
        };

        if action == DeviceAction::Off {
            self.note_off_call(now, host, &device.name);
        }

        // Store the time until which this call can switch the host's power. The next manager must not trust
        // the power state before that time.
        if action != DeviceAction::Status
            && let Some(id) = intent
        {
            // Unfencing runs the fence agent twice, because it also reads the agent's metadata.
            let times = if action == DeviceAction::Unfence { 2 } else { 1 };
            let until = now.wall_at(now.mono + device.timeout * times + PowerChange::AFTERLIFE).0;
            self.state.record(Record::FenceCall { id, host: host.clone(), until });
        }

        let timeout = device.timeout;
        self.effect(Effect::CallDevice { call, host: host.clone(), device, action, timeout });
    }

    /// Handles the final result of a run's fence devices, and normally ends the run and its command. A
    /// fencing may instead continue with a retry, or wait for a message from each bystander.
    fn power_run_finished(&mut self, now: Now, host: &HostId, verdict: Verdict) {
        let Some(run) = self.fencing.end_run(host) else { return };

        // A device that was switched may control another machine, so the other hosts must respond before its
        // report counts. This function is then called again.
        if matches!(verdict, Verdict::Off { .. }) && !run.grants_access() {
            let unheard = self.bystanders_to_hear(host, &run);
            if !unheard.is_empty() {
                return self.begin_verification(now, host, run, unheard);
            }
            self.fencing.switch_judged(host);
        }

        let outcome = PowerOutcome::from(&verdict);
        self.fencing.power_run_ended(host, outcome.clone(), now);

        let mut command_to_complete = run.request().command;
        match (run.kind(), verdict) {
            (PowerKind::Fence { .. }, Verdict::Off { acted: was_switched }) => {
                // A host that is still connected must first stop sending messages. The operator's command
                // completes when that wait ends.
                self.fence_succeeded(now, host, &run, was_switched);
                let reported_at = run.reported_off_at().unwrap_or(now.mono);
                if self.handle_off_report(now, host, reported_at, command_to_complete)
                    == OffReport::AwaitsSilence
                {
                    command_to_complete = None;
                }
            }
            (PowerKind::Fence { .. }, Verdict::Failed(why)) if self.should_retry_fencing(now, host, &run) => {
                return self.schedule_fence_retry(now, host, run, why);
            }
            (PowerKind::Fence { automatic }, Verdict::Failed(why)) => {
                // An attempt that was called off before it switched anything must not use up `fence_attempts`.
                if automatic && self.is_called_off(now, host, &run) && !run.has_switched() {
                    self.fencing.allow_repeated_fencing(host, UnfinishedFencing::Interrupted);
                }
                self.fence_failed(now, host, &run, &why)
            }
            (PowerKind::Fence { .. }, Verdict::On) => {
                self.fence_failed(now, host, &run, "the fence devices report that the host is still on");
            }
            (PowerKind::Query, _) => self.power_query_finished(now, host, &outcome),
            (PowerKind::AwaitEarlierAttempt(_), _) => self.earlier_attempts_expired(now, host, &outcome),
            (PowerKind::On, _) => self.power_on_finished(now, host, &run, &outcome),
            // An unfencing normally ends in `unfencing_finished`. It gets here only if it was aborted.
            (PowerKind::Unfence, _) => {
                self.fencing.clear_unfencing_queries();
                self.end_attempt(now, host, &run, Err(&outcome.to_string()));
            }
        }

        if let Some(command) = command_to_complete {
            self.complete_power_command(now, host, command, run.kind(), &outcome);
        }

        // Resume the work that has waited for this power run: an unfencing, and the host's groups.
        self.unfence_if_needed(now, host);
        self.assess_host(now, host);
        self.groups.mark_groups_of_host(host);
        // The limits on concurrent fencings and lost hosts may have blocked the fencing of another host.
        if !matches!(run.kind(), PowerKind::Query | PowerKind::Unfence) {
            self.mark_groups_of_disconnected_hosts();
        }
    }

    /// Returns true if a failed fencing was automatic, has retries left, and is still allowed and needed.
    fn should_retry_fencing(&self, now: Now, host: &HostId, run: &PowerRun) -> bool {
        let view = self.view();
        run.kind() == (PowerKind::Fence { automatic: true })
            && run.retries() < RETRY_DELAYS.len()
            && view.may_act()
            && !view.is_distrusted(host)
            && !self.is_called_off(now, host, run)
    }

    fn is_called_off(&self, now: Now, host: &HostId, run: &PowerRun) -> bool {
        match self.view().reason_to_call_off(now, host, run) {
            Some(CallOff::Maintenance | CallOff::Reconnected) => true,
            // The attempt is used up, so only a retry can fence the host when its groups can move again.
            Some(CallOff::NoGroupCanMove) => !run.has_switched(),
            None => false,
        }
    }

    /// Schedules a retry of a failed automatic fencing.
    fn schedule_fence_retry(&mut self, now: Now, host: &HostId, run: PowerRun, why: String) {
        let retry_at = now.mono + RETRY_DELAYS[run.retries()];
        self.fence_failed(now, host, &run, &why);

        // A retry is part of the same automatic attempt, so it does not count against `fence_attempts`.
        let procedure = self.plan_power_change(host, Goal::Off, retry_at);
        let reason = format!("manager: {} (retry)", run.request().reason);
        let intent = Some(self.record_intent(now, host, FenceAction::Off, AttemptLimit::Exempt, reason));
        let attempt = PowerAttempt { procedure, intent };
        self.fencing.retry(host.clone(), run, why, attempt, retry_at);
        self.timers.set(Timer::Power(host.clone()), retry_at);

        self.groups.mark_groups_of_host(host);
        self.mark_groups_of_disconnected_hosts();
    }

    /// Stores the result of a run's attempt, if it has an intent.
    fn end_attempt(&mut self, now: Now, host: &HostId, run: &PowerRun, result: Result<&str, &str>) {
        if let Some(id) = run.attempt().intent {
            self.record_result(now, host, id, result);
        }
    }

    fn fence_failed(&mut self, now: Now, host: &HostId, run: &PowerRun, why: &str) {
        self.end_attempt(now, host, run, Err(why));
        self.record_host_event(now, EventKind::FenceFailed, host, why);
    }

    /// Records a successful fencing: the devices report the host as off, and no evidence contradicts them.
    fn fence_succeeded(&mut self, now: Now, host: &HostId, run: &PowerRun, was_switched: bool) {
        let request = run.request();
        let result = if was_switched { "off" } else { "already off" };
        self.end_attempt(now, host, run, Ok(result));
        self.record_host_event(now, EventKind::Fence, host, format!("{result} ({})", request.reason));
        self.add_reason_to_last_event(&request.reason);

        if run.kind() == (PowerKind::Fence { automatic: true }) && self.config.settings.power_on_after_fence {
            self.fencing.schedule_power_on(host.clone());
        }
        self.fencing.require_unfencing(host);
    }

    /// Aborts this manager's power run for a host, because the host has reconnected or an operator confirmed
    /// that it is off.
    fn abort_power_run(&mut self, now: Now, host: &HostId, why: &str) {
        // A fence call of a dead manager cannot be cancelled. It could still switch the host off after the
        // host has been powered on again. So keep waiting until that call has expired.
        if matches!(
            self.fencing.runs().get(host).map(PowerRun::kind),
            Some(PowerKind::AwaitEarlierAttempt(_))
        ) {
            return;
        }
        let Some(run) = self.fencing.end_run(host) else { return };

        // Kill the running fence agents. Otherwise one of them could switch the host off after an operator
        // has powered it on again.
        for call in self.fencing.cancel_calls(host, &run) {
            self.effect(Effect::CancelCall { call });
        }

        self.end_attempt(now, host, &run, Err(why));
        if let Some(command) = run.request().command {
            self.complete_power_command(
                now,
                host,
                command,
                run.kind(),
                &PowerOutcome::Aborted(why.to_owned()),
            );
        }
    }

    /// Marks a connected host for fencing, because one of its resources cannot be stopped.
    pub(in crate::engine) fn require_fencing(
        &mut self,
        now: Now,
        host: &HostId,
        definition: DefinitionId,
        reason: FenceReason,
    ) {
        if self.hosts.require_fencing(host, MustFence { definition, reason: reason.clone() }) {
            self.record_host_event(now, EventKind::MustFence, host, &reason);
            self.detail_last_event(EventDetail::Fence { reason });
            self.groups.mark_groups_of_host(host);
        }
    }

    /// Lifts the fencing requirement that a resource caused, so that its stop can be tried again.
    pub(in crate::engine) fn cancel_required_fencing(
        &mut self,
        now: Now,
        definition: DefinitionId,
        host: &HostId,
    ) {
        if let Some(cause) = self.hosts.lift_required_fencing(host, definition) {
            let text = format!("fencing is no longer required (the cause was: {})", cause.reason);
            self.record_host_event(now, EventKind::MustFence, host, text);
            self.groups.mark_groups_of_host(host);
        }
    }

    /// Lifts the fencing requirement that a resource caused, if the resource has stopped after all or its
    /// operation has completed.
    pub(in crate::engine) fn cancel_required_fencing_if_resolved(
        &mut self,
        now: Now,
        definition: DefinitionId,
        host: &HostId,
    ) {
        let observed = self.resources.state_of_definition(definition, host);
        let is_resolved = observed.is_none_or(|observed| {
            !observed.has_operation() && !observed.is_failed() && observed.failed_stops == 0
        });
        if is_resolved {
            self.cancel_required_fencing(now, definition, host);
        }
    }

    /// Cancels the pending retry of an automatic fencing if the host has reconnected.
    fn cancel_fence_retry(&mut self, now: Now, host: &HostId) {
        if self.view().needs_no_fencing(host)
            && self.fencing.runs().get(host).is_some_and(PowerRun::awaits_retry)
        {
            self.abort_power_run(now, host, "the host reconnected before the next attempt to fence it");
        }
    }
}
