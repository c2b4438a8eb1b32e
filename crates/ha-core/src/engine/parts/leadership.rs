//! This manager's identity, its authority to act, and the hosts that it must hear from before it starts a
//! resource.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::{BootId, Epoch, HostId, ManagerId, ManagerRun};
use coordinatool_ha_model::config::Settings;

use crate::engine::event::{LostState, Start};

/// The progress of `ctool ha takeover`.
///
/// In a takeover, this manager sends the takeover flag to each host exactly once. Otherwise two managers
/// could take over from each other forever.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Takeover {
    Inactive,
    /// These hosts have not reported what the other manager started there, so every start is blocked.
    BlockingStarts(BTreeSet<HostId>),
    /// These hosts did not answer in time. Starts proceed, because one dead host must not keep all groups
    /// down.
    TimedOut(BTreeSet<HostId>),
}

/// The identity, mode and takeover state of this manager process.
#[derive(Debug)]
pub(crate) struct Leadership {
    manager: ManagerId,
    /// Set if this process was detached from etcd: the manager id that it had before. The managers that still
    /// use etcd keep that id.
    detached_from: Option<ManagerId>,
    run: ManagerRun,
    manage: bool,
    manage_by_default: bool,
    lost: LostState,
    /// The epoch of another manager that has taken over.
    superseded: Option<Epoch>,
    takeover: Takeover,
    started_at: Mono,
    started_at_wall: i64,
    clock: Now,
    /// The hosts whose agents have not reported to this manager process yet. Each agent reports its
    /// resources, and the number of the last batch of records that a leader has announced to it. The set is
    /// cleared after `detection_time`.
    unheard: BTreeSet<HostId>,
    /// Hosts that were up under the previous manager and have not been reached yet, with their boot ids.
    expected: BTreeMap<HostId, BootId>,
    /// A host in `expected` has not rebooted since the previous manager saw it. So the site kept its power,
    /// and the other expected hosts that do not respond are lost rather than booting.
    site_stayed_up: bool,
}

/// Read-only accessors.
impl Leadership {
    pub(crate) fn manager(&self) -> ManagerId {
        self.manager
    }

    pub(crate) fn detached_from(&self) -> Option<ManagerId> {
        self.detached_from
    }

    pub(crate) fn run(&self) -> ManagerRun {
        self.run
    }

    /// False in observe mode.
    pub(crate) fn manages(&self) -> bool {
        self.manage
    }

    /// The mode that applies if the configuration sets none.
    pub(crate) fn manages_by_default(&self) -> bool {
        self.manage_by_default
    }

    pub(crate) fn lost_state(&self) -> &LostState {
        &self.lost
    }

    /// The epoch of another manager that has taken over.
    pub(crate) fn superseded(&self) -> Option<Epoch> {
        self.superseded
    }

    /// Returns the start time of this manager process, plus the total time for which the process was stalled.
    pub(crate) fn started_at(&self) -> Mono {
        self.started_at
    }

    /// Returns the wall-clock start time of this manager process, for display.
    pub(crate) fn started_at_wall(&self) -> i64 {
        self.started_at_wall
    }

    /// When the wall clock was last recorded.
    pub(crate) fn clock(&self) -> Now {
        self.clock
    }

    /// Returns true if the next epoch registration with a host may replace another manager.
    pub(crate) fn is_taking_over(&self, host: &HostId) -> bool {
        match &self.takeover {
            Takeover::Inactive => false,
            Takeover::BlockingStarts(hosts) | Takeover::TimedOut(hosts) => hosts.contains(host),
        }
    }

    /// Returns the first host whose epoch registration a takeover is still waiting for.
    pub(crate) fn awaited_by_takeover(&self) -> Option<&HostId> {
        match &self.takeover {
            Takeover::BlockingStarts(hosts) => hosts.first(),
            Takeover::Inactive | Takeover::TimedOut(_) => None,
        }
    }

    /// Returns the first host that has not registered the epoch of this new manager process yet. The process
    /// waits for at most `detection_time`; after that, the result is always `None`.
    pub(crate) fn awaited_by_succession(&self) -> Option<&HostId> {
        self.unheard.first()
    }

