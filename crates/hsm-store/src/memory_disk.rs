//! An in-memory disk that can simulate crashes, for tests and the simulator.
//!
//! Writes are visible to reads immediately, but are only durable after a sync. A crash preserves synced data.
//! Each sector written since then keeps its new bytes, its old bytes, or a prefix of the new bytes. Creating
//! and deleting a segment is durable immediately, because the real implementation syncs the directory.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::segments::Segments;

/// Sector size in bytes.
const SECTOR: usize = 512;

/// What happens to unsynced writes in a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crash {
    /// Only the process crashes, so all writes survive.
    Process,
    /// The machine crashes before any unsynced write reaches the disk.
    Nothing,
    /// The machine crashes during writeback. The seed determines the fate of each sector.
    Torn(u64),
}

impl Crash {
    /// Returns how many of the `length` unsynced bytes of a sector reach the disk.
    fn surviving_bytes(self, length: usize, random: &mut u64) -> usize {
        match self {
            Self::Process => length,
            Self::Nothing => 0,
            Self::Torn(_) => match next(random) % 3 {
                0 => 0,
                1 => length,
                _ => next(random) as usize % (length + 1),
            },
        }
    }
}

/// A simulated file with its visible and its durable content. The HA simulator also uses this type.
#[derive(Debug, Clone, Default)]
pub struct File {
    /// The content that reads return.
    pub current: Vec<u8>,
    /// The content that survives a crash.
    pub durable: Vec<u8>,
    /// Sectors in which `current` and `durable` may differ.
    dirty: BTreeSet<usize>,
}

impl File {
    /// Creates a file whose content is already durable.
    pub fn new(bytes: Vec<u8>) -> Self {
        Self { current: bytes.clone(), durable: bytes, dirty: BTreeSet::new() }
    }

    /// Makes the bytes from `start` to `end` durable. The range is clamped to the file.
    pub fn write_back(&mut self, start: usize, end: usize) {
        let end = end.min(self.current.len());
        let Some(part) = self.current.get(start..end) else { return };
        self.durable.resize(end.max(self.durable.len()), 0);
        self.durable[start..end].copy_from_slice(part);
    }

    /// Corrupts a durable byte by XORing it with `mask`. Returns `false` if the offset is out of range.
    pub fn flip(&mut self, offset: usize, mask: u8) -> bool {
        let Some(byte) = self.durable.get_mut(offset) else { return false };
        self.current[offset] ^= mask;
        *byte = self.current[offset];
        true
    }
}

/// An in-memory implementation of [`Segments`] with fault injection.
#[derive(Debug, Clone)]
pub struct MemoryDisk {
    files: BTreeMap<u32, File>,
    /// Damaged data that was set aside, by name.
    quarantine: BTreeMap<String, Vec<u8>>,
    /// Maximum total size of all segments, in bytes.
    capacity: u64,
    /// Bytes that can still be written before the simulated power failure.
    power: Option<u64>,
    /// Number of upcoming syncs that will fail.
    failing_syncs: u32,
    /// Bytes written so far, for [`MemoryDisk::cut_power_after`].
    written: u64,
    /// Segment numbers and offsets of unreadable bytes.
    unreadable: BTreeSet<(u32, u32)>,
}

impl Default for MemoryDisk {
    fn default() -> Self {
        Self::with_capacity(u64::MAX)
    }
}

fn power_lost() -> io::Error {
    io::Error::other("simulated power failure")
}

impl MemoryDisk {
    /// Creates an empty disk with space for `capacity` bytes of segments.
    pub fn with_capacity(capacity: u64) -> Self {
        Self {
            files: BTreeMap::new(),
            quarantine: BTreeMap::new(),
            capacity,
            power: None,
            failing_syncs: 0,
            written: 0,
            unreadable: BTreeSet::new(),
        }
    }

    pub fn set_capacity(&mut self, capacity: u64) {
        self.capacity = capacity;
    }

    /// Makes all calls fail after `bytes` more bytes have been written. The write that crosses the limit is
    /// applied partially.
    pub fn cut_power_after(&mut self, bytes: u64) {
        self.power = Some(bytes);
    }

    /// Makes the next `count` syncs fail without persisting anything.
    pub fn fail_syncs(&mut self, count: u32) {
        self.failing_syncs = count;
    }

    /// Makes every read that includes this byte fail, like a bad sector.
    pub fn make_unreadable(&mut self, id: u32, offset: u32) {
        self.unreadable.insert((id, offset));
    }

    /// Returns the total number of bytes written.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Returns the damaged data that was set aside, by name.
    pub fn quarantined(&self) -> &BTreeMap<String, Vec<u8>> {
        &self.quarantine
    }

