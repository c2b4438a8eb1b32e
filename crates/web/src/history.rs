//! Stores the metric history in fixed-size files that need no maintenance: one per target, server and HSM
//! daemon.
//!
//! Format 1 is an eight-byte magic number followed by three ring buffers of decreasing resolution. A record
//! is the number of its time slot (`u32`) and one value per metric (`f32`), all little-endian. If a record
//! has a different slot number than expected, there is no data for that time. Each slot of a coarser ring
//! holds the averages of the next finer ring. There is no index that a crash could corrupt.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use coordinatool_http_client::address::segment;
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use crate::activity::history::ActivityHistory;
use crate::files::at;
use crate::metrics::{Accumulator, Aggregation, ObjectKind};
use crate::time::DAY;

/// Sampling interval of the history.
pub(crate) const SLOT_SECONDS: u64 = 10;
const MAGIC: [u8; 8] = *b"CTHIST01";
/// The history of a forgotten target is kept for this time, in case the target was forgotten by mistake.
pub(crate) const FORGOTTEN_RETENTION_DAYS: u64 = 30;
const FORGOTTEN_EXTENSION: &str = "forgotten";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Ring {
    /// Duration of one slot.
    seconds: u64,
    slots: u64,
    /// Index of this ring's first record in the file.
    start: u64,
}

/// The three rings cover two days, two months and one year.
const RINGS: [Ring; 3] = [
    Ring { seconds: SLOT_SECONDS, slots: 17_280, start: 0 },
    Ring { seconds: 300, slots: 17_856, start: 17_280 },
    Ring { seconds: 3600, slots: 8784, start: 35_136 },
];
/// If a chart would need more records per file than this, a coarser ring is used.
const MAX_RECORDS_READ: u64 = 1100;

/// The time axis of a chart: equal steps, each a whole number of slots long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Grid {
    ring: Ring,
    pub(crate) from: u64,
    pub(crate) step: u64,
    pub(crate) points: usize,
}

impl Grid {
    /// Creates a grid that covers `range` with at most about `points` points. Uses the finest ring that still
    /// holds the range at the time `now`.
    pub fn new(range: &Range<u64>, points: u64, now: u64) -> Self {
        let length = range.end.saturating_sub(range.start).max(1);
        let fits = |ring: &Ring| {
            range.start + ring.seconds * ring.slots >= now && length / ring.seconds <= MAX_RECORDS_READ
        };
        let ring = RINGS.into_iter().find(fits).unwrap_or(RINGS[2]);
        let step = length.div_ceil(points).next_multiple_of(ring.seconds);
        // Align the steps to fixed times, so that a live chart scrolls instead of flickering.
        let from = range.start / step * step;
        Self { ring, from, step, points: (range.start + length - from).div_ceil(step) as usize }
    }

    /// Creates a grid with one point per day in UTC, for values from another source than the history. The
    /// days are counted from 1970.
    pub(crate) fn of_days(days: Range<u64>) -> Self {
        Self { ring: RINGS[2], from: days.start * DAY, step: DAY, points: (days.end - days.start) as usize }
    }

    pub(crate) fn time(&self, point: usize) -> u64 {
        self.from + self.step * point as u64
    }

    pub(crate) fn to(&self) -> u64 {
        self.time(self.points)
    }
}

/// The history files in a state directory. Files are kept open, because one chart can read thousands of them.
#[derive(Debug)]
pub struct History {
    /// The history of the busiest jobs, users and clients.
    pub activity: ActivityHistory,
    directory: PathBuf,
    open: Mutex<HashMap<(ObjectKind, String), Arc<Rings>>>,
}

impl History {
    /// Opens the history in the state directory `state`.
    ///
    /// # Errors
    /// Fails if the history directories cannot be created.
    pub fn open(state: &Path) -> io::Result<Self> {
        let directory = state.join("history");
        for kind in ObjectKind::ALL {
            fs::create_dir_all(directory.join(kind.name())).map_err(at(&directory))?;
        }
        Ok(Self { activity: ActivityHistory::open(&directory)?, directory, open: Mutex::default() })
    }

    fn path(&self, kind: ObjectKind, name: &str) -> PathBuf {
        self.directory.join(kind.name()).join(segment(name) + ".ring")
    }

