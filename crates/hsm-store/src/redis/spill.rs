//! The spill: files on the local disk that buffer changes, in order, while redis cannot accept them.
//!
//! The files use the frame format of [`crate::record`]. A snapshot contains all requests, interleaved with
//! new changes. Once it is complete, it supersedes both the earlier files and the data in redis.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use coordinatool_hsm_protocol::store_op::StoreOp;
use coordinatool_system::records_file::RecordsFile;

use super::meta::CommitStamp;
use crate::record::{FrameAt, HeadFound, Kind, SegmentHead};
use crate::{disk, notes, record};

const PREFIX: &str = "spill-";
/// A new file is started when the current one reaches this size.
const MAX_FILE_BYTES: u64 = 16 << 20;
/// New requests are rejected below this much free disk space, because updates of stored requests also need
/// space.
const MIN_FREE_BYTES: u64 = 16 << 20;

/// Flag that marks a note as deleted. Deleting a note from redis requires its name, so the deletion is
/// spilled as a `Put` with this flag.
const NOTE_DELETED_FLAG: u64 = 1;

fn note_as_put(op: &StoreOp) -> Option<StoreOp> {
    let StoreOp::Note { name, value } = op else { return None };
    let mut put = notes::to_op(name, Some(value.as_deref().unwrap_or_default()));
    if let (StoreOp::Put(item), None) = (&mut put, value) {
        item.flags = NOTE_DELETED_FLAG;
    }
    Some(put)
}

/// Identifies the redis state that a spill continues from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpillHead {
    /// The last commit that redis confirmed.
    pub confirmed: CommitStamp,
    /// Sequence number of the last commit that redis may have received.
    pub attempted: u64,
    pub namespace: String,
    pub fsname: String,
}

impl SpillHead {
    fn encode(&self) -> Vec<u8> {
        format!("{}\n{}\n{}\n{}", self.confirmed, self.attempted, self.namespace, self.fsname).into_bytes()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut lines = std::str::from_utf8(bytes).ok()?.split('\n');
        Some(Self {
            confirmed: CommitStamp::parse(lines.next()?)?,
            attempted: lines.next()?.parse().ok()?,
            namespace: lines.next()?.to_owned(),
            fsname: lines.next()?.to_owned(),
        })
    }

    /// Returns whether the spill can be replayed on a server with this stamp: the server has all confirmed
    /// commits, and no other run has written since.
    pub fn follows(&self, stamp: Option<CommitStamp>) -> bool {
        // Allow one commit more than `attempted`. A replay of this spill ends with one extra commit, and the
        // spill files can still exist afterwards if removing them has failed.
        stamp.is_some_and(|stamp| {
            stamp.at(0) == self.confirmed.at(0)
                && (self.confirmed.sequence..=self.attempted.saturating_add(1)).contains(&stamp.sequence)
        })
    }
}

/// The locked directory of spill files.
#[derive(Debug)]
pub struct Spill {
    path: PathBuf,
    _lock: File,
    /// Numbers of the existing files, oldest first. If `current` is set, it is the last one.
    files: VecDeque<u32>,
    current: Option<(SegmentHead, SpillHead, RecordsFile)>,
    next_number: u32,
    /// Total size of all files except `current`.
    closed_files_bytes: u64,
    /// Random seed for the checksum nonces.
    seed: u64,
    frames: Vec<u8>,
}

impl Spill {
    /// Opens and locks the directory, creating it if necessary.
    ///
    /// # Errors
    /// Fails on an I/O error or if another daemon holds the lock.
    pub fn open(path: &Path, seed: u64) -> io::Result<Self> {
        let (_directory, lock) = disk::open_private(path)?;

        // Find the files that a previous run has left.
        let mut files = Vec::new();
        let mut closed_files_bytes = 0;
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let name = entry.file_name();
            let number = name.to_str().and_then(|name| name.strip_prefix(PREFIX));
            if let Some(number) = number.and_then(|hex| u32::from_str_radix(hex, 16).ok()) {
                closed_files_bytes += entry.metadata()?.len();
                files.push(number);
            }
        }
        files.sort_unstable();

        let next_number = files.last().map_or(1, |last| last.saturating_add(1));
        Ok(Self {
            path: path.to_owned(),
            _lock: lock,
            files: files.into(),
            current: None,
            next_number,
            closed_files_bytes,
            seed,
            frames: Vec::new(),
        })
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether there is no spill file.
    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Returns the total size of all files.
    pub fn bytes(&self) -> u64 {
        self.closed_files_bytes + self.current.as_ref().map_or(0, |(.., file)| file.length())
    }

