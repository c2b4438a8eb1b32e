//! The history of figures, in files of fixed size that need no care: one for each target.
//!
//! A file has a ring for each [`RINGS`] entry. A record is the number of its time slot, then a value for each figure; where the
//! number is another one, nothing is known of that time. A slot of a coarser ring has the means of the finer one's.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};

/// How long a slot is in seconds, and how many there are: ten seconds for two days, five minutes for two months, an hour for a
/// year.
pub const RINGS: [(u64, u64); 3] = [(10, 17_280), (300, 17_280), (3600, 8784)];

/// A value, in bytes.
const VALUE: u64 = 4;

/// Histories in a directory.
#[derive(Debug, Clone)]
pub struct History {
    directory: PathBuf,
}

impl History {
    /// Those of a directory, which is made if it is not there.
    ///
    /// # Errors
    /// When it cannot be made.
    pub fn open(directory: &Path) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        Ok(Self { directory: directory.to_owned() })
    }

    /// A target's file; `None` for a name that would lead elsewhere.
    fn path(&self, target: &str) -> Option<PathBuf> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let is_name = !target.is_empty() && !target.starts_with('.') && target.chars().all(is_plain);
        is_name.then(|| self.directory.join(target))
    }

    /// Notes the figures of a target at a time, in seconds since 1970.
    ///
    /// # Errors
    /// When there is no room for its file, or it cannot be written.
    pub fn note(&self, target: &str, at: u64, figures: &[f32]) -> io::Result<()> {
        let path = self.path(target).ok_or(io::ErrorKind::InvalidInput)?;
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let rings = Rings { file, width: figures.len() as u64 };
        let size = rings.start(RINGS.len());
        if rings.file.metadata()?.len() != size {
            // All of it now, so that a full disk is known at once.
            fallocate(&rings.file, FallocateFlags::empty(), 0, size)?;
        }
        rings.write(0, at / RINGS[0].0, figures)?;
        for ring in 1..RINGS.len() {
            rings.fold(ring, at)?;
        }
        Ok(())
    }

    /// The values of one figure in a range of time, a mean for each of `points` equal parts, oldest first. What is not known is
    /// no number.
    pub fn read(
        &self,
        target: &str,
        width: usize,
        figure: usize,
        range: Range<u64>,
        points: usize,
    ) -> Vec<f32> {
        let unknown = || vec![f32::NAN; points];
        let Some(file) = self.path(target).and_then(|path| File::open(path).ok()) else { return unknown() };
        let rings = Rings { file, width: width as u64 };
        rings.read(figure, range, points).unwrap_or_else(|_| unknown())
    }
}

struct Rings {
    file: File,
    /// Figures of a record.
    width: u64,
}

impl Rings {
    fn record(&self) -> u64 {
        (1 + self.width) * VALUE
    }

    /// Where a ring begins.
    fn start(&self, ring: usize) -> u64 {
        RINGS.iter().take(ring).map(|(_, slots)| slots * self.record()).sum()
    }

    fn write(&self, ring: usize, slot: u64, figures: &[f32]) -> io::Result<()> {
        // Slots are counted from 1970: the number fits for a thousand years.
        let mut bytes = (slot as u32).to_le_bytes().to_vec();
        figures.iter().for_each(|value| bytes.extend(value.to_le_bytes()));
        self.file.write_all_at(&bytes, self.start(ring) + slot % RINGS[ring].1 * self.record())
    }

    /// The records of some slots: those that are known, each with its number.
    fn slots(&self, ring: usize, slots: Range<u64>) -> io::Result<Vec<(u64, Vec<f32>)>> {
        let (all, record) = (RINGS[ring].1, self.record());
        let mut found = Vec::new();
        let mut from = slots.start.max(slots.end.saturating_sub(all));
        while from < slots.end {
            // Up to where the ring begins again.
            let until = slots.end.min(from + all - from % all);
            let mut bytes = vec![0; ((until - from) * record) as usize];
            self.file.read_exact_at(&mut bytes, self.start(ring) + from % all * record)?;
            for (slot, record) in (from..until).zip(bytes.chunks_exact(record as usize)) {
                let mut words = record.as_chunks::<4>().0.iter();
                if words.next().is_some_and(|number| u32::from_le_bytes(*number) == slot as u32) {
                    found.push((slot, words.map(|value| f32::from_le_bytes(*value)).collect()));
                }
            }
            from = until;
        }
        Ok(found)
    }

