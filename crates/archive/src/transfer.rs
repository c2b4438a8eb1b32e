//! Copies and hashes files in parallel ranges, and keeps their holes.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{io, thread};

use parking_lot::Mutex;
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use crate::{Checksum, Control, Error, RangeHasher, Reservation, Result, sys};

pub(crate) const DEFAULT_CHUNK_BYTES: usize = 1 << 20;
pub(crate) const DEFAULT_STREAMS: usize = 8;
/// Of buffers, offsets and lengths, for direct I/O.
const ALIGNMENT: usize = 4096;
/// Shorter runs of zeros are written, because skipping them would fragment the file.
const ZERO_BLOCK_BYTES: usize = 64 << 10;
const MIN_DIRECT_IO_BYTES: u64 = 8 << 20;
/// Overlaps write-back with copying, and shortens the final sync, which cannot be cancelled.
const FLUSH_INTERVAL_BYTES: u64 = 256 << 20;

/// Returns the checksum of a Lustre file. Counts neither as progress nor against the bandwidth limit.
pub fn checksum(file: &File, size: u64, control: &Control) -> Result<Checksum> {
    let source = Source {
        file,
        size,
        chunk_bytes: DEFAULT_CHUNK_BYTES,
        streams: DEFAULT_STREAMS,
        read_error: &lustre_read_error,
    };
    source.for_each_chunk(control, &|_, _| Ok(()))
}

pub(crate) fn lustre_read_error(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => Error::Changed,
        _ => Error::lustre("read the Lustre file", error),
    }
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

type ErrorMapper<'a> = &'a (dyn Fn(io::Error) -> Error + Sync);
/// Receives an offset and the data there.
type Consumer<'a> = &'a (dyn Fn(u64, &[u8]) -> Result<()> + Sync);

pub(crate) struct Source<'a> {
    pub file: &'a File,
    pub size: u64,
    pub chunk_bytes: usize,
    pub streams: usize,
    pub read_error: ErrorMapper<'a>,
}

impl Source<'_> {
    /// Copies the file to the empty file `target`. The caller sets its final length and syncs it.
    pub fn copy_to(
        &self,
        target: &File,
        write_error: ErrorMapper<'_>,
        control: &Control,
    ) -> Result<Checksum> {
        let is_large = self.size >= MIN_DIRECT_IO_BYTES;
        let direct = is_large && sys::is_on_local_disk(target) && sys::set_direct_io(target, true).is_ok();
        if direct {
            // Direct writes that extend a file run one at a time.
            target.set_len(self.size).map_err(write_error)?;
        }
        let written = AtomicU64::new(0);
        let result = self.for_each_chunk(control, &|offset, data| {
            let length = data.len() as u64;
            control.advance(length)?;
            match write_sparse(target, offset, data) {
                // Direct I/O rejects the unaligned end of the file.
                Err(error) if direct && error.kind() == io::ErrorKind::InvalidInput => {
                    sys::set_direct_io(target, false).and_then(|()| write_sparse(target, offset, data))
                }
                result => result,
            }
            .map_err(write_error)?;
            let unflushed = written.fetch_add(length, Ordering::Relaxed) % FLUSH_INTERVAL_BYTES + length;
            if !direct && unflushed >= FLUSH_INTERVAL_BYTES {
                target.sync_data().map_err(write_error)?;
            }
            Ok(())
        });
        if direct {
            sys::set_direct_io(target, false).map_err(write_error)?;
        }
        result
    }

    /// Passes all data to `consume`, in any order and from several threads. Each thread reads, hashes and
    /// consumes a chunk while it is in the processor's cache.
    pub fn for_each_chunk(&self, control: &Control, consume: Consumer<'_>) -> Result<Checksum> {
        let max_chunk_bytes = self.chunk_bytes.min(control.memory_bytes() / 4) as u64;
        let chunk_bytes = max_chunk_bytes.min(self.size).max(1).next_multiple_of(ALIGNMENT as u64);
        let page_bytes = if self.size >= MIN_DIRECT_IO_BYTES { sys::HUGE_PAGE_BYTES } else { ALIGNMENT };
        let buffer_bytes = (chunk_bytes as usize).next_multiple_of(page_bytes);
        let chunks = Mutex::new(Chunks::new(self.file, self.size, chunk_bytes).map_err(self.read_error)?);
        let hasher = RangeHasher::new(self.size);
        let failure = OnceLock::new();
        let process = |range: Range<u64>, buffer: &mut [u8]| {
            control.check()?;
            let data = &mut buffer[..(range.end - range.start) as usize];
            self.file.read_exact_at(data, range.start).map_err(self.read_error)?;
            hasher.add(range.start, data);
            consume(range.start, data)
        };
        let run_stream = |_memory: Reservation, before_chunk: &mut dyn FnMut()| {
            let Ok(mut buffer) = sys::Buffer::new(buffer_bytes) else {
                failure.get_or_init(|| {
                    Error::other(Errno::NOMEM, format!("cannot allocate {buffer_bytes} bytes"))
                });
                return;
            };
            while failure.get().is_none() {
                let Some(range) = chunks.lock().next() else { break };
                before_chunk();
                if let Err(error) = process(range, buffer.as_mut_slice()) {
                    failure.get_or_init(|| error);
                }
            }
        };
        let memory = control.reserve(buffer_bytes)?;
        let mut wanted_streams = (self.size / chunk_bytes).min(self.streams as u64);
        thread::scope(|scope| {
            // Other requests can free memory at any time, so try to add streams before every chunk.
            run_stream(memory, &mut || {
                while wanted_streams > 1
                    && let Some(memory) = control.try_reserve(buffer_bytes)
                    && thread::Builder::new().spawn_scoped(scope, || run_stream(memory, &mut || ())).is_ok()
                {
                    wanted_streams -= 1;
                }
            });
        });
        failure.into_inner().map_or_else(|| Ok(hasher.finish()), Err)
    }
}

/// The aligned ranges of a file that can hold data.
struct Chunks<'a> {
    file: &'a File,
    size: u64,
    chunk_bytes: u64,
    /// The rest of the current extent.
    data: Range<u64>,
}

impl<'a> Chunks<'a> {
    fn new(file: &'a File, size: u64, chunk_bytes: u64) -> io::Result<Self> {
        // Searching for holes costs round trips, so skip it for small and for fully allocated files.
        let is_dense = size <= ZERO_BLOCK_BYTES as u64 || file.metadata()?.blocks() >= size.div_ceil(512);
        Ok(Self { file, size, chunk_bytes, data: 0..if is_dense { size } else { 0 } })
    }

    /// Only `SEEK_DATA` skips bytes, so a wrong `SEEK_HOLE` (LU-14143) is harmless. Reading the data version has
    /// flushed all clients, and OSTs on ZFS sync before they report a hole (`osd_lseek`, LU-14217).
    fn extent_from(&self, offset: u64) -> Range<u64> {
        let alignment = ALIGNMENT as u64;
        match seek(self.file, SeekFrom::Data(offset)) {
            Ok(start) => {
                let end = seek(self.file, SeekFrom::Hole(start)).ok().filter(|end| *end > start.max(offset));
                let end = end.map_or(self.size, |end| end.next_multiple_of(alignment).min(self.size));
                offset.max(start - start % alignment)..end
            }
            Err(Errno::NXIO) => self.size..self.size,
            // Reading everything is always correct.
            Err(_) => offset..self.size,
        }
    }
}

impl Iterator for Chunks<'_> {
    type Item = Range<u64>;

    fn next(&mut self) -> Option<Range<u64>> {
        if self.data.is_empty() && self.data.end < self.size {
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
