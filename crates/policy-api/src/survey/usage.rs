//! The summary of a survey, which the web UI polls.

use std::collections::BTreeMap;

use lustreapi_sys::Fid;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::file::{Amount, HsmState};
use crate::time::Timestamp;

/// The regular files in the index. Bytes are file sizes, except for `allocated_bytes`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Usage {
    pub headline: Headline,
    pub by_state: BTreeMap<HsmState, Amount>,
    /// By the time since the last access, newest first.
    pub by_age: Vec<AgeClass>,
    /// Smallest first.
    pub by_size: Vec<SizeClass>,
    pub by_user: Owners,
    pub by_group: Owners,
    pub by_project: Owners,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Headline {
    /// The start of the survey. All ages are relative to it.
    pub time: Timestamp,
    /// If false, the index may have lacked files or changes, and every number of the survey may be wrong.
    pub complete: bool,
    pub total: Amount,
    /// All data without a current copy.
    pub unarchived: Unarchived,
    /// The part of `unarchived` that an archive rule covers.
    pub covered: Unarchived,
    /// The part of `covered` that a rule has covered for longer than `unarchived_alert`.
    pub overdue: Unarchived,
    pub deleted_with_copy: Amount,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Unarchived {
    #[serde(flatten)]
    pub amount: Amount,
    pub oldest: Option<Oldest>,
}

/// The file that has lacked a copy for the longest time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Oldest {
    pub fid: Fid,
    pub since: Timestamp,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Tally {
    pub files: u64,
    pub bytes: u64,
    /// The space on the OSTs. Null if the blocks of a file are unknown.
    pub allocated_bytes: Option<u64>,
    pub released_bytes: u64,
    pub unarchived_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AgeClass {
    /// The lower bound of the class, in days. The class ends where the next one starts.
    pub min_days: u32,
    #[serde(flatten)]
    pub tally: Tally,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SizeClass {
    /// The lower bound of the class, in bytes. The class ends where the next one starts.
    pub min_bytes: u64,
    #[serde(flatten)]
    pub tally: Tally,
}

/// Users, groups or projects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Owners {
    /// Largest first.
    pub top: Vec<Owner>,
    /// The sum of the owners that are not in `top`. It includes the files whose project is unknown.
    pub others: Tally,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Owner {
    pub id: u32,
    #[serde(flatten)]
    pub tally: Tally,
}

impl Unarchived {
    pub fn add_file(&mut self, fid: Fid, size: u64, since: Timestamp) {
        self.amount.add_file(size);
        if self.oldest.is_none_or(|oldest| since < oldest.since) {
            self.oldest = Some(Oldest { fid, since });
        }
    }
}
