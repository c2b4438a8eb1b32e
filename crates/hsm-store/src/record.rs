//! The on-disk format of the journal: segment headers, frames, and the records inside the frames. This module
//! does no I/O.
//!
//! All numbers are little-endian. A segment starts with two copies of its header in separate sectors,
//! followed by frames aligned to 8 bytes, followed by zeros. A frame's checksum covers the segment's nonce
//! and the frame's offset. Neither stale data from an earlier file nor user-supplied `hai_data` can therefore
//! be mistaken for a frame.

use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
use coordinatool_hsm_protocol::store_op::StoreOp;
use lustreapi_sys::Fid;

use crate::notes;

/// Version of the format.
pub const VERSION: u32 = 1;
/// Offset of the first frame in a segment.
pub const FIRST_FRAME: usize = 1024;
/// Offset of the second copy of the header, which is in a separate sector.
const SECOND_HEAD: usize = 512;
const HEAD_LEN: usize = 40;
const HEAD_MAGIC: [u8; 8] = *b"coordtJ\n";
/// Size of a frame header in bytes.
pub const FRAME_HEAD: usize = 24;
/// The offset of each frame is a multiple of this number of bytes.
const FRAME_ALIGNMENT: usize = 8;
const FRAME_MAGIC: [u8; 4] = [0xc7, b'R', b'e', 0x9c];
/// Maximum payload size in bytes. This is more than one message of the mover protocol can contain.
pub const MAX_PAYLOAD: usize = 256 << 20;

/// The header of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentHead {
    /// The segment number. Segments are read in ascending order.
    pub id: u32,
    /// A random number that is mixed into all checksums.
    pub nonce: u64,
}

/// The result of decoding a segment header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeadFound {
    /// At least one of the two copies is valid.
    Good(SegmentHead),
    /// The segment has this newer format version.
    Newer(u32),
    /// Both copies are damaged.
    Bad,
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..at + 4)?.try_into().ok().map(u32::from_le_bytes)
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..at + 8)?.try_into().ok().map(u64::from_le_bytes)
}

impl SegmentHead {
    /// Encodes both copies of the header, padded up to the first frame.
    pub fn encode(&self) -> Vec<u8> {
        let mut head = Vec::with_capacity(FIRST_FRAME);
        head.extend_from_slice(&HEAD_MAGIC);
        head.extend_from_slice(&VERSION.to_le_bytes());
        head.extend_from_slice(&self.id.to_le_bytes());
        head.extend_from_slice(&self.nonce.to_le_bytes());
        head.resize(HEAD_LEN - 4, 0);
        let crc = crc32fast::hash(&head);
        head.extend_from_slice(&crc.to_le_bytes());
        let copy = head.clone();
        head.resize(SECOND_HEAD, 0);
        head.extend_from_slice(&copy);
        head.resize(FIRST_FRAME, 0);
        head
    }

    /// Decodes the header of segment `id` from the start of the segment.
    pub fn decode(id: u32, bytes: &[u8]) -> HeadFound {
        for start in [0, SECOND_HEAD] {
            let Some(head) = bytes.get(start..start + HEAD_LEN) else { continue };
            let good = head.starts_with(&HEAD_MAGIC)
                && u32_at(head, HEAD_LEN - 4) == Some(crc32fast::hash(&head[..HEAD_LEN - 4]));
            if !good {
                continue;
            }
            match (u32_at(head, 8), u32_at(head, 12), u64_at(head, 16)) {
                (Some(VERSION), Some(found), Some(nonce)) if found == id => {
                    return HeadFound::Good(Self { id, nonce });
                }
                (Some(version), ..) if version > VERSION => return HeadFound::Newer(version),
                _ => {}
            }
        }
        HeadFound::Bad
    }

    /// Returns the initial value for this segment's frame checksums.
    fn salt(&self) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&self.nonce.to_le_bytes());
        hasher.update(&self.id.to_le_bytes());
        hasher.finalize()
    }
}

/// The type of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// [`StoreOp::Put`], with the request's sequence number.
    Put = 1,
    /// [`StoreOp::Assign`].
    Assign = 2,
    /// [`StoreOp::Unassign`].
    Unassign = 3,
    /// [`StoreOp::Remove`].
    Remove = 4,
    /// Ends the batch of frames that one sync made durable. Has no payload.
    Commit = 5,
    /// Ends a batch and marks the segment as full. The journal continues in the next segment.
    Seal = 6,
    /// Ends a batch and marks a clean shutdown.
    CleanStop = 7,
    /// Identifies the redis state that a spill file continues from. Only in spill files.
    Spill = 8,
    /// Starts a snapshot: all requests follow, interleaved with new changes. Only in spill files.
    Snapshot = 9,
    /// Marks the snapshot as complete. Only in spill files.
    SnapshotEnd = 10,
}

