//! Recovers the fencing state of a previous manager process.
//!
//! An attempt is *open* while no result is stored for it. An *off-proof* is the evidence that a host is off:
//! a report of its fence devices, an operator's confirmation, or the expiry of its watchdog.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_api::events::{Event, EventKind};
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::fencing::{DeviceAction, Goal};
use coordinatool_ha_model::state::FenceAction;
use coordinatool_ha_model::state::record::FenceAttempt;

use super::RETRY_DELAYS;
use crate::engine::machine::Engine;
use crate::engine::parts::fencing::{
    AttemptProcedure, CallOrigin, EarlierCall, MAX_SWITCH_DELAY, OffCall, PowerAttempt, PowerKind,
    PowerOutcome, PowerReason, PowerRequest, RunActivity, UnfinishedFencing,
};
use crate::engine::parts::hosts::{OffEvidence, OffProof};
use crate::engine::timers::Timer;
use crate::power_change::PowerChange;

impl Engine {
    /// Restores operator confirmations and the evidence of disks. For each attempt without a recorded
    /// result, waits until its calls have expired and then queries the power state.
    pub(in crate::engine) fn recover_fencing(&mut self, now: Now) {
        self.find_shared_devices(now);

        for (host, attempts) in &self.state.fences {
            if attempts.iter().any(|attempt| attempt.is(FenceAction::Confirm)) {
                self.hosts.record_off_proof(host, OffEvidence::Operator, now.mono);
            }
            // A fencing that was called off must not use up `fence_attempts` under this process either.
            if attempts.last().is_some_and(FenceAttempt::is_fencing_without_call) {
                self.fencing.allow_repeated_fencing(host, UnfinishedFencing::EndedWithoutCall);
            }
        }

        self.recover_disk_doubts();
        self.keep_refusals_of_renamed_resources(now, None);

        let hosts: Vec<HostId> = self.state.fences.keys().cloned().collect();
        for host in &hosts {
            self.wait_for_earlier_attempts(now, host);
        }
        for host in hosts {
            self.recover_unverified_switch(now, &host);
            self.recover_power_on(&host);
        }
    }

    /// Demands the verification of the `off` calls that the previous manager process has made without success.
    fn recover_unverified_switch(&mut self, now: Now, host: &HostId) {
        let calls: Vec<_> = self.state.unverified_off_calls(host).collect();
        let (Some(first), Some(last)) = (calls.last(), calls.first()) else { return };

        let mut events = self.state.events.iter();
        let late_call = events.find(|event| {
            event.kind() == EventKind::FenceSwitch
                && event.object == host.as_str()
                && (first.at..=first.unshifted_deadline()).contains(&event.at)
        });
        let calls = late_call.map_or(first.at, |event| event.at)..=last.unshifted_deadline();

        let others = self.state.seen.iter().filter(|other| *other != host);
        let bystanders: BTreeSet<_> =
            others.filter(|other| self.may_have_been_hit(other, &calls)).cloned().collect();
        for device in self.view().trusted_fence_levels(host).iter().flat_map(|level| &level.devices) {
            self.fencing.note_switch(host, &device.name, OffCall::Assumed, bystanders.clone(), now.mono);
        }

        // The query for a proof must wait until the calls have expired. Ask now as well, because a host that
        // responds after the devices are off was not hit, whatever happens to it later.
        for (slot, device) in self.devices_of(host) {
            self.check_device(CallOrigin::Check(host.clone(), slot), device, DeviceAction::Status);
        }
    }

    /// Returns false if the history shows that a host went silent before or long after the wall-clock times of
    /// `calls`, or for another reason.
    fn may_have_been_hit(&self, host: &HostId, calls: &RangeInclusive<i64>) -> bool {
        let is_about_host = |event: &Event| event.object == host.as_str();
        let ends_connection = |event: &&Event| match event.kind() {
            EventKind::Lost | EventKind::Left | EventKind::AgentDown | EventKind::Fencing => {
                is_about_host(event)
            }
            EventKind::ManagerStarted => event.at < *calls.start(),
            _ => false,
        };
        let newest_first = self.state.events.iter().rev();
        let since_connection =
            newest_first.take_while(|event| !is_about_host(event) || event.kind() != EventKind::Connected);
        let Some(ending) = since_connection.filter(ends_connection).last() else { return true };

        // A host is lost one `detection_time` after its last heartbeat.
        let settings = &self.config.settings;
        let lost_after = |time: i64| Duration::from_nanos(u64::try_from(ending.at - time).unwrap_or(0));
        ending.kind() == EventKind::Lost
            && lost_after(*calls.start()) + settings.heartbeat_interval * 2 >= settings.detection_time
            && lost_after(*calls.end()) <= settings.detection_time + MAX_SWITCH_DELAY
    }

