//! Stores the rankings of each file system and target in a file of bounded size.
//!
//! Format 1 is an eight-byte magic number followed by two ring buffers: one of minutes and one of quarters of
//! an hour. Each position has three slots of fixed size, with a [`Record`] of jobs, users and clients. A slot
//! whose record has a different start time than expected has no data for that time.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use coordinatool_http_client::address::segment;

use super::ActorKind;
use super::ranking::{Ranking, Selection};
use super::record::Record;
use crate::files::at;
use crate::time::{DAY, HOUR};

const MAGIC: [u8; 8] = *b"CTACTV01";
pub(crate) const MINUTE: u64 = 60;
pub(crate) const RETENTION_SECONDS: u64 = 8 * DAY;

#[derive(Debug, Clone, Copy)]
struct Ring {
    seconds: u64,
    positions: u64,
    first_position: u64,
}

const MINUTES: Ring = Ring { seconds: MINUTE, positions: DAY / MINUTE, first_position: 0 };
const QUARTERS: Ring =
    Ring { seconds: HOUR / 4, positions: RETENTION_SECONDS / (HOUR / 4), first_position: MINUTES.positions };
/// How often the average of the current quarter of an hour is computed from its minutes.
const AVERAGING_SECONDS: u64 = 5 * MINUTE;
/// A time range that is longer than this is read in quarters of an hour. Its two ends are still read in
/// minutes.
const MAX_SECONDS_IN_MINUTES: u64 = 3 * HOUR;

/// The object that a ranking describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place<'a> {
    FileSystem(&'a str),
    Target(&'a str),
}

/// A stored ranking and the time that it describes.
#[derive(Debug)]
pub(crate) struct Period {
    pub time: Range<u64>,
    /// The fraction of `time` that has data.
    coverage: f32,
    pub ranking: Ranking,
}

impl Period {
    /// Returns the seconds of data that the period contributes to `range`.
    pub(crate) fn seconds_in(&self, range: &Range<u64>) -> f32 {
        overlap_seconds(&self.time, range) * self.coverage
    }
}

pub(crate) fn overlap_seconds(a: &Range<u64>, b: &Range<u64>) -> f32 {
    a.end.min(b.end).saturating_sub(a.start.max(b.start)) as f32
}

#[derive(Debug)]
pub struct ActivityHistory {
    directory: PathBuf,
}

impl ActivityHistory {
    pub(crate) fn open(history_directory: &Path) -> io::Result<Self> {
        let directory = history_directory.join("activity");
        fs::create_dir_all(&directory).map_err(at(&directory))?;
        Ok(Self { directory })
    }

    fn path(&self, place: Place<'_>) -> PathBuf {
        self.directory.join(match place {
            Place::FileSystem(name) => segment(name) + ".fs",
            Place::Target(name) => segment(name) + ".target",
        })
    }

    /// Deletes the rankings of a target, if it has any.
    pub(crate) fn delete_target(&self, name: &str) -> io::Result<()> {
        let path = self.path(Place::Target(name));
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(at(&path)(error)),
            _ => Ok(()),
        }
    }

    /// Stores or replaces the ranking of the minute that contains `time`.
    ///
    /// # Errors
    /// Fails if the file has an unknown format or cannot be written.
    pub fn record(&self, place: Place<'_>, kind: ActorKind, time: u64, ranking: Ranking) -> io::Result<()> {
        let path = self.path(place);
        let slots = Slots::open_for_writing(&path, place, kind).map_err(at(&path))?;
        slots.write_minute(time - time % MINUTE, ranking).map_err(at(&path))
    }

    /// Returns the periods that overlap `range`, oldest first. Returns no periods if the file is unreadable.
    /// The next write to such a file raises an alert.
    ///
    /// A period is a minute, or a quarter of an hour if it is older than a day or lies inside a long range.
    /// Periods without data, and those older than `RETENTION_SECONDS`, are left out.
    pub(crate) fn read(
        &self,
        place: Place<'_>,
        kind: ActorKind,
        range: &Range<u64>,
        now: u64,
        selection: Selection<'_>,
    ) -> Vec<Period> {
        let Ok(slots) = File::open(self.path(place)).and_then(|file| Slots::new(file, place, kind)) else {
            return Vec::new();
        };
        let is_long_range = range.end - range.start > MAX_SECONDS_IN_MINUTES;
        let retained = range.start.max(now.saturating_sub(RETENTION_SECONDS))..range.end;

        let mut periods = Vec::new();
        for start in QUARTERS.starts(retained) {
            let end = start + QUARTERS.seconds;
            // The ring of minutes covers only the last day, and the current minute overwrites the oldest
            // minute.
            let has_minutes = start + DAY > now + MINUTE;
            // A long range has too many minutes, so read the average of each quarter of an hour inside the
            // range. The average of the latest quarter may lack its last minutes. Adding `AVERAGING_SECONDS`
            // makes this function read the minutes of that quarter instead.
            let is_inside_range = range.start <= start && end + AVERAGING_SECONDS <= range.end;

            if !has_minutes || (is_long_range && is_inside_range) {
                periods.extend(slots.read(QUARTERS, start, selection));
            } else {
                let minutes = MINUTES.starts(start.max(range.start)..end.min(range.end));
                periods.extend(minutes.filter_map(|minute| slots.read(MINUTES, minute, selection)));
            }
        }
        periods
    }
}

