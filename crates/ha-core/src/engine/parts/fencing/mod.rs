//! The state of the fencing: power runs, calls of fence agents, what they have shown about each host, and the
//! evidence about the devices.

mod checks;
mod host;
mod run;
mod switch;
mod trust;
mod unfencing;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_model::fencing::DeviceAnswer;

use self::host::HostFencing;
pub(crate) use self::host::UnfinishedFencing;
use self::switch::UnverifiedSwitch;
use self::trust::Doubts;
use self::unfencing::UnfencingNeed;

pub(crate) use checks::{DeviceCheck, DeviceSlot, MachineIdentity};
use coordinatool_ha_api::ids::{CallId, HostId};
pub(crate) use run::{
    AttemptProcedure, CallOff, EarlierCall, PowerAttempt, PowerKind, PowerOutcome, PowerReason, PowerRequest,
    PowerRun, PowerStep, RunActivity, RunConditions,
};
pub(crate) use switch::{MAX_SWITCH_DELAY, OffCall};
pub(crate) use unfencing::Unfencing;

/// The receiver of a fence agent's answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CallOrigin {
    Power(HostId, RunNumber),
    /// A check that the device works.
    Check(HostId, DeviceSlot),
    /// A query for the UUID of the machine that the device controls.
    Identify(HostId, DeviceSlot),
}

impl CallOrigin {
    pub(crate) fn host(&self) -> &HostId {
        match self {
            Self::Power(host, _) | Self::Check(host, _) | Self::Identify(host, _) => host,
        }
    }
}

/// Identifies a power run, so that a late answer to a replaced run is ignored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RunNumber(u64);

/// Everything that is in progress on fence devices.
#[derive(Debug, Default)]
pub(crate) struct Fencing {
    /// At most one run for each host.
    runs: BTreeMap<HostId, PowerRun>,
    last_run: RunNumber,
    calls: BTreeMap<CallId, CallOrigin>,
    last_call: u64,
    /// Whether each fence agent needs unfencing, by the agent's name.
    unfencing_needs: BTreeMap<String, UnfencingNeed>,
    to_power_on: BTreeSet<HostId>,
    checks: BTreeMap<HostId, DeviceCheck>,
    /// Hosts that their fence devices have reported as on since this manager process started. Such devices
    /// can distinguish on from off.
    reported_on: BTreeSet<HostId>,
    hosts: BTreeMap<HostId, HostFencing>,
    /// Every message of an agent visits all of these, so they are kept apart from the entries of all hosts.
    unverified_switches: BTreeMap<HostId, UnverifiedSwitch>,
    doubts: Doubts,
}

/// Read-only accessors.
impl Fencing {
    pub(crate) fn runs(&self) -> &BTreeMap<HostId, PowerRun> {
        &self.runs
    }

    pub(crate) fn check(&self, host: &HostId) -> Option<&DeviceCheck> {
        self.checks.get(host)
    }

    /// The receiver of the answer to a call that has not ended yet.
    pub(crate) fn origin_of(&self, call: CallId) -> Option<&CallOrigin> {
        self.calls.get(&call)
    }

    /// Returns true while a fence device of the host is being queried for its UUID.
    pub(crate) fn awaits_uuid(&self, host: &HostId) -> bool {
        self.calls.values().any(|caller| matches!(caller, CallOrigin::Identify(own, _) if own == host))
    }

    /// Fenced hosts that are powered on again once no group needs them to be off.
    pub(crate) fn to_power_on(&self) -> &BTreeSet<HostId> {
        &self.to_power_on
    }
}

/// State transitions.
impl Fencing {
    pub(crate) fn begin_call(&mut self, caller: CallOrigin) -> CallId {
        self.last_call += 1;
        let call = CallId(self.last_call);
        self.calls.insert(call, caller);
        call
    }

    /// Returns the receiver of an answer, and the answer to act on. `None` if the call was cancelled.
    pub(crate) fn end_call(
        &mut self,
        call: CallId,
        answer: DeviceAnswer,
        has_off_proof: impl Fn(&HostId) -> bool,
    ) -> Option<(CallOrigin, DeviceAnswer)> {
        let caller = self.calls.remove(&call)?;
        let answer = match answer {
            DeviceAnswer::On => {
                self.reported_on.insert(caller.host().clone());
                DeviceAnswer::On
            }
            DeviceAnswer::OffWithoutWord
                if self.accepts_off_without_word(&caller, has_off_proof(caller.host())) =>
            {
                DeviceAnswer::Off
            }
            other => other,
        };
        Some((caller, answer))
    }

    /// A fence agent that has broken since it reported "on" can exit with 2 for every action. So a proof also needs
    /// its success for `off`, unless it only renews an earlier proof.
    fn accepts_off_without_word(&self, caller: &CallOrigin, has_off_proof: bool) -> bool {
        let procedure = match caller {
            CallOrigin::Power(host, _) => self.runs.get(host).map(|run| &run.attempt().procedure),
            CallOrigin::Check(..) | CallOrigin::Identify(..) => None,
        };
        let lacks_switch = match procedure {
            Some(AttemptProcedure::Change(change)) => change.would_prove_off_without_switch(),
            _ => false,
        };
        self.reported_on.contains(caller.host()) && (has_off_proof || !lacks_switch)
    }

    /// Forgets the calls of a run, and returns them so that their fence agents can be killed.
    pub(crate) fn cancel_calls(&mut self, host: &HostId, run: &PowerRun) -> Vec<CallId> {
        let caller = CallOrigin::Power(host.clone(), run.number());
        let calls = self.calls.iter().filter(|(_, other)| **other == caller).map(|(call, _)| *call).collect();
        self.calls.retain(|_, other| *other != caller);
        calls
    }

    /// Discards the check results of a host's old fence devices, because the configuration has replaced those
    /// devices.
    pub(crate) fn devices_replaced(&mut self, host: &HostId) {
        self.checks.remove(host);
        self.reported_on.remove(host);
        self.calls.retain(|_, caller| matches!(caller, CallOrigin::Power(..)) || caller.host() != host);

        let host = self.host_mut(host);
        host.unfenced = None;
        host.unfencing_failed = None;
        host.power_queried_at = None;
        host.power_query_retry_at = None;
    }

    pub(crate) fn schedule_power_on(&mut self, host: HostId) {
        self.to_power_on.insert(host);
    }

    pub(crate) fn unschedule_power_on(&mut self, host: &HostId) {
        self.to_power_on.remove(host);
    }

    /// Adjusts the verification times after the manager was stalled until `now`, because the next messages
    /// that it reads may be old.
    pub(crate) fn manager_paused(&mut self, now: Mono, heartbeat: Duration) {
        for silence in self.hosts.values_mut().filter_map(|host| host.awaited_silence.as_mut()) {
            silence.restart(now, heartbeat);
        }
        for switch in self.unverified_switches.values_mut() {
            switch.manager_paused(now);
        }
        self.runs.values_mut().for_each(|run| run.manager_paused(now));
        self.checks
            .values_mut()
            .flat_map(|check| check.off_reports.values_mut())
            .for_each(|received_at| *received_at = now);
    }
}
