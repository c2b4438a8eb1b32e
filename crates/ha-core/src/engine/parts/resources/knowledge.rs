//! The last known state of each resource definition on each host, and the age of that information.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinatool_base::time::{Mono, Wall};
use coordinatool_ha_api::ids::{HostId, Identity, OperationId};
use coordinatool_ha_api::ocf::{Monitored, Recovery};
use coordinatool_ha_model::process::group_of;
use coordinatool_ha_model::protocol::{Action, ResourceSpec};
use coordinatool_ha_model::storage::StorageName;

/// After this many failed stops of a resource on a host, the manager sends no further stop.
pub(crate) const MAX_FAILED_STOPS: u32 = 2;

/// Identifies one definition of a resource. Changing a resource's parameters creates a new definition. The
/// old one is kept until it is proven stopped on every host where it may be active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct DefinitionId(pub u32);

/// One definition of a resource, with its state on each candidate host.
#[derive(Debug, Clone)]
pub(crate) struct Definition {
    pub spec: Arc<ResourceSpec>,
    pub identity: Identity,
    /// Other definitions that are the same resource according to the `unique` parameters or the block device.
    pub aliases: BTreeSet<DefinitionId>,
    pub storage: Option<StorageName>,
    /// The hosts on which the last probe has not found the target's block device.
    pub hosts_without_device: BTreeSet<HostId>,
    /// The hosts on which the last probe has found the target's mount point missing or occupied.
    pub hosts_without_mountpoint: BTreeSet<HostId>,
    /// The `serial` of the target in `ha.d`.
    pub configured_serial: Option<String>,
    /// The serial of the target's block device, as a probe or start has last read it on each host.
    pub serials: BTreeMap<HostId, String>,
    /// Other definitions that may use the same storage as this one ([`crate::engine::same_storage`]). In each
    /// such pair, one definition is no longer configured.
    pub same_storage: BTreeSet<DefinitionId>,
    /// True if the storage name means different devices on different hosts. Another definition with the same
    /// identity may then use a different device.
    pub has_scoped_storage: bool,
    /// The active configuration contains this definition.
    pub is_configured: bool,
    /// The candidate hosts, from the active configuration or an earlier one. The values are boxed because a
    /// `BTreeMap` node has space for eleven entries, and most resources have two.
    pub candidates: BTreeMap<HostId, Box<StateOnHost>>,
    /// When a start first needed proofs. Only probes sent at this time or later count.
    pub proofs_since: Option<Mono>,
}

/// The last known state of a definition on one host.
#[derive(Debug, Clone, Default)]
pub(crate) struct StateOnHost {
    pub state: ObservedState,
    /// When the operation that reported `state` was sent.
    pub requested_at: Mono,
    /// When the result of that operation arrived.
    pub received_at: Mono,
    /// The resource agent's message, shown in the status.
    pub comment: Option<Arc<str>>,
    /// When the resource entered this state.
    pub since: Wall,
    /// The operation that is awaiting its result. There is at most one.
    pub pending: Option<(OperationId, Action)>,
    /// Set when the group becomes managed again. Cleared when the host answers a probe that was sent after
    /// that moment.
    pub reprobe: Option<Reprobe>,
    /// Operations from any manager that still have processes, each with its deadline.
    pub unfinished: BTreeMap<OperationId, Mono>,
    /// The resource was seen stopped during the host's shutdown. It cannot start there before the host
    /// responds again.
    pub stopped_in_shutdown: bool,
    /// An earlier manager process saw the resource stopped during the host's shutdown. If this flag is set,
    /// `stopped_in_shutdown` is set too as soon as the resource is seen running on another host
    /// ([`crate::engine::absent_hosts`]).
    pub stopped_in_stored_shutdown: bool,
    /// The resource was active according to the latest information. This is kept when the host is lost.
    pub was_last_active: bool,
    /// The resource was started or seen running, and no stop has succeeded since. A "not running" result is
    /// then no proof: `lustre/Lustre` and `heartbeat/ZFS` also return it for some active resources (a device
    /// under another name, a faulted pool).
    pub needs_stop: bool,
    /// How many probes have reported "not running" since the resource last ran. A single report may be wrong.
    pub not_running_reports: u32,
    /// How many consecutive monitors have failed while the resource still counts as running.
    pub failed_monitors: u32,
    /// Set while the agent refuses to stop the resource.
    pub stop_refused: Option<RefusedStop>,
    /// A stop reported success, and no probe has checked it yet.
    pub has_unverified_stop: bool,
    /// How many stops have failed so far.
    pub failed_stops: u32,
    /// When the first and the last stop of the latest series of failed stops were sent.
    pub failed_stop_times: (Mono, Mono),
    pub cleanup: Cleanup,
    /// The monitor interval that the resource agent's metadata recommends, in milliseconds.
    pub advised_interval_ms: Option<u64>,
    /// True if the host is no longer a current candidate: the configuration no longer lists it for this
    /// definition, or a floating group has chosen another host.
    pub is_former_candidate: bool,
}

/// The progress of the probe that shows whether an operator has started or stopped a resource manually.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reprobe {
    /// The probe has not been sent yet. Any probe or monitor that is pending now was sent earlier, and may
    /// have run before the manual change.
    NotSent,
    Sent,
}

/// The progress of a cleanup: the single stop that precedes a start on a host where the probe fails, and where
/// the resource was not active. Its failure is no reason to fence the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Cleanup {
    #[default]
    NotTried,
    Sent,
    Succeeded,
    Failed,
}

