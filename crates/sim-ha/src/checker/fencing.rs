//! Checks fencing: every fence needs a reason and a durable intent and must stay within the attempt limit,
//! and a lying fence device must be distrusted.

use coordinatool_ha_api::ids::{FenceId, HostId};
use coordinatool_ha_api::status::AlertKind;
use coordinatool_ha_core::engine::Event;
use coordinatool_ha_model::command::{Command, PowerCommand};
use coordinatool_ha_model::config::FenceAttempts;
use coordinatool_ha_model::fencing::DeviceAction;
use coordinatool_ha_model::state::{FenceAction, JobRecord, Record};
use coordinatool_sim_common::violation::GeneralCheck;

use super::{Attempt, Intent};
use crate::clock::SECOND;
use crate::machines::Kernel;
use crate::world::World;
use crate::{Check, Exemption};

/// The cause of an attempt to power a host off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FenceOrigin {
    Operator,
    /// The manager decided by itself to fence the host. The attempt counts toward `fence_attempts`.
    Automatic,
    /// The manager repeats an automatic attempt that has just failed.
    Retry,
}

/// What the checker knows about the event that an engine is handling.
#[derive(Debug, Clone, Default)]
pub(super) struct StepFacts {
    /// The event is an operator's command to power this host off.
    requested_off: Option<HostId>,
    /// The event is an operator's command to reset this host.
    requested_reset: Option<HostId>,
    /// The hosts whose automatic fencing has failed during this event.
    failed_fences: Vec<HostId>,
}

impl StepFacts {
    pub(super) fn of(event: &Event) -> Self {
        let mut facts = Self::default();
        let Event::Request(request) = event else { return facts };

        match &request.command {
            _ if request.dry_run => {}
            Command::Fence { host, .. } | Command::Power { host, action: PowerCommand::Off } => {
                facts.requested_off = Some(host.clone());
            }
            Command::Reset { host } => facts.requested_reset = Some(host.clone()),
            _ => {}
        }
        facts
    }

    /// Returns why a host is powered off in this step.
    ///
    /// `is_counted` tells whether the manager itself counts the attempt toward `fence_attempts`. An attempt
    /// is exempt from that limit only if the manager does not count it, and the current event is an
    /// operator's command or a failed fence attempt.
    fn origin_of_fence(&self, host: &HostId, is_counted: bool) -> FenceOrigin {
        if is_counted {
            FenceOrigin::Automatic
        } else if self.requested_off.as_ref() == Some(host) {
            FenceOrigin::Operator
        } else if self.failed_fences.contains(host) {
            FenceOrigin::Retry
        } else {
            FenceOrigin::Automatic
        }
    }
}

impl World {
    pub fn number_of(&self, host: &HostId) -> usize {
        self.checker.numbers.get(host).copied().unwrap_or(0)
    }

    /// Records that a fence device reported a running host as off. Returns true if the manager can detect
    /// that the report is false. The manager can do so if the host's heartbeats are arriving, or if the
    /// device has already been wrong several times.
    pub fn observe_false_off(&mut self, manager: usize, host: usize) -> bool {
        const DETECTABLE_FALSE_OFFS: u32 = 2;
        let beat = u64::try_from(self.scenario.config.settings.heartbeat_interval.as_nanos()).unwrap_or(0);
        let now = self.now;
        let facts = &mut self.checker.managers[manager];
        let beats = facts
            .beating
            .get(&host)
            .is_some_and(|(since, last)| now - last < 2 * beat && last - since > 10 * beat);
        // Status queries during a power change only poll its progress and do not count as regular device
        // checks.
        let checked = beats && facts.open.values().all(|attempt| attempt.host != self.hosts[host].id);
        let known = facts.false_offs.entry(host).or_default();
        *known += u32::from(checked);
        self.report.false_offs += u64::from(beats);
        let known = *known;
        if checked && known > DETECTABLE_FALSE_OFFS {
            self.check_distrust(manager, host);
        }
        beats || known >= DETECTABLE_FALSE_OFFS
    }

