//! Remembers where this process has linked files into the quarantine. The indexer reads each of them soon afterwards,
//! and then needs no request for its path.

use std::collections::{HashSet, VecDeque};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::purge::batch;
use parking_lot::Mutex;

use crate::client::DirectoryEntry;

const MAX_DIRECTORIES: usize = 64;

/// Directories of batches with their files, the newest first.
#[derive(Debug, Default)]
pub(crate) struct RecentBatches(Mutex<VecDeque<(Arc<OwnedFd>, HashSet<Fid>)>>);

impl RecentBatches {
    pub(crate) fn add(&self, directory: OwnedFd, files: HashSet<Fid>) {
        let mut directories = self.0.lock();
        directories.push_front((Arc::new(directory), files));
        directories.truncate(MAX_DIRECTORIES);
    }

    /// Returns true if the MDT confirms that the file's only name is in such a directory.
    pub(crate) fn have_only_name_of(&self, fid: Fid) -> bool {
        let directories = self.0.lock();
        let Some((directory, _)) = directories.iter().find(|(_, files)| files.contains(&fid)) else {
            return false;
        };
        let directory = Arc::clone(directory);
        drop(directories);

        let info = DirectoryEntry::new(directory.as_fd(), batch::file_name(fid)).and_then(|name| name.info());
        info.is_ok_and(|info| info.fid == fid && info.attributes.links == 1)
    }
}
