//! A spin lock that remains usable after `fork` and never blocks a signal handler.

use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use crate::clock;

/// A lock that stores the pid of its holder. If a process forks while another thread holds the lock, the
/// child finds its parent's pid in the lock. The child has its own copy of the memory, so it takes the lock
/// over.
#[derive(Debug, Default)]
pub(crate) struct PidLock(AtomicI32);

impl PidLock {
    /// Acquires the lock unless a thread of this process holds it.
    pub(crate) fn try_lock(&self) -> Option<Guard<'_>> {
        let me = clock::pid();
        let mut holder = self.0.load(Ordering::Relaxed);
        loop {
            if holder == me {
                return None;
            }
            match self.0.compare_exchange_weak(holder, me, Ordering::Acquire, Ordering::Relaxed) {
                Ok(_) => return Some(Guard(self)),
                Err(seen) => holder = seen,
            }
        }
    }

    /// Acquires the lock by spinning. Holders normally keep it only for a few non-blocking system calls.
    pub(crate) fn lock(&self) -> Guard<'_> {
        let mut tries = 0u32;
        loop {
            if let Some(guard) = self.try_lock() {
                return guard;
            }
            tries += 1;
            if tries < 100 {
                std::thread::yield_now();
            } else {
                std::thread::sleep(Duration::from_micros(100));
            }
        }
    }
}

/// Releases the lock when dropped.
#[derive(Debug)]
pub(crate) struct Guard<'a>(&'a PidLock);

impl Drop for Guard<'_> {
    fn drop(&mut self) {
        self.0.0.store(0, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_is_exclusive_and_is_taken_over_after_fork() {
        let lock = PidLock::default();
        let guard = lock.try_lock().unwrap();
        assert!(lock.try_lock().is_none());
        drop(guard);
        assert!(lock.try_lock().is_some());
        // Simulate a child whose parent held the lock during `fork`.
        lock.0.store(clock::pid() + 1, Ordering::Relaxed);
        assert!(lock.try_lock().is_some());
    }
}
