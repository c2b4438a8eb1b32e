//! Finds the state of the catalogs in each destination.

use std::time::Duration;

use coordinatool_policy_api::status::{CatalogStatus, IndexStatus, LatestCatalog, Status};
use coordinatool_policy_api::time::Timestamp;

use super::with_alerts;
use crate::catalog::CatalogState;
use crate::documents;
use crate::ports::{Index, Result};

/// A catalog is overdue when this many intervals have passed, but not before `MIN_OVERDUE_AGE`.
const OVERDUE_INTERVALS: u32 = 3;
/// Longer than a failover of an MDT.
const MIN_OVERDUE_AGE: Duration = Duration::from_secs(1800);

/// Adds the catalogs of the `destinations`, which get one every `interval`.
pub fn with_catalogs(
    mut status: Status,
    destinations: &[String],
    interval: Duration,
    index: &dyn Index,
) -> Result<Status> {
    let Some(index_status) = &status.index else { return Ok(status) };
    let max_age = interval.saturating_mul(OVERDUE_INTERVALS).max(MIN_OVERDUE_AGE);

    for destination in destinations {
        let state: CatalogState = documents::load(index, &CatalogState::key(destination))?;
        let is_scan_only = status.changelogs.is_empty();
        let waiting_since = waiting_since(&state, index_status, is_scan_only);
        let latest = state.last.map(|last| LatestCatalog {
            id: last.id.to_string(),
            written: last.written,
            current_until: last.current_until,
            age_seconds: status.time.since(last.current_until).as_secs(),
            bytes: last.bytes,
        });

        status.catalogs.push(CatalogStatus {
            destination: destination.clone(),
            latest,
            writing_full: state.is_writing_full,
            overdue: waiting_since.is_some_and(|since| status.time.since(since) > max_age),
            error: state.error,
        });
    }
    Ok(with_alerts(status))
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