impl Kind {
    fn from_byte(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::Put,
            2 => Self::Assign,
            3 => Self::Unassign,
            4 => Self::Remove,
            5 => Self::Commit,
            6 => Self::Seal,
            7 => Self::CleanStop,
            8 => Self::Spill,
            9 => Self::Snapshot,
            10 => Self::SnapshotEnd,
            _ => return None,
        })
    }

    /// Returns whether this frame ends a batch, which means that a sync was issued for all earlier frames in
    /// its segment.
    pub fn ends_batch(self) -> bool {
        matches!(self, Self::Commit | Self::Seal | Self::CleanStop)
    }
}

/// Returns the size of a frame with this payload length, including header and padding.
pub fn frame_len(payload: usize) -> usize {
    (FRAME_HEAD + payload).next_multiple_of(FRAME_ALIGNMENT)
}

/// Encodes a frame that will be written at `offset` in the segment, and appends it to `out`.
pub fn push_frame(head: &SegmentHead, offset: u32, kind: Kind, payload: &[u8], out: &mut Vec<u8>) {
    debug_assert!(payload.len() <= MAX_PAYLOAD && offset.is_multiple_of(8));
    let start = out.len();
    out.extend_from_slice(&FRAME_MAGIC);
    out.extend_from_slice(&(payload.len() as u32).to_le_bytes());
    out.extend_from_slice(&[kind as u8, 0, 0, 0]);
    out.extend_from_slice(&crc32fast::hash(payload).to_le_bytes());
    let crc = head_crc(head.salt(), offset, &out[start..]);
    out.extend_from_slice(&crc.to_le_bytes());
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(payload);
    out.resize(start + frame_len(payload.len()), 0);
}

fn head_crc(salt: u32, offset: u32, head: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(salt);
    hasher.update(&offset.to_le_bytes());
    hasher.update(&head[..16]);
    hasher.finalize()
}

/// A frame found in a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameAt {
    /// Offset of the frame in its segment.
    pub offset: u32,
    /// Payload length in bytes.
    pub payload: u32,
    pub kind: Kind,
}

impl FrameAt {
    /// Returns the frame's payload from the bytes of its segment.
    pub(super) fn payload_in<'a>(&self, segment: &'a [u8]) -> &'a [u8] {
        let start = self.offset as usize + FRAME_HEAD;
        segment.get(start..start + self.payload as usize).unwrap_or_default()
    }

    /// Returns the offset just after the frame.
    pub fn end(&self) -> usize {
        self.offset as usize + frame_len(self.payload as usize)
    }
}

/// Decodes the frame at the start of `bytes`, which were read from `offset` in the segment. Returns the frame
/// and its payload if it is complete and its checksums match.
pub fn read_frame<'a>(head: &SegmentHead, offset: u32, bytes: &'a [u8]) -> Option<(FrameAt, &'a [u8])> {
    match check_frame(head.salt(), offset, bytes) {
        FrameCheck::Good(frame) => Some((frame, bytes.get(FRAME_HEAD..FRAME_HEAD + frame.payload as usize)?)),
        FrameCheck::BadPayload(_) | FrameCheck::NoFrame => None,
    }
}

enum FrameCheck {
    Good(FrameAt),
    /// The header is valid, so the frame's length is known, but the payload is corrupt.
    BadPayload(FrameAt),
    /// The header is invalid, or the frame is cut off.
    NoFrame,
}

fn check_frame(salt: u32, offset: u32, bytes: &[u8]) -> FrameCheck {
    let Some(head) = bytes.get(..FRAME_HEAD) else { return FrameCheck::NoFrame };
    let (Some(payload), Some(body_crc), Some(crc)) = (u32_at(head, 4), u32_at(head, 12), u32_at(head, 16))
    else {
        return FrameCheck::NoFrame;
    };
    if !head.starts_with(&FRAME_MAGIC) || crc != head_crc(salt, offset, head) {
        return FrameCheck::NoFrame;
    }

    let Some(kind) = Kind::from_byte(head[8]) else { return FrameCheck::NoFrame };
    let frame = FrameAt { offset, payload, kind };
    match bytes.get(FRAME_HEAD..FRAME_HEAD + payload as usize) {
        Some(body) if crc32fast::hash(body) == body_crc => FrameCheck::Good(frame),
        Some(_) => FrameCheck::BadPayload(frame),
        None => FrameCheck::NoFrame,
    }
}

/// The result of scanning a segment.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Scan {
    /// The valid frames, in order.
    pub frames: Vec<FrameAt>,
    /// Corrupt ranges `(start, end)`. A later frame ends a batch, so these ranges were written completely and
    /// are not torn writes.
    pub damaged: Vec<(usize, usize)>,
    /// Offset just after the last valid frame.
    pub end: usize,
    /// Whether only zeros follow `end`, so that more frames can be appended.
    pub clean_rest: bool,
}

