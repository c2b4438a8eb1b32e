//! Passes the [`Baseline`] of a source from one reader process to the next.
//!
//! The server creates a file in memory, and each reader inherits it as its standard input. This needs no
//! writable directory, and the server never handles the content.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::fd::AsFd;

use rustix::fs::{MemfdFlags, memfd_create};

use crate::ranking::Baseline;

pub(crate) fn create() -> io::Result<File> {
    Ok(memfd_create("baseline", MemfdFlags::CLOEXEC)?.into())
}

/// Runs in the reader process: loads the baseline, calls `read`, and stores the changed baseline.
pub(crate) fn update<T>(read: impl FnOnce(&mut Baseline) -> T) -> io::Result<T> {
    let mut file = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    let mut baseline = Baseline::decode(&bytes);
    drop(bytes);
    let result = read(&mut baseline);
    // The file is truncated only after the reading, so that the old baseline survives if the reader is killed
    // at its deadline.
    file.set_len(0)?;
    file.rewind()?;
    baseline.write(file)?;
    Ok(result)
}
