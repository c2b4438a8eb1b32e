//! Servers that are shut down in order: their agents say so. What is there is stopped, then they may go. A target that was
//! seen stopped on such a server needs no proof that it has no power: its agent has promised to start nothing any more.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::protocol::ToAgent;

use super::event::Effect;
use super::knowledge::{Known, SubjectId};
use super::machine::Engine;
use super::timers::Timer;

/// A server that is being shut down, and falls silent without a word, is not powered off before this time.
const SHUTDOWN: Duration = Duration::from_secs(120);
/// How long one that was shut down may take to boot, once its kernel answers again.
const BOOT: Duration = Duration::from_secs(600);

/// How far the shutdown of a host is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Departure {
    /// When its agent said so.
    since: Mono,
    stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Its groups are being stopped.
    Leaving,
    /// It was told that it may go.
    Released,
    /// It has promised to start nothing any more.
    Left,
    /// The same, and its kernel is silent: the next answer is that of another boot.
    Silent,
}

impl Departure {
    pub(super) fn has_left(&self) -> bool {
        matches!(self.stage, Stage::Left | Stage::Silent)
    }
}

impl Known {
    /// It was looked at since then, and is stopped.
    fn was_seen_stopped(&self, since: Mono) -> bool {
        self.is_quiet() && self.is_stopped() && self.asked >= since
    }
}

impl Engine {
    /// The agent of a host says that its machine goes down.
    pub(super) fn host_leaves(&mut self, now: Now, id: &HostId) {
        let Some(host) = self.hosts.get_mut(id) else { return };
        host.departure = Some(Departure { since: now.mono, stage: Stage::Leaving });
        self.departing.insert(id.clone());
        self.record_joined(id, None);
        let comment = "it is being shut down: what runs there is stopped first".to_owned();
        self.note(now, "leaving", id.as_str(), None, Some(comment));
        self.judge_host(now, id);
        self.touch_groups_of(id);
    }

    /// Hosts that are shut down may go when nothing of theirs runs there any more.
    pub(super) fn release_hosts(&mut self, now: Now) {
        for id in self.departing.clone() {
            let Some(host) = self.hosts.get(&id) else {
                self.departing.remove(&id);
                continue;
            };
            let Some(departure) = host.departure.filter(|departure| departure.stage == Stage::Leaving) else {
                continue;
            };
            let (Some(link), true) = (host.link(), host.is_up()) else { continue };
            let ours = |subject: SubjectId| {
                self.acts() && self.group_of(subject).is_some_and(|group| self.is_managed(&group))
            };
            let there =
                self.subjects.iter().filter_map(|(subject, entry)| Some((*subject, entry.on.get(&id)?)));
            let left: Vec<(SubjectId, bool)> = there
                .filter(|(subject, known)| !known.was_seen_stopped(departure.since) && ours(*subject))
                .map(|(subject, known)| (subject, known.is_quiet() && known.asked < departure.since))
                .collect();
            if left.is_empty() {
                if let Some(departure) = self.hosts.get_mut(&id).and_then(|host| host.departure.as_mut()) {
                    departure.stage = Stage::Released;
                }
                self.record_watchdog(&id, None);
                self.effect(Effect::Send { link, message: ToAgent::Leave });
            }
            for (subject, _) in left.into_iter().filter(|(_, to_look)| *to_look) {
                self.look(now, subject, &id);
            }
        }
    }

    /// The agent of a host has promised to start nothing any more.
    pub(super) fn host_left(&mut self, now: Now, id: &HostId) {
        let departure = self.hosts.get_mut(id).and_then(|host| host.departure.as_mut());
        let Some(departure) = departure.filter(|departure| departure.stage == Stage::Released) else {
            return;
        };
        departure.stage = Stage::Left;
        let since = departure.since;
        for known in self.subjects.values_mut().filter_map(|subject| subject.on.get_mut(id)) {
            known.left_stopped = known.was_seen_stopped(since);
        }
        let comment = "it was shut down, with nothing left there".to_owned();
        self.note(now, "left", id.as_str(), None, Some(comment));
        self.lose_link(now, id, "it was shut down");
        self.judge_host(now, id);
    }

    /// A host is heard again: what held for its shutdown is over.
    pub(super) fn host_returns(&mut self, id: &HostId) {
        let Some(host) = self.hosts.get_mut(id) else { return };
        if host.departure.take().is_some() {
            self.departing.remove(id);
            for known in self.subjects.values_mut().filter_map(|subject| subject.on.get_mut(id)) {
                known.left_stopped = false;
            }
            self.touch_groups_of(id);
        }
    }

    /// The kernel of a host that was shut down answers, or does not. Whoever answers after a silence has booted.
    pub(super) fn heard_of_departed(&mut self, now: Now, id: &HostId, answers: bool) {
        let Some(host) = self.hosts.get_mut(id) else { return };
        match &mut host.departure {
            Some(departure) if departure.stage == Stage::Left && !answers => departure.stage = Stage::Silent,
            Some(departure) if departure.stage == Stage::Silent && answers => {
                host.booting = Some(now.mono + BOOT);
                self.host_returns(id);
            }
            _ => {}
        }
    }

    /// A group waits for the host that it ran on and that was shut down, where that is wanted.
    pub(super) fn awaits_return(&mut self, now: Now, group: &Group, waits: &mut Vec<String>) -> bool {
        let place = self.groups.get(&group.id).and_then(|entry| entry.place.clone());
        let Some(host) = place else { return false };
        let Some(departure) = self.hosts.get(&host).and_then(|host| host.departure) else { return false };
        let until = departure.since + self.config.settings.shutdown_wait;
        if now.mono >= until {
            return false;
        }
        let seconds = until.since(now.mono).as_secs_f64().ceil();
        waits.push(format!("waits for {host}, which was shut down, for another {seconds:.0} s"));
        self.timers.by(Timer::Group(group.id.clone()), until);
        true
    }

    /// Until when a host that is being shut down is not powered off.
    pub(super) fn shuts_down_until(&self, id: &HostId) -> Option<Mono> {
        Some(self.hosts.get(id)?.departure?.since + SHUTDOWN)
    }
}
