//! Makes room in a full destination, at the cost of as little of its trash as possible. Undelete and the catalogs
//! can still use the copies in the trash.

use std::collections::BinaryHeap;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime};

use crate::hand_over::check_not_handed_over;
use crate::trash::visit_each_file;
use crate::{Adopt, Archive, Control, Error, Fid, NewCopy, Result, Space, Trashed};

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How often one request makes room. Other requests can take that room, and a sparse copy frees less than its
/// length.
const MAX_ROUNDS: usize = 3;
/// The number of entries that one pass over the trash remembers.
const MAX_OLDEST_ENTRIES: usize = 100_000;
/// The most inodes that one request needs: the directories of format v1 and of the trash, and the files of a
/// copy.
const INODES_PER_REQUEST: u64 = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    since: SystemTime,
    fid: Fid,
    bytes: u64,
}

/// The oldest entries of a destination's trash. They are remembered, because finding them reads the whole trash.
#[derive(Debug, Default)]
pub(crate) struct OldestEntries {
    /// The oldest comes last.
    entries: Vec<Entry>,
}

impl OldestEntries {
    fn can_cover(&self, shortage: Shortage) -> bool {
        let mut bytes = 0;
        self.entries.iter().any(|entry| {
            bytes += entry.bytes;
            bytes >= shortage.bytes
        })
    }
}

/// What must be deleted before a request can succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Shortage {
    bytes: u64,
    copies: u64,
}

impl Shortage {
    fn of(needed_bytes: u64, space: Option<Space>) -> Self {
        let lacking_inodes =
            space.and_then(|space| space.inodes).map_or(0, |free| INODES_PER_REQUEST.saturating_sub(free));
        let bytes = match space {
            Some(space) if space.bytes < needed_bytes => needed_bytes - space.bytes,
            Some(_) if lacking_inodes > 0 => 0,
            // A quota is exceeded, and nothing shows by how much.
            _ => needed_bytes,
        };
        Self { bytes, copies: lacking_inodes.max(1) }
    }
}

impl Archive {
    /// Stores a copy in one destination. If that is full, deletes its partial copies, and then the oldest copies in
    /// its trash.
    pub(crate) fn store_making_room(&self, index: usize, new: &NewCopy<'_>, control: &Control) -> Result<()> {
        self.retry_making_room(
            index,
            || allocated_bytes(new),
            || self.destinations()[index].store(new, control),
        )
    }

    /// Moves the copies in one destination to its trash, and returns whether there was one.
    ///
    /// An entry in the trash can need a little space. If the destination has none, a copy that will never be
    /// needed again is deleted at once. Otherwise a full destination could never be emptied.
    pub(crate) fn remove_making_room(&self, index: usize, fid: Fid) -> Result<bool> {
        let destination = &*self.destinations()[index];
        let full = match self.retry_making_room(index, || 0, || destination.remove(fid)) {
            Err(full @ Error::Full(_)) => full,
            result => return result,
        };

        // As in the trash, find the copy first, then ask Lustre, and look for a hand-over last.
        let Some(copy) = destination.stat(fid)? else { return Err(full) };
        self.probe_destination(index, Adopt::IfItHoldsCopies)?;
        let is_deleted = self.files().inspect(fid)?.is_none();
        if !is_deleted && (destination.reuses_locations() || !self.files().has_given_up_copy(fid)?) {
            return Err(full);
        }
        check_not_handed_over(destination)?;

        tracing::warn!(
            "the archive {} has no room for its trash; deleting {}",
            destination.name(),
            copy.location
        );
        destination.delete(&Trashed { copy, since: self.now() })?;
        destination.remove(fid).map(|_had_further_copies| true)
    }

    fn retry_making_room<T>(
        &self,
        index: usize,
        needed_bytes: impl Fn() -> u64,
        write: impl Fn() -> Result<T>,
    ) -> Result<T> {
        for _ in 0..MAX_ROUNDS {
            match write() {
                Err(Error::Full(_)) if self.make_room(index, needed_bytes()) => {}
                result => return result,
            }
        }
        write()
    }

