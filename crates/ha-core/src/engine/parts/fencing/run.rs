//! A power run: one fencing, power-on, power query or unfencing of one host, with its retries.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_api::events::Event;
use coordinatool_ha_api::ids::{CallId, CommandId, FenceId, GroupId, HostId};
use coordinatool_ha_api::reasons::FenceReason;
use coordinatool_ha_api::status::PowerStatus;
use coordinatool_ha_model::config::{FenceDevice, FenceLevel};
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer, Goal, Step, Verdict};

use super::{CallOrigin, Fencing, RunNumber, Unfencing};
use crate::power_change::PowerChange;

/// The purpose of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PowerKind {
    /// Power off, so that the host's groups may run elsewhere.
    Fence {
        automatic: bool,
    },
    On,
    /// Only query the power state.
    Query,
    /// Wait until the calls of an earlier manager have expired, then query the power state.
    AwaitEarlierAttempt(EarlierCall),
    /// Undo the fencing of a host that joins again.
    Unfence,
}

/// What a call of an earlier manager may still do to a host, ordered by the harm that it can cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EarlierCall {
    /// A power-on or an unfencing.
    Harmless,
    PowerOff,
}

/// How a run ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PowerOutcome {
    On,
    Off,
    /// The devices gave no usable answer.
    Unknown(String),
    /// The run was cancelled, or its result was refuted.
    Aborted(String),
}

impl From<&Verdict> for PowerOutcome {
    fn from(verdict: &Verdict) -> Self {
        match verdict {
            Verdict::Off { .. } => Self::Off,
            Verdict::On => Self::On,
            Verdict::Failed(why) => Self::Unknown(why.clone()),
        }
    }
}

impl fmt::Display for PowerOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::On => f.write_str(PowerStatus::ON),
            Self::Off => f.write_str(PowerStatus::OFF),
            Self::Unknown(why) => write!(f, "unknown: {why}"),
            Self::Aborted(why) => f.write_str(why),
        }
    }
}

/// Why a run was started.
#[derive(Debug, Clone)]
pub(crate) enum PowerReason {
    /// The reason for a fencing, or for any run that an operator has requested.
    Fence(FenceReason),
    ProofNeeded,
    EarlierAttempt,
    NoLongerNeededOff,
    SiteStart,
    HostJoins,
}

impl fmt::Display for PowerReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fence(reason) => reason.fmt(f),
            Self::ProofNeeded => f.write_str("the manager needs a new proof that the host is off"),
            Self::EarlierAttempt => f.write_str("a previous manager process began a power change"),
            Self::NoLongerNeededOff => f.write_str("no group needs the fenced host to stay off"),
            Self::SiteStart => f.write_str("site startup"),
            Self::HostJoins => f.write_str("the host is joining the cluster"),
        }
    }
}

/// Who has requested a run, and why.
#[derive(Debug, Clone)]
pub(crate) struct PowerRequest {
    pub kind: PowerKind,
    /// The operator, or `manager`.
    pub by: String,
    pub reason: PowerReason,
    /// The command that ends with this run.
    pub command: Option<CommandId>,
    /// The group for which the manager has begun an automatic fencing.
    pub needed_by: Option<GroupId>,
}

impl PowerRequest {
    pub(crate) fn by_manager(kind: PowerKind, reason: PowerReason) -> Self {
        Self { kind, by: Event::BY_MANAGER.to_owned(), reason, command: None, needed_by: None }
    }
}

/// One attempt of a run.
#[derive(Debug)]
pub(crate) struct PowerAttempt {
    pub procedure: AttemptProcedure,
    /// The stored intent. Every attempt that switches something has one.
    pub intent: Option<FenceId>,
}

/// The procedure that an attempt is following.
#[derive(Debug)]
pub(crate) enum AttemptProcedure {
    Change(PowerChange),
    Unfence(Unfencing),
    /// The fence devices reported the host as off at `since`, but they may have switched the wrong machine.
    /// `unheard` lists the other hosts that were running and have not sent a message since. The fencing
    /// counts as successful only when each of them has sent one.
    Verify {
        since: Mono,
        unheard: BTreeSet<HostId>,
    },
}

