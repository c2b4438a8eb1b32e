//! What is known of each resource on each host, and how fresh that is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinatool_base::time::{Mono, Wall};
use coordinatool_ha_model::ids::{HostId, Identity, OrderId, StorageName};
use coordinatool_ha_model::ocf::{Monitored, Recovery};
use coordinatool_ha_model::protocol::{Action, ResourceSpec};

/// One definition of a resource. A resource whose parameters change is another subject; the old one is kept until it is
/// proven stopped wherever it may be active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SubjectId(pub(super) u32);

/// What is known of one definition of a resource.
#[derive(Debug, Clone)]
pub(super) struct Subject {
    pub(super) spec: Arc<ResourceSpec>,
    pub(super) identity: Identity,
    /// Others that are the same thing by what their agent calls unique ([`super::unique`]).
    pub(super) aliases: BTreeSet<SubjectId>,
    pub(super) storage: Option<StorageName>,
    /// Definitions that may use the same storage, one of the two being removed ([`super::same_storage`]).
    pub(super) same_storage: BTreeSet<SubjectId>,
    /// Its storage name means different devices on different hosts, so an equal identity alone does not link it to another.
    pub(super) scoped: bool,
    /// It is defined like this in the present configuration.
    pub(super) current: bool,
    /// Hosts on which it may be active: of the configuration, or of an earlier one.
    /// Boxed, since a map has room for eleven where there are two.
    pub(super) on: BTreeMap<HostId, Box<Known>>,
    /// Since when proofs are wanted: only what was asked later counts.
    pub(super) wanted_since: Option<Mono>,
}

/// What is known on one host.
#[derive(Debug, Clone, Default)]
pub(super) struct Known {
    pub(super) state: KnownState,
    /// When the order was given that told this.
    pub(super) asked: Mono,
    /// When its result came.
    pub(super) told: Mono,
    /// What the resource agent said.
    pub(super) comment: Option<Arc<str>>,
    /// Since when it is in this state.
    pub(super) since: Wall,
    /// An order on it that has no result yet. There is at most one.
    pub(super) pending: Option<(OrderId, Action)>,
    /// Operations whose processes are not all gone, whoever ordered them, and how long that is waited for.
    pub(super) unfinished: BTreeMap<OrderId, Mono>,
    /// It was seen stopped when its host was shut down, and nothing is started there before that is heard again.
    pub(super) left_stopped: bool,
    /// It was active there when something was last known. Kept when the host is lost.
    pub(super) last_active: bool,
    /// It was started or seen running there, and no stop of it has succeeded since: that its agent says "not running" is no
    /// proof. `lustre/Lustre` and `heartbeat/ZFS` say so of what is active (a device under another name, a faulted pool).
    pub(super) unstopped: bool,
    /// How many looks since it ran said that it does not. One alone may be a mistake.
    pub(super) denials: u32,
    /// How many looks in a row found something wrong with it while it counts as running.
    pub(super) doubts: u32,
    /// Its agent refuses to stop it: why, since when, and when it is asked again.
    pub(super) stop_refused: Option<RefusedStop>,
    /// A stop said that it succeeded, and it was not looked at since.
    pub(super) stop_claimed: bool,
    /// It was asked to stop, without success so far: how often.
    pub(super) failed_stops: u32,
    /// The interval that the agent's meta-data advises, in milliseconds.
    pub(super) advised_interval_ms: Option<u64>,
    /// The host is a candidate of an earlier configuration only.
    pub(super) former: bool,
}

/// An order to stop was not executed at all.
#[derive(Debug, Clone)]
pub(super) struct RefusedStop {
    pub(super) why: Arc<str>,
    pub(super) since: Mono,
    pub(super) again: Mono,
}

/// What a look at a resource told.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum KnownState {
    #[default]
    Unknown,
    Running {
        degraded: bool,
    },
    Stopped,
    NotInstalled,
    Failed(Recovery),
}

impl From<Monitored> for KnownState {
    fn from(monitored: Monitored) -> Self {
        match monitored {
            Monitored::Running { degraded, .. } => Self::Running { degraded },
            Monitored::Stopped => Self::Stopped,
            Monitored::NotInstalled => Self::NotInstalled,
            Monitored::Failed(recovery) => Self::Failed(recovery),
        }
    }
}

impl Known {
    pub(super) fn new(former: bool) -> Box<Self> {
        Box::new(Self { former, ..Self::default() })
    }

    /// Nothing is known any more: the host is out of reach, or was switched off.
    pub(super) fn forget(&mut self, now: Wall) {
        if self.state != KnownState::Unknown {
            self.since = now;
        }
        self.state = KnownState::Unknown;
        self.comment = None;
        self.pending = None;
        self.unfinished.clear();
        self.failed_stops = 0;
        self.stop_claimed = false;
        // What was started there its agent remembers.
        self.unstopped = false;
        self.denials = 0;
        self.doubts = 0;
        self.stop_refused = None;
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self.state, KnownState::Running { .. })
    }

    /// It is stopped, and need not be stopped once more to be sure.
    pub(super) fn is_stopped(&self) -> bool {
        self.does_not_run() && !self.unstopped
    }

    /// Its agent says that it does not run.
    pub(super) fn does_not_run(&self) -> bool {
        matches!(self.state, KnownState::Stopped | KnownState::NotInstalled)
    }

    /// Something speaks for it being active here.
    pub(super) fn may_be_active(&self) -> bool {
        self.is_here() || self.last_active || self.is_failed() || self.unstopped
    }

    /// It has died, as its agent says again and again, and must be stopped to be sure.
    pub(super) fn has_died(&self) -> bool {
        self.does_not_run() && self.unstopped && self.denials > 1
    }

    pub(super) fn is_failed(&self) -> bool {
        matches!(self.state, KnownState::Failed(_))
    }

    /// A start or stop of it has no result yet.
    pub(super) fn is_changing(&self) -> bool {
        matches!(self.pending, Some((_, Action::Start | Action::Stop)))
    }

    /// It is here for sure: it runs, or is being started or stopped here.
    pub(super) fn is_here(&self) -> bool {
        self.is_running() || self.is_changing()
    }

    /// Nothing is under way here: no order without result, no process left of one.
    pub(super) fn is_quiet(&self) -> bool {
        self.pending.is_none() && self.unfinished.is_empty()
    }
}

impl Subject {
    /// It was active on a host and has failed: it must be stopped before it is started anywhere.
    pub(super) fn is_broken_on(&self, host: &HostId) -> bool {
        // It may have been moved by hand.
        let is_looked_for =
            || self.on.values().any(|known| known.state == KnownState::Unknown && known.pending.is_some());
        self.on.get(host).is_some_and(|known| {
            (known.is_failed() && known.last_active) || (known.has_died() && !is_looked_for())
        })
    }

    /// The hosts where it is for sure.
    pub(super) fn here(&self) -> BTreeSet<&HostId> {
        self.on.iter().filter(|(_, known)| known.is_here()).map(|(host, _)| host).collect()
    }
}