    /// Returns whether the disk has enough free space for new requests.
    pub fn has_room(&self) -> bool {
        rustix::fs::statvfs(&self.path)
            .is_ok_and(|free| free.f_bavail.saturating_mul(free.f_frsize) > MIN_FREE_BYTES)
    }

    fn name(&self, number: u32) -> PathBuf {
        self.path.join(format!("{PREFIX}{number:08x}"))
    }

    /// Starts a new file. With `snapshot`, the file is marked as the start of a snapshot.
    ///
    /// # Errors
    /// Fails, without changing anything, if the file cannot be made durable.
    pub fn begin(&mut self, about: &SpillHead, snapshot: bool) -> io::Result<()> {
        let id = self.next_number;
        let head = SegmentHead { id, nonce: (self.seed ^ u64::from(id)).wrapping_mul(0x9e37_79b9_7f4a_7c15) };
        let mut bytes = head.encode();
        let mut push = |kind, payload: &[u8]| {
            let at = bytes.len() as u32;
            record::push_frame(&head, at, kind, payload, &mut bytes);
        };
        push(Kind::Spill, &about.encode());
        if snapshot {
            push(Kind::Snapshot, &[]);
        }
        push(Kind::Commit, &[]);

        let file = RecordsFile::create(&self.name(id), &bytes)?;
        if let Some((.., old)) = self.current.take() {
            self.closed_files_bytes += old.length();
        }
        self.current = Some((head, about.clone(), file));
        self.files.push_back(id);
        self.next_number = id.saturating_add(1);
        Ok(())
    }

    /// Starts a new file that is marked as the start of a snapshot.
    pub(super) fn begin_snapshot(&mut self, about: &SpillHead) -> io::Result<()> {
        self.begin(about, true)
    }

    /// Starts a new file for ordinary changes.
    pub(super) fn begin_changes(&mut self, about: &SpillHead) -> io::Result<()> {
        self.begin(about, false)
    }

    /// Appends operations and makes them durable.
    ///
    /// # Errors
    /// After an I/O error, none of the operations is appended.
    pub fn append<'a>(&mut self, ops: impl IntoIterator<Item = &'a StoreOp>) -> io::Result<()> {
        if let Some((_, about, file)) = &self.current
            && file.length() >= MAX_FILE_BYTES
        {
            self.begin_changes(&about.clone())?;
        }
        self.append_with(|push| {
            let mut payload = Vec::new();
            for op in ops {
                payload.clear();
                let kind = record::push_payload(note_as_put(op).as_ref().unwrap_or(op), 0, &mut payload);
                push(kind, &payload);
            }
        })
    }

    /// Marks the snapshot that started in file `begun` as complete, and removes the earlier files.
    ///
    /// # Errors
    /// Fails if the marker cannot be made durable. A failure to remove a file is only logged.
    pub fn end_snapshot(&mut self, begun: u32) -> io::Result<()> {
        self.append_with(|push| push(Kind::SnapshotEnd, &[]))?;
        self.drop_before(begun);
        Ok(())
    }

    /// Removes the files whose number is lower than `begun`. A complete snapshot must start in file `begun`.
    /// A failure to remove a file is only logged.
    pub fn drop_before(&mut self, begun: u32) {
        while self.files.front().is_some_and(|first| *first < begun) {
            let Some(first) = self.files.pop_front() else { break };
            self.remove(first);
        }
        self.count_bytes();
    }

    /// Returns the number of the file that is open for appending.
    pub fn current(&self) -> Option<u32> {
        self.current.as_ref().map(|(head, ..)| head.id)
    }

    fn append_with(&mut self, write: impl FnOnce(&mut dyn FnMut(Kind, &[u8]))) -> io::Result<()> {
        let Some((head, _, file)) = &mut self.current else {
            return Err(io::Error::other("no spill file is open"));
        };
        let start = file.length();
        let frames = &mut self.frames;
        frames.clear();
        let mut push = |kind: Kind, payload: &[u8]| {
            let at = start + frames.len() as u64;
            record::push_frame(head, at as u32, kind, payload, frames);
        };
        write(&mut push);
        push(Kind::Commit, &[]);
        let appended = file.append(&self.frames);
        self.frames.shrink_to(1 << 20);
        appended
    }

    fn remove(&self, number: u32) {
        let name = self.name(number);
        if let Err(error) = fs::remove_file(&name) {
            tracing::error!(
                "cannot remove {}: {error}; its buffered changes will be written to redis once more",
                name.display()
            );
        }
    }

    fn count_bytes(&mut self) {
        let current = self.current();
        let complete = self.files.iter().filter(|number| Some(**number) != current);
        self.closed_files_bytes =
            complete.filter_map(|number| fs::metadata(self.name(*number)).ok()).map(|meta| meta.len()).sum();
    }

    /// Removes all files, oldest first. Returns whether the directory was synced afterwards.
    pub fn clear(&mut self) -> bool {
        self.current = None;
        while let Some(first) = self.files.pop_front() {
            self.remove(first);
        }
        self.closed_files_bytes = 0;
        // Sync the directory, so that the files cannot reappear after a machine crash.
        let synced = File::open(&self.path).and_then(|directory| directory.sync_all());
        synced.is_ok()
    }

    /// Deletes all files, because another failover daemon has served the queue since they were written.
    pub fn discard_as_outdated(&mut self) {
        if !self.is_empty() {
            tracing::warn!(
                "deleting the buffered changes in {}, because another daemon has been active since they \
                 were written; the active daemon recovers any missing request from the MDTs' lists",
                self.path.display()
            );
            self.clear();
        }
    }

    /// Returns the numbers of the existing files, oldest first.
    pub fn files(&self) -> Vec<u32> {
        self.files.iter().copied().collect()
    }

    /// Reads and parses a file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or has no valid header.
    pub fn read(&self, number: u32) -> io::Result<SpillFile> {
        let path = self.name(number);
        SpillFile::decode(number, fs::read(&path)?).map_err(|error| {
            io::Error::new(io::ErrorKind::InvalidData, format!("{}: {error}", path.display()))
        })
    }

    /// Preserves a damaged file under another name for manual inspection.
    pub fn set_aside(&self, number: u32) {
        let name = self.name(number);
        let kept = self.path.join(format!("damaged-{number:08x}"));
        match fs::hard_link(&name, &kept) {
            Ok(()) => tracing::error!("{} is damaged; saved it as {}", name.display(), kept.display()),
            Err(error) => tracing::error!("{} is damaged, and saving a copy failed: {error}", name.display()),
        }
    }
}