    /// Checks that the manager distrusts a device that has failed its regular checks. Status queries from
    /// operators are not such checks, so runs with operators are skipped.
    fn check_distrust(&mut self, manager: usize, host: usize) {
        if Exemption::LyingDeviceWithOperator.count_if(self.scenario.faults.operator > 0) {
            return;
        }
        let Some(process) = &self.managers[manager].process else { return };

        Check::LyingDeviceIsDistrusted.reached();
        let state = process.engine.state();
        let id = &self.hosts[host].id;
        let is_trusted = !state.distrusted_devices.contains_key(id) && !state.distrusted.contains_key(id);
        if is_trusted {
            self.fail(
                Check::LyingDeviceIsDistrusted,
                format!(
                    "the fence device of h{host} repeatedly reports the running host as off but is \
                     still trusted"
                ),
            );
        }
    }

    /// Observes a record that a manager appends to its journal.
    pub fn observe_record(&mut self, manager: usize, commit: u64, record: &Record) {
        match record {
            Record::FenceIntent { id, host, action, until, automatic, reason, .. } => {
                let action = match FenceAction::from_name(action) {
                    Some(FenceAction::Confirm | FenceAction::EndBoot | FenceAction::Judged) => return,
                    Some(action) => action,
                    None => {
                        return self.fail(
                            GeneralCheck::NoUnexpectedError,
                            format!("the intent for {host} has the unknown action {action:?}"),
                        );
                    }
                };

                // Convert the wall-clock deadline to a duration, because the wall clock may be stepped later.
                let lasts = until - self.managers[manager].clock.now(self.now).wall.0;
                let until = self.now + u64::try_from(lasts).unwrap_or(0);

                let facts = &mut self.checker.managers[manager];
                let origin = if action == FenceAction::Off {
                    Some(facts.step.origin_of_fence(host, *automatic))
                } else {
                    None
                };
                facts.unsynced.push(Intent { id: *id, commit, host: host.clone(), action, until });
                facts.open.insert(*id, Attempt { host: host.clone(), action, origin, until });

                match origin {
                    Some(FenceOrigin::Automatic) => {
                        self.report.automatic_fences += 1;
                        self.check_fence_limit(manager, host, *id);
                        self.check_fence_has_cause(host, reason);
                        self.check_fenced_host_is_silent(manager, host, reason);
                        self.check_most_hosts_are_visible(manager, host, reason);
                    }
                    Some(FenceOrigin::Retry) => {
                        Exemption::FenceRetry.count();
                        self.check_fence_has_cause(host, reason);
                    }
                    Some(FenceOrigin::Operator) | None => {}
                }
            }
            Record::FenceCall { id, host, until } => {
                let lasts = until - self.managers[manager].clock.now(self.now).wall.0;
                let until = self.now + u64::try_from(lasts).unwrap_or(0);
                let facts = &mut self.checker.managers[manager];
                if let Some(attempt) = facts.open.get_mut(id) {
                    attempt.until = until;
                    let action = attempt.action;
                    facts.unsynced.push(Intent { id: *id, commit, host: host.clone(), action, until });
                }
            }
            Record::Event(event) => {
                let comment = event.comment.as_deref().unwrap_or("");
                self.log_trace(format_args!(
                    "manager {manager}: {} {} {:?} {comment}",
                    event.event, event.object, event.host
                ));
                self.observe_history(event);
            }
            Record::FenceResult { id, host, success, .. } => {
                let facts = &mut self.checker.managers[manager];
                let attempt = facts.open.remove(id);

                // The limit protects against power-offs. An attempt without a call has the deadline of its intent.
                if !success && let (Some(attempt), Some(times)) = (&attempt, facts.automatic.get_mut(host)) {
                    times.retain(|(other, began_at)| other != id || attempt.until > *began_at);
                }

                let origin = attempt.and_then(|attempt| attempt.origin);
                if !success && matches!(origin, Some(FenceOrigin::Automatic | FenceOrigin::Retry)) {
                    facts.step.failed_fences.push(host.clone());
                }
            }
            Record::Reset { host } => {
                // Only an operator's reset clears the count of the host's fence attempts. It does not undo the
                // false reports that the manager has seen.
                let facts = &mut self.checker.managers[manager];
                if facts.step.requested_reset.as_ref() == Some(host) {
                    facts.automatic.remove(host);
                }
            }
            Record::Job(JobRecord::Ended { command, job, failure: None }) => {
                self.check_stop_job(manager, *command, *job);
            }
            _ => {}
        }
    }

