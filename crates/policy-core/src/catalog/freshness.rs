//! Finds the time up to which the index contains every change of the file system.

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::time::{Timestamp, Uptime};

use crate::documents;
use crate::documents::{Cursors, IndexerState};
use crate::ports::{Clock, Index, Result};

/// Finds the time of day up to which the index is current. The index measures its progress in the engine's
/// uptime, which does not advance while no engine runs. `Freshness` therefore notes an uptime together with
/// the time of day, and waits until the progress of the index has passed that uptime.
#[derive(Debug, Default)]
pub(super) struct Freshness {
    awaited: Option<(Uptime, Timestamp)>,
    /// The index has every change from before this time. `None` until this worker has seen the index catch up
    /// with the changelogs. Before that, an index that was restored from a backup can look complete, because
    /// the readers have not yet found the gap in the changelogs.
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

        // An incomplete index needs a scan, which can take hours. Set `awaited` only after the scan, so that
        // `current_until` then gets a recent time.
        if !self.is_complete {
            self.awaited = None;
            return Ok(());
        }

        let (uptime, time) = *self.awaited.get_or_insert((indexer.uptime, now));
        if cursors.are_read_beyond(uptime) && indexer.changes_applied_until > uptime {
            self.current_until = Some(time);
            self.awaited = Some((indexer.uptime, now));
        }
        Ok(())
    }
}
