//! Verifies that a fencing hit the right machine. Every other host that was running at the time (a bystander)
//! must respond afterwards, or be silent for a known reason, before the fencing counts as successful. The
//! bystanders do not matter if each switched device reports the UUID of the fenced host.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::fencing::Verdict;
use coordinatool_ha_model::state::FenceAction;

use crate::engine::machine::Engine;
use crate::engine::parts::fencing::{AttemptProcedure, OffCall, PowerRun};
use crate::engine::timers::Timer;

/// What explains the silence of a bystander.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SilenceCause {
    /// The bystander has shut down, or the manager has powered it off with its own fence devices.
    Known,
    /// The manager is powering the bystander off with its own fence devices, and has no result yet.
    BeingFenced,
    Unknown,
}

impl Engine {
    /// Records that a device of a host is being switched off, so that the other hosts must respond afterwards.
    pub(super) fn note_off_call(&mut self, now: Now, host: &HostId, device: &str) {
        // The next manager process derives the bystanders from the time of the first call. That is normally the
        // time of the intent.
        let intent = self.state.fence_attempts(host).last();
        let waited = intent.map_or(0, |intent| now.wall.0.saturating_sub(intent.at));
        let is_late = Duration::from_nanos(u64::try_from(waited).unwrap_or(0))
            > self.config.settings.heartbeat_interval;
        if is_late && self.fencing.unverified_switch(host).is_none() {
            self.record_host_event(now, EventKind::FenceSwitch, host, format!("switching {device} off"));
        }

        self.fencing.note_off_call(host, self.is_running(now, host));
        self.fencing.note_switch(host, device, OffCall::Made, self.bystanders(now, host), now.mono);
    }

    /// Returns the running hosts except `host`.
    fn bystanders(&self, now: Now, host: &HostId) -> BTreeSet<HostId> {
        let up = self.hosts.iter().filter(|(other, entry)| *other != host && entry.is_up());
        up.map(|(other, _)| other.clone()).filter(|other| self.is_running(now, other)).collect()
    }

    /// Returns the hosts that must respond before a run's report that `host` is off counts. Returns none if the
    /// run has already waited for them.
    pub(super) fn bystanders_to_hear(&self, host: &HostId, run: &PowerRun) -> BTreeSet<HostId> {
        match self.fencing.unverified_switch(host) {
            Some(switch) if !run.is_verifying() => {
                switch.bystanders().into_iter().filter(|id| self.hosts.contains_key(*id)).cloned().collect()
            }
            _ => BTreeSet::new(),
        }
    }

    /// Returns false if neither the agent nor the kernel of a host is responding. Its silence is then no result of
    /// switching a device now.
    fn is_running(&self, now: Now, host: &HostId) -> bool {
        let recently = now.mono - self.config.settings.heartbeat_interval * 2;
        self.hosts.get(host).is_some_and(|host| {
            host.refused_since.is_some() || host.last_message_at.is_some_and(|at| at >= recently)
        })
    }

    /// Keeps a run open after its devices have reported the host as off, until the hosts in `unheard` respond.
    pub(super) fn begin_verification(
        &mut self,
        now: Now,
        host: &HostId,
        run: PowerRun,
        unheard: BTreeSet<HostId>,
    ) {
        for bystander in &unheard {
            self.request_response(now, bystander);
        }
        self.query_uuids_of(host, |fencing, name| {
            fencing.unverified_switch(host).is_some_and(|switch| switch.has_switched(name))
        });

        self.fencing.verify(host.clone(), run, unheard, now.mono);
        self.await_bystanders(now, host);
    }

    /// Monitors one resource on a host ahead of time, because the answer comes sooner than the next heartbeat.
    pub(super) fn request_response(&mut self, now: Now, host: &HostId) {
        let groups = self.groups.of_host(host).filter_map(|group| self.config.groups.get(group));
        let idle = groups
            .flat_map(|group| &group.members)
            .filter_map(|member| self.resources.definition_of(member))
            .find(|(_, member)| member.candidates.get(host).is_some_and(|state| !state.has_operation()))
            .map(|(definition, _)| definition);

        if let Some(definition) = idle {
            self.monitor_due(now, definition, host);
        }
    }

    /// Ends the verification of a fencing if it has a result. If a bystander stays silent without a known
    /// cause, the fencing is assumed to have powered off that host by mistake, and fails.
    pub(super) fn await_bystanders(&mut self, now: Now, host: &HostId) {
        let Some(run) = self.fencing.runs().get(host) else { return };
        let AttemptProcedure::Verify { since, unheard } = &run.attempt().procedure else { return };
        let settings = &self.config.settings;

        let causes = unheard.iter().map(|bystander| (bystander, self.cause_of_silence(bystander)));
        let open: Vec<_> = causes.filter(|(_, cause)| *cause != SilenceCause::Known).collect();
        if open.is_empty() {
            return self.power_run_finished(now, host, Verdict::Off { acted: true });
        }

        // The fencing of a bystander and the query for a UUID have timeouts of their own.
        let is_overdue = now.mono >= *since + settings.detection_time && !self.fencing.awaits_uuid(host);
        match open.iter().find(|(_, cause)| *cause == SilenceCause::Unknown) {
            Some((silent, _)) if is_overdue => {
                let why = describe_hit(host, silent);
                self.fencing.switch_judged(host);
                self.distrust_fence_devices(now, host, &why);
                // The distrust has ended the run, unless it was already stored with this reason.
                if self.fencing.runs().get(host).is_some_and(PowerRun::is_verifying) {
                    self.power_run_finished(now, host, Verdict::Failed(why));
                }
            }
            _ => self.timers.set(Timer::Power(host.clone()), now.mono + settings.heartbeat_interval / 4),
        }
    }

    /// Ends the verification of a host's failed `off` calls, also for later manager processes.
    pub(super) fn close_unverified_switch(&mut self, now: Now, host: &HostId) {
        self.fencing.switch_judged(host);
        if self.state.unverified_off_calls(host).next().is_some() {
            self.store_successful_attempt(now, host, FenceAction::Judged, String::new(), "");
        }
    }

    fn cause_of_silence(&self, bystander: &HostId) -> SilenceCause {
        let Some(entry) = self.hosts.get(bystander) else { return SilenceCause::Unknown };
        if entry.has_left() {
            return SilenceCause::Known;
        }

        // A host that is fenced because it went silent still counts against the other device.
        if !self.fencing.of(bystander).was_switched_while_running {
            return SilenceCause::Unknown;
        }

        // The off-proof is no criterion, because the manager may already have powered the bystander on again.
        let is_reported_off =
            self.fencing.of(bystander).reported_off_by.is_some() && !self.view().is_distrusted(bystander);
        let run = self.fencing.runs().get(bystander);
        if is_reported_off {
            SilenceCause::Known
        } else if run.is_some_and(|run| run.is_fence() && !run.awaits_retry()) {
            SilenceCause::BeingFenced
        } else {
            SilenceCause::Unknown
        }
    }

    /// Records that a host was running at the time `running_at` or later, so that no earlier fencing of another
    /// host has powered it off by mistake.
    pub(super) fn bystander_responded(&mut self, now: Now, bystander: &HostId, running_at: Mono) {
        for host in self.fencing.bystander_heard(bystander, running_at) {
            self.await_bystanders(now, &host);
        }
        for host in self.fencing.harmless_switches() {
            self.close_unverified_switch(now, &host);
        }
    }
}

fn describe_hit(host: &HostId, silent: &HostId) -> String {
    format!(
        "{silent} stopped responding when {host} was fenced; check that the fence device of {host} controls the \
         right plug"
    )
}
