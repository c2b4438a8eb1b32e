//! An endless changelog of binary records, which pass through the engine's parser.

use std::num::NonZeroU64;

use coordinatool_policy_core::ports::{Changelog, Clearing, Record, Result};
use coordinatool_policy_lustre::formats::changelog::split_record;
use harness::Random;

use crate::synthetic::Synthetic;

/// The number of records in a batch, as in the engine's reader of the changelog device.
pub const BATCH_RECORDS: u64 = 32_768;
const CL_CREATE: u32 = 1;
/// `CLF_VERSION | CLF_JOBID`.
const FLAGS: u16 = 0x5000;
const NAME: &[u8] = b"output-000000000000.dat";

/// A generated changelog. Each record names a random file, so the reader can merge almost no records.
pub struct Generated<'a> {
    files: &'a Synthetic,
    seed: u64,
    next_index: u64,
}

impl<'a> Generated<'a> {
    pub fn new(files: &'a Synthetic, mdt: u32) -> Self {
        Self { files, seed: u64::from(mdt) << 40, next_index: 1 }
    }

    /// Writes a `struct changelog_rec`.
    fn write_record(&self, index: u64, bytes: &mut Vec<u8>) {
        let fid = self.files.any_file(&mut Random::new(self.seed + index)).fid();
        bytes.extend((NAME.len() as u16).to_ne_bytes());
        bytes.extend(FLAGS.to_ne_bytes());
        bytes.extend(CL_CREATE.to_ne_bytes());
        bytes.extend(index.to_ne_bytes());
        bytes.extend([0; 16]); // cr_prev, cr_time
        bytes.extend(fid.seq.to_ne_bytes());
        bytes.extend(fid.oid.to_ne_bytes());
        bytes.extend(fid.ver.to_ne_bytes());
        bytes.extend([0; 48]); // cr_pfid, cr_jobid
        bytes.extend(NAME);
    }
}

impl Changelog for Generated<'_> {
    fn open(&mut self, from: u64) -> Result<()> {
        self.next_index = from.max(1);
        Ok(())
    }

    fn read(&mut self) -> Result<Vec<Record>> {
        let indexes = self.next_index..self.next_index + BATCH_RECORDS;
        self.next_index = indexes.end;
        let mut bytes = Vec::new();
        let records = indexes.map(|index| {
            bytes.clear();
            self.write_record(index, &mut bytes);
            split_record(&bytes).unwrap().0
        });
        Ok(records.collect())
    }

    fn clear(&mut self, _: &str, _: NonZeroU64) -> Result<Clearing> {
        Ok(Clearing::Done)
    }
}
