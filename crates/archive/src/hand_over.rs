//! The mark with which a file system gives its archive to a successor, whose recovered files use the copies.
//!
//! The owner can still read a destination that has the mark, but changes nothing in it. A request that has
//! not seen the mark yet can only move a copy to the trash or displace it, and never destroys one: the trash
//! reads the mark after it has decided on a deletion, so every deletion rests on the files from before the
//! hand-over.

use rustix::io::Errno;

use crate::{Adopt, Archive, Destination, Error, Result};

impl Archive {
    /// Marks a destination of this file system as handed over. Only an administrator's command may cause
    /// this.
    pub fn hand_over(&self, index: usize) -> Result<()> {
        // Recovered files record whether the destination has an owner, so this probe must not record an
        // owner.
        self.probe_destination(index, Adopt::Never)?;

        // A directory stores the hand-over mark inside `.coordinatool`. The archive of another copytool lacks
        // that directory, so create it first.
        let destination = &self.destinations()[index];
        destination.probe(Adopt::IfItHoldsCopies)?;
        destination.mark_handed_over()
    }
}

/// Reads the mark, and fails if the destination has it.
pub fn check_not_handed_over(destination: &dyn Destination) -> Result<()> {
    if destination.is_handed_over()? { Err(handed_over(destination)) } else { Ok(()) }
}

pub(crate) fn handed_over(destination: &dyn Destination) -> Error {
    let message = format!(
        "cannot change the archive {}: it was handed over to another file system, whose files use its copies",
        destination.name()
    );
    Error::other(Errno::PERM, message)
}
