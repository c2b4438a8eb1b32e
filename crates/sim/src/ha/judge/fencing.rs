//! Nobody is fenced without a reason, a durable intent and a limit, and no device that lies is believed.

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
        self.judge.numbers.get(host).copied().unwrap_or(0)
    }

    /// The device of a host that is on calls it off. True if the manager must know better: it has been told so several times
    /// while the host was alive.
    pub fn judge_false_off(&mut self, manager: usize, host: usize) -> bool {
        const ENOUGH: u32 = 2;
        let beat = u64::try_from(self.scenario.config.settings.heartbeat_interval.as_nanos()).unwrap_or(0);
        let now = self.now;
        let facts = &mut self.judge.managers[manager];
        let beats = facts
            .beating
            .get(&host)
            .is_some_and(|(since, last)| now - last < 2 * beat && last - since > 10 * beat);
        // While its power is changed, the device is asked how far that is: those are no checks.
        let checked = beats && facts.open.values().all(|attempt| attempt.host != self.hosts[host].id);
        let known = facts.false_offs.entry(host).or_default();
        *known += u32::from(checked);
        self.report.false_offs += u64::from(beats);
        let known = *known;
        if checked && known > ENOUGH {
            self.judge_distrust(manager, host);
        }
        beats || known >= ENOUGH
    }

    /// A device that its manager's regular checks have caught out is not believed. What operators ask is no such check.
    fn judge_distrust(&mut self, manager: usize, host: usize) {
        let Some(process) = &self.managers[manager].process else { return };
        let state = process.engine.state();
        let id = &self.hosts[host].id;
        let believed = !state.distrusted_devices.contains_key(id) && !state.distrusted.contains_key(id);
        if believed && self.scenario.faults.operator == 0 {
            self.fail(format!(
                "the device of h{host} calls it off while it lives, again and again, and is believed"
            ));
        }
    }

    /// A manager wants to remember something.
    pub fn judge_record(&mut self, manager: usize, commit: u64, record: &Record) {
        self.judge_watchdog(manager, record);
        match record {
            Record::FenceIntent { id, host, action, until, automatic, reason, .. } if action != "confirm" => {
                // The wall clock may be set later: what counts is how long it shall last.
                let lasts = until - self.managers[manager].clock.now(self.now).wall.0;
                let until = self.now + u64::try_from(lasts).unwrap_or(0);
                let intent = Intent { commit, host: host.clone(), action: action.clone(), until };
                let attempt = Attempt { host: host.clone(), action: action.clone(), until };
                let facts = &mut self.judge.managers[manager];
                facts.unsynced.push(intent);
                facts.open.insert(*id, attempt);
                if action == "off" && reason.starts_with("manager:") {
                    self.judge_automatic_fence(manager, host, automatic.then_some(*id), reason);
                }
            }
            Record::FenceCall { id, host, until } => {
                let lasts = until - self.managers[manager].clock.now(self.now).wall.0;
                let until = self.now + u64::try_from(lasts).unwrap_or(0);
                let facts = &mut self.judge.managers[manager];
                if let Some(attempt) = facts.open.get_mut(id) {
                    attempt.until = until;
                    let action = attempt.action.clone();
                    facts.unsynced.push(Intent { commit, host: host.clone(), action, until });
                }
            }
            Record::Event(event) => self.tell(format_args!(
                "manager {manager}: {} {} {:?} {}",
                event.event,
                event.object,
                event.host,
                event.comment.as_deref().unwrap_or("")
            )),
            Record::FenceResult { id, .. } => {
                self.judge.managers[manager].open.remove(id);
            }
            Record::Reset { host } => {
                let number = self.number_of(host);
                let facts = &mut self.judge.managers[manager];
                facts.automatic.remove(host);
                facts.false_offs.remove(&number);
            }
            _ => {}
        }
    }

    /// The manager's journal was synced.
    pub fn judge_synced(&mut self, manager: usize, commit: u64) {
        let facts = &mut self.judge.managers[manager];
        while facts.unsynced.first().is_some_and(|intent| intent.commit <= commit) {
            facts.intents.push(facts.unsynced.remove(0));
        }
    }

    fn judge_automatic_fence(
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
            let times = self.judge.managers[manager].automatic.entry(host.clone()).or_default();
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
        self.tell(format_args!("automatic fence of {host}: {reason}"));
        if !self.is_anything_in_service() {
            return self.fail(format!("{host} is fenced although no target is in service: {reason}"));
        }
        if self.is_steady(number) {
            return self.fail(format!("{host} is fenced although nothing went wrong there: {reason}"));
        }
        let facts = &self.judge.managers[manager];
        let heard = |number: usize| facts.heard.get(&number).map(|at| self.now - at);
        // A task that hangs is no reason.
        let mut scripts = self.hosts[number].cgroups.values().filter(|cgroup| cgroup.task.is_none());
        let trouble = self.judge.hosts[number].stop_trouble.is_some()
            || scripts.any(|cgroup| cgroup.timed_out || !cgroup.main)
            || self.scenario.faults.scripts > 0;
        let must = reason.contains("could not be stopped") || reason.contains("does not end");
        // One that came back a moment ago may have been given up just before.
        let beats = facts
            .beating
            .get(&number)
            .is_some_and(|(since, last)| self.now - last < 2 * beat && last - since > detection + 5 * SECOND);
        if beats && first && !(must && trouble) {
            return self.fail(format!("{host} is fenced although its heartbeats arrive: {reason}"));
        }
        let all =
            self.managers[manager].process.as_ref().map_or(0, |process| process.engine.config().hosts.len());
        let visible = (0..self.hosts.len())
            .filter(|number| {
                let off = self.hosts[*number].kernel == Kernel::Off
                    || self.hosts[*number].kernel == Kernel::Booting;
                off || heard(*number).is_some_and(|age| age < detection + 2 * beat + 2 * SECOND)
                    || facts.left.contains(number)
                    || self.judge.deceived.contains(number)
            })
            .count();
        if visible * 2 < all && first {
            self.fail(format!("{host} is fenced while only {visible} of {all} hosts are visible: {reason}"));
        }
    }

    /// A manager calls a fence device.
    pub fn judge_device_call(&mut self, manager: usize, host: &HostId, action: DeviceAction) {
        let word = match action {
            DeviceAction::Off => "off",
            DeviceAction::On => "on",
            _ => return,
        };
        self.report.power_calls += 1;

        let earlier = self.judge.managers[manager]
            .earlier
            .iter()
            .any(|attempt| attempt.host == *host && attempt.until > self.now + SECOND);
        if earlier {
            return self.fail(format!("{host} is powered {word} while an earlier attempt may still act"));
        }
        if !self.managers[manager].manage {
            return self.fail(format!("manager {manager} only observes, but powers {host} {word}"));
        }
        let certain =
            |intent: &Intent| intent.host == *host && intent.action == word && intent.until >= self.now;
        if !self.judge.managers[manager].intents.iter().any(certain) {
            self.fail(format!("{host} is powered {word} without an intent that is certain"));
        }
    }
}
