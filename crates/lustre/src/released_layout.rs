//! Makes the released layout the default layout of a directory. This is the layout of a released file, which
//! has no OST objects.
//!
//! A file that is created in such a directory inherits that layout, so its import needs no request to set
//! one. Until it is imported, the file cannot be read or written.

use std::io;
use std::os::fd::AsFd;

use lustreapi_sys::abi::{LOV_MAGIC_V1, LOV_MAGIC_V3, LOV_PATTERN_F_RELEASED, LOV_PATTERN_RAID0};
use lustreapi_sys::xattr::is_released_layout;

use super::sys;

/// Returns whether `layout` is a plain one without objects.
pub fn is_released(layout: &[u8]) -> bool {
    let is_plain = [LOV_MAGIC_V1, LOV_MAGIC_V3].iter().any(|magic| layout.starts_with(&magic.to_ne_bytes()));
    is_plain && is_released_layout(layout)
}

/// Makes the released layout the directory's default. This needs an ioctl, because the client drops the
/// "released" flag from a value that is written to the xattr `lustre.lov` (`ll_adjust_lum`).
pub fn set_as_default(directory: impl AsFd) -> io::Result<()> {
    let stripe_count = 1;
    sys::set_plain_default_layout(directory.as_fd(), LOV_PATTERN_RAID0 | LOV_PATTERN_F_RELEASED, stripe_count)
}

/// Deletes the directory's default layout, like `lfs setstripe -d`. The function sets a default layout
/// without any values, which Lustre treats as a deletion (`lod_xattr_set_lov_on_dir`).
pub fn delete_default(directory: impl AsFd) -> io::Result<()> {
    sys::set_plain_default_layout(directory.as_fd(), 0, 0)
}
