//! The journal of the embedded store: an ordered log of operations in fixed-size segments.
//!
//! Records are appended to the newest segment, and the in-memory index only keeps the location of each
//! request's records. Segments are cleaned strictly oldest first. The live records of the oldest segment are
//! copied to the end of the journal, a few at each sync, and the segment is deleted once the copies are
//! durable. The `Remove` records of that segment need no copy, because no older segment remains that could
//! hold the removed requests.
//!
//! Two spare segments are always preallocated: one for new records, and one so that cleaning can make
//! progress. If that allocation fails, the disk is full. New requests are then rejected, while updates of
//! stored requests use the remaining space.

mod cleaning;
mod free_space;
mod index;
mod recovery;

use std::collections::VecDeque;
use std::io;

use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_hsm_protocol::store_op::StoreOp;

use self::cleaning::Cleaner;
use self::free_space::SPARE_SEGMENTS;
use self::index::{Location, Requests};
use super::record::{FIRST_FRAME, FRAME_HEAD, FrameAt, Kind, SegmentHead, frame_len};
use super::segments::Segments;
use super::{StoreError, key_of};
use crate::record;

/// Space that each segment reserves for its closing frames.
const END_RESERVE_BYTES: usize = 4 * FRAME_HEAD;
/// When more unsynced data than this is buffered, it is synced without waiting for a call to `sync`.
const MAX_PENDING_BYTES: usize = 8 << 20;

#[derive(Debug, Clone, Copy)]
pub struct JournalOptions {
    /// Size of a segment in bytes. A segment is made larger if a record requires it.
    pub segment_bytes: u32,
    /// Random seed for the segment nonces.
    pub seed: u64,
}

impl Location {
    fn of(segment: u32, frame: &FrameAt) -> Self {
        Self { segment, offset: frame.offset, payload: frame.payload }
    }

    fn bytes(&self) -> u64 {
        frame_len(self.payload as usize) as u64
    }
}

#[derive(Debug, Clone, Copy)]
struct Segment {
    head: SegmentHead,
    size: u32,
    /// Offset just after the last frame.
    end: u32,
    /// Number of live frames. `live_bytes` is their total size.
    live_frames: u32,
    live_bytes: u64,
}

/// A journal on a real or simulated disk.
#[derive(Debug)]
pub struct Journal<S> {
    disk: S,
    options: JournalOptions,
    index: Requests,
    /// Oldest first. New records go to the last one.
    segments: VecDeque<Segment>,
    /// Preallocated empty segments in ascending order. Their numbers are higher than those of all used
    /// segments.
    spares: VecDeque<Segment>,
    /// The unsynced frames at the end of the last segment.
    unsynced_frames: Vec<u8>,
    next_sequence: u64,
    next_id: u32,
    cleaner: Option<Cleaner>,
    /// Bytes appended since the last cleaning step.
    bytes_since_cleaning: usize,
    /// Size of the largest record frame seen. Up to this much space can be wasted at the end of a segment.
    max_frame_bytes: usize,
    /// The last attempt to allocate the spare segments failed, and this was logged.
    is_full: bool,
    /// Reused for encoding each record.
    payload_buffer: Vec<u8>,
}

impl<S: Segments> Journal<S> {
    /// Creates a journal. Call [`Journal::recover`] before using it.
    pub fn new(disk: S, options: JournalOptions) -> Self {
        let least = (FIRST_FRAME + END_RESERVE_BYTES + 256) as u32;
        let options = JournalOptions { segment_bytes: options.segment_bytes.max(least), ..options };
        Self {
            disk,
            options,
            index: Requests::new(),
            segments: VecDeque::new(),
            spares: VecDeque::new(),
            unsynced_frames: Vec::new(),
            next_sequence: 1,
            next_id: 1,
            cleaner: None,
            bytes_since_cleaning: 0,
            max_frame_bytes: 0,
            is_full: false,
            payload_buffer: Vec::new(),
        }
    }

    /// Returns the underlying disk.
    pub fn disk(&self) -> &S {
        &self.disk
    }