impl Ring {
    /// Returns the start time of each of the ring's periods (minutes or quarters of an hour) that overlaps
    /// `range`.
    fn starts(self, range: Range<u64>) -> impl Iterator<Item = u64> {
        (range.start - range.start % self.seconds..range.end).step_by(self.seconds as usize)
    }
}

fn magic(file: &File) -> io::Result<[u8; MAGIC.len()]> {
    let mut magic = [0; MAGIC.len()];
    file.read_at(&mut magic, 0)?;
    Ok(magic)
}

/// The slots of one kind of actor in an open file.
struct Slots {
    file: File,
    /// The bytes that this kind of actor uses within each entry of a ring buffer. An entry is
    /// `position_bytes` long, and has one slot for each kind of actor.
    bytes: Range<u16>,
    position_bytes: u16,
}

impl Slots {
    fn new(file: File, place: Place<'_>, kind: ActorKind) -> io::Result<Self> {
        if magic(&file)? != MAGIC {
            return Err(io::Error::other("not an activity history file of format version 1"));
        }
        // For each kind of actor, these sizes hold about 5 rows for a target, and 40 to 70 rows with details
        // for a file system.
        let [jobs_end, users_end, position_bytes] = match place {
            Place::Target(_) => [256, 400, 608],
            Place::FileSystem(_) => [16 << 10, 24 << 10, 36 << 10],
        };
        let bytes = match kind {
            ActorKind::Job => 0..jobs_end,
            ActorKind::User => jobs_end..users_end,
            ActorKind::Client => users_end..position_bytes,
        };
        Ok(Self { file, bytes, position_bytes })
    }

    /// Creates the file if it does not exist.
    fn open_for_writing(path: &Path, place: Place<'_>, kind: ActorKind) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        if magic(&file)? == [0; MAGIC.len()] {
            file.write_all_at(&MAGIC, 0)?;
        }
        Self::new(file, place, kind)
    }

    /// Writes the ranking of the minute at `start`. Once per `AVERAGING_SECONDS`, also updates the average of
    /// the quarter of an hour that contains this minute.
    fn write_minute(&self, start: u64, ranking: Ranking) -> io::Result<()> {
        self.write(MINUTES, &Record { start, minutes: 1, ranking })?;
        if (start + MINUTE).is_multiple_of(AVERAGING_SECONDS) {
            self.average_quarter(start - start % QUARTERS.seconds)?;
        }
        Ok(())
    }

    fn offset(&self, ring: Ring, start: u64) -> u64 {
        let position = ring.first_position + start / ring.seconds % ring.positions;
        MAGIC.len() as u64 + position * u64::from(self.position_bytes) + u64::from(self.bytes.start)
    }

    fn write(&self, ring: Ring, record: &Record) -> io::Result<()> {
        self.file
            .write_all_at(&record.encode(self.bytes.end - self.bytes.start), self.offset(ring, record.start))
    }

    fn read(&self, ring: Ring, start: u64, selection: Selection<'_>) -> Option<Period> {
        let mut slot = vec![0; self.bytes.len()];
        let length = self.file.read_at(&mut slot, self.offset(ring, start)).ok()?;
        let record = Record::decode(&slot[..length], selection).filter(|record| record.start == start)?;
        let coverage = f32::from(record.minutes) / (ring.seconds / MINUTE) as f32;
        Some(Period { time: start..start + ring.seconds, coverage, ranking: record.ranking })
    }

    fn average_quarter(&self, start: u64) -> io::Result<()> {
        let starts = MINUTES.starts(start..start + QUARTERS.seconds);
        let minutes: Vec<_> = starts.filter_map(|start| self.read(MINUTES, start, Selection::All)).collect();
        let parts = minutes.iter().map(|minute| (&minute.ranking, 1.0 / minutes.len() as f32));
        let Some(ranking) = Ranking::sum(parts, Selection::All) else { return Ok(()) };
        self.write(QUARTERS, &Record { start, minutes: minutes.len() as u8, ranking })
    }
}
