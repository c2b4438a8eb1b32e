//! Copies and hashes files in parallel ranges, and keeps their holes.

use std::fs::File;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::{io, thread};

use parking_lot::Mutex;
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use crate::{Checksum, Control, Error, RangeHasher, Reservation, Result, sys};

pub(crate) const DEFAULT_CHUNK_BYTES: usize = 1 << 20;
pub(crate) const DEFAULT_STREAMS: usize = 8;
/// The alignment of buffers, offsets and lengths, for direct I/O.
const ALIGNMENT: usize = 4096;
/// Shorter runs of zeros are written, because skipping them would fragment the file.
const ZERO_BLOCK_BYTES: usize = 64 << 10;
const MIN_DIRECT_WRITE_BYTES: u64 = 8 << 20;
/// A sync after this many bytes overlaps write-back with copying, and shortens the final sync, which cannot
/// be cancelled.
const FLUSH_INTERVAL_BYTES: u64 = 256 << 20;

/// A large file is copied in *segments*, and an interrupted copy continues after its last whole segment.
const MAX_SEGMENT_BYTES: u64 = 1 << 30;
const CHUNKS_PER_SEGMENT: u64 = 1024;

/// Returns the length of a segment, which is aligned for direct I/O.
pub(crate) fn segment_bytes(chunk_bytes: usize) -> u64 {
    let chunk_bytes = chunk_bytes.max(1).next_multiple_of(ALIGNMENT) as u64;
    chunk_bytes.saturating_mul(CHUNKS_PER_SEGMENT).min(MAX_SEGMENT_BYTES)
}

/// The start of a file that has been copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Copied {
    pub bytes: u64,
    pub checksum: Checksum,
}

impl Copied {
    pub(crate) const NOTHING: Self = Self { bytes: 0, checksum: Checksum(0) };

    fn with_zeros_up_to(self, end: u64) -> Self {
        Self { bytes: end, checksum: RangeHasher::continuing(end, self.bytes, self.checksum).finish() }
    }
}

/// Where a copy begins, and who is told about each further segment once it is durable.
pub struct Segments<'a> {
    pub start: Copied,
    pub on_durable: &'a mut dyn FnMut(Copied),
}

/// Returns the checksum of a Lustre file. Counts neither as progress nor against the bandwidth limit.
pub fn checksum(file: &File, size: u64, control: &Control) -> Result<Checksum> {
    let source = Source {
        file,
        size,
        chunk_bytes: DEFAULT_CHUNK_BYTES,
        streams: DEFAULT_STREAMS,
        read_error: &lustre_read_error,
    };
    Ok(source.for_each_chunk(source.whole(), Holes::Skip, control, &|_, _| Ok(()))?.checksum)
}

/// Returns the ranges of a Lustre file that are not holes, in ascending order.
pub fn data_ranges(file: &File, size: u64) -> Result<impl Iterator<Item = Range<u64>>> {
    Chunks::new(file, size, 0..size, size.max(1), Holes::Skip).map_err(lustre_read_error)
}

/// Opens a Lustre file again, for a thread that reads one range from start to end while others read other
/// ranges. The new descriptor has its own read-ahead window, which the other threads cannot move.
pub fn reopen(file: &File) -> Option<File> {
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    // Only the owner and root may use O_NOATIME. Others must go on with the shared descriptor.
    File::options().read(true).custom_flags(libc::O_NOATIME | libc::O_NONBLOCK).open(path).ok()
}

pub(crate) fn lustre_read_error(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => Error::Changed,
        _ => Error::lustre("read the Lustre file", error),
    }
}

fn lustre_write_error(error: io::Error) -> Error {
    Error::lustre("write the Lustre file", error)
}

/// Writes `data` into a hole of `file`, but skips blocks of zeros. The caller sets the file's length.
pub fn write_sparse(file: &File, offset: u64, data: &[u8]) -> io::Result<()> {
    static ZEROS: [u8; ZERO_BLOCK_BYTES] = [0; ZERO_BLOCK_BYTES];
    let mut start = 0;
    for (index, block) in data.chunks(ZERO_BLOCK_BYTES).enumerate() {
        if *block == ZEROS[..block.len()] {
            let end = index * ZERO_BLOCK_BYTES;
            file.write_all_at(&data[start..end], offset + start as u64)?;
            start = end + block.len();
        }
    }
    file.write_all_at(&data[start..], offset + start as u64)
}