/// Why the header of a spill file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum HeaderError {
    #[error("written by a newer program (version {0})")]
    Newer(u32),
    #[error("the file header is damaged")]
    Damaged,
}

/// A parsed spill file.
#[derive(Debug)]
pub struct SpillFile {
    /// The state of redis to which the file's changes apply, or `None` if the frame that records this state
    /// is damaged.
    pub about: Option<SpillHead>,
    /// Whether a snapshot starts in this file.
    pub snapshot: bool,
    /// Whether a snapshot ends in this file.
    pub snapshot_end: bool,
    /// Corrupt byte ranges.
    pub damaged: Vec<(usize, usize)>,
    frames: Vec<FrameAt>,
    bytes: Vec<u8>,
}

impl SpillFile {
    /// Parses the content of file `number`.
    pub(super) fn decode(number: u32, bytes: Vec<u8>) -> Result<Self, HeaderError> {
        let head = match SegmentHead::decode(number, &bytes) {
            HeadFound::Good(head) => head,
            HeadFound::Newer(version) => return Err(HeaderError::Newer(version)),
            HeadFound::Bad => return Err(HeaderError::Damaged),
        };

        let scan = record::scan(&head, &bytes);
        let has = |kind| scan.frames.iter().any(|frame| frame.kind == kind);
        let about = scan.frames.iter().rfind(|frame| frame.kind == Kind::Spill);
        Ok(Self {
            about: about.and_then(|frame| SpillHead::decode(frame.payload_in(&bytes))),
            snapshot: has(Kind::Snapshot),
            snapshot_end: has(Kind::SnapshotEnd),
            damaged: scan.damaged,
            frames: scan.frames,
            bytes,
        })
    }

    /// Returns all operations in order.
    pub(super) fn ops(&self) -> impl Iterator<Item = StoreOp> {
        (0..self.len()).filter_map(|frame| self.op(frame))
    }

    /// Returns the number of frames.
    pub fn len(&self) -> usize {
        self.frames.len()
    }

    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Returns the operation in the frame with this index, if it contains one.
    pub fn op(&self, frame: usize) -> Option<StoreOp> {
        let frame = self.frames.get(frame)?;
        match record::decode(frame.kind, frame.payload_in(&self.bytes)).ok()?.op {
            StoreOp::Put(item) => {
                let is_deleted = item.flags & NOTE_DELETED_FLAG != 0;
                Some(match notes::from_item(item) {
                    Ok((name, _)) if is_deleted => StoreOp::Note { name, value: None },
                    Ok((name, value)) => StoreOp::Note { name, value: Some(value) },
                    Err(item) => StoreOp::Put(item),
                })
            }
            op => Some(op),
        }
    }
}