/// What a run is doing between two of its steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunActivity {
    ReadyForNextStep,
    AwaitingDevice,
    PausedUntil(Mono),
}

/// The next action for a run.
#[derive(Debug)]
pub(crate) enum PowerStep {
    Call(Arc<FenceDevice>, DeviceAction),
    WaitUntil(Mono),
    /// Check the progress of [`AttemptProcedure::Verify`].
    Verify,
    UnfencingOver,
    Over(Verdict),
}

impl PowerStep {
    fn failure(why: &str) -> Self {
        Self::Over(Verdict::Failed(why.to_owned()))
    }
}

/// A run in progress. Its fields are private, because callers can take a run out of [`Fencing`] and put it
/// back.
#[derive(Debug)]
pub(crate) struct PowerRun {
    number: RunNumber,
    request: PowerRequest,
    attempt: PowerAttempt,
    activity: RunActivity,
    has_switched: bool,
    retries: usize,
    /// Why the previous attempt failed.
    last_failure: String,
}

impl PowerRun {
    pub(crate) fn number(&self) -> RunNumber {
        self.number
    }

    pub(crate) fn kind(&self) -> PowerKind {
        self.request.kind
    }

    pub(crate) fn request(&self) -> &PowerRequest {
        &self.request
    }

    pub(crate) fn attempt(&self) -> &PowerAttempt {
        &self.attempt
    }

    /// When the devices reported the host as off, if this run is verifying that report.
    pub(crate) fn reported_off_at(&self) -> Option<Mono> {
        match self.attempt.procedure {
            AttemptProcedure::Verify { since, .. } => Some(since),
            AttemptProcedure::Change(_) | AttemptProcedure::Unfence(_) => None,
        }
    }

    pub(crate) fn has_switched(&self) -> bool {
        self.has_switched
    }

    pub(crate) fn retries(&self) -> usize {
        self.retries
    }

    pub(crate) fn last_failure(&self) -> &str {
        &self.last_failure
    }

    pub(crate) fn is_fence(&self) -> bool {
        matches!(self.kind(), PowerKind::Fence { .. } | PowerKind::AwaitEarlierAttempt(_))
    }

    pub(crate) fn may_power_off(&self) -> bool {
        matches!(self.kind(), PowerKind::Fence { .. } | PowerKind::AwaitEarlierAttempt(EarlierCall::PowerOff))
    }

    /// Returns true if the run is about a call that cannot harm a running host. It can take minutes if a device
    /// does not respond.
    pub(crate) fn is_harmless(&self) -> bool {
        matches!(self.kind(), PowerKind::On | PowerKind::AwaitEarlierAttempt(EarlierCall::Harmless))
    }

    /// Returns true if this is an automatic fencing that has failed and waits for its next attempt.
    pub(crate) fn awaits_retry(&self) -> bool {
        self.kind() == (PowerKind::Fence { automatic: true })
            && matches!(self.activity, RunActivity::PausedUntil(_))
    }

    pub(crate) fn is_retry_due(&self, now: Mono) -> bool {
        self.awaits_retry() && matches!(self.activity, RunActivity::PausedUntil(until) if now >= until)
    }

    pub(crate) fn is_verifying(&self) -> bool {
        matches!(self.attempt.procedure, AttemptProcedure::Verify { .. })
    }

    /// Returns true if the run can give the host access to storage.
    pub(crate) fn grants_access(&self) -> bool {
        matches!(self.kind(), PowerKind::On | PowerKind::Unfence)
    }

    pub(super) fn manager_paused(&mut self, now: Mono) {
        if let AttemptProcedure::Verify { since, .. } = &mut self.attempt.procedure {
            *since = now.max(*since);
        }
    }
}

