//! Implements the policy engine's ports for a mounted Lustre file system.
//!
//! [`Lustre`] reads and rebuilds files, and [`ChangelogDevice`] reads a changelog. Only a [`Claim`] can run
//! the actions of rules. The ioctls themselves are in the crate `coordinatool-lustre`.
//!
//! This crate is internal to coordinatool. Its interface can change in any version.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod actions;
mod attributes;
mod catalog_details;
mod changelog;
mod claim;
mod client;
mod credentials;
mod errors;
mod file_system;
pub mod formats;
mod list_files;
mod locate;
mod lost_ost;
mod mds_clock;
mod names;
mod patient_walk;
mod per_mdt;
mod probe;
mod project_links;
mod purge;
mod quarantine;
mod rebuild;
mod recent_batches;
mod recovery;
mod reference;
mod released_default;
mod relocate;
mod reserve;
mod saved_xattrs;
mod users;
pub mod walk;

pub use self::changelog::ChangelogDevice;
pub use self::claim::{Claim, ClaimAttempt, CommandLock};
pub use self::client::Lustre;
pub use self::credentials::{CapabilityError, check_purge_capabilities};
pub use self::list_files::ListFiles;
pub use self::probe::Prober;
pub use coordinatool_lustre::permissions::{LookupError, User, UserView};
pub use reference::version_of;
pub use saved_xattrs::is_restored_by_undelete;