/// Classifies an I/O error, and adds the operation and the file to it.
pub type ErrorMapper<'a> = &'a (dyn Fn(io::Error) -> Error + Sync);
/// Receives an offset and the data there.
type Consumer<'a> = &'a (dyn Fn(u64, &[u8]) -> Result<()> + Sync);

pub(crate) struct Source<'a> {
    pub file: &'a File,
    pub size: u64,
    pub chunk_bytes: usize,
    pub streams: usize,
    pub read_error: ErrorMapper<'a>,
}

/// How to read the ranges that the file system reports as holes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Holes {
    Skip,
    Read,
}

/// The part of a file that one pass covers.
#[derive(Debug, Clone, Copy)]
struct Stretch {
    after: Copied,
    end: u64,
}

/// The result of one pass over a file.
#[derive(Debug, Clone, Copy)]
struct Pass {
    /// Of the file up to the end of the pass. Skipped ranges count as zeros.
    checksum: Checksum,
    skipped_bytes: u64,
    /// The last byte is not zero, so writing the data also gives a copy its full length.
    ends_with_data: bool,
}

impl Source<'_> {
    /// Copies a Lustre file to `target`, which has nothing beyond `segments.start`. The caller then syncs it.
    pub(crate) fn copy_to(
        &self,
        target: &File,
        segments: Segments<'_>,
        write_error: ErrorMapper<'_>,
        control: &Control,
    ) -> Result<Checksum> {
        let mut copied = segments.start;
        loop {
            let end = self.size.min(copied.bytes.saturating_add(segment_bytes(self.chunk_bytes)));
            let pass =
                self.write_to(target, Stretch { after: copied, end }, Holes::Skip, write_error, control)?;
            if end == self.size {
                if !pass.ends_with_data {
                    target.set_len(self.size).map_err(write_error)?;
                }
                return Ok(pass.checksum);
            }

            // A segment that is one hole is not worth a sync.
            let has_data = pass.skipped_bytes < end - copied.bytes;
            copied = Copied { bytes: end, checksum: pass.checksum };
            if has_data {
                target.sync_data().map_err(write_error)?;
                (segments.on_durable)(copied);
            } else {
                // Go straight to the next data, because a sparse file can have millions of empty segments.
                let mut rest = Chunks::new(self.file, self.size, end..self.size, self.size, Holes::Skip)
                    .map_err(self.read_error)?;
                copied = copied.with_zeros_up_to(rest.next().map_or(self.size, |data| data.start));
            }
        }
    }

    fn whole(&self) -> Stretch {
        Stretch { after: Copied::NOTHING, end: self.size }
    }

    /// Reads a copy in an archive, and writes it to the empty Lustre file `target` if there is one.
    ///
    /// A file system in front of a tape library can report data that is offline as a hole. The holes of a
    /// copy therefore count as zeros only if the result has the `recorded` checksum.
    pub(crate) fn read_copy(
        &self,
        recorded: Option<Checksum>,
        target: Option<&File>,
        control: &Control,
    ) -> Result<Checksum> {
        if let Some(recorded) = recorded {
            let pass = self.read_copy_once(Holes::Skip, target, control)?;
            if pass.checksum == recorded || pass.skipped_bytes == 0 {
                return Ok(pass.checksum);
            }
            if let Some(target) = target {
                target.set_len(0).map_err(lustre_write_error)?;
            }
        }
        Ok(self.read_copy_once(Holes::Read, target, control)?.checksum)
    }

    fn read_copy_once(&self, holes: Holes, target: Option<&File>, control: &Control) -> Result<Pass> {
        match target {
            Some(target) => self.write_to(target, self.whole(), holes, &lustre_write_error, control),
            None => self
                .for_each_chunk(self.whole(), holes, control, &|_, data| control.advance(data.len() as u64)),
        }
    }

    /// Writes a stretch of the data into a hole of `target`, and leaves holes for blocks of zeros. The caller must
    /// still set the final length and sync the file. The bytes count as progress and against the bandwidth
    /// limit.
    ///
    /// The result has the checksum of the data, and shows whether the writes gave `target` its full length.
    fn write_to(
        &self,
        target: &File,
        stretch: Stretch,
        holes: Holes,
        write_error: ErrorMapper<'_>,
        control: &Control,
    ) -> Result<Pass> {
        // Direct I/O is known to be fast only on local disks (ext4 and XFS). All other targets, including
        // Lustre, are written through the page cache.
        let is_large = self.size >= MIN_DIRECT_WRITE_BYTES;
        let is_direct = is_large && sys::is_on_local_disk(target) && sys::enable_direct_io(target).is_ok();
        if is_direct {
            // Set the length first, because direct writes that extend a file run one at a time.
            target.set_len(self.size).map_err(write_error)?;
        }

        let written = AtomicU64::new(0);
        let result = self.for_each_chunk(stretch, holes, control, &|offset, data| {
            let length = data.len() as u64;
            control.advance(length)?;
            match write_sparse(target, offset, data) {
                // Direct I/O rejects the unaligned end of the file, so write that through the page cache.
                Err(error) if is_direct && error.kind() == io::ErrorKind::InvalidInput => {
                    sys::disable_direct_io(target).and_then(|()| write_sparse(target, offset, data))
                }
                result => result,
            }
            .map_err(write_error)?;

            // Sync after every `FLUSH_INTERVAL_BYTES`. This overlaps write-back with copying, and shortens
            // the caller's final sync, which cannot be cancelled.
            let written_before = written.fetch_add(length, Ordering::Relaxed);
            let completes_interval = written_before % FLUSH_INTERVAL_BYTES + length >= FLUSH_INTERVAL_BYTES;
            if !is_direct && completes_interval {
                target.sync_data().map_err(write_error)?;
            }
            Ok(())
        });

        // Turn direct I/O off again, also after an error, because the caller expects buffered I/O on
        // `target`.
        if is_direct {
            sys::disable_direct_io(target).map_err(write_error)?;
        }
        result
    }

    /// Passes the data to `consume`, in any order and from several threads. Each thread reads, hashes and
    /// consumes a chunk while it is in the processor's cache.
    ///
    /// With `Holes::Skip`, holes can be skipped instead of being passed to `consume`. They count as zeros in
    /// the checksum. The call can block until the memory budget has room for one buffer.
    fn for_each_chunk(
        &self,
        stretch: Stretch,
        holes: Holes,
        control: &Control,
        consume: Consumer<'_>,
    ) -> Result<Pass> {
        let chunk_bytes = self.aligned_chunk_bytes(control);
        let buffer_bytes = self.buffer_bytes(chunk_bytes);
        let range = stretch.after.bytes..stretch.end;
        let chunks = Chunks::new(self.file, self.size, range, chunk_bytes, holes).map_err(self.read_error)?;
        let chunks = Mutex::new(chunks);

        // Several threads on one descriptor defeat Lustre's read-ahead, so a file of several chunks uses
        // direct I/O.
        let reader = if self.size > chunk_bytes && sys::is_on_lustre(self.file) {
            Reader::direct(self.file)
        } else {
            Reader::buffered(self.file)
        };

        let hasher = RangeHasher::continuing(stretch.end, stretch.after.bytes, stretch.after.checksum);
        let read_bytes = AtomicU64::new(0);
        let ends_with_data = AtomicBool::new(false);
        let max_threads = (self.size / chunk_bytes).min(self.streams as u64);
        in_parallel(&chunks, max_threads, buffer_bytes, control, &|range, buffer| {
            control.check()?;
            let data = reader.read(&range, buffer).map_err(self.read_error)?;
            read_bytes.fetch_add(data.len() as u64, Ordering::Relaxed);
            // Record whether the file ends with data. Blocks of zeros are not written, so the caller must set
            // the length of the copy if the last byte is zero.
            if range.end == self.size {
                ends_with_data.store(!data.ends_with(&[0]), Ordering::Relaxed);
            }
            hasher.add(range.start, data);
            consume(range.start, data)
        })?;

        Ok(Pass {
            checksum: hasher.finish(),
            skipped_bytes: stretch.end - stretch.after.bytes - read_bytes.into_inner(),
            ends_with_data: ends_with_data.into_inner(),
        })
    }

    /// One chunk takes at most a quarter of the memory budget, and is aligned for direct I/O.
    fn aligned_chunk_bytes(&self, control: &Control) -> u64 {
        let max_chunk_bytes = self.chunk_bytes.min(control.memory_bytes() / 4) as u64;
        max_chunk_bytes.min(self.size).max(1).next_multiple_of(ALIGNMENT as u64)
    }

    /// The buffers for a large file consist of whole huge pages.
    fn buffer_bytes(&self, chunk_bytes: u64) -> usize {
        let page_bytes = if self.size >= MIN_DIRECT_WRITE_BYTES { sys::HUGE_PAGE_BYTES } else { ALIGNMENT };
        (chunk_bytes as usize).next_multiple_of(page_bytes)
    }
}

