//! Gives a directory the released layout as its default while a recovery fills it. A released file then takes
//! five requests to the MDT instead of nine.
//!
//! An ordinary file that is created in the directory meanwhile cannot be written. The default layout is
//! therefore set only on unfinished directories, which no user can enter, and only for a few files at a time.
//! A killed recovery can leave the layout on one directory per thread. The next recovery deletes it there.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use coordinatool_lustre::{attributes, released_layout};
use coordinatool_policy_core::Fid;
use parking_lot::Mutex;

const OWN_LAYOUT: &str = "trusted.lov";
/// `XATTR_LIST_MAX` of Linux.
const MAX_XATTR_LIST_BYTES: usize = 64 << 10;
const SHARDS: usize = 256;

/// The number of threads that are filling each directory. A lock is held during requests to the MDT, so the
/// directories are spread over many locks.
static FILLERS: [Mutex<BTreeMap<Fid, usize>>; SHARDS] = [const { Mutex::new(BTreeMap::new()) }; SHARDS];

fn fillers_of(directory: Fid) -> &'static Mutex<BTreeMap<Fid, usize>> {
    &FILLERS[directory.oid as usize % SHARDS]
}

/// A guard. The directory keeps the released layout as its default until all its guards are dropped.
pub(crate) struct ReleasedDefault {
    directory: OwnedFd,
    fid: Fid,
}

impl ReleasedDefault {
    /// Returns `None` if the directory has a default layout of its own, which must not be lost.
    pub(crate) fn set(directory: &OwnedFd, fid: Fid) -> io::Result<Option<Self>> {
        let directory = directory.try_clone()?;
        let mut fillers = fillers_of(fid).lock();
        if !fillers.contains_key(&fid) {
            if own_layout(&directory)?.is_some() {
                return Ok(None);
            }
            released_layout::set_as_default(&directory)?;
        }

        *fillers.entry(fid).or_default() += 1;
        Ok(Some(Self { directory, fid }))
    }
}

impl Drop for ReleasedDefault {
    fn drop(&mut self) {
        let mut fillers = fillers_of(self.fid).lock();
        match fillers.get_mut(&self.fid) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                fillers.remove(&self.fid);
                // Ignore an error. `delete_leftover` tries again later, and the directory is not finished
                // until that call succeeds.
                let _ = released_layout::delete_default(&self.directory);
            }
        }
    }
}

/// Deletes the default layout of a directory if it is the released one.
pub(crate) fn delete_leftover(directory: impl AsFd) -> io::Result<()> {
    if own_layout(&directory)?.is_some_and(|layout| released_layout::is_released(&layout)) {
        released_layout::delete_default(directory)?;
    }
    Ok(())
}

/// Returns the directory's own default layout. This checks the list of xattrs first: if the directory has no
/// default layout, Lustre can return that of the file system (`ll_getxattr_lov`).
fn own_layout(directory: impl AsFd) -> io::Result<Option<Vec<u8>>> {
    let mut names = vec![0; MAX_XATTR_LIST_BYTES];
    let length = rustix::fs::flistxattr(&directory, &mut names[..])?;
    if !names[..length].split(|byte| *byte == 0).any(|name| name == OWN_LAYOUT.as_bytes()) {
        return Ok(None);
    }
    attributes::extended(directory, OWN_LAYOUT)
}
