//! A file in Lustre through which failover peers see each other's epochs without redis. The election code
//! calls this file the witness.
//!
//! Each time a daemon becomes the active daemon, it has a new epoch. It holds a shared `fcntl` lock on the
//! byte whose offset is that epoch. The file stays empty. File locks suit this purpose because the MDT grants
//! and tests them without contacting other clients (`ldlm_process_flock_lock` in ldlm/ldlm_flock.c). Writing
//! a file or a directory would block if a dead peer still cached a lock on it, until the MDT has evicted that
//! peer.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use coordinatool_hsm_protocol::failover::Epoch;
use rustix::fs::{Mode, OFlags};

use crate::guard::open_directory;
use crate::link::CurrentMount;
use crate::sys;

/// The name of the file in the directory of the claim files.
const FILE_NAME: &str = "epochs";
/// The maximum number of locks that one check looks at. Each peer holds one lock, so there are far fewer.
const MAX_LOCKS: usize = 1000;

/// This daemon's access to the file with the epoch locks. Every call can block on MDT 0.
#[derive(Debug)]
pub struct EpochLocks {
    mount: CurrentMount,
    /// Identifies the daemons that share a queue. Daemons for other archive ids have their own file.
    group: String,
    file: Option<OwnedFd>,
    /// The epoch with which this daemon is active, or was last active.
    own: Option<Epoch>,
}

impl EpochLocks {
    /// Prepares access to the file for the failover group `group`. Returns `None` if other clients cannot see
    /// the locks on this mount.
    pub fn new(mount: CurrentMount, group: &str) -> Option<Self> {
        if !mount.get().has_coherent_flock() {
            return None;
        }
        Some(Self { mount, group: group.to_owned(), file: None, own: None })
    }

    /// Locks `epoch` if there is one, and returns the highest epoch that another daemon has locked.
    ///
    /// # Errors
    /// Fails if the file cannot be opened or locked. The next call opens it again.
    pub fn lock_and_find_highest(&mut self, epoch: Option<Epoch>) -> io::Result<Option<Epoch>> {
        // Open the file again if it was deleted, for example by a purge tool. The peers may have created a
        // new file.
        let file = match self.file.take().filter(is_linked) {
            Some(file) => file,
            None => self.open()?,
        };

        let previous = self.own;
        self.own = epoch.or(previous);
        // Request the lock at every check, because an eviction silently drops a client's locks.
        if let Some(own) = self.own {
            sys::lock_byte(file.as_fd(), own.0)?;
        }
        if let Some(previous) = previous
            && self.own != Some(previous)
        {
            sys::unlock_byte(file.as_fd(), previous.0)?;
        }

        let highest = highest_foreign_epoch(file.as_fd())?;
        self.file = Some(file);
        Ok(highest)
    }

    fn open(&self) -> io::Result<OwnedFd> {
        let directory = open_directory(&self.mount.get())?;
        let name = format!("{FILE_NAME}-{}", self.group);
        // Open the file read-only, so that Lustre allocates no OST object. Only the owner may read the file,
        // so other users cannot open it and place a lock.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NONBLOCK;
        match rustix::fs::openat(&directory, &name, flags, Mode::empty()) {
            // Try without O_CREAT first, because that flag locks the directory for writing.
            Err(rustix::io::Errno::NOENT) => {
                Ok(rustix::fs::openat(&directory, &name, flags | OFlags::CREATE, Mode::RUSR)?)
            }
            result => Ok(result?),
        }
    }
}

fn is_linked(file: &OwnedFd) -> bool {
    rustix::fs::fstat(file).is_ok_and(|stat| stat.st_nlink > 0)
}

/// Returns the highest epoch that another daemon has locked. A lock query returns an arbitrary lock in its
/// range, so the query is repeated for the range above each lock that it finds.
fn highest_foreign_epoch(file: BorrowedFd<'_>) -> io::Result<Option<Epoch>> {
    let mut highest: Option<Epoch> = None;
    for _ in 0..MAX_LOCKS {
        let from = highest.map_or(0, |epoch| epoch.0 + 1);
        match sys::find_lock_from(file, from)?.and_then(Epoch::checked) {
            Some(found) if found.0 >= from => highest = Some(found),
            Some(_) | None => break,
        }
    }
    Ok(highest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::GUARD_DIRECTORY;
    use crate::mount::Mount;

    #[test]
    fn peers_see_the_highest_epoch_of_the_others() {
        let root = tempfile::tempdir().unwrap();
        let witness =
            |group| EpochLocks::new(CurrentMount::new(Mount::for_tests(root.path())), group).unwrap();
        let [mut one, mut two, mut three] = [witness("g"), witness("g"), witness("g")];
        let large = Epoch(1_800_000_000_000_000);
        assert_eq!(one.lock_and_find_highest(Some(Epoch(7))).unwrap(), None);
        assert_eq!(two.lock_and_find_highest(Some(large)).unwrap(), Some(Epoch(7)));
        assert_eq!(three.lock_and_find_highest(None).unwrap(), Some(large));
        assert_eq!(one.lock_and_find_highest(None).unwrap(), Some(large));
        assert_eq!(witness("other").lock_and_find_highest(None).unwrap(), None);

        drop(two);
        assert_eq!(one.lock_and_find_highest(Some(Epoch(5))).unwrap(), None);
        assert_eq!(
            three.lock_and_find_highest(None).unwrap(),
            Some(Epoch(5)),
            "the lock of the earlier term is released"
        );

        std::fs::remove_file(root.path().join(GUARD_DIRECTORY).join("epochs-g")).unwrap();
        assert_eq!(one.lock_and_find_highest(None).unwrap(), None);
        assert_eq!(three.lock_and_find_highest(None).unwrap(), Some(Epoch(5)), "both use the new file");
    }
}