    /// Gives the present slot of a ring the means of the finer one so far.
    fn fold(&self, ring: usize, at: u64) -> io::Result<()> {
        let (length, finer) = (RINGS[ring].0, RINGS[ring - 1].0);
        let slot = at / length;
        let parts = self.slots(ring - 1, slot * length / finer..at / finer + 1)?;
        let mean = |figure: usize| mean(parts.iter().filter_map(|(_, values)| values.get(figure).copied()));
        let means: Vec<f32> = (0..self.width as usize).map(mean).collect();
        self.write(ring, slot, &means)
    }

    fn read(&self, figure: usize, range: Range<u64>, points: usize) -> io::Result<Vec<f32>> {
        let length = range.end.saturating_sub(range.start).max(1);
        // Of those that reach back so far the coarsest that still has a slot for each point.
        let reaches = |ring: &usize| RINGS[*ring].0 * RINGS[*ring].1 >= length;
        let finest = (0..RINGS.len()).find(reaches).unwrap_or(RINGS.len() - 1);
        let ring =
            (finest..RINGS.len()).rfind(|ring| RINGS[*ring].0 * points as u64 <= length).unwrap_or(finest);
        let slot = RINGS[ring].0;
        let mut parts: Vec<Vec<f32>> = vec![Vec::new(); points];
        for (number, values) in self.slots(ring, range.start / slot..range.end.div_ceil(slot))? {
            let since = (number * slot).saturating_sub(range.start);
            let first = (since * points as u64 / length) as usize;
            // A slot may be longer than a point.
            let last = ((since + slot) * points as u64 / length) as usize;
            for part in parts.iter_mut().take(last.max(first + 1)).skip(first) {
                part.extend(values.get(figure));
            }
        }
        Ok(parts.into_iter().map(|values| mean(values.into_iter())).collect())
    }
}

/// The mean of what are numbers.
fn mean(values: impl Iterator<Item = f32>) -> f32 {
    let (sum, count) = values
        .filter(|value| value.is_finite())
        .fold((0.0, 0), |(sum, count), value| (sum + f64::from(value), count + 1));
    if count == 0 { f32::NAN } else { (sum / f64::from(count)) as f32 }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A multiple of all slots.
    const DAY: u64 = 86_400 * 20_000;

    fn known(values: &[f32]) -> Vec<Option<f32>> {
        values.iter().map(|value| value.is_finite().then_some(*value)).collect()
    }

    #[test]
    fn what_was_noted_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let history = History::open(directory.path()).unwrap();
        for minute in 0..3_u64 {
            for second in (0..60).step_by(10) {
                history.note("a-OST0000", DAY + minute * 60 + second, &[minute as f32, f32::NAN]).unwrap();
            }
        }
        let read =
            |figure, range: Range<u64>, points| known(&history.read("a-OST0000", 2, figure, range, points));
        assert_eq!(read(0, DAY..DAY + 180, 3), [Some(0.0), Some(1.0), Some(2.0)]);
        assert_eq!(read(1, DAY..DAY + 180, 3), [None; 3]);
        assert_eq!(read(0, DAY - 60..DAY + 60, 2), [None, Some(0.0)], "a gap before");
        assert_eq!(known(&history.read("b-OST0000", 2, 0, DAY..DAY + 60, 1)), [None]);
        assert!(history.note("../a", DAY, &[1.0]).is_err());
    }

    #[test]
    fn means_are_kept_for_longer() {
        let directory = tempfile::tempdir().unwrap();
        let history = History::open(directory.path()).unwrap();
        // Six hours, each with a value of its own; then a minute, three days later.
        for at in (0..6 * 3600).step_by(10) {
            history.note("a", DAY + at, &[(at / 3600) as f32]).unwrap();
        }
        let later = DAY + 3 * 86_400;
        history.note("a", later, &[9.0]).unwrap();
        let old = history.read("a", 1, 0, DAY..DAY + 3 * 86_400, 72);
        assert_eq!(
            known(&old[..6]),
            [0.0, 1.0, 2.0, 3.0, 4.0].map(Some).into_iter().chain([Some(5.0)]).collect::<Vec<_>>()
        );
        assert!(old[6..].iter().all(|value| value.is_nan()));
        let size = directory.path().join("a").metadata().unwrap().len();
        history.note("a", later + 10, &[9.0]).unwrap();
        assert_eq!(directory.path().join("a").metadata().unwrap().len(), size, "it does not grow");
    }
}
