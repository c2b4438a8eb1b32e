//! Removes files by FID. Also sets the append-only flag of a directory, which protects its entries from
//! removal.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsFd;

use lustreapi_sys::Fid;
use rustix::io::Errno;

use super::mount::Mount;
use super::sys;

/// Removes all names of each file, like `lfs rmfid`, and returns one result per FID. If the MDT cannot remove
/// one name of a file, it leaves the file's remaining names in place. The MDT returns EBUSY while the file is
/// open (`mdt_rmfid_one`).
///
/// Takes at most 4096 FIDs. A FID that no MDT serves can be reported as removed (`lmv_rmfid`).
pub fn remove(mount: &Mount, fids: &[Fid]) -> io::Result<Vec<Result<(), Errno>>> {
    // The reply is sorted by MDT, and has the error of each FID in place of its version.
    let mut codes = BTreeMap::new();
    for reply in sys::remove_fids(mount.root(), fids)? {
        codes.entry((reply.seq, reply.oid)).or_insert(reply.ver.cast_signed());
    }

    let results = fids.iter().map(|fid| match codes.get(&(fid.seq, fid.oid)) {
        Some(0) => Ok(()),
        Some(code @ -4095..0) => Err(Errno::from_raw_os_error(-code)),
        _ => Err(Errno::PROTO),
    });
    Ok(results.collect())
}

/// Sets or clears a directory's append-only flag, with which entries can be added but not removed. This
/// clears all other flags of the directory, including the one for project inheritance.
pub fn set_append_only(directory: impl AsFd, is_append_only: bool) -> io::Result<()> {
    const FS_APPEND_FL: u32 = 0x20;
    sys::set_inode_flags(directory.as_fd(), if is_append_only { FS_APPEND_FL } else { 0 })
}
