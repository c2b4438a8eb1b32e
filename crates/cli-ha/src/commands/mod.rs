//! Runs the commands.
//!
//! [`submit`] sends a command to the manager and waits for it, after `confirmation` has prompted for the
//! dangerous ones. [`status`] and [`events`] only read. [`cert`], [`validate`], [`discover`] and [`import`]
//! work without a manager.

pub mod cert;
mod config;
mod confirmation;
pub mod discover;
pub mod events;
pub mod fs;
pub(crate) mod ha;
pub mod halo;
pub mod import;
pub mod job;
pub(crate) mod manager;
pub mod param;
pub mod status;
mod storage;
pub mod submit;
pub mod validate;

pub use confirmation::operator_confirms;
