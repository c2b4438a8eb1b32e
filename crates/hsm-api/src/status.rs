//! API types for the daemon's status.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::alert::ApiAlert;
use super::drain::Hold;
use super::failover::Failover;
use super::flow::{CancelReport, Mover, PausedArchive, Stranded, Top};
use crate::Counters;

/// A number for each kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Counts {
    /// The number for restore requests.
    pub restore: u64,
    /// The number for remove requests.
    pub remove: u64,
    /// The number for archive requests.
    pub archive: u64,
}

impl From<[u64; 3]> for Counts {
    fn from([restore, remove, archive]: [u64; 3]) -> Self {
        Self { restore, remove, archive }
    }
}

impl Counts {
    /// Returns the total of all kinds.
    pub fn sum(self) -> u64 {
        self.restore + self.remove + self.archive
    }
}

/// Whether dispatch is locked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Lock {
    /// Requests are dispatched.
    #[default]
    Unlocked,
    /// No requests are dispatched.
    Locked,
    /// No requests are dispatched, and the daemon exits when the running requests have completed.
    Quit,
}

impl From<coordinatool_hsm_protocol::message::Lock> for Lock {
    fn from(lock: coordinatool_hsm_protocol::message::Lock) -> Self {
        match lock {
            coordinatool_hsm_protocol::message::Lock::Unlocked => Self::Unlocked,
            coordinatool_hsm_protocol::message::Lock::Locked => Self::Locked,
            coordinatool_hsm_protocol::message::Lock::LockedQuit => Self::Quit,
        }
    }
}

impl From<Lock> for coordinatool_hsm_protocol::message::Lock {
    fn from(lock: Lock) -> Self {
        match lock {
            Lock::Unlocked => Self::Unlocked,
            Lock::Locked => Self::Locked,
            Lock::Quit => Self::LockedQuit,
        }
    }
}

/// A snapshot of the daemon's state, without the individual requests.
pub type ApiStatus = StatusWith<ApiAlert>;

/// [`ApiStatus`] for any alert format `A`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, bound(deserialize = "A: Deserialize<'de>"))]
#[schemars(rename = "Status", bound = "A: JsonSchema")]
#[schemars(description = "A snapshot of the daemon's state, without the individual requests.")]
pub struct StatusWith<A> {
    /// The daemon's version.
    pub version: String,
    /// Name of the file system.
    pub fsname: String,
    /// The daemon's clock, in nanoseconds since the epoch.
    pub now: i64,
    /// When the daemon started.
    pub started: i64,
    /// The current alerts, the most severe first.
    pub alerts: Vec<A>,
    /// Whether dispatch is locked, by an operator or by a hold.
    pub lock: Lock,
    /// The holds that suspend dispatch. `None` if the daemon predates holds.
    pub holds: Option<Vec<Hold>>,
    /// The type and health of the store.
    pub store: Store,
    /// Requests that are waiting for any reason.
    pub queued: Counts,
    /// Requests that are running on movers.
    pub running: Counts,
    /// Requests that movers have completed since the daemon started.
    pub done: Counts,
    /// Counters and gauges.
    pub counters: Counters,
    /// The number of failed requests that can be retried.
    pub dead_letters: u64,
    /// The size of the history.
    pub history: History,
    /// Requests that have no eligible mover, by class.
    pub stranded: Vec<Stranded>,
    /// Archives to which movers cannot write.
    pub paused: Vec<PausedArchive>,
    /// Operators' cancel commands that are in progress.
    pub orders: Vec<CancelReport>,
    /// All movers and peers, connected ones first.
    pub movers: Vec<Mover>,
    /// The current load.
    pub top: Top,
    /// The active daemon and its standbys, if `failover` is on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failover: Option<Failover>,
}

// Not derived, because `#[derive(Default)]` would require `A: Default`.
impl<A> Default for StatusWith<A> {
    fn default() -> Self {
        Self {
            version: String::new(),
            fsname: String::new(),
            now: 0,
            started: 0,
            alerts: Vec::new(),
            lock: Lock::default(),
            holds: None,
            store: Store::default(),
            queued: Counts::default(),
            running: Counts::default(),
            done: Counts::default(),
            counters: Counters::default(),
            dead_letters: 0,
            history: History::default(),
            stranded: Vec::new(),
            paused: Vec::new(),
            orders: Vec::new(),
            movers: Vec::new(),
            top: Top::default(),
            failover: None,
        }
    }
}

/// The size of the history of completed requests. The history is kept in memory and does not survive a
/// restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct History {
    /// The current number of entries.
    pub kept: u64,
    /// The maximum number of entries. Older entries are dropped.
    pub most: u64,
}

/// The type and health of the store.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Store {
    /// The type of the store. It is empty if there is none, in which case a restart loses all requests.
    pub kind: String,
    /// The store is full.
    pub full: bool,
    /// So many changes are waiting for the store that the daemon has stopped reading from movers and clients.
    pub behind: bool,
    /// Changes that are not durable yet.
    pub unstored: u64,
    /// A description of the store's current problem, if it has one.
    pub trouble: Option<String>,
    /// Bytes that are buffered on this node's disk until redis has caught up.
    pub spilled_bytes: u64,
    /// The number of stored requests that the C coordinatool would not recover after a downgrade.
    pub not_for_c: u64,
    /// Records that could not be read at startup and were set aside.
    pub set_aside: u64,
    /// Redis settings that can cause the loss of acknowledged writes, and missing replicas or Sentinels.
    pub warnings: Vec<String>,
}
