//! Verified copies of Lustre files in one or two destinations. All calls block, and none talks to Lustre.
//! `docs/hsm/archive-format.md` describes the stored format and why a restore returns the right version.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

mod archive;
mod checksum;
mod control;
mod copy;
mod destination;
mod error;
pub mod posix;
mod selection;
mod sys;
#[cfg(test)]
mod tests;
pub mod transfer;

pub use archive::{Archive, Depth, Finding, Located, Pending, Restored};
pub use checksum::{Checksum, RangeHasher};
pub use control::{Control, Limits, Reservation};
pub use copy::{Attributes, CopyInfo, Expected, Generation, Metadata, Stamp, Version};
pub use destination::{Adopt, Destination, NewCopy, Stored};
pub use error::{Error, Result};
pub use lustreapi_sys::Fid;