/// A stop that the agent refused to execute: the reason, the time of the first refusal, and the time of the
/// next attempt.
#[derive(Debug, Clone)]
pub(crate) struct RefusedStop {
    pub why: Arc<str>,
    pub since: Mono,
    pub retry_at: Mono,
}

/// The state of a resource on a host, as last observed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum ObservedState {
    #[default]
    Unknown,
    Running {
        degraded: bool,
    },
    Stopped,
    NotInstalled,
    Failed(Recovery),
}

impl From<Monitored> for ObservedState {
    fn from(monitored: Monitored) -> Self {
        match monitored {
            Monitored::Running { degraded, .. } => Self::Running { degraded },
            Monitored::Stopped => Self::Stopped,
            Monitored::NotInstalled => Self::NotInstalled,
            Monitored::Failed(recovery) => Self::Failed(recovery),
        }
    }
}

impl StateOnHost {
    pub(super) fn on_configured_host() -> Box<Self> {
        Box::default()
    }

    pub(super) fn on_former_host() -> Box<Self> {
        Box::new(Self { is_former_candidate: true, ..Self::default() })
    }

    /// Resets the state to unknown, because the host is disconnected or powered off.
    pub(super) fn forget(&mut self, now: Wall) {
        if self.state != ObservedState::Unknown {
            self.since = now;
        }
        self.state = ObservedState::Unknown;
        self.comment = None;
        self.pending = None;
        self.unfinished.clear();
        self.failed_stops = 0;
        self.has_unverified_stop = false;
        self.cleanup = Cleanup::NotTried;
        // The agent tracks which resources it started, and reports with the next probe whether this resource
        // still needs a stop.
        self.needs_stop = false;
        self.not_running_reports = 0;
        self.failed_monitors = 0;
        self.stop_refused = None;
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.state, ObservedState::Running { .. })
    }

    /// Returns true if the resource was reported as not running, and does not need a stop.
    pub(crate) fn is_stopped(&self) -> bool {
        self.is_reported_not_running() && !self.needs_stop
    }

    /// Returns true if the last probe reported "not running" or "not installed".
    pub(crate) fn is_reported_not_running(&self) -> bool {
        matches!(self.state, ObservedState::Stopped | ObservedState::NotInstalled)
    }

    /// Returns true if a probe sent at `since` or later found the resource stopped, and no operation on it
    /// has begun since.
    pub(crate) fn was_seen_stopped(&self, since: Mono) -> bool {
        !self.has_operation() && self.is_stopped() && self.requested_at >= since
    }

    /// Returns true if there is any indication that the resource is active on this host.
    pub(crate) fn may_be_active(&self) -> bool {
        self.is_running_or_changing() || self.was_last_active || self.is_failed() || self.needs_stop
    }

    /// Returns true if a started resource was repeatedly reported as not running. It must still be stopped to
    /// be certain.
    pub(crate) fn has_died(&self) -> bool {
        self.is_reported_not_running() && self.needs_stop && self.not_running_reports > 1
    }

    pub(crate) fn is_failed(&self) -> bool {
        matches!(self.state, ObservedState::Failed(_))
    }

    /// Returns true if a [`Cleanup`] must precede a start on this host.
    pub(crate) fn needs_cleanup(&self) -> bool {
        self.is_failed() && !self.was_active() && self.cleanup == Cleanup::NotTried
    }

    /// Returns true if this manager has last seen the resource active here, or if the agent has started it and
    /// not stopped it. A new manager process has only the second source.
    pub(crate) fn was_active(&self) -> bool {
        self.was_last_active || self.needs_stop
    }

    /// Returns true if a start or stop is awaiting its result.
    pub(crate) fn is_changing(&self) -> bool {
        matches!(self.pending, Some((_, Action::Start | Action::Stop)))
    }

    /// Returns true if the resource is running, starting or stopping on this host.
    pub(crate) fn is_running_or_changing(&self) -> bool {
        // A cleanup does not show that the resource is on this host.
        self.is_running() || (self.is_changing() && self.cleanup != Cleanup::Sent)
    }

    /// Returns true if an operation is awaiting its result or has remaining processes.
    pub(crate) fn has_operation(&self) -> bool {
        self.pending.is_some() || !self.unfinished.is_empty()
    }
}

impl Definition {
    /// Returns true if this is the root resource of a group of processes.
    pub(crate) fn is_process_root(&self) -> bool {
        group_of(&self.spec) == Some(self.spec.id.as_str())
    }

    /// Returns true if the resource was active on a host and has failed. It must be stopped there before it
    /// starts anywhere.
    pub(crate) fn has_failed_on(&self, host: &HostId) -> bool {
        let Some(observed) = self.candidates.get(host) else { return false };

        // Wait for the probes on other hosts, because the resource may have been moved manually.
        (observed.is_failed() && observed.was_active()) || (observed.has_died() && !self.is_being_probed())
    }

    /// Returns true if the state on some host is unknown, and an operation that will show it is pending.
    pub(crate) fn is_being_probed(&self) -> bool {
        self.candidates
            .values()
            .any(|observed| observed.state == ObservedState::Unknown && observed.pending.is_some())
    }

    /// Returns the hosts on which the resource is running, starting or stopping.
    pub(crate) fn running_or_changing_on(&self) -> BTreeSet<&HostId> {
        self.candidates
            .iter()
            .filter(|(_, observed)| observed.is_running_or_changing())
            .map(|(host, _)| host)
            .collect()
    }
}