    /// Returns the underlying disk, for fault injection.
    pub fn disk_mut(&mut self) -> &mut S {
        &mut self.disk
    }

    /// Returns the underlying disk without flushing.
    pub fn into_disk(self) -> S {
        self.disk
    }

    /// Returns the number of stored requests.
    pub fn len(&self) -> usize {
        self.index.len()
    }

    pub fn is_empty(&self) -> bool {
        self.index.len() == 0
    }

    /// Returns whether a request is stored, including one that is not synced yet.
    pub fn holds(&self, key: &RequestKey) -> bool {
        self.index.contains(key)
    }

    /// Returns a description for log messages.
    pub fn describe(&self) -> String {
        format!("embedded store {}", self.disk.describe())
    }

    fn io_error(&self, context: &str) -> impl FnOnce(io::Error) -> StoreError + use<S> {
        let store = self.describe();
        let context = context.to_owned();
        move |source| StoreError::from_io(store, context, source)
    }

    // Maintenance of the index and of each segment's live counts.

    fn segment_of(&mut self, location: &Location) -> Option<&mut Segment> {
        let position =
            self.segments.binary_search_by_key(&location.segment, |segment| segment.head.id).ok()?;
        self.segments.get_mut(position)
    }

    fn count_as_live(&mut self, location: &Location) {
        let Some(segment) = self.segment_of(location) else { return };
        segment.live_frames += 1;
        segment.live_bytes += location.bytes();
        self.max_frame_bytes = self.max_frame_bytes.max(location.bytes() as usize);
    }

    fn count_as_dead(&mut self, location: &Location) {
        let Some(segment) = self.segment_of(location) else { return };
        segment.live_frames -= 1;
        segment.live_bytes -= location.bytes();
    }

    fn index_put(&mut self, key: RequestKey, sequence: u64, put: Location) {
        self.count_as_live(&put);
        if let Some(old) = self.index.set_put(key, sequence, put) {
            self.count_as_dead(&old);
        }
    }

    fn index_assignment(&mut self, key: &RequestKey, assign: Option<Location>) {
        let Ok(old) = self.index.set_assign(key, assign) else { return };
        if let Some(location) = &assign {
            self.count_as_live(location);
        }
        if let Some(location) = &old {
            self.count_as_dead(location);
        }
    }

    fn remove_from_index(&mut self, key: &RequestKey) {
        let Some(entry) = self.index.remove(key) else { return };
        for location in [entry.put, entry.assign].iter().flatten() {
            self.count_as_dead(location);
        }
    }

    // Appending.

    /// Appends all of the operations or none of them. An operation on a request that is not stored is
    /// skipped. That happens if the request was rejected for lack of space.
    ///
    /// The operations are durable only after `sync`. If the spare segments cannot be allocated, a batch with
    /// any `Put` fails as a whole.
    pub fn append(&mut self, ops: &[StoreOp]) -> Result<(), StoreError> {
        // Check and measure all operations first, so that nothing can fail after the first one is written.
        let has_new_requests = ops.iter().any(|op| matches!(op, StoreOp::Put(_)));
        let mut needed_bytes = 0;
        for op in ops {
            let key = key_of(op);
            let payload_bytes = record::payload_len(op);
            if payload_bytes > record::MAX_PAYLOAD {
                let reason = format!("its record of {payload_bytes} bytes exceeds the maximum record size");
                return Err(StoreError::Unstorable { store: self.describe(), key, reason });
            }
            // An operation on an unknown request needs no space, unless a `Put` of this batch may add it.
            if has_new_requests || self.index.contains(&key) {
                needed_bytes += frame_len(payload_bytes);
            }
        }
        if needed_bytes == 0 {
            return Ok(());
        }

        // New requests must not use the last free space, because cleaning and the updates of stored requests
        // need it.
        if has_new_requests {
            self.allocate_spares(SPARE_SEGMENTS)?;
        }
        self.reserve_space(needed_bytes)?;

        for op in ops {
            self.write_op(op);
        }
        self.bytes_since_cleaning += needed_bytes;

        if self.unsynced_frames.len() > MAX_PENDING_BYTES {
            // The append has succeeded even if this flush fails. The next sync retries it.
            let _ = self.flush(Kind::Commit);
        }
        Ok(())
    }

