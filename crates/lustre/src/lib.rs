//! Everything that touches Lustre.
//!
//! The daemon makes plain ioctls on the mount's root and parses the kernel's pipe itself, so that nothing links to
//! liblustreapi and one build serves all versions.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool` has the
//! stable names.

#![deny(unsafe_code)]

pub mod active_requests;
mod call;
pub mod calls;
pub mod feed;
pub mod file;
#[doc(hidden)]
pub mod guard;
pub mod health;
pub mod kuc;
mod lctl_prefix;
pub mod link;
pub mod list;
pub mod listing;
mod mdt_queue;
mod mdt_router;
pub mod mount;
mod mountinfo;
pub mod path;
mod pipe;
mod registration_check;
mod released;
#[allow(unsafe_code, reason = "the ioctls")]
mod sys;
pub mod tunables;

/// The directory in the root of the file system where running daemons keep their claims.
pub const GUARD_DIRECTORY: &str = ".coordinatool";
