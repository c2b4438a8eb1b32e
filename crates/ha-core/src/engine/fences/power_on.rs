//! Powers hosts on, either after a fencing (`power_on_after_fence`) or at an operator's request.
//!
//! An *off-proof* is the evidence that a host is off: a report of its fence devices, an operator's
//! confirmation, or the expiry of its watchdog.

use coordinatool_base::time::Now;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::jobs::job::JobGoal;
use coordinatool_ha_model::state::FenceAction;
use coordinatool_ha_model::state::record::{CommandRecord, FenceAttempt};

use crate::engine::machine::Engine;
use crate::engine::parts::fencing::{
    AttemptProcedure, PowerKind, PowerOutcome, PowerReason, PowerRequest, PowerRun,
};

/// How often the manager tries to power a fenced host on, if the host stays off.
const MAX_POWER_ON_ATTEMPTS: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SiteShutdown {
    InProgress,
    Complete,
}

impl Engine {
    /// Handles the end of a power-on run.
    pub(super) fn power_on_finished(
        &mut self,
        now: Now,
        host: &HostId,
        run: &PowerRun,
        outcome: &PowerOutcome,
    ) {
        let success = *outcome == PowerOutcome::On;
        let text = outcome.to_string();
        self.end_attempt(now, host, run, if success { Ok(&text) } else { Err(&text) });

        let comment = match &run.attempt().procedure {
            AttemptProcedure::Change(change) if success && change.has_unconfirmed_level() => {
                "a fallback fence level reports the power as on, but an earlier level does not confirm \
                 that; if the fallback switches only power outlets, the host may still be off"
            }
            _ => &text,
        };
        self.record_host_event(now, EventKind::PowerOn, host, comment);

        if !success {
            // The host may still be off. Query its power state, because a group may need a proof that the
            // host is off.
            self.hosts.power_on_failed(host, now.mono);
            self.query_power(now, host);

            if matches!(run.request().reason, PowerReason::NoLongerNeededOff) {
                self.fencing.automatic_power_on_failed(host);
                if self.fencing.of(host).failed_power_ons < MAX_POWER_ON_ATTEMPTS {
                    self.fencing.schedule_power_on(host.clone());
                }
            }
        }
    }

    /// Schedules the power-on of a host that a previous manager process fenced automatically and had not yet
    /// powered on. The failed power-ons of that process count towards the limit.
    pub(super) fn recover_power_on(&mut self, host: &HostId) {
        if !self.config.settings.power_on_after_fence || !self.hosts.contains_key(host) {
            return;
        }

        let attempts = self.state.fence_attempts(host);
        let failures = attempts.iter().rev().take_while(|attempt| is_failed_power_on(attempt)).count();
        if !is_off_after_automatic_fencing(&attempts[..attempts.len() - failures]) {
            return;
        }

        // A host can boot although its device has reported a failure. An operator may have shut it down since.
        if failures >= MAX_POWER_ON_ATTEMPTS || (failures > 0 && !self.is_absent_since_fencing(host)) {
            return;
        }

        self.fencing.recover_failed_power_ons(host, failures);
        self.fencing.schedule_power_on(host.clone());
    }

    /// Returns whether the history shows that a host has not connected since its last fencing began.
    fn is_absent_since_fencing(&self, host: &HostId) -> bool {
        let newest_first = self.state.events.iter().rev().filter(|event| event.object == host.as_str());
        newest_first
            .take_while(|event| event.kind() != EventKind::Connected)
            .any(|event| event.kind() == EventKind::Fencing)
    }

    /// Powers on each automatically fenced host, as soon as no group needs it to stay off.
    pub(in crate::engine) fn power_on_fenced_hosts(&mut self, now: Now) {
        if self.fencing.to_power_on().is_empty() || !self.view().may_act() {
            return;
        }

        for host in self.fencing.to_power_on().clone() {
            let site_shutdown = self.site_shutdown_of(&host);
            if !self.still_needs_power_on(&host) || site_shutdown == Some(SiteShutdown::Complete) {
                self.fencing.unschedule_power_on(&host);
                continue;
            }
            // Postpone the power-on. The host stays scheduled and is checked again after every event, because
            // even a site shutdown that is in progress may be cancelled.
            if self.fencing.runs().contains_key(&host)
                || self.fencing.of(&host).awaited_silence.is_some()
                || self.view().disk_used_by(&host).is_some()
                || self.view().in_maintenance(&host)
                || site_shutdown == Some(SiteShutdown::InProgress)
            {
                continue;
            }

            // Powering the host on ends its off-proof, so wait until no failover needs that proof. After a
            // manager restart, the proof must first be obtained again.
            let is_proven_off = self.hosts.get(&host).is_some_and(|entry| entry.off_proof.is_some());
            if !is_proven_off {
                self.query_power(now, &host);
            } else if !self.view().must_stay_off(now, &host) {
                self.fencing.unschedule_power_on(&host);
                self.begin_power(
                    now,
                    &host,
                    PowerRequest::by_manager(PowerKind::On, PowerReason::NoLongerNeededOff),
                );
            }
        }
    }

    /// Returns the state of the `ctool site shutdown` that keeps a host off, if there is one.
    fn site_shutdown_of(&self, host: &HostId) -> Option<SiteShutdown> {
        let mut newest_first = self.state.jobs.iter().rev();
        let (command, job) = newest_first.find_map(|(command, all)| {
            let mut power_jobs = all.jobs.iter().filter(|job| matches!(job.goal, JobGoal::Off | JobGoal::On));
            Some((command, power_jobs.find(|job| job.object == host.as_str())?))
        })?;
        if job.goal != JobGoal::Off {
            return None;
        }
        if self.state.commands.get(command).is_some_and(CommandRecord::is_running) {
            return Some(SiteShutdown::InProgress);
        }

        // Check the groups too, because an operator may have started them without `ctool site start`.
        let view = self.view();
        let is_still_down = self.groups.of_host(host).all(|group| view.group_flags(group).stopped);
        if job.is_done() && is_still_down { Some(SiteShutdown::Complete) } else { None }
    }

    /// Returns false if a fenced host is on again or was reset, or if the manager may no longer power it on.
    fn still_needs_power_on(&self, id: &HostId) -> bool {
        let Some(host) = self.hosts.get(id) else { return false };
        // A host that was reported as off still counts as connected or booting until it has gone silent.
        let is_reported_off = self.fencing.of(id).awaited_silence.is_some();
        let is_on = !is_reported_off && (host.is_up() || host.boot_deadline.is_some());
        self.config.settings.power_on_after_fence
            && !is_on
            && self.view().is_fenced(id)
            && self.view().objection_to_devices(id).is_none()
    }
}

fn is_failed_power_on(attempt: &FenceAttempt) -> bool {
    attempt.is(FenceAction::On) && !attempt.is_open() && !attempt.has_succeeded()
}

/// Returns true if two conditions hold since the host's last power-on: an automatic fencing was attempted,
/// and the most recent fencing of any kind has succeeded.
fn is_off_after_automatic_fencing(attempts: &[FenceAttempt]) -> bool {
    let since_power_on =
        attempts.iter().rev().take_while(|attempt| !attempt.is(FenceAction::On) || attempt.is_open());
    let newest_first: Vec<&FenceAttempt> =
        since_power_on.filter(|attempt| attempt.is(FenceAction::Off)).collect();

    newest_first.iter().any(|attempt| attempt.automatic)
        && newest_first.first().is_some_and(|last| last.has_succeeded())
}
