//! The stored state of a purge rule, apart from its notices.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::file::Amount;
use crate::time::{Timestamp, Uptime};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PurgeState {
    /// The seconds for which an engine has had this rule. Notices and the quarantine are measured in it.
    pub uptime: Uptime,
    /// Identifies the start of `uptime`. A new index has another one.
    pub epoch: u64,
    /// The files in the published lists.
    pub listed: Amount,
    /// The files in the quarantine, and the space that they occupy. An undeleted file counts
    /// until its quarantine would have ended.
    pub quarantined: Amount,
    /// The sum over all runs.
    pub removed_directories: u64,
    /// The directories that were old and empty according to the index, if the last run was a dry run.
    pub old_directories: u64,
    /// The system time when `uptime` was stored.
    pub last_seen: Option<Timestamp>,
    /// The system time has advanced by days without a running engine, and no changelog can confirm it.
    pub is_clock_unconfirmed: bool,
    /// The inodes have passed the high watermark, and have not reached the low one since.
    pub above_inode_watermark: bool,
    /// The lists may be from another definition of the rule.
    pub lists_outdated: bool,
    /// Why the last run could not publish a list.
    pub list_error: Option<String>,
    /// Why files could not be given back or deleted when the quarantine was last checked.
    pub quarantine_error: Option<String>,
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
    pub unfinished_batches: BTreeMap<u64, Uptime>,
}

impl PurgeBookkeeping {
    pub(crate) fn key(rule: &str) -> String {
        format!("purge/{rule}")
    }
}
