//! Gives up a listing that makes no progress.
//!
//! A directory on any MDT can have entries on one that is down, and only the request for an entry shows where it is. So
//! a listing cannot avoid that MDT. It runs on threads of its own, so that the indexer can leave it behind.

use std::ffi::CStr;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::ports::{Error, Result};
use parking_lot::Mutex;

use crate::walk::{self, Tree};

#[derive(Debug, Default)]
pub(crate) struct PatientWalks {
    /// While this listing hangs, no other starts. Each would leave further threads behind.
    given_up: Mutex<Option<JoinHandle<()>>>,
}

enum Message<E> {
    Batch(Vec<E>),
    End(Result<Vec<Result<()>>>),
}

impl PatientWalks {
    /// Like [`walk::list`], but fails if no call to `tree` returns for the time `patience`.
    pub(crate) fn list<T: Tree<Entry: 'static> + Send + 'static>(
        &self,
        tree: T,
        threads: usize,
        patience: Duration,
        directories: &[Fid],
        sink: &mut dyn FnMut(Vec<T::Entry>) -> Result<()>,
    ) -> Result<Vec<Result<()>>> {
        if self.given_up.lock().as_ref().is_some_and(|walker| !walker.is_finished()) {
            return Err(stalled());
        }

        let finished_calls = Arc::new(AtomicU64::new(0));
        let tree = CountingTree { tree, finished_calls: Arc::clone(&finished_calls) };
        let directories = directories.to_vec();
        let (sender, messages) = sync_channel(0);
        let walker = thread::spawn(move || {
            let mut send = |batch| sender.send(Message::Batch(batch)).map_err(|_| stalled());
            let results = walk::list(&tree, threads, &directories, &mut send);
            drop(sender.send(Message::End(results)));
        });

        loop {
            let calls_before = finished_calls.load(Ordering::Relaxed);
            match messages.recv_timeout(patience) {
                Ok(Message::Batch(batch)) => sink(batch)?,
                Ok(Message::End(results)) => return results,
                Err(RecvTimeoutError::Timeout) if finished_calls.load(Ordering::Relaxed) != calls_before => {}
                Err(RecvTimeoutError::Timeout) => break,
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(Error::Lustre("a thread that lists directories has panicked".to_owned()));
                }
            }
        }
        *self.given_up.lock() = Some(walker);
        Err(stalled())
    }
}

fn stalled() -> Error {
    Error::Unresponsive("the scan waits for an MDT or an OST that does not respond".to_owned())
}

struct CountingTree<T> {
    tree: T,
    finished_calls: Arc<AtomicU64>,
}

impl<T> CountingTree<T> {
    fn count<R>(&self, result: R) -> R {
        self.finished_calls.fetch_add(1, Ordering::Relaxed);
        result
    }
}

impl<T: Tree> Tree for CountingTree<T> {
    type Entry = T::Entry;

    fn open_directory(&self, fid: Fid) -> io::Result<Option<OwnedFd>> {
        self.count(self.tree.open_directory(fid))
    }

    fn read_entry(
        &self,
        directory: BorrowedFd<'_>,
        parent: Fid,
        name: &CStr,
    ) -> io::Result<Option<T::Entry>> {
        self.count(self.tree.read_entry(directory, parent, name))
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::path::PathBuf;

    use parking_lot::RwLock;

    use super::*;

    /// One directory, whose entries cannot be read while `stop` is locked.
    #[derive(Clone)]
    struct Stoppable {
        path: PathBuf,
        stop: Arc<RwLock<()>>,
    }

    impl Tree for Stoppable {
        type Entry = ();

        fn open_directory(&self, _: Fid) -> io::Result<Option<OwnedFd>> {
            Ok(Some(File::open(&self.path)?.into()))
        }

        fn read_entry(&self, _: BorrowedFd<'_>, _: Fid, _: &CStr) -> io::Result<Option<()>> {
            drop(self.stop.read());
            Ok(Some(()))
        }
    }

    #[test]
    fn a_listing_that_hangs_delays_one_call_and_works_again_when_it_has_returned() {
        let directory = tempfile::tempdir().unwrap();
        File::create(directory.path().join("file")).unwrap();
        let tree = Stoppable { path: directory.path().to_owned(), stop: Arc::default() };
        let walks = PatientWalks::default();
        let count_entries = |patience| {
            let mut entries = Vec::new();
            let results = walks.list(tree.clone(), 2, patience, &[Fid::default()], &mut |batch| {
                entries.extend(batch);
                Ok(())
            });
            results.map(|results| (results, entries.len()))
        };

        let stopped = tree.stop.write();
        assert_eq!(count_entries(Duration::from_millis(50)), Err(stalled()));
        assert_eq!(count_entries(Duration::MAX), Err(stalled()));

        drop(stopped);
        walks.given_up.lock().take().unwrap().join().unwrap();
        assert_eq!(count_entries(Duration::MAX), Ok((vec![Ok(())], 1)));
    }
}
