//! The history of figures, in files of fixed size that need no care: one for each target, server and HSM daemon.
//!
//! Format 1: eight bytes that say so, then three rings. A record of a ring is the number of its time slot (`u32`) and a value for
//! each figure (`f32`), little-endian; where the number is another one, nothing is known of that time. A slot of a coarser ring has
//! the means of the finer one's. There is no index that a crash could damage.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use coordinatool_http_client::address::segment;
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use crate::figures::{Combine, Kind, Tally};
use crate::files::at;

/// Seconds between two values.
pub(crate) const SLOT: u64 = 10;
const MAGIC: [u8; 8] = *b"CTHIST01";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Ring {
    /// The length of a slot.
    seconds: u64,
    slots: u64,
    /// Records of the rings before it.
    start: u64,
}

/// Two days, two months and a year.
const RINGS: [Ring; 3] = [
    Ring { seconds: SLOT, slots: 17_280, start: 0 },
    Ring { seconds: 300, slots: 17_856, start: 17_280 },
    Ring { seconds: 3600, slots: 8784, start: 35_136 },
];
/// Rather than more records than this of each file, a coarser ring is read.
const MOST_READ: u64 = 1100;

/// The times of a chart: equal steps, each a whole number of slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Grid {
    ring: Ring,
    pub(crate) from: u64,
    pub(crate) step: u64,
    pub(crate) points: usize,
}

impl Grid {
    /// Covers a range with at most about so many points, from the finest ring that still has it at the time `now`.
    pub fn new(range: &Range<u64>, points: u64, now: u64) -> Self {
        let length = range.end.saturating_sub(range.start).max(1);
        let fits = |ring: &Ring| {
            range.start + ring.seconds * ring.slots >= now && length / ring.seconds <= MOST_READ
        };
        let ring = RINGS.into_iter().find(fits).unwrap_or(RINGS[2]);
        let step = length.div_ceil(points).next_multiple_of(ring.seconds);
        // Steps begin at the same times whenever a page is made: a live chart moves, and does not flicker.
        let from = range.start / step * step;
        Self { ring, from, step, points: (range.start + length - from).div_ceil(step) as usize }
    }

    pub(crate) fn time(&self, point: usize) -> u64 {
        self.from + self.step * point as u64
    }

    pub(crate) fn to(&self) -> u64 {
        self.time(self.points)
    }
}

/// The files of a directory. They stay open: a chart reads thousands.
#[derive(Debug)]
pub struct History {
    directory: PathBuf,
    open: Mutex<HashMap<(Kind, String), Arc<Rings>>>,
}

impl History {
    /// That of a state directory.
    ///
    /// # Errors
    /// When its directories cannot be made.
    pub fn open(state: &Path) -> io::Result<Self> {
        let directory = state.join("history");
        for kind in Kind::ALL {
            fs::create_dir_all(directory.join(kind.name())).map_err(at(&directory))?;
        }
        Ok(Self { directory, open: Mutex::default() })
    }

    fn path(&self, kind: Kind, name: &str) -> PathBuf {
        self.directory.join(kind.name()).join(segment(name) + ".ring")
    }

    /// The targets that have a history.
    pub(crate) fn targets(&self) -> impl Iterator<Item = String> {
        let directories = [Kind::Mdt, Kind::Ost].map(|kind| fs::read_dir(self.directory.join(kind.name())));
        let entries = directories.into_iter().flatten().flatten().flatten();
        entries.filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(".ring")?.to_owned()))
    }

    /// Sets a history aside.
    pub(crate) fn forget(&self, kind: Kind, name: &str) -> io::Result<()> {
        let path = self.path(kind, name);
        if path.exists() {
            fs::rename(&path, path.with_extension("forgotten")).map_err(at(&path))?;
        }
        self.open.lock().remove(&(kind, name.to_owned()));
        Ok(())
    }

    fn rings(&self, kind: Kind, name: &str, create: bool) -> io::Result<Arc<Rings>> {
        let key = (kind, name.to_owned());
        if let Some(rings) = self.open.lock().get(&key) {
            return Ok(rings.clone());
        }
        let rings = Arc::new(Rings::open(&self.path(kind, name), kind, create)?);
        self.open.lock().insert(key, rings.clone());
        Ok(rings)
    }

    /// Notes the [`Kind::values`] of a time.
    ///
    /// # Errors
    /// When there is no room for the file, it has another format, or cannot be written.
    pub fn note(&self, kind: Kind, name: &str, time: u64, values: &[f32]) -> io::Result<()> {
        let noted = self.rings(kind, name, true).and_then(|rings| rings.note(time, values));
        noted.map_err(|error| at(&self.path(kind, name))(error))
    }

    /// For each of some columns its mean at each point. What is not known is NaN.
    pub fn read(&self, kind: Kind, name: &str, columns: Range<usize>, grid: &Grid) -> Vec<Vec<f32>> {
        let read = self.rings(kind, name, false).and_then(|rings| rings.read(columns.clone(), grid));
        // What is wrong with a file is an alert once it is written to.
        read.unwrap_or_else(|_| vec![vec![f32::NAN; grid.points]; columns.len()])
    }
}

