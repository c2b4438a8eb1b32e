//! Renders and prints the results of commands. Nothing here contacts the manager.

pub(crate) mod cert;
pub(crate) mod config;
pub(crate) mod events;
pub(crate) mod fs;
pub(crate) mod halo;
pub mod halo_status;
pub(crate) mod hastat;
pub(crate) mod job;
pub(crate) mod param;
pub(crate) mod progress;
pub mod status;
pub(crate) mod validate;