/// Why an automatic fencing that is in progress would not be begun now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallOff {
    Maintenance,
    /// The host is connected, and has no resource that requires a fencing.
    Reconnected,
    /// A power-off would take an unmanaged group down, or would let no group run elsewhere.
    NoGroupCanMove,
}

impl fmt::Display for CallOff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Maintenance => "a maintenance of the host began during the attempt",
            Self::Reconnected => "the host reconnected before it was switched off",
            Self::NoGroupCanMove => {
                "a group on the host is no longer managed, or no other host can run its groups"
            }
        })
    }
}

/// The conditions under which a run continues.
#[derive(Debug)]
pub(crate) struct RunConditions {
    /// The host's trusted fence levels.
    pub levels: Vec<FenceLevel>,
    /// Whether the manager may still switch anything.
    pub may_act: bool,
    pub call_off: Option<CallOff>,
}

impl Fencing {
    /// Starts a run. With [`RunActivity::PausedUntil`], its first step waits.
    pub(crate) fn begin_run(
        &mut self,
        host: HostId,
        request: PowerRequest,
        attempt: PowerAttempt,
        activity: RunActivity,
    ) {
        self.last_run.0 += 1;
        let run = PowerRun {
            number: self.last_run,
            request,
            attempt,
            activity,
            has_switched: false,
            retries: 0,
            last_failure: String::new(),
        };
        self.runs.insert(host, run);
    }

    /// Passes a device's answer, if there is one, to the run of `host`, and returns the action that the
    /// caller must take next. Returns `None` if the host has no run, or if the run is still waiting for a
    /// device.
    pub(crate) fn advance(
        &mut self,
        host: &HostId,
        mut answer: Option<DeviceAnswer>,
        conditions: RunConditions,
        now: Mono,
    ) -> Option<PowerStep> {
        let run = self.runs.get_mut(host)?;
        match run.activity {
            RunActivity::AwaitingDevice if answer.is_none() => return None,
            RunActivity::PausedUntil(until) if now < until => return Some(PowerStep::WaitUntil(until)),
            _ => run.activity = RunActivity::ReadyForNextStep,
        }

        // A manager that may no longer act can still query the power, but must not switch it. Only an attempt
        // that switches something has an intent.
        let switches_power = run.attempt.intent.is_some();
        if switches_power && !conditions.may_act {
            return Some(PowerStep::failure("the manager stopped managing the cluster during the attempt"));
        }

        let change = match &mut run.attempt.procedure {
            AttemptProcedure::Change(change) => change,
            AttemptProcedure::Verify { .. } => return Some(PowerStep::Verify),
            AttemptProcedure::Unfence(unfencing) => {
                return Some(match unfencing.step(answer, &mut self.unfencing_needs) {
                    Some(device) => PowerStep::Call(device, DeviceAction::Unfence),
                    None => PowerStep::UnfencingOver,
                });
            }
        };

        // A reload may have replaced the fence devices. The answers of the old devices are then no evidence.
        // An attempt to switch the power fails, and a power query starts again with the new devices.
        if change.levels() != conditions.levels {
            if switches_power {
                return Some(PowerStep::failure(
                    "the host's fence devices were reconfigured during the attempt",
                ));
            }
            *change = PowerChange::new(conditions.levels, Goal::Status);
            answer = None;
        }

        // If the host still needs a fencing, an attempt that has cut one power supply is better completed.
        let call_off =
            conditions.call_off.filter(|why| *why != CallOff::NoGroupCanMove || !change.has_acted());
        let step = change.step(now, answer);
        if let (Step::Call { action: DeviceAction::Off, .. }, Some(why)) = (&step, call_off) {
            return Some(PowerStep::failure(&why.to_string()));
        }

        Some(match step {
            Step::Call { level, device, action } => {
                PowerStep::Call(change.called_device(level, device)?.clone(), action)
            }
            // Wait at least 1 ms, because a timer that is already due would fire again in the same tick.
            Step::Wait(until) => PowerStep::WaitUntil(until.max(now + Duration::from_millis(1))),
            Step::Over(verdict) => {
                let verdict = self.hosts.entry(host.clone()).or_default().weigh(change, verdict);
                if let (Verdict::Off { .. }, Some(level)) = (&verdict, change.current_level().cloned()) {
                    self.level_reported_off(host, &level);
                }
                PowerStep::Over(verdict)
            }
        })
    }

