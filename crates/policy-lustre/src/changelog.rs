//! Reads and clears a changelog through the client's character device (mdc_changelog.c).

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::num::NonZeroU64;
use std::time::{Duration, Instant};

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::ports::{Changelog, Clearing, Error, Record, Result};
use rustix::io::Errno;

use crate::Lustre;
use crate::errors::{IoResultExt, unknown_format};
use crate::formats::changelog::split_record;

/// Holds the 1024 typical records that the kernel reads ahead.
const BUFFER_BYTES: usize = 256 << 10;
/// The number of records that are read at once. Each batch costs the reader one durable commit.
const BATCH_RECORDS: usize = 32_768;

/// Parses the first record, and returns it with the bytes that follow it.
type Split<T> = fn(&[u8]) -> Option<(T, &[u8])>;

#[derive(Debug)]
pub struct ChangelogDevice {
    path: String,
    /// Present from `open` until the end of the log.
    reader: Option<File>,
    /// Present from `open` until the first read.
    opened: Option<Instant>,
    search_time: Duration,
}

impl ChangelogDevice {
    fn new(path: String) -> Self {
        Self { path, reader: None, opened: None, search_time: Duration::ZERO }
    }

    /// Returns how long the first records took to arrive after the last `open`.
    pub fn search_time(&self) -> Duration {
        self.search_time
    }

    /// Like [`Changelog::read`], with another parser.
    pub(crate) fn read_with<T>(&mut self, split: Split<T>) -> Result<Vec<T>> {
        let Some(reader) = &mut self.reader else { return Ok(Vec::new()) };
        let records = read_batch(reader, split).or_cannot(|| format!("read {}", self.path))?;
        if let Some(opened) = self.opened.take() {
            self.search_time = opened.elapsed();
        }
        if records.len() < BATCH_RECORDS {
            self.reader = None;
        }
        Ok(records)
    }
}

impl Lustre {
    pub fn changelog(&self, mdt: MdtIndex) -> ChangelogDevice {
        ChangelogDevice::new(format!("/dev/changelog-{}", self.mdt_name(mdt)))
    }
}

impl Changelog for ChangelogDevice {
    fn open(&mut self, from: u64) -> Result<()> {
        let mut reader = File::open(&self.path).or_cannot(|| format!("open {}", self.path))?;
        reader.seek(SeekFrom::Start(from)).or_cannot(|| format!("seek to record {from} of {}", self.path))?;
        self.reader = Some(reader);
        self.opened = Some(Instant::now());
        Ok(())
    }

    fn read(&mut self) -> Result<Vec<Record>> {
        self.read_with(split_record)
    }

    fn clear(&mut self, user: &str, index: NonZeroU64) -> Result<Clearing> {
        let id = user_id(user).ok_or_else(|| {
            Error::Lustre(format!("{user:?} is not the id of a changelog user, such as cl1"))
        })?;
        let mut device =
            File::options().write(true).open(&self.path).or_cannot(|| format!("open {}", self.path))?;
        match device.write_all(format!("clear:cl{id}:{index}\0").as_bytes()) {
            Ok(()) => Ok(Clearing::Done),
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::INVAL)) => {
                Ok(Clearing::Rejected)
            }
            Err(error) => {
                Err(error).or_cannot(|| format!("clear {} up to record {index} for {user}", self.path))
            }
        }
    }
}

/// Returns fewer than [`BATCH_RECORDS`] only at the end of the log.
fn read_batch<T>(device: &mut impl Read, split: Split<T>) -> io::Result<Vec<T>> {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut records = Vec::new();
    while records.len() < BATCH_RECORDS {
        let mut unparsed = match device.read(&mut buffer).none_on_errno(Errno::INTR)? {
            None => continue,
            Some(0) => break,
            Some(length) => &buffer[..length],
        };
        while !unparsed.is_empty() {
            let (record, rest) = split(unparsed).ok_or_else(|| unknown_format("a record"))?;
            records.push(record);
            unparsed = rest;
        }
    }
    Ok(records)
}

/// Extracts the number from `cl3` or `cl3-NAME`. The device does not accept the name.
fn user_id(user: &str) -> Option<u32> {
    user.strip_prefix("cl")?.split('-').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::tests::capture;

    /// Returns the same records for each read.
    struct Endless(Vec<u8>);

    impl Read for Endless {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.as_slice().read(buffer)
        }
    }

    #[test]
    fn a_batch_is_bounded_and_has_only_whole_records() {
        let log = capture("changelog_records/mdt0");
        assert_eq!(read_batch(&mut &log[..], split_record).unwrap().len(), 161);
        assert!(read_batch(&mut &log[..log.len() - 1], split_record).is_err());
        assert_eq!(
            read_batch(&mut Endless(log), split_record).unwrap().len(),
            BATCH_RECORDS.next_multiple_of(161)
        );
    }

    #[test]
    fn a_missing_device_is_not_a_rejected_user() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("device");
        let mut device = ChangelogDevice::new(path.display().to_string());
        assert!(device.clear("cl3", NonZeroU64::MIN).is_err());
        File::create(&path).unwrap();
        assert!(device.clear("cl3:0", NonZeroU64::MIN).is_err());
        assert_eq!(device.clear("cl3-policy", NonZeroU64::MIN), Ok(Clearing::Done));
        assert_eq!(std::fs::read(path).unwrap(), b"clear:cl3:1\0");
    }
}
