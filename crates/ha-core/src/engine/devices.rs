//! Fence devices are tried before they are needed: do they work, and is the right machine behind them?

use std::collections::BTreeMap;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer, same_machine};
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::state::Record;

use super::event::Effect;
use super::machine::{Caller, Engine};
use super::monitors::{next_in_cycle, spread};
use super::timers::Timer;

/// Which device of a host: its level, and its number in that.
type Place = (usize, usize);

/// What the checks of a host's devices found.
#[derive(Debug, Default)]
pub(super) struct DeviceCheck {
    /// What is wrong with each device, in words.
    pub(super) wrong: BTreeMap<Place, String>,
    /// Devices that call the host off, which is connected: since when.
    pub(super) off: BTreeMap<Place, Mono>,
}

impl Engine {
    pub(super) fn schedule_devices(&mut self, now: Now, host: &HostId) {
        let interval = self.config.settings.fence_monitor_interval;
        let timer = Timer::Devices(host.clone());
        let needed = !interval.is_zero() && self.hosts.get(host).is_some_and(|host| host.can_be_fenced());
        if !needed {
            self.timers.cancel(&timer);
            self.checks.remove(host);
        } else if !self.timers.is_set(&timer) {
            // The first time soon, so that a wrong password is found at once.
            let first = spread(host.as_str(), interval.min(std::time::Duration::from_secs(10)));
            self.timers.set(timer, now.mono + first);
        }
    }

    /// Asks every device of a host whether it works: while the host lives, by what it says of it. A wrong name or plug, a
    /// device that calls everything off (`fence_virtd` does so with names that it does not know) is seen only then.
    pub(super) fn check_devices(&mut self, now: Now, host: &HostId) {
        let interval = self.config.settings.fence_monitor_interval;
        let next = next_in_cycle(now.mono, interval, spread(host.as_str(), interval));
        self.timers.set(Timer::Devices(host.clone()), next);
        if self.power.contains_key(host) {
            return;
        }
        let lives = self.hosts.get(host).is_some_and(|host| host.is_up());
        let action = if lives { DeviceAction::Status } else { DeviceAction::Monitor };
        self.call_each(host, action, Caller::Check);
    }

    /// A host was heard: levels whose devices had all called it off prove nothing.
    pub(super) fn contradict_devices(&mut self, now: Now, host: &HostId) {
        let Some(check) = self.checks.get_mut(host).filter(|check| !check.off.is_empty()) else { return };
        // What arrives right then may have been under way.
        let tolerance = self.config.settings.heartbeat_interval;
        if check.off.values().any(|told| now.mono <= *told + tolerance) {
            return;
        }
        let off = std::mem::take(&mut check.off);
        let Some(config) = self.hosts.get(host).and_then(|host| host.config.clone()) else { return };
        for (level, devices) in config.fencing.iter().enumerate() {
            let all = (0..devices.devices.len()).all(|device| off.contains_key(&(level, device)));
            let known = self.state.distrusted_devices.get(host);
            let Some(device) = devices
                .devices
                .first()
                .filter(|device| all && !known.is_some_and(|devices| devices.contains_key(&device.name)))
            else {
                continue;
            };
            let why = format!(
                "{} calls it off although it lives: is it the right plug, or name? It is not used",
                device.name
            );
            let (device, comment) = (Some(device.name.clone()), Some(why.clone()));
            self.record(Record::Distrusted { host: host.clone(), device, why: why.clone() });
            self.note(now, "fence_device", host.as_str(), None, comment);
            if self.levels(host).is_empty() {
                self.distrust(now, host, why);
            }
        }
    }

    /// Asks every device of a host that joined which machine is behind it.
    pub(super) fn identify_machine(&mut self, host: &HostId) {
        let known = self
            .hosts
            .get(host)
            .and_then(|host| host.agent.as_ref())
            .is_some_and(|agent| agent.system_uuid.is_some());
        if known {
            self.call_each(host, DeviceAction::Identify, Caller::Identify);
        }
    }

    fn call_each(&mut self, host: &HostId, action: DeviceAction, caller: fn(HostId, usize, usize) -> Caller) {
        let Some(config) = self.hosts.get(host).and_then(|host| host.config.clone()) else { return };
        for (level, devices) in config.fencing.iter().enumerate() {
            for (number, device) in devices.devices.iter().enumerate() {
                let call = self.new_call(caller(host.clone(), level, number));
                let (device, timeout) = (device.clone(), device.timeout);
                self.effect(Effect::CallDevice { call, host: host.clone(), device, action, timeout });
            }
        }
    }

    fn device_name(&self, host: &HostId, (level, device): Place) -> String {
        let config = self.hosts.get(host).and_then(|host| host.config.as_ref());
        let device = config.and_then(|config| config.fencing.get(level)?.devices.get(device));
        device.map_or_else(|| "a fence device".to_owned(), |device| device.name.clone())
    }

    pub(super) fn device_checked(&mut self, now: Now, host: &HostId, place: Place, answer: &DeviceAnswer) {
        let name = self.device_name(host, place);
        let lives = self.hosts.get(host).is_some_and(|host| host.is_up());
        if let Some(entry) = self.hosts.get_mut(host).filter(|_| lives && *answer == DeviceAnswer::On) {
            entry.power = Some(("on".to_owned(), now.wall));
        }
        let check = self.checks.entry(host.clone()).or_default();
        if lives && matches!(answer, DeviceAnswer::Off | DeviceAnswer::OffWithoutWord) {
            check.off.insert(place, now.mono);
        } else {
            check.off.remove(&place);
        }
        let wrong = match answer {
            DeviceAnswer::Failed(why) => Some(format!("{name} does not work: {why}")),
            DeviceAnswer::TimedOut => Some(format!("{name} does not answer")),
            _ => None,
        };
        let was = match &wrong {
            Some(wrong) => check.wrong.insert(place, wrong.clone()),
            None => check.wrong.remove(&place),
        };
        if was.is_some() != wrong.is_some() {
            let text = wrong.unwrap_or_else(|| format!("{name} works again"));
            self.note(now, "fence_device", host.as_str(), None, Some(text));
        }
    }

    pub(super) fn machine_identified(
        &mut self,
        now: Now,
        host: &HostId,
        place: Place,
        answer: &DeviceAnswer,
    ) {
        let DeviceAnswer::Uuid(uuid) = answer else { return };
        let name = self.device_name(host, place);
        let Some(entry) = self.hosts.get_mut(host) else { return };
        let Some(own) = entry.agent.as_ref().and_then(|agent| agent.system_uuid.as_deref()) else { return };
        if same_machine(own, uuid) == Some(false) {
            let text =
                format!("{name} belongs to another machine: its UUID is {uuid}, that of {host} is {own}");
            self.distrust(now, host, text);
        }
    }
}