/// Processes a range of a file with the help of a buffer.
type Processor<'a> = &'a (dyn Fn(Range<u64>, &mut [u8]) -> Result<()> + Sync);

/// Processes all chunks in up to `max_threads` threads, each with its own buffer from the memory budget that
/// all requests share. Stops at the first error.
fn in_parallel(
    chunks: &Mutex<Chunks<'_>>,
    max_threads: u64,
    buffer_bytes: usize,
    control: &Control,
    process: Processor<'_>,
) -> Result<()> {
    let pass = SharedPass { chunks, buffer_bytes, process, failure: OnceLock::new() };

    // The calling thread processes chunks too, and waits until there is memory for its buffer. Additional
    // threads start only if memory is free.
    let memory = control.reserve(buffer_bytes)?;
    thread::scope(|scope| {
        // Other requests can free memory at any time, so try to add threads before every chunk. If a thread
        // cannot be started, the others do its work.
        let mut helpers = Vec::new();
        let mut start_helpers = || {
            while (helpers.len() as u64) + 1 < max_threads
                && let Some(memory) = control.try_reserve(buffer_bytes)
                && let Ok(helper) = thread::Builder::new().spawn_scoped(scope, || pass.run_helper(memory))
            {
                helpers.push(helper);
            }
        };
        pass.run_stream(memory, &mut start_helpers);

        // Join explicitly: dropping the handle of a thread that is just ending can crash the process (glibc
        // bug 19951).
        for helper in helpers {
            helper.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
    });
    pass.failure.into_inner().map_or(Ok(()), Err)
}

/// The state that the streams of one file share.
struct SharedPass<'a, 'file, 'process> {
    chunks: &'a Mutex<Chunks<'file>>,
    buffer_bytes: usize,
    process: Processor<'process>,
    /// The first error of any stream.
    failure: OnceLock<Error>,
}

