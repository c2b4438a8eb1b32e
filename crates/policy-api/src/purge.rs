//! The state of a purge rule.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::file::Amount;
use crate::time::{Timestamp, Uptime};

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
    /// The current exemptions that no file matched in the last search. At most 20 are listed.
    pub unmatched_exemptions: Vec<String>,
    /// The owners of listed files whom the name service did not know. Their lists have no paths, and they get no
    /// mail.
    pub unknown_owners: BTreeSet<u32>,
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
    /// Present while a request to empty the quarantine is unfinished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub emptying: Option<Emptying>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Emptying {
    Running,
    /// The work does not continue by itself, because the rule may have taken over other files since. This state ends
    /// when the files from before that time have left the quarantine.
    InterruptedAt(Timestamp),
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
    /// Any other problem. Version 1.0.0 reads this type from the index and the API, and knows no further variant.
    #[error("{error}")]
    CallFailed { error: String },
}
