//! Journal cleaning: copies the live records of the oldest segment to the end of the journal, and then
//! deletes that segment.

use tracing::{error, warn};

use super::free_space::SPARE_SEGMENTS;
use super::index::Location;
use super::{END_RESERVE_BYTES, Journal};
use crate::record::{FIRST_FRAME, FRAME_HEAD, FrameAt, Kind, frame_len};
use crate::segments::Segments;
use crate::{StoreError, record};

/// Minimum and maximum number of bytes that one cleaning step processes.
pub(super) const CLEAN_STEP_BYTES: (usize, usize) = (64 << 10, 4 << 20);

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
        let budget = (4 * std::mem::take(&mut self.appended)).clamp(CLEAN_STEP_BYTES.0, CLEAN_STEP_BYTES.1);
        if let Err(error) = self.clean_step(budget) {
            warn!(store = self.describe(), %error, "cannot clean the oldest journal segment; retrying at the next sync");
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

    pub(super) fn wants_cleaning(&self) -> bool {
        let Some(oldest) = self.segments.front().filter(|_| self.segments.len() > 1) else { return false };
        if oldest.live == 0 {
            return true;
        }
        let live: u64 = self.segments.iter().map(|s| s.live_bytes).sum();
        let used: u64 = self.segments.iter().map(|s| u64::from(s.size) - FIRST_FRAME as u64).sum();
        let segment = u64::from(self.options.segment_bytes) - FIRST_FRAME as u64;
        if self.spares.len() < SPARE_SEGMENTS {
            // The disk is full. Clean only if there is space to copy to, and the live records are certain to
            // fit into one segment fewer. A weaker condition would copy the same records forever. The
            // estimate allows for the frames that end batches.
            let room = !self.spares.is_empty() || oldest.live_bytes <= self.free() as u64;
            let lost = self.segments.len() * (END_RESERVE_BYTES + self.max_frame_bytes) + used as usize / 64;
            return room && used >= live + segment + lost as u64;
        }
        used > 2 * live + 3 * segment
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
    fn move_records(&mut self, cleaner: &mut Cleaner, budget: usize) -> Result<(), StoreError> {
        let Some(oldest) = self.segments.front().copied() else { return Ok(()) };
        let mut done = 0;
        while let Some(frame) = cleaner.frames.get(cleaner.next).filter(|_| done < budget) {
            // Skipping a dead record also counts against the budget.
            done += FRAME_HEAD;
            let payload = frame.payload_in(&cleaner.bytes);
            let location = Location::of(oldest.head.id, frame);
            let entry = record::key_of(payload).and_then(|key| Some((key, self.index.get(&key)?)));
            let alive = entry.filter(|(_, entry)| match frame.kind {
                Kind::Put => entry.put == Some(location),
                Kind::Assign => entry.assign == Some(location),
                _ => false,
            });
            if let Some((key, entry)) = alive {
                if self.free() < frame_len(payload.len()) {
                    self.make_spares(1)?;
                    self.rotate()?;
                    if self.free() < frame_len(payload.len()) {
                        // The record is larger than a normal segment.
                        self.reserve_space(frame_len(payload.len()), false)?;
                    }
                }
                let moved = self.push(frame.kind, payload);
                match frame.kind {
                    Kind::Put => self.note_put(key, entry.sequence, moved),
                    _ => self.note_assign(&key, Some(moved)),
                }
                done += payload.len();
            }
            cleaner.next += 1;
        }
        Ok(())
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
