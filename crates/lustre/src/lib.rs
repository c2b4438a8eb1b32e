//! Everything that touches Lustre.
//!
//! The daemon makes plain ioctls on the mount's root and parses the kernel's pipe itself, so that nothing links to
//! liblustreapi and one build serves all versions.

pub mod active_requests;
#[cfg(feature = "hsm-daemon")]
mod call;
#[cfg(feature = "hsm-daemon")]
pub mod calls;
#[cfg(any(feature = "hsm-daemon", feature = "sim"))]
pub mod feed;
#[cfg(any(feature = "hsm-daemon", feature = "hsm-client"))]
pub mod file;
#[cfg(feature = "hsm-daemon")]
#[doc(hidden)]
pub mod guard;
#[cfg(feature = "hsm-daemon")]
pub(crate) mod health;
#[cfg(feature = "hsm-daemon")]
pub mod kuc;
mod lctl_prefix;
#[cfg(feature = "hsm-daemon")]
pub mod link;
#[cfg(feature = "hsm-daemon")]
pub mod list;
#[cfg(any(feature = "hsm-daemon", feature = "sim"))]
pub mod listing;
#[cfg(feature = "hsm-daemon")]
mod mdt_queue;
#[cfg(feature = "hsm-daemon")]
mod mdt_router;
#[cfg(any(feature = "hsm-daemon", feature = "hsm-client"))]
pub mod mount;
#[cfg(any(feature = "hsm-daemon", feature = "hsm-client"))]
pub mod path;
#[cfg(feature = "hsm-daemon")]
mod pipe;
#[cfg(feature = "hsm-daemon")]
mod registration_check;
#[cfg(feature = "hsm-daemon")]
mod released;
#[cfg(any(feature = "hsm-daemon", feature = "hsm-client"))]
#[cfg_attr(not(feature = "hsm-daemon"), allow(dead_code))]
pub(crate) mod sys;
#[cfg(any(feature = "hsm-daemon", feature = "sim"))]
pub mod tunables;

/// The directory in the root of the file system where running daemons keep their claims.
#[cfg(any(feature = "hsm-daemon", feature = "hsm-client"))]
pub(crate) const GUARD_DIRECTORY: &str = ".coordinatool";