    /// Registers the call for a [`PowerStep::Call`]. Returns the id of the call, and the stored intent of the
    /// attempt if there is one.
    pub(crate) fn begin_run_call(
        &mut self,
        host: &HostId,
        action: DeviceAction,
    ) -> Option<(CallId, Option<FenceId>)> {
        let run = self.runs.get_mut(host)?;
        let intent = run.attempt.intent;
        assert!(
            intent.is_some() || action == DeviceAction::Status,
            "a power change requires a recorded intent"
        );
        run.activity = RunActivity::AwaitingDevice;
        run.has_switched |= action == DeviceAction::Off;
        let caller = CallOrigin::Power(host.clone(), run.number);
        Some((self.begin_call(caller), intent))
    }

    /// Removes a run. A fencing can continue through [`Self::retry`] or [`Self::verify`].
    pub(crate) fn end_run(&mut self, host: &HostId) -> Option<PowerRun> {
        self.runs.remove(host)
    }

    /// Continues a failed fencing with a new attempt that starts `at` a later time.
    pub(crate) fn retry(
        &mut self,
        host: HostId,
        failed: PowerRun,
        why: String,
        attempt: PowerAttempt,
        at: Mono,
    ) {
        let run = PowerRun {
            attempt,
            activity: RunActivity::PausedUntil(at),
            retries: failed.retries + 1,
            last_failure: why,
            ..failed
        };
        self.runs.insert(host, run);
    }

    /// Moves the pending retry of a fencing to a later time. `procedure` has the deadline for that time.
    pub(crate) fn postpone_retry(&mut self, host: &HostId, procedure: AttemptProcedure, at: Mono) {
        if let Some(run) = self.runs.get_mut(host) {
            run.attempt.procedure = procedure;
            run.activity = RunActivity::PausedUntil(at);
        }
    }

    /// Keeps a fencing open after its devices have reported success. The fencing now waits for a message from
    /// each host in `unheard`, to show that it has not powered off one of them by mistake.
    pub(crate) fn verify(&mut self, host: HostId, mut run: PowerRun, unheard: BTreeSet<HostId>, now: Mono) {
        run.attempt.procedure = AttemptProcedure::Verify { since: now, unheard };
        self.runs.insert(host, run);
    }

    /// Records that a device which a fencing has switched reports the UUID of the fenced host. If all switched
    /// devices do, they cannot have powered off a bystander.
    pub(crate) fn switched_device_identified(&mut self, host: &HostId, device: &str) {
        if let Some(run) = self.runs.get_mut(host)
            && let AttemptProcedure::Verify { unheard, .. } = &mut run.attempt.procedure
            && let Some(switch) = self.unverified_switches.get_mut(host)
            && switch.clear_device(device)
        {
            unheard.clear();
        }
    }

    /// Records that the host `heard` was running at the time `running_at` or later. Returns each fenced host
    /// that has no further bystander to wait for.
    pub(crate) fn bystander_heard(&mut self, heard: &HostId, running_at: Mono) -> Vec<HostId> {
        for switch in self.unverified_switches.values_mut() {
            switch.bystander_heard(heard, running_at);
        }

        let mut complete = Vec::new();
        for (host, run) in &mut self.runs {
            if let AttemptProcedure::Verify { since, unheard } = &mut run.attempt.procedure
                && running_at >= *since
                && unheard.remove(heard)
                && unheard.is_empty()
            {
                complete.push(host.clone());
            }
        }
        complete
    }
}
