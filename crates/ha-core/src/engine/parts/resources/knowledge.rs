//! What is known of each resource on each host, and how fresh that is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinatool_base::time::{Mono, Wall};
use coordinatool_ha_model::ids::{HostId, Identity, OrderId, StorageName};
use coordinatool_ha_model::ocf::{Monitored, Recovery};
use coordinatool_ha_model::process::group_of;
use coordinatool_ha_model::protocol::{Action, ResourceSpec};

/// One definition of a resource. A resource whose parameters change is another subject; the old one is kept until it is
/// proven stopped wherever it may be active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubjectId(pub u32);

/// What is known of one definition of a resource.
#[derive(Debug, Clone)]
pub struct Subject {
    pub spec: Arc<ResourceSpec>,
    pub identity: Identity,
    /// Others that are the same thing by what their agent calls unique .
    pub aliases: BTreeSet<SubjectId>,
    pub storage: Option<StorageName>,
    /// Definitions that may use the same storage, one of the two being removed ([`crate::engine::same_storage`]).
    pub same_storage: BTreeSet<SubjectId>,
    /// Its storage name means different devices on different hosts, so an equal identity alone does not link it to another.
    pub scoped: bool,
    /// It is defined like this in the present configuration.
    pub current: bool,
    /// Hosts on which it may be active: of the configuration, or of an earlier one.
    /// Boxed, since a map has room for eleven where there are two.
    pub on: BTreeMap<HostId, Box<Known>>,
    /// Since when proofs are wanted: only what was asked later counts.
    pub wanted_since: Option<Mono>,
}

/// What is known on one host.
#[derive(Debug, Clone, Default)]
pub struct Known {
    pub state: KnownState,
    /// When the order was given that told this.
    pub asked: Mono,
    /// When its result came.
    pub told: Mono,
    /// What the resource agent said.
    pub comment: Option<Arc<str>>,
    /// Since when it is in this state.
    pub since: Wall,
    /// An order on it that has no result yet. There is at most one.
    pub pending: Option<(OrderId, Action)>,
    /// Operations whose processes are not all gone, whoever ordered them, and how long that is waited for.
    pub unfinished: BTreeMap<OrderId, Mono>,
    /// It was seen stopped when its host was shut down, and nothing is started there before that is heard again.
    pub left_stopped: bool,
    /// It was active there when something was last known. Kept when the host is lost.
    pub last_active: bool,
    /// It was started or seen running there, and no stop of it has succeeded since: that its agent says "not running" is no
    /// proof. `lustre/Lustre` and `heartbeat/ZFS` say so of what is active (a device under another name, a faulted pool).
    pub unstopped: bool,
    /// How many looks since it ran said that it does not. One alone may be a mistake.
    pub denials: u32,
    /// How many looks in a row found something wrong with it while it counts as running.
    pub doubts: u32,
    /// Its agent refuses to stop it: why, since when, and when it is asked again.
    pub stop_refused: Option<RefusedStop>,
    /// A stop said that it succeeded, and it was not looked at since.
    pub stop_claimed: bool,
    /// It was asked to stop, without success so far: how often.
    pub failed_stops: u32,
    /// The interval that the agent's meta-data advises, in milliseconds.
    pub advised_interval_ms: Option<u64>,
    /// The host is a candidate of an earlier configuration only.
    pub former: bool,
}

/// An order to stop was not executed at all.
#[derive(Debug, Clone)]
pub struct RefusedStop {
    pub why: Arc<str>,
    pub since: Mono,
    pub again: Mono,
}

/// What a look at a resource told.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum KnownState {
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

    pub fn is_running(&self) -> bool {
        matches!(self.state, KnownState::Running { .. })
    }

    /// It is stopped, and need not be stopped once more to be sure.
    pub fn is_stopped(&self) -> bool {
        self.does_not_run() && !self.unstopped
    }

    /// Its agent says that it does not run.
    pub fn does_not_run(&self) -> bool {
        matches!(self.state, KnownState::Stopped | KnownState::NotInstalled)
    }

    /// Whether a probe ordered at `since` or later found it stopped, and no operation on it has begun since.
    pub fn was_seen_stopped(&self, since: Mono) -> bool {
        self.is_quiet() && self.is_stopped() && self.asked >= since
    }

    /// Something speaks for it being active here.
    pub fn may_be_active(&self) -> bool {
        self.is_here() || self.last_active || self.is_failed() || self.unstopped
    }

    /// It has died, as its agent says again and again, and must be stopped to be sure.
    pub fn has_died(&self) -> bool {
        self.does_not_run() && self.unstopped && self.denials > 1
    }

    pub fn is_failed(&self) -> bool {
        matches!(self.state, KnownState::Failed(_))
    }

    /// A start or stop of it has no result yet.
    pub fn is_changing(&self) -> bool {
        matches!(self.pending, Some((_, Action::Start | Action::Stop)))
    }

    /// It is here for sure: it runs, or is being started or stopped here.
    pub fn is_here(&self) -> bool {
        self.is_running() || self.is_changing()
    }

    /// Nothing is under way here: no order without result, no process left of one.
    pub fn is_quiet(&self) -> bool {
        self.pending.is_none() && self.unfinished.is_empty()
    }
}

impl Subject {
    /// Whether it is the root resource of a group of processes.
    pub fn is_process_root(&self) -> bool {
        group_of(&self.spec) == Some(self.spec.id.as_str())
    }

    /// It was active on a host and has failed: it must be stopped before it is started anywhere.
    pub fn is_broken_on(&self, host: &HostId) -> bool {
        // It may have been moved by hand.
        let is_looked_for =
            || self.on.values().any(|known| known.state == KnownState::Unknown && known.pending.is_some());
        self.on.get(host).is_some_and(|known| {
            (known.is_failed() && known.last_active) || (known.has_died() && !is_looked_for())
        })
    }

    /// The hosts where it is for sure.
    pub fn here(&self) -> BTreeSet<&HostId> {
        self.on.iter().filter(|(_, known)| known.is_here()).map(|(host, _)| host).collect()
    }
}