    /// Marks the intents up to `commit` as durable.
    pub fn observe_sync(&mut self, manager: usize, commit: u64) {
        let facts = &mut self.checker.managers[manager];
        while facts.unsynced.first().is_some_and(|intent| intent.commit <= commit) {
            facts.intents.push(facts.unsynced.remove(0));
        }
    }

    /// Counts an automatic attempt, and checks the limit.
    fn check_fence_limit(&mut self, manager: usize, host: &HostId, id: FenceId) {
        let times = self.checker.managers[manager].automatic.entry(host.clone()).or_default();
        times.push((id, self.now));

        let (limit, window) = match self.scenario.config.settings.fence_attempts {
            FenceAttempts::OnceUntilReset => (1, u64::MAX),
            FenceAttempts::Within { count, window } => (count as usize, window.as_nanos() as u64),
        };
        let count = times.iter().filter(|(_, at)| self.now - at < window).count();
        Check::FencingIsWithinLimit.reached();
        if count > limit {
            self.fail(
                Check::FencingIsWithinLimit,
                format!("{host} is fenced automatically {count} times without a reset"),
            );
        }
    }

    /// Checks that the fenced host had a fault, and that at least one target is in service. In this check and
    /// the next ones, `reason` is the manager's text, which is only printed.
    fn check_fence_has_cause(&mut self, host: &HostId, reason: &str) {
        self.log_trace(format_args!("automatic fence of {host}: {reason}"));

        Check::FencedHostHadFault.reached();
        if !self.is_anything_in_service() {
            self.fail(
                Check::FencedHostHadFault,
                format!("{host} is fenced although no target is in service: {reason}"),
            );
        } else if !Exemption::FenceInDisturbedRun.count_if(!self.is_steady(self.number_of(host))) {
            self.fail(
                Check::FencedHostHadFault,
                format!("{host} is fenced although it had no fault: {reason}"),
            );
        }
    }

    /// Checks that a host whose heartbeats arrive is fenced only because a resource cannot be stopped there.
    fn check_fenced_host_is_silent(&mut self, manager: usize, host: &HostId, reason: &str) {
        let number = self.number_of(host);
        let settings = &self.scenario.config.settings;
        let detection = settings.detection_time.as_nanos() as u64;
        let beat = settings.heartbeat_interval.as_nanos() as u64;

        // A failed script justifies fencing only if the manager has also raised the alert that demands
        // fencing. Without this condition, any earlier script failure would switch off the check below, and a
        // manager could wrongly consider the host lost without being noticed.
        if self.had_trouble_with_scripts(number) && self.demands_fencing(manager, host) {
            Exemption::FenceAfterScriptTrouble.count();
            return;
        }

        // Ignore a host that recovered only moments ago, because the manager may have declared it lost just
        // before.
        Check::FencedHostIsSilent.reached();
        let series = self.checker.managers[manager].beating.get(&number);
        if let Some((since, last)) = series
            && self.now - last < 2 * beat
            && !Exemption::FenceOfRecoveredHost.count_if(last - since <= detection + 5 * SECOND)
        {
            self.fail(
                Check::FencedHostIsSilent,
                format!("{host} is fenced although its heartbeats arrive: {reason}"),
            );
        }
    }

