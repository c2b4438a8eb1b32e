//! Finds the time up to which the index contains every change of the file system.

use crate::documents::{self, Cursors, IndexerState, MdtIndex};
use crate::ports::{Clock, Index, Result};
use crate::time::{Timestamp, Uptime};

/// The index measures its progress in uptime, which stands still while no engine runs. So this notes the
/// uptime together with the time of day, and waits until the index has passed that uptime.
#[derive(Debug, Default)]
pub(super) struct Freshness {
    awaited: Option<(Uptime, Timestamp)>,
    /// `None` until this worker has seen the index catch up. An index from a backup looks complete until the
    /// readers have found the gap.
    pub current_until: Option<Timestamp>,
    /// A scan has made up for all changelog records that are known to be lost.
    pub is_complete: bool,
    /// See [`IndexerState::queues_for_catalogs_since`].
    pub queue_since: Option<Timestamp>,
}

impl Freshness {
    pub(super) fn update(&mut self, mdts: &[MdtIndex], index: &dyn Index, clock: &dyn Clock) -> Result<()> {
        // Read the clock before the uptime. Any higher uptime that the indexer stores is then certain to be
        // later than `now`.
        let now = clock.now().into();
        let indexer: IndexerState = documents::load(index, IndexerState::KEY)?;
        let cursors = Cursors::load(index, mdts)?;
        self.is_complete = indexer.is_complete(&cursors);
        self.queue_since = indexer.queues_for_catalogs_since;

        // Without changelogs, only a scan finds changes.
        if mdts.is_empty() {
            self.current_until = indexer.completed_scan.map(|scan| scan.started);
            return Ok(());
        }

        // An incomplete index needs a scan, which can take hours. Do not note a time now: a time noted after
        // the scan is more recent.
        if !self.is_complete {
            self.awaited = None;
            return Ok(());
        }

        let (uptime, time) = *self.awaited.get_or_insert((indexer.uptime, now));
        let has_read_all = cursors.0.values().all(|cursor| cursor.verified_until > uptime);
        if has_read_all && indexer.changes_applied_until > uptime {
            self.current_until = Some(time);
            self.awaited = Some((indexer.uptime, now));
        }
        Ok(())
    }
}
