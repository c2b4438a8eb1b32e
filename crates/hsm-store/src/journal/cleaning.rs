//! Journal cleaning: copies the live records of the oldest segment to the end of the journal, and then
//! deletes that segment.

use tracing::{error, warn};

use super::free_space::SPARE_SEGMENTS;
use super::index::Location;
use super::{END_RESERVE_BYTES, Journal};
use crate::record::{FIRST_FRAME, FRAME_HEAD, FrameAt, Kind, frame_len};
use crate::segments::Segments;
use crate::{StoreError, record};

const MIN_CLEAN_STEP_BYTES: usize = 64 << 10;
pub(super) const MAX_CLEAN_STEP_BYTES: usize = 4 << 20;

/// Progress of cleaning the oldest segment.
#[derive(Debug)]
pub(super) struct Cleaner {
    bytes: Vec<u8>,
    frames: Vec<FrameAt>,
    next: usize,
}

impl<S: Segments> Journal<S> {
    /// Runs one cleaning step. All appended frames must have been synced.
    pub(super) fn clean(&mut self) {
        let budget =
            (4 * std::mem::take(&mut self.appended)).clamp(MIN_CLEAN_STEP_BYTES, MAX_CLEAN_STEP_BYTES);
        if let Err(error) = self.clean_step(budget) {
            warn!(
                store = self.describe(),
                %error,
                "cannot clean the oldest journal segment; retrying at the next sync"
            );
        }
    }

    pub(super) fn clean_step(&mut self, budget: usize) -> Result<(), StoreError> {
        if self.cleaner.is_none() && self.wants_cleaning() {
            self.cleaner = self.start_cleaning()?;
        }
        let Some(mut cleaner) = self.cleaner.take() else { return Ok(()) };
        if cleaner.next == cleaner.frames.len() {
            // The records copied by the previous step have been synced by now.
            return self.drop_oldest();
        }
        let moved = self.move_records(&mut cleaner, budget);
        self.cleaner = Some(cleaner);
        moved
    }

    /// Returns whether the oldest segment should be cleaned. A segment without live records always should be.
    /// Otherwise the answer depends on the dead space in the whole journal, not on that in the oldest
    /// segment.
    pub(super) fn wants_cleaning(&self) -> bool {
        // The last segment receives the new records, so it is never cleaned.
        if self.segments.len() < 2 {
            return false;
        }
        let oldest = &self.segments[0];
        if oldest.live == 0 {
            return true;
        }

        let live_bytes: u64 = self.segments.iter().map(|segment| segment.live_bytes).sum();
        let used_bytes: u64 =
            self.segments.iter().map(|segment| u64::from(segment.size) - FIRST_FRAME as u64).sum();
        let segment_bytes = u64::from(self.options.segment_bytes) - FIRST_FRAME as u64;
        // With all spare segments in place, the disk is not full. Tolerate as much dead data as live data,
        // plus three segments.
        if self.spares.len() >= SPARE_SEGMENTS {
            return used_bytes > 2 * live_bytes + 3 * segment_bytes;
        }

        // The disk is full. Clean only if there is space to copy to, and the live records are certain to
        // fit into one segment fewer. A weaker condition would copy the same records forever. The
        // estimate allows for the frames that end batches.
        let can_copy = !self.spares.is_empty() || oldest.live_bytes <= self.free() as u64;
        let overhead =
            self.segments.len() * (END_RESERVE_BYTES + self.max_frame_bytes) + used_bytes as usize / 64;
        can_copy && used_bytes >= live_bytes + segment_bytes + overhead as u64
    }

    fn start_cleaning(&mut self) -> Result<Option<Cleaner>, StoreError> {
        let Some(oldest) = self.segments.front().copied() else { return Ok(None) };
        if oldest.live == 0 {
            return self.drop_oldest().map(|()| None);
        }
        let (bytes, _) = self.read_segment(oldest.head.id)?;
        let frames = record::scan(&oldest.head, &bytes).frames;
        Ok(Some(Cleaner { bytes, frames, next: 0 }))
    }

    /// Copies about `budget` bytes of live records to the end of the journal.
    ///
    /// The copies are not synced yet on return. The index points to them at once, which makes the originals
    /// dead.
    fn move_records(&mut self, cleaner: &mut Cleaner, budget: usize) -> Result<(), StoreError> {
        let Some(oldest) = self.segments.front().copied() else { return Ok(()) };
        let mut spent = 0;
        while spent < budget
            && let Some(frame) = cleaner.frames.get(cleaner.next)
        {
            // Skipping a dead record also counts against the budget.
            spent += FRAME_HEAD;

            let payload = frame.payload_in(&cleaner.bytes);
            if let Some(key) = record::key_of(payload)
                && let Some(entry) = self.index.get(&key)
                && entry.refers_to(frame.kind, Location::of(oldest.head.id, frame))
            {
                self.make_room_for_copy(frame_len(payload.len()))?;
                let copy = self.push(frame.kind, payload);
                match frame.kind {
                    Kind::Put => self.index_put(key, entry.sequence, copy),
                    // `refers_to` accepts only `Put` and `Assign` frames.
                    _ => self.index_assignment(&key, Some(copy)),
                }
                spent += payload.len();
            }
            cleaner.next += 1;
        }
        Ok(())
    }

    /// Makes room for a frame in the last segment. Unlike a new request, a copy may use the last spare
    /// segment.
    fn make_room_for_copy(&mut self, frame_bytes: usize) -> Result<(), StoreError> {
        if self.free() >= frame_bytes {
            return Ok(());
        }
        self.make_spares(1)?;
        self.rotate()?;

        // This does nothing unless the record is larger than a normal segment.
        self.reserve_space(frame_bytes)
    }

    fn drop_oldest(&mut self) -> Result<(), StoreError> {
        let Some(oldest) = self.segments.front().copied() else { return Ok(()) };
        if oldest.live > 0 {
            // These records were valid at startup and have been corrupted since.
            error!(
                store = self.describe(),
                segment = oldest.head.id,
                records = oldest.live,
                "journal records have become unreadable; their requests are still in memory, but \
                     will be lost at the next restart"
            );
        }
        self.disk.remove(oldest.head.id).map_err(self.io("cannot remove a segment"))?;
        self.segments.pop_front();
        self.refill();
        Ok(())
    }
}
