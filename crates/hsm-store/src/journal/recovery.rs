//! Recovers the journal at startup: replays the frames of all segments in order, and then returns the
//! unfinished requests.
//!
//! A *frame* is a record with its header and checksum. *Spares* are empty segments that are allocated in
//! advance. A *quarantine file* keeps a copy of damaged bytes for inspection.

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::store_op::StoreOp;
use tracing::{error, info};

use super::free_space::SPARE_SEGMENTS;
use super::index::Location;
use super::{Journal, Segment};
use crate::record::{FIRST_FRAME, FRAME_HEAD, FrameAt, HeadFound, Kind, Record, SegmentHead};
use crate::segments::Segments;
use crate::{Recovery, StoreError, record};

/// Read size used when loading the recovered requests.
const READ_AHEAD_BYTES: usize = 256 << 10;

/// State collected while replaying the segments.
#[derive(Default)]
struct Replay {
    /// Sequence number and location of every `Put` record, including those of completed requests.
    puts: Vec<(u64, Location)>,
    /// Requests whose `Assign` record was found before their `Put` record.
    assigned_before_put: Vec<RequestKey>,
    /// The state of each segment after its last valid frame.
    tails: Vec<Tail>,
    /// Kind of the last frame in the journal.
    last_kind: Option<Kind>,
}

/// The content of a segment after its last valid frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tail {
    /// Zeros only.
    Zeros,
    /// A write that was torn by a crash.
    TornWrite,
    /// Unknown, because part of the segment cannot be read.
    Unreadable,
}

/// The content of a segment. Unreadable pages are filled with zeros.
pub(super) struct SegmentContent {
    pub bytes: Vec<u8>,
    is_fully_readable: bool,
}

/// A read-ahead buffer.
#[derive(Default)]
struct ReadAhead {
    segment: u32,
    start: u32,
    bytes: Vec<u8>,
}

impl ReadAhead {
    fn get(&self, location: &Location, len: usize) -> Option<&[u8]> {
        if self.segment != location.segment {
            return None;
        }
        let at = location.offset.checked_sub(self.start)? as usize;
        self.bytes.get(at..at.checked_add(len)?)
    }
}

impl<S: Segments> Journal<S> {
    /// Reads all segments and passes the unfinished requests to `on_request`, in order of arrival.
    ///
    /// This also writes to the disk: it saves damaged data to quarantine files, and prepares the segments for
    /// new records.
    pub fn recover(
        &mut self,
        on_request: &mut dyn FnMut(ActionItem, Option<String>),
    ) -> Result<Recovery, StoreError> {
        let mut recovery = Recovery::default();
        let mut replay = Replay::default();

        let ids = self.disk.list().map_err(self.io_error("cannot list segments"))?;
        for id in ids {
            self.next_id = id.saturating_add(1);
            self.replay_segment(id, &mut replay, &mut recovery)?;
        }

        for key in &replay.assigned_before_put {
            // Drop an assignment whose request record was lost to corruption.
            if self.index.get(key).is_some_and(|entry| entry.put.is_none()) {
                self.remove_from_index(key);
            }
        }

        self.select_active_segment(&replay.tails)?;

        // Sorting by sequence number restores the order of arrival, which cleaning does not keep.
        replay.puts.sort_unstable();
        self.deliver_requests(&replay.puts, &mut recovery, on_request)?;

        let store = self.describe();
        let clean_stop = replay.last_kind.is_none_or(|kind| kind == Kind::CleanStop);
        info!(store, requests = recovery.requests, clean_stop, "journal recovered");
        self.refill_spares();
        Ok(recovery)
    }

    /// Replays one segment into the index.
    ///
    /// Damaged records are saved to quarantine files and skipped. A segment with a damaged header is skipped
    /// as a whole, and deleted once a copy is saved. A segment of a newer format version is an error.
    fn replay_segment(
        &mut self,
        id: u32,
        replay: &mut Replay,
        recovery: &mut Recovery,
    ) -> Result<(), StoreError> {
        let SegmentContent { bytes, is_fully_readable } = self.read_segment(id)?;
        let head = match SegmentHead::decode(id, &bytes) {
            HeadFound::Good(head) => head,
            HeadFound::Newer(version) => {
                return Err(StoreError::Incompatible {
                    store: self.describe(),
                    reason: format!(
                        "segment {id} has version {version}, but this program supports only versions up to \
                         {}; use a newer version of coordinatool, or move the directory away",
                        record::VERSION
                    ),
                });
            }
            HeadFound::Bad => {
                // Delete the segment only if a copy of its bytes exists.
                let is_saved = self.save_to_quarantine_file(id, 0, &bytes, recovery);
                if is_saved {
                    self.disk.remove(id).map_err(self.io_error("cannot remove a damaged segment"))?;
                }
                return Ok(());
            }
        };

        let scan = record::scan(&head, &bytes);
        for (start, end) in &scan.damaged {
            self.save_to_quarantine_file(id, *start, &bytes[*start..*end], recovery);
        }

        let size = bytes.len() as u32;
        self.segments.push_back(Segment { head, size, end: scan.end as u32, live_frames: 0, live_bytes: 0 });
        let has_only_zeros_after_frames = scan.clean_rest;
        replay.tails.push(if !is_fully_readable {
            Tail::Unreadable
        } else if has_only_zeros_after_frames {
            Tail::Zeros
        } else {
            Tail::TornWrite
        });

        for frame in &scan.frames {
            self.replay_frame(id, frame, frame.payload_in(&bytes), replay);
            replay.last_kind = Some(frame.kind);
        }
        if !has_only_zeros_after_frames {
            info!(
                store = self.describe(),
                id,
                at = scan.end,
                "ignoring an incomplete write at the end of this journal segment"
            );
        }
        Ok(())
    }

