//! Journal cleaning: copies the live records of the oldest segment to the end of the journal, and then
//! deletes that segment.
//!
//! A record is *live* while the index refers to it, and *dead* once its request has completed or a later
//! record has replaced it. A *frame* is a record with its header. *Spares* are empty segments that are
//! allocated in advance.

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
    next_frame: usize,
}

impl<S: Segments> Journal<S> {
    /// Runs one cleaning step. All appended frames must have been synced.
    pub(super) fn clean(&mut self) {
        let budget_bytes = (4 * std::mem::take(&mut self.bytes_since_cleaning))
            .clamp(MIN_CLEAN_STEP_BYTES, MAX_CLEAN_STEP_BYTES);
        if let Err(error) = self.clean_step(budget_bytes) {
            warn!(
                store = self.describe(),
                %error,
                "cannot clean the oldest journal segment; retrying at the next sync"
            );
        }
    }

    pub(super) fn clean_step(&mut self, budget_bytes: usize) -> Result<(), StoreError> {
        if self.cleaner.is_none() && self.wants_cleaning() {
            self.cleaner = self.start_cleaning()?;
        }
        let Some(mut cleaner) = self.cleaner.take() else { return Ok(()) };
        if cleaner.next_frame == cleaner.frames.len() {
            // The records copied by the previous step have been synced by now.
            return self.delete_oldest_segment();
        }
        let moved = self.copy_live_records(&mut cleaner, budget_bytes);
        self.cleaner = Some(cleaner);
        moved
    }

    /// Returns whether the oldest segment should be cleaned. The answer is yes if that segment has no live
    /// records. Otherwise the answer depends on the dead space in the whole journal, not only in the oldest
    /// segment.
    pub(super) fn wants_cleaning(&self) -> bool {
        // The last segment receives the new records, so it is never cleaned.
        if self.segments.len() < 2 {
            return false;
        }
        let oldest = &self.segments[0];
        if oldest.live_frames == 0 {
            return true;
        }

        let live_bytes: u64 = self.segments.iter().map(|segment| segment.live_bytes).sum();
        let capacity_bytes: u64 =
            self.segments.iter().map(|segment| u64::from(segment.size) - FIRST_FRAME as u64).sum();
        let usable_segment_bytes = u64::from(self.options.segment_bytes) - FIRST_FRAME as u64;
        // The disk is not full if all spare segments are allocated. In that case, clean only if the space
        // without live data is larger than the live data plus three segments.
        if self.spares.len() >= SPARE_SEGMENTS {
            return capacity_bytes > 2 * live_bytes + 3 * usable_segment_bytes;
        }

        // The disk is full. Clean only if there is space to copy to, and if the live records are certain to
        // need one segment less than they occupy now. With a weaker condition, cleaning would copy the same
        // records forever.
        let can_copy = !self.spares.is_empty() || oldest.live_bytes <= self.free_bytes() as u64;
        let unusable_at_segment_ends = self.segments.len() * (END_RESERVE_BYTES + self.max_frame_bytes);
        let estimated_commit_frames = capacity_bytes as usize / 64;
        let bytes_after_cleaning = live_bytes + (unusable_at_segment_ends + estimated_commit_frames) as u64;
        can_copy && bytes_after_cleaning + usable_segment_bytes <= capacity_bytes
    }

    fn start_cleaning(&mut self) -> Result<Option<Cleaner>, StoreError> {
        let Some(oldest) = self.segments.front().copied() else { return Ok(None) };
        if oldest.live_frames == 0 {
            return self.delete_oldest_segment().map(|()| None);
        }
        let bytes = self.read_segment(oldest.head.id)?.bytes;
        let frames = record::scan(&oldest.head, &bytes).frames;
        Ok(Some(Cleaner { bytes, frames, next_frame: 0 }))
    }

    /// Copies about `budget_bytes` bytes of live records to the end of the journal.
    ///
    /// The copies are not synced yet on return. The index points to them at once, which makes the originals
    /// dead.
    fn copy_live_records(&mut self, cleaner: &mut Cleaner, budget_bytes: usize) -> Result<(), StoreError> {
        let Some(oldest) = self.segments.front().copied() else { return Ok(()) };
        let mut spent_bytes = 0;
        while spent_bytes < budget_bytes
            && let Some(frame) = cleaner.frames.get(cleaner.next_frame)
        {
            // Skipping a dead record also counts against the budget.
            spent_bytes += FRAME_HEAD;

            let payload = frame.payload_in(&cleaner.bytes);
            if let Some(key) = record::key_of(payload)
                && let Some(entry) = self.index.get(&key)
                && entry.refers_to(frame.kind, Location::of(oldest.head.id, frame))
            {
                self.make_room_for_copy(frame_len(payload.len()))?;
                let copy = self.push_frame(frame.kind, payload);
                match frame.kind {
                    Kind::Put => self.index_put(key, entry.sequence, copy),
                    // `refers_to` accepts only `Put` and `Assign` frames.
                    _ => self.index_assignment(&key, Some(copy)),
                }
                spent_bytes += payload.len();
            }
            cleaner.next_frame += 1;
        }
        Ok(())
    }

    /// Makes room for a frame in the last segment. Unlike a new request, a copy may use the last spare
    /// segment.
    fn make_room_for_copy(&mut self, frame_bytes: usize) -> Result<(), StoreError> {
        if self.free_bytes() >= frame_bytes {
            return Ok(());
        }
        self.allocate_spares(1)?;
        self.switch_to_spare()?;

        // This does nothing unless the record is larger than a normal segment.
        self.reserve_space(frame_bytes)
    }

    fn delete_oldest_segment(&mut self) -> Result<(), StoreError> {
        let Some(oldest) = self.segments.front().copied() else { return Ok(()) };
        if oldest.live_frames > 0 {
            // These records were valid at startup and have been corrupted since.
            error!(
                store = self.describe(),
                segment = oldest.head.id,
                records = oldest.live_frames,
                "journal records have become unreadable; their requests are still in memory, but \
                     will be lost at the next restart"
            );
        }
        self.disk.remove(oldest.head.id).map_err(self.io_error("cannot remove a segment"))?;
        self.segments.pop_front();
        self.refill_spares();
        Ok(())
    }
}
