//! The counters of all jobs or clients at the previous reading, at about 25 bytes per id and target.
//!
//! Each reader process passes them to the next one. Both run the same executable, so the encoding has no
//! version. Numbers are LEB128.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, Write};
use std::time::Duration;

use super::counts::Counts;

/// The baseline of one source, by target name.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Baseline(pub(super) BTreeMap<String, TargetBaseline>);

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct TargetBaseline {
    /// The time of the reading on the monotonic clock.
    pub read_at: Duration,
    /// Whether entries were left out because of a limit.
    pub is_truncated: bool,
    /// For each entry: its key, the length of the rest, and the column and value of each non-zero counter.
    pub entries: Vec<u8>,
}

impl TargetBaseline {
    pub(crate) fn push(&mut self, key: u64, counts: &Counts) {
        let mut encoded = Vec::with_capacity(64);
        for (column, count) in (0..).zip(counts.0).filter(|(_, count)| *count > 0) {
            encoded.push(column);
            put_number(&mut encoded, count);
        }
        self.entries.extend_from_slice(&key.to_le_bytes());
        put_number(&mut self.entries, encoded.len() as u64);
        self.entries.append(&mut encoded);
    }

    pub(crate) fn index(&self) -> Index<'_> {
        let mut rest = &self.entries[..];
        let next = || {
            let key = u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?);
            Some((key, take_bytes(&mut rest)?))
        };
        Index(std::iter::from_fn(next).collect())
    }
}

/// The entries of a [`TargetBaseline`] by key.
pub(super) struct Index<'a>(HashMap<u64, &'a [u8]>);

impl Index<'_> {
    pub(crate) fn get(&self, key: u64) -> Option<Counts> {
        let mut rest = *self.0.get(&key)?;
        let mut counts = Counts::default();
        while let Some(column) = rest.split_off_first() {
            *counts.0.get_mut(usize::from(*column))? = take_number(&mut rest)?;
        }
        Some(counts)
    }
}

impl Baseline {
    /// Decodes the output of [`Self::write`]. If the writer was killed, returns the complete targets.
    pub fn decode(mut rest: &[u8]) -> Self {
        let next = || {
            let name = String::from_utf8_lossy(take_bytes(&mut rest)?).into_owned();
            let read_at = Duration::from_micros(take_number(&mut rest)?);
            let is_truncated = take_number(&mut rest)? != 0;
            Some((name, TargetBaseline { read_at, is_truncated, entries: take_bytes(&mut rest)?.to_vec() }))
        };
        Self(std::iter::from_fn(next).collect())
    }

    /// # Errors
    /// Fails if `out` cannot be written.
    pub fn write(self, mut out: impl Write) -> io::Result<()> {
        for (name, target) in self.0 {
            let mut header = Vec::new();
            put_number(&mut header, name.len() as u64);
            header.extend_from_slice(name.as_bytes());
            put_number(&mut header, target.read_at.as_micros() as u64);
            put_number(&mut header, target.is_truncated.into());
            put_number(&mut header, target.entries.len() as u64);
            out.write_all(&header)?;
            out.write_all(&target.entries)?;
        }
        Ok(())
    }
}

fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn take_number(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *rest.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_number(rest)?).ok()?;
    rest.split_off(..length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partly_written_target_is_dropped() {
        let mut counts = Counts::default();
        counts.0[..4].copy_from_slice(&[127, 0, 128, u64::MAX]);
        let mut target = TargetBaseline::default();
        target.push(7, &counts);
        let mut bytes = Vec::new();
        Baseline([("a".to_owned(), target)].into()).write(&mut bytes).unwrap();
        assert_eq!(Baseline::decode(&bytes).0["a"].index().get(7), Some(counts));
        for length in 0..bytes.len() {
            assert_eq!(Baseline::decode(&bytes[..length]), Baseline::default());
        }
    }
}
