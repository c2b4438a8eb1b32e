//! A file system hands its archive over to a successor by storing a mark in each destination. The recovered
//! files of the successor then use the copies.
//!
//! The owner can still read a destination that has the mark, but changes nothing in it. A request that has
//! not seen the mark yet can move a copy to the trash or displace it, but cannot destroy it. Only emptying
//! the trash destroys copies, and that code checks the mark after it has decided to delete a copy. Every
//! deletion is therefore based on the state of the files before the hand-over.

use rustix::io::Errno;

use crate::{Adopt, Archive, Destination, Error, Result};

impl Archive {
    /// Marks a destination of this file system as handed over. Only an administrator's command may cause
    /// this.
    pub fn hand_over(&self, index: usize) -> Result<()> {
        // This probe must not give the destination an owner. The origin xattr of a recovered file stores
        // whether the destination has an owner, so that must not change.
        self.probe_destination(index, Adopt::Never)?;

        // A POSIX destination stores the hand-over mark in the directory `.coordinatool`. The archive of
        // another copytool lacks `.coordinatool`, so let the probe create it first.
        let destination = &self.destinations()[index];
        destination.probe(Adopt::IfItHoldsCopies)?;
        destination.mark_handed_over()
    }
}

/// Fails if the destination has the mark of a hand-over. Reads the mark on every call.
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