impl SharedPass<'_, '_, '_> {
    /// Runs an additional thread, which starts no further ones.
    fn run_helper(&self, memory: Reservation) {
        self.run_stream(memory, &mut || ());
    }

    /// Processes chunks until none is left, or until a stream has failed.
    fn run_stream(&self, _memory: Reservation, before_chunk: &mut dyn FnMut()) {
        let Ok(mut buffer) = sys::Buffer::new(self.buffer_bytes) else {
            let message = format!("cannot allocate {} bytes", self.buffer_bytes);
            self.failure.get_or_init(|| Error::other(Errno::NOMEM, message));
            return;
        };

        while self.failure.get().is_none() {
            let Some(range) = self.chunks.lock().next() else { break };
            before_chunk();
            if let Err(error) = (self.process)(range, buffer.as_mut_slice()) {
                self.failure.get_or_init(|| error);
            }
        }
    }
}

/// Reads the chunks of one file, from any number of threads.
struct Reader<'a> {
    file: &'a File,
    is_direct: bool,
}

impl<'a> Reader<'a> {
    fn buffered(file: &'a File) -> Self {
        Self { file, is_direct: false }
    }

    /// Bypasses the page cache if the file system allows it, until the reader is dropped.
    ///
    /// Lustre has one read-ahead window per descriptor (`ll_ras_enter` in llite/rw.c). Threads that share a
    /// descriptor move each other's window, and then fetch single pages. A direct read is one RPC.
    fn direct(file: &'a File) -> Self {
        Self { file, is_direct: sys::enable_direct_io(file).is_ok() }
    }

    /// Returns the data of `range`. The length of `buffer` must be a multiple of [`ALIGNMENT`].
    fn read<'b>(&self, range: &Range<u64>, buffer: &'b mut [u8]) -> io::Result<&'b [u8]> {
        let length = (range.end - range.start) as usize;
        if self.is_direct {
            // A direct read needs an aligned length, even at the end of the file.
            match self.file.read_at(&mut buffer[..length.next_multiple_of(ALIGNMENT)], range.start) {
                Ok(count) if count >= length => return Ok(&buffer[..length]),
                // Fall back to a buffered read. The direct read may have failed because the pages are larger
                // than `ALIGNMENT`. If the error has another cause, the buffered read reports it too.
                Ok(_) | Err(_) => sys::disable_direct_io(self.file)?,
            }
        }

        self.file.read_exact_at(&mut buffer[..length], range.start)?;
        Ok(&buffer[..length])
    }
}

