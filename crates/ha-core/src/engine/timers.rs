//! What the engine wants to be woken up for.

use std::collections::BTreeSet;

use coordinatool_base::time::Mono;
use coordinatool_ha_model::ids::{GroupId, HostId};
use rustc_hash::FxHashMap;

use super::parts::resources::SubjectId;

/// A reason to wake up. Each has one deadline at most.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Timer {
    /// Dial a host again.
    Dial(HostId),
    /// Look whether a host is still alive.
    Host(HostId),
    /// Look at a resource on a host.
    Monitor(SubjectId, HostId),
    /// Look at a group again.
    Group(GroupId),
    /// Go on with a change of a host's power.
    Power(HostId),
    /// Ask a host's fence devices whether they work.
    Devices(HostId),
    /// A maintenance ends.
    Maintenance,
    /// A takeover stops waiting for hosts that have not been sealed.
    Takeover,
    /// A new run stops waiting for hosts that have not been sealed.
    Succession,
    /// Record the time, if something waits for it.
    Clock,
    /// Look at jobs.
    Jobs,
    /// Read the NIDs of hosts and targets.
    ServiceNodes,
}

/// All deadlines.
#[derive(Debug, Default)]
pub(super) struct Timers {
    queue: BTreeSet<(Mono, Timer)>,
    at: FxHashMap<Timer, Mono>,
}

impl Timers {
    /// Sets a deadline, in place of the one there was.
    pub(super) fn set(&mut self, timer: Timer, at: Mono) {
        match self.at.insert(timer.clone(), at) {
            Some(before) if before == at => return,
            Some(before) => {
                self.queue.remove(&(before, timer.clone()));
            }
            None => {}
        }
        self.queue.insert((at, timer));
    }

    /// Sets a deadline unless an earlier one is there.
    pub(super) fn by(&mut self, timer: Timer, at: Mono) {
        if self.at.get(&timer).is_none_or(|earlier| at < *earlier) {
            self.set(timer, at);
        }
    }

    /// Whether there is a deadline.
    pub(super) fn is_set(&self, timer: &Timer) -> bool {
        self.at.contains_key(timer)
    }

    pub(super) fn cancel(&mut self, timer: &Timer) {
        if let Some(at) = self.at.remove(timer) {
            self.queue.remove(&(at, timer.clone()));
        }
    }

    /// The first deadline.
    pub(super) fn next(&self) -> Mono {
        self.queue.first().map_or(Mono::MAX, |(at, _)| *at)
    }

    /// Takes a deadline that is over.
    pub(super) fn due(&mut self, now: Mono) -> Option<Timer> {
        if self.next() > now {
            return None;
        }
        let (_, timer) = self.queue.pop_first()?;
        self.at.remove(&timer);
        Some(timer)
    }
}
