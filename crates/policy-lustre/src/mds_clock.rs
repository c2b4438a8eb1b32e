//! Reads the clock of an MDS. The usual times of a file come from the clocks of clients, and are of no use.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use coordinatool_policy_api::time::Timestamp;
use rustix::fs::{AtFlags, linkat, symlinkat, unlinkat};
use rustix::io::Errno;

use crate::client::DirectoryEntry;
use crate::errors::IoResultExt;
use crate::formats::xattrs;

const FILE: &str = "clock";
/// This many names of the greatest length do not fit in `trusted.link`.
const OVERFLOWING_LINKS: usize = 16;

/// Creates a file in the engine's state directory, and returns a time that the MDS has recorded for it.
pub(crate) fn read(directory: &OwnedFd) -> io::Result<Timestamp> {
    // The previous call has left its file in place. Deleting that file now frees an inode for the new one,
    // even on a full MDT.
    remove(directory, FILE)?;
    symlinkat(".", directory, FILE)?;

    // The MDS sets the birth time, and reports it from Lustre 2.14.
    let file = DirectoryEntry::new(directory.as_fd(), FILE)?;
    file.info()?.birth_time.map_or_else(|| time_of_overflow(directory, &file), Ok)
}

/// The MDS records when the names of a file cease to fit in `trusted.link` (`linkea_add_buf`).
fn time_of_overflow(directory: &OwnedFd, file: &DirectoryEntry<'_>) -> io::Result<Timestamp> {
    let names: Vec<_> = (0..OVERFLOWING_LINKS).map(|number| format!("{FILE}.{number:0>249}")).collect();
    for name in &names {
        remove(directory, name)?;
        linkat(directory, FILE, directory, name, AtFlags::empty())?;
    }

    let links = file.xattr(c"trusted.link")?;
    for name in &names {
        remove(directory, name)?;
    }
    links
        .as_deref()
        .and_then(xattrs::overflow_time)
        .ok_or_else(|| io::Error::other("the MDS reports no time"))
}

fn remove(directory: &OwnedFd, name: &str) -> io::Result<()> {
    unlinkat(directory, name, AtFlags::empty()).none_on_errno(Errno::NOENT).map(drop)
}
