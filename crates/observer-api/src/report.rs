//! The response to `GET /api/v1/observer`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub const PATH: &str = "/api/v1/observer";

/// The latest reading of each source. `Facts` is raw JSON, or `IgnoredAny` for a reader that needs no facts.
#[derive(Debug, Serialize, Deserialize)]
pub struct ObserverReport<Facts> {
    pub version: Option<String>,
    /// By the names in [`crate::source_name`].
    pub sources: BTreeMap<String, SourceReport<Facts>>,
}

/// The JSON representation of one source.
#[derive(Debug, Serialize, Deserialize)]
pub struct SourceReport<Facts> {
    /// Age of `facts`.
    pub age_seconds: Option<f64>,
    /// When `facts` was read, on the monotonic clock. Clients compute rates from the difference of two
    /// values.
    pub uptime_ms: Option<u64>,
    /// Duration of the reading that produced `facts`.
    pub took_seconds: Option<f64>,
    /// How long the current reader process has been running, if there is one.
    pub reading_seconds: Option<f64>,
    /// The error of the last reading, if it failed completely.
    pub problem: Option<String>,
    pub facts: Option<Facts>,
}

/// The `problems` field, which the JSON of any source can contain.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Problems {
    pub problems: Vec<String>,
}
