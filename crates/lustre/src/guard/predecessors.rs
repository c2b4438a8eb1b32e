//! The stored list of the daemons that did not stop cleanly, and whose copytool registration may still exist.
//!
//! Up to Lustre 2.17.0, an MDT can send requests to the mount of a dead daemon for as long as that mount
//! exists (`libcfs_kkuc_group_put` in obdclass/kernelcomm.c). Every later daemon must adopt these requests,
//! not only the next one.
//!
//! Each entry is an empty file named like a claim. The files have their own directory, because a change to a
//! directory blocks until Lustre has evicted any dead client that has listed the directory. In the claims'
//! directory, such a change would block the checks that a failover needs.

use std::io;
use std::os::fd::OwnedFd;

use rustix::fs::{Dir, Mode, OFlags};

use super::claim::Claim;
use super::directory::{open_trusted_directory, unlink};
use crate::GUARD_DIRECTORY;
use crate::mount::Mount;

/// A daemon that did not stop cleanly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredPredecessor(Claim);

impl StoredPredecessor {
    /// Creates the entry for a predecessor. Returns `None` if `uuid` is not a valid UUID of a client mount.
    /// `archive_ids` are the archive ids of the daemon that adopts the predecessor's requests.
    pub fn new(uuid: &str, host: &str, archive_ids: &[u32]) -> Option<Self> {
        let mut claim = Claim::new(host, 0, archive_ids, String::new());
        claim.set_client(Some(uuid.to_owned()));
        if claim.client().is_some() { Some(Self(claim)) } else { None }
    }

    /// Returns the UUID under which the MDTs list the daemon's mount.
    pub fn uuid(&self) -> &str {
        self.0.client().unwrap_or_default()
    }

    pub fn host(&self) -> &str {
        self.0.host()
    }

    /// Returns the stored predecessors of a daemon that serves `archive_ids`. Files with other names are
    /// ignored.
    pub fn list(mount: &Mount, archive_ids: &[u32]) -> io::Result<Vec<Self>> {
        let mut all = Vec::new();
        for entry in Dir::read_from(open_directory(mount)?)? {
            all.extend(Self::parse(&entry?.file_name().to_string_lossy(), archive_ids));
        }
        Ok(all)
    }

    pub fn store(&self, mount: &Mount) -> io::Result<()> {
        // Create the file read-only, so that Lustre allocates no OST object for it.
        let flags = OFlags::RDONLY | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        rustix::fs::openat(open_directory(mount)?, self.file_name(), flags, Mode::RUSR)?;
        Ok(())
    }

    pub fn delete(&self, mount: &Mount) -> io::Result<()> {
        unlink(&open_directory(mount)?, &self.file_name())
    }

    fn parse(file_name: &str, archive_ids: &[u32]) -> Option<Self> {
        let claim = Claim::parse(file_name)?;
        let reader = Claim::new("", 0, archive_ids, String::new());
        if claim.client().is_some() && claim.overlaps(&reader) { Some(Self(claim)) } else { None }
    }

    fn file_name(&self) -> String {
        self.0.file_name()
    }
}

/// Opens the directory, and creates it if it is missing.
pub(super) fn open_directory(mount: &Mount) -> io::Result<OwnedFd> {
    open_trusted_directory(mount, &format!("{GUARD_DIRECTORY}/predecessors"), Mode::from_raw_mode(0o755))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_of_the_file_name_is_read() {
        let name = include_str!("../../../../tests/data/formats/predecessor-1.txt").trim_end();
        let stored = StoredPredecessor::parse(name, &[2, 3]).unwrap();
        assert_eq!((stored.uuid(), stored.host()), ("f9fbacc4-bfe5-4c58-8e3f-29756cefcc45", "hsm1.site"));
        assert_eq!(stored.file_name(), name);
        assert_eq!(StoredPredecessor::new(stored.uuid(), "hsm1.site", &[1, 2]), Some(stored));

        // A daemon for other archive ids ignores the entry. Otherwise it could mistake a healthy daemon on
        // that mount for its predecessor.
        assert_eq!(StoredPredecessor::parse(name, &[3]), None);
    }
}