    /// Applies one replayed frame to the index.
    fn replay_frame(&mut self, id: u32, frame: &FrameAt, payload: &[u8], replay: &mut Replay) {
        let Some(key) = record::key_of(payload) else { return };
        let location = Location::of(id, frame);
        match frame.kind {
            Kind::Put => {
                let Some(sequence) = record::sequence_of(payload) else { return };
                // If the index has this key with a different sequence number, the record is a new request
                // that reuses the key. With the same sequence number, the record is a moved or updated copy.
                if self.index.get(&key).is_some_and(|entry| entry.put.is_some() && entry.sequence != sequence)
                {
                    self.remove_from_index(&key);
                }

                self.next_sequence = self.next_sequence.max(sequence.saturating_add(1));
                self.index_put(key, sequence, location);
                replay.puts.push((sequence, location));
            }
            Kind::Assign => {
                // The request may be unknown so far, because cleaning may have moved its `Put` record to a
                // later position than this assignment.
                if self.index.add_placeholder(key) {
                    replay.assigned_before_put.push(key);
                }
                self.index_assignment(&key, Some(location));
            }
            Kind::Unassign => self.index_assignment(&key, None),
            Kind::Remove => self.remove_from_index(&key),
            // The other frames change no request.
            _ => {}
        }
    }

    /// Saves damaged data to a quarantine file, and reports it unless an earlier run already did. Returns
    /// whether the data is saved.
    pub(super) fn save_to_quarantine_file(
        &mut self,
        id: u32,
        offset: usize,
        bytes: &[u8],
        recovery: &mut Recovery,
    ) -> bool {
        let name = format!("quarantine-{id:08x}-{offset:08x}");
        let end = offset + bytes.len();
        let defect = if offset == 0 { "the segment header is damaged" } else { "a record is damaged" };
        let place = format!("segment {id}, bytes {offset} to {end}: {defect}");
        let (report, kept) = match self.disk.quarantine(&name, bytes) {
            Ok(false) => return true,
            Ok(true) => (format!("{place}; saved as {name}"), true),
            Err(error) => (format!("{place}; cannot save a copy: {error}"), false),
        };
        error!(store = self.describe(), "{report}");
        recovery.quarantined.push(report);
        kept
    }

    /// Selects the segment for new records. Normally this is the last segment that has frames.
    ///
    /// Leftover data can follow those frames, and a later recovery must not mistake that data for new frames.
    /// In that case, this function selects another segment or erases the data. `tails` describes what follows
    /// the frames of each segment.
    fn select_active_segment(&mut self, tails: &[Tail]) -> Result<(), StoreError> {
        // The unused segments at the end are the spares of the previous run.
        while self.segments.back().is_some_and(|s| s.end as usize == FIRST_FRAME)
            && tails.get(self.segments.len() - 1) == Some(&Tail::Zeros)
        {
            self.spares.extend(self.segments.pop_back());
        }
        // The loop has collected the spares in descending order, but they must be used in ascending order.
        self.spares.make_contiguous().reverse();

        let tail = self.segments.len().checked_sub(1).and_then(|last| tails.get(last));
        if tail == Some(&Tail::Zeros) {
            return Ok(());
        }

        // A new segment is needed, in addition to the spares. A full disk must not prevent the start.
        match self.allocate_spares(SPARE_SEGMENTS + 1) {
            Ok(()) | Err(StoreError::Full { .. }) => {}
            Err(error) => return Err(error),
        }

        // If there is no space for another segment, erase the torn write instead of using up a spare.
        if self.spares.len() <= SPARE_SEGMENTS && tail == Some(&Tail::TornWrite) && self.zero_tail().is_ok() {
            return Ok(());
        }

        match self.spares.pop_front() {
            Some(spare) => self.segments.push_back(spare),
            None => {
                // Mark the last segment as full. Nothing can be written until space is freed.
                if let Some(last) = self.segments.back_mut() {
                    last.size = last.end;
                }
            }
        }
        Ok(())
    }

