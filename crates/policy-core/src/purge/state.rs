//! The stored state of a purge rule, apart from its notices.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_policy_api::time::{Timestamp, Uptime};
use serde::{Deserialize, Serialize};

use crate::units::DAY;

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
    /// The serial numbers of the batches that come from a rule which the policy no longer has.
    pub inherited_batches: BTreeSet<u64>,
    /// When the rule has last listed its batches.
    pub last_sweep: Option<Timestamp>,
    /// The longest quarantine among the batches at that time.
    pub longest_quarantine: Duration,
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
