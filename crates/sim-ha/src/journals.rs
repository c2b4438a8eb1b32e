//! Append-only files on the simulated disk. Unsynced data may be torn or lost in a crash.

use std::ops::{Deref, DerefMut};

use coordinatool_ha_model::records;
use coordinatool_hsm_store::memory_disk;
use coordinatool_sim_common::rng::Rng;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A file of HA records, one per line.
#[derive(Debug, Clone, Default)]
pub struct File(memory_disk::File);

impl Deref for File {
    type Target = memory_disk::File;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for File {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl File {
    /// Creates a file whose contents are durable.
    pub fn new(bytes: Vec<u8>) -> Self {
        Self(memory_disk::File::new(bytes))
    }

    /// Appends a record. The record is durable only after a sync.
    pub fn append<T: Serialize>(&mut self, record: &T) {
        if let Ok(line) = records::line(record) {
            self.current.extend(line);
        }
    }

    /// Returns the current length in bytes, for [`File::synced`].
    pub fn length(&self) -> usize {
        self.current.len()
    }

    /// Makes the first `length` bytes durable.
    pub fn synced(&mut self, length: usize) {
        self.0.write_back(self.0.durable.len(), length);
    }

    /// Simulates a crash of the writer: a prefix of the unsynced data survives, and its last bytes may be
    /// corrupt. Returns whether there was unsynced data.
    pub fn crash(&mut self, rng: &mut Rng) -> bool {
        let open = self.length() - self.durable.len();
        if open == 0 {
            return false;
        }
        let kept = rng.below(open as u64 + 1);
        self.synced(self.durable.len() + kept as usize);
        self.0.current.clone_from(&self.0.durable);
        if kept > 0 && rng.one_in(4) {
            for at in self.length() - 1 - rng.below(kept.min(8)) as usize..self.length() {
                // This bit flip never creates a newline, which would look like damage in the middle of the
                // file.
                self.flip(at, 0x80);
            }
        }
        true
    }

    /// Corrupts one random byte.
    pub fn damage(&mut self, rng: &mut Rng) {
        if !self.current.is_empty() {
            self.synced(self.length());
            self.0.flip(rng.below(self.0.current.len() as u64) as usize, 0x10);
        }
    }

    /// Reads the records at startup and truncates a torn last record.
    pub fn read<T: DeserializeOwned>(&mut self) -> records::Read<T> {
        let read = records::read::<T>(&self.current);
        if read.torn {
            self.current.truncate(usize::try_from(read.good).unwrap_or(0));
        }
        self.0.durable.clone_from(&self.0.current);
        read
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn synced_records_survive_a_crash_and_no_record_is_invented() {
        let mut rng = Rng::stream(1, "disk");
        for synced in 0..4_u32 {
            let mut file = File::default();
            for number in 0..4_u32 {
                file.append(&number);
                if number + 1 == synced {
                    file.synced(file.length());
                }
            }
            file.crash(&mut rng);
            let found = file.read::<u32>();
            assert!(found.records.len() >= synced as usize && found.damaged.is_empty());
            assert!(found.records.iter().enumerate().all(|(at, number)| *number == at as u32));
            file.append(&9_u32);
            assert_eq!(file.read::<u32>().records.last(), Some(&9));
        }
    }
}