    /// Silently corrupts a stored byte by XORing it with `mask`. Returns `false` if the byte does not exist.
    pub fn flip(&mut self, id: u32, offset: usize, mask: u8) -> bool {
        self.files.get_mut(&id).is_some_and(|file| file.flip(offset, mask))
    }

    /// Returns the size of each segment, by segment number.
    pub fn sizes(&self) -> BTreeMap<u32, usize> {
        self.files.iter().map(|(id, file)| (*id, file.current.len())).collect()
    }

    /// Simulates a crash and restart. This also clears injected power and sync failures.
    pub fn crash(&mut self, how: Crash) {
        self.power = None;
        self.failing_syncs = 0;
        let mut random = match how {
            Crash::Torn(seed) => seed ^ 0x9e37_79b9_7f4a_7c15,
            Crash::Process | Crash::Nothing => 0,
        };

        for file in self.files.values_mut() {
            for sector in std::mem::take(&mut file.dirty) {
                let start = sector * SECTOR;
                let end = (start + SECTOR).min(file.current.len());
                file.write_back(start, start + how.surviving_bytes(end - start, &mut random));
            }
            file.current.clone_from(&file.durable);
        }
    }

    fn powered(&self) -> io::Result<()> {
        if self.power == Some(0) { Err(power_lost()) } else { Ok(()) }
    }

    /// Subtracts a write from the bytes that can be written before the simulated power failure. Returns how
    /// many of the `wanted` bytes may be written.
    fn spend(&mut self, wanted: usize) -> usize {
        let granted =
            self.power.map_or(wanted, |left| usize::try_from(left).map_or(wanted, |l| l.min(wanted)));
        if let Some(left) = &mut self.power {
            *left -= granted as u64;
        }
        self.written += granted as u64;
        granted
    }

    fn file(&mut self, id: u32) -> io::Result<&mut File> {
        self.files.get_mut(&id).ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))
    }
}

/// Returns the next value of a splitmix64 generator.
fn next(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut z = *state;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

impl Segments for MemoryDisk {
    fn list(&mut self) -> io::Result<Vec<u32>> {
        self.powered()?;
        Ok(self.files.keys().copied().collect())
    }

    fn create(&mut self, id: u32, size: u32, head: &[u8]) -> io::Result<()> {
        self.powered()?;
        let used: u64 = self.files.values().map(|file| file.current.len() as u64).sum();
        if used + u64::from(size) > self.capacity {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if self.spend(head.len()) < head.len() {
            return Err(power_lost());
        }
        let mut bytes = head.to_vec();
        bytes.resize((size as usize).max(head.len()), 0);
        match self.files.insert(id, File::new(bytes)) {
            None => Ok(()),
            Some(_) => Err(io::ErrorKind::AlreadyExists.into()),
        }
    }

    fn size(&mut self, id: u32) -> io::Result<u32> {
        self.powered()?;
        Ok(self.file(id)?.current.len() as u32)
    }

    fn read(&mut self, id: u32, offset: u32, buffer: &mut [u8]) -> io::Result<usize> {
        self.powered()?;
        let end = offset.saturating_add(u32::try_from(buffer.len()).unwrap_or(u32::MAX));
        if self.unreadable.range((id, offset)..(id, end)).next().is_some() {
            return Err(io::Error::other("injected read failure"));
        }
        let rest = self.file(id)?.current.get(offset as usize..).unwrap_or_default();
        let count = rest.len().min(buffer.len());
        buffer[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    fn write(&mut self, id: u32, offset: u32, bytes: &[u8]) -> io::Result<()> {
        self.powered()?;
        let granted = self.spend(bytes.len());
        let start = offset as usize;
        let file = self.file(id)?;
        let Some(place) = file.current.get_mut(start..start + bytes.len()) else {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "write beyond the end of the segment"));
        };
        place[..granted].copy_from_slice(&bytes[..granted]);
        if granted > 0 {
            file.dirty.extend(start / SECTOR..=(start + granted - 1) / SECTOR);
        }
        if granted < bytes.len() { Err(power_lost()) } else { Ok(()) }
    }

    fn sync(&mut self, id: u32) -> io::Result<()> {
        self.powered()?;
        if self.failing_syncs > 0 {
            self.failing_syncs -= 1;
            return Err(io::Error::other("injected sync failure"));
        }
        let file = self.file(id)?;
        for sector in std::mem::take(&mut file.dirty) {
            file.write_back(sector * SECTOR, (sector + 1) * SECTOR);
        }
        Ok(())
    }

    fn remove(&mut self, id: u32) -> io::Result<()> {
        self.powered()?;
        self.files.remove(&id).map(|_| ()).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn quarantine(&mut self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        self.powered()?;
        Ok(self.quarantine.insert(name.to_owned(), bytes.to_vec()).is_none())
    }

    fn describe(&self) -> String {
        "memory".to_owned()
    }
}
