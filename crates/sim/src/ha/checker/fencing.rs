//! Checks fencing: every fence needs a reason and a durable intent and must stay within the attempt limit,
//! and a lying fence device must be distrusted.

use coordinatool_ha_model::config::FenceAttempts;
use coordinatool_ha_model::fencing::DeviceAction;
use coordinatool_ha_model::ids::{FenceId, HostId};
use coordinatool_ha_model::state::Record;

use super::{Attempt, Intent};
use crate::ha::clock::SECOND;
use crate::ha::machines::Kernel;
use crate::ha::world::World;

impl World {
    pub fn number_of(&self, host: &HostId) -> usize {
        self.checker.numbers.get(host).copied().unwrap_or(0)
    }

    /// Records that a fence device reported a running host as off. Returns true if the manager can detect the
    /// error: heartbeats are arriving, or the device has already been wrong several times.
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
        let Some(process) = &self.managers[manager].process else { return };
        let state = process.engine.state();
        let id = &self.hosts[host].id;
        let is_trusted = !state.distrusted_devices.contains_key(id) && !state.distrusted.contains_key(id);
        if is_trusted && self.scenario.faults.operator == 0 {
            self.fail(format!(
                "the fence device of h{host} repeatedly reports the running host as off but is \
                     still trusted"
            ));
        }
    }

    /// Observes a record that a manager appends to its journal.
    pub fn observe_record(&mut self, manager: usize, commit: u64, record: &Record) {
        self.check_watchdog(manager, record);
        match record {
            Record::FenceIntent { id, host, action, until, automatic, reason, .. } if action != "confirm" => {
                // Convert the wall-clock deadline to a duration, because the wall clock may be stepped later.
                let lasts = until - self.managers[manager].clock.now(self.now).wall.0;
                let until = self.now + u64::try_from(lasts).unwrap_or(0);
                let intent = Intent { commit, host: host.clone(), action: action.clone(), until };
                let attempt = Attempt { host: host.clone(), action: action.clone(), until };
                let facts = &mut self.checker.managers[manager];
                facts.unsynced.push(intent);
                facts.open.insert(*id, attempt);
                if action == "off" && reason.starts_with("manager:") {
                    self.check_automatic_fence(manager, host, automatic.then_some(*id), reason);
                }
            }
            Record::FenceCall { id, host, until } => {
                let lasts = until - self.managers[manager].clock.now(self.now).wall.0;
                let until = self.now + u64::try_from(lasts).unwrap_or(0);
                let facts = &mut self.checker.managers[manager];
                if let Some(attempt) = facts.open.get_mut(id) {
                    attempt.until = until;
                    let action = attempt.action.clone();
                    facts.unsynced.push(Intent { commit, host: host.clone(), action, until });
                }
            }
            Record::Event(event) => self.log_trace(format_args!(
                "manager {manager}: {} {} {:?} {}",
                event.event,
                event.object,
                event.host,
                event.comment.as_deref().unwrap_or("")
            )),
            Record::FenceResult { id, .. } => {
                self.checker.managers[manager].open.remove(id);
            }
            Record::Reset { host } => {
                let number = self.number_of(host);
                let facts = &mut self.checker.managers[manager];
                facts.automatic.remove(host);
                facts.false_offs.remove(&number);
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

    fn check_automatic_fence(
        &mut self,
        manager: usize,
        host: &HostId,
        counted: Option<FenceId>,
        reason: &str,
    ) {
        let first = counted.is_some();
        let number = self.number_of(host);
        let settings = &self.scenario.config.settings;
        let detection = u64::try_from(settings.detection_time.as_nanos()).unwrap_or(0);
        let beat = u64::try_from(settings.heartbeat_interval.as_nanos()).unwrap_or(0);
        self.report.automatic_fences += u64::from(first);
        if let Some(id) = counted {
            let times = self.checker.managers[manager].automatic.entry(host.clone()).or_default();
            times.push((id, self.now));
            let (limit, window) = match settings.fence_attempts {
                FenceAttempts::OnceUntilReset => (1, u64::MAX),
                FenceAttempts::Within { count, window } => (count as usize, window.as_nanos() as u64),
            };
            let count = times.iter().filter(|(_, at)| self.now - at < window).count();
            if count > limit {
                return self.fail(format!("{host} is fenced automatically {count} times without a reset"));
            }
        }
        self.log_trace(format_args!("automatic fence of {host}: {reason}"));
        if !self.is_anything_in_service() {
            return self.fail(format!("{host} is fenced although no target is in service: {reason}"));
        }
        if self.is_steady(number) {
            return self.fail(format!("{host} is fenced although it had no fault: {reason}"));
        }
        let facts = &self.checker.managers[manager];
        let last_received = |number: usize| facts.last_received.get(&number).map(|at| self.now - at);
        // A hung job task does not justify fencing.
        let mut scripts = self.hosts[number].cgroups.values().filter(|cgroup| cgroup.task.is_none());
        let trouble = self.checker.hosts[number].stop_trouble.is_some()
            || scripts.any(|cgroup| cgroup.timed_out || !cgroup.main)
            || self.scenario.faults.scripts > 0;
        // These texts must match the reasons that the engine passes to `fence_for`.
        let stop_failed =
            reason.contains("could not be stopped") || reason.contains("did not finish in time");
        // Ignore a host that recovered only moments ago, because the manager may have declared it lost just
        // before.
        let beats = facts
            .beating
            .get(&number)
            .is_some_and(|(since, last)| self.now - last < 2 * beat && last - since > detection + 5 * SECOND);
        if beats && first && !(stop_failed && trouble) {
            return self.fail(format!("{host} is fenced although its heartbeats arrive: {reason}"));
        }
        let all =
            self.managers[manager].process.as_ref().map_or(0, |process| process.engine.config().hosts.len());
        let visible = (0..self.hosts.len())
            .filter(|number| {
                let off = self.hosts[*number].kernel == Kernel::Off
                    || self.hosts[*number].kernel == Kernel::Booting;
                off || last_received(*number).is_some_and(|age| age < detection + 2 * beat + 2 * SECOND)
                    || facts.left.contains(number)
                    || self.checker.exempt_hosts.contains(number)
            })
            .count();
        if visible * 2 < all && first {
            self.fail(format!("{host} is fenced while only {visible} of {all} hosts are visible: {reason}"));
        }
    }

    /// Checks that a manager may switch the power of a host.
    pub fn check_device_call(&mut self, manager: usize, host: &HostId, action: DeviceAction) {
        let word = match action {
            DeviceAction::Off => "off",
            DeviceAction::On => "on",
            _ => return,
        };
        self.report.power_calls += 1;

        let earlier = self.checker.managers[manager]
            .earlier
            .iter()
            .any(|attempt| attempt.host == *host && attempt.until > self.now + SECOND);
        if earlier {
            return self.fail(format!(
                "{host} is powered {word} while an earlier fence attempt may still take effect"
            ));
        }
        if !self.managers[manager].manage {
            return self.fail(format!("manager {manager} is in observe mode but powers {host} {word}"));
        }
        let is_matching =
            |intent: &Intent| intent.host == *host && intent.action == word && intent.until >= self.now;
        if !self.checker.managers[manager].intents.iter().any(is_matching) {
            self.fail(format!("{host} is powered {word} without a durable intent"));
        }
    }
}
