//! Verified copies of Lustre files in one or two destinations. All calls block. Lustre is behind the trait
//! [`FileSystem`]. `docs/internals/archive-format.md` describes the stored format and why a restore returns
//! the right version.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

mod archive;
pub mod bucket;
mod catalog_files;
mod checksum;
mod cold;
mod confirm;
mod control;
mod copy;
mod destination;
mod error;
mod file_system;
mod hand_over;
mod known_damage;
pub mod model;
mod old_destinations;
mod origin;
mod owner;
pub mod posix;
pub mod read_back;
mod rebind;
mod recovered;
pub mod reference;
mod restore;
mod room;
mod selection;
mod sightings;
mod sys;
#[cfg(test)]
mod tests;
pub mod transfer;
mod trash;

pub use archive::{Archive, Depth, Finding};
pub use catalog_files::{CatalogFiles, MAX_CATALOG_FILE_BYTES, check_catalog_name};
pub use checksum::{Checksum, InvalidChecksum, RangeHasher};
pub use cold::{ColdCopy, ColdStorage, Readiness};
pub use control::{Control, Limits, Reservation};
pub use copy::{
    Attributes, CopyInfo, DataVersion, Expected, Generation, InodeState, InvalidGeneration, InvalidStamp,
    Metadata, Stamp, Version,
};
pub use destination::{Adopt, Destination, NewCopy, Purpose, RecallNeed, Space, Trashed};
pub use error::{Error, Result};
pub use file_system::{CopyState, FileSystem, FileSystemId, LivingFile, Residence, StoredId};
pub use hand_over::check_not_handed_over;
pub use lustreapi_sys::Fid;
pub use old_destinations::OldDestinations;
pub use origin::Origin;
pub use rebind::{Rebind, RebindMode};
pub use restore::{RestoreSources, Restored};
pub use sightings::{DestinationView, DirectoryId, Sighting};
pub use trash::Emptied;
