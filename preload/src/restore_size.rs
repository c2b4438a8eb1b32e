//! Detects a restore from a truncated or outdated copy before Lustre replaces the released file with it.
//!
//! Lustre accepts restored data of any size. The size that `stat` shows for a released file is no reference
//! either: `truncate` changes it at the MDT before it triggers the restore (llite_lib.c `ll_setattr_raw`),
//! and `lhsm import` accepts any size. The reference is the extended attribute `trusted.som`. A release
//! stores the size there as STRICT (mdt_open.c `mdt_hsm_release`), and every later change of the size makes
//! it LAZY (mdt_som.c `mdt_lsom_update`; the same in Lustre 2.12.9, 2.15.8 and 2.17). Without a STRICT size
//! nothing is checked.
//!
//! A client with a read-write persistent client cache (PCC) accepts a longer copy, because a file grows in that
//! cache while Lustre regards it as released.

use std::fs::File;

use coordinatool_mover_link::hsm_file::read_xattr;
use lustreapi_sys::xattr::{SOM_BYTES, strict_size};

/// Has a directory for each Lustre mount (lproc_llite.c `lprocfs_llite_obd_vars`).
const CLIENT_PARAMETERS: &str = "/sys/kernel/debug/lustre/llite";

/// The sizes of a restore that wrote too little or too much.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Mismatch {
    /// The size of the file at its release.
    pub released_bytes: u64,
    /// The size of the restored data.
    pub restored_bytes: u64,
}

/// Returns the sizes if the restored data does not have the size of the file at its release. Returns `None`
/// otherwise, or if a size is unknown.
pub(crate) fn mismatch(released: &File, volatile: &File) -> Option<Mismatch> {
    let restored_bytes = volatile.metadata().ok()?.len();
    let released_bytes = size_at_release(released)?;
    if restored_bytes == released_bytes || (restored_bytes > released_bytes && has_writable_cache()) {
        return None;
    }
    Some(Mismatch { released_bytes, restored_bytes })
}

fn has_writable_cache() -> bool {
    let Ok(mounts) = std::fs::read_dir(CLIENT_PARAMETERS) else { return false };
    let mut listings =
        mounts.filter_map(|mount| std::fs::read_to_string(mount.ok()?.path().join("pcc")).ok());
    listings.any(|listing| lists_writable_cache(&listing))
}

/// Reads the output of pcc.c `pcc_dataset_dump`. A cache that is only for reading has the `rwid` 0.
fn lists_writable_cache(listing: &str) -> bool {
    listing.lines().filter_map(|line| line.trim().strip_prefix("rwid: ")).any(|id| id != "0")
}

fn size_at_release(file: &File) -> Option<u64> {
    let mut som = [0u8; SOM_BYTES];
    strict_size(read_xattr(file, c"trusted.som", &mut som).ok()??)
}

#[cfg(test)]
mod tests {
    use super::lists_writable_cache;

    #[test]
    fn only_a_cache_with_an_archive_id_is_writable() {
        for (listing, expected) in [
            ("", false),
            ("/mnt/pcc:\n  rwid: 2\n  flags: 3f\n  autocache: projid={100}\n", true),
            ("pcc:\n  -\n    pccpath: /mnt/pcc\n    rwid: 2\n    roid: 2\n", true),
            ("pcc:\n  -\n    pccpath: /mnt/pcc\n    rwid: 0\n    roid: 5\n", false),
        ] {
            assert_eq!(lists_writable_cache(listing), expected, "{listing}");
        }
    }
}
