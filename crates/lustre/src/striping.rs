//! The placement of directories on MDTs.

use std::ffi::CStr;
use std::io;
use std::os::fd::BorrowedFd;

use rustix::fs::Mode;

use super::sys;

/// `LMV_MAGIC_V1` in lustre_idl.h.
const STRIPED_MAGIC: u32 = 0x0cd2_0cd0;

/// Returns the number of stripes in a value of `trusted.lmv`, which is a `struct lmv_mds_md_v1`.
pub fn stripe_count(striping: &[u8]) -> Option<u32> {
    let count = striping.strip_prefix(&STRIPED_MAGIC.to_le_bytes())?.first_chunk()?;
    Some(u32::from_le_bytes(*count))
}

/// Like `lfs mkdir -i MDT -c STRIPE_COUNT`. The kernel does not check `name`, which must be one component of
/// a path.
pub fn create_directory(
    parent: BorrowedFd<'_>,
    name: &CStr,
    mode: Mode,
    mdt: u32,
    stripe_count: u32,
) -> io::Result<()> {
    sys::create_directory(parent, name, mode.bits(), mdt, stripe_count)
}
