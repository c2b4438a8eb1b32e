//! The response to `GET /api/v1/policy/status`.

mod catalog;
mod summary;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::catalog::{CatalogStatus, LatestCatalog};
use crate::alerts::StatusAlert;
use crate::index::{Gap, MdtIndex, Scan};
use crate::probe::ChangelogFault;
use crate::protections::EmptyProtection;
use crate::rule::{Mode, RuleState};
use crate::survey::usage::Headline;
use crate::time::Timestamp;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PolicyStatus")]
pub struct Status {
    pub time: Timestamp,
    pub engine: EngineStatus,
    /// Null if the engine is not active or cannot read its index. In that case, `headline`, `changelogs`,
    /// `paused` and `rules` are empty too.
    pub index: Option<IndexStatus>,
    /// The totals of the last survey, which is a pass over the whole index. Null until the first one has
    /// ended.
    pub headline: Option<Headline>,
    /// Empty in scan-only mode.
    pub changelogs: Vec<ChangelogStatus>,
    /// All rules are paused.
    pub paused: bool,
    pub rules: Vec<RuleStatus>,
    /// One per destination. Empty if the engine writes no catalogs.
    #[serde(default)]
    pub catalogs: Vec<CatalogStatus>,
    /// The current alerts, the most severe first.
    pub alerts: Vec<StatusAlert>,
}

/// The part of the status that is not in the index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EngineStatus {
    pub fsname: String,
    pub host: String,
    pub version: String,
    pub started: Timestamp,
    /// Present in a standby. The text names the active engine.
    pub standby: Option<String>,
    pub index_bytes: Option<u64>,
    pub problems: Vec<Problem>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Problem {
    /// A worker has failed, or the engine has failed to become active or to read the index.
    WorkerFailed {
        worker: String,
        error: String,
    },
    WorkerHung {
        worker: String,
        seconds: u64,
    },
    JournalFailed {
        error: String,
    },
    ReloadFailed {
        error: String,
    },
    /// The engine runs without rules.
    RulesInvalid {
        error: String,
    },
    EmptyProtection(EmptyProtection),
    ChangelogFault(ChangelogFault),
    /// The quarantine has files, and the policy has no purge rule.
    AbandonedQuarantine {
        files: u64,
    },
    /// A problem that only a newer version knows.
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IndexStatus {
    /// A scan has finished since the last gap, every file could be read, and the lag is at most an hour.
    pub complete: bool,
    pub running_scan: Option<Scan>,
    pub completed_scan: Option<Scan>,
    /// The number of changes that were read from the changelogs, but are not applied yet.
    pub backlog: u64,
    /// The time since the changelogs and the backlog were last empty. The engine's downtime does not count.
    pub lag_seconds: u64,
    pub uptime_seconds: u64,
    pub unlisted_directories: u64,
    /// The number of failed readings of files and directories that wait for a retry.
    pub unreadable: u64,
    /// Present while files are unreadable.
    pub last_error: Option<String>,
    /// The number of files that were read again because they had changed.
    pub refreshed: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangelogStatus {
    pub mdt: MdtIndex,
    /// Empty until the changelog has been read once.
    pub user: String,
    pub user_lost: bool,
    /// The index of the last record read.
    pub last_record: Option<u64>,
    /// The time since the reader last reached the end of the changelog. A client cannot query the number of
    /// unread records.
    pub lag_seconds: u64,
    /// The last gap in this changelog. Null once a scan has brought the index up to date again.
    pub gap: Option<Gap>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RuleStatus {
    pub name: String,
    pub action: String,
    pub description: String,
    /// If true, the rule does only dry runs until an administrator enables its current `definition`.
    pub destructive: bool,
    pub mode: Mode,
    #[serde(flatten)]
    pub state: RuleState,
}

impl Status {
    /// Returns whether this status has all current alerts, so that a missing alert has ended. Most alerts
    /// cannot be found while the index is unreadable.
    pub fn has_all_alerts(&self) -> bool {
        self.index.is_some() || self.engine.standby.is_some()
    }
}

impl EngineStatus {
    /// Returns a name such as `lustre-MDT0000`.
    pub fn mdt_name(&self, mdt: MdtIndex) -> String {
        format!("{}-MDT{:04x}", self.fsname, mdt.0)
    }
}
