//! Divides a file into parts, and processes them in parallel within the memory budget.

use std::ops::{ControlFlow, Range};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use coordinatool_archive::{Control, Error, Result};

/// Limits of S3: <https://docs.aws.amazon.com/AmazonS3/latest/userguide/qfacts.html>.
const MAX_PARTS: u64 = 10_000;
const MAX_PART_BYTES: u64 = 5 << 30;
pub(crate) const MIN_PART_BYTES: u64 = 16 << 20;
const MAX_STREAMS: usize = 8;
/// Parts are streamed in chunks of this size, so memory does not depend on the size of a part.
pub(crate) const CHUNK_BYTES: usize = 512 << 10;
/// The memory of one stream: one chunk being read, one queued, and up to two in the connection's buffers.
const STREAM_MEMORY_BYTES: usize = 4 * CHUNK_BYTES;
/// The memory of one part: its digests and ETag, and its entry in the request that completes the upload.
const PART_MEMORY_BYTES: usize = 500;

pub(crate) fn split(range: Range<u64>, bytes: u64) -> impl Iterator<Item = Range<u64>> {
    let Range { start, end } = range;
    (0..(end - start).div_ceil(bytes)).map(move |n| start + n * bytes..end.min(start + (n + 1) * bytes))
}

pub(crate) fn of_file(size: u64) -> Result<Vec<Range<u64>>> {
    let part_bytes = size.div_ceil(MAX_PARTS).max(1).next_multiple_of(MIN_PART_BYTES);
    if part_bytes > MAX_PART_BYTES {
        let message = format!("the file has {size} bytes, but an S3 object holds at most 48.8 TiB");
        return Err(Error::Other { errno: libc::EFBIG, message });
    }
    Ok(split(0..size, part_bytes).collect())
}

/// Calls `work` with the index and range of each part, and returns the results in order, or the first error.
///
/// Up to `MAX_STREAMS` threads work at once, as far as the memory budget allows. The call blocks until there
/// is memory for the first one. After an error, no further part starts.
pub(crate) fn in_parallel<T: Send + Sync>(
    parts: &[Range<u64>],
    control: &Control,
    work: impl Fn(usize, Range<u64>) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    // The calling thread works too. Its memory is reserved throughout, so the file always makes progress.
    let _memory = control.reserve(STREAM_MEMORY_BYTES + parts.len() * PART_MEMORY_BYTES)?;
    let queue = PartQueue {
        parts,
        work,
        next_index: AtomicUsize::new(0),
        results: parts.iter().map(|_| OnceLock::new()).collect(),
        first_error: OnceLock::new(),
    };

    thread::scope(|scope| {
        let mut helpers: Vec<thread::ScopedJoinHandle<'_, ()>> = Vec::new();
        loop {
            // A helper thread ends when other requests need its memory, so replace the ended ones before each
            // part.
            helpers.extract_if(.., |helper| helper.is_finished()).for_each(join);
            let running_threads = helpers.len() + 1;
            let useful_threads = MAX_STREAMS.min(queue.remaining());
            for _ in running_threads..useful_threads {
                // If a thread cannot be started, the others do its work.
                if let Ok(helper) = thread::Builder::new().spawn_scoped(scope, || queue.run_helper(control)) {
                    helpers.push(helper);
                }
            }

            if queue.process_next().is_break() {
                break;
            }
        }
        helpers.into_iter().for_each(join);
    });

    match queue.first_error.into_inner() {
        Some(error) => Err(error),
        None => Ok(queue.results.into_iter().filter_map(OnceLock::into_inner).collect()),
    }
}

/// The parts of one file, which its streams take in order.
struct PartQueue<'a, T, Work> {
    parts: &'a [Range<u64>],
    work: Work,
    next_index: AtomicUsize,
    results: Vec<OnceLock<T>>,
    first_error: OnceLock<Error>,
}

impl<T, Work: Fn(usize, Range<u64>) -> Result<T>> PartQueue<'_, T, Work> {
    fn remaining(&self) -> usize {
        self.parts.len().saturating_sub(self.next_index.load(Ordering::Relaxed))
    }

    /// Processes the next part. Returns `Break` if no part is left, or if any part has failed.
    fn process_next(&self) -> ControlFlow<()> {
        let index = self.next_index.fetch_add(1, Ordering::Relaxed);
        if index >= self.parts.len() || self.first_error.get().is_some() {
            return ControlFlow::Break(());
        }

        let is_stored = match (self.work)(index, self.parts[index].clone()) {
            Ok(value) => self.results[index].set(value).is_ok(),
            Err(error) => self.first_error.set(error).is_ok(),
        };
        if is_stored { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }

    /// Processes parts in a helper thread. The thread reserves memory again for each part, and ends if the
    /// reservation fails.
    fn run_helper(&self, control: &Control) {
        while let Some(_memory) = control.try_reserve(STREAM_MEMORY_BYTES) {
            if self.process_next().is_break() {
                return;
            }
        }
    }
}

/// Dropping the handle of a thread that is just ending can crash the process (glibc bug 19951).
fn join(stream: thread::ScopedJoinHandle<'_, ()>) {
    stream.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_cover_the_file_within_the_limits_of_s3() {
        let largest = MAX_PARTS * MAX_PART_BYTES;
        for size in [0, 1, MIN_PART_BYTES + 1, MAX_PARTS * MIN_PART_BYTES + 1, 5 << 40, largest] {
            let parts = of_file(size).unwrap();
            assert!(parts.len() <= 10_000, "{size}");
            let mut end = 0;
            for part in parts {
                let min_bytes = if part.end == size { 1 } else { 5 << 20 };
                assert!(part.start == end && (min_bytes..=5 << 30).contains(&(part.end - end)), "{size}");
                end = part.end;
            }
            assert_eq!(end, size);
        }
        assert!(of_file(largest + 1).is_err() && of_file(u64::MAX).is_err());
    }
}