    /// Returns whether a destination may have more free space than before.
    fn make_room(&self, index: usize, needed_bytes: u64) -> bool {
        // Each request makes room for itself, one at a time. The request that has the lock can be stuck in a
        // destination that hangs, so stop waiting if a probe fails.
        let mut has_waited = false;
        let mut oldest = loop {
            let timeout = if has_waited { POLL_INTERVAL } else { Duration::ZERO };
            match self.oldest_in_trash.try_lock_for(timeout) {
                Some(oldest) => break oldest,
                None if self.destinations().iter().any(|one| one.probe(Adopt::Never).is_err()) => {
                    return true;
                }
                None => has_waited = true,
            }
        };

        // The request of a partial copy may never come again, for example if its file was deleted.
        let name = self.destinations()[index].name();
        match self.destinations()[index].delete_partial_copies() {
            Ok(true) => return true,
            Ok(false) => {}
            Err(error) => tracing::warn!("{error}"),
        }

        match self.delete_oldest(index, &mut oldest[index], needed_bytes) {
            // The other requests may have freed the rest of the trash.
            Ok(0) => has_waited,
            Ok(deleted) => {
                tracing::warn!(
                    "the archive {name} is full; deleted {deleted} copies from its trash to make room"
                );
                true
            }
            Err(error) => {
                tracing::warn!("cannot empty the trash of the full archive {name}: {error}");
                false
            }
        }
    }

    /// Returns the number of deleted copies. It is zero if even the whole trash would not make enough room.
    fn delete_oldest(&self, index: usize, oldest: &mut OldestEntries, needed_bytes: u64) -> Result<u64> {
        // Check the owner again. If another file system has been mounted since the last check, every file would
        // appear deleted.
        self.probe_destination(index, Adopt::IfItHoldsCopies)?;
        let shortage = Shortage::of(needed_bytes, self.destinations()[index].space()?);

        let mut trash = self.trash(index, Duration::ZERO);
        let mut is_current = false;
        while trash.deleted_bytes < shortage.bytes || trash.emptied.deleted < shortage.copies {
            // The remembered entries may be too few, or may have left the trash since.
            if !is_current && trash.emptied.deleted == 0 && !oldest.can_cover(shortage) {
                is_current = true;
                if self.find_oldest(index, oldest)? < shortage.bytes {
                    break;
                }
            }

            let Some(entry) = oldest.entries.pop() else { break };
            trash.latest_entry = Some(entry.since);
            match trash.empty_file(entry.fid) {
                Err(error @ Error::Unavailable(_)) if trash.emptied.deleted == 0 => return Err(error),
                Err(error) => tracing::warn!("{error}"),
                Ok(()) => {}
            }
        }
        Ok(trash.emptied.deleted)
    }

    /// Reads the whole trash into `oldest`, and returns the size of all its copies.
    fn find_oldest(&self, index: usize, oldest: &mut OldestEntries) -> Result<u64> {
        let destination = &*self.destinations()[index];
        let mut entries = BinaryHeap::new();
        let mut total_bytes = 0u64;

        let first_error = visit_each_file(destination, None, |fid| {
            for Trashed { copy, since } in destination.trashed(fid)? {
                total_bytes = total_bytes.saturating_add(copy.attributes.size);
                entries.push(Entry { since, fid, bytes: copy.attributes.size });
                if entries.len() > MAX_OLDEST_ENTRIES {
                    entries.pop();
                }
            }
            Ok(())
        })?;
        if let Some(error) = first_error {
            tracing::warn!("{error}");
        }

        oldest.entries = entries.into_sorted_vec();
        oldest.entries.reverse();
        Ok(total_bytes)
    }
}

/// Returns the size of the file without its holes, which a copy omits.
fn allocated_bytes(new: &NewCopy<'_>) -> u64 {
    const BLOCK_BYTES: u64 = 512;
    let size = new.metadata.attributes.size;
    new.file.metadata().map_or(size, |stat| size.min(stat.blocks().saturating_mul(BLOCK_BYTES)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortage_is_what_the_destination_is_known_to_lack() {
        let space = |bytes, inodes| Some(Space { bytes, inodes });
        for (free, bytes, copies) in [
            (space(30, None), 70, 1),
            (space(30, Some(1000)), 70, 1),
            (space(500, Some(6)), 0, 10),
            (space(500, Some(1000)), 100, 1),
            (None, 100, 1),
        ] {
            assert_eq!(Shortage::of(100, free), Shortage { bytes, copies }, "{free:?}");
        }
    }
}
