//! Cancellation and progress of one request, and the memory and bandwidth that all requests share.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use rustix::io::Errno;

use crate::{Error, Result};

const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Bandwidth is granted in this many time slices per second, so that a cancelled request leaves little of it
/// unused.
const SLICES_PER_SECOND: u64 = 20;

/// The memory and bandwidth limits that all requests of a process share.
#[derive(Debug)]
pub struct Limits {
    memory_bytes: usize,
    memory: Mutex<Memory>,
    memory_changed: Condvar,
    bytes_per_second: Option<NonZeroU64>,
    bandwidth_granted_until: Mutex<Instant>,
}

#[derive(Debug)]
struct Memory {
    free_bytes: usize,
    /// The threads that wait for memory. They are served in order, so that small reservations cannot starve a
    /// large one.
    waiters: VecDeque<ThreadId>,
}

impl Limits {
    pub const DEFAULT_MEMORY_BYTES: usize = 256 << 20;

    pub fn new(memory_bytes: usize, bytes_per_second: Option<NonZeroU64>) -> Arc<Self> {
        Arc::new(Self {
            memory_bytes,
            memory: Mutex::new(Memory { free_bytes: memory_bytes, waiters: VecDeque::new() }),
            memory_changed: Condvar::new(),
            bytes_per_second,
            bandwidth_granted_until: Mutex::new(Instant::now()),
        })
    }
}

/// The right to allocate a buffer. Dropping it returns the bytes to the budget.
#[derive(Debug)]
pub struct Reservation {
    owner: Control,
    bytes: usize,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.owner.release_memory(self.bytes);
    }
}

/// A handle to one request. Clones refer to the same request.
#[derive(Debug, Clone)]
pub struct Control {
    limits: Arc<Limits>,
    cancelled: Arc<AtomicBool>,
    will_be_repeated: Arc<AtomicBool>,
    transferred_bytes: Arc<AtomicU64>,
    /// Changes only while `limits.memory` is locked.
    reserved_bytes: Arc<AtomicUsize>,
}

impl Default for Control {
    fn default() -> Self {
        Self::new(&Limits::new(Limits::DEFAULT_MEMORY_BYTES, None))
    }
}

impl Control {
    pub fn new(limits: &Arc<Limits>) -> Self {
        Self {
            limits: Arc::clone(limits),
            cancelled: Arc::default(),
            will_be_repeated: Arc::default(),
            transferred_bytes: Arc::default(),
            reserved_bytes: Arc::default(),
        }
    }

    pub fn cancel(&self) {
        self.cancelled.store(true, Ordering::Relaxed);
    }

    /// Like [`Self::cancel`], for a request that a mover will get again. A large partial copy is kept for it.
    pub fn interrupt(&self) {
        self.will_be_repeated.store(true, Ordering::SeqCst);
        self.cancelled.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.will_be_repeated.load(Ordering::SeqCst)
    }

    /// Fails if the request was cancelled.
    pub fn check(&self) -> Result<()> {
        if self.cancelled.load(Ordering::Relaxed) { Err(Error::Cancelled) } else { Ok(()) }
    }

    /// Returns the bytes copied so far, without holes. The number can exceed the file's size, because each
    /// destination and each attempt counts.
    pub fn transferred_bytes(&self) -> u64 {
        self.transferred_bytes.load(Ordering::Relaxed)
    }

    /// Counts `bytes` as progress, and waits as long as the bandwidth limit requires.
    pub fn advance(&self, mut bytes: u64) -> Result<()> {
        let Some(rate) = self.limits.bytes_per_second else {
            self.transferred_bytes.fetch_add(bytes, Ordering::Relaxed);
            return self.check();
        };
        while bytes > 0 {
            let slice = bytes.min(rate.get().div_ceil(SLICES_PER_SECOND));
            let now = Instant::now();
            // The time that the caller has spent on I/O counts as waiting, up to one time slice. Otherwise a
            // single stream would never reach the bandwidth limit.
            let earliest = now.checked_sub(Duration::from_millis(1000 / SLICES_PER_SECOND)).unwrap_or(now);
            let mut until = self.limits.bandwidth_granted_until.lock();
            *until = earliest.max(*until) + Duration::from_secs_f64(slice as f64 / rate.get() as f64);
            let delay = until.saturating_duration_since(now);
            drop(until);
            self.sleep(delay)?;
            self.transferred_bytes.fetch_add(slice, Ordering::Relaxed);
            bytes -= slice;
        }
        self.check()
    }

    /// Sleeps, but fails early if the request is cancelled.
    pub fn sleep(&self, duration: Duration) -> Result<()> {
        let start = Instant::now();
        while let Some(left) = duration.checked_sub(start.elapsed()) {
            self.check()?;
            thread::sleep(left.min(CANCEL_POLL_INTERVAL));
        }
        self.check()
    }

    /// Returns the size of the whole memory budget.
    pub fn memory_bytes(&self) -> usize {
        self.limits.memory_bytes
    }

    /// Waits for memory. To avoid a deadlock, a caller that holds a reservation uses [`Self::try_reserve`].
    pub fn reserve(&self, bytes: usize) -> Result<Reservation> {
        let limit = self.memory_bytes();
        if bytes > limit {
            let message = format!("a buffer of {bytes} bytes exceeds the memory limit of {limit} bytes");
            return Err(Error::other(Errno::NOMEM, message));
        }
        let this_thread = thread::current().id();
        let mut memory = self.limits.memory.lock();
        memory.waiters.push_back(this_thread);
        while self.check().is_ok() && (memory.waiters[0] != this_thread || memory.free_bytes < bytes) {
            self.limits.memory_changed.wait_for(&mut memory, CANCEL_POLL_INTERVAL);
        }
        memory.waiters.retain(|waiter| *waiter != this_thread);
        self.limits.memory_changed.notify_all();
        self.check()?;
        Ok(self.take_memory(&mut memory, bytes))
    }

    /// Reserves memory for additional parallelism. Leaves a quarter of the budget for new requests.
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let mut memory = self.limits.memory.lock();
        let left = memory.free_bytes.checked_sub(bytes)?;
        if !memory.waiters.is_empty() || left < self.memory_bytes() / 4 {
            return None;
        }
        Some(self.take_memory(&mut memory, bytes))
    }

    /// Releases all memory reservations of this request, even if its buffers are still allocated. This keeps
    /// a stuck request from blocking other requests.
    pub fn write_off_memory(&self) {
        self.release_memory(usize::MAX);
    }

    fn take_memory(&self, memory: &mut Memory, bytes: usize) -> Reservation {
        memory.free_bytes -= bytes;
        self.reserved_bytes.fetch_add(bytes, Ordering::Relaxed);
        Reservation { owner: self.clone(), bytes }
    }

    fn release_memory(&self, bytes: usize) {
        let mut memory = self.limits.memory.lock();
        // After `write_off_memory`, the bytes are already back in the budget. Do not return them twice.
        let bytes = bytes.min(self.reserved_bytes.load(Ordering::Relaxed));
        self.reserved_bytes.fetch_sub(bytes, Ordering::Relaxed);
        memory.free_bytes += bytes;
        self.limits.memory_changed.notify_all();
    }
}