#[cfg(test)]
mod tests {

    use coordinatool_hsm_protocol::action::ActionItem;

    use super::*;
    use crate::samples::{assign, item, remove, unassign};

    fn about() -> SpillHead {
        SpillHead {
            confirmed: CommitStamp { generation: 1, run: 7, sequence: 3 },
            attempted: 4,
            namespace: "coordinatool".into(),
            fsname: "lus".into(),
        }
    }

    fn ops(cookie: u64) -> Vec<StoreOp> {
        let put = StoreOp::Put(ActionItem { flags: 9, data: b"\xff".as_slice().into(), ..item(cookie) });
        let note = |value| StoreOp::Note { name: "a/b".into(), value };
        vec![put, assign(cookie, "m"), note(Some("x".into())), unassign(cookie), note(None), remove(cookie)]
    }

    fn read(spill: &Spill) -> Vec<StoreOp> {
        let files: Vec<_> = spill.files().into_iter().map(|number| spill.read(number).unwrap()).collect();
        files.iter().flat_map(SpillFile::ops).collect()
    }

    #[test]
    fn appended_operations_are_read_back_in_order() {
        let directory = tempfile::tempdir().unwrap();
        let mut spill = Spill::open(directory.path(), 1).unwrap();
        assert!(spill.append(&ops(1)).is_err(), "appending must fail before a file is started");
        spill.begin(&about(), false).unwrap();
        spill.append(&ops(1)).unwrap();
        spill.begin(&about(), false).unwrap();
        spill.append(&ops(2)).unwrap();
        assert!(Spill::open(directory.path(), 1).is_err(), "the directory must be locked");
        drop(spill);
        let mut spill = Spill::open(directory.path(), 2).unwrap();
        assert_eq!(read(&spill), [ops(1), ops(2)].concat());
        assert_eq!(spill.read(2).unwrap().about, Some(about()));
        assert!(spill.bytes() > 2048);
        assert!(spill.clear());
        assert!(spill.is_empty() && Spill::is_empty(&spill) && spill.bytes() == 0);
    }

    #[test]
    fn only_a_complete_snapshot_replaces_earlier_files() {
        let directory = tempfile::tempdir().unwrap();
        let mut spill = Spill::open(directory.path(), 1).unwrap();
        spill.begin(&about(), false).unwrap();
        spill.append(&ops(1)).unwrap();
        spill.begin(&about(), true).unwrap();
        let begun = spill.current().unwrap();
        spill.append(&ops(2)).unwrap();
        assert_eq!(read(&spill), [ops(1), ops(2)].concat());
        spill.end_snapshot(begun).unwrap();
        assert_eq!(read(&spill), ops(2));
        let file = spill.read(begun).unwrap();
        assert!(file.snapshot && file.snapshot_end && file.damaged.is_empty());
    }

    #[test]
    fn torn_write_is_ignored_and_corruption_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let mut spill = Spill::open(directory.path(), 1).unwrap();
        spill.begin(&about(), false).unwrap();
        spill.append(&ops(1)).unwrap();
        let whole = fs::read(spill.name(1)).unwrap();
        spill.append(&ops(2)).unwrap();
        let longer = fs::read(spill.name(1)).unwrap();
        fs::write(spill.name(1), &longer[..longer.len() - 40]).unwrap();
        let file = spill.read(1).unwrap();
        assert!(file.damaged.is_empty());
        assert_eq!(read(&spill)[..6], ops(1));
        let mut bad = longer.clone();
        bad[whole.len() - 60] ^= 1;
        fs::write(spill.name(1), &bad).unwrap();
        assert_eq!(spill.read(1).unwrap().damaged.len(), 1);
    }

    #[test]
    fn spill_follows_only_matching_stamps() {
        let about = about();
        let at = |sequence| Some(about.confirmed.at(sequence));
        for (stamp, want) in
            [(at(2), false), (at(3), true), (at(4), true), (at(5), true), (at(6), false), (None, false)]
        {
            assert_eq!(about.follows(stamp), want, "{stamp:?}");
        }
        assert!(!about.follows(Some(CommitStamp { run: 8, ..about.confirmed })));
        assert_eq!(SpillHead::decode(&about.encode()), Some(about));
        assert_eq!(SpillHead::decode(b"1 2 3\n4\nx"), None);
    }
}