    /// Returns whether a stop has failed on a host, or a script there has misbehaved or not finished.
    fn had_trouble_with_scripts(&self, host: usize) -> bool {
        // A hung job task does not justify fencing.
        let mut scripts = self.hosts[host].cgroups.values().filter(|cgroup| cgroup.task.is_none());
        self.checker.hosts[host].script_trouble.is_some()
            || scripts.any(|cgroup| cgroup.timed_out || !cgroup.main)
    }

    /// Returns whether a manager has the alert that only fencing can stop a resource on a host.
    fn demands_fencing(&self, manager: usize, host: &HostId) -> bool {
        let manager = &self.managers[manager];
        let Some(process) = &manager.process else { return false };

        let alerts = process.engine.status(manager.clock.now(self.now)).alerts;
        alerts.iter().any(|alert| alert.kind == AlertKind::HostMustBeFenced && alert.object == host.as_str())
    }

    /// Checks that a manager fences no host while the manager itself is cut off from most hosts.
    fn check_most_hosts_are_visible(&mut self, manager: usize, host: &HostId, reason: &str) {
        let settings = &self.scenario.config.settings;
        let max_silence =
            (settings.detection_time + 2 * settings.heartbeat_interval).as_nanos() as u64 + 2 * SECOND;

        // The silence of a host that is off or has announced its shutdown is no sign of a partition.
        let facts = &self.checker.managers[manager];
        let mut visible = 0;
        for (number, machine) in self.hosts.iter().enumerate() {
            // The manager needs some time to notice that a host which it has seen off is running again.
            let has_just_booted = machine.booted_at.is_some_and(|at| self.now - at < max_silence)
                && (facts.evidence.was_reported_off(number)
                    || self.checker.confirmed_off.contains_key(&number));
            let is_falsely_off = facts.evidence.deceptions().any(|(host, _)| host == number);
            if facts.last_received.get(&number).is_some_and(|at| self.now - at < max_silence)
                || matches!(machine.kernel, Kernel::Off | Kernel::Booting)
                || facts.left.contains(&number)
                || Exemption::BootedHostCountsAsVisible.count_if(has_just_booted)
                || Exemption::FalselyOffHostCountsAsVisible.count_if(is_falsely_off)
            {
                visible += 1;
            }
        }

        // The manager may have rejected a reload, so only it knows which configuration is in force.
        let Some(process) = &self.managers[manager].process else { return };
        let all = process.engine.config().hosts.len();
        Check::MostHostsAreVisible.reached();
        if visible * 2 < all {
            self.fail(
                Check::MostHostsAreVisible,
                format!("{host} is fenced while only {visible} of {all} hosts are visible: {reason}"),
            );
        }
    }

    /// Checks that a manager may switch the power of a host.
    pub fn check_device_call(&mut self, manager: usize, host: &HostId, action: DeviceAction) {
        let action = match action {
            DeviceAction::Off => FenceAction::Off,
            DeviceAction::On => FenceAction::On,
            _ => return,
        };
        let word = action.as_str();
        self.report.power_calls += 1;

        let earlier = self.checker.managers[manager].earlier.iter().filter(|attempt| attempt.host == *host);
        if let Some(until) = earlier.map(|attempt| attempt.until).max() {
            Check::EarlierAttemptHasExpired.reached();
            if until > self.now + SECOND {
                return self.fail(
                    Check::EarlierAttemptHasExpired,
                    format!("{host} is powered {word} while an earlier fence attempt may still take effect"),
                );
            }
        }

        Check::ObserverSwitchesNoPower.reached();
        if !self.managers[manager].manage {
            return self.fail(
                Check::ObserverSwitchesNoPower,
                format!("manager {manager} is in observe mode but powers {host} {word}"),
            );
        }

        Check::PowerChangeHasDurableIntent.reached();
        let is_matching =
            |intent: &Intent| intent.host == *host && intent.action == action && intent.until >= self.now;
        if !self.checker.managers[manager].intents.iter().any(is_matching) {
            self.fail(
                Check::PowerChangeHasDurableIntent,
                format!("{host} is powered {word} without a durable intent"),
            );
        }
    }
}
