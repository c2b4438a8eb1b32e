//! The scans and changelogs from which the index is filled.

use std::collections::BTreeMap;

use lustreapi_sys::Fid;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::{Timestamp, Uptime};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct MdtIndex(pub u32);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Gap {
    pub time: Timestamp,
    /// Numbers the gaps of one changelog, from 1.
    pub number: u64,
    pub cause: String,
}

/// The number of a scan. The first scan of an index has the number 1.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct ScanNumber(pub u32);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Scan {
    pub number: ScanNumber,
    pub started: Timestamp,
    pub ended: Option<Timestamp>,
    pub ended_uptime: Uptime,
    /// For each MDT, the number of gaps that its changelog had had when the scan started.
    pub gaps: BTreeMap<MdtIndex, u64>,
    /// The value of the counter of scan requests when this scan started.
    pub requests: u64,
    pub entries: u64,
    /// Present once all directories are listed. The scan then looks up the rows that it has not seen in any
    /// directory, and has done so up to this FID.
    #[serde(rename = "swept")]
    pub checked_up_to: Option<Fid>,
}
