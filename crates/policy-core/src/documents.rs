//! The state that workers store in the index as JSON. Each document has one writer.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_policy_api::index::{Gap, MdtIndex, Scan, ScanNumber};
use coordinatool_policy_api::rule::Mode;
use coordinatool_policy_api::time::{Timestamp, Uptime};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::policy::{Policy, Rule};
use crate::ports::{Error, Index, Position, Result, Transaction};
use crate::time::RecordTime;

/// Returns the default for a document that has never been stored.
pub fn load<T: DeserializeOwned + Default>(index: &dyn Index, key: &str) -> Result<T> {
    let Some(text) = index.document(key)? else { return Ok(T::default()) };
    serde_json::from_str(&text)
        .map_err(|error| Error::Index(format!("cannot read the document `{key}` in the index: {error}")))
}

/// Commits a document together with other changes.
pub fn commit(index: &dyn Index, key: &str, document: &impl Serialize, mut with: Transaction) -> Result<()> {
    put(&mut with, key, document)?;
    index.commit(&with)
}

/// Adds a document to a transaction.
pub fn put(transaction: &mut Transaction, key: &str, document: &impl Serialize) -> Result<()> {
    let text = serde_json::to_string(document)
        .map_err(|error| Error::Index(format!("cannot encode the document `{key}`: {error}")))?;
    transaction.put_documents.push((key.to_owned(), text));
    Ok(())
}

/// The progress of the reader of one changelog.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cursor {
    /// The changelog user. Empty until the changelog has been read once.
    pub user: String,
    /// The last record whose changes are in the index's queue.
    pub position: Option<Position>,
    /// All records from before this time have been read.
    #[serde(rename = "drained")]
    pub read_to_end_at: Uptime,
    /// The latest value of `read_to_end_at` that the reader has confirmed, by finding its last record in the
    /// log again. Without that check, a log whose records were purged can look like one that was read to its
    /// end.
    #[serde(rename = "confirmed")]
    pub verified_until: Uptime,
    /// A time just after the latest record that has been read.
    #[serde(rename = "read_until")]
    pub after_latest_record: RecordTime,
    /// No record from this time up to `position` is missing. `None` if no record has followed the last gap.
    #[serde(rename = "complete_since")]
    pub gapless_since: Option<RecordTime>,
    /// Counts the events after which records may be missing. The first record counts as such an event,
    /// because the changelog user may have been registered only just before it.
    #[serde(rename = "gaps")]
    pub gap_count: u64,
    /// The cause of the last gap. The gap that is counted for the first record is not stored here.
    pub last_gap: Option<Gap>,
    /// The MDT does not accept the user, or has recorded nothing since its log was purged.
    pub user_lost: bool,
    /// The times of fresh records are more than five minutes behind the engine's clock.
    pub is_engine_clock_ahead: bool,
}

impl Cursor {
    pub fn key(mdt: MdtIndex) -> String {
        format!("changelog/{}", mdt.0)
    }

    pub fn has_been_read(&self) -> bool {
        !self.user.is_empty()
    }

    pub fn has_no_gap_since(&self, time: RecordTime) -> bool {
        self.gapless_since.is_some_and(|since| since <= time)
    }
}

/// The cursors of all MDTs. Empty in scan-only mode.
#[derive(Debug, Clone, Default)]
pub struct Cursors(pub BTreeMap<MdtIndex, Cursor>);

impl Cursors {
    pub fn load(index: &dyn Index, mdts: &[MdtIndex]) -> Result<Self> {
        mdts.iter().map(|mdt| Ok((*mdt, load(index, &Cursor::key(*mdt))?))).collect::<Result<_>>().map(Self)
    }

    /// Returns whether the readers have stored every record that was written up to `time`.
    pub fn are_read_beyond(&self, time: Uptime) -> bool {
        self.0.values().all(|cursor| cursor.verified_until > time)
    }

    /// Returns whether a scan started after the last gap of every changelog.
    pub fn have_no_gap_since_start_of(&self, scan: &Scan) -> bool {
        self.0.iter().all(|(mdt, cursor)| scan.gaps.get(mdt) == Some(&cursor.gap_count))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IndexerState {
    /// The identity of the indexed file system.
    pub file_system: String,
    pub uptime: Uptime,
    /// When this document was last stored.
    pub updated: Timestamp,
    /// All changelog records from before this time have been applied to the index.
    #[serde(rename = "settled")]
    pub changes_applied_until: Uptime,
    /// All files that were deleted before this time have their final paths.
    #[serde(rename = "located")]
    pub paths_final_until: Uptime,
    /// The former names that were lost before this time have been deleted from the index.
    pub names_kept_since: RecordTime,
    /// The time that `names_kept_since` will be set to next, and the uptime at which that time was chosen.
    pub next_names_cutoff: Option<(RecordTime, Uptime)>,
    /// When a deleted file last had to wait for its path because a directory above it was unreadable.
    pub last_unreadable_directory: Option<Uptime>,
    pub running_scan: Option<Scan>,
    pub completed_scan: Option<Scan>,
    /// The number of files that were read again because they had changed.
    pub refreshed: u64,
    /// Why the last unreadable file or directory could not be read.
    pub last_error: Option<String>,
    /// The listing of directories waits for a server that does not respond.
    pub is_scan_stalled: bool,
    /// All changes since this time have been queued for the catalogs. An older version of the engine, which
    /// writes no catalogs, drops this field.
    pub queues_for_catalogs_since: Option<Timestamp>,
}

impl IndexerState {
    pub const KEY: &str = "indexer";

    /// Returns whether every change since the start of a completed scan is in a changelog or in the index.
    pub fn is_complete(&self, cursors: &Cursors) -> bool {
        self.completed_scan.as_ref().is_some_and(|scan| cursors.have_no_gap_since_start_of(scan))
            && !cursors.0.values().any(|cursor| cursor.user_lost)
    }

    pub fn scan_number(&self) -> ScanNumber {
        self.running_scan
            .as_ref()
            .or(self.completed_scan.as_ref())
            .map(|scan| scan.number)
            .unwrap_or_default()
    }
}

/// The commands of administrators.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Controls {
    /// Pauses all rules. The index is still maintained.
    pub paused: bool,
    pub paused_rules: BTreeSet<String>,
    /// The approved [`Policy::definition`] of each destructive rule.
    pub enabled: BTreeMap<String, String>,
    /// Incrementing a counter requests a run of that rule.
    pub run_requests: BTreeMap<String, u64>,
    /// Incrementing a counter makes that rule delete the files in its quarantine now.
    pub emptying_requests: BTreeMap<String, u64>,
    /// Incrementing it requests a scan.
    pub scan_requests: u64,
}

impl Controls {
    pub const KEY: &str = "controls";

    pub fn mode(&self, policy: &Policy, rule: &Rule) -> Mode {
        self.mode_with_definition(rule, &policy.definition(rule))
    }

    /// Like [`Self::mode`], for a caller that has the rule's [`Policy::definition`].
    pub(crate) fn mode_with_definition(&self, rule: &Rule, definition: &str) -> Mode {
        if self.paused || self.paused_rules.contains(&rule.name) {
            Mode::Paused
        } else if rule.action.is_destructive()
            && self.enabled.get(&rule.name).is_none_or(|enabled| enabled != definition)
        {
            Mode::DryRun
        } else {
            Mode::Active
        }
    }
}
