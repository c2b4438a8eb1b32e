//! Moves the copies of an archive from one directory format to the other.

use std::io;
use std::path::Path;

use super::inspect::DamagedRecord;
use super::tree::{self, PARTS, if_exists, with_suffix};
use super::{Posix, Volume};
use crate::{Destination, Error, Fid, Result};

const UPGRADE_BATCH_SIZE: usize = 10_000;

impl<V: Volume> Posix<V> {
    /// Moves all copies to the configured format, and returns the number moved. No mover may be running.
    pub fn upgrade(&self) -> Result<u64> {
        let mut moved = 0;
        let mut fids = self.list(None, UPGRADE_BATCH_SIZE)?;
        while let Some(&last) = fids.last() {
            // List the next batch before moving this one, because moving `last` changes its position in the
            // listing.
            let next = self.list(Some(last), UPGRADE_BATCH_SIZE)?;
            for fid in std::mem::replace(&mut fids, next) {
                if self.move_to_configured_format(fid)? {
                    moved += 1;
                }
            }
        }

        // Ignore "not found". The format is recorded in the marker directory, and the archive of another tool
        // has no such directory.
        if_exists(self.record_format(self.format()))
            .map_err(|error| Error::destination(format_args!("record the format of {}", self.name), error))?;
        Ok(moved)
    }

    /// Returns whether the copy was in the other format.
    fn move_to_configured_format(&self, fid: Fid) -> Result<bool> {
        let [new, old] = self.paths(fid);
        // Move the copy even if its checksum record is damaged. The file's reference can still be used to
        // verify the data.
        let copy = self.current_copy(fid, DamagedRecord::Ignore)?;
        if copy.is_none_or(|copy| self.path_of(&copy) != old) {
            return Ok(false);
        }
        self.move_copy(&old, &new).map_err(self.failure("move the copy of", fid))?;

        // Remove the parent directories that are now empty. Stop at the first directory that cannot be
        // removed.
        for directory in tree::parents(&self.root, &old) {
            if directory == self.root || self.volume.rmdir(directory).is_err() {
                break;
            }
        }
        Ok(true)
    }

    /// The data moves last, so that repeating an interrupted move completes it.
    fn move_copy(&self, old: &Path, new: &Path) -> io::Result<()> {
        self.create_parents(new)?;
        // Sync the new directories before moving the copy. Otherwise a power loss could leave the copy in an
        // unreachable directory.
        self.sync_parents(new)?;
        for part in PARTS {
            if_exists(self.volume.rename(&with_suffix(old, part), &with_suffix(new, part)))?;
        }
        self.volume.stat(new)?;
        self.sync_parents(new)?;
        self.sync_parents(old)
    }
}
