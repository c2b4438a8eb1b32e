//! Starts threads that may access Lustre, and threads that nobody joins.

use std::io;
use std::sync::mpsc;
use std::thread::{Builder, JoinHandle, ThreadId};

/// Starts a thread whose `name` appears only in panic messages; see [`use_process_name`].
///
/// # Errors
/// Fails if the thread cannot be created.
pub fn spawn<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    Builder::new().name(name.to_owned()).spawn(move || {
        use_process_name();
        work()
    })
}

/// Makes the kernel list the current thread under the name of its process.
///
/// A Lustre client builds job ids from the calling thread's name (`jobid_interpret_string`,
/// obdclass/jobid.c). With their own names, our threads would appear in the servers' statistics as many
/// unknown programs.
pub fn use_process_name() {
    // Ignore a failure, for example without /proc. It affects only the job names in Lustre's statistics.
    if let Ok(name) = std::fs::read("/proc/self/comm") {
        let _ = std::fs::write("/proc/thread-self/comm", name.trim_ascii_end());
    }
}

/// Starts a thread that may end at any time, and detaches it.
///
/// Dropping the handle of a thread that is just ending can crash the process, because `pthread_detach` then
/// reads the stack that the thread has freed (glibc bug 19951). The new thread therefore does not end before
/// its handle has been dropped. For the same reason, join a scoped thread instead of dropping its handle.
///
/// # Errors
/// Fails if the thread cannot be created.
pub fn spawn_detached(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<ThreadId> {
    let (detaching, detached) = mpsc::channel::<()>();
    let handle = spawn(name, move || {
        work();
        let _ = detached.recv();
    })?;

    let id = handle.thread().id();
    drop(handle);
    drop(detaching);
    Ok(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_have_the_name_of_the_process() {
        let kernel_name = || std::fs::read_to_string("/proc/thread-self/comm").unwrap();
        let process = std::fs::read_to_string("/proc/self/comm").unwrap();
        assert_eq!(spawn("worker", kernel_name).unwrap().join().unwrap(), process);

        let runtime = crate::runtime().unwrap();
        assert_eq!(runtime.block_on(runtime.spawn_blocking(kernel_name)).unwrap(), process);
    }
}