    /// Buffers the frame of one operation and updates the index. The caller must have reserved the space.
    /// Skips an operation other than `Put` on an unknown request, and an `Unassign` of a request without a
    /// mover.
    fn write_op(&mut self, op: &StoreOp) {
        let key = key_of(op);
        let stored = self.index.get(&key);
        if stored.is_none() && !matches!(op, StoreOp::Put(_)) {
            return;
        }
        if matches!(op, StoreOp::Unassign { .. }) && stored.is_some_and(|entry| entry.assign.is_none()) {
            return;
        }

        // A request that is stored again keeps its position in the order of arrival.
        let sequence = stored.map_or(self.next_sequence, |entry| entry.sequence);
        self.next_sequence = self.next_sequence.max(sequence + 1);

        let mut payload = std::mem::take(&mut self.payload_buffer);
        payload.clear();
        let kind = record::push_payload(op, sequence, &mut payload);
        let location = self.push_frame(kind, &payload);
        self.payload_buffer = payload;

        match kind {
            Kind::Put => self.index_put(key, sequence, location),
            Kind::Assign => self.index_assignment(&key, Some(location)),
            Kind::Unassign => self.index_assignment(&key, None),
            // Only `Remove` is left: `push_payload` encodes a note as a `Put` or a `Remove`.
            _ => self.remove_from_index(&key),
        }
    }

    /// Appends a frame to the last segment. The caller must have reserved the space.
    fn push_frame(&mut self, kind: Kind, payload: &[u8]) -> Location {
        let Some(segment) = self.segments.back_mut() else {
            unreachable!("the caller must have reserved a segment")
        };
        let offset = segment.end;
        record::push_frame(&segment.head, offset, kind, payload, &mut self.unsynced_frames);
        segment.end += frame_len(payload.len()) as u32;
        assert!(segment.end <= segment.size, "the caller must have reserved space for the frame");
        Location { segment: segment.head.id, offset, payload: payload.len() as u32 }
    }

    /// Makes all appended operations durable. After a failure they stay buffered and the next call writes
    /// them again, because a failed sync leaves the disk contents unknown.
    pub fn sync(&mut self) -> Result<(), StoreError> {
        self.flush_unsynced()?;
        self.clean();
        Ok(())
    }

    fn flush(&mut self, end: Kind) -> Result<(), StoreError> {
        let Some(before) = self.segments.back().copied() else { return Ok(()) };
        let kept = self.unsynced_frames.len();
        self.push_frame(end, &[]);

        let start = before.end - kept as u32;
        let id = before.head.id;
        let written = self.disk.write(id, start, &self.unsynced_frames).and_then(|()| self.disk.sync(id));
        if let Err(error) = written {
            // Remove only the end frame from the buffer. The next flush writes the other frames to the same
            // offsets again.
            self.unsynced_frames.truncate(kept);
            if let Some(segment) = self.segments.back_mut() {
                segment.end = before.end;
            }
            return Err(self.io_error(&format!("cannot write segment {id}"))(error));
        }

        self.unsynced_frames.clear();
        self.unsynced_frames.shrink_to(1 << 20);
        Ok(())
    }

    fn flush_unsynced(&mut self) -> Result<(), StoreError> {
        if self.unsynced_frames.is_empty() { Ok(()) } else { self.flush(Kind::Commit) }
    }

    /// Syncs all operations and records a clean shutdown.
    pub fn close(&mut self) -> Result<(), StoreError> {
        self.end_segment(Kind::CleanStop)
    }

    /// Flushes the pending frames followed by an `end` frame, if the last segment has space for it.
    fn end_segment(&mut self, end: Kind) -> Result<(), StoreError> {
        let has_room = self.segments.back().is_some_and(|s| (s.size - s.end) as usize >= FRAME_HEAD);
        if has_room { self.flush(end) } else { Ok(()) }
    }
}
