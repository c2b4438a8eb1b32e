//! Makes files and directories durable, with as few syncs as the file system allows.

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rustix::io::Errno;

use super::trash::TRASH;
use super::{MARKER, tree};
use crate::sys::{self, FileSystemKind};

/// If at least this many requests sync at the same time, they share one `syncfs`. For fewer requests, `fsync`
/// is better, because it does not wait for other programs' data.
const MIN_GROUP_SIZE: usize = 4;

/// Syncs the files below one root.
#[derive(Debug, Default)]
pub(super) struct Syncer {
    pub kind: Mutex<FileSystemKind>,
    callers: AtomicUsize,
    file_system_syncs: Group,
    root_syncs: Group,
    /// The [permanent](is_permanent) directories whose names are durable, up to the root.
    durable_directories: Mutex<HashSet<PathBuf>>,
}

impl Syncer {
    pub(super) fn sync_files(&self, files: &[File]) -> io::Result<()> {
        self.as_caller(|shares_syncfs| match files.first() {
            Some(file) if shares_syncfs => {
                self.file_system_syncs.join(|| sync_file_system(file))?;
                files.iter().try_for_each(sys::check_write_back)
            }
            _ => files.iter().try_for_each(fsync),
        })
    }

    /// Makes the name `path` durable. That includes all directories up to the root, because whoever created
    /// an existing one may not have synced it yet.
    pub(super) fn sync_parents(&self, root: &Path, path: &Path) -> io::Result<()> {
        if *self.kind.lock() == FileSystemKind::Nfs {
            return Ok(());
        }

        let parents = tree::parents(root, path);
        self.as_caller(|shares_syncfs| match &parents[..] {
            [] => Ok(()),
            [parent, ..] if shares_syncfs => self.sync_all_changes(parent),
            _ => self.sync_up_to_durable(root, &parents),
        })
    }

    /// Call this after creating directories for `path`. They may have been deleted and created again, so they no
    /// longer count as durable.
    pub(super) fn note_new_parents(&self, root: &Path, path: &Path) {
        let mut durable = self.durable_directories.lock();
        for directory in tree::parents(root, path) {
            durable.remove(directory);
        }
    }

    /// Counts this thread as a caller while `sync` runs. The argument of `sync` is whether it should share a
    /// `syncfs` with the other callers.
    fn as_caller(&self, sync: impl FnOnce(bool) -> io::Result<()>) -> io::Result<()> {
        let is_busy = self.callers.fetch_add(1, Ordering::Relaxed) + 1 >= MIN_GROUP_SIZE;
        let is_local = *self.kind.lock() == FileSystemKind::LocalDisk;
        let result = sync(is_busy && is_local);
        self.callers.fetch_sub(1, Ordering::Relaxed);
        result
    }

    fn sync_all_changes(&self, directory: &Path) -> io::Result<()> {
        let directory = File::open(directory)?;
        self.file_system_syncs.join(|| sync_file_system(&directory))?;
        sys::check_write_back(&directory)
    }

    /// Syncs `directories`, each of which is in the next one, until it has synced one whose own name is durable.
    fn sync_up_to_durable(&self, root: &Path, directories: &[&Path]) -> io::Result<()> {
        let mut synced = Vec::new();
        for directory in directories.iter().copied() {
            if directory == root {
                self.sync_root(root)?;
                break;
            }
            fsync(&File::open(directory)?)?;
            if self.durable_directories.lock().contains(directory) {
                break;
            }
            synced.push(directory);
        }

        let permanent = synced.into_iter().filter(|directory| is_permanent(root, directory));
        self.durable_directories.lock().extend(permanent.map(Path::to_owned));
        Ok(())
    }

    fn sync_root(&self, root: &Path) -> io::Result<()> {
        let synced = self.root_syncs.join(|| {
            let result = File::open(root).and_then(|root| fsync(&root));
            result.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))
        });
        Ok(synced?)
    }
}

/// Returns whether no mover ever deletes a directory. That holds for the at most 65,536 directly below the root, and
/// for the trash with its 256 groups.
fn is_permanent(root: &Path, directory: &Path) -> bool {
    let trash = root.join(MARKER).join(TRASH);
    directory == trash || directory.parent().is_some_and(|parent| parent == root || parent == trash)
}

fn sync_file_system(file: &File) -> Result<(), Errno> {
    rustix::fs::syncfs(file)?;
    // Call `fsync` too, for two reasons. On old kernels, only `fsync` reports a failed journal. And on ext4
    // without a journal, `syncfs` does not flush the disk's cache after the last metadata write
    // (`sync_filesystem` in fs/sync.c).
    rustix::fs::fsync(file)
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