    /// Blocks all power changes of a host until its open attempts have expired. A fence agent of the previous
    /// manager process may still be running, and could undo any change that is made before that time. The host
    /// must have no power run.
    fn wait_for_earlier_attempts(&mut self, now: Now, host: &HostId) {
        let attempts = self.state.fence_attempts(host).iter();
        let open = attempts.filter(|attempt| attempt.is_open() && !attempt.is(FenceAction::Confirm));
        let until = open.clone().map(|attempt| attempt.until).max();
        let Some((until, call)) = until.zip(open.map(call_of).max()) else { return };
        let levels = self.view().trusted_fence_levels(host);

        // Limit the wait, in case the wall clock was changed in the meantime.
        let longest =
            PowerChange::new(levels.clone(), Goal::Off).budget() + RETRY_DELAYS[RETRY_DELAYS.len() - 1];
        let remaining = Duration::from_nanos(u64::try_from(until.saturating_sub(now.wall.0)).unwrap_or(0));
        let expires_at = now.mono + remaining.min(longest);

        let request =
            PowerRequest::by_manager(PowerKind::AwaitEarlierAttempt(call), PowerReason::EarlierAttempt);
        let procedure = AttemptProcedure::Change(PowerChange::new(levels, Goal::Status));
        let attempt = PowerAttempt { procedure, intent: None };
        self.timers.set(Timer::Power(host.clone()), expires_at);
        self.fencing.begin_run(host.clone(), request, attempt, RunActivity::PausedUntil(expires_at));
    }

    /// Completes the attempts of a previous manager process, after their calls have expired and the power
    /// state was queried. If the host is off, that report can become its off-proof.
    pub(super) fn earlier_attempts_expired(&mut self, now: Now, host: &HostId, outcome: &PowerOutcome) {
        let is_off = *outcome == PowerOutcome::Off;

        // A stored call need not have been made. Devices that are still on have powered off no other host.
        if *outcome == PowerOutcome::On {
            self.fencing.switch_judged(host);
        }

        // The power state is the only evidence of whether an attempt has succeeded.
        let result = format!("the manager restarted during the attempt; power state afterwards: {outcome}");
        let open: Vec<_> =
            self.state.fence_attempts(host).iter().filter(|attempt| attempt.is_open()).cloned().collect();
        let had_fencing = open.iter().any(|attempt| call_of(attempt) == EarlierCall::PowerOff);
        for attempt in open {
            let was_fencing = attempt.is(FenceAction::Off);
            if was_fencing && !is_off {
                // The attempt of the previous manager did not power the host off. Allow this manager to repeat
                // it, also if the host is connected: it may have a resource that cannot be stopped.
                self.fencing.allow_repeated_fencing(host, UnfinishedFencing::Interrupted);
            }
            // A fencing has succeeded if the host is off. A power-on or an unfencing has succeeded if the
            // host is on.
            let has_succeeded = if was_fencing { is_off } else { *outcome == PowerOutcome::On };
            self.record_result(now, host, attempt.id, if has_succeeded { Ok(&result) } else { Err(&result) });
        }

        self.recover_power_on(host);

        let kind = match (is_off, had_fencing) {
            (true, _) => EventKind::Fence,
            (false, true) => EventKind::FenceFailed,
            (false, false) => EventKind::PowerOn,
        };
        let comment = format!(
            "a previous manager process began a power change, which has timed out; power state: {outcome}"
        );
        self.record_host_event(now, kind, host, comment);

        // Do not replace a proof that never expires by one that must be renewed.
        let has_non_expiring_proof = self
            .hosts
            .get(host)
            .and_then(|entry| entry.off_proof.as_ref())
            .is_some_and(OffProof::never_expires);
        if is_off && !has_non_expiring_proof {
            self.handle_off_report(now, host, now.mono, None);
        }
    }
}

/// An action that this version does not know counts as a power-off.
fn call_of(attempt: &FenceAttempt) -> EarlierCall {
    if attempt.is(FenceAction::Unfence) || attempt.is(FenceAction::On) {
        EarlierCall::Harmless
    } else {
        EarlierCall::PowerOff
    }
}
