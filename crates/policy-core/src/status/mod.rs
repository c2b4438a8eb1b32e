//! The response to `GET /api/v1/policy/status`.

mod catalog;
mod description;
mod summary;

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::catalog::{CatalogStatus, LatestCatalog};
use crate::alerts::{self, StatusAlert};
use crate::documents::{self, Controls, Cursors, Gap, IndexerState, MdtIndex, Mode, RuleState, Scan};
use crate::policy::Policy;
use crate::ports::{Index, Queue, Result};
use crate::probe::ChangelogFault;
use crate::protections::EmptyProtection;
use crate::survey::{Headline, Usage};
use crate::time::Timestamp;

/// An index that is further behind the file system counts as incomplete.
pub(crate) const MAX_INDEX_LAG: Duration = Duration::from_secs(3600);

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
    /// The status of a standby, or of an engine that cannot read its index.
    pub fn without_index(engine: EngineStatus, time: Timestamp) -> Self {
        Self { time, engine, ..Self::default() }.with_alerts()
    }

    /// Reads the status from the documents that the workers store. `mdts` are the MDTs that have a reader.
    pub fn load(
        engine: EngineStatus,
        policy: &Policy,
        mdts: &[MdtIndex],
        index: &dyn Index,
        time: Timestamp,
    ) -> Result<Self> {
        let indexer: IndexerState = documents::load(index, IndexerState::KEY)?;
        let controls: Controls = documents::load(index, Controls::KEY)?;
        let cursors = Cursors::load(index, mdts)?;
        let changelogs = changelog_statuses(&indexer, &cursors);
        let index_status = IndexStatus::new(indexer, &cursors, index)?;

        // The headline has the totals of the last survey, which is a periodic pass over the whole index.
        let mut headline = Usage::load(index)?.map(|usage| usage.headline);
        if let Some(headline) = &mut headline {
            // A changelog gap is noticed only after it has begun, so it can also affect a survey that seemed
            // complete.
            headline.complete &= index_status.complete;
        }

        let rules = rule_statuses(policy, &controls, index)?;
        let status = Self {
            time,
            engine,
            index: Some(index_status),
            headline,
            changelogs,
            paused: controls.paused,
            rules,
            catalogs: Vec::new(),
            alerts: Vec::new(),
        };
        Ok(status.with_alerts())
    }

    /// Returns whether this status has all current alerts, so that a missing alert has ended. Most alerts
    /// cannot be found while the index is unreadable.
    pub fn has_all_alerts(&self) -> bool {
        self.index.is_some() || self.engine.standby.is_some()
    }

    fn with_alerts(self) -> Self {
        Self { alerts: alerts::find(&self), ..self }
    }
}

impl EngineStatus {
    /// Returns a name such as `lustre-MDT0000`.
    pub fn mdt_name(&self, mdt: MdtIndex) -> String {
        format!("{}-MDT{:04x}", self.fsname, mdt.0)
    }
}

impl IndexStatus {
    pub fn new(indexer: IndexerState, cursors: &Cursors, index: &dyn Index) -> Result<Self> {
        let length = |queue| index.queue_size(queue).map(|size| size.changes);
        let unreadable = length(Queue::FailedChanges)? + length(Queue::FailedDirectories)?;
        let lag = indexer.uptime.since(indexer.changes_applied_until);
        Ok(Self {
            complete: indexer.is_complete(cursors) && unreadable == 0 && lag <= MAX_INDEX_LAG,
            running_scan: indexer.running_scan,
            completed_scan: indexer.completed_scan,
            backlog: length(Queue::Changes)?,
            lag_seconds: lag.as_secs(),
            uptime_seconds: indexer.uptime.0,
            unlisted_directories: length(Queue::Directories)?,
            unreadable,
            last_error: if unreadable > 0 { indexer.last_error } else { None },
            refreshed: indexer.refreshed,
        })
    }
}

fn changelog_statuses(indexer: &IndexerState, cursors: &Cursors) -> Vec<ChangelogStatus> {
    let statuses = cursors.0.iter().map(|(mdt, cursor)| {
        let scanned_gaps = indexer.completed_scan.as_ref().and_then(|scan| scan.gaps.get(mdt));
        ChangelogStatus {
            mdt: *mdt,
            user: cursor.user.clone(),
            user_lost: cursor.user_lost,
            last_record: cursor.position.map(|position| position.index),
            lag_seconds: indexer.uptime.since(cursor.read_to_end_at).as_secs(),
            gap: cursor.last_gap.clone().filter(|gap| scanned_gaps.is_none_or(|gaps| *gaps < gap.number)),
        }
    });
    statuses.collect()
}

fn rule_statuses(policy: &Policy, controls: &Controls, index: &dyn Index) -> Result<Vec<RuleStatus>> {
    let statuses = policy.rules.iter().map(|rule| {
        let stored = documents::load(index, &RuleState::key(&rule.name))?;
        Ok(RuleStatus {
            name: rule.name.clone(),
            action: rule.action.name().to_owned(),
            description: rule.description(),
            destructive: rule.action.is_destructive(),
            mode: controls.mode(policy, rule),
            // Report the definition from the policy. Just after a reload, the stored state still has the old
            // definition.
            state: RuleState { definition: policy.definition(rule), ..stored },
        })
    });
    statuses.collect()
}
