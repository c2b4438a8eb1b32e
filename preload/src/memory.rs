//! A global allocator that retries when memory is exhausted.
//!
//! Rust aborts the process if an allocation fails, which would kill a copytool in the middle of its copies. A
//! shortage caused by a cgroup limit or by other threads' buffers is often over a moment later.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of retries, which take one minute in total.
const MAX_RETRIES: u32 = 1200;

/// The system allocator with retries.
pub(crate) struct RetryingAllocator;

#[global_allocator]
static ALLOCATOR: RetryingAllocator = RetryingAllocator;

static WARNED: AtomicBool = AtomicBool::new(false);

/// Logs the shortage once, without allocating.
fn warn_once() {
    if !WARNED.swap(true, Ordering::Relaxed) {
        const LINE: &[u8] =
            b"coordinatool_client: WARN: out of memory; retrying the allocation for up to a minute\n";
        // SAFETY: the pointer and length are those of a static string. A write error cannot be reported
        // anywhere.
        unsafe { libc::write(libc::STDERR_FILENO, LINE.as_ptr().cast(), LINE.len()) };
    }
}

/// Calls `allocate` until it succeeds, for up to a minute.
fn retry(mut allocate: impl FnMut() -> *mut u8) -> *mut u8 {
    let mut found = allocate();
    for _ in 0..MAX_RETRIES {
        if !found.is_null() {
            break;
        }
        warn_once();
        std::thread::sleep(RETRY_INTERVAL);
        found = allocate();
    }
    found
}

// SAFETY: every method delegates to the system allocator, and repeats a call only if it returned null.
unsafe impl GlobalAlloc for RetryingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are the ones that the system allocator requires.
        retry(|| unsafe { System.alloc(layout) })
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        retry(|| unsafe { System.alloc_zeroed(layout) })
    }

    unsafe fn realloc(&self, old: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as above. A failed `realloc` leaves the old allocation valid.
        retry(|| unsafe { System.realloc(old, layout, size) })
    }

    unsafe fn dealloc(&self, old: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe { System.dealloc(old, layout) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_allocation_is_retried() {
        let mut attempts = 0;
        let mut byte = 0u8;
        let place = std::ptr::from_mut(&mut byte);
        let found = retry(|| {
            attempts += 1;
            if attempts < 3 { std::ptr::null_mut() } else { place }
        });
        assert_eq!((attempts, found), (3, place));
    }
}
