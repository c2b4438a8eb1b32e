//! Files on the simulated disk that lines are appended to: what is not synced may be torn or gone after a crash.

use std::ops::{Deref, DerefMut};

use coordinatool_ha_model::records;
use coordinatool_hsm_store::memory_disk;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::rng::Rng;

/// A file of HA records, one on each line.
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
    /// A file with these bytes, all of them durable.
    pub fn new(bytes: Vec<u8>) -> Self {
        Self(memory_disk::File::new(bytes))
    }

    /// Appends a record. It is certain only after a sync.
    pub fn append<T: Serialize>(&mut self, record: &T) {
        if let Ok(line) = records::line(record) {
            self.current.extend(line);
        }
    }

    /// How long it is, for [`File::synced`].
    pub fn length(&self) -> usize {
        self.current.len()
    }

    /// Everything up to here is certain.
    pub fn synced(&mut self, length: usize) {
        self.0.write_back(self.0.durable.len(), length);
    }

    /// The writer died: of what was not synced, a part is there, and the last bytes of that may be wrong. True if anything
    /// was lost.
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
                // Never an end of line: that would be damage in the middle.
                self.flip(at, 0x80);
            }
        }
        true
    }

    /// One byte goes bad.
    pub fn damage(&mut self, rng: &mut Rng) {
        if !self.current.is_empty() {
            self.synced(self.length());
            self.0.flip(rng.below(self.0.current.len() as u64) as usize, 0x10);
        }
    }

    /// Reads it at a start, and cuts a torn end off.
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
    fn what_was_synced_survives_and_nothing_is_made_up() {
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
