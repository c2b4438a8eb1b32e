//! The disk interface of the journal.

use std::io;

/// A set of numbered, fixed-size files that are written sequentially.
///
/// [`super::disk::DirSegments`] is the real implementation, and [`super::memory_disk::MemoryDisk`] simulates
/// crashes.
pub trait Segments {
    /// Returns the numbers of all segments in ascending order.
    fn list(&mut self) -> io::Result<Vec<u32>>;

    /// Creates a preallocated segment of `size` bytes that contains `head` followed by zeros. The creation is
    /// atomic and durable.
    fn create(&mut self, id: u32, size: u32, head: &[u8]) -> io::Result<()>;

    /// Returns the size of a segment in bytes.
    fn size(&mut self, id: u32) -> io::Result<u32>;

    /// Reads from a segment. A read is only short at the end of the segment.
    fn read(&mut self, id: u32, offset: u32, buffer: &mut [u8]) -> io::Result<usize>;

    /// Writes within the bounds of a segment. The data is durable after the next [`Segments::sync`] of that
    /// segment.
    fn write(&mut self, id: u32, offset: u32, bytes: &[u8]) -> io::Result<()>;

    /// Makes all writes to a segment durable.
    fn sync(&mut self, id: u32) -> io::Result<()>;

    /// Deletes a segment, durably.
    fn remove(&mut self, id: u32) -> io::Result<()>;

    /// Saves damaged data under `name` for manual inspection. Returns `false` if that name already existed.
    fn quarantine(&mut self, name: &str, bytes: &[u8]) -> io::Result<bool>;

    /// Returns a description for log messages.
    fn describe(&self) -> String;
}

/// Returns whether an error means that the disk is full, or that a quota or file size limit is reached.
pub fn is_full(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}
