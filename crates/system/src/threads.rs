//! Starts threads that nobody joins.

use std::io;
use std::sync::mpsc;
use std::thread::{Builder, ThreadId};

/// Starts a thread that may end at any time, and detaches it.
///
/// Dropping the handle of a thread that is just ending can crash the process, because `pthread_detach` then reads
/// the stack that the thread has freed (glibc bug 19951). So this thread outlives its handle. For the same reason,
/// join a scoped thread instead of dropping its handle.
///
/// # Errors
/// Fails if the thread cannot be created.
pub fn spawn_detached(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<ThreadId> {
    let (detaching, detached) = mpsc::channel::<()>();
    let handle = Builder::new().name(name.to_owned()).spawn(move || {
        work();
        let _ = detached.recv();
    })?;

    let id = handle.thread().id();
    drop(handle);
    drop(detaching);
    Ok(id)
}
