//! Parsers for Lustre's binary structures. They do no I/O, and return `None` for input that they do not
//! understand.
//!
//! The offsets are those of lustre_user.h and lustre_idl.h from Lustre 2.12 to 2.17. Extended attributes have
//! a fixed byte order. The client converts all other structures to that of the host.

pub mod changelog;
pub mod file_info;
pub mod layout;
pub mod statfs;
#[cfg(test)]
pub(crate) mod tests;
pub mod xattrs;

pub use coordinatool_lustre::permissions::acl;
use coordinatool_policy_core::Fid;

fn bytes_at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

fn u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    bytes_at(bytes, offset).map(u16::from_ne_bytes)
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    bytes_at(bytes, offset).map(u32::from_ne_bytes)
}

fn u64_at(bytes: &[u8], offset: usize) -> Option<u64> {
    bytes_at(bytes, offset).map(u64::from_ne_bytes)
}

fn fid_at(bytes: &[u8], offset: usize) -> Option<Fid> {
    Some(Fid::new(u64_at(bytes, offset)?, u32_at(bytes, offset + 8)?, u32_at(bytes, offset + 12)?))
}

/// Returns the text before the first NUL, or the whole text if there is no NUL. Returns `None` for invalid
/// UTF-8.
fn text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes.split(|byte| *byte == 0).next()?).ok()
}