    /// Returns the paths of the targets' history files that have this extension.
    fn target_files(&self, extension: &str) -> io::Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        for kind in [ObjectKind::Mdt, ObjectKind::Ost] {
            let directory = self.directory.join(kind.name());
            for entry in fs::read_dir(&directory).map_err(at(&directory))? {
                paths.push(entry.map_err(at(&directory))?.path());
            }
        }
        paths.retain(|path| path.extension().is_some_and(|found| found == extension));
        Ok(paths)
    }

    /// Returns the names of the targets that have a history file.
    pub(crate) fn targets(&self) -> io::Result<Vec<String>> {
        let paths = self.target_files("ring")?;
        Ok(paths.iter().filter_map(|path| Some(path.file_stem()?.to_str()?.to_owned())).collect())
    }

    /// Renames a target's history file to `*.forgotten`, so that it is no longer used, and deletes the
    /// rankings of its jobs and clients.
    pub(crate) fn forget(&self, kind: ObjectKind, name: &str) -> io::Result<()> {
        let path = self.path(kind, name);
        if path.exists() {
            // Update the modification time, so that the retention period starts now and not at the target's
            // last reading.
            File::open(&path).and_then(|file| file.set_modified(SystemTime::now())).map_err(at(&path))?;
            fs::rename(&path, path.with_extension(FORGOTTEN_EXTENSION)).map_err(at(&path))?;
        }
        self.open.lock().remove(&(kind, name.to_owned()));
        self.activity.delete_target(name)
    }

    /// Deletes the files of the targets that were forgotten more than [`FORGOTTEN_RETENTION_DAYS`] ago.
    pub(crate) fn delete_long_forgotten(&self, now: SystemTime) -> io::Result<()> {
        let retention = Duration::from_secs(FORGOTTEN_RETENTION_DAYS * DAY);
        for path in self.target_files(FORGOTTEN_EXTENSION)? {
            let forgotten_at = path.metadata().and_then(|file| file.modified()).map_err(at(&path))?;
            if now.duration_since(forgotten_at).is_ok_and(|age| age > retention) {
                fs::remove_file(&path).map_err(at(&path))?;
            }
        }
        Ok(())
    }

    fn rings(&self, kind: ObjectKind, name: &str, create: bool) -> io::Result<Arc<Rings>> {
        let key = (kind, name.to_owned());
        if let Some(rings) = self.open.lock().get(&key) {
            return Ok(rings.clone());
        }
        let rings = Arc::new(Rings::open(&self.path(kind, name), kind, create)?);
        self.open.lock().insert(key, rings.clone());
        Ok(rings)
    }

    /// Records the [`ObjectKind::values`] of an object at `time`.
    ///
    /// # Errors
    /// Fails if the disk is full, or if the file has an unknown format or cannot be written.
    pub fn record(&self, kind: ObjectKind, name: &str, time: u64, values: &[f32]) -> io::Result<()> {
        let noted = self.rings(kind, name, true).and_then(|rings| rings.record(time, values));
        noted.map_err(|error| at(&self.path(kind, name))(error))
    }

    /// Returns, for each of `columns`, the average at each point of `grid`. Missing values are NaN.
    pub fn read(&self, kind: ObjectKind, name: &str, columns: Range<usize>, grid: &Grid) -> Vec<Vec<f32>> {
        let read = self.rings(kind, name, false).and_then(|rings| rings.read(columns.clone(), grid));
        // Ignore read errors here. A broken file raises an alert at the next write.
        read.unwrap_or_else(|_| vec![vec![f32::NAN; grid.points]; columns.len()])
    }
}

#[derive(Debug)]
struct Rings {
    file: File,
    /// Size of a record in four-byte words.
    words: usize,
}

