//! The engine's timers.

use std::collections::BTreeSet;

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::{GroupId, HostId};
use rustc_hash::FxHashMap;

use super::parts::resources::DefinitionId;

/// The purpose of a timer. Each timer has at most one deadline.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Timer {
    /// Reconnect to a host.
    Connect(HostId),
    /// Assess the liveness of a host.
    Host(HostId),
    /// Probe or monitor a resource on a host.
    Monitor(DefinitionId, HostId),
    /// Reconcile a group.
    Group(GroupId),
    /// Continue a power run for a host.
    Power(HostId),
    /// Check a host's fence devices.
    Devices(HostId),
    /// A maintenance period ends.
    Maintenance,
    /// A takeover stops waiting for the hosts that have not registered this manager's epoch.
    Takeover,
    /// A new manager process stops waiting for the hosts that have not registered its epoch.
    Succession,
    /// Store the current wall-clock time, if a stored deadline is pending. The next manager process resumes
    /// from the stored time.
    Clock,
    /// Advance the running jobs.
    Jobs,
    /// Read the NIDs of hosts and targets.
    ServiceNodes,
    /// A call to an HSM daemon is due, or a drain has run out of time.
    Hsm,
    /// Check the multi-mount protection of the disks on a host.
    Protection(HostId),
}

/// The deadlines of all timers that are set.
#[derive(Debug, Default)]
pub(super) struct Timers {
    queue: BTreeSet<(Mono, Timer)>,
    at: FxHashMap<Timer, Mono>,
}

impl Timers {
    /// Sets a timer, replacing its previous deadline.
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

    /// Sets a timer, unless it already has an earlier deadline.
    pub(super) fn set_if_earlier(&mut self, timer: Timer, at: Mono) {
        if self.at.get(&timer).is_none_or(|earlier| at < *earlier) {
            self.set(timer, at);
        }
    }

    pub(super) fn is_set(&self, timer: &Timer) -> bool {
        self.at.contains_key(timer)
    }

    pub(super) fn cancel(&mut self, timer: &Timer) {
        if let Some(at) = self.at.remove(timer) {
            self.queue.remove(&(at, timer.clone()));
        }
    }

    /// Returns the earliest deadline, or `Mono::MAX` if no timer is set.
    pub(super) fn next(&self) -> Mono {
        self.queue.first().map_or(Mono::MAX, |(at, _)| *at)
    }

    /// Removes and returns one expired timer.
    pub(super) fn pop_due(&mut self, now: Mono) -> Option<Timer> {
        if self.next() > now {
            return None;
        }
        let (_, timer) = self.queue.pop_first()?;
        self.at.remove(&timer);
        Some(timer)
    }
}
