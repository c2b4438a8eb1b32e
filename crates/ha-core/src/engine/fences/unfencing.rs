//! Unfencing. Some fence agents must restore a host's access when it joins after a boot (their action `on` is
//! marked `automatic`). No resource starts on the host until that has succeeded.

use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::HostId;

use crate::engine::machine::Engine;
use crate::engine::parts::fencing::{AttemptProcedure, PowerKind, PowerReason, PowerRequest, Unfencing};
use crate::engine::timers::Timer;

/// The delay before a failed unfencing is retried.
const UNFENCE_RETRY_DELAY: Duration = Duration::from_secs(30);

impl Engine {
    pub(super) fn plan_unfencing(&self, host: &HostId) -> Unfencing {
        let agent = self.hosts.get(host).and_then(|entry| entry.agent.as_ref());
        let levels = self.view().trusted_fence_levels(host);
        let devices = self.fencing.devices_to_unfence(&levels);
        Unfencing::new(levels, agent.map(|agent| agent.boot.clone()), devices)
    }

    /// Begins the unfencing of a connected host, if it needs one and no retry delay is running.
    pub(super) fn unfence_if_needed(&mut self, now: Now, host: &HostId) {
        let view = self.view();

        // Wait for a power query too. Its answer can be from before this boot, and must not become an off-proof for
        // a host that has started resources since.
        let run = self.fencing.runs().get(host);
        let has_run = run.is_some();
        let is_busy = run.is_some_and(|run| !run.is_harmless());
        if !view.may_act() || is_busy || !view.awaits_unfencing(host) {
            return;
        }

        // A host that was just reported as off must not regain access, although it is still connected.
        let Some(entry) = self.hosts.get(host) else { return };
        if !entry.is_up() || self.fencing.of(host).awaited_silence.is_some() {
            return;
        }
        if let Some((_, retry_at)) = self.fencing.of(host).unfencing_failed
            && now.mono < retry_at
        {
            self.timers.set_if_earlier(Timer::Host(host.clone()), retry_at);
            return;
        }

        // Most fence agents only switch the power, so their devices need no unfencing.
        let devices = self.fencing.devices_to_unfence(&view.trusted_fence_levels(host));
        if devices.is_empty() {
            let boot = entry.agent.as_ref().map(|agent| agent.boot.clone());
            self.fencing.unfencing_succeeded(host, boot);
            self.groups.mark_groups_of_host(host);
            return;
        }

        // No device is called until a power-on has ended, and the calls of an earlier manager have expired.
        if has_run {
            return;
        }

        // The first call of a fence agent shows whether that agent needs unfencing at all. If the first call
        // is already running for another host, wait for the answer. `unfencing_finished` then calls this
        // function again.
        if self.fencing.try_reserve_first_calls(&devices) {
            self.begin_power(now, host, PowerRequest::by_manager(PowerKind::Unfence, PowerReason::HostJoins));
        }
    }

    pub(super) fn unfencing_finished(&mut self, now: Now, host: &HostId) {
        let Some(run) = self.fencing.end_run(host) else { return };
        let AttemptProcedure::Unfence(unfencing) = &run.attempt().procedure else { return };
        let failure = unfencing.failure();
        self.end_attempt(now, host, &run, failure.as_deref().map_or(Ok("done"), Err));

        let levels = self.view().trusted_fence_levels(host);
        match &failure {
            None => self.fencing.unfencing_succeeded(host, unfencing.unfenced_boot(&levels)),
            Some(why) => self.fencing.unfencing_failed(host, why.clone(), now.mono + UNFENCE_RETRY_DELAY),
        }

        // Most fence agents need no unfencing. If the calls have only confirmed that, record no event in the
        // history.
        if self.fencing.was_needed(unfencing) {
            let kind = if failure.is_none() { EventKind::Unfenced } else { EventKind::UnfenceFailed };
            self.record_event(now, kind, host.as_str(), None, failure);
        }

        self.assess_host(now, host);
        self.groups.mark_groups_of_host(host);
        self.unfence_all(now);
    }

    /// Unfences all connected hosts that need it. They may have been waiting for another host's unfencing, or
    /// for this manager to leave observe mode.
    pub(in crate::engine) fn unfence_all(&mut self, now: Now) {
        let hosts: Vec<HostId> =
            self.hosts.iter().filter(|(_, entry)| entry.is_up()).map(|(id, _)| id.clone()).collect();
        for host in hosts {
            self.unfence_if_needed(now, &host);
        }
    }
}
