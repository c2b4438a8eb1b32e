//! The state of the catalogs in each destination.

use std::time::Duration;

use coordinatool_base::duration::span;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{IndexStatus, Status};
use crate::catalog::CatalogState;
use crate::documents;
use crate::ports::{Index, Result};
use crate::time::Timestamp;

/// A catalog is overdue when this many intervals have passed, but not before `MIN_OVERDUE_AGE`.
const OVERDUE_INTERVALS: u32 = 3;
/// Longer than a failover of an MDT.
const MIN_OVERDUE_AGE: Duration = Duration::from_secs(1800);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CatalogStatus {
    pub destination: String,
    /// Null until the destination has a catalog.
    pub latest: Option<LatestCatalog>,
    pub writing_full: bool,
    /// The destination should have a newer catalog by now.
    pub overdue: bool,
    /// Why the last attempt has failed.
    pub error: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LatestCatalog {
    pub id: String,
    pub written: Timestamp,
    /// The catalog has every change from before this time.
    pub current_until: Timestamp,
    /// The time since `current_until`. A loss of the file system would lose the changes of this period.
    pub age_seconds: u64,
    /// The size of this catalog plus that of the earlier catalogs on which it is based.
    pub bytes: u64,
}

impl Status {
    /// Adds the catalogs of the `destinations`, which get one every `interval`.
    pub fn with_catalogs(
        mut self,
        destinations: &[String],
        interval: Duration,
        index: &dyn Index,
    ) -> Result<Self> {
        let Some(index_status) = &self.index else { return Ok(self) };
        let max_age = interval.saturating_mul(OVERDUE_INTERVALS).max(MIN_OVERDUE_AGE);

        for destination in destinations {
            let state: CatalogState = documents::load(index, &CatalogState::key(destination))?;
            let is_scan_only = self.changelogs.is_empty();
            let waiting_since = waiting_since(&state, index_status, is_scan_only);
            let latest = state.last.map(|last| LatestCatalog {
                id: last.id.to_string(),
                written: last.written,
                current_until: last.current_until,
                age_seconds: self.time.since(last.current_until).as_secs(),
                bytes: last.bytes,
            });

            self.catalogs.push(CatalogStatus {
                destination: destination.clone(),
                latest,
                writing_full: state.is_writing_full,
                overdue: waiting_since.is_some_and(|since| self.time.since(since) > max_age),
                error: state.error,
            });
        }
        Ok(self.with_alerts())
    }

    /// Returns a text such as `4 min old in /archive`, or `None` if no destination gets catalogs.
    pub fn describe_catalogs(&self) -> Option<String> {
        let texts: Vec<_> = self.catalogs.iter().map(CatalogStatus::describe).collect();
        if texts.is_empty() { None } else { Some(texts.join("; ")) }
    }
}

impl CatalogStatus {
    fn describe(&self) -> String {
        let age = match &self.latest {
            Some(latest) => format!("{} old", span(Duration::from_secs(latest.age_seconds))),
            None if self.writing_full => "being written".to_owned(),
            None => "none yet".to_owned(),
        };
        let failure = self.error.as_ref().map(|error| format!(" (the last attempt has failed: {error})"));
        format!("{age} in {}{}", self.destination, failure.unwrap_or_default())
    }
}

/// Returns the time from which the destination has waited for a catalog. The first scan and the first full
/// catalog can take many hours, and do not count.
fn waiting_since(state: &CatalogState, index: &IndexStatus, is_scan_only: bool) -> Option<Timestamp> {
    match state.last {
        // In scan-only mode, a catalog is only as current as the last scan, and the administrator has chosen
        // `scan_interval`. The time until the next catalog is overdue therefore counts from when the last
        // catalog was written.
        Some(last) if is_scan_only => Some(last.written),
        Some(last) => Some(last.current_until),
        None if state.error.is_some() => state.since,
        None if state.is_writing_full => None,
        None => Some(index.completed_scan.as_ref()?.ended?.max(state.since?)),
    }
}