    /// Returns true if a host that has not been reached gets no time to boot, because the site kept its
    /// power.
    pub(crate) fn must_answer(&self, host: &HostId) -> bool {
        self.site_stayed_up && self.expected.contains_key(host)
    }

    pub(crate) fn site_stayed_up(&self) -> bool {
        self.site_stayed_up
    }
}

/// State transitions.
impl Leadership {
    pub(crate) fn new(now: Now, start: &Start) -> Self {
        Self {
            manager: start.state.manager.unwrap_or(start.new_manager),
            detached_from: None,
            run: start.run,
            manage: start.config.settings.manage.unwrap_or(start.manage),
            manage_by_default: start.manage,
            lost: start.lost.clone(),
            superseded: None,
            takeover: Takeover::Inactive,
            started_at: now.mono,
            started_at_wall: now.wall.0,
            clock: now,
            unheard: BTreeSet::new(),
            expected: BTreeMap::new(),
            site_stayed_up: false,
        }
    }

    /// Gives this manager a new id, because it continues without etcd from a copy of the state in etcd.
    pub(crate) fn detach(&mut self, identity: ManagerId) {
        self.detached_from = Some(self.manager);
        self.manager = identity;
        self.lost = LostState::Absent;
    }

    pub(crate) fn configure(&mut self, settings: &Settings) {
        self.manage = settings.manage.unwrap_or(self.manage_by_default);
    }

    /// Stops acting because another manager leads, and ends any takeover. Returns false if that was already
    /// known.
    pub(crate) fn supersede(&mut self, epoch: Epoch) -> bool {
        self.takeover = Takeover::Inactive;
        let is_new = self.superseded.is_none();
        self.superseded.get_or_insert(epoch);
        is_new
    }

    /// Begins a takeover of the `unregistered` hosts, which an operator has confirmed.
    pub(crate) fn begin_takeover(&mut self, unregistered: BTreeSet<HostId>) {
        self.superseded = None;
        self.takeover =
            if unregistered.is_empty() { Takeover::Inactive } else { Takeover::BlockingStarts(unregistered) };
    }

    pub(crate) fn time_out_takeover(&mut self) {
        if let Takeover::BlockingStarts(hosts) = &mut self.takeover {
            self.takeover = Takeover::TimedOut(std::mem::take(hosts));
        }
    }

    /// Stops the takeover from waiting for a host, because the host has registered this manager's epoch.
    /// Returns true if that completes the takeover.
    pub(crate) fn remove_host_from_takeover(&mut self, host: &HostId) -> bool {
        let (Takeover::BlockingStarts(hosts) | Takeover::TimedOut(hosts)) = &mut self.takeover else {
            return false;
        };
        let is_complete = hosts.remove(host) && hosts.is_empty();
        if is_complete {
            self.takeover = Takeover::Inactive;
        }
        is_complete
    }

    pub(crate) fn begin_succession(&mut self, hosts: BTreeSet<HostId>, expected: BTreeMap<HostId, BootId>) {
        self.unheard = hosts;
        self.expected = expected;
    }

    pub(crate) fn time_out_succession(&mut self) {
        self.unheard.clear();
    }

    /// Stops waiting for a host, because it has registered the epoch of this new manager. Returns true if it
    /// was the last awaited host.
    pub(crate) fn hear_from(&mut self, host: &HostId) -> bool {
        self.unheard.remove(host) && self.unheard.is_empty()
    }

    /// Compares the boot id of a registered host with its boot id under the previous manager, and updates
    /// `site_stayed_up`. Returns the hosts that were up under the previous manager and have not been reached
    /// yet. Returns no hosts if `site_stayed_up` was already set.
    pub(crate) fn compare_boot(&mut self, host: &HostId, boot: &BootId) -> BTreeMap<HostId, BootId> {
        let before = self.expected.remove(host);
        if self.site_stayed_up {
            return BTreeMap::new();
        }
        self.site_stayed_up = before.as_ref() == Some(boot);
        self.expected.clone()
    }

    /// Discards the list of expected hosts, which is unreliable after etcd has lost data.
    pub(crate) fn forget_expected_hosts(&mut self) {
        self.expected.clear();
    }

    pub(crate) fn clock_recorded(&mut self, now: Now) {
        self.clock = now;
    }

    pub(crate) fn manager_paused(&mut self, length: Duration) {
        self.started_at += length;
    }
}