impl Drop for Reader<'_> {
    fn drop(&mut self) {
        if self.is_direct {
            // Clearing the flag fails only for an invalid descriptor.
            let _ = sys::disable_direct_io(self.file);
        }
    }
}

/// The aligned ranges of a file that can hold data.
struct Chunks<'a> {
    file: &'a File,
    end: u64,
    chunk_bytes: u64,
    /// The rest of the current extent.
    data: Range<u64>,
}

impl<'a> Chunks<'a> {
    /// `range` is a part of a file with `size` bytes, and its start is aligned.
    fn new(file: &'a File, size: u64, range: Range<u64>, chunk_bytes: u64, holes: Holes) -> io::Result<Self> {
        // Searching for holes costs round trips, so skip it for small and for fully allocated files.
        let is_dense = holes == Holes::Read
            || size <= ZERO_BLOCK_BYTES as u64
            || file.metadata()?.blocks() >= size.div_ceil(512);
        let Range { start, end } = range;
        Ok(Self { file, end, chunk_bytes, data: start..if is_dense { end } else { start } })
    }

    /// Only `SEEK_DATA` skips bytes, so a wrong `SEEK_HOLE` (LU-14143) is harmless. Reading the data version
    /// has flushed all clients, and OSTs on ZFS sync before they report a hole (`osd_lseek`, LU-14217).
    fn extent_from(&self, offset: u64) -> Range<u64> {
        let alignment = ALIGNMENT as u64;
        match sys::seek_data(self.file, offset) {
            Ok(start) => {
                let end = seek(self.file, SeekFrom::Hole(start)).ok().filter(|end| *end > start.max(offset));
                let end = end.map_or(self.end, |end| end.next_multiple_of(alignment).min(self.end));
                offset.max(start - start % alignment)..end
            }
            Err(Errno::NXIO) => self.end..self.end,
            // If the search for holes fails, treat the rest of the file as data. That is always correct.
            Err(_) => offset..self.end,
        }
    }
}

impl Iterator for Chunks<'_> {
    type Item = Range<u64>;

    fn next(&mut self) -> Option<Range<u64>> {
        if self.data.is_empty() && self.data.end < self.end {
            self.data = self.extent_from(self.data.end);
        }
        if self.data.is_empty() {
            return None;
        }
        let start = self.data.start;
        self.data.start = (start + 1).next_multiple_of(self.chunk_bytes).min(self.data.end);
        Some(start..self.data.start)
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{OFlags, fcntl_getfl};

    use super::*;

    #[test]
    fn a_reopened_file_shares_only_its_content() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(b"one", 0).unwrap();
        assert_eq!(io::read_to_string(reopen(&file).unwrap()).unwrap(), "one");
        assert_eq!(seek(&file, SeekFrom::Current(0)), Ok(0));
    }

    #[test]
    fn direct_reads_return_unaligned_ranges_and_leave_the_descriptor_unchanged() {
        let content: Vec<u8> = (0..3 * ALIGNMENT + 17).map(|index| (index % 251) as u8).collect();
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&content, 0).unwrap();
        let is_direct = || fcntl_getfl(&file).unwrap().contains(OFlags::DIRECT);
        let mut buffer = sys::Buffer::new(2 * ALIGNMENT).unwrap();
        let mut read = |reader: &Reader<'_>, range: Range<usize>| {
            let data = reader.read(&(range.start as u64..range.end as u64), buffer.as_mut_slice())?;
            assert_eq!(data, &content[range]);
            io::Result::Ok(())
        };

        let reader = Reader::direct(&file);
        read(&reader, 2 * ALIGNMENT..content.len()).unwrap();
        read(&reader, 0..2 * ALIGNMENT).unwrap();
        assert_eq!(is_direct(), reader.is_direct, "the end of the file must not end direct I/O");
        drop(reader);
        assert!(!is_direct());

        read(&Reader::direct(&file), 1..100).unwrap();
        let beyond_the_end = read(&Reader::direct(&file), 3 * ALIGNMENT..4 * ALIGNMENT);
        assert_eq!(beyond_the_end.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }
}
