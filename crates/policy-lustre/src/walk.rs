//! Lists directories in parallel.
//!
//! Each thread lists a directory of its own. When no new directory is left, the thread helps to list those
//! that are unfinished. At most three batches exist at a time: one in the sink, one waiting for it, and one
//! being filled.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::ports::{Error, Result};
use parking_lot::Mutex;
use rustix::fs::{Dir, DirEntry};

use crate::errors::{IoResultExt, quoted};

/// The number of entries in a batch. Each batch costs the sink one durable commit.
const BATCH_ENTRIES: usize = if cfg!(test) { 100 } else { 16_384 };
/// The number of names that a thread takes from a directory at a time.
const CHUNK_NAMES: usize = 64;

/// The calls of a walk that depend on the type of the file system.
pub trait Tree: Sync {
    type Entry: Send;

    /// Returns `None` if the directory was deleted.
    fn open_directory(&self, fid: Fid) -> io::Result<Option<OwnedFd>>;

    /// Returns `None` if the entry was deleted or is to be omitted.
    fn read_entry(
        &self,
        directory: BorrowedFd<'_>,
        parent: Fid,
        name: &CStr,
    ) -> io::Result<Option<Self::Entry>>;
}

/// Passes the entries of `directories` to `sink` in batches, without descending into subdirectories. Returns
/// one result per directory, with its first error. A deleted directory counts as empty. The call itself fails
/// only if `sink` does, which runs on the calling thread.
pub fn list<T: Tree>(
    tree: &T,
    threads: usize,
    directories: &[Fid],
    sink: &mut dyn FnMut(Vec<T::Entry>) -> Result<()>,
) -> Result<Vec<Result<()>>> {
    let walk = Walk {
        tree,
        listings: directories.iter().map(|fid| Listing { fid: *fid, ..Listing::default() }).collect(),
        next_listing: AtomicUsize::new(0),
        batch: Mutex::default(),
        sink_failed: AtomicBool::new(false),
    };

    std::thread::scope(|scope| {
        // `repeat_n` gives the original sender to the last thread. No other one is left, so `batches` ends
        // when all threads have ended.
        let (sender, batches) = sync_channel(1);
        for sender in std::iter::repeat_n(sender, threads.max(1)) {
            let walk = &walk;
            scope.spawn(move || walk.read_directories(&sender));
        }

        let result = batches.into_iter().try_for_each(&mut *sink);
        // Make the threads stop, because the scope waits for them.
        if result.is_err() {
            walk.sink_failed.store(true, Ordering::Relaxed);
        }
        result
    })?;

    // The threads send only full batches.
    let last_batch = walk.batch.into_inner();
    if !last_batch.is_empty() {
        sink(last_batch)?;
    }

    Ok(walk.listings.into_iter().map(Listing::into_result).collect())
}

struct Walk<'a, T: Tree> {
    tree: &'a T,
    listings: Vec<Listing>,
    next_listing: AtomicUsize,
    batch: Mutex<Vec<T::Entry>>,
    sink_failed: AtomicBool,
}

impl<T: Tree> Walk<'_, T> {
    fn read_directories(&self, sender: &SyncSender<Vec<T::Entry>>) {
        let own = std::iter::from_fn(|| self.listings.get(self.next_listing.fetch_add(1, Ordering::Relaxed)));
        for listing in own.chain(&self.listings) {
            while !self.sink_failed.load(Ordering::Relaxed)
                && let Some(entries) = listing.read_chunk(self.tree)
            {
                let mut batch = self.batch.lock();
                batch.extend(entries);
                // The lock stays held, so that all threads wait for a slow sink.
                if batch.len() >= BATCH_ENTRIES && sender.send(std::mem::take(&mut batch)).is_err() {
                    return;
                }
            }
        }
    }
}

#[derive(Default)]
struct Listing {
    fid: Fid,
    progress: Mutex<Progress>,
    first_error: Mutex<Option<Error>>,
}

#[derive(Default)]
enum Progress {
    #[default]
    Unopened,
    Open(Dir, Arc<OwnedFd>),
    Finished,
}

impl Listing {
    /// Returns `None` at the end of the directory. An unreadable entry does not hide the others.
    fn read_chunk<T: Tree>(&self, tree: &T) -> Option<Vec<T::Entry>> {
        let fid = self.fid;
        let chunk = self.take_names(tree).or_cannot(|| format!("list the directory {fid}"));
        let (directory, names) = self.note_error(chunk)?;

        let mut entries = Vec::new();
        for name in names.iter().map(DirEntry::file_name).filter(|name| ![c".", c".."].contains(name)) {
            let entry = tree
                .read_entry(directory.as_fd(), fid, name)
                .or_cannot(|| format!("read {} in the directory {fid}", quoted(name.to_bytes())));
            entries.extend(self.note_error(entry));
        }
        Some(entries)
    }