/// Scans all frames of a segment.
///
/// If an invalid frame is followed by a frame that ends a batch, a sync of the invalid frame had at least
/// been started. Such a frame counts as corrupt, and the scan continues after it. Any other invalid frame
/// counts as a write that a crash has torn. The scan ignores that frame and everything after it.
pub fn scan(head: &SegmentHead, bytes: &[u8]) -> Scan {
    let (mut frames, mut gaps) = find_frames_and_gaps(head.salt(), bytes);
    let last_batch_end = frames.iter().rfind(|frame| frame.kind.ends_batch());
    let durable_end = last_batch_end.map_or(FIRST_FRAME, FrameAt::end);

    // After the last complete batch, only frames before the first gap are valid.
    if let Some(&(torn_start, _)) = gaps.iter().find(|(start, _)| *start >= durable_end) {
        frames.retain(|frame| (frame.offset as usize) < torn_start);
    }
    gaps.retain(|(start, _)| *start < durable_end);

    let end = frames.last().map_or(FIRST_FRAME, FrameAt::end).max(durable_end);
    let rest = bytes.get(end..).unwrap_or_default();
    Scan { frames, damaged: gaps, end, clean_rest: is_all_zeros(rest) }
}

/// Returns the frames with correct checksums, and the ranges `(start, end)` of invalid bytes between them.
///
/// Bytes without a valid header after the last frame are not returned as a range.
fn find_frames_and_gaps(salt: u32, bytes: &[u8]) -> (Vec<FrameAt>, Vec<(usize, usize)>) {
    let mut frames = Vec::new();
    let mut gaps = Vec::new();
    let mut offset = FIRST_FRAME;

    while offset + FRAME_HEAD <= bytes.len() {
        match check_frame(salt, offset as u32, &bytes[offset..]) {
            FrameCheck::Good(frame) => {
                frames.push(frame);
                offset = frame.end();
            }
            FrameCheck::BadPayload(frame) => {
                gaps.push((offset, frame.end().min(bytes.len())));
                offset = frame.end();
            }
            FrameCheck::NoFrame => {
                // Without a valid header the frame's length is unknown, so search for the next header.
                let Some(next) = next_frame(salt, bytes, offset + FRAME_ALIGNMENT) else { break };
                gaps.push((offset, next));
                offset = next;
            }
        }
    }
    (frames, gaps)
}

/// Returns whether all bytes are zero, as in a spare segment. Compares whole pages, which is much faster than
/// testing each byte.
fn is_all_zeros(bytes: &[u8]) -> bool {
    static ZEROS: [u8; 4096] = [0; 4096];
    bytes.chunks(ZEROS.len()).all(|page| page == &ZEROS[..page.len()])
}

/// Returns the first offset at or after `from` that has a valid frame header.
fn next_frame(salt: u32, bytes: &[u8], from: usize) -> Option<usize> {
    let mut places = memchr::memmem::find_iter(bytes.get(from..)?, &FRAME_MAGIC).map(|at| from + at);
    places.find(|&at| {
        at.is_multiple_of(FRAME_ALIGNMENT)
            && !matches!(check_frame(salt, at as u32, &bytes[at..]), FrameCheck::NoFrame)
    })
}

/// A decoded frame payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub op: StoreOp,
    /// For [`StoreOp::Put`], the sequence number that orders requests by arrival. Otherwise 0.
    pub sequence: u64,
}

/// A payload cannot be decoded, because it is malformed or was written by a newer version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid {kind:?} record of {len} bytes")]
pub struct RecordError {
    kind: Kind,
    len: usize,
}

/// Size of the request key at the start of each payload.
const KEY_LEN: usize = 24;
/// Size of the fields of a [`Kind::Put`] between its key and its data.
const PUT_FIELDS_LEN: usize = 8 + 16 + 5 * 8 + 4 * 4;

fn push_fid(fid: Fid, out: &mut Vec<u8>) {
    out.extend_from_slice(&fid.seq.to_le_bytes());
    out.extend_from_slice(&fid.oid.to_le_bytes());
    out.extend_from_slice(&fid.ver.to_le_bytes());
}

fn fid_at(bytes: &[u8], at: usize) -> Option<Fid> {
    Some(Fid::new(u64_at(bytes, at)?, u32_at(bytes, at + 8)?, u32_at(bytes, at + 12)?))
}

/// Returns the key of the request that a payload refers to.
pub fn key_of(payload: &[u8]) -> Option<RequestKey> {
    Some(RequestKey { cookie: u64_at(payload, 0)?, fid: fid_at(payload, 8)? })
}

/// Returns the sequence number in the payload of a [`Kind::Put`].
pub fn sequence_of(payload: &[u8]) -> Option<u64> {
    u64_at(payload, KEY_LEN)
}