#[derive(Debug)]
struct Rings {
    file: File,
    /// Words of four bytes in a record.
    words: usize,
}

impl Rings {
    fn open(path: &Path, kind: Kind, create: bool) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create(create).truncate(false).open(path)?;
        let rings = Self { file, words: 1 + kind.figures().len() };
        let mut magic = [0; MAGIC.len()];
        rings.file.read_at(&mut magic, 0)?;
        if magic != MAGIC && magic != [0; MAGIC.len()] {
            return Err(io::Error::other("not a history of format 1"));
        }
        // All of it now, so that a full disk is known at once.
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

    fn note(&self, time: u64, values: &[f32]) -> io::Result<()> {
        self.write(RINGS[0], time, values)?;
        for (finer, ring) in RINGS.into_iter().zip(&RINGS[1..]) {
            let slot = Grid { ring: finer, from: time - time % ring.seconds, step: ring.seconds, points: 1 };
            self.write(*ring, time, &self.read(0..self.words - 1, &slot)?.concat())?;
        }
        Ok(())
    }

    fn write(&self, ring: Ring, time: u64, values: &[f32]) -> io::Result<()> {
        let slot = time / ring.seconds;
        // Slots are counted from 1970: the number fits for a thousand years.
        let mut record = vec![(slot as u32).to_le_bytes()];
        record.extend(values.iter().take(self.words - 1).map(|value| value.to_le_bytes()));
        self.file.write_all_at(record.as_flattened(), self.offset(ring.start + slot % ring.slots))
    }

    fn read(&self, columns: Range<usize>, grid: &Grid) -> io::Result<Vec<Vec<f32>>> {
        let ring = grid.ring;
        let first = grid.from / ring.seconds;
        let each = (grid.step / ring.seconds) as usize;
        let mut words = vec![[0; 4]; grid.points * each * self.words];
        let mut rest = &mut words[..];
        let mut place = first % ring.slots;
        while !rest.is_empty() {
            let (part, wrapped) =
                rest.split_at_mut(rest.len().min((ring.slots - place) as usize * self.words));
            self.file.read_exact_at(part.as_flattened_mut(), self.offset(ring.start + place))?;
            (rest, place) = (wrapped, 0);
        }
        let mean = |column: usize, point: usize| {
            let mut tally = Tally::default();
            for record in point * each..(point + 1) * each {
                if u64::from(u32::from_le_bytes(words[record * self.words])) == first + record as u64 {
                    tally.add(f32::from_le_bytes(words[record * self.words + 1 + column]));
                }
            }
            tally.get(Combine::Mean)
        };
        Ok(columns.map(|column| (0..grid.points).map(|point| mean(column, point)).collect()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::{DAY, HOUR};

    /// Where the finest ring begins anew.
    const START: u64 = DAY * 20_000;

    fn read(history: &History, range: Range<u64>, points: u64, now: u64) -> String {
        format!("{:?}", history.read(Kind::Server, "../a", 0..1, &Grid::new(&range, points, now))[0])
    }

    #[test]
    fn values_become_means_as_they_age_and_the_file_does_not_grow() {
        let directory = tempfile::tempdir().unwrap();
        let history = History::open(directory.path()).unwrap();
        let note = |time, value| history.note(Kind::Server, "../a", time, &[value; 3]).unwrap();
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
            "what is two days old is not today's"
        );
        assert_eq!(size(), before);
    }

    #[test]
    fn another_format_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let history = History::open(directory.path()).unwrap();
        let path = history.path(Kind::Server, "a");
        fs::write(&path, "CTHIST02").unwrap();
        assert!(
            history
                .note(Kind::Server, "a", START, &[0.0; 3])
                .unwrap_err()
                .to_string()
                .contains("a.ring: not a history")
        );
        assert_eq!(fs::read(path).unwrap(), b"CTHIST02");
    }
}