    /// Overwrites everything after the last segment's valid frames with zeros. A crash during this write is
    /// safe: the remaining data still starts with an invalid frame and contains no end of batch, so recovery
    /// ignores it.
    fn zero_tail(&mut self) -> Result<(), StoreError> {
        let Some(last) = self.segments.back().copied() else { return Ok(()) };
        let zeros = vec![0; (last.size - last.end) as usize];
        let id = last.head.id;
        let wiped = self.disk.write(id, last.end, &zeros).and_then(|()| self.disk.sync(id));
        wiped.map_err(self.io_error(&format!("cannot write segment {id}")))
    }

    /// Passes the unfinished requests among `puts` to `on_request`, each with its mover.
    ///
    /// A record that cannot be decoded is saved to a quarantine file, and its request is dropped from the
    /// index.
    fn deliver_requests(
        &mut self,
        puts: &[(u64, Location)],
        recovery: &mut Recovery,
        on_request: &mut dyn FnMut(ActionItem, Option<String>),
    ) -> Result<(), StoreError> {
        let mut put_buffer = ReadAhead::default();
        let mut assign_buffer = ReadAhead::default();
        for (_, location) in puts {
            // Skip the records of completed requests, and those that a later record has replaced.
            let payload = self.read_payload(location, &mut put_buffer)?;
            let Some(key) = record::key_of(payload) else { continue };
            let Some(entry) = self.index.get(&key) else { continue };
            if !entry.refers_to(Kind::Put, *location) {
                continue;
            }

            let Ok(Record { op: StoreOp::Put(item), .. }) = record::decode(Kind::Put, payload) else {
                self.save_to_quarantine_file(location.segment, location.offset as usize, payload, recovery);
                self.remove_from_index(&key);
                continue;
            };
            let mover = match entry.assign {
                Some(assignment) => self.read_mover(&key, &assignment, &mut assign_buffer, recovery)?,
                None => None,
            };

            recovery.requests += 1;
            on_request(item, mover);
        }
        Ok(())
    }

    /// Returns the mover of an assignment. A record that cannot be decoded is set aside, and the request then
    /// counts as unassigned.
    fn read_mover(
        &mut self,
        key: &RequestKey,
        assignment: &Location,
        buffer: &mut ReadAhead,
        recovery: &mut Recovery,
    ) -> Result<Option<String>, StoreError> {
        let payload = self.read_payload(assignment, buffer)?;
        if let Ok(Record { op: StoreOp::Assign { mover, .. }, .. }) = record::decode(Kind::Assign, payload) {
            return Ok(Some(mover));
        }

        self.save_to_quarantine_file(assignment.segment, assignment.offset as usize, payload, recovery);
        self.index_assignment(key, None);
        Ok(None)
    }

    /// Returns the payload at `location`, or an empty slice if the segment is too short.
    fn read_payload<'w>(
        &mut self,
        location: &Location,
        buffer: &'w mut ReadAhead,
    ) -> Result<&'w [u8], StoreError> {
        let len = FRAME_HEAD + location.payload as usize;
        if buffer.get(location, len).is_none() {
            let context = format!("cannot read segment {}", location.segment);
            let read_ahead = READ_AHEAD_BYTES.min(self.options.segment_bytes as usize);
            buffer.bytes = vec![0; len.max(read_ahead)];
            let mut read = self.disk.read(location.segment, location.offset, &mut buffer.bytes);
            if read.is_err() {
                // The read-ahead may have hit a bad sector. The frame itself was readable during replay, so
                // retry with only the frame.
                buffer.bytes.truncate(len);
                read = self.disk.read(location.segment, location.offset, &mut buffer.bytes);
            }
            let count = read.map_err(self.io_error(&context))?;
            buffer.bytes.truncate(count);
            buffer.segment = location.segment;
            buffer.start = location.offset;
        }
        Ok(buffer.get(location, len).and_then(|frame| frame.get(FRAME_HEAD..)).unwrap_or_default())
    }

    /// Reads a whole segment. Unreadable pages are returned as zeros, so that their records count as damaged
    /// and the other records survive.
    pub(super) fn read_segment(&mut self, id: u32) -> Result<SegmentContent, StoreError> {
        const PAGE: usize = 4096;
        let size =
            self.disk.size(id).map_err(self.io_error(&format!("cannot get the size of segment {id}")))?;
        let mut bytes = vec![0; size as usize];
        match self.disk.read(id, 0, &mut bytes) {
            Ok(count) => {
                bytes.truncate(count);
                return Ok(SegmentContent { bytes, is_fully_readable: true });
            }
            Err(error) => {
                error!(
                    store = self.describe(),
                    id,
                    %error,
                    "cannot read a journal segment; retrying page by page"
                )
            }
        }

        for (i, page) in bytes.chunks_mut(PAGE).enumerate() {
            if self.disk.read(id, (i * PAGE) as u32, page).is_err() {
                page.fill(0);
            }
        }
        Ok(SegmentContent { bytes, is_fully_readable: false })
    }
}
