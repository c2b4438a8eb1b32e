//! Connects the archive libraries to Lustre, for `coordinatool-mover` and `coordinatool-policy`.
//!
//! [`configured_archives`] reads the destinations of each archive id from the configuration, and
//! [`Locations::open`] opens them. [`file_properties`] and [`LustreFiles`] read what an archive needs from a
//! Lustre file.
//!
//! This crate is internal to coordinatool. Its interface can change in any version.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod config;
pub mod file_properties;
mod file_system_id;
mod locations;
mod lustre_files;
mod packed_size;

pub use config::{ConfigError, InvalidLine, MAX_ARCHIVE_ID, configured_archives, configured_old_locations};
pub use locations::{ArchiveLocation, InvalidLocations, Locations, OldLocation, OpenError, is_same_location};
pub use lustre_files::LustreFiles;
