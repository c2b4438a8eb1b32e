//! `status`.

use serde::{Deserialize, Serialize};

use super::alerts::Alert;
use super::flow::{CancelReport, Mover, PausedArchive, Stranded, Top};
use crate::Counters;

/// A number for each kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Counts {
    /// Restores.
    pub restore: u64,
    /// Removes.
    pub remove: u64,
    /// Archives.
    pub archive: u64,
}

impl From<[u64; 3]> for Counts {
    fn from([restore, remove, archive]: [u64; 3]) -> Self {
        Self { restore, remove, archive }
    }
}

impl Counts {
    /// All kinds together.
    pub fn sum(self) -> u64 {
        self.restore + self.remove + self.archive
    }
}

/// Whether work is handed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Lock {
    /// It is.
    #[default]
    Unlocked,
    /// It is not.
    Locked,
    /// It is not, and the daemon ends when nothing runs.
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

/// Everything at one moment, requests themselves left out.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The daemon's version.
    pub version: String,
    /// Name of the file system.
    pub fsname: String,
    /// The daemon's clock, in nanoseconds since the epoch.
    pub now: i64,
    /// When the daemon started.
    pub started: i64,
    /// What somebody has to know, the worst first.
    pub alerts: Vec<Alert>,
    /// Whether work is handed out.
    pub lock: Lock,
    /// Where requests are kept, and how that goes.
    pub store: Store,
    /// Requests that wait, for whatever reason.
    pub queued: Counts,
    /// Requests that movers have.
    pub running: Counts,
    /// Requests that movers ended since the daemon started.
    pub done: Counts,
    /// What was counted.
    pub counters: Counters,
    /// Requests that failed and may be asked for again.
    pub dead_letters: u64,
    /// What is remembered of requests that ended.
    pub history: History,
    /// Requests that no connected mover can take, by what they have in common.
    pub stranded: Vec<Stranded>,
    /// Archives to which movers cannot write.
    pub paused: Vec<PausedArchive>,
    /// Orders of operators that are being carried out.
    pub orders: Vec<CancelReport>,
    /// All movers and peers, connected ones first.
    pub movers: Vec<Mover>,
    /// What is going on.
    pub top: Top,
}

/// What is remembered of requests that ended: in memory, so nothing of before the daemon started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// How many.
    pub kept: u64,
    /// How many at most; older ones are forgotten.
    pub most: u64,
}

/// Where requests are kept, and how that goes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Store {
    /// What it is; empty for none: then a restart forgets all requests.
    pub kind: String,
    /// It takes no more.
    pub full: bool,
    /// So much waits for it that peers are not read.
    pub behind: bool,
    /// Changes that are not durable yet.
    pub unstored: u64,
    /// What is wrong with it, in a sentence.
    pub trouble: Option<String>,
    /// Bytes that wait on this node's disk until redis has everything again.
    pub spilled_bytes: u64,
    /// Requests in it that the C version would not see.
    pub not_for_c: u64,
    /// Records that could not be read at start and were set aside.
    pub set_aside: u64,
    /// Settings of redis that may lose what it has confirmed.
    pub warnings: Vec<String>,
}
