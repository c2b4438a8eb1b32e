//! Space management of the journal: preallocates spare segments and handles a full disk.

use std::io;

use tracing::{info, warn};

use super::cleaning::MAX_CLEAN_STEP_BYTES;
use super::{END_RESERVE_BYTES, Journal, Segment};
use crate::StoreError;
use crate::record::{FIRST_FRAME, Kind, SegmentHead};
use crate::segments::Segments;

/// Number of empty segments that must exist before new requests are accepted.
pub(super) const SPARE_SEGMENTS: usize = 2;
/// Maximum number of cleaning steps per `has_room` call. The limit matters because completions cannot be
/// written during the call.
const MAX_CLEAN_STEPS_WHEN_FULL: usize = 8;

impl<S: Segments> Journal<S> {
    /// Returns the number of bytes available for records in the last segment.
    pub(super) fn free_bytes(&self) -> usize {
        self.segments.back().map_or(0, |s| ((s.size - s.end) as usize).saturating_sub(END_RESERVE_BYTES))
    }

    /// Makes sure that the last segment has room for `bytes`, and switches to another segment if it has not.
    ///
    /// A switch seals and syncs the current segment. If `bytes` do not fit into a spare segment, a larger
    /// segment is created.
    pub(super) fn reserve_space(&mut self, bytes: usize) -> Result<(), StoreError> {
        if self.free_bytes() >= bytes {
            return Ok(());
        }

        let size = FIRST_FRAME + bytes + END_RESERVE_BYTES;
        let size = u32::try_from(size).map_err(|_| StoreError::Io {
            store: self.describe(),
            context: "the batch is too large for one journal segment".to_owned(),
            source: io::ErrorKind::InvalidInput.into(),
        })?;

        // Remove the spare segments that are too small. They could not be used later, because their numbers
        // are lower than the number of the larger segment that is about to be created.
        while let Some(spare) = self.spares.front()
            && spare.size < size
        {
            let id = spare.head.id;
            self.disk.remove(id).map_err(self.io_error("cannot remove an empty segment"))?;
            self.spares.pop_front();
        }

        if self.spares.is_empty() {
            let larger = self.create_segment(size.max(self.options.segment_bytes))?;
            self.spares.push_back(larger);
        }
        self.switch_to_spare()
    }

    /// Seals the last segment and switches to a spare segment, which must exist.
    pub(super) fn switch_to_spare(&mut self) -> Result<(), StoreError> {
        self.end_segment(Kind::Seal)?;
        debug_assert!(self.unsynced_frames.is_empty() && !self.spares.is_empty());
        self.segments.extend(self.spares.pop_front());
        self.refill_spares();
        Ok(())
    }

    /// Tries to allocate the spare segments. Logs once when that starts to fail, and once when it succeeds
    /// again.
    pub(super) fn refill_spares(&mut self) {
        let full = self.allocate_spares(SPARE_SEGMENTS).is_err();
        if full != std::mem::replace(&mut self.is_full, full) {
            let store = self.describe();
            if full {
                let needs = self.options.segment_bytes;
                warn!(
                    store,
                    needs,
                    "no disk space for another journal segment (`needs` is its size in bytes); new \
                         requests cannot be stored"
                );
            } else {
                info!(store, "the journal has free disk space again");
            }
        }
    }

    pub(super) fn allocate_spares(&mut self, count: usize) -> Result<(), StoreError> {
        while self.spares.len() < count {
            let spare = self.create_segment(self.options.segment_bytes)?;
            self.spares.push_back(spare);
        }
        Ok(())
    }

    pub(super) fn create_segment(&mut self, size: u32) -> Result<Segment, StoreError> {
        let id = self.next_id;
        // Mix the bits, so that consecutive segment numbers get unrelated nonces.
        let nonce = (self.options.seed ^ u64::from(id)).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
        let head = SegmentHead { id, nonce };
        self.disk.create(id, size, &head.encode()).map_err(self.io_error("cannot create a segment"))?;
        self.next_id = id.saturating_add(1);
        Ok(Segment { head, size, end: FIRST_FRAME as u32, live_frames: 0, live_bytes: 0 })
    }

    /// Returns whether new requests can be stored. If the disk is full, first tries to free space by
    /// cleaning.
    pub fn has_room(&mut self) -> bool {
        for _ in 0..MAX_CLEAN_STEPS_WHEN_FULL {
            self.refill_spares();
            if !self.is_full {
                return true;
            }
            let idle = self.cleaner.is_none() && !self.wants_cleaning();
            if idle || self.flush_unsynced().is_err() || self.clean_step(MAX_CLEAN_STEP_BYTES).is_err() {
                return false;
            }
        }
        false
    }
}
