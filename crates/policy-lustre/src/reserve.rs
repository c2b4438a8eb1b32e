//! Keeps inodes and space on each MDT, so that a purge can continue when the MDT is full.
//!
//! A full MDT still removes names, but a purge must first create a batch, and before that a list. An MDT with
//! ldiskfs has no inode for these. ZFS also refuses a link, a rename and a change of flags: it opens its last
//! space only to the transactions that can free an object (`osd_declare_destroy`).
//!
//! The reserve of an MDT is the directory `.coordinatool-policy/reserve/mdt.N`, filled with symbolic links.

use std::io;
use std::os::fd::OwnedFd;

use coordinatool_lustre::guard::open_trusted_directory;
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::ports::Result;
use coordinatool_system::random;
use rustix::fs::{AtFlags, Mode, fsync, mkdirat, symlinkat, unlinkat};
use rustix::io::Errno;

use crate::claim::STATE_DIRECTORY;
use crate::client::Lustre;
use crate::errors::IoResultExt;
use crate::quarantine::{LINK_TARGET_BYTES, list, mdt_directory, open_below};

const RESERVE: &str = "reserve";
/// Enough for the batches of some thousand files.
const LINKS_PER_MDT: usize = 256;
/// Users can take what is freed, so the reserve is given up in small steps.
const LINKS_PER_STEP: usize = 8;

impl Lustre {
    /// Fills the reserve of each MDT, as far as the MDT has room.
    pub fn fill_reserve(&self) -> Result<()> {
        let mut result = Ok(());
        for mdt in self.mdts()? {
            let filled =
                self.in_state_directory(&format!("reserve inodes on {}", self.mdt_name(mdt)), |state| {
                    match self.fill_reserve_on(mdt, state) {
                        Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
                        filled => filled,
                    }
                });
            result = result.and(filled);
        }
        result
    }

    fn fill_reserve_on(&self, mdt: MdtIndex, state: &OwnedFd) -> io::Result<()> {
        let top = match open_below(state, RESERVE).none_on_errno(Errno::NOENT)? {
            Some(top) => top,
            None => {
                mkdirat(state, RESERVE, Mode::RWXU)?;
                open_below(state, RESERVE)?
            }
        };
        let name = mdt_directory(mdt.0);
        let directory = match open_below(&top, &name).none_on_errno(Errno::NOENT)? {
            Some(directory) => directory,
            None => self.create_on(mdt, &name, &top, &format!("{STATE_DIRECTORY}/{RESERVE}"))?,
        };

        for _ in list(&directory)?.len()..LINKS_PER_MDT {
            // ZFS would compress a regular pattern to nothing.
            let mut target = String::new();
            while target.len() < LINK_TARGET_BYTES {
                target += &format!("{:016x}", random()?);
            }
            symlinkat(target, &directory, format!("{:016x}", random()?))?;
        }
        Ok(())
    }

    /// Repeats `call` while it fails for lack of space, and frees a part of the reserve before each attempt.
    pub(crate) fn with_reserve<T, E: Into<io::Error>>(
        &self,
        call: impl Fn() -> std::result::Result<T, E>,
    ) -> io::Result<T> {
        // The limit ends the loop even if the reserve is filled again meanwhile.
        let mut steps_left = LINKS_PER_MDT / LINKS_PER_STEP;
        loop {
            let error = match call().map_err(Into::into) {
                Err(error) if error.kind() == io::ErrorKind::StorageFull => error,
                result => return result,
            };
            if steps_left == 0 || !self.free_part_of_reserve()? {
                return Err(io::Error::other(ReserveUsedUp(error)));
            }
            steps_left -= 1;
        }
    }

    /// Returns whether anything was left. An error does not show which MDT is full, so all of them get room.
    fn free_part_of_reserve(&self) -> io::Result<bool> {
        let state = open_trusted_directory(&self.mount, STATE_DIRECTORY, Mode::RWXU)?;
        let Some(top) = open_below(&state, RESERVE).none_on_errno(Errno::NOENT)? else { return Ok(false) };

        let mut has_freed = false;
        for name in list(&top)? {
            let directory = open_below(&top, &name.to_string_lossy())?;
            for link in list(&directory)?.iter().take(LINKS_PER_STEP) {
                // Another thread can have chosen the same link.
                unlinkat(&directory, link, AtFlags::empty()).none_on_errno(Errno::NOENT)?;
                has_freed = true;
            }

            // The space is free only after the commit.
            fsync(directory)?;
        }
        Ok(has_freed)
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "{0}, and the engine has no reserve left; find the full target with `lfs df` and `lfs df -i`, and delete \
     some of its files by hand"
)]
struct ReserveUsedUp(#[source] io::Error);