/// Encodes an operation as a payload, appends it to `out`, and returns the frame kind.
pub fn push_payload(op: &StoreOp, sequence: u64, out: &mut Vec<u8>) -> Kind {
    match op {
        StoreOp::Put(item) => {
            push_put(item, sequence, out);
            Kind::Put
        }
        StoreOp::Assign { key, mover } => {
            push_key(key, out);
            out.extend_from_slice(mover.as_bytes());
            Kind::Assign
        }
        StoreOp::Unassign { key } => {
            push_key(key, out);
            Kind::Unassign
        }
        StoreOp::Note { name, value } => push_payload(&notes::to_op(name, value.as_deref()), sequence, out),
        StoreOp::Remove { key } => {
            push_key(key, out);
            Kind::Remove
        }
    }
}

fn push_key(key: &RequestKey, out: &mut Vec<u8>) {
    out.extend_from_slice(&key.cookie.to_le_bytes());
    push_fid(key.fid, out);
}

/// Encodes a request. [`parse_put`] reads this layout.
fn push_put(item: &ActionItem, sequence: u64, out: &mut Vec<u8>) {
    push_key(&item.key(), out);

    out.extend_from_slice(&sequence.to_le_bytes());
    push_fid(item.dfid, out);
    for word in [item.extent_offset, item.extent_length, item.gid, item.flags, item.timestamp as u64] {
        out.extend_from_slice(&word.to_le_bytes());
    }
    for word in [item.action.hsma(), item.archive_id, item.data.len() as u32, item.extra.len() as u32] {
        out.extend_from_slice(&word.to_le_bytes());
    }

    out.extend_from_slice(&item.data);
    out.extend_from_slice(item.extra.as_bytes());
}

/// Returns an upper bound of the size of an operation's payload.
pub fn payload_len(op: &StoreOp) -> usize {
    match op {
        StoreOp::Put(item) => KEY_LEN + PUT_FIELDS_LEN + item.data.len() + item.extra.len(),
        StoreOp::Assign { mover, .. } => KEY_LEN + mover.len(),
        StoreOp::Unassign { .. } | StoreOp::Remove { .. } => KEY_LEN,
        StoreOp::Note { name, value } => payload_len(&notes::to_op(name, value.as_deref())),
    }
}

/// Decodes a payload. Fails for frame kinds that do not contain an operation.
pub fn decode(kind: Kind, payload: &[u8]) -> Result<Record, RecordError> {
    parse(kind, payload).ok_or(RecordError { kind, len: payload.len() })
}

fn parse(kind: Kind, payload: &[u8]) -> Option<Record> {
    let key = key_of(payload)?;
    let rest = payload.get(KEY_LEN..)?;
    let op = match kind {
        Kind::Put => return parse_put(key, rest),
        Kind::Assign => StoreOp::Assign { key, mover: std::str::from_utf8(rest).ok()?.to_owned() },
        Kind::Unassign if rest.is_empty() => StoreOp::Unassign { key },
        Kind::Remove if rest.is_empty() => StoreOp::Remove { key },
        _ => return None,
    };
    Some(Record { op, sequence: 0 })
}

/// Decodes the payload that [`push_put`] writes. `rest` starts after the key.
fn parse_put(key: RequestKey, mut rest: &[u8]) -> Option<Record> {
    let sequence = take_u64(&mut rest)?;
    let dfid = Fid::new(take_u64(&mut rest)?, take_u32(&mut rest)?, take_u32(&mut rest)?);
    // The fields are read in the order in which they are listed here.
    let mut item = ActionItem {
        fid: key.fid,
        cookie: key.cookie,
        dfid,
        extent_offset: take_u64(&mut rest)?,
        extent_length: take_u64(&mut rest)?,
        gid: take_u64(&mut rest)?,
        flags: take_u64(&mut rest)?,
        timestamp: take_u64(&mut rest)? as i64,
        action: Action::from_hsma(take_u32(&mut rest)?)?,
        archive_id: take_u32(&mut rest)?,
        data: Default::default(),
        extra: Default::default(),
    };

    // The two fields of variable length must fill the payload exactly.
    let data_len = take_u32(&mut rest)? as usize;
    let extra_len = take_u32(&mut rest)? as usize;
    let (data, extra) = rest.split_at_checked(data_len)?;
    if extra.len() != extra_len {
        return None;
    }
    item.data = data.into();
    item.extra = std::str::from_utf8(extra).ok()?.into();
    Some(Record { op: StoreOp::Put(item), sequence })
}

fn take_u32(rest: &mut &[u8]) -> Option<u32> {
    u32_at(rest.split_off(..4)?, 0)
}

fn take_u64(rest: &mut &[u8]) -> Option<u64> {
    u64_at(rest.split_off(..8)?, 0)
}

#[cfg(test)]
mod tests;