impl Rings {
    fn open(path: &Path, kind: ObjectKind, create: bool) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create(create).truncate(false).open(path)?;
        let rings = Self { file, words: 1 + kind.metrics().len() };
        let mut magic = [0; MAGIC.len()];
        rings.file.read_at(&mut magic, 0)?;
        if magic != MAGIC && magic != [0; MAGIC.len()] {
            return Err(io::Error::other("not a history file of format version 1"));
        }
        // Allocate the whole file now, so that a full disk is detected immediately.
        let size = rings.offset(RINGS[2].start + RINGS[2].slots);
        match fallocate(&rings.file, FallocateFlags::empty(), 0, size) {
            Err(Errno::OPNOTSUPP) => rings.file.set_len(size)?,
            result => result?,
        }
        rings.file.write_all_at(&MAGIC, 0)?;
        Ok(rings)
    }

    fn offset(&self, record: u64) -> u64 {
        MAGIC.len() as u64 + record * self.words as u64 * 4
    }

    fn record(&self, time: u64, values: &[f32]) -> io::Result<()> {
        self.write(RINGS[0], time, values)?;
        for (finer, ring) in RINGS.into_iter().zip(&RINGS[1..]) {
            let slot = Grid { ring: finer, from: time - time % ring.seconds, step: ring.seconds, points: 1 };
            self.write(*ring, time, &self.read(0..self.words - 1, &slot)?.concat())?;
        }
        Ok(())
    }

    fn write(&self, ring: Ring, time: u64, values: &[f32]) -> io::Result<()> {
        let slot = time / ring.seconds;
        // Slots are counted from the Unix epoch, so the number fits into a `u32` for a thousand years.
        let mut record = vec![(slot as u32).to_le_bytes()];
        record.extend(values.iter().take(self.words - 1).map(|value| value.to_le_bytes()));
        self.file.write_all_at(record.as_flattened(), self.offset(ring.start + slot % ring.slots))
    }

    /// Returns, for each of `columns`, the average at each point of `grid`.
    fn read(&self, columns: Range<usize>, grid: &Grid) -> io::Result<Vec<Vec<f32>>> {
        let first_slot = grid.from / grid.ring.seconds;
        let slots_per_point = (grid.step / grid.ring.seconds) as usize;
        let words = self.read_records(grid.ring, first_slot, grid.points * slots_per_point)?;

        let mut sums = vec![vec![Accumulator::default(); grid.points]; columns.len()];
        for (index, record) in words.chunks_exact(self.words).enumerate() {
            // Skip a record with an unexpected slot number. It is left from an earlier pass through the ring,
            // or its place in the file was never written.
            if u64::from(u32::from_le_bytes(record[0])) != first_slot + index as u64 {
                continue;
            }
            for (sums, value) in sums.iter_mut().zip(&record[1..][columns.clone()]) {
                sums[index / slots_per_point].add(f32::from_le_bytes(*value));
            }
        }

        let means = sums.iter().map(|sums| sums.iter().map(|sum| sum.get(Aggregation::Mean)).collect());
        Ok(means.collect())
    }

    /// Reads `count` consecutive records. At the end of the ring, it continues at the beginning.
    fn read_records(&self, ring: Ring, first_slot: u64, count: usize) -> io::Result<Vec<[u8; 4]>> {
        let mut words = vec![[0; 4]; count * self.words];
        let mut unread = &mut words[..];
        let mut position = first_slot % ring.slots;
        while !unread.is_empty() {
            let words_until_end = (ring.slots - position) as usize * self.words;
            let (part, rest) = unread.split_at_mut(unread.len().min(words_until_end));
            self.file.read_exact_at(part.as_flattened_mut(), self.offset(ring.start + position))?;
            unread = rest;
            position = 0;
        }
        Ok(words)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::HOUR;

    /// A time at which the finest ring wraps around.
    const START: u64 = DAY * 20_000;

    fn read(history: &History, range: Range<u64>, points: u64, now: u64) -> String {
        format!("{:?}", history.read(ObjectKind::Server, "../a", 0..1, &Grid::new(&range, points, now))[0])
    }

    #[test]
    fn old_values_are_averaged_and_the_file_does_not_grow() {
        let directory = tempfile::tempdir().unwrap();
        let history = History::open(directory.path()).unwrap();
        let note = |time, value| history.record(ObjectKind::Server, "../a", time, &[value; 3]).unwrap();
        note(START - 10, 7.0);
        let size = || directory.path().join("history/Server/..%2Fa.ring").metadata().unwrap().len();
        let before = size();
        [(0, 1.0), (10, 3.0), (20, f32::NAN), (300, 6.0)]
            .into_iter()
            .for_each(|(at, value)| note(START + at, value));
        assert_eq!(read(&history, START - 20..START + 30, 99, START), "[NaN, 7.0, 1.0, 3.0, NaN]");
        assert_eq!(read(&history, START..START + 600, 99, START + 3 * DAY), "[2.0, 6.0]");
        assert_eq!(read(&history, START - HOUR..START + HOUR, 99, START + 99 * DAY), "[7.0, 4.0]");
        let later = START + 2 * DAY;
        note(later, 9.0);
        assert_eq!(
            read(&history, later..later + 20, 99, later),
            "[9.0, NaN]",
            "a two-day-old record must not be returned as current"
        );
        assert_eq!(size(), before);
    }

    #[test]
    fn an_unreadable_directory_is_not_mistaken_for_a_site_without_targets() {
        let directory = tempfile::tempdir().unwrap();
        let history = History::open(directory.path()).unwrap();
        history.record(ObjectKind::Mdt, "a-MDT0000", START, &[0.0]).unwrap();
        assert_eq!(history.targets().unwrap(), ["a-MDT0000"]);

        fs::remove_dir(directory.path().join("history/OST")).unwrap();
        assert!(history.targets().is_err());
    }

    #[test]
    fn the_history_of_a_forgotten_target_is_deleted_after_its_retention() {
        let directory = tempfile::tempdir().unwrap();
        let history = History::open(directory.path()).unwrap();
        for name in ["a-OST0000", "a-OST0001"] {
            history.record(ObjectKind::Ost, name, START, &[0.0]).unwrap();
        }
        let file = File::open(history.path(ObjectKind::Ost, "a-OST0000")).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        let rankings = directory.path().join("history/activity/a-OST0000.target");
        fs::write(&rankings, "").unwrap();

        history.forget(ObjectKind::Ost, "a-OST0000").unwrap();

        assert!(!rankings.exists());
        for (days, kept) in [(29, 1), (31, 0)] {
            history.delete_long_forgotten(SystemTime::now() + Duration::from_secs(days * DAY)).unwrap();
            assert_eq!(history.target_files(FORGOTTEN_EXTENSION).unwrap().len(), kept);
            assert_eq!(history.targets().unwrap(), ["a-OST0001"]);
        }
    }

    #[test]
    fn a_file_of_an_unknown_format_is_not_modified() {
        let directory = tempfile::tempdir().unwrap();
        let history = History::open(directory.path()).unwrap();
        let path = history.path(ObjectKind::Server, "a");
        fs::write(&path, "CTHIST02").unwrap();
        assert!(
            history
                .record(ObjectKind::Server, "a", START, &[0.0; 3])
                .unwrap_err()
                .to_string()
                .contains("a.ring: not a history")
        );
        assert_eq!(fs::read(path).unwrap(), b"CTHIST02");
    }
}
