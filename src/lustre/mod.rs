//! Everything that touches Lustre.
//!
//! The daemon makes plain ioctls on the mount's root and parses the kernel's pipe itself, so that nothing links to
//! liblustreapi and one build serves all versions.

pub mod active_requests;
#[cfg(feature = "daemon")]
mod call;
#[cfg(feature = "daemon")]
pub mod calls;
#[cfg(any(feature = "daemon", feature = "sim"))]
pub mod feed;
#[cfg(feature = "client")]
pub mod file;
#[cfg(feature = "daemon")]
pub mod kuc;
mod lctl_prefix;
#[cfg(feature = "daemon")]
pub mod link;
#[cfg(feature = "daemon")]
pub mod list;
#[cfg(any(feature = "daemon", feature = "sim"))]
pub mod listing;
#[cfg(feature = "daemon")]
mod mdt_queue;
#[cfg(feature = "daemon")]
mod mdt_router;
#[cfg(feature = "daemon")]
pub mod mount;
#[cfg(any(feature = "daemon", feature = "client"))]
pub mod path;
#[cfg(feature = "daemon")]
mod pipe;
#[cfg(feature = "daemon")]
mod registration_check;
#[cfg(feature = "daemon")]
mod released;
#[cfg(any(feature = "daemon", feature = "client"))]
#[cfg_attr(not(feature = "daemon"), allow(dead_code))]
pub(crate) mod sys;
#[cfg(any(feature = "daemon", feature = "sim"))]
pub mod tunables;
