//! The state of a rule, and the reports of its runs.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::file::{Amount, OstIndex};
use crate::purge::PurgeState;
use crate::time::Timestamp;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    Active,
    DryRun,
    Paused,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleState {
    /// Identifies the version of the rule to which this state applies. Pass it to `enable`.
    pub definition: String,
    /// The value of the rule's counter of run requests when the current or last run started.
    pub run_requests: u64,
    /// The same for the requests to empty the quarantine.
    pub emptying_requests: u64,
    pub next_run: Timestamp,
    /// The OSTs that have passed the high watermark, alone or in their sum, and have not reached the low one
    /// since.
    pub full_osts: BTreeSet<OstIndex>,
    /// Full OSTs that the rule skips, because an earlier run freed no space on them.
    pub unfreed: Vec<UnfreedSpace>,
    pub blocked: Option<Blocked>,
    pub current: Option<RunReport>,
    /// What the current or interrupted run may have taken so far, including the files of its next step. The run
    /// that continues an interrupted one gets only the rest of the rule's limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub used_limits: Option<Amount>,
    pub last: Option<RunReport>,
    /// The latest runs that found a file, newest first.
    pub history: Vec<RunReport>,
    /// The sums over all ended runs.
    pub total_done: Amount,
    pub total_failed: u64,
    /// Present for a purge rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purge: Option<PurgeState>,
}

impl RuleState {
    pub fn key(rule: &str) -> String {
        format!("rule/{rule}")
    }
}

/// OSTs whose usage did not change when a run took files from them, for example because a snapshot keeps the
/// data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnfreedSpace {
    /// One OST, or all OSTs of a watermark that tests their total usage.
    pub osts: BTreeSet<OstIndex>,
    pub since: Timestamp,
    /// The space that the run should have freed.
    pub expected_bytes: u64,
    /// The highest usage since the time in `since`.
    pub peak_used_bytes: u64,
}

/// Why a rule cannot proceed at present.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Blocked {
    #[error("the index may be incomplete until a scan has finished")]
    IndexIncomplete,
    #[error("the system clock has jumped; check it, then use `ctool policy run` or wait for an hour")]
    ClockJump,
    #[error("this host's clock is more than five minutes ahead of an MDS's clock; synchronize the clocks")]
    ClockAhead,
    #[error("the archive is paused or unavailable")]
    ArchivePaused,
    #[error("the HSM daemon is locked or has no mover")]
    NotDispatching,
    #[error("the MDTs' remaining request slots are reserved for restores")]
    SlotsReserved,
    #[error(
        "an MDT has not delivered earlier requests to the HSM daemon; check `hsm.max_requests` and \
         `hsm_control`"
    )]
    Undelivered,
    #[error("{0}")]
    Error(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RunReport {
    pub started: Timestamp,
    pub ended: Option<Timestamp>,
    #[serde(flatten, with = "crate::run_end_fields")]
    #[schemars(with = "crate::run_end_fields::Fields")]
    pub end: Option<RunEnd>,
    /// The files that the run took from the index, within its caps and watermarks.
    pub selected: Amount,
    /// The files that were due, but that the rule's limits or the start of the next run have left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overdue: Option<Overdue>,
    pub done: Amount,
    /// Files that did not pass the checks before the action.
    pub skipped: u64,
    pub failed: u64,
    pub last_skip: Option<String>,
    pub last_error: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "OverdueFiles")]
pub struct Overdue {
    #[serde(flatten)]
    pub amount: Amount,
    /// Since when the oldest of these files has been unused or without a copy.
    pub oldest: Timestamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum RunEnd {
    #[error("completed")]
    Completed,
    #[error("dry run")]
    DryRun,
    #[error("below the watermark")]
    BelowWatermark,
    /// In JSON, this is `completed` with an `end_detail`.
    #[schemars(skip)]
    #[error("still above the low watermark; the next run continues")]
    AboveWatermark,
    /// In JSON, this is `out_of_candidates` with an `end_detail`.
    #[schemars(skip)]
    #[error("stopped because the usage of the OSTs did not fall")]
    SpaceNotFreed,
    #[error("too few eligible files to reach the low watermark")]
    OutOfCandidates,
    #[error("ended with unfinished requests, which are left to the next run")]
    RequestsPending,
    #[error("reached its cap")]
    Capped,
    #[error("stopped after too many errors")]
    TooManyErrors,
    #[error("stopped because the system clock jumped")]
    ClockJump,
    #[error("stopped by an administrator")]
    Stopped,
    #[error("interrupted by a restart")]
    Interrupted,
}
