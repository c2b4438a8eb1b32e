//! What a manager owes its successor where several share etcd, and what it makes of what its predecessor has left.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_base::time::Now;
use coordinatool_ha_model::ids::{BootId, HostId, ManagerId};
use coordinatool_ha_model::protocol::Welcome;
use coordinatool_ha_model::state::{Position, Record};

use super::event::LostState;
use super::machine::Engine;
use super::timers::Timer;

/// The first time of a run.
#[derive(Debug, Default)]
pub(super) struct Succession {
    /// Hosts that have not told yet what they run and which batch they have seen, for one detection time.
    unheard: BTreeSet<HostId>,
    /// Hosts that ran under the predecessor and were not reached yet, with their boots.
    expected: BTreeMap<HostId, BootId>,
    /// One of them is still in that boot. So the site has not lost its power, and the others do not boot but are lost.
    site_stayed_up: bool,
}

impl Succession {
    pub(super) fn awaited(&self) -> Option<&HostId> {
        self.unheard.first()
    }

    pub(super) fn must_answer(&self, host: &HostId) -> bool {
        self.site_stayed_up && self.expected.contains_key(host)
    }
}

impl Engine {
    pub(super) fn uses_etcd(&self) -> bool {
        self.config.settings.etcd.is_some()
    }

    /// Whether it has lost every host that it had reached, and no device calls one off: a standby may be better placed.
    pub fn is_cut_off(&self, now: Now) -> bool {
        let mut reached = self.hosts.values().filter(|host| host.seen).peekable();
        let long_ago = |lost| now.mono.since(lost) >= self.config.settings.detection_time;
        reached.peek().is_some()
            && reached.all(|host| host.unanswered && host.off.is_none() && host.lost_at.is_some_and(long_ago))
    }

    /// A copy of etcd's state that is used without etcd belongs to another manager: agents never obey both.
    pub(super) fn detach_copy(&mut self, identity: ManagerId) {
        if let Some(last) = self.state.lineage.last().filter(|_| !self.uses_etcd() && !self.state.detached) {
            (self.manager, self.lost) = (identity, LostState::Absent);
            self.begin_epoch(self.state.epoch);
            let position = Position { batch: last.batch.saturating_add(1), run: self.run };
            self.record(Record::Batch { position, detached: true });
        }
    }

    pub(super) fn begin_succession(&mut self, now: Now) {
        self.succession.unheard = self.hosts.keys().cloned().collect();
        self.succession.expected = self.state.joined.clone();
        self.timers.set(Timer::Succession, now.mono + self.config.settings.detection_time);
        self.record_configuration();
    }

    /// Hosts have had their time to answer.
    pub(super) fn end_succession(&mut self) {
        self.succession.unheard.clear();
        // Only now is enough known to tell how far they are.
        self.goals.extend(self.state.goals.clone());
        self.touch_all();
    }

    pub(super) fn record_configuration(&mut self) {
        if self.state.configuration != self.config.source {
            self.record(Record::Configuration { text: self.config.source.clone() });
        }
    }

    /// A host is sealed.
    pub(super) fn host_joined(&mut self, now: Now, id: &HostId) {
        if self.succession.unheard.remove(id) && self.succession.unheard.is_empty() {
            self.touch_all();
        }
        let agent = self.hosts.get(id).and_then(|host| host.agent.as_ref());
        let Some(boot) = agent.filter(|_| self.uses_etcd()).map(|agent| agent.boot.clone()) else { return };
        let before = self.succession.expected.remove(id);
        if !self.succession.site_stayed_up {
            self.succession.site_stayed_up = before.as_ref() == Some(&boot);
            for (other, boot) in self.succession.expected.clone() {
                self.record_joined(&other, self.succession.site_stayed_up.then_some(boot));
                if self.succession.site_stayed_up {
                    self.judge_host(now, &other);
                }
            }
        }
        self.record_joined(id, Some(boot));
    }

    pub(super) fn record_joined(&mut self, host: &HostId, boot: Option<BootId>) {
        if self.state.joined.get(host) != boot.as_ref() {
            self.record(Record::Joined { host: host.clone(), boot });
        }
    }

    /// Holds everything if an agent has seen what etcd has not.
    pub(super) fn compare_batches(&mut self, now: Now, id: &HostId, welcome: &Welcome) {
        let Some(run) = welcome.sealed_by.filter(|run| self.uses_etcd() && *run != self.run) else { return };
        let position = Position { batch: welcome.batch.unwrap_or(0), run };
        // Older agents tell their epoch alone.
        let is_ahead = welcome.obeys == Some(self.manager)
            && (welcome.sealed >= self.state.epoch
                || (welcome.batch.is_some() && !self.state.lineage.contains(position)));
        if !is_ahead || self.state.missing.contains(position) {
            return;
        }
        let why = format!(
            "the agent of {id} has seen records that it lacks (epoch {}, batch {})",
            welcome.sealed, position.batch
        );
        self.record(Record::WentBack { why: why.clone(), missing: Some(position) });
        self.note(now, "went_back", "cluster", Some(id), Some(why));
        self.succession.expected.clear();
        for other in self.hosts.keys().cloned().collect::<Vec<_>>() {
            if self.hosts.get_mut(&other).and_then(|host| host.off.take_if(|off| off.stands)).is_some() {
                self.judge_host(now, &other);
            }
        }
        self.touch_all();
    }
}
