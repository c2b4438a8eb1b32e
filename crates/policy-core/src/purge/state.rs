//! The stored state of a purge rule, apart from its notices.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::file::Amount;
use crate::time::Uptime;
use crate::units::DAY;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PurgeState {
    /// The seconds for which an engine has had this rule. Notices and the quarantine are measured in it.
    pub uptime: Uptime,
    /// Identifies the start of `uptime`. It changes if the index is new or was restored from a backup.
    pub epoch: u64,
    /// The files in the published lists.
    pub listed: Amount,
    /// The files in the quarantine, and the space that they occupy. An undeleted file counts
    /// until its quarantine would have ended.
    pub quarantined: Amount,
    /// The old files that the last search has found, and that no purge rule can take as they are.
    pub unpurgeable: Amount,
    /// The FID of one of them.
    pub unpurgeable_example: Option<String>,
    /// The sum over all runs.
    pub removed_directories: u64,
    /// The directories that were old and empty according to the index, if the last run was a dry run.
    pub old_directories: u64,
    /// The inodes have passed the high watermark, and have not reached the low one since.
    pub above_inode_watermark: bool,
    /// The lists may be from another definition of the rule.
    pub lists_outdated: bool,
    /// Why the last run could not publish a list.
    pub list_error: Option<String>,
    /// Why files could not be given back or deleted when the quarantine was last checked.
    pub quarantine_problem: Option<QuarantineProblem>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, thiserror::Error)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum QuarantineProblem {
    #[error("the record of the batch {batch} is damaged, or is from a later version")]
    DamagedRecord { batch: String },
    #[error(
        "the file {fid} must be kept, but its name is taken, its directory is gone, or the engine's log shows \
         an error; run `ctool undelete --fid {fid} --to PATH`"
    )]
    StrandedFile { fid: String },
    #[error("{error}")]
    CallFailed { error: String },
}

/// The part of the state that can be large, and that the status does not show.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PurgeBookkeeping {
    /// The owners whose lists differ from their notices.
    pub changed_owners: BTreeSet<u32>,
    /// The start of the last run that has looked for new files.
    pub last_addition: Option<Uptime>,
    /// Counts the published lists that had new files.
    pub announcements: u64,
    /// The owners who have had such a list.
    pub announced_owners: BTreeSet<u32>,
    /// When each batch that an interrupted run has left was first seen, by its serial number.
    pub interrupted_batches: BTreeMap<u64, Uptime>,
    /// The markers that this index has put next to the lists, or was about to put there.
    pub markers: BTreeSet<u64>,
    pub purged_files: DailyCount,
    pub removed_directories: DailyCount,
}

impl PurgeBookkeeping {
    pub(crate) fn key(rule: &str) -> String {
        format!("purge/{rule}")
    }
}

/// What the runs of the last day have taken, by the hour of the rule's uptime in which they started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DailyCount(BTreeMap<u64, u64>);

impl DailyCount {
    const HOUR_SECONDS: u64 = 3600;
    /// Less than a day, so that a daily rule finds its whole share unused although restarts lose some uptime.
    const PERIOD: Duration = DAY.saturating_sub(Duration::from_secs(Self::HOUR_SECONDS));

    pub(crate) fn total(&self, run_started: Uptime) -> u64 {
        self.0.iter().filter(|(hour, _)| Self::is_recent(**hour, run_started)).map(|(_, count)| count).sum()
    }

    /// Returns the count to which a run adds.
    pub(crate) fn of_run(&mut self, run_started: Uptime) -> &mut u64 {
        self.0.retain(|hour, _| Self::is_recent(*hour, run_started));
        self.0.entry(run_started.0 / Self::HOUR_SECONDS).or_default()
    }

    fn is_recent(hour: u64, now: Uptime) -> bool {
        now.since(Uptime(hour.saturating_mul(Self::HOUR_SECONDS))) < Self::PERIOD
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_counts_until_shortly_before_the_same_time_of_the_next_day() {
        let mut count = DailyCount::default();
        *count.of_run(Uptime(4000)) += 5;
        *count.of_run(Uptime(9000)) += 2;
        assert_eq!(count.total(Uptime(4000 + 21 * 3600)), 7);
        assert_eq!(count.total(Uptime(4000 + 23 * 3600)), 2);
    }
}
