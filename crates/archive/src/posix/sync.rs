//! Makes files and directories durable. Concurrent requests share one `syncfs`.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rustix::io::Errno;

use crate::sys;

/// With fewer concurrent requests `fsync` is better, because it does not wait for other programs' data.
const MIN_GROUP_SIZE: usize = 4;

#[derive(Debug, Default)]
pub struct Syncer {
    callers: AtomicUsize,
    group: Group,
}

impl Syncer {
    /// Syncs files and directories on the file system of `files[0]`.
    pub fn sync(&self, files: &[File], directories: &[&Path]) -> io::Result<()> {
        let is_busy = self.callers.fetch_add(1, Ordering::Relaxed) + 1 >= MIN_GROUP_SIZE;
        let result = match files.first() {
            Some(file) if is_busy && sys::is_on_local_disk(file) => self
                .group
                .join(|| sync_file_system(file))
                .map_err(io::Error::from)
                .and_then(|()| files.iter().try_for_each(sys::check_write_back)),
            _ => files.iter().try_for_each(fsync).and_then(|()| sync_directories(directories)),
        };
        self.callers.fetch_sub(1, Ordering::Relaxed);
        result
    }
}

fn sync_file_system(file: &File) -> Result<(), Errno> {
    rustix::fs::syncfs(file)?;
    // This reports a failed journal on old kernels. It also flushes the disk's cache after the last metadata
    // write, which `syncfs` does not on ext4 without a journal (`sync_filesystem` in fs/sync.c).
    rustix::fs::fsync(file)
}

fn sync_directories(paths: &[&Path]) -> io::Result<()> {
    paths.iter().try_for_each(|path| fsync(&File::open(path)?))
}

fn fsync(file: &File) -> io::Result<()> {
    #[cfg(test)]
    crate::tests::power_loss::on_fsync(file);
    match file.sync_all() {
        // Some network file systems change directories synchronously and reject this call.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput && file.metadata()?.is_dir() => Ok(()),
        result => result,
    }
}

/// Runs one operation on behalf of all callers that arrived before it started.
#[derive(Debug, Default)]
struct Group {
    next_round: Mutex<Arc<OnceLock<Result<(), Errno>>>>,
    running: Mutex<()>,
}

impl Group {
    fn join(&self, operation: impl FnOnce() -> Result<(), Errno>) -> Result<(), Errno> {
        let round = Arc::clone(&self.next_round.lock());
        *round.get_or_init(|| {
            let _running = self.running.lock();
            *self.next_round.lock() = Arc::default();
            operation()
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::SeqCst;
    use std::thread;

    use super::*;

    #[test]
    fn callers_that_arrive_during_a_sync_share_the_next_one_and_its_error() {
        let group = Group::default();
        let later_syncs = AtomicUsize::new(0);
        let fail = || {
            later_syncs.fetch_add(1, SeqCst);
            Err(Errno::IO)
        };
        thread::scope(|scope| {
            let first = group.join(|| {
                for _ in 0..8 {
                    scope.spawn(|| assert_eq!(group.join(fail), Err(Errno::IO)));
                }
                while Arc::strong_count(&group.next_round.lock()) <= 8 {
                    thread::yield_now();
                }
                Ok(())
            });
            assert_eq!(first, Ok(()));
        });
        assert_eq!(later_syncs.into_inner(), 1);
    }
}
