//! Keeps a mirrored file writable after its restore.
//!
//! Writing the data puts the volatile file into the state *write pending*, and the MDT sends that layout's version to
//! the OSTs. The swap of the layouts then increases the version, but does not send it. Before Lustre 2.16, an OST
//! defers every write with a later version for good (`ofd_verify_layout_version`, LU-14642).
//!
//! In the state *read only*, the first write or resync asks the MDT for a new version, which the MDT sends to the OSTs
//! (`lod_declare_update_rdonly`). The other mirrors are stale in both states.

use std::fs::File;
use std::io;

use lustreapi_sys::abi::LOV_MAGIC_COMP_V1;

use crate::hsm_file::{LeaseRequest, read_xattr, set_lease};

/// The largest value of an xattr on Linux.
const MAX_LAYOUT_BYTES: usize = 64 << 10;
/// The offset of `lcm_flags` in `struct lov_comp_md_v1`.
const LCM_FLAGS: usize = 12;
const LCM_FL_FLR_MASK: u16 = 3;
const LCM_FL_WRITE_PENDING: u16 = 2;

#[derive(Debug, thiserror::Error)]
#[error(
    "cannot prepare the restored layout: {0}. If the file is mirrored, run `lfs mirror resync` before you write to it"
)]
pub struct MirrorError(#[from] io::Error);

/// Call this when the volatile file of a restore has all its data. It sends no request unless that file is mirrored.
pub fn keep_writable(volatile: &File) -> Result<(), MirrorError> {
    let mut layout = vec![0; MAX_LAYOUT_BYTES];
    if !read_xattr(volatile, c"lustre.lov", &mut layout)?.is_some_and(is_write_pending) {
        return Ok(());
    }

    // This is a resync of no component. It must end, because a later resync would continue it with the old version.
    set_lease(volatile, LeaseRequest::BeginResync)?;
    Ok(set_lease(volatile, LeaseRequest::EndResync)?)
}

fn is_write_pending(layout: &[u8]) -> bool {
    let flags = layout.get(LCM_FLAGS..).and_then(<[u8]>::first_chunk).map(|flags| u16::from_ne_bytes(*flags));
    layout.starts_with(&LOV_MAGIC_COMP_V1.to_ne_bytes())
        && flags.is_some_and(|flags| flags & LCM_FL_FLR_MASK == LCM_FL_WRITE_PENDING)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_written_mirrored_layout_is_write_pending() {
        let written = include_bytes!("../../../fuzz/corpus/file_layout/stale-mirror");
        assert!(is_write_pending(written));

        let synced = include_bytes!("../../../fuzz/corpus/file_layout/mirrored");
        let progressive = include_bytes!("../../../fuzz/corpus/file_layout/progressive");
        for layout in [&synced[..], progressive, &written[..LCM_FLAGS], &[]] {
            assert!(!is_write_pending(layout));
        }
    }
}