    fn into_result(self) -> Result<()> {
        self.first_error.into_inner().map_or(Ok(()), Err)
    }

    fn take_names(&self, tree: &impl Tree) -> io::Result<Option<(Arc<OwnedFd>, Vec<DirEntry>)>> {
        let mut progress = self.progress.lock();
        let (mut stream, directory) = match std::mem::replace(&mut *progress, Progress::Finished) {
            Progress::Finished => return Ok(None),
            Progress::Open(stream, directory) => (stream, directory),
            Progress::Unopened => {
                let Some(directory) = tree.open_directory(self.fid)? else { return Ok(None) };
                (Dir::new(directory.try_clone()?)?, Arc::new(directory))
            }
        };
        let names = stream.by_ref().take(CHUNK_NAMES).collect::<rustix::io::Result<Vec<_>>>()?;
        if names.len() == CHUNK_NAMES {
            *progress = Progress::Open(stream, Arc::clone(&directory));
        }
        Ok(Some((directory, names)))
    }

    fn note_error<T>(&self, result: Result<Option<T>>) -> Option<T> {
        result.unwrap_or_else(|error| {
            self.first_error.lock().get_or_insert(error);
            None
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::fs::{self, File};
    use std::thread::ThreadId;
    use std::time::Duration;

    use coordinatool_policy_core::file::Entry;
    use parking_lot::Condvar;
    use rustix::io::Errno;

    use super::*;

    const THREADS: usize = 3;

    /// Directories that are named by their FIDs. No entry is returned until all threads are reading one.
    struct Plain {
        root: tempfile::TempDir,
        readers: Mutex<HashSet<ThreadId>>,
        reader_added: Condvar,
        reads: AtomicUsize,
    }

    impl Plain {
        fn with_sizes(sizes: &[usize]) -> Self {
            let root = tempfile::tempdir().unwrap();
            for (number, size) in (0..).zip(sizes) {
                let directory = root.path().join(fid(number).file_name());
                fs::create_dir(&directory).unwrap();
                for name in 0..*size {
                    File::create(directory.join(name.to_string())).unwrap();
                }
            }
            Self { root, readers: Mutex::default(), reader_added: Condvar::new(), reads: AtomicUsize::new(0) }
        }
    }

    impl Tree for Plain {
        type Entry = Entry;

        fn open_directory(&self, fid: Fid) -> io::Result<Option<OwnedFd>> {
            File::open(self.root.path().join(fid.file_name())).map(OwnedFd::from).none_on_errno(Errno::NOENT)
        }

        fn read_entry(&self, _: BorrowedFd<'_>, parent: Fid, name: &CStr) -> io::Result<Option<Entry>> {
            let mut readers = self.readers.lock();
            readers.insert(std::thread::current().id());
            self.reader_added.notify_all();
            self.reader_added.wait_while_for(
                &mut readers,
                |readers| readers.len() < THREADS,
                Duration::from_secs(60),
            );
            assert_eq!(readers.len(), THREADS);
            self.reads.fetch_add(1, Ordering::Relaxed);
            if name == c"400" {
                return Err(Errno::IO.into());
            }
            Ok(Some(Entry { parent, name: name.to_bytes().to_vec(), ..Entry::default() }))
        }
    }

    fn fid(number: u32) -> Fid {
        Fid::new(0x400, number, 0)
    }

    #[test]
    fn each_entry_arrives_once_and_an_error_fails_only_its_directory() {
        // With `.` and `..`, the third directory fills exactly one chunk. The fifth does not exist.
        let sizes = [0, 500, CHUNK_NAMES - 2, 300];
        let mut seen = HashSet::new();
        let results = list(&Plain::with_sizes(&sizes), THREADS, &[0, 1, 2, 3, 4].map(fid), &mut |batch| {
            assert!(batch.len() < BATCH_ENTRIES + CHUNK_NAMES);
            assert!(batch.into_iter().all(|entry| seen.insert((entry.parent, entry.name))));
            Ok(())
        });
        assert_eq!(
            results.unwrap().iter().map(Result::is_ok).collect::<Vec<_>>(),
            [true, false, true, true, true]
        );
        assert_eq!(seen.len(), sizes.iter().sum::<usize>() - 1);
    }

    #[test]
    fn all_threads_share_one_directory_until_the_sink_fails() {
        let tree = Plain::with_sizes(&[1500]);
        assert_eq!(list(&tree, THREADS, &[fid(0)], &mut |_| Err(Error::Superseded)), Err(Error::Superseded));
        assert!(tree.reads.into_inner() < 1500);
    }
}
